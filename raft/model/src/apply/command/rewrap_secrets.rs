//! Rotate the key of all secrets.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::format::Since;
use crate::state::State;
use crate::types::id::{LogIndex, Name};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::secret::KeyId;
use crate::types::setting::SettingKind;

/// Wraps the data keys of all secrets with a new cluster key. The encrypted values are unchanged.
///
/// One entry covers all secrets, so a node needs only one key at any time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RewrapSecrets {
    /// The new key.
    pub key: KeyId,
    /// For every secret: the log index of its last change, and its rewrapped data key.
    pub wrapped: BTreeMap<Name, (LogIndex, Vec<u8>)>,
    /// The same for every connection that stores credentials.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub connections: Since<3, BTreeMap<Name, (LogIndex, Vec<u8>)>>,
    /// The same for every channel that does.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub channels: Since<6, BTreeMap<Name, (LogIndex, Vec<u8>)>>,
}

impl RewrapSecrets {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { key, wrapped, connections, channels } = self;
        let kinds = [
            (SettingKind::Secret, wrapped),
            (SettingKind::Connection, connections.0),
            (SettingKind::Channel, channels.0),
        ];
        for (kind, wrapped) in &kinds {
            let settings = state.settings(*kind);
            let set = settings.iter().filter(|(_, setting)| setting.value.encrypted().is_some());
            let set = set.map(|(name, setting)| (name, setting.changed.index));
            if !set.eq(wrapped.iter().map(|(name, (index, _))| (name, *index))) {
                return Err(Rejection::SecretsChanged);
            }
        }

        // Earlier releases store this entry even if it is empty.
        state.settings.entry(SettingKind::Secret).or_default();
        for (kind, mut wrapped) in kinds {
            for (name, setting) in state.settings.get_mut(&kind).into_iter().flat_map(Arc::make_mut)
            {
                if let Some((sealed, (_, own))) =
                    setting.value.sealed_mut().zip(wrapped.remove(name))
                {
                    (sealed.key, sealed.wrapped) = (key, own);
                }
            }
        }
        Ok(Reply::Done)
    }
}
