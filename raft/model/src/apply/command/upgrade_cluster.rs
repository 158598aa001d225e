//! Raise the cluster version.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Rejection, Reply};
use crate::format::{FormatVersion, Since, UPGRADE_HOLD};
use crate::state::{Output, State};
use crate::{Event, SettingKind};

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
        state.cluster_version = Since(state.cluster_version().max(to));
        if release_hold && state.is_upgrade_held() {
            let variables = state.settings.entry(SettingKind::Variable).or_default();
            Arc::make_mut(variables).remove(UPGRADE_HOLD);
            output.events.push(Event::Settings);
        }
        Ok(Reply::Done)
    }
}

impl State {
    /// The newest format that the nodes of this cluster may write.
    #[must_use]
    pub fn cluster_version(&self) -> FormatVersion {
        *self.cluster_version
    }

    /// Whether an admin has told the leader not to raise the cluster version by itself.
    #[must_use]
    pub fn is_upgrade_held(&self) -> bool {
        self.settings(SettingKind::Variable).contains_key(UPGRADE_HOLD)
    }
}
