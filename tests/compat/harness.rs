//! Runs today's binary on temporary copies of the fixtures.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

/// Timeout for anything a test waits for. The usual wait is under a second.
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

/// Returns the path of a fixture. Only read it.
pub(crate) fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compat/v1").join(name)
}

pub(crate) fn fixture_json(name: &str) -> Value {
    serde_json::from_slice(&fs::read(fixture(name)).expect(name)).expect(name)
}

/// Returns the id of a live run by its name in `cluster.json`.
pub(crate) fn live_run(name: &str) -> String {
    fixture_json("cluster.json")["runs"][name].as_str().expect(name).to_owned()
}

#[track_caller]
pub(crate) fn until<T>(what: &str, mut found: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + DEADLINE;
    loop {
        if let Some(value) = found() {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        thread::sleep(Duration::from_millis(50));
    }
}

/// A temporary directory with copies of the fixtures, and the processes that run in it.
pub(crate) struct Sandbox {
    dir: tempfile::TempDir,
    address: Option<String>,
    processes: Vec<(Child, PathBuf)>,
}

impl Sandbox {
    /// Copies the keys and the backup, and unpacks the named folders.
    pub(crate) fn with(folders: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        for name in ["admin.token", "backup.snapshot", "secret.keys"] {
            let copy = dir.path().join(name);
            fs::copy(fixture(name), &copy).expect(name);
            // Git does not keep this mode, and a server refuses keys that others can read.
            fs::set_permissions(copy, fs::Permissions::from_mode(0o600)).expect(name);
        }
        for folder in folders {
            // `-m` sets the modification times to now. Otherwise retention would delete the logs.
            let mut tar = Command::new("tar");
            tar.arg("-xzmf").arg(fixture(&format!("{folder}.tar.gz"))).current_dir(dir.path());
            assert!(tar.status().expect("tar is installed").success(), "cannot unpack {folder}");
        }
        Self { dir, address: None, processes: Vec::new() }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Starts a server without a worker on the folder `data`, on a free port.
    pub(crate) fn start_server(&mut self) {
        let flags = "--data data --secret-keys secret.keys --listen 127.0.0.1:0 --no-worker";
        let log = self.start(&format!("server {flags}"));
        let address = until("the server to listen", || {
            let printed = fs::read_to_string(&log).ok()?;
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
        let address = self.address.as_deref().expect("the server is started first");
        let folders = "--data worker --cluster-key data/cluster.key";
        self.start(&format!("worker --server {address} {folders} --slots 8 {flags}"));
    }

    /// Runs a command that must succeed, and returns its stdout.
    #[track_caller]
    pub(crate) fn run(&self, line: &str) -> String {
        let output = self.command(line).output().expect("the binary starts");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "quorate {line}: {}\n{stderr}", output.status);
        String::from_utf8(output.stdout).expect("the output is UTF-8")
    }

    #[track_caller]
    pub(crate) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(line)).expect("the output is JSON")
    }

    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> Value {
        self.json(&format!("api {path}"))
    }

    /// Waits for a run, which must succeed.
    #[track_caller]
    pub(crate) fn succeeds(&self, run: &str) {
        self.run(&format!("wait {run}"));
        assert_eq!(self.get(&format!("/v1/runs/{run}"))["state"], "succeeded");
    }

    fn start(&mut self, line: &str) -> PathBuf {
        let path = self.path(&format!("process-{}.log", self.processes.len()));
        let log = fs::File::create(&path).expect("a log file");
        let mut command = self.command(line);
        command.stdout(log.try_clone().expect("a second handle")).stderr(log);
        self.processes.push((command.spawn().expect("the binary starts"), path.clone()));
        path
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        quorate_test_support::proxy::without_inherited(&mut command);
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("QUORATE_")) {
            command.env_remove(name);
        }
        command.args(line.split_whitespace()).current_dir(self.dir.path()).stdin(Stdio::null());
        command.env("XDG_STATE_HOME", self.path("state"));
        command.env("XDG_CONFIG_HOME", self.path("config"));
        if let Some(address) = &self.address {
            command.env("QUORATE_ADDR", format!("http://{address}"));
            command.env("QUORATE_TOKEN", "@admin.token");
            command.args(["--timeout", &format!("{}s", DEADLINE.as_secs())]);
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
