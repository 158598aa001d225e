//! Instants on the clock that leases use.

use quorate_model::DurationMs;
use serde::{Deserialize, Serialize};

/// Nanoseconds since the machine booted, suspends included.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct BootNs(pub u64);

impl BootNs {
    /// The instant `span` later.
    pub fn after(self, span: DurationMs) -> Self {
        Self(self.0.saturating_add(span.0.saturating_mul(1_000_000)))
    }

    /// The instant `span` earlier.
    pub fn before(self, span: DurationMs) -> Self {
        Self(self.0.saturating_sub(span.0.saturating_mul(1_000_000)))
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later.
    pub(crate) fn since(self, earlier: Self) -> std::time::Duration {
        std::time::Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}
