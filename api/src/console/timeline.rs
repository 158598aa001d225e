//! When each task of a run waited and worked, and which of them made it take as long.

use std::collections::{BTreeSet, HashMap};

use quorate_model::UnixMs;
use quorate_wire::time::{Time, brief};
use quorate_wire::view::{AttemptState, AttemptView, RunState, RunView, TaskState, TaskView};

/// The tasks of a run, in the order in which they began.
#[derive(Clone, Debug)]
pub(super) struct Timeline<'a> {
    pub(super) rows: Vec<Row<'a>>,
    /// What stands above: nothing, half and all of the time.
    pub(super) scale: [String; 3],
}

/// A task and its bars.
#[derive(Clone, Debug)]
pub(super) struct Row<'a> {
    pub(super) task: &'a TaskView,
    pub(super) bars: Vec<Bar>,
    /// Had it been faster, so had the run.
    pub(super) is_critical: bool,
}

/// A stretch of time, in hundredths of the whole.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Bar {
    pub(super) from: f64,
    pub(super) length: f64,
    pub(super) state: &'static str,
}

/// The states of tasks that nobody looks for in a long list, the least first; and whether that is
/// over.
const DULL: [(TaskState, bool); 6] = [
    (TaskState::Succeeded, true),
    (TaskState::Skipped, true),
    (TaskState::UpstreamFailed, true),
    (TaskState::Cancelled, true),
    (TaskState::Waiting, false),
    (TaskState::Queued, false),
];

/// A bar shorter than this could not be seen, in hundredths of the whole.
const LENGTH_MIN: f64 = 0.4;

impl<'a> Timeline<'a> {
    pub(super) fn of(run: &RunView, tasks: &'a [TaskView], now: Time) -> Self {
        let begin = run.created_at;
        let now = run.ended_at.unwrap_or(now).max(begin);
        let end = if run.ended_at.is_some() { now } else { ahead(begin, now) };
        let critical = if run.ended_at.is_some() { critical(tasks) } else { BTreeSet::new() };
        let row = |task: &'a TaskView| Row {
            task,
            bars: bars(task, begin, now, end),
            is_critical: critical.contains(&task.position),
        };
        let mut rows: Vec<Row<'_>> = tasks.iter().map(row).collect();
        // What has not begun comes last, in the order of the workflow.
        rows.sort_by_key(|row| {
            let started = row.task.started_at.or(row.task.ended_at);
            (started.is_none(), started, row.task.position)
        });
        let whole = end.since(begin).0.0;
        Self { rows, scale: [brief(0), brief(whole / 2), brief(whole)] }
    }
}

impl Timeline<'_> {
    /// Leaves out what there is no room for: first what went well, the longest ago, then what is to
    /// come, the last of it.
    pub(super) fn shorten(&mut self, rows_max: usize) {
        for (state, is_past) in DULL {
            let surplus = self.rows.len().saturating_sub(rows_max);
            let alike = self.rows.iter().filter(|row| row.task.state == state).count();
            let mut seen = 0;
            self.rows.retain(|row| {
                let is_alike = row.task.state == state;
                seen += usize::from(is_alike);
                let goes = if is_past { seen <= surplus } else { seen + surplus > alike };
                !(is_alike && goes)
            });
        }
        self.rows.truncate(rows_max);
    }

    /// Has the tasks in the order of the workflow. What kept the run waiting is not known of a part.
    pub(super) fn list(&mut self) {
        self.rows.sort_by_key(|row| row.task.position);
        self.rows.iter_mut().for_each(|row| row.is_critical = false);
    }

    pub(super) fn has_critical(&self) -> bool {
        self.rows.iter().any(|row| row.is_critical)
    }
}

/// Where the scale of a run ends that goes on: some way ahead, or every bar of it would be another
/// one whenever somebody looks.
fn ahead(begin: Time, now: Time) -> Time {
    let past_ms = now.since(begin).0.0.max(1);
    let step_ms = (10_u64.pow(past_ms.ilog10()) / 2).max(1);
    Time(UnixMs(begin.0.0.saturating_add(past_ms.next_multiple_of(step_ms))))
}

