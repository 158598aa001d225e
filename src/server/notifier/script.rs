//! Alert delivery by script. Scripts run on the leader, and only from the one directory that the
//! operator configured.

use std::collections::BTreeMap;
use std::path::{Component, Path};
use std::process::Stdio;

use quorate_api::channel::{AlertPayload, Retry};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{ChildStderr, Command};

use super::SendError;

/// The only environment variable that scripts get. The node's own environment may contain keys.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A longer line of a script's stderr is logged in pieces.
const LINE_BYTES_MAX: u64 = 2_048;

/// Runs a program with the alert as JSON on its standard input.
///
/// # Errors
///
/// Fails if the program does not exist or exits with an error.
pub(super) async fn run(
    folder: Option<&Path>,
    options: &BTreeMap<String, String>,
    payload: &AlertPayload,
) -> Result<(), SendError> {
    let name = options.get("program").map_or("", String::as_str);
    let folder = folder.ok_or_else(|| {
        SendError::outage(
            "alert scripts are disabled on the leader; start every node with --alert-scripts DIR",
        )
    })?;
    let mut parts = Path::new(name).components();
    let is_plain = matches!((parts.next(), parts.next()), (Some(Component::Normal(_)), None));
    if !is_plain {
        let reason = format!("{name:?} is not the name of a file in {}", folder.display());
        return Err(SendError::outage(reason));
    }
    let failed = |error: std::io::Error| SendError::outage(format!("{name}: {error}"));
    let mut command = Command::new(folder.join(name));
    command.env_clear().env("PATH", PATH).current_dir(folder).kill_on_drop(true);
    // The script's stderr goes to the node's log.
    command.stdin(Stdio::piped()).stdout(Stdio::null());
    if quorate_runtime::logging::is_json() {
        command.stderr(Stdio::piped());
    }
    let mut child = command.spawn().map_err(failed)?;
    if let Some(stderr) = child.stderr.take() {
        tokio::spawn(log_lines(name.to_owned(), stderr));
    }
    if let Some(mut stdin) = child.stdin.take() {
        // Ignore write errors: a script may do its job without reading its input.
        drop(stdin.write_all(payload.value().to_string().as_bytes()).await);
    }
    let status = child.wait().await.map_err(failed)?;
    let refused = || SendError::new(format!("{name}: {status}"), Retry::FOR_A_DAY);
    status.success().then_some(()).ok_or_else(refused)
}

/// Logs each line of a script's stderr, which would otherwise break a JSON log.
async fn log_lines(script: String, stderr: ChildStderr) {
    let (mut stderr, mut line) = (BufReader::new(stderr), Vec::new());
    while let Ok(1..) = (&mut stderr).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await {
        tracing::info!(script, "{}", String::from_utf8_lossy(&line).trim_end());
        line.clear();
    }
}
