//! Makes the CA that a database URL names the only trusted one.
//!
//! The driver always adds the system's CAs, which it finds through the environment. A process with
//! threads cannot safely change its own environment, and a sensor may run an HTTP check that needs
//! those CAs at the same time. So the task runs in a child process that has no system CAs. The
//! child is contained like any other process of the task.

use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

use quorate_runtime::task::task_command;
use quorate_runtime::task::{AttemptIdentity, Failure, INVALID_POLL, Outputs, SPEC, log_line};

const CA_FILE: &str = "SSL_CERT_FILE";
const CA_FOLDERS: &str = "SSL_CERT_DIR";
const EMPTY_FILE: &str = "/dev/null";

/// The child's exit code for a transient failure.
const TRANSIENT: i32 = 75;

/// Returns whether the driver would find system CAs in this process.
pub(super) fn has_system_cas() -> bool {
    std::env::var_os(CA_FILE).is_none_or(|file| file != EMPTY_FILE)
        || std::env::var_os(CA_FOLDERS).is_some()
}

/// Runs the task in a child process without system CAs. The child writes the outputs itself.
pub(super) async fn run(
    kind: &str,
    spec: &Value,
    identity: &AttemptIdentity,
) -> Result<Outputs, Failure> {
    let failed = |error: std::io::Error| {
        Failure::transient(format!("cannot run the process that connects to the database: {error}"))
    };
    let mut stopped = signal(SignalKind::terminate()).map_err(failed)?;
    let command = task_command();
    let mut child = Command::new(&command[0])
        .args(&command[1..])
        // The spec may contain secrets, and may be too large for the environment.
        .args([kind, "/dev/stdin"])
        .env_remove(SPEC)
        .env_remove(CA_FOLDERS)
        .env(CA_FILE, EMPTY_FILE)
        .env("QUORATE_IDEMPOTENCY_KEY", &identity.key)
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(failed)?;
    let pid = child.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
    let mut stdin = child.stdin.take().expect("stdin is piped");
    stdin.write_all(spec.to_string().as_bytes()).await.map_err(failed)?;
    drop(stdin);
    let mut lines = BufReader::new(child.stderr.take().expect("stderr is piped")).lines();
    let (mut message, failure_prefix) = (Vec::new(), format!("quorate: {kind}: "));
    loop {
        let line = tokio::select! {
            line = lines.next_line() => line.map_err(failed)?,
            _ = stopped.recv() => {
                // The child is not reaped yet, so the id cannot belong to another process.
                let _ = pid.map(|pid| kill_process(pid, Signal::TERM));
                continue;
            }
        };
        let Some(line) = line else { break };
        match line.strip_prefix(&failure_prefix) {
            None if message.is_empty() => log_line(line),
            rest => message.push(rest.unwrap_or(&line).to_owned()),
        }
    }
    let status = child.wait().await.map_err(failed)?;
    if message.is_empty() {
        message.push(format!("the process that connects to the database ended with {status}"));
    }
    match status.code() {
        Some(0) => Ok(Outputs::new()),
        None | Some(TRANSIENT) => Err(Failure::transient(message.join("\n"))),
        Some(code) if code == i32::from(INVALID_POLL) => Err(Failure::invalid(message.join("\n"))),
        Some(_) => Err(Failure::permanent(message.join("\n"))),
    }
}
