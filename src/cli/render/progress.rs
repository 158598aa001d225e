//! Tracks the task states of a followed run and detects changes worth reporting. Does no I/O.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use quorate_model::WorkerId;
use quorate_runtime::escape;
use quorate_wire::view::{AttemptState, AttemptView, JobState, JobView, TaskState, TaskView};
use unicode_width::UnicodeWidthStr as _;

use super::duration;

/// The current state of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskNow {
    /// The task ID.
    pub(crate) id: String,
    /// The task state.
    pub(crate) state: TaskState,
    /// Whether the task is held for a manual decision.
    pub(crate) held: bool,
    /// Whether the task is blocked until someone intervenes.
    pub(crate) stuck: bool,
    /// The latest attempt number, or 0 before the first attempt.
    pub(crate) attempt: u32,
    /// The worker of the latest attempt.
    pub(crate) worker: Option<String>,
    /// The duration of a finished task, or the elapsed time of the latest attempt.
    pub(crate) took_ms: Option<u64>,
    /// A human-readable reason for a failure or a wait.
    pub(crate) note: Option<String>,
    /// The warning about the latest attempt, such as killed background processes.
    killed: Option<String>,
}

impl TaskNow {
    /// Converts an API view. `workers` maps IDs to display names.
    pub(crate) fn new(task: &TaskView, workers: &BTreeMap<WorkerId, String>, now_ms: u64) -> Self {
        let latest = task.attempts.last();
        let name = |id: WorkerId| workers.get(&id).cloned().unwrap_or_else(|| id.to_string());
        let running_ms = latest.map(|attempt| now_ms.saturating_sub(attempt.assigned_at.0.0));
        Self {
            id: task.id.to_string(),
            state: task.state,
            held: task.held,
            stuck: task.stuck || task.unreachable,
            attempt: task.attempts_begun,
            worker: latest.map(|attempt| name(attempt.worker)),
            took_ms: if task.ended_at.is_some() { task.duration_ms } else { running_ms },
            note: task
                .note
                .clone()
                .or_else(|| approval_question(task))
                .or_else(|| held(task))
                .or_else(|| stuck(task))
                .or_else(|| latest.and_then(why)),
            killed: latest.and_then(AttemptView::warning),
        }
    }

    /// Whether the task has reached its final state.
    pub(crate) fn is_over(&self) -> bool {
        self.state.is_final() && !self.held
    }

    /// Returns a symbol that shows the state without colour.
    pub(crate) fn mark(&self) -> char {
        match self.state {
            _ if self.held => '?',
            TaskState::Succeeded => '✓',
            TaskState::Failed
            | TaskState::TimedOut
            | TaskState::Lost
            | TaskState::UpstreamFailed => '✗',
            TaskState::Skipped | TaskState::Cancelled => '-',
            TaskState::Retrying | TaskState::Queued => '↻',
            TaskState::Running => '▶',
            TaskState::Asking => '?',
            TaskState::Waiting => '·',
        }
    }

    /// Describes the state, such as `running #2 on node-1` or `succeeded 1.2s`.
    pub(crate) fn sentence(&self) -> String {
        let mut sentence = self.state.text().replace('_', " ");
        let fails =
            matches!(self.state, TaskState::Retrying | TaskState::Queued | TaskState::Failed);
        if self.attempt > 1 || (fails && self.attempt > 0) {
            write_to(&mut sentence, format_args!(" #{}", self.attempt));
        }
        match (&self.worker, self.took_ms) {
            (Some(worker), _) if self.state == TaskState::Running => {
                write_to(&mut sentence, format_args!(" on {worker}"));
            }
            (_, Some(took_ms)) if self.is_over() => {
                write_to(&mut sentence, format_args!(" {}", duration::show(took_ms)));
            }
            _ => {}
        }
        // A task that succeeded without an attempt, such as a switch, has a useful note.
        let details = self.state != TaskState::Succeeded || self.attempt == 0;
        if let Some(note) = self.note.as_ref().filter(|_| details) {
            write_to(&mut sentence, format_args!(": {note}"));
        }
        if let Some(killed) = &self.killed {
            write_to(&mut sentence, format_args!(" ({killed})"));
        }
        escape::line(&sentence).into_owned()
    }
}

