//! The flags that say how a new run treats its date.

/// Shared by `submit`, `retry` and `backfill`.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(super) struct DateArgs {
    /// Cancel the unfinished runs with the same date and values, instead of waiting for them
    #[arg(long)]
    pub(super) replace: bool,
    /// Start tasks even if an upstream date is incomplete; a wait that runs still waits
    #[arg(long)]
    pub(super) ignore_upstream: bool,
}
