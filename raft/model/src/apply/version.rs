//! Adds versions to workflows.

use crate::apply::output::Output;
use crate::apply::{concurrency, import, rename, turns, wait};
use crate::format::{Feature, Since};
use crate::state::State;
use crate::types::deploy::Edit;
use crate::types::effect::Event;
use crate::types::id::Name;
use crate::types::namespace_error::NamespaceError;
use crate::types::rejection::Rejection;
use crate::types::version_tag::VersionTag;
use crate::types::workflow::{Definition, DefinitionId, GitCommit, Version, Workflow};

/// Maximum number of versions kept per workflow. A run keeps its definition regardless of age.
pub const VERSIONS_KEPT_MAX: usize = 100;

/// Checks that a valid definition may become the next version of a workflow.
pub(super) fn check(state: &State, name: &Name, definition: &Definition) -> Result<(), Rejection> {
    state.check_bundle(definition)?;
    state.check_boundary(definition)?;
    if let Some(read) = definition.asset_reads().find(|it| it.task.is_none()) {
        let asset = read.name_in(&definition.namespace);
        return Err(
            NamespaceError::Invalid(format!("asset {asset} needs exactly one producer")).into()
        );
    }
    import::check_origin(state, name, definition)?;
    Ok(rename::check_name(state, name, definition)?)
}

/// Stores a valid definition; returns the newest version and whether it is new.
pub(super) fn put(
    state: &mut State,
    output: &mut Output,
    name: &Name,
    definition: Definition,
) -> (VersionTag, bool) {
    let (tag, is_new) = put_unpacked(state, output, name, definition.id(), definition);
    if is_new && state.has(Feature::CompactVersions) {
        state.pack_versions(name);
    }
    (tag, is_new)
}

/// Like [`put`], but leaves the replaced version whole.
pub(super) fn put_unpacked(
    state: &mut State,
    output: &mut Output,
    name: &Name,
    id: DefinitionId,
    definition: Definition,
) -> (VersionTag, bool) {
    let latest = state.workflows.get(name).map(Workflow::latest);
    if let Some((version, found)) = latest.filter(|(_, found)| found.definition == id) {
        return (VersionTag::new(version, found.created_index), false);
    }
    state.unregister_triggers(name);
    let tag = add_version(state, output, name, id, definition);
    wait::on_workflow_changed(state, name);
    (tag, true)
}

/// Records the git commit and the edits of the latest version, unless it keeps those it has.
pub(super) fn describe(
    state: &mut State,
    output: &mut Output,
    name: &Name,
    commit: Option<GitCommit>,
    edits: Vec<Edit>,
) {
    let latest = state.workflows.get_mut(name).and_then(|it| it.versions.values_mut().next_back());
    let Some(latest) = latest else { return };
    if latest.edits.is_empty() {
        latest.edits.0 = edits;
    }
    if let Some(commit) = commit.filter(|it| it.replaces(latest.commit.as_ref())) {
        latest.commit.0 = Some(commit);
        output.events.push(Event::Workflows);
    }
}

/// Adds a version to a workflow whose triggers are unregistered, or creates the workflow.
pub(super) fn add_version(
    state: &mut State,
    output: &mut Output,
    name: &Name,
    id: DefinitionId,
    definition: Definition,
) -> VersionTag {
    let number = state.workflows.get(name).map_or(1, |found| found.latest().0.saturating_add(1));
    let stamp = state.stamp();
    let version = Version {
        definition: id,
        created_at: stamp.at,
        created_index: stamp.index,
        commit: Since(None),
        edits: Since::default(),
    };
    state.hold_definition(id, || definition);
    let found = state.workflows.entry(name.clone()).or_insert_with(|| Workflow {
        versions: [].into(),
        pause: None,
        schedules: [].into(),
        left: stamp.index,
        triggers: [].into(),
        provenance: Since(None),
        withdrawals: Since::default(),
        first_name: Since(None),
    });
    found.versions.insert(number, version);
    state.trim_versions(name, VERSIONS_KEPT_MAX);
    if state.has(Feature::Deploys) {
        state.deploys.0.since.get_or_insert(stamp.at);
    }
    activate(state, output, name);
    VersionTag::new(number, stamp.index)
}

/// Puts the latest version of a workflow into effect.
pub(super) fn activate(state: &mut State, output: &mut Output, name: &Name) {
    state.sync_renames(name);
    state.sync_schedules(name);
    state.register_triggers(name);
    state.sync_freshness(name);
    state.sync_asset_queues(name);
    state.sync_progress(name);
    concurrency::raise_limits(state, output, name);
    turns::enroll_all(state, output, name);
    output.events.push(Event::Workflows);
}
