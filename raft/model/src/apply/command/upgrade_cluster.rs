//! Raise the cluster version.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::format::{Feature, FormatVersion, Since, UPGRADE_HOLD};
use crate::state::State;
use crate::state::wait_index::WaitIndex;
use crate::types::effect::Event;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::setting::SettingKind;

/// Raises the cluster version, which never goes down.
///
/// The leader checks that every member supports the version before it proposes this. Apply never
/// rejects it: once the entry is in the log, older releases cannot read the log anyway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeCluster {
    /// The new cluster version.
    pub to: FormatVersion,
    /// Whether to remove the [`UPGRADE_HOLD`] as well.
    pub release_hold: bool,
}

impl UpgradeCluster {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { to, release_hold } = self;
        if !state.has(Feature::CompactVersions) && to.has(Feature::CompactVersions) {
            state.packing_backlog = Since(state.workflows.keys().cloned().collect());
            state.pack_backlog();
        }
        state.cluster_version = Since(state.cluster_version().max(to));
        state.wait_index = Since(WaitIndex::of(state));
        if state.has(Feature::OneLanguage) {
            state.preemptible.clone().into_iter().for_each(|task| state.update_preemptible(task));
        }
        if release_hold && state.is_upgrade_held() {
            let variables = state.settings.entry(SettingKind::Variable).or_default();
            Arc::make_mut(variables).remove(UPGRADE_HOLD);
            output.events.push(Event::Settings);
        }
        Ok(Reply::Done)
    }
}
