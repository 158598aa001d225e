//! The leader and the worker of the test. Each takes one small step at a time, so that requests,
//! plans and reports interleave.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_model::command::{RegisterWorker, ResolvedParams};
use quorate_model::plan::{self, DateSource, Dates};
use quorate_model::workflow::{Definition, Resources};
use quorate_model::{
    ArchivedRun, Command, Containment, DurationMs, FencingToken, Json, Outcome, Reply, RunId,
    RunningAttempt, SettingKind, State, TaskId, Trigger,
};
use quorate_wire::time::Time;
use uuid::Uuid;

use super::tables::{Key, Snapshot, Tables, is_skipped, upstream};
use super::{Verdict, day_of};
use crate::bare::{Bare, Holder};
use crate::repair::leader::Leader;

/// Few enough that current work preempts the tasks of backfills.
const SLOTS: u32 = 4;

struct Work {
    attempt: RunningAttempt,
    /// The row that the task writes, if any, and the rows that it read.
    row: Option<(Key, Snapshot)>,
    is_skip: bool,
}

pub(super) struct Cluster {
    worker: Holder,
    /// The leader's plan, which may be out of date by the time it is applied.
    planned: VecDeque<Command>,
    running: BTreeMap<(FencingToken, TaskId), Work>,
    pub(super) tables: Tables,
    /// The run whose rows are in the table that all dates of `sales` share.
    staged: Option<RunId>,
    /// The values with which each task of `sales` got its result.
    received: BTreeMap<TaskId, [String; 3]>,
    checked_runs: BTreeSet<RunId>,
    /// The variable `stage`, and the environment `db`.
    pub(super) settings: [String; 2],
    /// The entry that last changed them.
    pub(super) changed_at: u64,
    pub(super) seen: BTreeSet<&'static str>,
}

fn with_defaults(definition: &Definition, given: &Json) -> Result<ResolvedParams, String> {
    let defaults = definition.params.iter();
    let mut all: serde_json::Map<_, _> = defaults
        .map(|(name, it)| (name.to_string(), it.default.as_ref().unwrap().value()))
        .collect();
    all.extend(given.value().as_object().cloned().unwrap());
    Ok(Json::new(&all.into()).into())
}

impl Cluster {
    pub(super) fn new(bare: &Bare) -> Self {
        let register = RegisterWorker {
            last: None,
            name: "w".parse().unwrap(),
            labels: BTreeMap::new(),
            slots: SLOTS,
            resources: Resources::default(),
            containment: Containment::Pidns,
            lease: DurationMs(10_000),
            kinds: Default::default(),
        };
        let reply = bare.commit(Command::RegisterWorker(register));
        let Reply::Registered { worker, epoch } = reply else { panic!("{reply:?}") };
        #[rustfmt::skip]
        let (planned, running, tables, received, checked_runs, settings, seen) = Default::default();
        let (worker, staged, changed_at) = (Holder(worker, epoch), None, 0);
        #[rustfmt::skip]
        let new = Self {
            worker, planned, running, tables, staged, received, checked_runs, settings, changed_at,
            seen,
        };
        new
    }

    pub(super) fn fire_schedules(bare: &Bare) {
        let read = |state: &State| (plan::due_schedules(state, state.now()), state.now());
        let (due, now) = Leader(bare).read(read);
        let complete =
            |fire: &plan::Fire<'_>| with_defaults(&fire.due.definition, &fire.said.params);
        for command in plan::tick_decisions(&due, now, &complete) {
            bare.commit(command);
        }
    }

    /// Applies the leader's next command. Returns `false` if it has none.
    pub(super) fn lead(&mut self, bare: &Bare) -> Verdict<bool> {
        if self.planned.is_empty() {
            self.planned = self.plan(&Leader(bare)).into();
        }
        let Some(command) = self.planned.pop_front() else { return Ok(false) };
        if let Command::StartChild(start) = &command {
            let parent = Leader(bare).run(start.task.run).unwrap();
            let key = (format!("{}.part.eu", parent.run.workflow), day_of(parent.run.logical_time));
            if bare.apply(command.into()).answer.reply.is_ok() {
                self.check_start(&key)?;
            }
        } else {
            bare.apply(command.into());
        }
        self.notice_starts(&Leader(bare))?;
        Ok(true)
    }

    fn plan(&self, leader: &Leader<'_>) -> Vec<Command> {
        let dates = Dates::new(leader);
        let mut commands = leader.read(|it| plan::decisions(it, &BTreeSet::from([self.worker.0])));
        for command in &mut commands {
            if let Command::BeginWait(begin) = command {
                dates.complete_wait(begin).unwrap();
            } else if let Command::StartChild(start) = command
                && let Some(begun) = leader.read(|state| plan::Resumption::find(state, start))
            {
                begun.apply(&mut start.work, leader).unwrap();
            }
        }
        commands.extend(dates.refresh_waits().unwrap());
        let vars = leader.read(|state| state.settings(SettingKind::Variable));
        for due in leader.read(plan::due_triggers) {
            commands.push(quorate_api::spec::fire_trigger(
                leader,
                due,
                RunId(Uuid::now_v7()),
                &vars,
            ));
        }
        let (due, find) = (leader.read(plan::due_backfills), |id| DateSource::run(leader, id));
        commands
            .extend(plan::steps(&due, &|it| with_defaults(it.definition, &it.due.backfill.params)));
        commands.extend(plan::repair_steps(&due, leader, &find, &|step, values| {
            with_defaults(step.definition, &values.params)
        }));
        commands
    }

    fn check_start(&mut self, key: &Key) -> Verdict<()> {
        let missing = self.tables.missing(upstream(key));
        if missing.is_empty() {
            Ok(())
        } else {
            Err(format!("{key:?} started without {missing:?}"))
        }
    }

