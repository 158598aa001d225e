//! The timeline (Gantt chart) of a run, with its critical path.

use std::collections::{BTreeSet, HashMap};

use quorate_model::UnixMs;
use quorate_wire::time::Time;
use quorate_wire::view::{AttemptState, AttemptView, RunState, RunView, TaskState, TaskView};

/// The tasks of a run, in start order.
#[derive(Clone, Debug)]
pub(crate) struct Timeline<'a> {
    pub(crate) rows: Vec<Row<'a>>,
    /// The axis labels: start, middle and end.
    pub(crate) scale: [String; 3],
    /// The time between page updates while a bar grows, which causes no change events.
    pub(crate) refresh_ms: Option<u64>,
}

/// A task and its bars.
#[derive(Clone, Debug)]
pub(crate) struct Row<'a> {
    pub(crate) task: &'a TaskView,
    pub(crate) bars: Vec<Bar>,
    /// Whether the task is on the critical path.
    pub(crate) is_critical: bool,
}

/// A time interval, in percent of the scale.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Bar {
    pub(crate) from: f64,
    pub(crate) length: f64,
    pub(crate) state: &'static str,
}

/// The task states to drop from a long list, least interesting first, and whether each is final.
const DROP_ORDER: [(TaskState, bool); 6] = [
    (TaskState::Succeeded, true),
    (TaskState::Skipped, true),
    (TaskState::UpstreamFailed, true),
    (TaskState::Cancelled, true),
    (TaskState::Waiting, false),
    (TaskState::Queued, false),
];

/// Minimum visible bar length, in percent.
const LENGTH_MIN: f64 = 0.4;

/// A growing bar is updated in steps of this fraction of the scale, within the bounds below.
const REFRESH_STEPS: u64 = 60;
const REFRESH_MS_MIN: u64 = 1_000;
const REFRESH_MS_MAX: u64 = 5_000;

impl<'a> Timeline<'a> {
    pub(crate) fn of(run: &RunView, tasks: &'a [TaskView], now: Time) -> Self {
        let begin = run.created_at;
        let now = run.ended_at.unwrap_or(now).max(begin);
        let end = if run.ended_at.is_some() { now } else { scale_end(begin, now) };
        let critical = if run.ended_at.is_some() { critical(tasks) } else { BTreeSet::new() };
        let row = |task: &'a TaskView| Row {
            task,
            bars: bars(task, begin, now, end),
            is_critical: critical.contains(&task.position),
        };
        let mut rows: Vec<Row<'_>> = tasks.iter().map(row).collect();
        // Tasks that have not started come last, in workflow order.
        rows.sort_by_key(|row| {
            let started = row.task.started_at.or(row.task.ended_at);
            (started.is_none(), started, row.task.position)
        });
        let whole = end.since(begin).0.0;
        let grows = rows.iter().any(|row| row.task.ended_at.is_none() && !row.bars.is_empty());
        let refresh_ms = (grows && run.ended_at.is_none())
            .then_some((whole / REFRESH_STEPS).clamp(REFRESH_MS_MIN, REFRESH_MS_MAX));
        Self { rows, scale: [0, whole / 2, whole].map(|ms| super::span(&ms)), refresh_ms }
    }
}

impl Timeline<'_> {
    /// Drops rows to fit `rows_max`: first the oldest uneventful finished tasks, then the last
    /// pending ones.
    pub(crate) fn shorten(&mut self, rows_max: usize) {
        for (state, is_past) in DROP_ORDER {
            let surplus = self.rows.len().saturating_sub(rows_max);
            let alike = self.rows.iter().filter(|row| row.task.state == state).count();
            let mut seen = 0;
            self.rows.retain(|row| {
                let is_alike = row.task.state == state;
                seen += usize::from(is_alike);
                let is_dropped = if is_past { seen <= surplus } else { seen + surplus > alike };
                !(is_alike && is_dropped)
            });
        }
        self.rows.truncate(rows_max);
    }

    /// Sorts the rows in workflow order. Clears the critical path, which needs all tasks.
    pub(crate) fn list(&mut self) {
        self.rows.sort_by_key(|row| row.task.position);
        self.rows.iter_mut().for_each(|row| row.is_critical = false);
    }

    pub(crate) fn has_critical(&self) -> bool {
        self.rows.iter().any(|row| row.is_critical)
    }
}

/// Returns the end of an active run's scale. It is rounded up, because otherwise every bar would
/// change on every refresh.
fn scale_end(begin: Time, now: Time) -> Time {
    let past_ms = now.since(begin).0.0.max(1);
    let step_ms = (10_u64.pow(past_ms.ilog10()) / 2).max(1);
    Time(UnixMs(begin.0.0.saturating_add(past_ms.next_multiple_of(step_ms))))
}

