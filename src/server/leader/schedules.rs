//! Fires schedules and run triggers when they are due, and advances backfills.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::spec;
use quorate_expression::{RunFacts, Zone};
use quorate_model::command::ResolvedParams;
use quorate_model::plan::{
    Budget, Dates, DueAssets, DueBackfill, DueSchedule, Fire, Step, Variables, due_assets,
    due_backfills, due_schedules, due_triggers, repair_steps, steps, tick_decisions,
};
use quorate_model::workflow::Definition;
use quorate_model::{Command, Json, Name, Request, RunId, SettingKind, Settings, UnixMs};
use quorate_raft::{Node, platform};
use tokio_util::sync::CancellationToken;

use super::{find_run, propose};
use crate::caps::Caps;
use crate::dates::NodeDates;

/// The longest sleep, so that a wall clock correction is noticed.
const SLEEP_MAX: Duration = Duration::from_secs(5);

/// How soon a schedule is planned again after the history could not be read.
const HISTORY_RETRY: Duration = Duration::from_millis(100);

/// Handles due schedules and starts the next runs of backfills, until the term ends.
///
/// This uses the wall clock, which is what users mean. Log time never moves backwards, so a clock
/// that was once wrong can leave it ahead. As with tasks, only one plan is in flight at a time, and
/// apply rejects it if another leader has already decided.
///
/// At the cap on unfinished runs, backfills and triggers wait. A scheduled time is recorded as
/// refused instead, because a late one could be dropped without a reason by its catch-up policy.
pub(super) async fn run(node: Node, caps: Arc<Caps>, term: u64, stop: CancellationToken) {
    let mut applied = node.applied();
    node.compare_clocks().await;
    loop {
        applied.borrow_and_update();
        let now = node.wall_time();
        // Read under the lock, and plan after releasing it.
        let (mut schedules, mut backfills, mut due, vars, next) = node.with_state(|state| {
            let vars = state.settings(SettingKind::Variable);
            let (schedules, backfills) = (due_schedules(state, now), due_backfills(state));
            (schedules, backfills, due_triggers(state), vars, state.next_schedule())
        });
        let mut assets = node.with_state(due_assets);
        let has_work =
            !(schedules.is_empty() && backfills.is_empty() && due.is_empty() && assets.is_empty());
        let room = if has_work { node.with_state(|state| caps.room(state)) } else { u64::MAX };
        let refusal = (room == 0).then(|| caps.run_refusal());
        if refusal.is_some() {
            backfills.clear();
            due.clear();
            assets.clear();
        }
        let is_idle =
            schedules.is_empty() && backfills.is_empty() && due.is_empty() && assets.is_empty();
        let planner = node.clone();
        let plan = move || {
            schedules.retain_mut(|due| !due.may_be_overtaken(now) || skip_done(&planner, due, now));
            schedules.retain_mut(|due| !due.follows_change() || follow_change(&planner, due));
            let mut commands = tick_decisions(&schedules, now, &|fire| match &refusal {
                Some(reason) => Err(reason.clone()),
                None => complete(&fire.into(), &vars),
            });
            // Drop these references early: apply must copy a shared schedule to modify it.
            drop(schedules);
            let budget = Budget::new();
            let due = due.into_iter().take_while(|_| budget.has_fuel());
            let history = planner.history();
            let fire = |due| {
                let run = RunId(uuid::Uuid::now_v7());
                let fired = quorate_api::spec::fire_trigger(&NodeDates(&planner), due, run, &vars);
                crate::safeguard::refuse_unsafe(&planner, fired)
            };
            commands.extend(due.map_while(|due| history.decide(|| fire(due))));
            commands.extend(assets.iter().map(|due| consume(due, &vars)));
            commands.extend(steps(&backfills, &|step| complete(&step.into(), &vars)));
            let repairs = history.decide(|| advance_repairs(&planner, &backfills, &vars));
            commands.extend(repairs.unwrap_or_default());
            commands
        };
        let mut commands =
            if is_idle { plan() } else { platform::blocking(plan).await.unwrap_or_default() };
        if room > 0 {
            // Each command starts at most one run. The next pass plans the rest again.
            commands.truncate(usize::try_from(room).unwrap_or(usize::MAX));
        }
        if commands.is_empty() {
            let wait = next.map_or(SLEEP_MAX, |due| Duration::from_millis(due.since(now).0));
            // A schedule that is due has no command while it waits for the history.
            let wait = if wait.is_zero() { HISTORY_RETRY } else { wait };
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(wait.min(SLEEP_MAX)) => {}
                changed = applied.changed() => if changed.is_err() { return },
            }
            continue;
        }
        let requests: Vec<Request> = commands.into_iter().map(Request::from).collect();
        propose(&node, term, &requests).await;
        if stop.is_cancelled() {
            return;
        }
    }
}

