//! The last log position that a leader has sent, which shows a later leader what it has lost.

use std::fs;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_model::LogIndex;
use quorate_runtime::protocol::presence::Position;
use tokio::time::Instant;

use crate::state_file::StateFile;

const FILE: &str = "position";

/// The shortest time between two writes for one cluster. Each costs two fsyncs.
const SAVE_EVERY: Duration = Duration::from_secs(10);

/// See the [module](self). Dropping it saves it.
pub(crate) struct SeenPosition {
    file: StateFile,
    /// An embedded worker's disk is rolled back with its node's, so it saves only the cluster.
    is_standalone: bool,
    inner: Mutex<Inner>,
}

struct Inner {
    latest: Option<Position>,
    saved: Option<Position>,
    saved_at: Instant,
}

impl SeenPosition {
    /// Loads the position from `dir`. A missing or damaged file counts as no position.
    pub(crate) fn open(dir: &Path, is_standalone: bool) -> Self {
        let path = dir.join(FILE);
        let saved = fs::read_to_string(&path).ok().as_deref().and_then(parse);
        let file =
            StateFile::new(path, "cannot save the log position; a rollback may go unnoticed");
        let inner = Mutex::new(Inner { latest: saved, saved, saved_at: Instant::now() });
        Self { file, is_standalone, inner }
    }

    pub(super) fn get(&self) -> Option<Position> {
        self.lock().latest
    }

    pub(super) fn note(&self, position: Position) {
        let mut inner = self.lock();
        let is_same_cluster = |known: &Position| known.cluster == position.cluster;
        // Positions are sent from several tasks, so they may arrive out of order.
        let later = inner.latest.filter(|it| is_same_cluster(it) && it.index > position.index);
        inner.latest = later.or(Some(position));
        let is_due = self.is_standalone && inner.saved_at.elapsed() >= SAVE_EVERY;
        if is_due || !inner.saved.as_ref().is_some_and(is_same_cluster) {
            self.save(&mut inner);
        }
    }

    fn save(&self, inner: &mut Inner) {
        let unsaved = inner.latest.filter(|_| inner.latest != inner.saved);
        if let Some(Position { cluster, term, index, tag }) = unsaved {
            self.file.replace(move |_| format!("{cluster} {term} {} {tag:x}\n", index.0));
            (inner.saved, inner.saved_at) = (unsaved, Instant::now());
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for SeenPosition {
    fn drop(&mut self) {
        if self.is_standalone {
            self.save(&mut self.lock());
        }
    }
}

fn parse(text: &str) -> Option<Position> {
    let mut words = text.strip_suffix('\n')?.split(' ');
    Some(Position {
        cluster: words.next()?.parse().ok()?,
        term: words.next()?.parse().ok()?,
        index: LogIndex(words.next()?.parse().ok()?),
        tag: u128::from_str_radix(words.next()?, 16).ok()?,
    })
}

#[cfg(test)]
mod tests {
    use quorate_raft::ClusterId;

    use super::*;

    #[tokio::test]
    async fn keeps_the_highest_position_of_the_latest_cluster_across_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let at = |cluster, index| Position {
            cluster: ClusterId(cluster),
            term: 2,
            index: LogIndex(index),
            tag: u128::MAX,
        };
        let seen = SeenPosition::open(dir.path(), true);
        for position in [at(1, 90), at(2, 5), at(2, 7), at(2, 6)] {
            seen.note(position);
        }
        drop(seen);
        assert_eq!(SeenPosition::open(dir.path(), true).get(), Some(at(2, 7)));
    }
}
