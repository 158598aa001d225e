//! Builds the spans of finished runs and attempts.
//!
//! Spans hold only names, ids, numbers and fixed strings. Parameters, items, outputs, labels and
//! failure reasons may quote private values, so none of them is read here.

use quorate_api::time::Time;
use quorate_model::workflow::{Action, TaskDefinition};
use quorate_model::{
    AttemptRecord, Child, LogIndex, LogStamp, Outcome, Run, RunEnd, RunId, RunStatus, State, Task,
    TaskEnd, TaskId, Trigger, UnixMs,
};

use super::ids::{Ids, SpanId, TraceId};

/// A finished span.
#[derive(Clone, Debug, Default)]
pub(super) struct Span {
    pub(super) trace: TraceId,
    pub(super) id: SpanId,
    pub(super) parent: Option<SpanId>,
    pub(super) name: String,
    pub(super) start: UnixMs,
    pub(super) end: UnixMs,
    pub(super) attributes: Vec<(&'static str, Attribute)>,
    /// A related span in another trace.
    pub(super) link: Option<(TraceId, SpanId)>,
    /// The description of the error status, if the span has one.
    pub(super) error: Option<String>,
}

/// The value of an attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Attribute {
    Text(String),
    Number(i64),
}

impl Span {
    fn text(&mut self, key: &'static str, value: &impl ToString) {
        self.attributes.push((key, Attribute::Text(value.to_string())));
    }

    fn number(&mut self, key: &'static str, value: impl Into<i64>) {
        self.attributes.push((key, Attribute::Number(value.into())));
    }

    /// Records the final state. A failure gets the state as its error status.
    fn conclude(&mut self, state: &str, is_failure: bool) {
        self.text("quorate.state", &state);
        self.error = is_failure.then(|| state.replace('_', " "));
    }

    fn conclude_run(&mut self, end: RunEnd) {
        self.conclude(&end.to_string(), matches!(end, RunEnd::Failed | RunEnd::TimedOut));
    }
}

/// A range of log entries.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    /// The entry before the first one.
    pub(super) after: LogIndex,
    /// The last entry.
    pub(super) until: LogIndex,
    /// Entries with an earlier time are excluded.
    pub(super) since: UnixMs,
}

impl Window {
    fn starts_by(self, stamp: LogStamp) -> bool {
        self.after < stamp.index && self.since <= stamp.at
    }

    fn contains(self, stamp: LogStamp) -> bool {
        self.starts_by(stamp) && stamp.index <= self.until
    }
}

/// Returns the spans of a run that ended within a window.
pub(super) fn of_run(state: &State, ids: &Ids, window: Window, id: RunId, run: &Run) -> Vec<Span> {
    if !window.starts_by(run.changed) {
        return Vec::new();
    }
    let scope = Scope { state, ids, window, id, run, trace: ids.trace(state, id) };
    let mut spans = Vec::new();
    let specs = &state.definition(run.definition).tasks;
    for (position, (task, spec)) in run.tasks.iter().zip(specs).enumerate() {
        let id = TaskId::new(id, position);
        spans.extend(task.attempts.iter().filter_map(|record| scope.attempt(id, spec, record)));
        spans.extend(task.children.iter().filter_map(|child| scope.child(id, spec, child)));
        spans.extend(scope.task_without_attempts(id, spec, task));
    }
    spans.extend(scope.whole_run());
    spans
}

/// The run whose spans are being built. Each method returns `None` for a span outside the window.
struct Scope<'a> {
    state: &'a State,
    ids: &'a Ids,
    window: Window,
    id: RunId,
    run: &'a Run,
    trace: TraceId,
}

