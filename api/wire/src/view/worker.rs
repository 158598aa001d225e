//! Wire types for workers.

use std::collections::BTreeMap;
use std::str::FromStr;

use quorate_model::workflow::{Resources, SlotKind};
use quorate_model::{
    Containment, Drain, LeaseEnd, Name, Namespace, Quarantine, RunId, State, Worker, WorkerId,
    WorkerStatus,
};
use serde::{Deserialize, Serialize};

use super::{DiskState, MachineView};
use crate::cluster::WorkerLiveness;
use crate::time::{Span, Time};

/// A worker, which executes tasks. This is its state in the log. Only the leader knows whether it
/// is responding right now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WorkerView {
    /// Worker ID. IDs are never reused.
    pub id: WorkerId,
    /// Display name. It need not be unique.
    pub name: Name,
    /// Matched against the `runs_on` of tasks.
    pub labels: BTreeMap<Name, String>,
    /// The only namespaces whose tasks the worker gets. Absent means all namespaces.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<Namespace>,
    /// Whether the worker's release predates namespaces, so that it gets only tasks of `default`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub outdated: bool,
    /// Whether the worker holds a lease.
    pub state: WorkerState,
    /// Whether the worker may receive new tasks while it is live.
    pub eligible: bool,
    /// Human-readable reason why the worker is not eligible. The first that applies is shown:
    /// drained, shutting down, quarantined for clock drift, or unable to start tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ineligible: Option<String>,
    /// Whether the worker renews its lease, but has waited for its disk for 5 s or more.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub stalled: bool,
    /// Who drained the worker, when and why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<DrainView>,
    /// When the worker began to shut down and stopped accepting tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaving_since: Option<Time>,
    /// Present if the worker is quarantined for clock drift.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quarantine: Option<QuarantineView>,
    /// Why the lease ended, if it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<LeaseEnd>,
    /// Maximum number of concurrent tasks, not counting those in remote slots.
    pub slots: u32,
    /// Number of free slots.
    pub slots_free: usize,
    /// Kinds of remote jobs that the worker can run, such as `docker`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kinds: Vec<Name>,
    /// Maximum number of remote jobs that the worker follows in addition to its `slots`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub remote_slots: u32,
    /// Number of the `running` tasks that take a remote slot.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub remote_running: usize,
    /// Total resources available to tasks that request them.
    #[serde(default)]
    pub resources: Resources,
    /// Resources reserved by running tasks.
    #[serde(default)]
    pub taken: Resources,
    /// Number of running tasks.
    pub running: usize,
    /// IDs of the runs that those tasks belong to. Omitted in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runs: Vec<RunId>,
    /// How the worker contains a task's processes. Only `pidns` and `cgroup` guarantee that two
    /// attempts of a task never overlap.
    pub containment: Containment,
    /// How the worker keeps new tasks from its own data and keys. Absent if the worker is not
    /// connected to the leader, or runs a release without isolation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub isolation: Option<Isolation>,
    /// IP address from which the worker connects to the leader. Absent if it is not connected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Release that the worker runs. Absent if the worker is not connected to the leader, or runs
    /// a release that does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Disk, memory and CPU of its machine. Absent if the worker is not connected to the leader, or
    /// runs a release that does not report them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<MachineView>,
    /// Lease duration: how long the worker may go without contacting the leader.
    pub lease: String,
    /// `lease` in milliseconds.
    pub lease_ms: u64,
    /// Milliseconds left on the lease before the worker's tasks may be reassigned. Absent if the
    /// leader is unavailable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_left_ms: Option<u64>,
    /// Epoch of the worker's current registration.
    pub epoch: u64,
    /// When the worker last registered.
    pub registered_at: Time,
    /// When the lease ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gone_at: Option<Time>,
    /// Log index of the last change to the worker, excluding changes to its tasks.
    pub index: u64,
}

fn is_zero<T: Default + PartialEq>(count: &T) -> bool {
    *count == T::default()
}

/// The `ineligible` reason of a worker that cannot start tasks.
const LACKING: &str = "disk full or a task failed to start; see the worker's log";

/// How a worker keeps tasks from its own data and keys, and from each other's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Isolation {
    /// A mount namespace hides them.
    Namespace,
    /// Landlock denies access to them.
    Landlock,
    /// Tasks have all the access of the worker's user.
    None,
}

impl Isolation {
    /// All modes, strongest first.
    pub const ALL: [Self; 3] = [Self::Namespace, Self::Landlock, Self::None];

    /// Returns the name used in flags, tables and the API.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::Namespace => "namespace",
            Self::Landlock => "landlock",
            Self::None => "none",
        }
    }
}

impl FromStr for Isolation {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|mode| mode.text() == text).ok_or_else(|| {
            let known = Self::ALL.map(Self::text).join(", ");
            format!("unknown isolation {text:?}; use one of: {known}")
        })
    }
}

/// The state of a worker's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum WorkerState {
    /// The worker holds a lease.
    Live,
    /// The lease has ended.
    Gone,
}

