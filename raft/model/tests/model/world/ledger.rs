//! An independent record of what happened in a simulation, and the invariants checked against it.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use std::sync::Arc;

use quorate_model::command::{
    AdvanceBackfill, AdvanceSchedule, DecideTask, ReleaseTask, ReportTask, RequestApproval,
    SkipTask, TakeBranch, TickDecision,
};
use quorate_model::workflow::{Action, OnConflict, OnLost, TriggerRule};
use quorate_model::{
    Applied, Attempt, BackfillId, Command, Dispatch, Effect, FencingToken, FormatVersion,
    ManualAction, Outcome, Reply, Request, Run, RunId, ScheduleId, State, Task, TaskEnd, TaskId,
    TickEnd, UnixMs,
};

use super::POOL_SLOTS;

/// The period of every simulated schedule.
const PERIOD_MS: u64 = 2_000;

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// Tasks with a live process, and that process's fencing token.
    alive: BTreeMap<TaskId, FencingToken>,
    tokens: BTreeMap<TaskId, FencingToken>,
    /// Tasks whose process was interrupted, with no operator decision since.
    interrupted: BTreeSet<TaskId>,
    successes: BTreeSet<TaskId>,
    ends: BTreeMap<TaskId, TaskEnd>,
    acknowledged: BTreeSet<RunId>,
    started: BTreeSet<RunId>,
    retired: BTreeSet<RunId>,
    /// The backfill positions that have started.
    steps: BTreeSet<(BackfillId, u32)>,
    /// The last decided scheduled time of each schedule.
    decided_to: BTreeMap<ScheduleId, UnixMs>,
    /// The child run of each attempt that has one.
    children: BTreeMap<(TaskId, Attempt), RunId>,
    /// Tasks whose trigger rule was met before the current entry.
    allowed: BTreeSet<TaskId>,
    /// Tasks whose trigger rule was met before an operator changed an upstream result.
    settled: BTreeSet<TaskId>,
}

impl Ledger {
    /// Records a process start. The task must be unfinished and have no other process.
    pub(super) fn began(&mut self, dispatch: Dispatch, state: &State) {
        let task = dispatch.task;
        let other = self.alive.insert(task, dispatch.token);
        assert!(other.is_none(), "two processes of {task} at once");
        let found = state.task(task).expect("a starting task is live");
        assert!(found.end().is_none(), "{task} starts although it is {}", found.status);
        let on_lost = state.task_definition(task).map(|found| found.on_lost);
        let again = self.interrupted.remove(&task) && on_lost != Ok(OnLost::Retry);
        assert!(!again, "{task} starts again, although its outcome is unknown");
        self.check_limit(task.run, state);
        self.check_pool(state);
    }

    /// Checks that live processes never exceed the pool's maximum size.
    fn check_pool(&self, state: &State) {
        let definitions = self.alive.keys().filter_map(|&task| state.task_definition(task).ok());
        let taken: u32 =
            definitions.filter_map(|definition| Some(definition.demand.pool.as_ref()?.slots)).sum();
        assert!(taken <= POOL_SLOTS, "{taken} slots of the pool are taken; it has {POOL_SLOTS}");
    }

    /// Checks that the runs with live processes do not exceed the concurrency limit. All versions
    /// that set a limit use the same one.
    fn check_limit(&self, run: RunId, state: &State) {
        let workflow = state.runs().get(&run).map(|run| &run.workflow);
        let limit_of = |run: &RunId| {
            let run = state.runs().get(run).filter(|run| Some(&run.workflow) == workflow)?;
            // A run nested in another run of its workflow is exempt, because it would deadlock.
            let parent_of = |run: &&Arc<Run>| {
                let parent = run.parent.as_ref().filter(|parent| parent.is_awaited)?;
                state.runs().get(&parent.task.run)
            };
            if successors(parent_of(&run), parent_of).any(|outer| outer.workflow == run.workflow) {
                return None;
            }
            // From cluster version 3, a version without a limit frees the queued runs.
            if run.turn.as_ref().is_some_and(|turn| *turn.raised_limit == Some(u32::MAX)) {
                return None;
            }
            // From cluster version 6, it makes them take turns.
            let concurrency = state.definition(run.definition).concurrency.as_ref();
            let concurrency = concurrency.filter(|_| run.turn_state.is_none());
            concurrency.filter(|limit| limit.on_conflict != OnConflict::Allow)
        };
        let Some(concurrency) = limit_of(&run) else { return };
        let alive: BTreeSet<RunId> = self.alive.keys().map(|task| task.run).collect();
        let alive = alive.iter().filter(|run| limit_of(run).is_some()).count();
        let limit = concurrency.limit as usize;
        assert!(alive <= limit, "{alive} runs are active, but the limit is {limit}");
    }