impl Scope<'_> {
    fn span(&self, id: SpanId, name: String, start: UnixMs, end: LogStamp) -> Span {
        let mut span = Span { trace: self.trace, id, name, start, end: end.at, ..Span::default() };
        span.text("quorate.workflow", &self.run.workflow);
        if self.run.workflow.is_full() {
            span.text("quorate.namespace", &self.run.workflow.namespace_str());
        }
        span.text("quorate.run.id", &self.id);
        span.text("quorate.run.logical_date", &Time(self.run.logical_time));
        span
    }

    fn task_span(&self, id: SpanId, spec: &TaskDefinition, start: UnixMs, end: LogStamp) -> Span {
        // Items share the name of their task, because backends group and index spans by name.
        let parent = self.run.parent.as_ref().filter(|parent| parent.items.is_some());
        let name = parent.map_or(&spec.id, |parent| &parent.name);
        let mut span = self.span(id, name.to_string(), start, end);
        span.parent = Some(self.ids.run(self.id));
        span.text("quorate.task", &spec.id);
        let kind = if spec.for_each.is_some() { "for_each" } else { spec.action.kind() };
        span.text("quorate.task.kind", &kind);
        span
    }

    fn whole_run(&self) -> Option<Span> {
        let RunStatus::Ended { end, mark, .. } = self.run.status else {
            return None;
        };
        self.window.contains(mark).then_some(())?;
        let (run, parent) = (self.run, self.run.parent.as_ref());
        let name = match parent.filter(|parent| parent.items.is_some()) {
            Some(parent) => format!("{} items", parent.name),
            None => run.workflow.to_string(),
        };
        let mut span = self.span(self.ids.run(self.id), name, run.created.at, mark);
        span.number("quorate.workflow.version", run.version);
        span.text("quorate.run.trigger", &run.trigger);
        if let Trigger::Retry { of, .. } = &run.trigger {
            span.text("quorate.run.retry_of", of);
        }
        if let Some(parent) = parent {
            span.text("quorate.run.parent_id", &parent.task.run);
            span.parent = parent.is_awaited.then(|| self.ids.attempt(parent.task, parent.attempt));
        }
        span.conclude_run(end);
        Some(span)
    }

    fn attempt(&self, task: TaskId, spec: &TaskDefinition, record: &AttemptRecord) -> Option<Span> {
        self.window.contains(record.ended).then_some(())?;
        let id = match record.late {
            true => self.ids.late_result(task, record.attempt),
            false => self.ids.attempt(task, record.attempt),
        };
        let mut span = self.task_span(id, spec, record.assigned_at, record.ended);
        span.number("quorate.attempt", record.attempt.0);
        if let Some(worker) = self.state.workers().get(&record.worker) {
            span.text("quorate.worker", &worker.name);
        }
        let (state, is_failure) = state_of(spec, record);
        span.conclude(state, is_failure);
        if let Outcome::Exited { code } = record.outcome {
            span.number("process.exit.code", code);
            span.error = span.error.take().map(|error| format!("{error}: exit code {code}"));
        } else if let Outcome::Signalled { signal } = record.outcome {
            span.number("quorate.signal", signal);
            span.error = span.error.take().map(|error| format!("{error}: signal {signal}"));
        }
        Some(span)
    }

    /// Builds the span of an attempt that is a child run. A run that the task does not wait for has
    /// its own trace, to which the span links.
    fn child(&self, task: TaskId, spec: &TaskDefinition, child: &Child) -> Option<Span> {
        let is_detached = spec.for_each.is_none()
            && matches!(&spec.action, Action::Workflow(call) if !call.is_awaited);
        let (end, ended) =
            if is_detached { (RunEnd::Succeeded, child.begun) } else { child.ended? };
        self.window.contains(ended).then_some(())?;
        let id = self.ids.attempt(task, child.attempt);
        let mut span = self.task_span(id, spec, child.begun.at, ended);
        span.number("quorate.attempt", child.attempt.0);
        span.text("quorate.run.child_id", &child.run);
        span.link = is_detached.then(|| (self.ids.own_trace(child.run), self.ids.run(child.run)));
        span.conclude_run(end);
        Some(span)
    }

    /// Builds the span of a task that ended without an attempt, such as an approval or a task with
    /// a broken template. Otherwise its time or its failure would be missing from the trace.
    fn task_without_attempts(
        &self,
        id: TaskId,
        spec: &TaskDefinition,
        task: &Task,
    ) -> Option<Span> {
        let ended = task.ended.filter(|&ended| self.window.contains(ended))?;
        let end = task.end().filter(|_| task.attempts_begun.0 == 0 && task.origin.is_none())?;
        let is_failure = matches!(end, TaskEnd::Failed | TaskEnd::TimedOut);
        (is_failure || end == TaskEnd::Succeeded).then_some(())?;
        let start = task.ready.unwrap_or(ended).at;
        let mut span = self.task_span(self.ids.task(id, ended.index), spec, start, ended);
        span.conclude(&end.to_string(), is_failure);
        Some(span)
    }
}

/// Returns the final state of an attempt, and whether that is a failure.
fn state_of(spec: &TaskDefinition, record: &AttemptRecord) -> (&'static str, bool) {
    // The record does not say why an attempt was stopped.
    let duration = record.ended.at.since(record.assigned_at);
    let is_overdue = spec.timeout.is_some_and(|timeout| duration >= timeout);
    match record.outcome {
        Outcome::Succeeded { .. } => ("succeeded", false),
        Outcome::Exited { .. } | Outcome::Signalled { .. } if spec.poll.is_some() => {
            ("not_ready", false)
        }
        Outcome::Exited { .. } | Outcome::Signalled { .. } | Outcome::Broken { .. } => {
            ("failed", true)
        }
        Outcome::Stopped if is_overdue => ("timed_out", true),
        Outcome::Stopped => ("cancelled", false),
        Outcome::Skipped(_) => ("skipped", false),
        Outcome::Rescheduled(_) => ("not_ready", false),
        Outcome::Lost => ("lost", true),
        Outcome::Returned => ("returned", false),
        Outcome::Preempted => ("preempted", false),
    }
}
