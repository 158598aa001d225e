//! The meaning of a run for its logical date.
//!
//! The standing follows from the way a run was started, so it is derived and never stored. Ask it
//! instead of reading the fields behind it.

use crate::types::date_record::RunRecord;
use crate::types::run::Run;

/// The meaning of a run for its logical date. If several variants apply, the first one wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Standing {
    /// The run holds the items of a `for_each` task, and is part of its parent.
    Items,
    /// The run executes a file that was never stored.
    Unsaved,
    /// The run serves a call from another namespace. Only its caller reads it.
    Guest,
    /// A clock that was ahead started the run before its date. Only
    /// [`State::standing`](crate::State::standing) can tell.
    Early,
    /// The run overrides variables, so it may write somewhere else. Only readers with the same
    /// variables see it.
    Trial,
    /// The run records the result of another scheduler. It counts, but has changed no data.
    Imported,
    /// The run does the work of its date.
    Own,
}

impl Standing {
    /// Whether the run is listed under a date of the stored workflow.
    #[must_use]
    pub fn has_date(self) -> bool {
        !matches!(self, Self::Items | Self::Unsaved)
    }

    /// Whether waits and triggers can see the run.
    #[must_use]
    pub fn is_seen(self) -> bool {
        self == Self::Trial || self.counts()
    }

    /// Whether the run's results are those of its date.
    #[must_use]
    pub fn counts(self) -> bool {
        matches!(self, Self::Own | Self::Imported)
    }

    fn of_dated(is_guest: bool, has_overrides: bool, is_imported: bool) -> Self {
        match (is_guest, has_overrides, is_imported) {
            (true, ..) => Self::Guest,
            (_, true, _) => Self::Trial,
            (.., true) => Self::Imported,
            _ => Self::Own,
        }
    }
}

impl Run {
    /// Returns the meaning of the run for its logical date.
    #[must_use]
    pub fn standing(&self) -> Standing {
        if self.items().is_some() {
            return Standing::Items;
        } else if self.is_unsaved() {
            return Standing::Unsaved;
        }
        let inherits = self.owning_parent().is_some_and(|parent| parent.vars_hash.is_some());
        let has_overrides = inherits || !self.vars.is_empty();
        Standing::of_dated(*self.is_foreign_call, has_overrides, self.is_imported())
    }
}

impl RunRecord {
    /// Like [`Run::standing`].
    #[must_use]
    pub fn standing(&self) -> Standing {
        Standing::of_dated(*self.is_foreign_call, self.vars_hash.is_some(), self.is_imported)
    }
}