    /// Records that a task's process was killed, so its outcome is unknown.
    pub(super) fn interrupted(&mut self, task: TaskId) {
        self.stopped(task);
        self.interrupted.insert(task);
    }

    pub(super) fn stopped(&mut self, task: TaskId) {
        self.alive.remove(&task);
    }

    pub(super) fn acknowledged(&mut self, run: RunId) {
        self.acknowledged.insert(run);
    }

    /// Inspects the state before an entry is applied.
    pub(super) fn proposed(&mut self, requests: &[Request], state: &State) {
        self.allowed.clear();
        for request in requests {
            if let Command::AssignTask(assign) = &request.command
                && may_start(state, assign.task)
            {
                self.allowed.insert(assign.task);
            }
            if let Command::DecideTask(DecideTask { task: TaskId { run, .. }, .. }) =
                &request.command
            {
                let tasks = state.runs().get(run).map_or(0, |run| run.tasks.len());
                let tasks = (0..tasks).map(|position| TaskId::new(*run, position));
                self.settled.extend(tasks.filter(|&task| may_start(state, task)));
            }
        }
    }

    pub(super) fn applied(&mut self, requests: &[Request], applied: &Applied, state: &State) {
        let mut touched = BTreeSet::new();
        for (request, answer) in requests.iter().zip(&applied.answers) {
            match (&request.command, &answer.reply) {
                (Command::AssignTask(assign), Ok(Reply::Assigned { token, .. })) => {
                    let previous = self.tokens.insert(assign.task, *token);
                    assert!(
                        previous.is_none_or(|old| old < *token),
                        "the fencing tokens of {} must increase",
                        assign.task
                    );
                    // An earlier request in the same entry may have made the task ready.
                    let late = touched.contains(&assign.task.run) && may_start(state, assign.task);
                    let settled = self.settled.contains(&assign.task);
                    let was_ready = self.allowed.contains(&assign.task) || late || settled;
                    assert!(was_ready, "{} was assigned before it was ready", assign.task);
                }
                (Command::ReportTask(report), Ok(_)) => {
                    touched.insert(report.task.run);
                    self.record_report(report, state);
                }
                (Command::DecideTask(decide), Ok(_)) => {
                    touched.insert(decide.task.run);
                    self.record_manual_decision(decide, &applied.effects, state);
                }
                (
                    Command::PassTask(ReleaseTask { task })
                    | Command::SkipTask(SkipTask { task, .. })
                    | Command::TakeBranch(TakeBranch { task, .. })
                    | Command::AskPerson(RequestApproval { task, .. }),
                    Ok(_),
                ) => {
                    touched.insert(task.run);
                }
                (Command::FailTask(fail), Ok(_)) => {
                    touched.insert(fail.task.run);
                }
                (Command::AdvanceBackfill(AdvanceBackfill { backfill, position, .. }), Ok(_)) => {
                    let first = self.steps.insert((*backfill, *position));
                    assert!(first, "{backfill} began {position} twice");
                }
                (Command::AdvanceSchedule(turn), Ok(_)) => self.decided(turn, state),
                (Command::StartRun(start), Ok(_)) if !answer.replayed => {
                    touched.insert(start.run);
                    assert!(self.started.insert(start.run), "{} started twice", start.run);
                }
                _ => {}
            }
        }
        self.retired.extend(applied.retired.iter().map(|old| old.id));
    }