/// Builds a task's bars. A running attempt extends to `now`, and a queued task to the end of the
/// scale.
fn bars(task: &TaskView, begin: Time, now: Time, end: Time) -> Vec<Bar> {
    let whole = end.since(begin).0.0.max(1) as f64;
    let bar = |from: Time, to: Time, state| {
        let length = (to.since(from).0.0 as f64 / whole * 100.0).max(LENGTH_MIN);
        let from = (from.since(begin).0.0 as f64 / whole * 100.0).min(100.0 - LENGTH_MIN);
        Bar { from, length: length.min(100.0 - from), state }
    };
    // All unsuccessful sensor polls are shown as one wait.
    let has_polls = task.attempts.iter().any(AttemptView::is_empty_poll);
    let wait = task.started_at.filter(|_| has_polls);
    let wait = wait.map(|since| bar(since, task.ended_at.unwrap_or(now), "waiting"));
    let tries = task.attempts.iter().filter(|attempt| !attempt.is_empty_poll()).map(|attempt| {
        let state = match attempt.state {
            AttemptState::Running => "running",
            AttemptState::Succeeded => "succeeded",
            AttemptState::Failed => "failed",
            AttemptState::Stopped | AttemptState::Returned | AttemptState::Preempted => "cancelled",
            AttemptState::Lost => "lost",
        };
        bar(attempt.assigned_at, attempt.ended_at.unwrap_or(now), state)
    });
    let runs = task.runs.iter().map(|child| {
        // The state of a sub-workflow run is unknown if the task does not wait for it.
        let of_task = if task.ended_at.is_some() { task.state.text() } else { "running" };
        let state = child.state.map_or(of_task, RunState::text);
        bar(child.started_at, child.ended_at.or(task.ended_at).unwrap_or(now), state)
    });
    let tries: Vec<Bar> = tries.chain(runs).collect();
    let until = task.started_at.or(task.ended_at).unwrap_or(end);
    let queued = task.queued_at.filter(|&at| at < until).map(|at| bar(at, until, "queued"));
    queued.into_iter().chain(wait).chain(tries).collect()
}

/// Returns the critical path: the last task to finish, its last dependency to finish, and so on.
fn critical(tasks: &[TaskView]) -> BTreeSet<u32> {
    let by_id: HashMap<&str, &TaskView> =
        tasks.iter().map(|task| (task.id.as_str(), task)).collect();
    let ran = |task: &&TaskView| task.hook.is_none() && task.started_at.is_some();
    let mut chain = BTreeSet::new();
    let mut last = tasks.iter().filter(ran).max_by_key(|task| task.ended_at);
    while let Some(task) = last.filter(|task| chain.insert(task.position)) {
        let needs = task.needs.iter().filter_map(|need| by_id.get(need.as_str()).copied());
        last = needs.filter(ran).max_by_key(|task| task.ended_at);
    }
    // Highlighting is useless if every task is on the path.
    if chain.len() == tasks.iter().filter(ran).count() { BTreeSet::new() } else { chain }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unsuccessful_polls_form_one_wait_bar() {
        let at = |second: u32| format!("2026-11-20T09:30:{second:02}.000Z");
        let poll = |number: u32, state: &str, reason: Option<&str>| {
            json!({
                "attempt": number, "state": state, "worker": 1, "token": number, "reason": reason,
                "exit_code": if reason.is_some() { 75 } else { 0 },
                "assigned_at": at(number * 10), "ended_at": at(number * 10 + 1),
            })
        };
        let unmet = Some("the condition is not met yet");
        let task = json!({
            "id": "file", "position": 0, "title": "file", "kind": "file", "state": "succeeded",
            "stopping": false, "needs": [], "trigger_rule": "all_success", "attempts_begun": 3,
            "failures": 0, "losses": 0, "retries_max": 0, "started_at": at(0), "ended_at": at(40),
            "attempts": [
                poll(1, "failed", unmet), poll(2, "failed", unmet), poll(3, "succeeded", None),
            ],
        });
        let task: TaskView = serde_json::from_value(task).unwrap();
        let [begin, end] = [at(0), at(40)].map(|text| text.parse().unwrap());
        let found = bars(&task, begin, end, end);
        let wait = Bar { from: 0.0, length: 100.0, state: "waiting" };
        let last = Bar { from: 75.0, length: 2.5, state: "succeeded" };
        assert_eq!(found, [wait, last]);
    }

    #[test]
    fn scale_of_active_run_grows_in_steps() {
        let begin = Time(UnixMs(7));
        let end = |past_ms: u64| scale_end(begin, Time(UnixMs(7 + past_ms))).since(begin).0.0;
        let ends = [0, 9, 1_001, 1_499, 9_300, 10_001, 61_000].map(end);
        assert_eq!(ends, [1, 9, 1_500, 1_500, 9_500, 15_000, 65_000]);
    }
}
