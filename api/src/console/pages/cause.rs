//! Follows a failure down into loops and sub-workflows, and a child run up to its parents.

use std::time::Duration;

use quorate_model::{ManualAction, Name, RunId};
use quorate_wire::view::{RunView, TaskState, TaskView};

use super::log::Part;
use crate::console::context::PageContext;
use crate::console::form::Action;
use crate::console::memo::Memo;
use crate::console::widgets;
use crate::language::{self, t};

/// Lines at the end of a log in which an item's `::label` is sought.
const LABEL_LINES: usize = 10;

/// A page does not wait longer for the log of an unreachable worker.
const LABEL_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum characters of an item's name.
const TITLE_CHARS_MAX: usize = 120;

/// The labels of finished items.
pub(crate) type Labels = Memo<(RunId, Name, u32), Option<String>, 1_000>;

/// The innermost task that made a task fail, which may be the task itself.
pub(super) struct Cause {
    pub(super) run: RunId,
    pub(super) task: TaskView,
    /// The name of the innermost task, if that is another one.
    pub(super) inner: Option<String>,
}

impl Cause {
    /// Stays at the outer task if the user may not read the inner one.
    pub(super) async fn of(context: &PageContext, run: RunId, task: &TaskView) -> Self {
        let cause = task.runs.last().and_then(|child| child.cause.as_ref());
        if let Some(cause) = cause.filter(|_| has_failed(task)) {
            let path = format!("/v1/runs/{}/tasks/{}", cause.run, cause.task);
            if let Ok(task) = context.get::<TaskView>(&path, &[]).await {
                let inner = Some(title(&task, label(context, cause.run, &task).await));
                return Self { run: cause.run, task, inner };
            }
        }
        Self { run, task: task.clone(), inner: None }
    }

    pub(super) fn link(&self) -> String {
        format!("/runs/{}/tasks/{}", self.run, self.task.id)
    }

    /// Describes the failure. Empty if nothing is known.
    pub(super) fn error(&self) -> String {
        let TaskView { attempts, note, note_code, decision, .. } = &self.task;
        let endings = [ManualAction::Failed, ManualAction::Killed];
        if decision.as_ref().is_some_and(|it| endings.contains(&it.verdict)) {
            return decided(&self.task).unwrap_or_default();
        }
        let note = note.as_ref().map(|note| language::reason(note, note_code.as_ref()));
        let mut parts: Vec<_> =
            attempts.last().map(widgets::ending).into_iter().chain(note).collect();
        parts.retain(|part| !part.is_empty());
        parts.dedup();
        parts.join(language::term(": "))
    }
}

/// Whether the task has ended with an error of its own.
pub(super) fn has_failed(task: &TaskView) -> bool {
    [TaskState::Failed, TaskState::TimedOut, TaskState::Lost].contains(&task.state) && !task.held
}

/// Whether the task has made its run fail, by its own error or because somebody has killed it.
pub(super) fn is_at_fault(task: &TaskView) -> bool {
    let is_killed = task.decision.as_ref().is_some_and(|it| it.verdict == ManualAction::Killed);
    has_failed(task) || is_killed && task.state == TaskState::Cancelled
}

/// Says what a person has decided about a task, and who and why.
pub(super) fn decided(task: &TaskView) -> Option<String> {
    let made = task.decision.as_ref()?;
    let verdict = match (made.verdict, task.kind == "approval") {
        (ManualAction::Succeeded, true) => language::term("approved"),
        (ManualAction::Failed, true) => language::term("rejected"),
        (ManualAction::Succeeded, false) => language::term("marked as succeeded"),
        (ManualAction::Failed, false) => language::term("marked as failed"),
        (ManualAction::Retry, _) => language::term("retried"),
        (ManualAction::Skipped, _) => language::term("skipped"),
        (ManualAction::Killed, _) => language::term("killed"),
    };
    let by = if made.by.is_empty() {
        verdict.to_owned()
    } else {
        t!("{verdict} by {by}", verdict, made.by)
    };
    let colon = if made.comment.is_empty() { "" } else { language::term(": ") };
    Some(format!("{by}{colon}{}", made.comment))
}

/// Names a task by its label, its item or its title.
pub(super) fn title(task: &TaskView, label: Option<String>) -> String {
    let item = label.or_else(|| task.item.as_ref().map(widgets::value));
    let item = item.filter(|text| !text.trim().is_empty());
    item.map_or_else(|| task.title.clone(), |text| widgets::clip(&text, TITLE_CHARS_MAX))
}

/// Whether an item has finished and its value is only its number, so that it may have a label.
pub(super) fn may_have_label(task: &TaskView) -> bool {
    let has_log = !task.attempts.is_empty() || task.done_by.is_some();
    task.item == Some(task.position.into()) && task.state.is_final() && has_log
}

/// Reads the `::label` line of an item.
pub(super) async fn label(context: &PageContext, run: RunId, task: &TaskView) -> Option<String> {
    if !may_have_label(task) {
        return None;
    }
    let (run, labels) = (task.done_by.unwrap_or(run), &context.console.memos.labels);
    let key = (run, task.id.clone(), task.attempts_begun);
    if let Some(known) = labels.get(&key) {
        return (*known).clone();
    }
    let log = format!("/v1/runs/{run}/tasks/{}/attempts/latest/log", task.id);
    let read = tokio::time::timeout(LABEL_TIMEOUT, Part::end(context, &log, LABEL_LINES));
    (*labels.put(key, read.await.ok()?.ok()?.label)).clone()
}

/// A run, and then the runs that wait for it, as far as the user may read them.
#[derive(Clone)]
pub(super) struct Lineage(pub(super) Vec<RunView>);

impl Lineage {
    pub(super) async fn of(context: &PageContext, run: RunView) -> Self {
        let mut runs = vec![run];
        while let Some(parent) = runs.last().and_then(|run| run.parent.as_ref())
            && parent.wait
            && let Ok(above) = context.get(&format!("/v1/runs/{}", parent.run), &[]).await
        {
            runs.push(above);
        }
        Self(runs)
    }

    /// Returns the outermost run, whose date the work belongs to.
    pub(super) fn root(&self) -> &RunView {
        &self.0[self.0.len() - 1]
    }

    /// Returns the tasks that lead from the outermost run to this one.
    pub(super) fn trail(&self) -> Vec<(RunId, &Name)> {
        let below_root = self.0[..self.0.len() - 1].iter().rev();
        below_root.filter_map(|run| run.parent.as_ref()).map(|it| (it.run, &it.task)).collect()
    }

    /// Returns the button that retries a failed task of this child run. It acts on the innermost
    /// run that is still active, or else reruns the outermost one.
    pub(super) fn retry<'a>(&self, context: &'a PageContext, task: &Name) -> Action<'a> {
        let mut task = task;
        for (level, run) in self.0.iter().enumerate() {
            if !run.state.is_final() && level > 0 {
                return Action::task(
                    context,
                    &run.id,
                    task,
                    "Retry",
                    "Retries all failures of the loop or sub-workflow in this run. Work that succeeded is kept.",
                );
            }
            if !run.state.is_final() {
                return Action::task(
                    context,
                    &run.id,
                    task,
                    "Retry",
                    "Retries the task in this run. Downstream tasks that its failure blocked wait for it again.",
                );
            }
            task = run.parent.as_ref().map_or(task, |parent| &parent.task);
        }
        Action::rerun(context, &self.root().id, "Retry…")
    }
}
