//! Replays the log entry by entry and verifies each change to a run.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use quorate_model::command::{AssignTask, ReportTask, TakeOverJob};
use quorate_model::{
    Answer, Applied, AttemptRecord, Command, Entry, Event, LogIndex, Outcome, Rejection, Reply,
    Run, RunId, State, Task, TaskEnd, TaskId,
};

use super::scheduled_times::ScheduledTimes;
use super::{VerifyReport, at, run_faults};
use crate::codec;
use crate::store::log_store::LogStore;

/// Entries between full invariant checks. Each check is linear in the size of the state.
const CHECK_EVERY: u64 = 256;

/// Whether a request was rejected because its attempt or worker registration was superseded.
fn is_stale(refused: &Rejection) -> bool {
    matches!(refused, Rejection::StaleAttempt { .. } | Rejection::StaleEpoch { .. })
}

/// The state from which a replay starts.
#[derive(Clone, Debug, Default)]
pub(super) struct Base {
    /// The last entry included in the state.
    pub(super) index: u64,
    pub(super) state: State,
}

/// A replay in progress.
#[derive(Debug)]
pub(super) struct Replay {
    pub(super) report: VerifyReport,
    state: State,
    /// Entries up to this index are replayed but not counted.
    from: u64,
    term: u64,
    /// The live runs as of the previous entry.
    runs: BTreeMap<RunId, Arc<Run>>,
    pruned: BTreeMap<RunId, LogIndex>,
    instants: ScheduledTimes,
    /// Tasks with a manual action or a late result in this entry. Either may reopen a failed task.
    decided: BTreeSet<TaskId>,
}

impl Replay {
    pub(super) fn new(base: &Base, from: u64) -> Self {
        let report = VerifyReport { base: base.index, last: base.index, ..VerifyReport::default() };
        let state = base.state.clone();
        let runs = state.runs().clone();
        let (pruned, instants, decided) = Default::default();
        Self { report, state, from, term: 0, runs, pruned, instants, decided }
    }

    /// Replays the log up to `end` and compares the state with each snapshot it passes.
    pub(super) fn entries(&mut self, log: &LogStore, end: u64, bases: &[Base]) -> io::Result<()> {
        let mut next = if self.report.base == 0 { 0 } else { self.report.base + 1 };
        while next <= end {
            let page = log.page(next, end + 1)?;
            if page.is_empty() {
                self.report.fault(format!("committed entry {next} is missing from the log"));
                break;
            }
            for (position, requests) in page {
                if position.index != next || position.term < self.term {
                    self.report.fault(format!(
                        "entry {} of term {} follows entry {} of term {}",
                        position.index,
                        position.term,
                        next.saturating_sub(1),
                        self.term
                    ));
                }
                next = position.index + 1;
                self.term = position.term;
                if let Some(requests) = requests {
                    let entry = codec::decode_entry(&requests).map_err(io::Error::other)?;
                    self.entry(LogIndex(position.index), entry);
                }
                self.report.last = position.index;
                self.report.entries += u64::from(position.index > self.from);
                let matching = bases.iter().filter(|base| base.index == position.index);
                matching.for_each(|base| self.compare(base));
            }
        }
        Ok(())
    }

    /// Checks that a snapshot equals the replayed state at the same index.
    fn compare(&mut self, base: &Base) {
        if base.index == 0 {
            return;
        }
        if base.state == self.state {
            self.report.snapshots += 1;
        } else {
            self.report.fault(format!(
                "the snapshot at entry {} differs from the replayed state",
                base.index
            ));
        }
    }

    fn entry(&mut self, index: LogIndex, entry: Entry) {
        let commands: Vec<Command> =
            entry.requests.iter().map(|request| request.command.clone()).collect();
        self.instants.expect(&self.state, &commands);
        let apply = AssertUnwindSafe(|| self.state.apply(index, entry));
        let Ok(applied) = std::panic::catch_unwind(apply) else {
            return self.report.fault(at(index, "violates an invariant"));
        };
        let counted = index.0 > self.from;
        if counted {
            self.requests(index, &commands, &applied.answers);
        }
        self.touched(index, &applied, counted);
        self.pruned.extend(applied.pruned.iter().map(|&run| (run, index)));
        if index.0.is_multiple_of(CHECK_EVERY) {
            self.check(index);
        }
    }

    fn check(&mut self, index: LogIndex) {
        if let Err(what) = self.state.check() {
            self.report.fault(at(index, &what));
        }
    }

