//! Corrupts a stopped node's data. The node must repair the data or refuse to start.

use std::fs;
use std::path::{Path, PathBuf};

use crate::disk::{Image, SimDisk};
use crate::rng::Rng;

/// The corruption that a node finds at its next start.
#[derive(Clone, Copy, Debug)]
pub(super) enum Damage {
    /// A bit flip in the log, which also stores the votes.
    LogBit,
    /// A bit flip in the newest snapshot.
    SnapshotBit,
    IdentityBit,
    LogWiped,
    /// The log is replaced by a copy from before the last start.
    LogRolledBack,
}

impl Damage {
    pub(super) const ALL: [Self; 5] =
        [Self::LogBit, Self::SnapshotBit, Self::IdentityBit, Self::LogWiped, Self::LogRolledBack];

    /// Returns whether a node may start with this corruption. A flipped bit may lie between two
    /// records, and a snapshot can be rebuilt.
    pub(super) fn is_tolerable(self) -> bool {
        matches!(self, Self::LogBit | Self::SnapshotBit)
    }

    /// Corrupts the node in `dir`. `old` is an earlier image of its `log`. Returns `None` if the
    /// targeted data does not exist yet.
    pub(super) fn inflict(
        self,
        dir: &Path,
        log: SimDisk,
        old: Image,
        rng: &mut Rng,
    ) -> Option<RepairGuard> {
        match self {
            Self::LogBit => log.flip(rng).map(RepairGuard::new),
            Self::SnapshotBit => newest_snapshot(dir).map(|file| flip(file, rng)),
            Self::IdentityBit => Some(flip(dir.join("identity"), rng)),
            Self::LogWiped => Some(swap(log, Image::default())),
            Self::LogRolledBack => Some(swap(log, old)),
        }
    }
}

/// Undoes a corruption on drop, which also covers a node that is killed during startup.
pub(super) struct RepairGuard(Option<Box<dyn FnOnce()>>);

impl RepairGuard {
    fn new(undo: impl FnOnce() + 'static) -> Self {
        Self(Some(Box::new(undo)))
    }

    /// Leaves the corruption in place.
    pub(super) fn withhold(mut self) {
        self.0 = None;
    }
}

impl Drop for RepairGuard {
    fn drop(&mut self) {
        if let Some(undo) = self.0.take() {
            undo();
        }
    }
}

fn newest_snapshot(dir: &Path) -> Option<PathBuf> {
    let files = fs::read_dir(dir.join("snapshots")).ok()?.flatten().map(|entry| entry.path());
    files.filter(|file| file.extension().is_some_and(|kind| kind == "snapshot")).max()
}

fn flip(file: PathBuf, rng: &mut Rng) -> RepairGuard {
    let original = fs::read(&file).expect("the file is there");
    let mut flipped = original.clone();
    flipped[rng.index(original.len())] ^= 1 << rng.index(8);
    fs::write(&file, flipped).expect("the file is writable");
    RepairGuard::new(move || fs::write(file, original).expect("the file is writable"))
}

fn swap(log: SimDisk, other: Image) -> RepairGuard {
    let original = log.image();
    log.restore(other);
    RepairGuard::new(move || log.restore(original))
}
