//! Runs the `docker` or `podman` program, using only commands and flags that both have.
//!
//! The program runs outside the keeper, with the worker's own environment and rights. No variable
//! of a task may therefore be set for it under a name that the task chose.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};

/// The timeout of a command that does not wait for a container or a registry.
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

/// How long an engine may take to show that it answers.
const PING_TIMEOUT: Duration = Duration::from_secs(30);

/// How much of a command's stdout is kept.
const STDOUT_BYTES_MAX: usize = 4 << 20;

/// How much of the end of a command's stderr is kept.
const STDERR_BYTES_MAX: usize = 64 << 10;

/// The command that starts a container.
pub(super) const START: &str = "start";

/// The label that holds the job's name.
pub(super) const JOB_LABEL: &str = "quorate.job";

/// A container program.
#[derive(Clone, Debug)]
pub(super) struct Cli {
    /// Its absolute path.
    pub(super) program: String,
    /// The directory in which it runs.
    pub(super) directory: PathBuf,
}

/// Why a command did not succeed.
#[derive(Debug)]
pub(super) enum Failure {
    /// It exited with this error.
    Rejected(String),
    /// It timed out, was killed or could not start, so its effect is unknown.
    Unanswered(String),
}

impl From<Failure> for String {
    fn from(failure: Failure) -> Self {
        let (Failure::Rejected(reason) | Failure::Unanswered(reason)) = failure;
        reason
    }
}

/// The state of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Missing,
    /// The engine has no record that it ran.
    Created,
    /// It may have processes.
    Running,
    Exited {
        code: i32,
        is_out_of_memory: bool,
    },
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Inspected {
    status: String,
    exit_code: i32,
    #[serde(default)]
    finished_at: String,
    #[serde(default, rename = "OOMKilled")]
    is_out_of_memory: bool,
}

impl From<Inspected> for State {
    fn from(inspected: Inspected) -> Self {
        let Inspected { status, exit_code, finished_at, is_out_of_memory } = inspected;
        match status.as_str() {
            // Podman has more states than Docker.
            "created" | "configured" | "initialized" => Self::Created,
            // Podman may show a container that a reboot ended as exited with 0, but with no time.
            "exited" if exit_code == 0 && finished_at.starts_with("0001-") => Self::Created,
            "exited" | "stopped" | "dead" => Self::Exited { code: exit_code, is_out_of_memory },
            _ => Self::Running,
        }
    }
}

impl Cli {
    pub(super) fn command(&self, arguments: &[impl AsRef<str>]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments.iter().map(AsRef::as_ref)).current_dir(&self.directory);
        // Podman would report to systemd in the worker's name.
        command.env_remove("NOTIFY_SOCKET");
        // In a group of its own, it does not get the Ctrl-C that is meant for the worker.
        command.process_group(0).kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    pub(super) fn spawn(&self, command: &mut Command) -> Result<Child, Failure> {
        let failed = |error| Failure::Unanswered(format!("cannot run {}: {error}", self.program));
        if command.as_std().get_args().next().is_none_or(|verb| verb != START) {
            return command.spawn().map_err(failed);
        }
        // Podman has no daemon, so the container inherits the priority of this command.
        let runtime = tokio::runtime::Handle::current();
        let spawned = crate::priority::as_task(|| {
            let _runtime = runtime.enter();
            command.spawn()
        });
        spawned.map_err(failed)
    }

    /// Runs a short command and returns its stdout.
    pub(super) async fn run(&self, arguments: &[&str]) -> Result<String, Failure> {
        self.finish(self.command(arguments), b"", TIMEOUT).await
    }

    /// Runs a command and returns its stdout, without surrounding whitespace.
    pub(super) async fn finish(
        &self,
        mut command: Command,
        input: &[u8],
        timeout: Duration,
    ) -> Result<String, Failure> {
        let verb = command.as_std().get_args().next().unwrap_or_default().to_string_lossy();
        let name = format!("`{} {verb}`", self.program.rsplit('/').next().unwrap_or_default());
        let mut child = self.spawn(command.stdin(Stdio::piped()))?;
        let (stdin, stdout, stderr) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let (mut printed, mut errors) = (Vec::new(), Vec::new());
        let feed = async {
            if let Some(mut stdin) = stdin {
                // A command that fails early does not read its input.
                let _ = stdin.write_all(input).await;
            }
        };
        let all = async {
            let out = read(stdout, |bytes| keep_end(&mut printed, bytes, STDOUT_BYTES_MAX));
            let err = read(stderr, |bytes| keep_end(&mut errors, bytes, STDERR_BYTES_MAX));
            tokio::join!(feed, out, err);
            child.wait().await
        };
        let late = |_| format!("{name} did not answer within {} s", timeout.as_secs());
        let status = tokio::time::timeout(timeout, all).await.map_err(late);
        let status = status.and_then(|it| it.map_err(|error| format!("{name} failed: {error}")));
        match status.map_err(Failure::Unanswered)?.code() {
            Some(0) => Ok(String::from_utf8_lossy(&printed).trim().to_owned()),
            Some(_) => Err(Failure::Rejected(format!("{name} failed: {}", last_error(&errors)))),
            None => Err(Failure::Unanswered(format!("{name} was killed"))),
        }
    }