fn write_to(text: &mut String, more: std::fmt::Arguments<'_>) {
    text.write_fmt(more).expect("writing to a String cannot fail");
}

/// Returns the question of a task that is waiting for approval.
pub(crate) fn approval_question(task: &TaskView) -> Option<String> {
    task.question.clone().filter(|_| task.state == TaskState::Asking)
}

/// Describes what a held task is waiting for.
pub(crate) fn held(task: &TaskView) -> Option<String> {
    let what = task.waits_for.as_ref().filter(|_| task.held)?;
    Some(format!("outcome unknown; waiting for {what}"))
}

/// Describes what a blocked task is waiting for.
pub(crate) fn stuck(task: &TaskView) -> Option<String> {
    let what = task.waits_for.as_ref().filter(|_| task.stuck || task.unreachable)?;
    Some(format!("waiting for {what}"))
}

/// Describes why an attempt did not succeed.
pub(crate) fn why(attempt: &AttemptView) -> Option<String> {
    let AttemptView { state, exit_code, signal, reason, .. } = attempt;
    // Only the job of a `sql` task ends with a status, which says what became of its transaction.
    let ended = attempt.job.as_ref().filter(|job| job.state == JobState::Ended);
    if let Some(status) = ended.and_then(|job| job.status.clone())
        && *state != AttemptState::Succeeded
    {
        return Some(status);
    }
    match (state, exit_code, signal, reason) {
        (AttemptState::Lost, ..) => {
            attempt.job.as_ref().and_then(JobView::loss).or_else(|| Some("worker lost".to_owned()))
        }
        (AttemptState::Returned, ..) => Some("returned by its worker before starting".to_owned()),
        (AttemptState::Preempted, ..) => Some("preempted by higher-priority work".to_owned()),
        (AttemptState::Stopped, ..) if attempt.error.is_some() => attempt.error.clone(),
        (AttemptState::Failed | AttemptState::Stopped, _, _, Some(reason)) => Some(reason.clone()),
        (AttemptState::Failed, Some(code), ..) => Some(match &attempt.error {
            Some(error) => format!("exit code {code}: {error}"),
            None => format!("exit code {code}"),
        }),
        (AttemptState::Failed, _, Some(signal), _) => Some(format!("signal {signal}")),
        (AttemptState::Running | AttemptState::Succeeded | AttemptState::Stopped, ..)
        | (AttemptState::Failed, None, None, None) => None,
    }
}

/// Task counts by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// All tasks.
    pub all: usize,
    /// Tasks in a final state.
    pub ended: usize,
    /// Running tasks.
    pub running: usize,
    /// Tasks that failed, timed out, were lost or had an upstream failure.
    pub(crate) failed: usize,
}

/// The tasks of a run, by their position in the workflow.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    tasks: BTreeMap<u32, TaskNow>,
    /// The length of the longest task ID, in characters.
    pub(crate) id_width: usize,
}

impl Progress {
    /// Records a task's state and returns whether the change is worth reporting.
    ///
    /// Ignores a state older than the recorded one, which a lagging node may return.
    pub(crate) fn update(&mut self, position: u32, task: TaskNow) -> bool {
        let before = self.tasks.get(&position);
        if before.is_some_and(|before| is_older(&task, before)) {
            return false;
        }
        let news = is_new_state(before, &task);
        self.id_width = self.id_width.max(task.id.width());
        self.tasks.insert(position, task);
        news
    }

    /// Returns the running tasks.
    pub fn running(&self) -> impl Iterator<Item = &TaskNow> {
        self.tasks.values().filter(|task| task.state == TaskState::Running)
    }

    /// Counts the tasks by state.
    pub fn counts(&self) -> Counts {
        let count =
            |wanted: fn(&TaskNow) -> bool| self.tasks.values().filter(|task| wanted(task)).count();
        Counts {
            all: self.tasks.len(),
            ended: count(TaskNow::is_over),
            running: self.running().count(),
            failed: count(|task| task.mark() == '✗'),
        }
    }
}

