//! The integer id of a run.

use quorate_model::Serial;
use serde::{Deserialize, Serialize};

/// The integer ID of a run, for clients that cannot hold a UUID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct SerialView {
    /// Number of the run. It grows with the creation time. The run's tasks have the next numbers.
    pub number: u64,
    /// Number of the first run in this chain of reruns.
    pub original: u64,
    /// Position in that chain, starting at 1.
    pub generation: u32,
}

impl SerialView {
    pub(super) fn of(Serial { number, original, generation }: Serial) -> Option<Self> {
        (number > 0).then_some(Self { number, original, generation })
    }
}