    /// Checks that the engine answers.
    pub(super) async fn ping(&self) -> Result<(), String> {
        let command = self.command(&["ps", "--quiet", &format!("--filter=label={JOB_LABEL}=none")]);
        Ok(self.finish(command, b"", PING_TIMEOUT).await.map(drop)?)
    }

    /// Whether the program is Podman, which may be installed as `docker`.
    pub(super) async fn is_podman(&self) -> Result<bool, Failure> {
        Ok(self.run(&["--version"]).await?.starts_with("podman"))
    }

    /// Reads one field of a container, an image or a network.
    pub(super) async fn inspect<T: DeserializeOwned>(
        &self,
        (kind, name): (&str, &str),
        field: &str,
    ) -> Result<T, Failure> {
        let format = format!("--format={{{{json .{field}}}}}");
        let text = self.run(&[kind, "inspect", &format, "--", name]).await?;
        let failed = |error| format!("cannot read the description of {kind} {name}: {error}");
        serde_json::from_str(&text).map_err(|error| Failure::Unanswered(failed(error)))
    }

    /// Lists a column of the containers that have a label.
    pub(super) async fn list(
        &self,
        label: &str,
        value: &str,
        column: &str,
    ) -> Result<String, String> {
        let filter = format!("--filter=label={label}={value}");
        Ok(self.run(&["ps", "--all", &filter, &format!("--format={{{{.{column}}}}}")]).await?)
    }

    /// Returns the id of a job's container. Unlike an error text, an empty list proves that the
    /// engine answered and has no such container.
    pub(super) async fn find(&self, job: &str) -> Result<Option<String>, String> {
        Ok(self.list(JOB_LABEL, job, "ID").await?.lines().next().map(str::to_owned))
    }

    pub(super) async fn state(&self, job: &str) -> Result<State, String> {
        match self.inspect::<Inspected>(("container", job), "State").await {
            Ok(inspected) => Ok(inspected.into()),
            Err(Failure::Rejected(_)) if self.find(job).await?.is_none() => Ok(State::Missing),
            Err(failure) => Err(failure.into()),
        }
    }

    /// Kills and removes a job's container, with its anonymous volumes.
    pub(super) async fn remove(&self, job: &str) -> Result<(), String> {
        match self.run(&["rm", "--force", "--volumes", "--", job]).await {
            Err(failure) if self.find(job).await?.is_some() => Err(failure.into()),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

/// Reads a pipe to its end.
pub(super) async fn read(pipe: Option<impl AsyncRead + Unpin>, mut take: impl FnMut(&[u8])) {
    let Some(mut pipe) = pipe else { return };
    let mut buffer = vec![0; 8 * 1024];
    while let Ok(size @ 1..) = pipe.read(&mut buffer).await {
        take(&buffer[..size]);
    }
}

fn keep_end(kept: &mut Vec<u8>, bytes: &[u8], bytes_max: usize) {
    kept.extend_from_slice(bytes);
    kept.drain(..kept.len().saturating_sub(bytes_max));
}

/// Returns the last line of stderr that is not a pointer to the program's help.
fn last_error(stderr: &[u8]) -> String {
    let text = String::from_utf8_lossy(stderr);
    let is_noise = |line: &str| {
        line.is_empty() || line.contains(" --help'") || line.contains("failed to start containers")
    };
    let line = text.lines().map(str::trim).rfind(|line| !is_noise(line));
    line.unwrap_or("it printed no error").trim_start_matches("Error: ").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_state_counts_as_running() {
        let state = |status: &str| {
            let text = format!(r#"{{"Status": "{status}", "ExitCode": 137, "OOMKilled": true}}"#);
            State::from(serde_json::from_str::<Inspected>(&text).unwrap())
        };
        assert_eq!(state("created"), State::Created);
        assert_eq!(state("exited"), State::Exited { code: 137, is_out_of_memory: true });
        for status in ["running", "paused", "stopping", "removing", "unknown"] {
            assert_eq!(state(status), State::Running, "{status}");
        }
    }

    #[test]
    fn error_is_the_last_line_with_a_cause() {
        let docker = b"pulling\nno such network\nError: failed to start containers: a\n\n\
                       Run 'docker start --help' for more information\n";
        assert_eq!(last_error(docker), "no such network");
        assert_eq!(last_error(b"Error: no space\n"), "no space");
    }
}
