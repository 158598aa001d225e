//! One process of the built binary: a server or a standalone worker.

use std::fs::{self, File, OpenOptions};
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use quorate_test_support::environment::{binary, isolate};

use super::http::{NoResponse, Request, Response};
use super::network::processes_in;
use super::wait::{until, within};

/// How long a node may take to start listening. Joining may have to wait for an election.
const START: Duration = Duration::from_secs(60);

/// How long a graceful shutdown may take.
const STOP: Duration = Duration::from_secs(30);

/// Lines of a log that are shown when a test fails.
const LOG_LINES_SHOWN: usize = 80;

/// The line that a node prints when it is ready.
const LISTENING: &str = "listening on ";

/// The kind of process to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// A server, which prints its address when it listens.
    Server,
    /// A standalone worker.
    Worker,
    /// A server whose flags are the complete command line.
    RawArgs,
}

/// Everything needed to start and restart a process.
#[derive(Clone, Debug)]
pub(crate) struct Setup {
    /// Used in messages and file names.
    pub(crate) name: String,
    pub(crate) role: Role,
    /// The working directory, which also holds the log.
    pub(crate) folder: PathBuf,
    /// The data directory.
    pub(crate) home: PathBuf,
    /// The network namespace to start it in.
    pub(crate) namespace: Option<String>,
    /// Files that it sees in place of those at the given paths.
    pub(crate) mounts: Vec<(PathBuf, &'static str)>,
    /// Flags other than `--data` and `--listen`.
    pub(crate) flags: Vec<String>,
    /// Extra environment variables.
    pub(crate) env: Vec<(String, String)>,
    /// Port 0 is replaced by the assigned port after the first start.
    pub(crate) listen: SocketAddr,
}

impl Setup {
    /// Sets the node to join through if the process starts with an empty data directory.
    pub(crate) fn join(&mut self, node: String) {
        match self.flags.iter().position(|flag| flag == "--join") {
            Some(at) => self.flags[at + 1] = node,
            None => self.flags.extend(["--join".to_owned(), node]),
        }
    }
}

/// A process that can be killed, frozen and restarted on its old data.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) setup: Setup,
    child: Option<Child>,
    frozen: bool,
}

impl Process {
    /// Starts the process. For a server, waits until it listens.
    #[track_caller]
    pub(crate) fn start(setup: Setup) -> Self {
        let mut process = Self { setup, child: None, frozen: false };
        process.restart();
        process
    }

    /// Like [`Self::start`], but does not panic.
    ///
    /// # Errors
    ///
    /// Returns the process's log output if it does not start.
    pub(crate) fn try_start(setup: Setup) -> Result<Self, String> {
        let mut process = Self { setup, child: None, frozen: false };
        process.try_restart().map(|()| process)
    }

    /// Starts the process without waiting for it. Also returns the lines of its stdout.
    #[track_caller]
    pub(crate) fn launch(setup: Setup) -> (Self, Receiver<String>) {
        let mut child = command(&setup).spawn().expect("quorate starts");
        let lines = lines_of(&mut child);
        (Self { setup, child: Some(child), frozen: false }, lines)
    }

    /// Restarts the process with the same data and address.
    #[track_caller]
    pub(crate) fn restart(&mut self) {
        if let Err(reason) = self.try_restart() {
            panic!("{} did not start: {reason}\n{}", self.setup.name, self.log_tail());
        }
    }

    /// Like [`Self::restart`], but does not panic.
    ///
    /// # Errors
    ///
    /// Returns the process's log output if it does not start.
    pub(crate) fn try_restart(&mut self) -> Result<(), String> {
        self.kill();
        let log_start = self.log().len();
        let spawned = command(&self.setup).spawn();
        let child = self.child.insert(spawned.map_err(|error| error.to_string())?);
        if self.setup.role == Role::Worker {
            return Ok(());
        }
        let advertises = self.setup.flags.iter().any(|flag| flag == "--advertise");
        match lines_of(child).recv_timeout(START) {
            // The line would give the advertised address, and the setup has the real one.
            Ok(_) if advertises && self.setup.role == Role::Server => Ok(()),
            Ok(line) => {
                let url = line.strip_prefix(LISTENING).and_then(|url| url.split_once("://"));
                let address = url.and_then(|(_, rest)| rest.trim().parse().ok());
                self.setup.listen =
                    address.ok_or_else(|| format!("unexpected output: {line:?}"))?;
                Ok(())
            }
            Err(_) => match self.exited(STOP) {
                Some(status) => {
                    let output = self.log().split_off(log_start);
                    Err(format!("{status}: {output}"))
                }
                None => Err("the process neither listens nor exits".to_owned()),
            },
        }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.setup.listen
    }

    /// Whether the process was started and has not been killed since.
    pub(crate) fn is_up(&self) -> bool {
        self.child.is_some()
    }

    /// Whether the process is up and not frozen.
    pub(crate) fn is_serving(&self) -> bool {
        self.is_up() && !self.frozen
    }

    pub(crate) fn send(&self, request: &Request) -> Result<Response, NoResponse> {
        request.send(self.address())
    }

