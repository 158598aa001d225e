//! A run's position under its concurrency limit, and its preemption state.

use serde::{Deserialize, Serialize};

use crate::format::Since;
use crate::types::id::{RunId, UnixMs};

/// The state of a preempted run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Preemption {
    /// Since when the run's timeout has been suspended.
    pub since: UnixMs,
    /// Whether no task is running any more, so that another run may take the place.
    pub is_quiet: bool,
}

/// Maximum number of queued runs per group. More would wait for days while using memory.
pub const QUEUED_RUNS_MAX: usize = 10_000;

/// A run's position in its concurrency group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ConcurrencyTicket {
    /// The evaluated concurrency key; empty if the workflow has none.
    pub key: String,
    /// A sequence number over all runs. Queued runs start in this order.
    pub number: u64,
    /// Whether the run queues behind all non-preemptible runs, so that none of them waits for it.
    /// Set from the priority at the start; a child run inherits it from its parent.
    pub gives_way: bool,
    /// Set from when the run is preempted until it resumes.
    pub preemption: Option<Preemption>,
    /// See [`StartRun::must_queue`](crate::command::StartRun::must_queue).
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub must_queue: Since<3, bool>,
    /// The limit that applies to the run, if it is above that of the run's own version.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub raised_limit: Since<3, Option<u32>>,
    /// Whether a run that waits for this one has handed it a place. It then keeps that place
    /// against more urgent runs.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub has_lent_place: Since<3, bool>,
    /// See [`Run::waits_for_quota`](crate::Run::waits_for_quota).
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub over_quota: Since<3, bool>,
    /// The digest of the run's values, if it takes turns with the other runs of its date.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub date_claim: Since<4, Option<u64>>,
    /// See [`Run::waits_for_writer`](crate::Run::waits_for_writer).
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub behind: Since<4, Option<RunId>>,
}

/// How a new run treats the other runs of its date, and its upstream dates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DateOptions {
    /// Whether a user chose the logical date of a manual run. Otherwise the date is only the time
    /// of the request, which another request may share by chance.
    pub is_dated: bool,
    /// Whether the run cancels the unfinished runs of its date that have the same values.
    pub replaces: bool,
    /// Whether tasks start even if an upstream date is incomplete. A wait that runs still waits.
    pub ignores_upstream: bool,
    /// The digest of the values that identify the run's work, if these are not all its values.
    pub(crate) values: Option<u64>,
}