/// What is over is as long as it took, and what works has come as far as now. A task that is still
/// queued waits to the end of the scale.
fn bars(task: &TaskView, begin: Time, now: Time, end: Time) -> Vec<Bar> {
    let whole = end.since(begin).0.0.max(1) as f64;
    let bar = |from: Time, to: Time, state| {
        let length = (to.since(from).0.0 as f64 / whole * 100.0).max(LENGTH_MIN);
        let from = (from.since(begin).0.0 as f64 / whole * 100.0).min(100.0 - LENGTH_MIN);
        Bar { from, length: length.min(100.0 - from), state }
    };
    // One wait, however often somebody looked whether it is over.
    let looks = task.attempts.iter().any(AttemptView::is_vain);
    let wait = task.started_at.filter(|_| looks);
    let wait = wait.map(|since| bar(since, task.ended_at.unwrap_or(now), "waiting"));
    let tries = task.attempts.iter().filter(|tried| !tried.is_vain()).map(|tried| {
        let state = match tried.state {
            AttemptState::Running => "running",
            AttemptState::Succeeded => "succeeded",
            AttemptState::Failed => "failed",
            AttemptState::Stopped | AttemptState::Returned | AttemptState::Preempted => "cancelled",
            AttemptState::Lost => "lost",
        };
        bar(tried.assigned_at, tried.ended_at.unwrap_or(now), state)
    });
    let runs = task.runs.iter().map(|child| {
        // Of one that the task does not wait for, its end is not known here.
        let of_task = if task.ended_at.is_some() { task.state.text() } else { "running" };
        let state = child.state.map_or(of_task, RunState::text);
        bar(child.started_at, child.ended_at.or(task.ended_at).unwrap_or(now), state)
    });
    let tries: Vec<Bar> = tries.chain(runs).collect();
    let until = task.started_at.or(task.ended_at).unwrap_or(end);
    let queued = task.queued_at.filter(|&at| at < until).map(|at| bar(at, until, "queued"));
    queued.into_iter().chain(wait).chain(tries).collect()
}

/// The chain of tasks that ended last, each the last that the next one waited for.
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
    // All of a run that is one chain says nothing.
    if chain.len() == tasks.iter().filter(ran).count() { BTreeSet::new() } else { chain }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn looks_that_find_nothing_are_one_wait() {
        let at = |second: u32| format!("2026-11-20T09:30:{second:02}.000Z");
        let look = |number: u32, state: &str, reason: Option<&str>| {
            json!({
                "attempt": number, "state": state, "worker": 1, "token": number, "reason": reason,
                "assigned_at": at(number * 10), "ended_at": at(number * 10 + 1),
            })
        };
        let vain = Some("the condition is not met yet");
        let task = json!({
            "id": "file", "position": 0, "title": "file", "kind": "file", "state": "succeeded",
            "stopping": false, "needs": [], "trigger_rule": "all_success", "attempts_begun": 3,
            "failures": 0, "losses": 0, "retries_max": 0, "started_at": at(0), "ended_at": at(40),
            "attempts": [look(1, "failed", vain), look(2, "failed", vain), look(3, "succeeded", None)],
        });
        let task: TaskView = serde_json::from_value(task).unwrap();
        let [begin, end] = [at(0), at(40)].map(|text| text.parse().unwrap());
        let found = bars(&task, begin, end, end);
        let wait = Bar { from: 0.0, length: 100.0, state: "waiting" };
        let last = Bar { from: 75.0, length: 2.5, state: "succeeded" };
        assert_eq!(found, [wait, last]);
    }

    #[test]
    fn the_scale_of_a_run_that_goes_on_seldom_changes() {
        let begin = Time(UnixMs(7));
        let end = |past_ms: u64| ahead(begin, Time(UnixMs(7 + past_ms))).since(begin).0.0;
        let ends = [0, 9, 1_001, 1_499, 9_300, 10_001, 61_000].map(end);
        assert_eq!(ends, [1, 9, 1_500, 1_500, 9_500, 15_000, 65_000]);
    }
}