    /// Sends SIGKILL and reaps the process.
    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            drop(child.kill());
            drop(child.wait());
        }
        self.frozen = false;
    }

    /// Sends SIGKILL to the process and all its descendants, as if the machine lost power.
    pub(crate) fn power_off(&mut self) {
        let processes = self.child.as_ref().map(|child| descendants(child.id()));
        self.kill();
        kill_all(&processes.unwrap_or_default());
        if let Some(namespace) = &self.setup.namespace {
            // Orphaned processes are no longer descendants, but are still in the namespace.
            until(STOP, "all processes on the host are gone", || {
                let left = processes_in(namespace);
                kill_all(&left);
                left.is_empty().then_some(())
            });
        }
    }

    pub(crate) fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Sends SIGTERM and waits for the process to exit.
    #[track_caller]
    pub(crate) fn terminate(&mut self) -> ExitStatus {
        self.try_terminate().expect("the node exits on SIGTERM")
    }

    /// Like [`Self::terminate`], but returns `None` on timeout.
    pub(crate) fn try_terminate(&mut self) -> Option<ExitStatus> {
        self.signal("TERM");
        self.exited(STOP)
    }

    /// Sends SIGSTOP.
    pub(crate) fn freeze(&mut self) {
        self.signal("STOP");
        self.frozen = true;
    }

    /// Sends SIGCONT.
    pub(crate) fn thaw(&mut self) {
        self.signal("CONT");
        self.frozen = false;
    }

    /// Waits up to `limit` for the process to exit on its own.
    pub(crate) fn exited(&mut self, limit: Duration) -> Option<ExitStatus> {
        let child = self.child.as_mut()?;
        let status = within(limit, || child.try_wait().expect("a child can be waited for"))?;
        self.child = None;
        Some(status)
    }

    #[track_caller]
    fn signal(&self, signal: &str) {
        let pid = self.child.as_ref().expect("the process is running").id();
        assert!(self::signal(signal, &[pid]), "cannot signal {}", self.setup.name);
    }

    pub(crate) fn log_path(&self) -> PathBuf {
        log_file(&self.setup)
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// The end of the log, shown when a test fails.
    pub(crate) fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        let tail = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
        format!("--- {} at {}\n{}\n", self.setup.name, self.setup.listen, tail.join("\n"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

fn log_file(setup: &Setup) -> PathBuf {
    setup.folder.join(format!("{}.log", setup.name))
}

fn open_log(path: &Path) -> File {
    OpenOptions::new().create(true).append(true).open(path).expect("the log can be written")
}

fn command(setup: &Setup) -> Command {
    let binary = binary();
    let mut words = Vec::new();
    if let Some(namespace) = &setup.namespace {
        // `ip netns exec` would mount its own /sys, which has no cgroups.
        words.extend(["nsenter".to_owned(), format!("--net=/var/run/netns/{namespace}")]);
    }
    for (file, path) in &setup.mounts {
        let script = r#"mount --bind "$0" "$1" && shift && exec "$@""#;
        words.extend(["unshare", "--mount", "sh", "-c", script].map(str::to_owned));
        words.extend([file.display().to_string(), (*path).to_owned()]);
    }
    words.push(binary.display().to_string());
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]);
    isolate(&mut command, &setup.folder);
    // A node with a small disk of its own keeps the default, which the disk tests depend on.
    let device = |path: &Path| path.ancestors().find_map(|path| Some(path.metadata().ok()?.dev()));
    if device(&setup.folder.join(&setup.home)) != device(&setup.folder) {
        command.env_remove("QUORATE_MIN_FREE_DISK");
    }
    let level = std::env::var("QUORATE_TESTS_LOG").unwrap_or_else(|_| "info".to_owned());
    match setup.role {
        Role::Server => {
            command.args(["server", "--no-tokens"]);
            // Some nodes listen on a non-loopback address in a test network.
            command.args(setup.flags.iter().all(|flag| flag != "--tls").then_some("--insecure"));
            command.args(["--listen", &setup.listen.to_string()]).arg("--data").arg(&setup.home)
        }
        Role::Worker => command.args(["worker", "--data"]).arg(&setup.home),
        Role::RawArgs => &mut command,
    };
    command.args(&setup.flags);
    command.env("QUORATE_LOG", level).env("NO_COLOR", "1");
    command.envs(setup.env.iter().map(|(name, value)| (name, value)));
    command.current_dir(&setup.folder).stdin(Stdio::null());
    command.stdout(Stdio::piped()).stderr(open_log(&log_file(setup)));
    command
}

/// All descendants of a process, excluding the process itself.
pub(crate) fn descendants(root: u32) -> Vec<u32> {
    let parents: Vec<(u32, u32)> = fs::read_dir("/proc")
        .expect("/proc is mounted")
        .filter_map(|entry| {
            let pid = entry.ok()?.file_name().to_str()?.parse().ok()?;
            let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
            // The name of the program, in parentheses, may itself contain anything.
            let parent = stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()?;
            Some((pid, parent))
        })
        .collect();
    let mut found = vec![root];
    let mut next = 0;
    while let Some(&parent) = found.get(next) {
        found.extend(parents.iter().filter(|(_, of)| *of == parent).map(|(pid, _)| *pid));
        next += 1;
    }
    found.split_off(1)
}

/// SIGKILL for processes that may be gone already.
pub(super) fn kill_all(processes: &[u32]) {
    signal("KILL", processes);
}

/// Sends a signal to processes and returns whether all of them received it.
pub(crate) fn signal(signal: &str, processes: &[u32]) -> bool {
    // Use the shell builtin, because a `kill` program may not be installed.
    let script = ["-c", "kill -s \"$0\" \"$@\" 2>/dev/null", signal].map(str::to_owned);
    let pids = processes.iter().map(u32::to_string);
    processes.is_empty()
        || Command::new("sh")
            .args(script.into_iter().chain(pids))
            .status()
            .is_ok_and(|s| s.success())
}

/// Streams a child's stdout lines. Reads to the end so that the child never blocks on the pipe.
fn lines_of(child: &mut Child) -> Receiver<String> {
    let stdout = child.stdout.take().expect("its output is piped");
    let (sender, lines) = mpsc::channel();
    thread::spawn(move || {
        for line in BufReader::new(stdout).lines().map_while(Result::ok) {
            // The receiver is dropped after the first line.
            drop(sender.send(line));
        }
    });
    lines
}
