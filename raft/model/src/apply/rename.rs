//! Renames workflows in the live state. The history keeps its names; see [`Renames`].

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;

use crate::apply::output::Output;
use crate::apply::{version, wait};
use crate::state::State;
use crate::state::wait_index::WaitIndex;
use crate::types::gate::GateStatus;
use crate::types::id::{Name, RunId};
use crate::types::namespace_error::NamespaceError;
use crate::types::namespace_record::NamespaceGrant;
use crate::types::renames::Renames;
use crate::types::run::Run;
use crate::types::schedule::ScheduleId;
use crate::types::token::WorkflowPattern;
use crate::types::workflow::Definition;

/// Refuses to store a definition beside the workflow that it continues.
pub(super) fn check_name(
    state: &State,
    name: &Name,
    new: &Definition,
) -> Result<(), NamespaceError> {
    let current = state.renames.current(name);
    let old =
        new.renamed_from.as_ref().filter(|it| *it != name && state.workflows.contains_key(*it));
    let mut ids = state.renames.tasks.get(name).into_iter().flatten();
    let has_task = |id: &Name| new.tasks.iter().any(|task| task.id == *id);
    if let Some((former, now)) = ids.find(|(former, now)| has_task(former) && has_task(now)) {
        return Err(NamespaceError::Invalid(format!(
            "task {now} of {name} has results under its former id {former}; give the new task another id"
        )));
    }
    let message = match old {
        _ if current != name => format!(
            "workflow {name} was renamed to {current}; use that name, or add `renamed_from: {}` to \
             rename it back",
            current.local_str()
        ),
        Some(old) if state.workflows.contains_key(name) => format!(
            "cannot rename {old} to {name}, because both exist; first delete {name}, whose runs \
             are kept"
        ),
        Some(old) => format!("this file renames {old} to {name}; deploy it with `quorate apply`"),
        None => return Ok(()),
    };
    Err(NamespaceError::Invalid(message))
}

/// Records a rename, and extends what was given to the old name. Call [`move_all`] after the last.
pub(super) fn record(state: &mut State, from: &Name, to: &Name) -> Result<(), NamespaceError> {
    let obstacle = if !to.is_in(&from.namespace()) {
        Some("a workflow cannot leave its namespace".to_owned())
    } else if !state.workflows.contains_key(from) || state.renames.current(from) != from {
        Some("another file renames it too".to_owned())
    } else if state.workflows.contains_key(to) || ![to, from].contains(&state.renames.current(to)) {
        Some("another workflow has that name, or had it".to_owned())
    } else {
        let mut runs = state.runs_of(to.as_str()).filter(|(_, run)| !run.has_ended());
        runs.next().map(|(run, _)| format!("run {run} has that name; wait for it, or cancel it"))
    };
    if let Some(obstacle) = obstacle {
        return Err(NamespaceError::Invalid(format!("cannot rename {from} to {to}: {obstacle}")));
    }
    // A deleted workflow may have had that name.
    state.progress.0.remove(to);
    let names = &mut Arc::make_mut(&mut state.renames.0).workflows;
    names.remove(to);
    names.values_mut().filter(|it| *it == from).for_each(|it| it.clone_from(to));
    names.insert(from.clone(), to.clone());
    if let Some(found) = state.workflows.get_mut(from) {
        found.first_name.0.get_or_insert_with(|| from.clone());
    }

    let Ok(pattern) = to.as_str().parse::<WorkflowPattern>() else { return Ok(()) };
    let is_lost = |it: &WorkflowPattern| it.covers(from) && !it.covers(to);
    if let Some(record) = state.namespaces.0.get_mut(from.namespace_str()) {
        let lost = record.grants.iter().filter(|it| is_lost(&it.workflows));
        let moved = lost.map(|it| NamespaceGrant { workflows: pattern.clone(), ..it.clone() });
        let moved: Vec<_> = moved.collect();
        record.grants.retain(|it| it.workflows.to_string() != from.as_str());
        record.grants.extend(moved);
    }
    for all in state.settings.values_mut() {
        let lost = all.iter().filter(|(_, it)| it.is_available_to(from) && !it.is_available_to(to));
        for name in lost.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            let Some(setting) = Arc::make_mut(all).get_mut(&name) else { continue };
            setting.workflows.0.retain(|it| it.to_string() != from.as_str());
            setting.workflows.0.push(pattern.clone());
        }
    }
    Ok(())
}

fn rekey<K: Ord, V>(map: &mut BTreeMap<K, V>, update: impl Fn(&mut K)) {
    for (mut key, value) in take(map) {
        update(&mut key);
        map.insert(key, value);
    }
}

fn refile<T: Ord>(set: &mut BTreeSet<T>, update: impl Fn(&mut T)) {
    for mut item in take(set) {
        update(&mut item);
        set.insert(item);
    }
}

