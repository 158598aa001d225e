//! Test harness: a user who runs CLI commands, and a server for them.

use std::ffi::OsStr;
use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::environment::{binary, isolate, repository};
use crate::log::Log;
use crate::ports;

/// Timeout for one command. Most take milliseconds; the demo takes ten seconds.
const DEADLINE: Duration = Duration::from_secs(120);

/// Polling interval.
const POLL: Duration = Duration::from_millis(5);

/// The longest interval of [`until`].
const POLL_MAX: Duration = Duration::from_millis(150);

/// A user with a temporary home directory.
pub struct User {
    pub home: tempfile::TempDir,
    pub address: String,
    /// For the standard error of this user's servers and workers.
    pub log: Log,
}

/// The result of a finished command.
#[derive(Debug)]
pub struct Ran {
    pub code: Option<i32>,
    pub out: String,
    pub err: String,
}

/// A running command. Dropping it kills the process, so a failed test leaves nothing behind.
pub struct Running {
    pub child: Child,
    pub streams: Option<[JoinHandle<String>; 2]>,
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

impl User {
    #[expect(clippy::new_without_default, reason = "it creates directories")]
    pub fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        for dir in ["state", "tmp"] {
            fs::create_dir(home.path().join(dir)).unwrap();
        }
        Self { home, address: format!("http://{}", ports::closed()), log: Log::default() }
    }

    /// Runs a command line, split at spaces.
    pub fn run(&self, line: &str) -> Ran {
        self.spawn(line).ends()
    }

    /// Runs a command with `text` on stdin.
    pub fn run_with_stdin(&self, line: &str, text: &str) -> Ran {
        let mut running = self.spawn_with_stdin(line, Stdio::piped());
        let mut stdin = running.child.stdin.take().expect("stdin is a pipe");
        stdin.write_all(text.as_bytes()).unwrap();
        drop(stdin);
        running.ends()
    }

    pub fn spawn(&self, line: &str) -> Running {
        self.spawn_with_stdin(line, Stdio::null())
    }

    pub fn spawn_with_stdin(&self, line: &str, stdin: Stdio) -> Running {
        Running::of(self.command(line).stdin(stdin))
    }

    /// Starts a command with stderr redirected to the returned file.
    pub fn spawn_with_stderr_file(&self, line: &str) -> (Running, PathBuf) {
        let file = self.home.path().join("said");
        let mut command = self.command(line);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(fs::File::create(&file).unwrap());
        (Running { child: command.spawn().unwrap(), streams: None }, file)
    }

    pub fn command(&self, line: &str) -> Command {
        let words = line.strip_prefix("quorate ").expect("the line starts with `quorate`");
        let mut command = self.program(binary());
        command.args(words.split(' ')).current_dir(repository());
        command
    }

    /// Returns a command that sees only this user's settings and directories.
    pub fn program(&self, name: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(name);
        isolate(&mut command, self.home.path())
            .env_remove("COLUMNS")
            .env("TZ", "UTC")
            .env("QUORATE_ADDR", &self.address)
            .env("XDG_STATE_HOME", self.home.path().join("state"))
            .env("XDG_CONFIG_HOME", self.home.path().join("config"))
            .env("TMPDIR", self.temporary());
        command
    }

    pub fn file(&self, name: &str, text: &str) -> String {
        let path = self.home.path().join(name);
        fs::write(&path, text).unwrap();
        path.to_string_lossy().into_owned()
    }

    pub fn temporary(&self) -> PathBuf {
        self.home.path().join("tmp")
    }

    pub fn leftovers(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.temporary()).unwrap();
        entries.map(|entry| entry.unwrap().path()).collect()
    }
}

pub fn read(mut stream: impl std::io::Read + Send + 'static) -> JoinHandle<String> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).unwrap();
        String::from_utf8_lossy(&bytes).into_owned()
    })
}

impl Running {
    pub fn of(command: &mut Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let streams = [
            read(child.stdout.take().expect("stdout is a pipe")),
            read(child.stderr.take().expect("stderr is a pipe")),
        ];
        Self { child, streams: Some(streams) }
    }

