//! Frees the project files of a namespace, or passes them on to another.

use std::collections::BTreeMap;

use crate::state::State;
use crate::types::id::{Name, UnixMs};
use crate::types::namespace::Namespace;
use crate::types::workflow::Action;

/// Removes the bundles of a namespace that nothing has used since a time. With `old_versions`, it
/// first deletes those versions, and then keeps only the unused bundles that are fresh uploads.
pub(super) fn collect(state: &mut State, name: &Namespace, since: UnixMs, old_versions: bool) {
    if old_versions {
        delete_old_versions(state, name);
    }
    let owner = state.namespace(name.as_str()).map(|record| record.created.index);
    let in_use = state.bundles_in_use();
    state.bundles.0.retain(|id, bundle| {
        let is_old = bundle.touched_at() <= since || (old_versions && bundle.last_used.is_some());
        Some(*bundle.uploader) != owner || in_use.contains(id) || !is_old
    });
}

/// Keeps the latest version of each workflow, and all from the oldest that a call names.
fn delete_old_versions(state: &mut State, name: &Namespace) {
    let mut first_kept: BTreeMap<Name, u32> =
        name.entries(&state.workflows).map(|(name, it)| (name.clone(), it.latest().0)).collect();
    let latest = state.workflows.values().map(|it| state.definition(it.latest().1.definition));
    for task in latest.flat_map(|definition| &definition.tasks) {
        if let Action::Workflow(call) = &task.action
            && let Some((first, called)) = first_kept.get_mut(&call.workflow).zip(call.version)
        {
            *first = called.min(*first);
        }
    }
    for (workflow, first) in first_kept {
        let kept =
            state.workflows.get(&workflow).map_or(1, |it| it.versions.range(first..).count());
        state.trim_versions(&workflow, kept);
    }
}

/// Gives each bundle of a namespace that is being deleted to another one that uses the same files.
pub(super) fn pass_on(state: &mut State, name: &Namespace) {
    let owner = state.namespace(name.as_str()).map(|record| record.created.index);
    let mut heirs = BTreeMap::new();
    for workflow in state.workflows.keys() {
        let heir = state.namespace(workflow.namespace_str()).map(|record| record.created.index);
        heirs.extend(state.version_outlines(workflow).filter_map(|it| it.bundle.zip(heir)));
    }
    for (id, bundle) in &mut state.bundles.0 {
        if let Some(heir) = heirs.get(id).filter(|_| Some(*bundle.uploader) == owner) {
            bundle.uploader.0 = *heir;
        }
    }
}
