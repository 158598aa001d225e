//! Makes the changes of a draft, and records them so that they can be undone.
//!
//! A rejection leaves some changes made. The caller then returns to its copy of the state.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use crate::apply::command::{
    ChangeNamespace, Command, DeletePool, DeleteSetting, DeleteWorkflow, NamespaceChange,
    PutSetting, SetPool,
};
use crate::apply::output::Output;
use crate::apply::{rename, version};
use crate::format::Since;
use crate::state::State;
use crate::state::deploy::{ChangedSetting, ChangedWorkflow, DeployRecord, Shelved, Staged};
use crate::types::audit::AuditAction;
use crate::types::deploy::{
    Content, Declared, DeployCause, Provenance, SettingKey, Withdrawal, WorkflowChange,
};
use crate::types::effect::Event;
use crate::types::id::{DeployId, Name};
use crate::types::namespace::Namespace;
use crate::types::namespace_error::NamespaceError;
use crate::types::rejection::Rejection;
use crate::types::schedule::RemovedSchedule;
use crate::types::version_tag::VersionTag;
use crate::types::workflow::{DefinitionId, Workflow};

/// The most deploys that a namespace keeps.
const DEPLOYS_KEPT_MAX: usize = 1_000;

/// The most changes that those deploys keep in all. The newest deploy always stays.
const CHANGES_KEPT_MAX: usize = 100_000;

/// The most withdrawals that a workflow keeps.
const WITHDRAWALS_KEPT_MAX: usize = 1_000;

fn invalid<T>(message: String) -> Result<T, Rejection> {
    Err(NamespaceError::Invalid(message).into())
}

pub(super) fn check_expected(
    state: &State,
    name: &Name,
    expected: VersionTag,
) -> Result<(), Rejection> {
    let found = state.workflows.get(name).map(Workflow::tag);
    VersionTag::mismatch(Some(expected), found).map_or(Ok(()), |(expected, current)| {
        Err(Rejection::VersionMismatch { workflow: name.clone(), expected, current })
    })
}

pub(super) fn commit(state: &mut State, output: &mut Output, id: Uuid) -> Result<(), Rejection> {
    let draft = Arc::unwrap_or_clone(state.deploys.0.drafts.remove(&id).unwrap_or_default());
    let (mut has_renames, mut deleted) = (false, BTreeSet::new());
    for (change, cause) in draft
        .staged
        .values()
        .flat_map(|it| it.workflows.values().map(|one| (&one.0, it.head.cause)))
    {
        check_expected(state, change.stored_name(), change.expected)?;
        if let Some(from) = &change.renamed_from {
            rename::record(state, from, &change.name)?;
            output
                .actions
                .push(AuditAction::new("rename", "workflow", from).of(Some(&change.name)));
            has_renames = true;
        }
        if change.content == Content::Reinstated {
            // It brings back its former names, and may use those of others.
            reinstate(state, output, &change.name, cause)?;
            has_renames = true;
        }
        deleted.extend((change.content == Content::Deleted).then(|| change.name.clone()));
    }
    if has_renames {
        rename::move_all(state, output);
    }
    for (namespace, staged) in draft.staged {
        commit_in(state, output, (id, namespace), staged)?;
    }
    if has_renames {
        rename::restate_all(state, output);
    }
    check_unneeded(state, &deleted)?;
    state.pack_backlog();
    // Each change has announced itself. The events that were seen must keep their positions.
    let mut unseen = output.events.split_off(output.events_seen);
    unseen.dedup();
    output.events.append(&mut unseen);
    Ok(())
}