    fn record_report(&mut self, report: &ReportTask, state: &State) {
        if state.cluster_version() >= FormatVersion::V3 {
            let mut records = state.task(report.task).into_iter().flat_map(|task| &task.attempts);
            // The result of a lost attempt is either only noted, or replaces the effects of the loss.
            let record = records.find(|record| record.token == report.token);
            let Some(record) = record.filter(|record| record.outcome != Outcome::Lost) else {
                return;
            };
            if record.late {
                self.interrupted.remove(&report.task);
                self.ends.retain(|id, end| id.run != report.task.run || *end == TaskEnd::Succeeded);
            }
        }
        // A sensor's success may satisfy only part of the task's condition.
        let waits = state
            .task_definition(report.task)
            .is_ok_and(|definition| matches!(definition.action, Action::Wait(_)));
        if !waits && matches!(report.outcome, Outcome::Succeeded { .. }) {
            let first = self.successes.insert(report.task);
            assert!(first, "{} succeeded twice", report.task);
        }
    }

    /// Records an operator's decision on a finished or running task.
    fn record_manual_decision(&mut self, decide: &DecideTask, effects: &[Effect], state: &State) {
        self.interrupted.remove(&decide.task);
        if self.ends.contains_key(&decide.task) {
            // Downstream tasks that ended because of it may have been reopened.
            let is_still = |id: &TaskId, end: &TaskEnd| {
                state.task(*id).is_ok_and(|task| task.end() == Some(*end))
            };
            self.ends.retain(|id, end| id.run != decide.task.run || is_still(id, end));
        }
        // A running task ends only when its worker reports.
        let is_open = effects.iter().any(
            |effect| matches!(effect, Effect::Stop(stopped, _) if stopped.task == decide.task),
        );
        if decide.verdict == ManualAction::Succeeded && !is_open {
            let first = self.successes.insert(decide.task);
            assert!(first, "{} succeeded twice", decide.task);
        }
    }

    /// Checks that every scheduled time is decided exactly once. Scheduled times here are the
    /// multiples of two seconds.
    fn decided(&mut self, advance: &AdvanceSchedule, state: &State) {
        let AdvanceSchedule { schedule, after, turn, .. } = advance;
        let (first, last, count) = match turn {
            TickDecision::Wait => return,
            TickDecision::Fire { at, .. } => (*at, *at, 1),
            TickDecision::Pass { first, last, count, .. } => (*first, *last, *count),
        };
        let previous = self.decided_to.insert(schedule.clone(), last);
        assert!(
            previous.is_none_or(|previous| previous < first),
            "{schedule}@{first} is decided twice"
        );
        let among = last.0 / PERIOD_MS - after.0 / PERIOD_MS;
        assert_eq!((first.0 % PERIOD_MS, among), (0, count), "{advance:?}");
        let tick = state.schedule(schedule).and_then(|found| found.ticks.last());
        if let Some(TickEnd::Fired { run }) = tick.map(|tick| &tick.end) {
            self.acknowledged.insert(*run);
        }
    }

    /// Checks that task results are final, that every process belongs to a running attempt, and
    /// that no acknowledged run is lost.
    pub(super) fn watch(&mut self, state: &State) {
        for (&run, found) in state.runs() {
            if let Some(of) = &found.parent {
                let first = *self.children.entry((of.task, of.attempt)).or_insert(run);
                assert_eq!(first, run, "{}{} is two runs", of.task, of.attempt);
            }
            for (position, task) in found.tasks.iter().enumerate() {
                let id = TaskId::new(run, position);
                match (self.ends.get(&id), task.end()) {
                    (Some(previous), now) => assert_eq!(Some(*previous), now, "{id} has ended"),
                    (None, Some(now)) => {
                        self.ends.insert(id, now);
                    }
                    (None, None) => {}
                }
            }
        }
        for (&task, &token) in &self.alive {
            let flight = state.task(task).ok().and_then(Task::running_attempt);
            let known = flight.is_some_and(|flight| flight.token == token);
            assert!(known, "the state has no attempt for the process of {task} under {token}");
        }
        for run in &self.acknowledged {
            let known = state.runs().contains_key(run) || self.retired.contains(run);
            assert!(known, "run {run} was acknowledged and is gone");
        }
    }

