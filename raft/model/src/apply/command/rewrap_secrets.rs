//! Rotate the key of all secrets.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::id::{LogIndex, Name};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::secret::KeyId;
use crate::types::setting::{SettingKind, SettingValue};

/// Wraps the data keys of all secrets with a new cluster key. The encrypted values are unchanged.
///
/// One entry covers all secrets, so a node needs only one key at any time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RewrapSecrets {
    /// The new key.
    pub key: KeyId,
    /// For every secret: the log index of its last change, and its rewrapped data key.
    pub wrapped: BTreeMap<Name, (LogIndex, Vec<u8>)>,
}

impl RewrapSecrets {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { key, mut wrapped } = self;
        let secrets = state.settings(SettingKind::Secret);
        let set = secrets.iter().map(|(name, secret)| (name, secret.changed.index));
        if !set.eq(wrapped.iter().map(|(name, (index, _))| (name, *index))) {
            return Err(Rejection::SecretsChanged);
        }
        drop(secrets);

        let secrets = Arc::make_mut(state.settings.entry(SettingKind::Secret).or_default());
        for (name, secret) in secrets {
            if let SettingValue::Secret(sealed) = &mut secret.value
                && let Some((_, own)) = wrapped.remove(name)
            {
                (sealed.key, sealed.wrapped) = (key, own);
            }
        }
        Ok(Reply::Done)
    }
}
