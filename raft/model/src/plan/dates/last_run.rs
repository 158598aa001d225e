//! Decides a window by one run, for `require: latest_run` and `latest_task`.

use crate::types::date::{Date, DateState};
use crate::types::date_record::{Part, RunRecord, TaskRecord};
use crate::types::id::{LogIndex, Name};
use crate::types::run::RunEnd;
use crate::types::task::TaskEnd;
use crate::types::workflow::{DecidedBy, Dependency};

/// The place of a run in its window. As in DolphinScheduler, `last` selects one scheduled and one
/// manual run, and `first` decides between the two.
#[derive(Clone, Copy, Default)]
pub(super) struct Order {
    pub(super) is_scheduled: bool,
    /// The start of the run, or of the run that it repeats.
    pub(super) first: LogIndex,
    /// The end of the run, or its start while it is active.
    pub(super) last: LogIndex,
}

impl Order {
    pub(super) fn by_start(started: LogIndex) -> Self {
        Self { is_scheduled: false, first: started, last: started }
    }

    pub(super) fn of(run: &RunRecord, date: &Date) -> Self {
        let (mut original, mut executed) = (run, run);
        for earlier in date.runs.iter().rev() {
            if original.rerun_of == Some(earlier.run) {
                original = earlier;
                // A rerun that only marks tasks as succeeded is no newer work.
                if executed.tasks.iter().all(|task| task.part != Part::Executed) {
                    executed = earlier;
                }
            }
        }
        Self {
            is_scheduled: original.schedule.is_some() || original.since < date.at,
            first: original.created.index,
            last: executed.ended.map_or(executed.created, |(_, stamp)| stamp).index,
        }
    }
}

/// Returns the newest run of a date that counts for a dependency, and its result.
pub(super) fn find<'d>(wanted: &Dependency, date: &'d Date) -> Option<(&'d RunRecord, DateState)> {
    let Some(id) = &wanted.task else {
        let run = date.newest()?;
        return Some((run, state(run.ended.map(|(end, _)| end == RunEnd::Succeeded))));
    };
    let of_task = |run: &'d RunRecord| {
        let end = reached(run, id)?.end;
        Some((run, state(end.map(|end| matches!(end, TaskEnd::Succeeded | TaskEnd::Disabled)))))
    };
    if *wanted.decided_by == DecidedBy::LastRunOfTask {
        return date.runs.iter().rev().filter(|run| run.counts()).find_map(of_task);
    }
    let run = date.newest()?;
    of_task(run).or_else(|| Some((run, state(run.ended.map(|_| false)))))
}

/// Returns a task, unless the run has gone past it without starting it.
fn reached<'r>(run: &'r RunRecord, id: &Name) -> Option<&'r TaskRecord> {
    let (_, task) = run.named_tasks().find(|(spec, _)| spec.is(id))?;
    let is_passed = matches!(task.end, Some(TaskEnd::Skipped | TaskEnd::UpstreamFailed))
        || (task.end == Some(TaskEnd::Cancelled) && task.ended_after == 0);
    (task.part != Part::LeftOut && !is_passed).then_some(task)
}

fn state(has_succeeded: Option<bool>) -> DateState {
    match has_succeeded {
        None => DateState::Running,
        Some(true) => DateState::Succeeded,
        Some(false) => DateState::Failed,
    }
}
