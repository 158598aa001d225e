//! Tracks which trees of a store may have lost changes.

use std::ops::BitOr;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A set of trees, with one bit for each tree id. Part of the on-disk format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TreeSet(pub(crate) u16);

impl TreeSet {
    pub(crate) const ALL: Self = Self(u16::MAX);

    /// The trees with ids from `first` to `last`, inclusive.
    pub(crate) fn span(first: u8, last: u8) -> Self {
        Self((first..=last).filter_map(|id| 1_u16.checked_shl(id.into())).fold(0, BitOr::bitor))
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }
}

/// The unrepaired damage at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Findings {
    pub(crate) trees: TreeSet,
    /// Grows with every finding, so equal values prove that nothing was found in between.
    pub(crate) count: u64,
}

/// The damage that a store has found. A read skips unreadable data, and reports it here before it
/// returns. The reader must therefore check this before it trusts the result.
#[derive(Debug, Default)]
pub struct Damage(Mutex<Findings>);

impl Damage {
    pub(crate) fn findings(&self) -> Findings {
        *self.lock()
    }

    pub(crate) fn exists(&self) -> bool {
        !self.findings().trees.is_empty()
    }

    pub(crate) fn report(&self, trees: TreeSet) {
        let mut findings = self.lock();
        findings.trees.0 |= trees.0;
        findings.count += 1;
    }

    /// Marks the damage as repaired. Returns `false` if more than `repaired` has been found.
    pub(crate) fn clear(&self, repaired: Findings) -> bool {
        let mut findings = self.lock();
        if *findings == repaired {
            findings.trees = TreeSet::default();
        }
        findings.trees.is_empty()
    }

    fn lock(&self) -> MutexGuard<'_, Findings> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
