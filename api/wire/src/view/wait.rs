//! Wire types and descriptions for wait conditions and sensors.

use quorate_model::workflow::{
    Dependency, OnWaitTimeout, Poll, TaskDefinition, Term, Wait, WorkKind,
};
use quorate_model::{DependencyWindow, DurationMs, Lookup, Progress, WaitState};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::reason::MessagePart;
use crate::time::Span;

/// The polling settings of a sensor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PollView {
    /// Interval between polls.
    pub every: String,
    /// Maximum total time to poll.
    pub timeout: String,
    /// Action when the timeout is reached.
    pub on_timeout: OnWaitTimeout,
}

impl PollView {
    pub(super) fn of(poll: Poll) -> Self {
        let Poll { every, timeout, on_timeout } = poll;
        Self { every: text(every), timeout: text(timeout), on_timeout }
    }
}

fn text(span: DurationMs) -> String {
    Span(span).to_string()
}

/// Renders a wait condition in the syntax of the workflow file.
pub(super) fn render(wait: &Wait) -> Value {
    let join = |needs_all, parts: Vec<Value>| {
        let key = if needs_all { "all" } else { "any" };
        json!({key: parts})
    };
    let mut rendered = wait.fold_shallow(wait.terms().map(term), join).unwrap_or_default();
    if let Some(timeout) = wait.timeout {
        rendered["timeout"] = json!(text(timeout));
        rendered["on_timeout"] = json!(wait.on_timeout);
    }
    if wait.is_patient {
        rendered["on_failure"] = json!("wait");
    }
    rendered
}

fn term(term: &Term) -> Value {
    match term {
        Term::For(span) => json!({"for": text(*span)}),
        Term::Until(text) => json!({"until": text}),
        Term::Runs(Dependency { workflow, task, wanted, window, .. }) => {
            let mut rendered =
                json!({"workflow": workflow, "logical_time": window, "state": wanted});
            if let Some(task) = task {
                rendered["task"] = json!(task);
            }
            rendered
        }
        Term::Look { kind, params } => json!({kind.as_str(): params.value()}),
    }
}

/// Describes the unmet parts of a wait condition.
pub(super) fn open(spec: &TaskDefinition, awaited: &WaitState) -> Option<Vec<MessagePart>> {
    let wait = spec.wait()?;
    let terms = wait.terms().zip(&awaited.terms).map(|(term, progress)| match progress {
        // The task wakes at its next pending time, so earlier times have already passed.
        Progress::Time(at) if awaited.wakes.is_some_and(|next| *at < next) => None,
        Progress::Time(at) => Some(vec![MessagePart::time(*at)]),
        Progress::Runs(stretches) => {
            runs(term, stretches).map(|text| with_lacking_date(text, stretches))
        }
        Progress::Look => looked_for(term).map(|text| vec![MessagePart::text(text)]),
    });
    let join = |needs_all, parts: Vec<Option<Vec<MessagePart>>>| {
        let open: Vec<_> = parts.into_iter().flatten().collect();
        let separator = MessagePart::text(if needs_all { " and " } else { " or " });
        (!open.is_empty()).then(|| open.join(&separator))
    };
    let mut parts = wait.fold(terms, join).flatten()?;
    if let Some(until) = awaited.until.map(MessagePart::time) {
        parts.extend([MessagePart::text(", until "), until, MessagePart::text(" at the latest")]);
    }
    Some(parts)
}

/// Names the first date that needs a new run.
fn with_lacking_date(text: String, windows: &[DependencyWindow]) -> Vec<MessagePart> {
    let lacking = windows.iter().find_map(|window| {
        if let Lookup::Lacks(at) = *window.lookup { Some(MessagePart::time(at)) } else { None }
    });
    match lacking {
        Some(at) => vec![MessagePart::text(text + ", which has not completed "), at],
        None => vec![MessagePart::text(text)],
    }
}

fn looked_for(term: &Term) -> Option<String> {
    let Term::Look { kind, .. } = term else { return None };
    let what = match WorkKind::named(kind.as_str()) {
        Some(WorkKind::File) => "a file",
        Some(WorkKind::Http) => "an HTTP response",
        _ => "SQL rows",
    };
    Some(what.to_owned())
}

/// Describes an unmet dependency on runs, such as `dw-refresh to succeed`.
fn runs(term: &Term, stretches: &[DependencyWindow]) -> Option<String> {
    let Term::Runs(Dependency { workflow, task, wanted, .. }) = term else { return None };
    let open = stretches.iter().filter(|stretch| stretch.holds() != Some(true)).count();
    let task = task.as_ref().map(|task| format!("{task} in ")).unwrap_or_default();
    let verb = wanted.verb();
    match (open, stretches.len()) {
        (0, _) => None,
        (_, 1) => Some(format!("{task}{workflow} to {verb}")),
        (open, all) => Some(format!("{task}{workflow} to {verb} ({open} of {all} pending)")),
    }
}
