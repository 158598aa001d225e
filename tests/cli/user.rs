//! Test harness: a user who runs CLI commands, and a server for them.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate_test_support::proxy;

/// Timeout for one command. Most take milliseconds; the demo takes ten seconds.
const DEADLINE: Duration = Duration::from_secs(120);

/// Polling interval.
const POLL: Duration = Duration::from_millis(5);

/// Skips a test that needs a missing tool, or fails it if `QUORATE_TESTS_COMPULSORY` is set.
#[track_caller]
pub(crate) fn missing<T>(what: &str) -> Option<T> {
    let is_compulsory = std::env::var_os("QUORATE_TESTS_COMPULSORY").is_some();
    assert!(!is_compulsory, "{what} is not installed");
    skipped(&format!("{what} is not installed"));
    None
}

/// Reports why a test is skipped.
pub(crate) fn skipped(why: &str) {
    // Bypass the test runner, which hides the output of passing tests.
    drop(writeln!(std::io::stderr(), "skipped: {why}"));
}

/// A user with a temporary home directory.
pub(crate) struct User {
    pub(crate) home: tempfile::TempDir,
    pub(crate) address: String,
}

/// The result of a finished command.
#[derive(Debug)]
pub(crate) struct Ran {
    pub(crate) code: Option<i32>,
    pub(crate) out: String,
    pub(crate) err: String,
}

/// A running command. Dropping it kills the process, so a failed test leaves nothing behind.
pub(crate) struct Running {
    pub(crate) child: Child,
    pub(crate) streams: Option<[JoinHandle<String>; 2]>,
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

impl User {
    pub(crate) fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        for dir in ["state", "tmp"] {
            fs::create_dir(home.path().join(dir)).unwrap();
        }
        // Nothing listens on port 1.
        Self { home, address: "http://127.0.0.1:1".to_owned() }
    }

    /// Runs a command line, split at spaces.
    pub(crate) fn run(&self, line: &str) -> Ran {
        self.spawn(line).ends()
    }

    /// Runs a command with `text` on stdin.
    pub(crate) fn run_with_stdin(&self, line: &str, text: &str) -> Ran {
        let mut running = self.spawn_with_stdin(line, Stdio::piped());
        let mut stdin = running.child.stdin.take().expect("stdin is a pipe");
        stdin.write_all(text.as_bytes()).unwrap();
        drop(stdin);
        running.ends()
    }

    pub(crate) fn spawn(&self, line: &str) -> Running {
        self.spawn_with_stdin(line, Stdio::null())
    }

    pub(crate) fn spawn_with_stdin(&self, line: &str, stdin: Stdio) -> Running {
        Running::of(self.command(line).stdin(stdin))
    }

    /// Starts a command with stderr redirected to the returned file.
    pub(crate) fn spawn_with_stderr_file(&self, line: &str) -> (Running, PathBuf) {
        let file = self.home.path().join("said");
        let mut command = self.command(line);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(fs::File::create(&file).unwrap());
        (Running { child: command.spawn().unwrap(), streams: None }, file)
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let words = line.strip_prefix("quorate ").expect("the line starts with `quorate`");
        let mut command = self.program(env!("CARGO_BIN_EXE_quorate"));
        command.args(words.split(' ')).current_dir(env!("CARGO_MANIFEST_DIR"));
        command
    }

    /// Returns a command that sees only this user's settings and directories.
    pub(crate) fn program(&self, name: &str) -> Command {
        let mut command = Command::new(name);
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("QUORATE_")) {
            command.env_remove(name);
        }
        proxy::without_inherited(&mut command)
            .env_remove("COLUMNS")
            .env("TZ", "UTC")
            .env("QUORATE_ADDR", &self.address)
            .env("XDG_STATE_HOME", self.home.path().join("state"))
            .env("XDG_CONFIG_HOME", self.home.path().join("config"))
            .env("TMPDIR", self.temporary());
        command
    }

    pub(crate) fn file(&self, name: &str, text: &str) -> String {
        let path = self.home.path().join(name);
        fs::write(&path, text).unwrap();
        path.to_string_lossy().into_owned()
    }

    pub(crate) fn temporary(&self) -> PathBuf {
        self.home.path().join("tmp")
    }

    pub(crate) fn leftovers(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.temporary()).unwrap();
        entries.map(|entry| entry.unwrap().path()).collect()
    }
}

pub(crate) fn read(mut stream: impl std::io::Read + Send + 'static) -> JoinHandle<String> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).unwrap();
        String::from_utf8_lossy(&bytes).into_owned()
    })
}

