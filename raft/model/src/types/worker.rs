//! Workers and their registrations.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::format::Since;
use crate::types::id::{DurationMs, Epoch, LogIndex, Name, TaskId, UnixMs, WorkerId};
use crate::types::job::{SlotKind, WorkerKinds};
use crate::types::task::LogStamp;
use crate::types::workflow::{Requirements, Resources};

/// Maximum number of slots per worker. Keeps a worker with a mistyped value from taking all tasks.
pub const SLOTS_MAX: u32 = 10_000;

/// How long a worker is kept after its lease ends. One day lets an operator see the next morning
/// which workers are missing.
const FORGET_AFTER: DurationMs = DurationMs(24 * 3_600_000);

/// The same for an ephemeral worker, of which a day may see thousands.
const FORGET_EPHEMERAL_AFTER: DurationMs = DurationMs(3_600_000);

/// The label that every ephemeral worker has.
const EPHEMERAL_LABEL: (&str, &str) = ("ephemeral", "yes");

/// In a task's `runs_on`, selects the one worker whose registration has this epoch.
pub const EPOCH_LABEL: &str = "quorate.epoch";

/// The settings with which a worker process was started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerProfile {
    /// Display name.
    pub name: Name,
    /// The labels, without the one that `is_ephemeral` implies.
    pub labels: BTreeMap<Name, String>,
    /// Maximum number of concurrent tasks; 1 to [`SLOTS_MAX`].
    pub slots: u32,
    /// Total CPU and memory available to tasks that request resources.
    pub resources: Resources,
    /// How the worker contains the processes of a task.
    pub containment: Containment,
    /// Whether neither the process nor its disk will return.
    pub is_ephemeral: bool,
}

/// Adds the label of ephemeral workers.
pub(crate) fn add_ephemeral_label(labels: &mut BTreeMap<Name, String>) {
    let (key, value) = EPHEMERAL_LABEL;
    labels.extend(key.parse().map(|key| (key, value.to_owned())));
}

/// A node that executes tasks.
///
/// Reachability is not part of the state. The leader times leases on its own clock, and writes a
/// log entry only when a lease ends.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Worker {
    /// Display name; not unique.
    pub name: Name,
    /// Labels to match against the requirements of tasks.
    pub labels: BTreeMap<Name, String>,
    /// Maximum number of concurrent tasks. At least 1.
    pub slots: u32,
    /// Total CPU and memory available to tasks that request resources.
    pub resources: Resources,
    /// Resources in use.
    pub taken: Resources,
    /// How the worker contains the processes of a task.
    pub containment: Containment,
    /// How long the worker may be unreachable before its lease can end.
    pub lease: DurationMs,
    /// The epoch of the current registration.
    pub epoch: Epoch,
    /// The log entry of the latest registration.
    pub registered: LogStamp,
    /// Whether the registration is still valid.
    pub status: WorkerStatus,
    /// The assigned tasks. After the lease ends, only those that continue without a leader, and
    /// those whose job is pinned to the worker.
    pub running: BTreeSet<TaskId>,
    /// Set if a user has drained the worker. Survives a new registration.
    pub drain: Option<Drain>,
    /// Set if the worker has reported that it is shutting down. A new registration clears it.
    pub leaving: Option<LogStamp>,
    /// Set if the worker's clock drifts too much to time a lease. Survives a new registration.
    pub quarantine: Option<Quarantine>,
    /// The last change to the worker, not counting task assignments.
    pub changed: LogStamp,
    /// The worker credential of the latest registration; `None` for the cluster key.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub credential: Since<2, Option<Name>>,
    /// The remote jobs that the worker can run.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub kinds: Since<2, WorkerKinds>,
    /// How many of the `running` tasks take a remote slot.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub remote_running: Since<2, u32>,
    /// The entry that extended the lease for a restart, until that extension has passed. Survives a
    /// new registration.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub extension: Since<3, Option<LogIndex>>,
    /// Whether the worker's release predates namespaces, so that it runs only tasks of `default`.
    /// Recorded only in a cluster that has another namespace.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub is_outdated: Since<3, bool>,
    /// Whether neither the worker's process nor its disk will return.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub is_ephemeral: Since<5, bool>,
    /// The `running` flows that wait for a step, and so take no slot.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub waiting: Since<6, BTreeSet<TaskId>>,
}

/// A user's request to assign no more tasks to a worker.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Drain {
    /// The reason that the user gave; may be empty.
    pub reason: String,
    /// The name that the user gave; may be empty.
    pub by: String,
    /// The log entry that drained the worker.
    pub mark: LogStamp,
}

/// Records that a worker's clock runs too fast or too slow compared with the leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Quarantine {
    /// Clock drift in parts per million: positive if the clock is fast, negative if it is slow.
    pub drift_ppm: i32,
    /// The log entry that quarantined the worker.
    pub mark: LogStamp,
}

/// Identifies one registration of a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Registration {
    /// The worker id.
    pub worker: WorkerId,
    /// The epoch of the registration. A newer epoch invalidates it.
    pub epoch: Epoch,
}

/// How a worker ensures that all processes of a task are killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum Containment {
    /// One PID namespace per task. The kernel kills all its processes at once, and none can escape.
    Pidns,
    /// One cgroup per task, killed as a whole. No process can escape.
    Cgroup,
    /// A process group, plus a scan for processes that left it. A process that evades the scan can
    /// outlive the lease, so two attempts of a task may overlap.
    Pgroup,
}