    pub fn ends(mut self) -> Ran {
        let status = self.status();
        let streams = self.streams.take().expect("a command ends once");
        let [out, err] = streams.map(|stream| stream.join().unwrap());
        Ran { code: status.code(), out, err }
    }

    pub fn status(&mut self) -> ExitStatus {
        let deadline = Instant::now() + DEADLINE;
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            assert!(Instant::now() < deadline, "a command took longer than {DEADLINE:?}");
            thread::sleep(POLL);
        }
    }

    pub fn signal(&self, signal: &str) {
        self::signal(&self.child, signal);
    }
}

/// Sends a signal to a process.
pub fn signal(child: &Child, signal: &str) {
    let kill = format!("kill -{signal} {}", child.id());
    assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success());
}

impl Ran {
    #[track_caller]
    pub fn exits(self, code: i32) -> Self {
        assert_eq!(self.code, Some(code), "{self:#?}");
        self
    }

    #[track_caller]
    pub fn prints(self, text: &str) -> Self {
        assert!(self.out.contains(text), "stdout lacks {text:?}: {self:#?}");
        self
    }

    #[track_caller]
    pub fn prints_stderr(self, text: &str) -> Self {
        assert!(self.err.contains(text), "stderr lacks {text:?}: {self:#?}");
        self
    }

    /// Checks that the command printed no warning and no note.
    #[track_caller]
    pub fn has_no_remark(self) -> Self {
        let mut words = self.out.split_whitespace().chain(self.err.split_whitespace());
        assert!(!words.any(|word| matches!(word, "warning:" | "note:")), "{self:#?}");
        self
    }

    pub fn word(&self) -> String {
        self.out.split_whitespace().next().unwrap_or_default().to_owned()
    }
}

/// A single-node server. Dropping it kills the process.
pub struct Server {
    pub child: Child,
    pub url: String,
}

impl Server {
    pub fn start(user: &mut User) -> Self {
        Self::start_with(user, &[])
    }

    pub fn start_with(user: &mut User, flags: &[&str]) -> Self {
        Self::start_in(user, flags, &[])
    }

    pub fn start_in(user: &mut User, flags: &[&str], env: &[(&str, &str)]) -> Self {
        let mut command = Command::new(binary());
        command.args(["server", "--dev", "--listen", "127.0.0.1:0", "--name", "dev"]);
        command.args(["--slots", "8", "--label", "disk=ssd", "--data"]);
        command.arg(user.home.path().join("data")).args(flags).envs(env.iter().copied());
        Self::of(user, &mut command)
    }

    /// Starts a prepared server command and waits until it listens.
    pub fn of(user: &mut User, command: &mut Command) -> Self {
        let printed = user.home.path().join("server.out");
        let out = fs::File::create(&printed).unwrap();
        isolate(command, user.home.path());
        let child =
            command.stdin(Stdio::null()).stdout(out).stderr(user.log.stream()).spawn().unwrap();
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
    pub fn strict(user: &mut User) -> (Self, String) {
        Self::strict_with_flags(user, &[])
    }

    pub fn strict_with_flags(user: &mut User, flags: &[&str]) -> (Self, String) {
        let printed = user.home.path().join("strict.out");
        let mut command = Command::new(binary());
        command.args(["server", "--listen", "127.0.0.1:0", "--no-worker", "--data"]);
        command.arg(user.home.path().join("strict")).stdin(Stdio::null()).stderr(user.log.stream());
        command.args(flags);
        isolate(&mut command, user.home.path());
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

/// Polls until `poll` returns a value. A long wait polls less often, because a poll that runs a
/// command would otherwise keep a core busy.
pub fn until<T>(what: &str, poll: impl Fn() -> Option<T>) -> T {
    let begun = Instant::now();
    while begun.elapsed() < DEADLINE {
        if let Some(seen) = poll() {
            return seen;
        }
        thread::sleep((begun.elapsed() / 5).clamp(POLL, POLL_MAX));
    }
    panic!("timed out after {DEADLINE:?} waiting until: {what}");
}
