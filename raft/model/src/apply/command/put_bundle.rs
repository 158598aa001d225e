//! List an uploaded bundle.

use serde::{Deserialize, Serialize};

use crate::format::{Feature, Since};
use crate::state::State;
use crate::types::bundle::{BUNDLES_MAX, Bundle, BundleId};
use crate::types::id::LogIndex;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Lists a bundle, so that definitions can use it. Propose it only once a quorum has the bytes.
///
/// Repeating it only renews [`Bundle::created_at`], which protects the bundle from collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutBundle {
    /// The SHA-256 of the archive.
    pub id: BundleId,
    /// The size of the archive.
    pub bytes: u64,
    /// The number of files in the archive.
    pub files: u64,
    /// The entry that created the uploader's namespace, or zero for `default`. A new bundle counts
    /// toward the limit of that namespace.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub uploader: Since<3, LogIndex>,
}

impl PutBundle {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { id, bytes, files, uploader } = self;
        let created_at = state.now();
        let is_ownerless = state.has(Feature::BundleHeirs)
            && state.bundles.get(&id).is_some_and(|found| {
                state.namespaces().all(|(_, record)| record.created.index != *found.uploader)
            });
        if let Some(found) = state.bundles.0.get_mut(&id) {
            if is_ownerless {
                found.uploader = uploader;
            }
            found.created_at = created_at;
        } else if state.bundles.len() < BUNDLES_MAX
            || state.bundles.values().filter(|it| it.uploader == uploader).count() < BUNDLES_MAX
        {
            state
                .bundles
                .0
                .insert(id, Bundle { bytes, files, created_at, last_used: None, uploader });
        } else {
            return Err(Rejection::TooManyBundles { bundles_max: BUNDLES_MAX as u64 });
        }
        Ok(Reply::Done)
    }
}
