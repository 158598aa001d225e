//! Turns the `exit_codes` of a task into outcomes, and tells a script about its earlier attempts.

use std::collections::BTreeMap;

use quorate_model::{Json, Outcome, Reschedule, SAVED_STATE_BYTES_MAX};
use quorate_runtime::protocol::project::{Project, Script};
use quorate_spec::{DURATION_MAX, parse_duration};
use serde_json::Value;

use super::{Attempt, broken};
use crate::workspace::outputs::Outputs;

/// Returns the environment variables that describe the task's progress and exit codes.
pub(super) fn variables(project: &Project) -> BTreeMap<String, String> {
    let Some(Script { exit_codes, failures, retries_left, state }) = &project.script.0 else {
        return BTreeMap::new();
    };
    let all = [
        ("QUORATE_TRY", Some(failures.saturating_add(1).to_string())),
        ("QUORATE_RETRIES_LEFT", Some(retries_left.to_string())),
        ("QUORATE_STATE", state.clone()),
        ("QUORATE_EXIT_SKIP", exit_codes.skip.map(|code| code.to_string())),
        ("QUORATE_EXIT_RESCHEDULE", exit_codes.reschedule.map(|code| code.to_string())),
    ];
    all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}

/// Whether the attempt ended with one of its `exit_codes`.
pub(super) fn is_declared(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Skipped(_) | Outcome::Rescheduled(_))
}

impl Attempt {
    /// Whether the code is 0, or one that the task declares.
    pub(super) fn is_no_failure(&self, code: i32) -> bool {
        [Some(0), self.exit_codes.skip, self.exit_codes.reschedule].contains(&Some(code))
    }

    /// Returns the outcome for a code that the task declares.
    pub(super) fn declared_exit(&self, code: i32) -> Option<Outcome> {
        if self.exit_codes.skip == Some(code) {
            return Some(Outcome::Skipped(code));
        }
        (self.exit_codes.reschedule == Some(code)).then(|| {
            // Only the file counts, so that printed data cannot set the delay or the state.
            let written = Outputs::default().finish_checked(&self.workspace.output(), &self.masks);
            let written = written.map(|all| all.as_ref().map_or(Value::Null, Json::value));
            match written.and_then(|written| request(code, &written)) {
                Ok(request) => Outcome::Rescheduled(Box::new(request)),
                Err(reason) => broken(format!(
                    "cannot reschedule after exit code {code}: {}",
                    self.masks.text(&reason)
                )),
            }
        })
    }
}

fn request(code: i32, written: &Value) -> Result<Reschedule, String> {
    let after = written.get("after").ok_or("write a delay such as after=5m to $QUORATE_OUTPUT")?;
    let delay = after.as_str().and_then(parse_duration).filter(|delay| *delay <= DURATION_MAX);
    let after = delay.ok_or_else(|| {
        format!("`after` is {after}; use a duration of up to ten years, such as 30s or 5m")
    })?;
    let state = written.get("state").filter(|state| !state.is_null());
    let state = state.map(|state| state.as_str().map_or_else(|| state.to_string(), str::to_owned));
    let text = state.as_deref().unwrap_or_default();
    if text.len() > SAVED_STATE_BYTES_MAX {
        let (bytes, kib_max) = (text.len(), SAVED_STATE_BYTES_MAX / 1024);
        return Err(format!("`state` is {bytes} bytes; use at most {kib_max} KiB"));
    }
    if text.contains('\0') {
        return Err("`state` contains NUL; encode it, for example with base64".to_owned());
    }
    Ok(Reschedule { code, after, state })
}
