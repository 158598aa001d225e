//! Plans the next runs of backfills, and finds downstream workflows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{BYTES_PER_PASS, Budget, take_up_to};
use crate::apply::command::{AdvanceBackfill, Command, ResolvedParams};
use crate::format::Since;
use crate::state::State;
use crate::types::backfill::{Backfill, BackfillTime};
use crate::types::id::{BackfillId, Name, RunId};
use crate::types::workflow::{Definition, Wait};

/// The most runs started per pass.
const STEPS_MAX: usize = 100;

/// A backfill that can start another run, with the data needed to plan it.
#[derive(Clone, Debug)]
pub struct DueBackfill {
    /// The backfill's id.
    pub id: BackfillId,
    /// Its current state.
    pub backfill: Arc<Backfill>,
    /// The definition that its runs execute. `None` if that version is no longer kept.
    pub definition: Option<Arc<Definition>>,
}

/// A run that a backfill will start, before its parameters are resolved.
#[derive(Clone, Copy, Debug)]
pub struct Step<'a> {
    /// The backfill.
    pub due: &'a DueBackfill,
    /// The definition to execute.
    pub definition: &'a Definition,
    /// The id of the run.
    pub run: RunId,
    /// The scheduled time to run for.
    pub instant: BackfillTime,
}

/// The workflows that wait for runs of `of`, directly or transitively. They are in topological
/// order, except within cycles.
#[must_use]
pub fn dependent_workflows(state: &State, of: &Name) -> Vec<Name> {
    let awaited = state.workflows().iter().map(|(name, found)| {
        let tasks = &state.definition(found.latest().1.definition).tasks;
        let waits = tasks.iter().filter_map(|task| task.action.wait());
        let others = waits.flat_map(Wait::dependencies).map(|found| &found.workflow);
        let others = others.chain(tasks.iter().flat_map(|it| it.linked_reads()).map(|it| it.0));
        (name, others.filter(|other| *other != name).collect())
    });
    let awaited: BTreeMap<&Name, BTreeSet<&Name>> = awaited.collect();
    let mut open = BTreeSet::from([of]);
    loop {
        let waits = awaited.iter().filter(|(_, others)| !others.is_disjoint(&open));
        let more: Vec<&Name> = waits.map(|(&name, _)| name).filter(|n| !open.contains(n)).collect();
        if more.is_empty() {
            break;
        }
        open.extend(more);
    }
    open.remove(of);
    let mut ordered = Vec::new();
    while let Some(&first) = open.first() {
        let next = open.iter().copied().find(|name| awaited[name].is_disjoint(&open));
        let next = next.unwrap_or(first);
        open.remove(next);
        ordered.push(next.clone());
    }
    ordered
}

/// The backfills that can start another run.
#[must_use]
pub fn due_backfills(state: &State) -> Vec<DueBackfill> {
    let due = state.due_backfills.iter().filter_map(|&id| {
        let backfill = Arc::clone(state.backfills().get(&id)?);
        let definition = state.backfill_definition(&backfill);
        Some(DueBackfill { id, backfill, definition })
    });
    due.collect()
}

/// The commands that advance the `due` backfills, except repairs. `complete` resolves a run's
/// parameters, or returns why the run cannot start.
#[must_use]
pub fn steps(
    due: &[DueBackfill],
    complete: &dyn Fn(&Step<'_>) -> Result<ResolvedParams, String>,
) -> Vec<Command> {
    let budget = &Budget::new();
    let steps = due.iter().filter(|one| one.backfill.repair.is_none()).flat_map(|one| {
        let Backfill { begun, parallel, live, instants, .. } = &*one.backfill;
        let room = (*parallel as usize).saturating_sub(live.len());
        let next = (*begun..).zip(instants.iter().skip(*begun as usize)).take(room);
        next.take_while(|_| budget.has_fuel()).map(move |(position, &instant)| {
            let run = one.backfill.run(one.id, position);
            let gone = || format!("version {} is no longer kept", one.backfill.version);
            let definition = one.definition.as_deref().ok_or_else(gone);
            let given = definition.and_then(|stored| {
                let in_zone = stored.in_zone(one.backfill.runs.timezone(instant.at));
                complete(&Step {
                    due: one,
                    definition: in_zone.as_ref().unwrap_or(stored),
                    run,
                    instant,
                })
            });
            AdvanceBackfill { backfill: one.id, position, given, repair: Since(None) }
        })
    });
    let bytes = |step: &AdvanceBackfill| step.given.as_ref().map_or(0, ResolvedParams::bytes);
    take_up_to(steps.take(STEPS_MAX), BYTES_PER_PASS, bytes).map(Command::AdvanceBackfill).collect()
}
