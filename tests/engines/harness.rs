//! A server without a worker of its own, workers that a test can kill, and the ledger in which
//! jobs record their starts and ends.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use quorate_api::{CONSOLE_ROUTES, ROUTES};
use quorate_test_support::http::Request;
use serde_json::Value;

use crate::user::{Ran, Running, Server, User, signal};

/// How long a test waits for a condition.
const DEADLINE: Duration = Duration::from_secs(180);

/// Polling interval. Most conditions start a process, so it is not shorter.
const POLL: Duration = Duration::from_millis(100);

/// A cluster of one server, and a user who talks to it.
pub(crate) struct Rig {
    pub(crate) server: Server,
    pub(crate) user: User,
}

impl Rig {
    /// Starts a server whose lease is short, and still survives a loaded machine.
    pub(crate) fn start() -> Self {
        Self::with_lease("10s")
    }

    pub(crate) fn with_lease(lease: &str) -> Self {
        Self::with_server(|user| Server::start_with(user, &["--no-worker", "--lease", lease]))
    }

    pub(crate) fn with_server(start: impl FnOnce(&mut User) -> Server) -> Self {
        let mut user = User::new();
        let server = start(&mut user);
        for folder in ["bin", "shared"] {
            fs::create_dir(user.home.path().join(folder)).unwrap();
        }
        Self { server, user }
    }

    /// A directory that tasks may write, for ledgers and flag files.
    pub(crate) fn shared(&self) -> PathBuf {
        self.user.home.path().join("shared")
    }

    /// Writes an executable `sh` script into a directory that is first on the workers' `PATH`.
    pub(crate) fn program(&self, name: &str, script: &str) -> PathBuf {
        let path = self.user.home.path().join("bin").join(name);
        // A file that this process has open for writing cannot be executed while another thread
        // forks, so a child process writes it.
        let source = self.user.file("program.txt", &format!("#!/bin/sh\n{script}\n"));
        assert!(Command::new("cp").arg(source).arg(&path).status().unwrap().success());
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        path
    }