    fn notice_starts(&mut self, leader: &Leader<'_>) -> Verdict<()> {
        let all = leader.read(|state| {
            let tasks = state.workers()[&self.worker.0].running.iter();
            Vec::from_iter(
                tasks.map(|&id| (id, state.task(id).unwrap().running_attempt().cloned())),
            )
        });
        for (id, attempt) in all {
            let attempt = attempt.unwrap();
            if !self.running.contains_key(&(attempt.token, id)) {
                self.start(leader, id, attempt)?;
            }
        }
        Ok(())
    }

    fn start(&mut self, leader: &Leader<'_>, id: TaskId, attempt: RunningAttempt) -> Verdict<()> {
        let found = leader.run(id.run).unwrap();
        let ArchivedRun { run, definition, .. } = &found;
        let env = attempt.rendered.as_ref().map(|it| it.env.clone()).unwrap_or_default();
        let value = |name: &str| env.get(name).cloned().unwrap_or_default();
        let task = definition.tasks[id.position()].id.as_str().split('.').next().unwrap();
        let table = [run.workflow.as_str(), task, &value("REGION")].join(".");
        let key = (table.trim_end_matches('.').to_owned(), day_of(run.logical_time));
        let is_skip = task == "fetch" && is_skipped(key.1);
        if run.workflow.as_str() == "sales" {
            self.received.insert(id, ["FACTOR", "STAGE", "HOST"].map(value));
            self.check_reuse(leader, &found)?;
        }
        match task {
            "stage" => self.staged = Some(id.run),
            "publish" if run.tasks[definition.position("stage").unwrap()].attempts_begun.0 > 0 => {
                self.seen.insert("staged rows");
                if self.staged != Some(id.run) {
                    return Err(format!("run {} published the rows of another run", id.run));
                }
            }
            _ => {}
        }
        let has_row = !["stage", "publish", "fetch"].contains(&task) && value("TO") != "sandbox";
        // A loop is checked as a whole, when it begins.
        if has_row && run.items().is_none() {
            self.check_start(&key)?;
        }
        let row = has_row.then(|| self.tables.begin(&key)).map(|read| (key, read));
        println!("start {id} {} {} {task} {}", attempt.token, run.workflow, Time(run.logical_time));
        self.running.insert((attempt.token, id), Work { attempt, row, is_skip });
        Ok(())
    }

    /// Every result that a run of `sales` reuses has the values that the run would give its task.
    fn check_reuse(&mut self, leader: &Leader<'_>, found: &ArchivedRun) -> Verdict<()> {
        let owner = found.run.items().and(found.run.parent.as_ref()).map(|it| it.task.run);
        let owner = owner.map_or_else(|| found.clone(), |id| leader.run(id).unwrap());
        let planned_at = if let Trigger::Backfill { backfill, .. } = &owner.run.trigger {
            leader.read(|state| state.backfills()[backfill].created.index)
        } else if matches!(&owner.run.trigger, Trigger::Retry { reason, .. } if reason == "whole") {
            owner.run.created.index
        } else {
            // A user who selects tasks is only warned about the others.
            return Ok(());
        };
        if planned_at.0 < self.changed_at || !self.checked_runs.insert(found.id) {
            return Ok(());
        }
        let [stage, host] = self.settings.clone();
        let wanted = [owner.run.params.value()["factor"].to_string(), stage, host];
        for (at, task) in found.run.tasks.iter().enumerate() {
            let Some(origin) = task.reused_from() else { continue };
            let earlier = leader.run(origin.run).unwrap();
            let task = earlier.definition.position(found.definition.tasks[at].id.as_str()).unwrap();
            let sources = match earlier.run.tasks[task].children.last() {
                Some(child) => vec![TaskId::new(child.run, 0), TaskId::new(child.run, 1)],
                None => vec![TaskId::new(origin.run, task)],
            };
            for got in sources.iter().filter_map(|source| self.received.get(source)) {
                self.seen.insert("reuse");
                if got.iter().zip(&wanted).any(|(got, wanted)| !got.is_empty() && got != wanted) {
                    return Err(format!("run {} reuses {got:?} for {wanted:?}", found.id));
                }
            }
        }
        Ok(())
    }

    /// Ends one of the running attempts. Returns `false` if there is none.
    pub(super) fn finish(&mut self, bare: &Bare, choice: u64, fails: bool) -> bool {
        let at = usize::try_from(choice).unwrap().checked_rem(self.running.len());
        let Some(at) = at else { return false };
        let key = *self.running.keys().nth(at).unwrap();
        let (id, Work { attempt, row, is_skip }) = (key.1, self.running.remove(&key).unwrap());
        let stop = Leader(bare).read(|it| it.task(id).unwrap().running_attempt().unwrap().stop);
        if stop == Some(quorate_model::StopReason::Preempted) {
            self.seen.insert("preemption");
        }
        // An attempt may finish before the request to stop it arrives.
        let outcome = match () {
            () if stop.is_some() && !choice.is_multiple_of(5) => Outcome::Stopped,
            () if is_skip => Outcome::Skipped(99),
            () if fails => Outcome::Exited { code: 1 },
            () => Outcome::Succeeded { outputs: None },
        };
        match (row, &outcome) {
            (Some((key, read)), Outcome::Succeeded { .. }) => self.tables.succeed(&key, &read),
            (Some((key, _)), _) => self.tables.fail(&key),
            (None, _) => {}
        }
        println!("@{} end {id} {outcome:?}", bare.applied() + 1);
        bare.report(self.worker, id, (attempt.attempt, attempt.token.0), outcome);
        true
    }
}