impl WorkerView {
    /// For lists and streams.
    pub fn brief(id: WorkerId, worker: &Worker) -> Self {
        let (state, mark, cause) = match worker.status {
            WorkerStatus::Live => (WorkerState::Live, None, None),
            WorkerStatus::Gone { mark, cause } => (WorkerState::Gone, Some(mark), Some(cause)),
        };
        Self {
            id,
            name: worker.name.clone(),
            labels: worker.labels.clone(),
            namespaces: Vec::new(),
            outdated: *worker.is_outdated,
            state,
            eligible: worker.is_eligible(),
            ineligible: ineligible(worker),
            stalled: false,
            drain: worker.drain.as_ref().map(DrainView::of),
            leaving_since: worker.leaving.map(|mark| Time(mark.at)),
            quarantine: worker.quarantine.map(QuarantineView::of),
            cause,
            slots: worker.slots,
            slots_free: worker.slots_free(),
            kinds: worker.kinds.kinds.iter().cloned().collect(),
            remote_slots: worker.kinds.remote_slots,
            remote_running: worker.slots_taken_of(SlotKind::Remote),
            resources: worker.resources,
            taken: worker.taken,
            running: worker.running.len(),
            runs: Vec::new(),
            containment: worker.containment,
            isolation: None,
            address: None,
            version: None,
            machine: None,
            lease: Span(worker.lease).to_string(),
            lease_ms: worker.lease.0,
            lease_left_ms: None,
            epoch: worker.epoch.0,
            registered_at: Time(worker.registered.at),
            gone_at: mark.map(|mark| Time(mark.at)),
            index: worker.changed.index.0,
        }
    }

    /// Returns the number of ordinary slots in use.
    #[must_use]
    pub fn slots_used(&self) -> usize {
        self.running.saturating_sub(self.remote_running)
    }

    /// Lists the kinds, such as `docker,ssh`.
    #[must_use]
    pub fn kinds_text(&self) -> String {
        self.kinds.iter().map(Name::as_str).collect::<Vec<_>>().join(",")
    }

    /// The detailed view.
    pub fn full(id: WorkerId, worker: &Worker) -> Self {
        let mut runs: Vec<RunId> = worker.running.iter().map(|task| task.run).collect();
        runs.dedup();
        Self { runs, ..Self::brief(id, worker) }
    }
}

impl WorkerView {
    /// Adds the namespaces for which the worker's credential reserves it.
    #[must_use]
    pub fn with_reservation(mut self, state: &State) -> Self {
        let name = state.workers().get(&self.id).and_then(|worker| worker.credential.as_ref());
        let credential = name.and_then(|name| state.worker_credentials().get(name));
        self.namespaces = credential.iter().flat_map(|it| it.namespaces.iter().cloned()).collect();
        self
    }

    /// Adds the liveness details that only the leader knows.
    pub fn add_liveness(&mut self, known: WorkerLiveness) {
        self.lease_left_ms = u64::try_from(known.lease_left.as_millis()).ok();
        if known.is_lacking {
            (self.eligible, self.slots_free) = (false, 0);
            let full = self.machine.as_ref().filter(|it| it.disk == DiskState::Full);
            let why =
                full.and_then(MachineView::disk_problem).unwrap_or_else(|| LACKING.to_owned());
            self.ineligible.get_or_insert(why);
        }
    }

    /// Records that the worker's disk is stalled. This reason precedes those of
    /// [`add_liveness`](Self::add_liveness).
    pub fn add_stall(&mut self) {
        self.stalled = true;
        self.ineligible.get_or_insert_with(|| "its disk is stalled".to_owned());
    }

    /// Copies the liveness details from the leader's view of this worker.
    pub fn copy_liveness(&mut self, from_leader: Self) {
        (self.lease_left_ms, self.isolation) = (from_leader.lease_left_ms, from_leader.isolation);
        (self.eligible, self.ineligible) = (from_leader.eligible, from_leader.ineligible);
        (self.address, self.version) = (from_leader.address, from_leader.version);
        (self.machine, self.stalled) = (from_leader.machine, from_leader.stalled);
        self.slots_free = self.slots_free.min(from_leader.slots_free);
    }
}

/// Describes why a worker gets no new tasks.
fn ineligible(worker: &Worker) -> Option<String> {
    let drained = worker.drain.as_ref().map(|drain| match drain.reason.as_str() {
        "" => "drained".to_owned(),
        reason => format!("drained: {reason}"),
    });
    let leaving = || worker.leaving.map(|_| "shutting down".to_owned());
    let quarantined = || {
        let found = worker.quarantine?;
        let percent = f64::from(found.drift_ppm) / 10_000.0;
        Some(format!("quarantined: clock drift of {percent:+.2} %"))
    };
    drained.or_else(leaving).or_else(quarantined)
}

/// Who drained a worker, when and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DrainView {
    /// Reason for the drain.
    pub reason: String,
    /// Name given by the requester. It is not verified.
    pub by: String,
    /// When the drain began.
    pub at: Time,
}

impl DrainView {
    fn of(drain: &Drain) -> Self {
        let Drain { reason, by, mark } = drain.clone();
        Self { reason, by, at: Time(mark.at) }
    }
}

/// The quarantine of a worker for clock drift.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QuarantineView {
    /// Measured drift in parts per million: positive if the clock is fast, negative if it is slow.
    pub drift_ppm: i32,
    /// When the quarantine began.
    pub at: Time,
}

impl QuarantineView {
    fn of(found: Quarantine) -> Self {
        Self { drift_ppm: found.drift_ppm, at: Time(found.mark.at) }
    }
}

/// The worker that was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WorkerAccepted {
    /// Worker ID.
    pub id: WorkerId,
}