    /// Starts a worker with an empty `HOME` and no `KUBECONFIG`, unless `env` sets them.
    pub(crate) fn worker(&self, name: &str, flags: &[&str], env: &[(&str, &str)]) -> Worker {
        let home = self.user.home.path();
        let mut command = self.user.program(quorate_test_support::environment::binary());
        let server = self.user.address.trim_start_matches("http://");
        command.args(["worker", "--name", name, "--server", server]).args(flags);
        command.arg("--data").arg(home.join(name));
        let path = format!("{}:{}", home.join("bin").display(), std::env::var("PATH").unwrap());
        command.env("PATH", path).envs(env.iter().copied());
        let log = fs::File::options().create(true).append(true).open(home.join("workers.log"));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log.unwrap());
        Worker { child: command.spawn().unwrap(), command }
    }

    /// Runs `quorate` with these arguments, split at spaces.
    pub(crate) fn quorate(&self, arguments: &str) -> Ran {
        self.user.run(&format!("quorate {arguments}"))
    }

    /// Submits a workflow file and returns the run id.
    #[track_caller]
    pub(crate) fn submit(&self, workflow: &str) -> String {
        let file = self.user.file("workflow.yaml", workflow);
        self.quorate(&format!("submit {file}")).exits(0).word()
    }

    /// Sets a secret.
    pub(crate) fn secret(&self, name: &str, value: &str) {
        self.user.run_with_stdin(&format!("quorate secret set {name}"), value).exits(0);
    }

    /// Returns a task as the API shows it.
    #[track_caller]
    pub(crate) fn task(&self, run: &str, task: &str) -> Value {
        let shown = self.quorate(&format!("get task/{run}/{task} -o json")).exits(0);
        serde_json::from_str(&shown.out).unwrap()
    }

    /// Returns the log of a task's latest attempt so far. It may wait if that worker is dead.
    pub(crate) fn logs(&self, run: &str, task: &str) -> String {
        let Ran { out, err, .. } = self.quorate(&format!("logs {run} {task}"));
        out + &err
    }

    /// Reads every route and page about a run, and about its task `job`.
    pub(crate) fn assert_no_route_shows(&self, run: &str, secret: &str) {
        let address = self.server.url.trim_start_matches("http://").parse().unwrap();
        let routes = ROUTES.iter().map(|route| (route.method, route.path));
        let routes = routes.chain(CONSOLE_ROUTES.iter().copied()).filter(|it| it.0 == "get");
        let paths = routes.filter(|it| it.1.contains("{run}")).map(|(_, path)| {
            path.replace("{run}", run).replace("{task}", "job").replace("{attempt}", "1")
        });
        let mut read = 0;
        for path in paths.filter(|path| !path.contains('{')) {
            let response = Request::get(&path).send(address).unwrap();
            assert!(!response.text().contains(secret), "{path}: {}", response.text());
            read += usize::from(response.is_ok());
        }
        assert!(read > 10, "only {read} requests were answered");
    }

    /// Returns the output of `quorate why`.
    pub(crate) fn why(&self, run: &str) -> String {
        self.quorate(&format!("why {run}")).out
    }

    /// Waits until a run has finished, and returns it. Its `state` and `outputs` are of interest.
    #[track_caller]
    pub(crate) fn finished(&self, run: &str) -> Value {
        self.until("the run finishes", || {
            let shown = self.quorate(&format!("get run/{run} -o json"));
            let shown: Value = serde_json::from_str(&shown.out).ok()?;
            let ends = ["succeeded", "failed", "cancelled", "timed_out"];
            ends.contains(&shown["state"].as_str()?).then_some(shown)
        })
    }

    /// Polls until `poll` returns a value.
    #[track_caller]
    pub(crate) fn until<T>(&self, what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
        let deadline = Instant::now() + DEADLINE;
        while Instant::now() < deadline {
            if let Some(seen) = poll() {
                return seen;
            }
            thread::sleep(POLL);
        }
        panic!("timed out waiting until {what}\n{}", self.why("@last"));
    }

    /// Waits until `quorate why` contains `text`.
    #[track_caller]
    pub(crate) fn await_why(&self, run: &str, text: &str) {
        self.until(&format!("`why` says {text:?}"), || self.why(run).contains(text).then_some(()));
    }

    /// Starts a task with `quorate run`, and calls `outage` once its job runs. The command must
    /// fail without a second attempt.
    pub(crate) fn assert_local_run_gives_up(
        &self,
        task: &Value,
        env: &[(&str, &str)],
        ledger: &Ledger,
        outage: impl FnOnce(),
    ) {
        let file = self.user.file("local.yaml", &format!("tasks: [{task}]"));
        let path = self.shared().join("local.log");
        let log = fs::File::create(&path).unwrap();
        let mut command = self.user.command(&format!("quorate run {file}"));
        command.envs(env.iter().copied()).stdout(log.try_clone().unwrap()).stderr(log);
        let mut run = Running { child: command.spawn().unwrap(), streams: None };
        let printed = || fs::read_to_string(&path).unwrap();
        self.until("the job starts", || {
            assert_eq!(run.child.try_wait().unwrap(), None, "{}", printed());
            (ledger.starts() == 1).then_some(())
        });
        outage();
        let status = self.until("`quorate run` exits", || run.child.try_wait().unwrap());
        let printed = printed();
        assert_eq!((status.code(), ledger.starts()), (Some(3), 1), "{printed}");
        assert!(printed.contains("it may still be running"), "{printed}");
        assert!(!printed.contains("#2") && !printed.contains("did not answer for"), "{printed}");
    }

    /// Creates a ledger in the [shared](Self::shared) directory.
    pub(crate) fn ledger(&self, name: &str) -> Ledger {
        let path = self.shared().join(name);
        fs::write(&path, "").unwrap();
        Ledger { path }
    }
}

