//! What the process of a built-in task shares with its worker: its identity, its outputs, its log
//! and the permission to commit.

pub mod expectation;
pub mod permit;
pub mod tables;
pub mod ticket;

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;
use std::sync::LazyLock;

use quorate_expression::Context;
use quorate_model::DurationMs;
use serde_json::{Map, Value};
use tokio::signal::unix::{Signal, SignalKind, signal};

pub use crate::http::failure::Failure;

/// Exit code of a poll that can never succeed: `EX_DATAERR`.
pub const INVALID_POLL: u8 = 65;

/// The environment variable that carries the spec when it must not be written to disk.
pub const SPEC: &str = "QUORATE_SPEC";

/// The outputs of a task.
pub type Outputs = Map<String, Value>;

/// Gives the expressions on a response the workflow's time zone. Those of an older definition
/// are converted.
pub fn in_run_zone(known: Context) -> Context {
    use crate::protocol::sql::{TYPES_VARIABLE, ZONE_VARIABLE};
    let is_older = std::env::var_os(TYPES_VARIABLE).is_none();
    known.in_zone(std::env::var(ZONE_VARIABLE).ok().as_deref()).converting(is_older)
}

/// Evaluates output templates against a response.
pub fn evaluate(texts: &BTreeMap<String, String>, known: &Context) -> Result<Outputs, Failure> {
    let outputs = texts.iter().map(|(name, text)| {
        let value = quorate_expression::evaluate(text, known)
            .map_err(|error| Failure::permanent(format!("outputs.{name}: {error}")))?;
        Ok((name.clone(), value))
    });
    outputs.collect()
}

/// The identity of an attempt, read from its environment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AttemptIdentity {
    /// The fencing token, which lets an external system reject an older attempt.
    pub token: String,
    /// The idempotency key, which is the same for every attempt of the task.
    pub key: String,
}

impl AttemptIdentity {
    pub fn of_this_process() -> Self {
        let read = |name: &str| std::env::var(name).unwrap_or_default();
        Self { token: read("QUORATE_FENCING_TOKEN"), key: read("QUORATE_IDEMPOTENCY_KEY") }
    }
}

/// Returns the folder of the attempt that this process belongs to.
pub fn workspace() -> Option<std::path::PathBuf> {
    Path::new(&std::env::var_os(MARKER)?).parent().map(Path::to_owned)
}

/// Writes the file from which the worker reads the outputs.
pub fn write_outputs(outputs: &Outputs) -> Result<(), Failure> {
    if outputs.is_empty() {
        return Ok(());
    }
    let failed =
        |error: std::io::Error| Failure::permanent(format!("cannot write outputs: {error}"));
    let path = std::env::var_os(MARKER)
        .ok_or_else(|| Failure::permanent(format!("cannot write outputs: {MARKER} is not set")))?;
    let text = Value::Object(outputs.clone()).to_string();
    // A `sql` task writes them before its commit. A second write could fail on a full disk.
    let is_written = Path::new(&path).is_file()
        && std::fs::read_to_string(&path).is_ok_and(|written| written == text);
    if is_written { Ok(()) } else { std::fs::write(path, text).map_err(failed) }
}

/// Makes SIGTERM an event, instead of the end of the process.
pub fn stop_signal() -> Result<Signal, Failure> {
    signal(SignalKind::terminate())
        .map_err(|error| Failure::transient(format!("cannot install the SIGTERM handler: {error}")))
}

/// Writes a line to the task log. A closed stderr does not fail the task.
pub fn log_line(line: impl std::fmt::Display) {
    let _ = writeln!(std::io::stderr().lock(), "{line}");
}

/// The path of this executable. It is resolved at startup, because it cannot be determined after an
/// upgrade has replaced the file.
static PROGRAM: LazyLock<String> = LazyLock::new(|| {
    let found =
        std::env::current_exe().ok().and_then(|path| path.into_os_string().into_string().ok());
    // The keeper runs the same executable, so this path resolves correctly there too.
    found.unwrap_or_else(|| "/proc/self/exe".to_owned())
});

/// Returns the command that runs `quorate task`.
pub fn task_command() -> Vec<String> {
    vec![PROGRAM.clone(), "task".to_owned()]
}

/// The environment variable that marks a process as a worker's task. Its value is a path under the
/// worker's `workspaces` directory.
pub const MARKER: &str = "QUORATE_OUTPUT";

/// The longest time between SIGTERM and SIGKILL at the end of a lease or a grace.
pub const WARNING_MAX: DurationMs = DurationMs(4_000);