impl Running {
    pub(crate) fn of(command: &mut Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let streams = [
            read(child.stdout.take().expect("stdout is a pipe")),
            read(child.stderr.take().expect("stderr is a pipe")),
        ];
        Self { child, streams: Some(streams) }
    }

    pub(crate) fn ends(mut self) -> Ran {
        let status = self.status();
        let streams = self.streams.take().expect("a command ends once");
        let [out, err] = streams.map(|stream| stream.join().unwrap());
        Ran { code: status.code(), out, err }
    }

    pub(crate) fn status(&mut self) -> ExitStatus {
        let deadline = Instant::now() + DEADLINE;
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            assert!(Instant::now() < deadline, "a command took longer than {DEADLINE:?}");
            thread::sleep(POLL);
        }
    }

    pub(crate) fn signal(&self, signal: &str) {
        self::signal(&self.child, signal);
    }
}

/// Sends a signal to a process.
pub(crate) fn signal(child: &Child, signal: &str) {
    let kill = format!("kill -{signal} {}", child.id());
    assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success());
}

impl Ran {
    #[track_caller]
    pub(crate) fn exits(self, code: i32) -> Self {
        assert_eq!(self.code, Some(code), "{self:#?}");
        self
    }

    #[track_caller]
    pub(crate) fn prints(self, text: &str) -> Self {
        assert!(self.out.contains(text), "stdout lacks {text:?}: {self:#?}");
        self
    }

    #[track_caller]
    pub(crate) fn prints_stderr(self, text: &str) -> Self {
        assert!(self.err.contains(text), "stderr lacks {text:?}: {self:#?}");
        self
    }

    pub(crate) fn word(&self) -> String {
        self.out.split_whitespace().next().unwrap_or_default().to_owned()
    }
}

/// A single-node server. Dropping it kills the process.
pub(crate) struct Server {
    pub(crate) child: Child,
    pub(crate) url: String,
}

impl Server {
    pub(crate) fn start(user: &mut User) -> Self {
        Self::start_with(user, &[])
    }

    pub(crate) fn start_with(user: &mut User, flags: &[&str]) -> Self {
        Self::start_in(user, flags, &[])
    }

    pub(crate) fn start_in(user: &mut User, flags: &[&str], env: &[(&str, &str)]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(["server", "--dev", "--listen", "127.0.0.1:0", "--name", "dev"]);
        command.args(["--slots", "8", "--label", "disk=ssd", "--data"]);
        command.arg(user.home.path().join("data")).args(flags).envs(env.iter().copied());
        Self::of(user, &mut command)
    }

    /// Starts a prepared server command and waits until it listens.
    pub(crate) fn of(user: &mut User, command: &mut Command) -> Self {
        let printed = user.home.path().join("server.out");
        let out = fs::File::create(&printed).unwrap();
        proxy::without_inherited(command);
        let child = command.stdin(Stdio::null()).stdout(out).stderr(Stdio::null()).spawn().unwrap();
        let url = until("the server listens", || {
            let text = fs::read_to_string(&printed).ok()?;
            Some(text.strip_prefix("listening on ")?.strip_suffix('\n')?.to_owned())
        });
        user.address.clone_from(&url);
        Self { child, url }
    }
}

impl Server {
    /// Starts a server that requires tokens, and returns its admin token.
    pub(crate) fn strict(user: &mut User) -> (Self, String) {
        let printed = user.home.path().join("strict.out");
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(["server", "--listen", "127.0.0.1:0", "--no-worker", "--data"]);
        command.arg(user.home.path().join("strict")).stdin(Stdio::null()).stderr(Stdio::null());
        proxy::without_inherited(&mut command);
        let child = command.stdout(fs::File::create(&printed).unwrap()).spawn().unwrap();
        let (url, token) = until("the server listens", || {
            let text = fs::read_to_string(&printed).ok()?;
            let (url, token) = text.split_once("\nexport QUORATE_TOKEN=")?;
            let url = url.strip_prefix("listening on ")?;
            Some((url.to_owned(), token.strip_suffix('\n')?.to_owned()))
        });
        user.address.clone_from(&url);
        (Self { child, url }, token)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

pub(crate) fn until<T>(what: &str, poll: impl Fn() -> Option<T>) -> T {
    let deadline = Instant::now() + DEADLINE;
    while Instant::now() < deadline {
        if let Some(seen) = poll() {
            return seen;
        }
        thread::sleep(POLL);
    }
    panic!("timed out after {DEADLINE:?} waiting until: {what}");
}