fn commit_in(
    state: &mut State,
    output: &mut Output,
    (draft, namespace): (Uuid, Namespace),
    Staged { head, workflows, settings, withdrawals }: Staged,
) -> Result<(), Rejection> {
    let undone = match head.cause {
        DeployCause::Rollback(id) => Some(check_undone(state, id, &namespace)?),
        DeployCause::Apply | DeployCause::Restore => None,
    };
    let mut changed = Vec::new();
    for (change, id) in workflows.into_values() {
        let name = change.name.clone();
        changed.extend(change_workflow(state, output, change, id)?);
        if head.cause != DeployCause::Apply {
            vindicate_latest(state, &name);
        }
    }
    // A setting can be deleted only after the workflows that use it have changed.
    let mut declared = Vec::new();
    for (key, after) in settings {
        let before = state.declared(&namespace, &key);
        change_setting(state, output, (&namespace, &key), (before.as_ref(), after.as_ref()))?;
        let after = state.declared(&namespace, &key);
        declared.extend((before != after).then_some(ChangedSetting { key, before, after }));
    }
    if changed.is_empty() && declared.is_empty() {
        return Ok(());
    }
    let (id, created) = (DeployId(state.deploys.last.0.saturating_add(1)), state.stamp());
    if let Some(undone) = undone {
        mark_undone(state, undone, id);
    }
    for (name, withdrawal) in withdrawals {
        let name = state.renames.current(&name).clone();
        let Some(all) = state.workflows.get_mut(&name).map(|it| &mut it.withdrawals.0) else {
            continue;
        };
        all.drain(..(all.len() + 1).saturating_sub(WITHDRAWALS_KEPT_MAX));
        all.push(Withdrawal { until: created.index, ..withdrawal });
    }
    let (workflows, settings) = (changed, declared);
    let record =
        DeployRecord { draft, namespace, head, created, workflows, settings, undone_by: None };
    store(state, id, record);
    output.events.push(Event::Workflows);
    Ok(())
}

fn store(state: &mut State, id: DeployId, record: DeployRecord) {
    let (deploys, namespace) = (&mut state.deploys.0, record.namespace.clone());
    deploys.last = id;
    deploys.records.insert(id, Arc::new(record));
    let (mut count, mut changes) = (0, 0);
    let own = deploys.records.iter().rev().filter(|(_, it)| it.namespace == namespace);
    let oldest = own.take_while(|(_, it)| {
        (count, changes) = (count + 1, changes + it.workflows.len() + it.settings.len());
        count == 1 || count <= DEPLOYS_KEPT_MAX && changes <= CHANGES_KEPT_MAX
    });
    let oldest = oldest.last().map_or(id, |(&id, _)| id);
    deploys.records.retain(|&id, it| id >= oldest || it.namespace != namespace);
}

/// Checks that the settings of a deploy are as it left them. Its workflows have expected versions.
fn check_undone(state: &State, id: DeployId, namespace: &Namespace) -> Result<DeployId, Rejection> {
    let found = state.deploys.records.get(&id).filter(|it| it.namespace == *namespace);
    let Some(found) = found.filter(|it| it.undone_by.is_none()) else {
        return invalid(format!("deploy {id} has been undone, or is no longer kept"));
    };
    match found.settings.iter().find(|it| state.declared(namespace, &it.key) != it.after) {
        Some(changed) => invalid(format!("{} has changed since deploy {id}", changed.key)),
        None => Ok(id),
    }
}

/// Undoing a deploy also undoes its withdrawals, and its own rollback of another deploy.
fn mark_undone(state: &mut State, undone: DeployId, by: DeployId) {
    let records = &mut state.deploys.0.records;
    let Some(record) = records.get_mut(&undone).map(Arc::make_mut) else { return };
    record.undone_by = Some(by);
    let (cause, index, namespace) =
        (record.head.cause, record.created.index, record.namespace.clone());
    if let DeployCause::Rollback(first) = cause
        && let Some(first) = records.get_mut(&first)
    {
        Arc::make_mut(first).undone_by = None;
    }
    for (_, workflow) in state.workflows.iter_mut().filter(|(name, _)| name.is_in(&namespace)) {
        workflow.withdrawals.0.retain(|it| it.until != index);
    }
}

/// A user who returns to a version says that its results are good, even if they were withdrawn.
fn vindicate_latest(state: &mut State, name: &Name) {
    let Some(found) = state.workflows.get_mut(name) else { return };
    let (latest, versions) = (found.latest().1.definition, &found.versions);
    for withdrawn in found.withdrawals.0.iter_mut().flat_map(|it| &mut it.versions) {
        withdrawn.retain(|number| versions.get(number).is_none_or(|it| it.definition != latest));
    }
}

