//! Decides whether an operation fails if its text gives another answer than its typed reading.
//!
//! It does not fail if the file shows that text is meant. Only a template that has failed with a
//! [`Doubt`] is evaluated again with that [`Evidence`], so evidence never changes a value.

use minijinja::{Error, State};

/// The local variable that holds the evidence for the current operation.
pub(super) const EVIDENCE: &str = "@evidence";

/// The evidence that the operands of an operation are text, from weakest to strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    None,
    /// One operand is known, beside one that has no type.
    OneSide,
    /// All operands are known.
    AllSides,
    /// The author has declared the type of each operand that is no literal.
    Declared,
}

/// The question that the two readings answer differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the text has two readings")]
pub(crate) enum Doubt {
    /// Two strings are joined, or tested for equality or containment.
    Pair,
    /// A string could be a number or a list.
    Type,
    /// A time is ordered against other text.
    Time,
    /// Text order differs from numeric order. The hour `10` must not sort before `9`, so a
    /// slice or a formatted date does not settle this.
    Order,
}

impl Doubt {
    /// Returns `Ok` if the operation must treat its operands as text.
    pub(super) fn settle(self, state: &State<'_, '_>, error: Error) -> Result<(), Error> {
        let needed = match self {
            Self::Pair => Evidence::OneSide,
            Self::Type | Self::Time => Evidence::AllSides,
            Self::Order => Evidence::Declared,
        };
        let given = state.lookup(EVIDENCE).and_then(|evidence| evidence.as_usize());
        if given >= Some(needed as usize) { Ok(()) } else { Err(error.with_source(self)) }
    }

    pub(crate) fn behind(error: &Error) -> Option<Self> {
        std::error::Error::source(error)?.downcast_ref().copied()
    }
}
