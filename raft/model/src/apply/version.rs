//! Adds versions to workflows.

use crate::apply::output::Output;
use crate::apply::{concurrency, turns, wait};
use crate::format::{Feature, Since};
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::Name;
use crate::types::version_tag::VersionTag;
use crate::types::workflow::{Definition, DefinitionId, GitCommit, Version, Workflow};

/// Maximum number of versions kept per workflow. A run keeps its definition regardless of age.
pub const VERSIONS_KEPT_MAX: usize = 100;

/// Stores a valid definition; returns the newest version and whether it is new.
pub(super) fn put(
    state: &mut State,
    output: &mut Output,
    name: &Name,
    definition: Definition,
) -> (VersionTag, bool) {
    let id = definition.id();
    let latest = state.workflows.get(name).map(Workflow::latest);
    if let Some((version, found)) = latest.filter(|(_, found)| found.definition == id) {
        return (VersionTag::new(version, found.created_index), false);
    }
    state.unregister_triggers(name);
    let tag = add_version(state, output, name, id, definition);
    wait::on_workflow_changed(state, name);
    (tag, true)
}

/// Records the git commit of the latest version, unless that version keeps the one it has.
pub(super) fn record_commit(
    state: &mut State,
    output: &mut Output,
    name: &Name,
    commit: Option<GitCommit>,
) {
    let Some(commit) = commit else { return };
    let latest = state.workflows.get_mut(name).and_then(|it| it.versions.values_mut().next_back());
    if let Some(latest) = latest.filter(|latest| commit.replaces(latest.commit.as_ref())) {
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
    };
    state.hold_definition(id, || definition);
    let found = state.workflows.entry(name.clone()).or_insert_with(|| Workflow {
        versions: [].into(),
        pause: None,
        schedules: [].into(),
        left: stamp.index,
        triggers: [].into(),
    });
    found.versions.insert(number, version);
    state.trim_versions(name, VERSIONS_KEPT_MAX);
    if state.has(Feature::CompactVersions) {
        state.pack_versions(name);
    }
    state.sync_schedules(name);
    state.register_triggers(name);
    state.sync_freshness(name);
    state.sync_asset_queues(name);
    concurrency::raise_limits(state, output, name);
    turns::enroll_all(state, output, name);
    output.events.push(Event::Workflows);
    VersionTag::new(number, stamp.index)
}