    /// Checks that each accepted assignment has the entry's index as its fencing token, and that no
    /// task is assigned twice.
    fn requests(&mut self, index: LogIndex, commands: &[Command], answers: &[Answer]) {
        self.report.requests += commands.len() as u64;
        let mut assigned = BTreeSet::new();
        self.decided.clear();
        for (command, answer) in commands.iter().zip(answers) {
            let (false, Ok(reply)) = (answer.replayed, &answer.reply) else {
                self.report.without_effect += 1;
                let refused = answer.reply.as_ref().err();
                self.report.superseded += u64::from(refused.is_some_and(is_stale));
                continue;
            };
            if let Command::AdvanceSchedule(advance) = command {
                let (count, fault) = self.instants.decide(advance);
                self.report.instants += count;
                fault.into_iter().for_each(|what| self.report.fault(at(index, &what)));
            }
            if let Command::DecideTask(decide) = command {
                self.decided.insert(decide.task);
            }
            if let Command::ReportTask(report) = command
                && self.was_lost(report)
            {
                self.decided.insert(report.task);
            }
            let (
                Command::AssignTask(AssignTask { task, .. })
                | Command::TakeOverJob(TakeOverJob { task, .. }),
                Reply::Assigned { token, .. },
            ) = (command, reply)
            else {
                continue;
            };
            self.report.assignments += 1;
            if token.0 != index.0 {
                self.report.fault(at(
                    index,
                    &format!("assigned a task with unexpected fencing token {token}"),
                ));
            }
            if !assigned.insert(*task) {
                self.report.fault(at(index, &format!("assigned {task} twice")));
            }
        }
    }

    /// Compares each run that the entry changed with its previous version.
    fn touched(&mut self, index: LogIndex, applied: &Applied, counted: bool) {
        let mut touched: BTreeSet<RunId> = BTreeSet::new();
        for event in &applied.events {
            match event {
                Event::Run(run) => drop(touched.insert(*run)),
                Event::Task(task) => drop(touched.insert(task.run)),
                Event::Workflows | Event::Schedules | Event::Worker(_) | Event::Settings => {}
            }
        }
        touched.extend(applied.retired.iter().map(|retired| retired.id));
        for id in touched {
            let retired = applied.retired.iter().find(|retired| retired.id == id);
            let live = self.state.runs().get(&id);
            let after = live.or_else(|| retired.map(|retired| &retired.run)).cloned();
            let before = self.runs.remove(&id);
            let Some(after) = after else {
                self.report.fault(at(index, &format!("run {id} disappeared")));
                continue;
            };
            if counted {
                let faults = self.run(id, before.as_deref(), &after);
                let faults = faults.into_iter().chain(run_faults(&after, retired.is_some()));
                for what in faults.collect::<Vec<_>>() {
                    self.report.fault(at(index, &format!("run {id}: {what}")));
                }
            }
            if retired.is_none() {
                self.runs.insert(id, after);
            }
        }
    }

    /// Returns the violations in a change to a run.
    fn run(&mut self, id: RunId, before: Option<&Run>, after: &Run) -> Vec<String> {
        let mut faults = Vec::new();
        let ended = before.and_then(Run::end);
        if ended.is_some() && ended != after.end() {
            faults.push(format!("had already finished but is now {}", after.status));
        }
        self.report.runs_ended += u64::from(ended.is_none() && after.end().is_some());
        for (position, task) in after.tasks.iter().enumerate() {
            let Some(was) = before.and_then(|before| before.tasks.get(position)) else { continue };
            if was != task {
                self.report.changes += 1;
                let begun = assigned_attempts(task).saturating_sub(assigned_attempts(was));
                self.report.ends += ends(was, task, begun);
                let fault = change(was, task, self.may_reopen(TaskId::new(id, position), was));
                faults.extend(fault.map(|what| format!("task {position}: {what}")));
            }
        }
        faults
    }

    /// Whether a report is for a last attempt that was lost before this entry.
    fn was_lost(&self, report: &ReportTask) -> bool {
        let run = self.runs.get(&report.task.run);
        let last = run.and_then(|run| run.tasks.get(report.task.position())?.attempts.last());
        last.is_some_and(|last| last.token == report.token && last.outcome == Outcome::Lost)
    }

    /// Whether this entry may have reopened the task or its upstream task.
    fn may_reopen(&self, id: TaskId, was: &Task) -> bool {
        let follows = matches!(was.end(), Some(TaskEnd::Skipped | TaskEnd::UpstreamFailed))
            && self.decided.iter().any(|decided| decided.run == id.run);
        follows || self.decided.contains(&id)
    }

    /// Returns the report and the index at which each pruned run was pruned.
    pub(super) fn finish(mut self) -> (VerifyReport, BTreeMap<RunId, LogIndex>) {
        self.check(LogIndex(self.report.last));
        if let Err(what) = self.state.check_packed_versions() {
            self.report.fault(at(LogIndex(self.report.last), &what));
        }
        self.report.hash = format!("{:016x}", self.state.hash());
        (self.report, self.pruned)
    }
}

