//! What a task waits for.

use quorate_model::workflow::{Action, Dependency, OnOverdue, Poll, TaskDefinition, Term, Wait};
use quorate_model::{Awaited, DurationMs, Progress, Stretch};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::time::{Span, Time};

/// How work looks for something until it is there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PollView {
    /// How long after a look the next one comes.
    pub every: String,
    /// How long it looks at the most.
    pub timeout: String,
    /// What becomes of it then.
    pub on_timeout: OnOverdue,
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

/// A wait as the file says it.
pub(super) fn told(wait: &Wait) -> Value {
    let join = |needs_all, parts: Vec<Value>| {
        let key = if needs_all { "all" } else { "any" };
        json!({key: parts})
    };
    let mut told = wait.fold_shallow(wait.terms().map(term), join).unwrap_or_default();
    if let Some(timeout) = wait.timeout {
        told["timeout"] = json!(text(timeout));
        told["on_timeout"] = json!(wait.on_timeout);
    }
    if wait.is_patient {
        told["on_failure"] = json!("wait");
    }
    told
}

fn term(term: &Term) -> Value {
    match term {
        Term::For(span) => json!({"for": text(*span)}),
        Term::Until(text) => json!({"until": text}),
        Term::Runs(Dependency { workflow, task, wanted, window }) => {
            let mut told = json!({"workflow": workflow, "logical_time": window, "state": wanted});
            if let Some(task) = task {
                told["task"] = json!(task);
            }
            told
        }
        Term::Look { kind, params } => json!({kind.as_str(): params.value()}),
    }
}

/// What of its condition is open, for people.
pub(super) fn open(said: &TaskDefinition, awaited: &Awaited) -> Option<String> {
    let Action::Wait(wait) = &said.action else { return None };
    let terms = wait.terms().zip(&awaited.terms).map(|(term, progress)| match progress {
        // The clock looks at it when the next of them comes: the others have.
        Progress::Time(at) if awaited.wakes.is_some_and(|next| *at < next) => None,
        Progress::Time(at) => Some(Time(*at).to_string()),
        Progress::Runs(stretches) => runs(term, stretches),
        Progress::Look => looked_for(term),
    });
    let join = |needs_all, parts: Vec<Option<String>>| {
        let open: Vec<String> = parts.into_iter().flatten().collect();
        (!open.is_empty()).then(|| open.join(if needs_all { " and " } else { " or " }))
    };
    let what = wait.fold(terms, join).flatten()?;
    let until = awaited.until.map(|until| format!(", until {} at the latest", Time(until)));
    Some(format!("{what}{}", until.unwrap_or_default()))
}

fn looked_for(term: &Term) -> Option<String> {
    let Term::Look { kind, .. } = term else { return None };
    let what = match kind.as_str() {
        "file" => "a file",
        "http" => "a response",
        _ => "rows",
    };
    Some(what.to_owned())
}

/// `dw-refresh to succeed`, if that is open.
fn runs(term: &Term, stretches: &[Stretch]) -> Option<String> {
    let Term::Runs(Dependency { workflow, task, wanted, .. }) = term else { return None };
    let holds = |stretch: &&Stretch| stretch.latest.is_some_and(|run| run.holds == Some(true));
    let open = stretches.len() - stretches.iter().filter(holds).count();
    let task = task.as_ref().map(|task| format!("{task} in ")).unwrap_or_default();
    let verb = wanted.verb();
    match (open, stretches.len()) {
        (0, _) => None,
        (_, 1) => Some(format!("{task}{workflow} to {verb}")),
        (open, all) => Some(format!("{task}{workflow} to {verb} ({open} of {all} open)")),
    }
}