/// Returns whether the history could be read.
fn skip_done(node: &Node, due: &mut DueSchedule, now: UnixMs) -> bool {
    let source = NodeDates(node);
    let read = node.history().decide(|| due.skip_done(&Dates::new(&source), now));
    matches!(read, Some(Ok(())))
}

/// Returns whether the history could be read.
fn follow_change(node: &Node, due: &mut DueSchedule) -> bool {
    let source = NodeDates(node);
    matches!(node.history().decide(|| due.follow_change(&Dates::new(&source))), Some(Ok(())))
}

fn consume(due: &DueAssets, vars: &Settings) -> Command {
    let (workflow, definition) = (&due.id.workflow, &*due.definition);
    let (run, trigger) = (RunId(uuid::Uuid::now_v7()), "event");
    Command::ConsumeAssets(due.command(run, |given, at| {
        complete(
            &Start { workflow, definition, given, vars: None, run, trigger, at, since: at },
            vars,
        )
    }))
}

fn advance_repairs(node: &Node, due: &[DueBackfill], vars: &Settings) -> Vec<Command> {
    let find = |run| find_run(node, run).map_err(|error| error.to_string());
    repair_steps(due, &NodeDates(node), &find, &|step, values| {
        complete(&Start { given: &values.params, vars: Some(&values.vars), ..step.into() }, vars)
    })
}

/// A run to start.
#[derive(Debug)]
struct Start<'a> {
    workflow: &'a Name,
    definition: &'a Definition,
    given: &'a Json,
    vars: Option<&'a BTreeMap<Name, Json>>,
    run: RunId,
    trigger: &'static str,
    at: UnixMs,
    since: UnixMs,
}

impl<'a> From<&'a Fire<'a>> for Start<'a> {
    fn from(fire: &'a Fire<'a>) -> Self {
        Self {
            workflow: &fire.due.id.workflow,
            definition: &fire.due.definition,
            given: &fire.said.params,
            vars: None,
            run: fire.run,
            trigger: "schedule",
            at: fire.at,
            since: fire.since,
        }
    }
}

impl<'a> From<&'a Step<'a>> for Start<'a> {
    fn from(step: &'a Step<'a>) -> Self {
        Self {
            workflow: &step.due.backfill.schedule.workflow,
            definition: step.definition,
            given: &step.due.backfill.params,
            vars: Some(&step.due.backfill.vars),
            run: step.run,
            trigger: "backfill",
            at: step.instant.at,
            since: step.instant.since,
        }
    }
}

/// Resolves a run's parameters and concurrency key.
fn complete(start: &Start<'_>, global_vars: &Settings) -> Result<ResolvedParams, String> {
    let Start { workflow, definition, given, vars, run, trigger, at, since } = start;
    let facts = RunFacts {
        id: run.to_string(),
        trigger: (*trigger).to_owned(),
        logical_time_ms: at.0,
        data_since_ms: since.0,
        zone: definition.timezone.as_deref().and_then(Zone::named).unwrap_or_default(),
    };
    let given = given.value().as_object().cloned().unwrap_or_default();
    let none = BTreeMap::new();
    let vars = Variables::new(Arc::clone(global_vars), definition, vars.unwrap_or(&none));
    let resolved = spec::given_to_run(workflow, definition, &given, &facts, vars);
    resolved.map_err(spec::one_line)
}