impl Containment {
    /// All methods, strongest first.
    pub const ALL: [Self; 3] = [Self::Pidns, Self::Cgroup, Self::Pgroup];

    /// Returns the name used in metrics, tables and the API.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::Pidns => "pidns",
            Self::Cgroup => "cgroup",
            Self::Pgroup => "pgroup",
        }
    }
}

impl FromStr for Containment {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|containment| containment.text() == text);
        found.ok_or_else(|| {
            format!(
                "unknown containment {text:?}; use one of: {}",
                Self::ALL.map(Self::text).join(", ")
            )
        })
    }
}

/// Whether a worker holds a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum WorkerStatus {
    /// The worker holds a lease.
    Live,
    /// The lease has ended. The worker must register again.
    Gone {
        /// The log entry that ended the lease.
        mark: LogStamp,
        /// The reason the lease ended.
        cause: LeaseEnd,
    },
}

/// The reason a lease ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum LeaseEnd {
    /// The worker was unreachable for longer than the lease and its safety margins.
    Expired,
    /// The worker shut down with no running tasks and released the lease.
    Released,
}

impl Worker {
    /// Returns the epoch of the current registration.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Whether the worker holds a lease.
    #[must_use]
    pub fn is_live(&self) -> bool {
        matches!(self.status, WorkerStatus::Live)
    }

    /// Whether the worker holds a lease and has tasks.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.is_live() && !self.running.is_empty()
    }

    /// Whether the worker is ephemeral and gone, and no task waits for it. Lists leave it out.
    #[must_use]
    pub fn has_departed(&self) -> bool {
        *self.is_ephemeral && !self.is_live() && self.running.is_empty()
    }

    /// Returns the labels that the worker chose, which its credential must allow.
    pub fn own_labels(&self) -> impl Iterator<Item = (&Name, &String)> {
        self.labels
            .iter()
            .filter(|(key, _)| !*self.is_ephemeral || key.as_str() != EPHEMERAL_LABEL.0)
    }

    /// Whether the worker is not drained, shutting down or quarantined. Ignores the lease.
    #[must_use]
    pub fn is_eligible(&self) -> bool {
        self.drain.is_none() && self.leaving.is_none() && self.quarantine.is_none()
    }

    /// Returns how many more tasks that take an ordinary slot can be assigned to the worker.
    #[must_use]
    pub fn slots_free(&self) -> usize {
        self.slots_free_of(SlotKind::Local)
    }

    /// Returns the number of slots of one kind.
    #[must_use]
    pub fn slots_of(&self, slot: SlotKind) -> u32 {
        match slot {
            SlotKind::Local => self.slots,
            SlotKind::Remote => self.kinds.remote_slots,
        }
    }

    /// Returns the number of slots of one kind that are in use.
    #[must_use]
    pub fn slots_taken_of(&self, slot: SlotKind) -> usize {
        let remote = *self.remote_running as usize;
        match slot {
            SlotKind::Local => self.running.len().saturating_sub(remote + self.waiting.len()),
            SlotKind::Remote => remote,
        }
    }

    /// Returns how many more tasks that take this kind of slot can be assigned to the worker.
    #[must_use]
    pub fn slots_free_of(&self, slot: SlotKind) -> usize {
        if self.is_live() && self.is_eligible() {
            (self.slots_of(slot) as usize).saturating_sub(self.slots_taken_of(slot))
        } else {
            0
        }
    }

    /// Returns the CPU and memory that no running task has reserved.
    #[must_use]
    pub fn resources_free(&self) -> Resources {
        self.resources.minus(self.taken)
    }

    /// Returns when the worker is removed, if it has no lease and no task that continues there.
    pub(crate) fn removed_at(&self) -> Option<UnixMs> {
        match self.status {
            WorkerStatus::Gone { mark: stamp, .. } if self.running.is_empty() => {
                Some(stamp.at.after(if *self.is_ephemeral {
                    FORGET_EPHEMERAL_AFTER
                } else {
                    FORGET_AFTER
                }))
            }
            WorkerStatus::Gone { .. } | WorkerStatus::Live => None,
        }
    }

    /// Whether the worker can run the task's kind. Only remote jobs need a kind to be advertised.
    #[must_use]
    pub fn has_kind(&self, demand: &Requirements) -> bool {
        let job = demand.job.as_ref();
        job.is_none_or(|job| self.kinds.kinds.contains(&job.kind) && self.slots_of(job.slot) > 0)
    }

    /// Whether the worker has the labels and the kind that a task needs.
    pub(crate) fn matches(&self, demand: &Requirements) -> bool {
        self.has_labels(&demand.labels) && self.has_kind(demand)
    }

    /// Whether the worker may continue with a job that is pinned to it. A drain does not prevent
    /// this, because the job cannot move.
    pub(crate) fn accepts_pinned_jobs(&self) -> bool {
        self.is_live() && self.leaving.is_none() && self.quarantine.is_none()
    }

    /// Whether the worker has all the given labels.
    #[must_use]
    pub fn has_labels(&self, wanted: &BTreeMap<Name, String>) -> bool {
        wanted.iter().all(|(name, value)| match self.labels.get(name) {
            Some(own) => own == value,
            None => name.as_str() == EPOCH_LABEL && value.parse() == Ok(self.epoch.0),
        })
    }
}
