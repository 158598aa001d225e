//! Deletes namespaces, so that a later one with the same name inherits nothing.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use crate::apply::command::delete_run::{archive_now, archive_timer};
use crate::apply::output::Output;
use crate::format::Feature;
use crate::state::State;
use crate::types::id::{Name, RunId};
use crate::types::namespace::{Audience, Namespace};
use crate::types::namespace_error::NamespaceError;

pub(super) fn delete(
    state: &mut State,
    output: &mut Output,
    name: &Namespace,
) -> Result<(), NamespaceError> {
    if name.is_default() {
        return Err(NamespaceError::Invalid("the namespace default cannot be deleted".to_owned()));
    }
    if let Some(object) = remaining_object(state, name) {
        return Err(NamespaceError::NotEmpty { namespace: name.clone(), object });
    }

    let finished = name.entries(&state.runs_of).flat_map(|(_, runs)| runs);
    for run in finished.copied().collect::<Vec<_>>() {
        archive_now(state, output, run);
    }
    if state.has(Feature::BundleHeirs) {
        super::project_files::pass_on(state, name);
    }
    state.deleted_namespaces.0.insert(name.clone());
    state.namespaces.0.remove(name);
    for record in state.namespaces.0.values_mut() {
        record.grants.retain(|grant| grant.to != *name);
    }
    // A token with no namespace left would apply to `default`.
    state.tokens.retain(|_, it| !(it.namespaces.0.remove(name) && it.namespaces.is_empty()));
    for setting in state.settings.values_mut().flat_map(|all| Arc::make_mut(all).values_mut()) {
        if let Audience::Only(listed) = &mut setting.shared_with.0 {
            listed.remove(name);
        }
    }
    let own = state.backfills.values().filter(|it| it.schedule.workflow.is_in(name));
    for definition in own.filter_map(|it| *it.definition).collect::<Vec<_>>() {
        state.release_definition(definition);
    }
    state.deploys.0.records.retain(|_, it| it.namespace != *name);
    state.deploys.0.drafts.retain(|_, it| !it.staged.contains_key(name));
    state.backfills.retain(|_, backfill| !backfill.schedule.workflow.is_in(name));
    super::wait::on_grants_changed(state, output, name);
    Ok(())
}

// Stored text: part of format 3, do not reword.
fn remaining_object(state: &State, name: &Namespace) -> Option<String> {
    fn first<T>(owner: &Namespace, kind: impl Display, map: &BTreeMap<Name, T>) -> Option<String> {
        owner.entries(map).next().map(|(name, _)| format!("{kind} {}", name.local_str()))
    }
    let mut runs = name.entries(&state.runs_of).flat_map(|(_, runs)| runs);
    let is_open = |run: &&RunId| archive_timer(state, **run).is_none();
    let mut backfills = state.backfills.iter().filter(|(_, it)| it.schedule.workflow.is_in(name));
    let mut reserved =
        state.worker_credentials.iter().filter(|(_, it)| it.namespaces.contains(name));
    first(name, "workflow", &state.workflows)
        .or_else(|| first(name, "pool", &state.pools))
        .or_else(|| state.settings.iter().find_map(|(kind, all)| first(name, kind, all)))
        .or_else(|| Some(format!("backfill {}", backfills.find(|(_, it)| !it.is_finished())?.0)))
        .or_else(|| Some(format!("the unfinished run {}", runs.find(is_open)?)))
        .or_else(|| Some(format!("worker credential {}", reserved.next()?.0)))
}