/// Applies a command as a part of the deploy, with its own audit record.
fn execute(state: &mut State, output: &mut Output, command: Command) -> Result<(), Rejection> {
    let action = command.audit_action(state);
    let is_changed = command.apply(state, output)?.changed();
    output.actions.extend(action.filter(|_| is_changed));
    Ok(())
}

fn change_setting(
    state: &mut State,
    output: &mut Output,
    (namespace, key): (&Namespace, &SettingKey),
    (before, after): (Option<&Declared>, Option<&Declared>),
) -> Result<(), Rejection> {
    let expected = None;
    let command = match (key.clone(), after.cloned()) {
        // An equal value may still bring today's rules for its expressions.
        (SettingKey::Setting(kind, name), Some(Declared::Setting(value)))
            if value.kind() == kind =>
        {
            Command::PutSetting(PutSetting {
                name,
                value: *value,
                expected,
                workflows: Since(None),
            })
        }
        _ if before == after => return Ok(()),
        (SettingKey::Setting(kind, name), None) => {
            Command::DeleteSetting(DeleteSetting { kind, name, expected })
        }
        (SettingKey::Pool(name), Some(Declared::Pool(slots))) => {
            Command::SetPool(SetPool { name, slots, expected })
        }
        // Live runs may still need the pool.
        (SettingKey::Pool(name), None) if state.is_pool_needed(&name) => return Ok(()),
        (SettingKey::Pool(name), None) => Command::DeletePool(DeletePool { name, expected }),
        (SettingKey::Schedules, Some(Declared::Schedules(on))) => {
            let change = NamespaceChange::SwitchSchedules(on);
            Command::ChangeNamespace(ChangeNamespace { name: namespace.clone(), change })
        }
        (key, _) => return invalid(format!("the value does not fit {key}")),
    };
    execute(state, output, command)
}

/// Makes one change. The workflow already has its new name.
fn change_workflow(
    state: &mut State,
    output: &mut Output,
    change: WorkflowChange,
    id: Option<DefinitionId>,
) -> Result<Option<ChangedWorkflow>, Rejection> {
    let WorkflowChange { name, renamed_from, expected, content, commit, edits, provenance } =
        change;
    let latest = state.workflows.get(&name).map(|it| it.latest().1.definition);
    let mut deleted = None;
    match (content, latest.zip(id)) {
        (Content::Whole(definition), _) => {
            let followed = state.renames.follow(&name, &definition);
            let id = id.filter(|_| followed.is_none());
            let definition = followed.unwrap_or_else(|| Arc::unwrap_or_clone(definition));
            version::check(state, &name, &definition)?;
            let id = id.unwrap_or_else(|| definition.id());
            version::put_unpacked(state, output, &name, id, definition);
            state.packing_backlog.0.push(name.clone());
        }
        (Content::Bundle(bundle), _) if !state.bundles.contains_key(&bundle) => {
            return Err(Rejection::NoSuchBundle { bundle });
        }
        (Content::Bundle(bundle), Some((latest, id))) if latest != id => {
            state.unregister_triggers(&name);
            let definition = state.take_latest_with_bundle(&name, latest, bundle);
            version::add_version(state, output, &name, id, definition);
        }
        (Content::Deleted, _) => {
            deleted = shelve(state, &name).map(Arc::new);
            let delete = DeleteWorkflow { name: name.clone(), expected: None };
            execute(state, output, Command::DeleteWorkflow(delete))?;
        }
        (Content::Same | Content::Bundle(_) | Content::Reinstated, _) => {}
    }
    version::describe(state, output, &name, commit, edits);
    let mut taken_from = None;
    let after = state.workflows.get_mut(&name).map(|found| {
        let is_taken = |old: &Provenance| {
            old.project.is_some()
                && provenance.as_ref().is_some_and(|new| new.project != old.project)
        };
        taken_from = found.provenance.0.clone().filter(is_taken);
        found.provenance.0 = provenance.or_else(|| found.provenance.0.take());
        found.tag()
    });
    let before = Some(expected.version).filter(|&number| number > 0);
    if before == after.map(|it| it.version) && renamed_from.is_none() && taken_from.is_none() {
        return Ok(None);
    }
    output
        .actions
        .extend(after.map(|_| AuditAction::new("put", "workflow", &name).of(Some(&name))));
    Ok(Some(ChangedWorkflow { name, renamed_from, taken_from, before, after, deleted }))
}

