//! Builds the run that an event triggers.

use std::sync::Arc;

use quorate_model::command::{StartRun, WorkflowSource};
use quorate_model::plan::ResolvedTrigger;
use quorate_model::{IdempotencyKey, RunId, Settings, Trigger, UnixMs};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_128;

use crate::arguments::{coerce_passed, resolve_start};
use crate::diagnostic::{Code, Diagnostic};

/// Parts of header names that indicate a credential or a signature.
const SECRET_HEADER_PARTS: [&str; 15] = [
    "assertion",
    "auth",
    "bypass",
    "cert",
    "cookie",
    "credential",
    "hmac",
    "jwt",
    "key",
    "oidc",
    "passw",
    "secret",
    "session",
    "signature",
    "token",
];

/// Headers that contain one of these parts, but only describe the event.
const PUBLIC_HEADERS: [&str; 2] = ["idempotency-key", "x-event-key"];

/// An event that matches a workflow's trigger.
#[derive(Clone, Debug)]
pub struct Event {
    /// Identifies the run, file or request that caused the event.
    pub id: String,
    /// The value of `event` in the trigger's templates.
    pub about: Value,
    /// The logical date of the run.
    pub logical_time: UnixMs,
    /// The start of the run's data interval.
    pub since: UnixMs,
    /// The length of the chain of runs that triggered each other before this event.
    pub depth: u32,
}

impl Event {
    /// Whether `event.headers` includes the header with this lower-case name. Credentials and
    /// signatures are left out, because a run's parameters are stored and any viewer can read them.
    #[must_use]
    pub fn shows_header(name: &str) -> bool {
        PUBLIC_HEADERS.contains(&name)
            || !SECRET_HEADER_PARTS.iter().any(|part| name.contains(part))
    }

    /// The idempotency key of the event. While the key is retained, the event starts one run of the
    /// workflow, no matter how often or by which server it is reported.
    #[must_use]
    pub fn key(&self, found: &ResolvedTrigger) -> IdempotencyKey {
        let ResolvedTrigger { workflow, name, first_name, .. } = found;
        let workflow = first_name.as_ref().unwrap_or(workflow);
        let known = xxh3_128(format!("{workflow}\n{name}\n{}", self.id).as_bytes());
        IdempotencyKey { key: format!("event/{known:032x}"), request_hash: 0 }
    }
}

/// Builds the command that starts a run of the trigger's workflow for an event. Check the trigger's
/// condition first, with [`ResolvedTrigger::accepts`].
///
/// # Errors
///
/// Returns diagnostics if the parameters derived from the event are invalid.
pub fn run_of_event(
    found: &ResolvedTrigger,
    run: RunId,
    event: Event,
    vars: &Settings,
) -> Result<StartRun, Vec<Diagnostic>> {
    let ResolvedTrigger { workflow, version, definition, name, .. } = found;
    let Event { id, about, logical_time, since, depth } = event;
    let params = found
        .params(&about)
        .map_err(|error| vec![Diagnostic::error(Code::BadValue, error.to_string())])?;
    let mut given = params.as_object().cloned().unwrap_or_default();
    coerce_passed(definition, &mut given);
    let trigger = Trigger::Event { trigger: name.clone(), event: id, since, depth };
    let source = WorkflowSource::Stored { name: workflow.clone(), version: *version };
    let (labels, new) = (definition.labels.clone(), StartRun::new(run, source));
    let start = StartRun { labels, trigger, logical_time, ..new };
    resolve_start(Arc::clone(vars), start, definition, &given)
}
