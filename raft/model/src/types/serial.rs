//! Integer ids of runs and tasks, for clients that cannot hold a UUID.

use serde::{Deserialize, Serialize};

/// The place of a run in the order of creation. All fields are 0 for a run from before format 3.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Serial {
    /// The number of the run. Its tasks have the numbers that follow, in definition order.
    pub number: u64,
    /// The number of the run that began this chain of reruns, which may be the run itself.
    pub original: u64,
    /// The length of that chain, up to and including the run.
    pub generation: u32,
}

impl Serial {
    /// Returns the serial of a new run that reruns this one. The default stands for no earlier run.
    pub(crate) fn followed_by(self, number: u64) -> Self {
        let original = if self.original == 0 { number } else { self.original };
        Self { number, original, generation: self.generation.saturating_add(1) }
    }
}