/// Like [`rekey`], for an index that may have entries under the new name.
fn merge<T: Ord>(index: &mut BTreeMap<Name, BTreeSet<T>>, renames: &Renames) {
    for (former, current) in renames.all() {
        if let Some(entries) = index.remove(former) {
            index.entry(current.clone()).or_default().extend(entries);
        }
    }
}

/// Replaces the former names everywhere but in the latest versions, which need [`restate_all`].
pub(super) fn move_all(state: &mut State, output: &mut Output) {
    let renames = Arc::clone(&state.renames);
    let name = |it: &mut Name| renames.update(it);
    let schedule = |it: &mut ScheduleId| renames.update(&mut it.workflow);
    rekey(&mut Arc::make_mut(&mut state.renames.0).tasks, name);
    rekey(&mut state.workflows, name);
    rekey(&mut state.packed.0, name);
    state.packing_backlog.0.iter_mut().for_each(name);
    rekey(&mut state.removed_schedules.0, name);
    rekey(&mut state.progress.0, name);
    rekey(&mut state.watchlist.0.workflows, name);
    rekey(&mut state.asset_queues.0, schedule);
    refile(&mut state.due_schedules, |(_, id)| schedule(id));
    refile(&mut state.file_triggers, |(workflow, _)| name(workflow));
    refile(&mut state.due_triggers, |(_, (workflow, _))| name(workflow));
    state.run_triggers.values_mut().for_each(|all| refile(all, |(workflow, _)| name(workflow)));
    for backfill in state.backfills.values_mut() {
        schedule(&mut Arc::make_mut(backfill).schedule);
    }
    state.rename_recoveries();

    for id in state.runs.keys().copied().collect::<Vec<_>>() {
        follow_live_run(state, id);
    }
    merge(&mut state.runs_of, &renames);
    merge(&mut state.waiters, &renames);
    merge(&mut state.gates.0.readers, &renames);
    rekey(&mut state.groups.by_name, |(workflow, _)| name(workflow));
    rekey(&mut state.writers.0, |(workflow, ..)| name(workflow));
    rekey(&mut state.turns.0.lines, |(workflow, _)| name(workflow));
    refile(&mut state.turns.0.stalled, |(workflow, _)| name(workflow));
    refile(&mut output.changed_lines, |(workflow, _)| name(workflow));
    refile(&mut output.changed_groups, |(workflow, _)| name(workflow));
    state.limit_index.0.follow(&renames);
    state.wait_index.0 = WaitIndex::of(state);
    state.note_due_dates_changed();
    wait::on_schedules_changed(state);
}

/// Gives each workflow that names a renamed one a version with the new name.
pub(super) fn restate_all(state: &mut State, output: &mut Output) {
    for name in state.workflows.keys().cloned().collect::<Vec<_>>() {
        let latest = state.workflows[&name].latest().1.clone();
        let Some(followed) = state.renames.follow(&name, state.definition(latest.definition))
        else {
            continue;
        };
        version::put(state, output, &name, followed);
        version::describe(state, output, &name, latest.commit.0, Vec::new());
    }
}

/// Gives a live run the current names. The caller keeps the indexes in step.
pub(super) fn follow_live_run(state: &mut State, id: RunId) {
    let mut run = Run::clone(&state.runs[&id]);
    follow_run(state, &mut run);
    if run != *state.runs[&id] {
        state.runs.insert(id, Arc::new(run));
    }
}

/// Gives a run that holds its definition the current names.
pub(super) fn follow_run(state: &mut State, run: &mut Run) {
    let renames = Arc::clone(&state.renames);
    renames.update(&mut run.workflow);
    if let Some(followed) = renames.follow(&run.workflow, state.definition(run.definition)) {
        let before = std::mem::replace(&mut run.definition, followed.id());
        state.hold_definition(run.definition, || followed);
        state.release_definition(before);
    }
    if let Some(gate) = &mut run.gate.0 {
        refile(&mut gate.watched, |dates| renames.update(&mut dates.workflow));
        if let GateStatus::Closed(gap) = &mut gate.status {
            renames.update(&mut gap.workflow);
        }
    }
}

impl State {
    /// Call this after a workflow got a new version, or was deleted.
    pub(crate) fn sync_renames(&mut self, workflow: &Name) {
        let latest = self.latest_definition(workflow).map(|it| it.task_aliases.0.clone());
        if latest.is_none() && self.renames.names_of(workflow).count() > 1 {
            Arc::make_mut(&mut self.renames.0).workflows.retain(|_, current| current != workflow);
        }
        let aliases = latest.filter(|it| !it.is_empty());
        if aliases.as_ref() == self.renames.tasks.get(workflow) {
            return;
        }
        let tasks = &mut Arc::make_mut(&mut self.renames.0).tasks;
        match aliases {
            Some(aliases) => tasks.insert(workflow.clone(), aliases),
            None => tasks.remove(workflow),
        };
        for id in self.runs_of.get(workflow).cloned().unwrap_or_default() {
            follow_live_run(self, id);
        }
    }
}