fn shelve(state: &mut State, name: &Name) -> Option<Shelved> {
    state.pack_versions(name);
    Some(Shelved {
        workflow: state.workflows.get(name)?.clone(),
        definition: Arc::clone(state.latest_definition(name)?),
        packed: state.packed.get(name).cloned(),
        names: state.renames.names_of(name).cloned().collect(),
    })
}

/// Brings back a workflow with its versions and pauses. The times in between are missing dates.
fn reinstate(
    state: &mut State,
    output: &mut Output,
    name: &Name,
    cause: DeployCause,
) -> Result<(), Rejection> {
    let undone =
        if let DeployCause::Rollback(id) = cause { state.deploys().get(&id) } else { None };
    let changes = undone.into_iter().flat_map(|it| &it.workflows);
    let shelved = changes.filter(|it| it.name == *name).find_map(|it| it.deleted.clone());
    let Some(Shelved { mut workflow, definition, packed, names }) =
        shelved.map(Arc::unwrap_or_clone)
    else {
        return invalid(format!("the deploy did not delete {name}"));
    };
    let is_taken = |it: &&Name| {
        let has_runs = *it != name && state.runs_of.contains_key(*it);
        state.workflows.contains_key(*it) || state.renames.current(it) != *it || has_runs
    };
    if let Some(taken) = names.iter().find(is_taken) {
        return invalid(format!("cannot bring back {name}, because the name {taken} is in use"));
    }
    version::check(
        state,
        name,
        &state.renames.follow(name, &definition).unwrap_or_else(|| (*definition).clone()),
    )?;
    let former = names.into_iter().skip(1).map(|it| (it, name.clone()));
    Arc::make_mut(&mut state.renames.0).workflows.extend(former);
    let schedules = std::mem::take(&mut workflow.schedules).into_iter();
    let schedules = schedules.map(|(name, schedule)| RemovedSchedule { name, schedule });
    state.removed_schedules.0.insert(name.clone(), schedules.collect());
    let triggers = workflow.triggers.clone();
    state.hold_definition(workflow.latest().1.definition, || Arc::unwrap_or_clone(definition));
    state.workflows.insert(name.clone(), workflow);
    state.packed.0.extend(packed.map(|it| (name.clone(), it)));
    let bundles = state.version_outlines(name).map(|it| it.bundle);
    let kept: Vec<_> =
        bundles.take_while(|it| it.is_none_or(|id| state.bundles.contains_key(&id))).collect();
    state.trim_versions(name, kept.len());
    kept.into_iter().for_each(|bundle| state.touch_bundle(bundle));
    version::activate(state, output, name);
    // The files that have arrived in between still start runs, as after an outage.
    state.workflows.entry(name.clone()).and_modify(|it| it.triggers = triggers);
    Ok(())
}

/// Refuses to delete a workflow that a remaining one needs.
fn check_unneeded(state: &State, deleted: &BTreeSet<Name>) -> Result<(), Rejection> {
    let names = state.workflows.keys().filter(|_| !deleted.is_empty());
    for (user, definition) in names.filter_map(|it| Some((it, state.latest_definition(it)?))) {
        if let Some(used) = definition.named_workflows().find(|it| deleted.contains(*it)) {
            let is_own = used.is_in(&definition.namespace);
            let user = if is_own { user.as_str() } else { "a workflow of another namespace" };
            return invalid(format!("cannot delete {used}, because {user} needs it"));
        }
    }
    Ok(())
}

impl State {
    fn is_pool_needed(&self, pool: &Name) -> bool {
        let live = self.runs.values().filter(|run| !run.has_ended());
        let tasks = live.flat_map(|run| &self.definition(run.definition).tasks);
        tasks.flat_map(|task| &task.demand.pool).any(|share| share.name == *pool)
    }
}
