//! Selects the bundles that nothing needs any more.

use std::collections::BTreeSet;

use crate::apply::command::DeleteBundles;
use crate::state::State;
use crate::types::bundle::Bundle;
use crate::types::id::{DurationMs, UnixMs};

/// How long an upload is kept for the workflow that is about to use it: one day.
const UPLOAD_KEPT: DurationMs = DurationMs(24 * 3_600_000);

/// The most bundles collected per entry.
const COLLECTED_MAX: usize = 1_000;

/// The command that collects unused bundles, or `None` if there are none.
///
/// A bundle is kept while a version or a live run uses it, and for a day after its last upload. It
/// is also kept for `history_retention` after its last use, so that every run in the history can be
/// retried. The bundles of a deleted namespace are not kept for either time. Pass the longest time that the history keeps a run.
#[must_use]
pub fn unused_bundles(
    state: &State,
    now: UnixMs,
    history_retention: DurationMs,
) -> Option<DeleteBundles> {
    let owners: BTreeSet<_> = state.namespaces().map(|(_, it)| it.created.index).collect();
    let is_expired = |bundle: &Bundle| {
        !owners.contains(&*bundle.uploader)
            || (now.since(bundle.created_at) > UPLOAD_KEPT
                && bundle.last_used.is_none_or(|used| now.since(used) > history_retention))
    };
    let in_use = state.bundles_in_use();
    let bundles = state.bundles().iter();
    let unused = bundles.filter(|(id, bundle)| !in_use.contains(id) && is_expired(bundle));
    let (ids, touched): (Vec<_>, Vec<_>) =
        unused.take(COLLECTED_MAX).map(|(&id, bundle)| (id, bundle.touched_at())).unzip();
    Some(DeleteBundles { ids, unused_since: touched.into_iter().max()? })
}