/// The number of attempts assigned to workers. The other attempts are sub-workflow runs.
fn assigned_attempts(task: &Task) -> u64 {
    u64::from(task.attempts_begun.0).saturating_sub(task.children.len() as u64)
}

/// The number of attempts that ended in a change that started `begun` attempts.
fn ends(was: &Task, is: &Task, begun: u64) -> u64 {
    let running = |task: &Task| u64::from(task.running_attempt().is_some());
    (running(was) + begun).saturating_sub(running(is))
}

/// Returns the violation in a change to a task, if any. Results are final unless an operator or a
/// late result reopens the task, the attempt count never falls, and only lost attempts change.
fn change(was: &Task, is: &Task, may_reopen: bool) -> Option<String> {
    let is_final = |end| matches!(end, TaskEnd::Succeeded | TaskEnd::Disabled) || !may_reopen;
    let only_gains_late_result = || {
        was.attempts.len() == is.attempts.len()
            && was.attempts.iter().zip(&is.attempts).all(|(old, new)| old.outcome == new.outcome)
            && *was == Task { attempts: was.attempts.clone(), ..is.clone() }
    };
    if was.end().is_some_and(is_final) && !only_gains_late_result() {
        return Some(format!("was {} but is now {}", was.status, is.status));
    }
    if is.attempts_begun < was.attempts_begun {
        return Some(format!(
            "the number of started attempts fell from {} to {}",
            was.attempts_begun, is.attempts_begun
        ));
    }
    // The oldest records are dropped once there are too many.
    let kept = is.attempts.first().map(|first| first.attempt);
    // So are those in the middle of a series of rescheduled attempts.
    let is_replaced = |record: &AttemptRecord| {
        matches!(record.outcome, Outcome::Rescheduled(_))
            && is.attempts.iter().all(|now| now.attempt != record.attempt)
    };
    let rewritten = was
        .attempts
        .iter()
        .filter(|record| kept.is_some_and(|kept| record.attempt >= kept) && !is_replaced(record))
        .find(|record| !is.attempts.iter().any(|now| now == *record || completes(record, now)));
    if let Some(record) = rewritten {
        return Some(format!("the record of {} changed", record.attempt));
    }
    let flight = was.running_attempt()?;
    let same = is
        .running_attempt()
        .is_some_and(|now| (now.attempt, now.token) == (flight.attempt, flight.token));
    let ended = is.attempts.iter().filter(|record| record.token == flight.token).count();
    (usize::from(same) + ended != 1).then(|| {
        format!(
            "{} was running and now has {ended} end records while the task is {}",
            flight.attempt, is.status
        )
    })
}

/// Whether `now` is the late result of an attempt that was recorded as lost.
fn completes(was: &AttemptRecord, now: &AttemptRecord) -> bool {
    let same = (was.attempt, was.token) == (now.attempt, now.token);
    same && was.outcome == Outcome::Lost
        && was.late_result.is_none()
        && (now.late || now.outcome == Outcome::Lost && now.late_result.is_some())
}

#[cfg(test)]
mod tests {
    use quorate_model::command::{PauseRun, StartRun, WorkflowSource};
    use quorate_model::workflow::{Action, Definition, TaskDefinition};
    use quorate_model::{
        Attempt, Epoch, FencingToken, Json, LogStamp, RunEnd, RunStatus, RunningAttempt,
        TaskStatus, UnixMs, Usage, WorkerId,
    };

    use super::super::task_faults;
    use super::*;

    /// A task on its second attempt, assigned by entry 20. The first attempt was lost.
    fn running() -> Task {
        let flight = RunningAttempt {
            grace: Default::default(),
            attempt: Attempt(2),
            worker: WorkerId(1),
            epoch: Epoch(5),
            token: FencingToken(20),
            assigned_at: UnixMs(2),
            rendered: None,
            stop: None,
            ruling: None,
            job: Default::default(),
        };
        let (attempts, attempts_begun) = (vec![lost(1, 10)], Attempt(2));
        Task { status: TaskStatus::Running(flight), attempts, attempts_begun, ..Task::waiting() }
    }

    fn lost(attempt: u32, token: u64) -> AttemptRecord {
        AttemptRecord {
            error: Default::default(),
            files: Default::default(),
            attempt: Attempt(attempt),
            worker: WorkerId(1),
            token: FencingToken(token),
            assigned_at: UnixMs(1),
            ended: LogStamp { index: LogIndex(token + 5), at: UnixMs(2) },
            outcome: Outcome::Lost,
            late: false,
            late_result: Default::default(),
            usage: Usage::default(),
            job: Default::default(),
            reason_code: Default::default(),
        }
    }