    /// Checks at the end that nothing is running and that every success was recorded.
    pub(super) fn close(&self, state: &State) {
        assert!(self.alive.is_empty(), "{:?} outlive their runs", self.alive);
        assert!(state.outstanding().is_empty(), "nothing is left to do");
        for task in &self.successes {
            assert_eq!(self.ends.get(task), Some(&TaskEnd::Succeeded), "{task} did succeed");
        }
    }
}

/// An upstream task's result, as seen by one downstream task.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UpstreamResult {
    Success,
    Failure,
    Skip,
    LeftOut,
    Chosen,
}

/// Evaluates a task's trigger rule independently of the model.
fn may_start(state: &State, id: TaskId) -> bool {
    let Ok(task) = state.task_definition(id) else { return false };
    let needs: Vec<Option<UpstreamResult>> =
        task.direct_needs().map(|&need| upstream_result(state, id, need)).collect();
    // The reference model in `task_rules` checks the rules that see the items of loops.
    let sees_items = task.rules().count_items || !task.rules().paired_with.is_empty();
    let has = |seen: UpstreamResult| needs.contains(&Some(seen));
    let workers = || needs.iter().filter(|need| **need != Some(UpstreamResult::Chosen));
    let are = |seen: UpstreamResult| workers().all(|need| *need == Some(seen));
    let is_left_out = has(UpstreamResult::LeftOut)
        && ![UpstreamResult::Success, UpstreamResult::Failure, UpstreamResult::Chosen]
            .into_iter()
            .any(has);
    let have_ended = needs.iter().all(Option::is_some);
    let none_failed = have_ended && !has(UpstreamResult::Failure);
    let has_run = has(UpstreamResult::Success) || has(UpstreamResult::Failure);
    let none_skipped = have_ended && !has(UpstreamResult::Skip) && !has(UpstreamResult::LeftOut);
    let is_first = state.runs().get(&id.run).is_some_and(|run| run.first == Some(id.index));
    !task.disabled
        && (workers().next().is_none()
            || is_first
            || sees_items
            || match task.trigger_rule {
                TriggerRule::AllSuccess => are(UpstreamResult::Success),
                TriggerRule::AllDone => have_ended && !is_left_out,
                TriggerRule::OneSuccess => has(UpstreamResult::Success),
                TriggerRule::OneFailed => has(UpstreamResult::Failure),
                TriggerRule::AllFailed => are(UpstreamResult::Failure),
                TriggerRule::NoneFailed => none_failed && !is_left_out,
                TriggerRule::NoneFailedMinOneSuccess => none_failed && has(UpstreamResult::Success),
                TriggerRule::Always => true,
                TriggerRule::OneDone => has_run,
                TriggerRule::NoneSkipped => none_skipped,
                TriggerRule::AllSkipped => have_ended && !has_run && !is_left_out,
                TriggerRule::AllDoneMinOneSuccess => none_skipped && has(UpstreamResult::Success),
            })
}

fn upstream_result(state: &State, id: TaskId, need: u32) -> Option<UpstreamResult> {
    let upstream = TaskId { run: id.run, index: need };
    let (task, definition) = (state.task(upstream).ok()?, state.task_definition(upstream).ok()?);
    let end = task.end()?;
    if let Some(switch) = definition.action.switch()
        && switch.all_targets().any(|targets| targets.contains(&id.index))
        && matches!(end, TaskEnd::Succeeded | TaskEnd::Disabled)
    {
        let is_left_out = |arm| !switch.targets(arm).contains(&id.index);
        let is_left_out = end == TaskEnd::Succeeded && task.branch.is_some_and(is_left_out);
        return Some(if is_left_out { UpstreamResult::LeftOut } else { UpstreamResult::Chosen });
    }
    let continues = definition.continue_on_failure;
    Some(match end {
        TaskEnd::Succeeded | TaskEnd::Disabled => UpstreamResult::Success,
        TaskEnd::UpstreamFailed => UpstreamResult::Failure,
        TaskEnd::Failed | TaskEnd::TimedOut | TaskEnd::Lost | TaskEnd::Cancelled => {
            if continues {
                UpstreamResult::Success
            } else {
                UpstreamResult::Failure
            }
        }
        TaskEnd::Skipped => UpstreamResult::Skip,
    })
}
