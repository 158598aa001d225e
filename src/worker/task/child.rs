//! The child process for built-in task kinds: `quorate task KIND SPEC`.
//!
//! It is an ordinary task process, so all keeper guarantees apply. It is dead when the lease
//! expires, whatever it was waiting for.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Write as _};
use std::path::Path;
use std::process::ExitCode;

use quorate_expression::Context;
use serde_json::{Map, Value};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::super::keeper::MARKER;
pub(super) use quorate_runtime::http::failure::Failure;

/// Exit code for a transient failure: `EX_TEMPFAIL` from sysexits.h.
const MAY_PASS: u8 = 75;

/// Exit code of a poll that can never succeed: `EX_DATAERR`.
pub(crate) const INVALID_POLL: u8 = 65;

/// Maximum size of a spec. A spec holds task parameters, which passed through the Raft log.
const SPEC_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The environment variable that carries the spec when it must not be written to disk.
pub(crate) const SPEC: &str = "QUORATE_SPEC";

/// The outputs of a task.
pub(super) type Outputs = Map<String, Value>;

/// Gives the expressions on a response the workflow's time zone. Those of an older definition
/// are converted.
pub(super) fn in_run_zone(known: quorate_expression::Context) -> quorate_expression::Context {
    use quorate_runtime::protocol::sql::{TYPES_VARIABLE, ZONE_VARIABLE};
    let is_older = std::env::var_os(TYPES_VARIABLE).is_none();
    known.in_zone(std::env::var(ZONE_VARIABLE).ok().as_deref()).converting(is_older)
}

/// Evaluates output templates against a response.
pub(super) fn evaluate(
    texts: &BTreeMap<String, String>,
    known: &Context,
) -> Result<Outputs, Failure> {
    let outputs = texts.iter().map(|(name, text)| {
        let value = quorate_expression::evaluate(text, known)
            .map_err(|error| Failure::permanent(format!("outputs.{name}: {error}")))?;
        Ok((name.clone(), value))
    });
    outputs.collect()
}

/// The identity of an attempt, read from its environment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AttemptIdentity {
    /// The fencing token, which lets an external system reject an older attempt.
    pub(super) token: String,
    /// The idempotency key, which is the same for every attempt of the task.
    pub(super) key: String,
}

impl AttemptIdentity {
    fn of_this_process() -> Self {
        let read = |name: &str| std::env::var(name).unwrap_or_default();
        Self { token: read("QUORATE_FENCING_TOKEN"), key: read("QUORATE_IDEMPOTENCY_KEY") }
    }
}

/// Runs a built-in task in this process. Reads the spec from [`SPEC`] if set, or else from `spec`.
pub fn run(kind: &str, spec: &Path) -> ExitCode {
    if kind == super::python::KIND {
        return super::python::run(spec);
    }
    if kind == super::escort::KIND {
        return super::escort::run(spec);
    }
    crate::keepalive::watch_connections();
    let done = read(spec).and_then(|spec| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| Failure::transient(error.to_string()))?;
        runtime.block_on(super::execute(kind, spec, &AttemptIdentity::of_this_process()))
    });
    match done.and_then(|outputs| write_outputs(&outputs)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            log_line(format_args!("quorate: {kind}: {}", failure.message()));
            if failure.follows_effect() {
                return quorate_model::workflow::ACCEPTED_EXIT.into();
            }
            if failure.is_invalid() {
                return INVALID_POLL.into();
            }
            if failure.is_transient() { MAY_PASS.into() } else { ExitCode::FAILURE }
        }
    }
}

/// Returns the folder of the attempt that this process belongs to.
pub(super) fn workspace() -> Option<std::path::PathBuf> {
    Path::new(&std::env::var_os(MARKER)?).parent().map(Path::to_owned)
}

fn read(spec: &Path) -> Result<Value, Failure> {
    let failed = |error: &dyn std::fmt::Display| {
        Failure::permanent(format!("cannot read task spec {}: {error}", spec.display()))
    };
    if let Ok(text) = std::env::var(SPEC) {
        return serde_json::from_str(&text).map_err(|error| Failure::permanent(error.to_string()));
    }
    let mut text = String::new();
    // With `user`, the process may not open `/dev/stdin`, because the agent owns the pipe.
    let file: Box<dyn Read> = if spec == Path::new("-") {
        Box::new(std::io::stdin())
    } else {
        Box::new(File::open(spec).map_err(|error| failed(&error))?)
    };
    file.take(SPEC_BYTES_MAX).read_to_string(&mut text).map_err(|error| failed(&error))?;
    serde_json::from_str(&text).map_err(|error| failed(&error))
}

pub(super) fn write_outputs(outputs: &Outputs) -> Result<(), Failure> {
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
pub(super) fn stop_signal() -> Result<Signal, Failure> {
    signal(SignalKind::terminate())
        .map_err(|error| Failure::transient(format!("cannot install the SIGTERM handler: {error}")))
}

/// Writes a line to the task log. A closed stderr does not fail the task.
pub(super) fn log_line(line: impl std::fmt::Display) {
    let _ = writeln!(std::io::stderr().lock(), "{line}");
}