fn is_older(now: &TaskNow, before: &TaskNow) -> bool {
    now.attempt < before.attempt || (before.is_over() && !now.is_over())
}

fn is_new_state(before: Option<&TaskNow>, now: &TaskNow) -> bool {
    let moved =
        before.is_none_or(|before| before.state != now.state || before.attempt != now.attempt);
    // Report waiting only if the task was running before, which means it lost its worker.
    let waits = matches!(now.state, TaskState::Waiting | TaskState::Queued);
    let is_stuck = now.stuck && before.is_none_or(|before| !before.stuck);
    is_stuck || moved && (!waits || before.is_some_and(|before| before.state == TaskState::Running))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(state: TaskState, attempt: u32) -> TaskNow {
        let (id, held, stuck) = ("a".to_owned(), false, false);
        let (worker, took_ms, note, killed) = (None, None, None, None);
        TaskNow { id, state, held, stuck, attempt, worker, took_ms, note, killed }
    }

    #[test]
    fn reports_each_change_once() {
        let mut progress = Progress::default();
        assert!(!progress.update(0, task(TaskState::Waiting, 0)));
        assert!(!progress.update(0, task(TaskState::Queued, 0)));
        assert!(progress.update(0, task(TaskState::Running, 1)));
        assert!(!progress.update(0, task(TaskState::Running, 1)));
        assert!(progress.update(1, task(TaskState::Running, 1)));
        assert!(progress.update(0, task(TaskState::Succeeded, 1)));
        assert_eq!(progress.counts(), Counts { all: 2, ended: 1, running: 1, failed: 0 });
    }

    #[test]
    fn reports_a_second_attempt() {
        let mut progress = Progress::default();
        progress.update(0, task(TaskState::Running, 1));
        assert!(progress.update(0, task(TaskState::Running, 2)));
    }

    #[test]
    fn reports_a_lost_worker() {
        let mut progress = Progress::default();
        progress.update(0, task(TaskState::Running, 1));
        let note = Some("worker lost".to_owned());
        let lost = TaskNow { note, ..task(TaskState::Queued, 1) };
        assert_eq!(lost.sentence(), "queued #1: worker lost");
        assert!(progress.update(0, lost.clone()));
        assert!(!progress.update(0, lost));
    }

    #[test]
    fn ignores_outdated_states() {
        let mut progress = Progress::default();
        progress.update(0, task(TaskState::Succeeded, 2));
        assert!(!progress.update(0, task(TaskState::Running, 1)));
        assert!(!progress.update(0, task(TaskState::Running, 2)));
        assert_eq!(progress.counts().ended, 1);
    }

    #[test]
    fn a_held_task_is_not_finished() {
        let mut progress = Progress::default();
        progress.update(0, task(TaskState::Running, 1));
        let note = Some("waits for a person".to_owned());
        let held = TaskNow { held: true, note, ..task(TaskState::Lost, 1) };
        assert_eq!(held.sentence(), "lost: waits for a person");
        assert!(progress.update(0, held));
        assert_eq!(progress.counts(), Counts { all: 1, ended: 0, running: 0, failed: 0 });
        assert!(progress.update(0, task(TaskState::Running, 2)));
    }

    #[test]
    fn describes_state_attempt_and_reason() {
        let ended = TaskNow { took_ms: Some(1_250), ..task(TaskState::Succeeded, 1) };
        assert_eq!(ended.sentence(), "succeeded 1.2s");
        let worker = Some("node-2".to_owned());
        let running = TaskNow { worker, took_ms: Some(5), ..task(TaskState::Running, 2) };
        assert_eq!(running.sentence(), "running #2 on node-2");
        let note = Some("exit code 3".to_owned());
        let failed = TaskNow { note, took_ms: Some(90), ..task(TaskState::Failed, 1) };
        assert_eq!(failed.sentence(), "failed #1 90ms: exit code 3");
        assert_eq!(task(TaskState::UpstreamFailed, 0).sentence(), "upstream failed");
    }
}
