//! `quorate task escort SPEC`: runs a task's command, and stays beside it.
//!
//! It keeps a Kerberos [ticket](quorate_runtime::task::ticket) valid, and makes the command's [YARN
//! applications](super::yarn) end with it. It ends as the command did.

use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{ExitCode, ExitStatus, Stdio};
use std::time::Duration;

use futures_util::FutureExt as _;
use quorate_runtime::protocol::project::Escort;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

use super::yarn::{Recorder, Submitted};
use quorate_runtime::task::ticket::{CACHE_VARIABLE, Ticket};
use quorate_runtime::task::{Failure, log_line};

/// The word after `quorate task`.
pub(crate) const KIND: &str = "escort";

/// How long to copy output after the command has exited: as long as the keeper waits for its
/// background processes.
const DRAIN_MAX: Duration = Duration::from_secs(5);

/// How much of a line is searched.
const LINE_BYTES_MAX: usize = 4_096;

/// The input of the process. It is the argument itself, because a job runs several at once.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Spec {
    /// Runs the command.
    Run(Escort, Vec<String>),
    /// Kills the applications of an attempt that could not.
    Sweep(Submitted),
}

pub(super) fn run(spec: &Path) -> ExitCode {
    let spec = serde_json::from_str(&spec.to_string_lossy()).map_err(|it| it.to_string());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let ended = spec.and_then(|spec| match spec {
        Spec::Run(duties, argv) => {
            let runtime = runtime.map_err(|error| error.to_string())?;
            let ended = runtime.block_on(escort(duties, &argv));
            runtime.shutdown_background();
            ended.map_err(|failure| failure.message().to_owned())
        }
        Spec::Sweep(submitted) => submitted.sweep(None).map(|()| ExitStatus::default()),
    });
    match ended {
        Ok(status) => end_like(status),
        Err(reason) => {
            log_line(format_args!("quorate: {reason}"));
            ExitCode::FAILURE
        }
    }
}

/// A shell takes this process's place to die of a signal, because the runtime handles some.
fn end_like(status: ExitStatus) -> ExitCode {
    if let Some(number) = status.signal() {
        use std::os::unix::process::CommandExt as _;
        drop(
            std::process::Command::new("/bin/sh")
                .args(["-c", &format!("kill -{number} $$")])
                .exec(),
        );
    }
    status.code().and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from)
}

async fn escort(duties: Escort, argv: &[String]) -> Result<ExitStatus, Failure> {
    let failed = |error: std::io::Error| Failure::transient(error.to_string());
    let login = duties.kerberos.as_ref();
    let ticket = login.map(|(name, keytab)| Ticket::obtain(name, keytab)).transpose()?;
    let cache = ticket.as_ref().map(Ticket::cache);
    let (program, arguments) =
        argv.split_first().ok_or_else(|| Failure::permanent("no command"))?;
    // The keeper signals every process of the task, so the command gets its own.
    let mut stop = signal(SignalKind::terminate()).map_err(failed)?;
    let mut command = Command::new(program);
    command.args(arguments).envs(cache.iter().map(|cache| (CACHE_VARIABLE, cache)));
    if duties.tracks_yarn {
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
    }
    let recorder = Recorder::new();
    let mut child = command
        .spawn()
        .map_err(|error| Failure::permanent(format!("cannot run {program}: {error}")))?;
    let (Some(out), Some(err)) = (child.stdout.take(), child.stderr.take()) else {
        return child.wait().await.map_err(failed);
    };
    let (out, err) =
        (copy(out, tokio::io::stdout(), &recorder), copy(err, tokio::io::stderr(), &recorder));
    let mut copying = std::pin::pin!(futures_util::future::join(out, err));
    let status = tokio::select! {
        _ = &mut copying => child.wait().await,
        status = child.wait() => {
            drop(tokio::time::timeout(DRAIN_MAX, copying).await);
            status
        }
    };
    let status = status.map_err(failed)?;
    let is_stopped = stop.recv().now_or_never().is_some();
    recorder.conclude(status, is_stopped, cache.as_deref()).await;
    Ok(status)
}

/// Copies a stream, and shows its lines to the recorder.
async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    recorder: &Recorder,
) {
    let (mut buffer, mut line) = (vec![0; 64 * 1024], Vec::new());
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        for piece in buffer[..read].split_inclusive(|byte| *byte == b'\n') {
            line.extend(piece.iter().take(LINE_BYTES_MAX - line.len()));
            if piece.ends_with(b"\n") {
                recorder.read(&std::mem::take(&mut line));
            }
        }
        // A write fails if the agent has exited, which must not stop the task.
        drop(to.write_all(&buffer[..read]).await.and(to.flush().await));
    }
    recorder.read(&line);
}
