//! Runs today's binary on temporary copies of the fixtures.

use std::env;
use std::ffi::OsStr;
use std::fs;
use std::io::{self, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use quorate_api::spec::migrate;
use quorate_model::workflow::Workflow;
use quorate_model::{FormatVersion, State};
use quorate_pinned::{Release, releases};
use quorate_test_support::environment::{binary, isolate};
use quorate_test_support::machine::Need;
use quorate_test_support::size::short_or_full;
use serde_json::Value;

/// Timeout for anything a test waits for. The usual wait is under a second, but a workflow that
/// imports Airflow for each task takes half a minute on an idle machine.
pub(crate) const DEADLINE: Duration = Duration::from_secs(300);

/// Runs a test for all releases at once, so that their waits overlap. The thread's name shows the
/// release in a panic message.
pub(crate) fn for_each_release(test: impl Fn(Release) + Sync) {
    for_each_release_since(FormatVersion::V1, test);
}

/// Like [`for_each_release`], for the releases that have `format`.
pub(crate) fn for_each_release_since(format: FormatVersion, test: impl Fn(Release) + Sync) {
    let test = &test;
    let all: Vec<Release> = releases().filter(|release| release.format >= format).collect();
    // The short form takes the oldest and the newest.
    let step = short_or_full(all.len().max(2) - 1, 1);
    thread::scope(|scope| {
        for release in all.into_iter().step_by(step) {
            let thread = thread::Builder::new().name(format!("release {}", release.version));
            thread.spawn_scoped(scope, move || test(release)).expect("a thread starts");
        }
    });
}

#[track_caller]
pub(crate) fn until<T>(what: &str, mut found: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + DEADLINE;
    loop {
        if let Some(value) = found() {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

/// Runs a command that must succeed, and returns its stdout.
#[track_caller]
pub(crate) fn stdout_of(command: &mut Command) -> String {
    let output = command.output().expect("the program starts");
    let (args, stderr) = (command.get_args(), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{:?}: {}\n{stderr}", Vec::from_iter(args), output.status);
    String::from_utf8(output.stdout).expect("the output is UTF-8")
}

/// A temporary directory with copies of the fixtures, and the processes that run in it.
pub(crate) struct Sandbox {
    release: Release,
    dir: tempfile::TempDir,
    address: Option<String>,
    processes: Vec<(Child, PathBuf)>,
}

impl Sandbox {
    /// Copies a release's keys, backup and other files, and unpacks the named folders.
    pub(crate) fn with(release: Release, folders: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        // Git does not keep this mode, and a server refuses keys that others can read.
        let private = fs::Permissions::from_mode(0o600);
        for entry in fs::read_dir(release.path("")).expect("the fixtures").flatten() {
            let copy = dir.path().join(entry.file_name());
            if entry.path().is_dir() {
                std::os::unix::fs::symlink(entry.path(), copy).expect("a link");
            } else {
                fs::copy(entry.path(), &copy).expect("a copy");
                fs::set_permissions(copy, private.clone()).expect("the copy is ours");
            }
        }
        for folder in folders.iter().filter(|folder| !release.path(folder).is_dir()) {
            // `-m` sets the modification times to now. Otherwise retention would delete the logs.
            let mut tar = Command::new("tar");
            tar.arg("-xzmf").arg(format!("{folder}.tar.gz")).current_dir(dir.path());
            assert!(tar.status().expect("tar is installed").success(), "cannot unpack {folder}");
        }
        Self { release, dir, address: None, processes: Vec::new() }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns the id of a run by its name in `cluster.json`.
    pub(crate) fn run_id(&self, name: &str) -> String {
        self.release.json("cluster.json")["runs"][name].as_str().expect(name).to_owned()
    }

    /// Reads the state in a backup.
    pub(crate) fn state_in(&self, backup: &str) -> State {
        let history = self.path(&format!("{backup}.history"));
        let unpacked = quorate_raft::unpack(&self.path(backup), &history);
        unpacked.expect("the backup is intact").state
    }

    /// Reads the server's state.
    pub(crate) fn state(&self) -> State {
        let folder = tempfile::tempdir_in(self.dir.path()).expect("a temporary directory");
        let backup = format!("{}/now.snapshot", folder.path().display());
        self.run(&format!("snapshot save {backup}"));
        self.state_in(&backup)
    }

    pub(crate) fn address(&self) -> &str {
        self.address.as_deref().expect("the server is started first")
    }

    /// Replaces the admin token, for a release's other clusters.
    pub(crate) fn set_token(&self, token: &str) {
        fs::write(self.path("admin.token"), token).expect("the copy is writable");
    }

    pub(crate) fn server_log(&self) -> String {
        let (_, log) = self.processes.first().expect("the server is started first");
        fs::read_to_string(log).expect("the log is text")
    }

    /// Raises the cluster version to the latest, and waits for the conversion of the workflows.
    pub(crate) fn finalize(&self) {
        let view = self.json("cluster upgrade finalize -o json");
        assert_eq!(view["cluster_version"], FormatVersion::LATEST.0);
        until("the conversion", || {
            let state = self.state();
            let is_settled = |workflow: &Workflow| {
                let definition = state.definition(workflow.latest().1.definition);
                !definition.is_older()
                    || (workflow.pause.is_some() && migrate::convert(definition).is_err())
            };
            state.workflows().values().all(is_settled).then_some(())
        });
    }

    /// Starts a server without a worker on the folder `data`, on a free port.
    pub(crate) fn start_server(&mut self) {
        self.start_server_with("");
    }

    pub(crate) fn start_server_with(&mut self, more_flags: &str) {
        let flags = "--data data --secret-keys secret.keys --listen 127.0.0.1:0 --no-worker";
        let retention = "--retention-age 3650d --retention-runs 500";
        // No lease may expire on a busy machine.
        self.start(&format!("server {flags} {retention} --lease 10m {more_flags}"));
        let address = until("the server to listen", || {
            let printed = self.server_log();
            let (_, rest) = printed.split_once("listening on http://")?;
            Some(rest.split_once('\n')?.0.to_owned())
        });
        self.address = Some(address.clone());
        // Until then, the cluster would send workers to the port that the fixture was made on.
        until("the server to record its new address", || {
            self.get("/v1/cluster/members").to_string().contains(&address).then_some(())
        });
    }

    /// Starts a worker on the folder `worker`.
    pub(crate) fn start_worker(&mut self, flags: &str) {
        self.start_worker_with(&format!("--data worker --cluster-key data/cluster.key {flags}"));
    }

    /// Starts a worker whose `flags` name its folder and its key.
    pub(crate) fn start_worker_with(&mut self, flags: &str) {
        // A worker that fails to isolate tasks refuses those of a namespace.
        let mode = if Need::MountNamespace(None).probe().is_ok() { "namespace" } else { "none" };
        let common = format!("--slots 8 --kinds hooks --isolation {mode}");
        self.start(&format!("worker --server {} {common} {flags}", self.address()));
    }

    /// Runs a command that must succeed, and returns its stdout.
    #[track_caller]
    pub(crate) fn run(&self, line: &str) -> String {
        stdout_of(&mut self.command(line))
    }

    #[track_caller]
    pub(crate) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(line)).expect("the output is JSON")
    }

    #[track_caller]
    pub(crate) fn task(&self, run: &str, id: &str) -> Value {
        self.get(&format!("/v1/runs/{run}/tasks/{id}"))
    }

    /// Reads from the API directly, which is much faster than starting the CLI.
    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> Value {
        let has_status = |response: &str, status| response.split(' ').nth(1) == Some(status);
        // A server responds with 503 until it leads.
        let response = until(path, || Some(self.request(path)).filter(|it| !has_status(it, "503")));
        assert!(has_status(&response, "200"), "{path}: {response}");
        serde_json::from_str(response.split_once("\r\n\r\n").expect("a body").1).expect(path)
    }

    fn request(&self, path: &str) -> String {
        let host = self.address();
        let token = fs::read_to_string(self.path("admin.token")).expect("a token");
        let url = url::Url::parse(&format!("http://{host}{path}")).expect("a valid path");
        let target = &url[url::Position::BeforePath..];
        let headers = format!("Host: {host}\r\nAuthorization: Bearer {}", token.trim());
        let mut stream = TcpStream::connect(host).expect("the server listens");
        stream.set_read_timeout(Some(DEADLINE)).expect("a valid timeout");
        let request = format!("GET {target} HTTP/1.0\r\n{headers}\r\n\r\n");
        stream.write_all(request.as_bytes()).expect("the request is sent");
        io::read_to_string(stream).expect("a response")
    }

    /// Waits for a run, which must succeed.
    #[track_caller]
    pub(crate) fn succeeds(&self, run: &str) {
        let path = format!("/v1/runs/{run}");
        let ended = until(&format!("run {run} to end"), || {
            Some(self.get(&path)).filter(|run| run["ended_at"].is_string())
        });
        assert_eq!(ended["state"], "succeeded", "{}", self.get(&format!("{path}/tasks")));
    }

    fn start(&mut self, line: &str) {
        let path = self.path(&format!("process-{}.log", self.processes.len()));
        let log = fs::File::create(&path).expect("a log file");
        let mut command = self.command(line);
        command.stdout(log.try_clone().expect("a second handle")).stderr(log);
        self.processes.push((command.spawn().expect("the binary starts"), path));
    }

    /// Returns a command of today's binary.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = self.program(binary());
        command.args(line.split_whitespace());
        if self.address.is_some() {
            command.args(["--timeout", &format!("{}s", DEADLINE.as_secs())]);
        }
        command
    }

    /// Returns a command that reaches the server as its admin, and has today's binary in `PATH`.
    fn program(&self, name: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(name);
        let folder = binary().with_file_name("");
        let inherited = env::var_os("PATH").unwrap_or_default();
        let path = env::join_paths([folder].into_iter().chain(env::split_paths(&inherited)));
        command.env("PATH", path.expect("no folder has a colon"));
        // The hooks of the stored remote jobs find their engine in the home directory.
        isolate(&mut command, self.dir.path()).env("HOME", self.dir.path());
        command.current_dir(self.dir.path()).stdin(Stdio::null());
        command.env("XDG_STATE_HOME", self.path("state"));
        command.env("XDG_CONFIG_HOME", self.path("config"));
        if let Some(address) = &self.address {
            command.env("QUORATE_ADDR", format!("http://{address}"));
            command.env("QUORATE_TOKEN", "@admin.token");
        }
        command
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        for (child, log) in self.processes.iter_mut().rev() {
            // A keeper would outlive its worker for the fixture's lease of ten minutes.
            let keepers = children(child.id());
            drop(child.kill());
            drop(child.wait());
            if !keepers.is_empty() {
                drop(Command::new("sh").args(["-c", &format!("kill -9 {keepers}")]).status());
            }
            if thread::panicking() {
                show(log);
            }
        }
    }
}

/// Returns the ids of a process's children, separated by spaces.
fn children(pid: u32) -> String {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok()).collect()
}

#[expect(clippy::print_stderr, reason = "the test runner shows it with the failure")]
fn show(log: &Path) {
    eprintln!("{}:\n{}", log.display(), fs::read_to_string(log).unwrap_or_default());
}