impl Drop for Rig {
    #[expect(clippy::print_stderr, reason = "the test runner shows it with the failure")]
    fn drop(&mut self) {
        if thread::panicking() {
            let log = fs::read_to_string(self.user.home.path().join("workers.log"));
            let log = log.unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("workers' log:\n{}", lines[lines.len().saturating_sub(80)..].join("\n"));
        }
    }
}

/// A worker process. Dropping it kills the process.
pub(crate) struct Worker {
    child: Child,
    command: Command,
}

impl Worker {
    /// Kills the agent. Its keeper kills the programs that it started when the lease ends.
    pub(crate) fn kill(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }

    /// Kills the agent if it runs, and starts another in the same directory.
    pub(crate) fn restart(&mut self) {
        self.kill();
        self.child = self.command.spawn().unwrap();
    }

    /// Waits until the agent has exited by itself.
    pub(crate) fn await_exit(&mut self, rig: &Rig) {
        rig.until("the worker exits", || self.child.try_wait().unwrap());
    }

    /// Sends SIGTERM, and waits until the agent either waits for a submission or has exited.
    pub(crate) fn interrupt_submission(&mut self, rig: &Rig) {
        self.signal("TERM");
        rig.until("the worker reacts", || {
            let log = fs::read_to_string(rig.user.home.path().join("workers.log")).unwrap();
            let has_exited = self.child.try_wait().unwrap().is_some();
            (has_exited || log.contains("waiting for job submissions")).then_some(())
        });
    }

    /// Sends a signal, such as `STOP`, `CONT` or `INT`, to the agent.
    pub(crate) fn signal(&self, name: &str) {
        signal(&self.child, name);
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A file to which a job appends `start`, `beat` and `end` lines, each with an id of its own.
pub(crate) struct Ledger {
    path: PathBuf,
}

impl Ledger {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns a one-line POSIX script that records its start and then beats until
    /// [`release`](Self::release). `path` is the ledger's path as the job sees it. The script has
    /// no single quotes. It exits when the ledger is deleted, so a failed test leaves no job.
    pub(crate) fn script_at(path: &str) -> String {
        format!(
            "read -r me < /proc/sys/kernel/random/uuid; echo \"start $me\" >> {path}; \
             while [ ! -e {path}.release ]; do [ -e {path} ] || exit 9; \
             echo \"beat $me\" >> {path}; sleep 0.2; done; echo \"end $me\" >> {path}"
        )
    }

    /// Like [`script_at`](Self::script_at), for a job that sees this machine's files.
    pub(crate) fn script(&self) -> String {
        Self::script_at(&self.path.to_string_lossy())
    }

    /// Lets the jobs finish.
    pub(crate) fn release(&self) {
        fs::write(format!("{}.release", self.path.display()), "").unwrap();
    }

    pub(crate) fn text(&self) -> String {
        fs::read_to_string(&self.path).unwrap()
    }

    /// Counts the lines that start with `start`, `beat` or `end`.
    pub(crate) fn count(&self, mark: &str) -> usize {
        self.text().lines().filter(|line| line.split(' ').next() == Some(mark)).count()
    }

    pub(crate) fn starts(&self) -> usize {
        self.count("start")
    }

    /// Checks that no job wrote a line after a later job had started.
    #[track_caller]
    pub(crate) fn assert_no_overlap(&self) {
        let (text, mut current) = (self.text(), None);
        for (mark, id) in text.lines().filter_map(|line| line.split_once(' ')) {
            if mark == "start" {
                current = Some(id);
            }
            assert_eq!(current, Some(id), "two jobs overlap:\n{text}");
        }
    }

    /// Checks that no job beats any more. Load can only make this check miss a job.
    #[track_caller]
    pub(crate) fn assert_silent(&self) {
        let before = self.text();
        thread::sleep(Duration::from_millis(600));
        assert_eq!(self.text(), before, "a job is still running");
    }
}
