//! The child process for built-in task kinds: `quorate task KIND SPEC`.
//!
//! It is an ordinary task process, so all keeper guarantees apply. It is dead when the lease
//! expires, whatever it was waiting for.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::process::ExitCode;

use quorate_runtime::task::{
    AttemptIdentity, Failure, INVALID_POLL, SPEC, log_line, write_outputs,
};
use serde_json::Value;

/// Exit code for a transient failure: `EX_TEMPFAIL` from sysexits.h.
const MAY_PASS: u8 = 75;

/// Maximum size of a spec. A spec holds task parameters, which passed through the Raft log.
const SPEC_BYTES_MAX: u64 = 4 * 1024 * 1024;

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
