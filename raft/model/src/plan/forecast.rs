//! Predicts the effect of a report, so that the assignments that it enables can share its flush.
//!
//! A forecast may be wrong. Each assignment names the success that it assumes, and apply rejects it
//! otherwise.

use crate::apply::command::ReportTask;
use crate::state::ready_queue::{QueueKey, ReadyQueue, has_mixed_sizes};
use crate::state::trigger_rule::{self, Readiness};
use crate::state::{State, task_rules};
use crate::types::id::{LogIndex, TaskId};
use crate::types::task::{AttemptRecord, Outcome, TaskEnd, TaskStatus, UpstreamResult};
use crate::types::workflow::{Action, Requirements, TaskDefinition};

/// The most lines in the ready queue. Apply checks each early assignment against all of them.
const LINES_MAX: usize = 64;

/// The most direct successors. For a wider fan-out, one more flush does not matter.
const SUCCESSORS_MAX: usize = 64;

/// The most tasks of a run that is copied for its templates. A larger copy costs more than it saves.
const COPIED_TASKS_MAX: usize = 1_000;

/// The predicted effect of a reported success on placement.
#[derive(Debug)]
pub struct Forecast<'a> {
    pub(super) state: &'a State,
    pub(super) report: &'a ReportTask,
    /// The slots and resources that the attempt releases.
    pub(super) freed: &'a Requirements,
    /// The successors that become ready.
    pub(super) ready: ReadyQueue,
}

impl<'a> Forecast<'a> {
    /// Returns `None` unless the report is a plain success after which some task is ready.
    #[must_use]
    pub fn of(state: &'a State, report: &'a ReportTask) -> Option<Self> {
        if state.has_more_lines_than(LINES_MAX) {
            return None;
        }
        let run = state.runs().get(&report.task.run)?;
        let running = state.task(report.task).ok()?.running_attempt()?;
        let spec = state.task_definition(report.task).ok()?;
        let is_plain = matches!(report.outcome, Outcome::Succeeded { .. })
            && matches!(spec.action, Action::Work { .. })
            && (running.token, running.worker) == (report.token, report.worker)
            && state.workers().get(&report.worker)?.running.contains(&report.task)
            && spec.cursor.is_none()
            && run.can_start_tasks()
            && !state.lacks_turn(report.task.run)
            && !(spec.active_limits.is_set() && state.has_parked_rivals(report.task))
            && run.tasks_open > 1;
        let successors = state.stored(run.definition).graph.successors(report.task.position());
        if !is_plain || successors.len() > SUCCESSORS_MAX {
            return None;
        }
        let mut ready = ReadyQueue::default();
        for &index in successors {
            let id = TaskId { run: report.task.run, index };
            let TaskStatus::Waiting(mut counts) = state.task(id).ok()?.status else { continue };
            let next = state.task_definition(id).ok().filter(|next| task_rules::is_plain(next))?;
            counts.count(UpstreamResult::Succeeded);
            match trigger_rule::evaluate(next, counts) {
                Readiness::Wait
                    if counts.skipped > 0 && *state.definition(run.definition).decides_early =>
                {
                    return None;
                }
                Readiness::Wait => {}
                Readiness::Ready if needs_only_a_worker(next) => {
                    let key = QueueKey::new(run.priority, next.priority, LogIndex(u64::MAX), id);
                    ready.insert(&next.demand, key);
                }
                // The change may spread to tasks that templates can read.
                Readiness::Ready | Readiness::Never(_) => return None,
            }
        }
        let has_work = !ready.is_empty() || state.busy_positions().next().is_some();
        // Reservations for large tasks are left to the planner.
        let is_simple = has_work && !has_mixed_sizes(ready.lines().chain(state.special_lines()));
        is_simple.then_some(Self { state, report, freed: &spec.demand, ready })
    }

    /// Shows the success to the templates that read `excerpt`. Returns `false` if that is too costly.
    pub(super) fn assume(&self, excerpt: &mut State) -> bool {
        let ReportTask { task, attempt, token, worker, usage, .. } = *self.report;
        // No template can read an item of a loop that is still running.
        let Some(run) = excerpt.runs().get(&task.run).filter(|run| run.items().is_none()) else {
            return true;
        };
        if run.tasks.len() > COPIED_TASKS_MAX {
            return false;
        }
        let ended = excerpt.stamp();
        let found = excerpt.task_mut(task);
        let (Some(running), Outcome::Succeeded { outputs }) =
            (found.running_attempt(), &self.report.outcome)
        else {
            return false;
        };
        let (assigned_at, outcome) = (running.assigned_at, Outcome::Succeeded { outputs: None });
        #[rustfmt::skip]
        found.attempts.push(AttemptRecord {
            attempt, worker, token, assigned_at, ended, outcome, late: false, usage,
            job: Default::default(), reason_code: Default::default(),
            late_result: Default::default(), error: Default::default(),
            files: self.report.files,
        });
        found.outputs.clone_from(outputs);
        found.status = TaskStatus::Ended(TaskEnd::Succeeded);
        true
    }
}

fn needs_only_a_worker(spec: &TaskDefinition) -> bool {
    matches!(spec.action, Action::Work { .. })
        && !(spec.disabled || spec.delay.0 > 0 || spec.is_conditional() || spec.is_nested())
}