    fn succeeded() -> Task {
        let mut task = running();
        let outcome = Outcome::Succeeded { outputs: None };
        task.attempts.push(AttemptRecord { outcome, ..lost(2, 20) });
        task.status = TaskStatus::Ended(TaskEnd::Succeeded);
        task
    }

    #[test]
    fn detects_change_to_finished_run_and_snapshot_mismatch() {
        let (run, name) = (RunId::default(), "w".parse().unwrap());
        let (kind, params) = ("run".parse().unwrap(), Json::new(&serde_json::json!({})));
        let task = TaskDefinition::new("t".parse().unwrap(), Action::Work { kind, params });
        let definition = Definition { tasks: vec![task], ..Definition::default() };
        let source = WorkflowSource::Inline { name, definition };
        let start = Command::StartRun(Box::new(StartRun::new(run, source)));
        let pause = PauseRun { run, by: String::new(), reason: String::new() };
        let entry =
            |command: Command| Entry { proposed_at: UnixMs(1), requests: vec![command.into()] };
        let mut replay = Replay::new(&Base::default(), 0);
        replay.entry(LogIndex(1), entry(start));
        let base = Base { index: 1, state: replay.state.clone() };
        replay.compare(&base);
        assert_eq!((replay.report.snapshots, &replay.report.faults), (1, &Vec::new()));
        let before = Arc::make_mut(replay.runs.get_mut(&run).unwrap());
        let mark = LogStamp { index: LogIndex(1), at: UnixMs(1) };
        before.status = RunStatus::Ended { end: RunEnd::Failed, mark, stop: None };
        replay.entry(LogIndex(2), entry(Command::PauseRun(pause)));
        replay.compare(&Base { index: 2, ..base });
        let [ended, differs] = &replay.report.faults[..] else { panic!("{replay:?}") };
        assert!(ended.contains("had already finished but is now "), "{ended}");
        assert_eq!(differs, "the snapshot at entry 2 differs from the replayed state");
    }

    #[test]
    fn accepts_attempt_that_finishes() {
        assert_eq!(change(&running(), &succeeded(), false), None);
        assert_eq!(ends(&running(), &succeeded(), 0), 1);
        assert!(task_faults(&running(), false).is_empty());
        assert!(task_faults(&succeeded(), true).is_empty());
    }

    #[test]
    fn an_attempt_may_be_lost_by_the_entry_that_assigned_it() {
        let mut task = succeeded();
        task.attempts[0].ended.index = LogIndex(10);
        assert_eq!(task_faults(&task, true), Vec::<String>::new());
    }

    #[test]
    fn detects_finished_task_that_runs_again() {
        assert!(change(&succeeded(), &running(), false).is_some());
    }

    #[test]
    fn operator_may_reopen_failed_task_but_not_succeeded_task() {
        let failed = Task { status: TaskStatus::Ended(TaskEnd::Failed), ..succeeded() };
        let again = Task { status: TaskStatus::Ready, ..succeeded() };
        assert_eq!(change(&failed, &again, true), None);
        assert!(change(&failed, &again, false).is_some());
        assert!(change(&succeeded(), &again, true).is_some());
    }

    #[test]
    fn finds_an_attempt_that_vanished() {
        let ready = Task { status: TaskStatus::Ready, ..running() };
        assert!(change(&running(), &ready, false).is_some());
        let mut begun_again = running();
        begun_again.attempts_begun = Attempt(1);
        assert!(change(&running(), &begun_again, false).is_some());
    }

    #[test]
    fn finds_two_outcomes_of_one_attempt() {
        let mut twice = succeeded();
        twice.attempts.push(twice.attempts[1].clone());
        assert!(change(&running(), &twice, false).is_some());
        assert!(!task_faults(&twice, true).is_empty());
    }

    #[test]
    fn detects_rewritten_record_but_accepts_late_result() {
        let mut rewritten = running();
        rewritten.attempts[0].outcome = Outcome::Exited { code: 1 };
        assert!(change(&running(), &rewritten, false).is_some());
        rewritten.attempts[0].late = true;
        assert_eq!(change(&running(), &rewritten, false), None);
    }

    #[test]
    fn finds_attempts_that_overlap() {
        let mut overlapping = succeeded();
        overlapping.attempts[0].ended.index = LogIndex(21);
        assert!(!task_faults(&overlapping, true).is_empty());
        let mut early = running();
        early.attempts[0].ended.index = LogIndex(22);
        assert!(!task_faults(&early, false).is_empty());
    }

    #[test]
    fn detects_end_before_start_and_unfinished_task() {
        let mut backwards = succeeded();
        backwards.attempts[1].ended.index = LogIndex(19);
        assert!(!task_faults(&backwards, true).is_empty());
        assert!(!task_faults(&running(), true).is_empty());
    }
}
