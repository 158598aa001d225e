//! What becomes of the data of a node while it is down. It is repaired or refused, never believed.

use std::fs;
use std::path::{Path, PathBuf};

use crate::dice::Dice;
use crate::disk::{Image, SimDisk};

/// What a node finds at its next start.
#[derive(Clone, Copy, Debug)]
pub(super) enum Damage {
    /// A bit of the log is flipped, which has the votes, too.
    LogBit,
    /// One of the newest snapshot.
    SnapshotBit,
    IdentityBit,
    LogWiped,
    /// The log is a copy from before the last start.
    LogRolledBack,
}

impl Damage {
    pub(super) const ALL: [Self; 5] =
        [Self::LogBit, Self::SnapshotBit, Self::IdentityBit, Self::LogWiped, Self::LogRolledBack];

    /// Whether a node may start with it: a bit may lie between two records, and a snapshot can be
    /// made again.
    pub(super) fn is_bearable(self) -> bool {
        matches!(self, Self::LogBit | Self::SnapshotBit)
    }

    /// Does it to the node in `dir`, whose `log` was `old` once. `None` if it has no such thing
    /// yet.
    pub(super) fn inflict(
        self,
        dir: &Path,
        log: SimDisk,
        old: Image,
        dice: &mut Dice,
    ) -> Option<Remedy> {
        match self {
            Self::LogBit => log.flip(dice).map(Remedy::new),
            Self::SnapshotBit => newest_snapshot(dir).map(|file| flip(file, dice)),
            Self::IdentityBit => Some(flip(dir.join("identity"), dice)),
            Self::LogWiped => Some(swap(log, Image::default())),
            Self::LogRolledBack => Some(swap(log, old)),
        }
    }
}

/// Takes a damage back when it is dropped, so also where the node is killed as it starts.
pub(super) struct Remedy(Option<Box<dyn FnOnce()>>);

impl Remedy {
    fn new(undo: impl FnOnce() + 'static) -> Self {
        Self(Some(Box::new(undo)))
    }

    /// Leaves the damage as it is.
    pub(super) fn withhold(mut self) {
        self.0 = None;
    }
}

impl Drop for Remedy {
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

fn flip(file: PathBuf, dice: &mut Dice) -> Remedy {
    let whole = fs::read(&file).expect("the file is there");
    let mut flipped = whole.clone();
    flipped[dice.index(whole.len())] ^= 1 << dice.index(8);
    fs::write(&file, flipped).expect("it can be written");
    Remedy::new(move || fs::write(file, whole).expect("it can be written"))
}

fn swap(log: SimDisk, other: Image) -> Remedy {
    let whole = log.image();
    log.restore(other);
    Remedy::new(move || log.restore(whole))
}
