//! Explains why a ready task does not start, or why a running task cannot report its result.

use std::fmt;

use crate::format::Feature;
use crate::state::State;
use crate::state::job::JobBlocker;
use crate::types::id::{Name, TaskId, WorkerId};
use crate::types::job::JobKind;
use crate::types::namespace::Namespace;
use crate::types::worker::{EPOCH_LABEL, Worker};
use crate::types::workflow::{Requirements, Resources};

/// The reason a ready or running task is blocked. Its `Display` text completes "waiting for ...".
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlockedReason {
    /// The task's pool does not exist.
    NoSuchPool {
        /// The pool name.
        pool: Name,
    },
    /// The pool has fewer slots than the task needs.
    PoolTooSmall {
        /// The pool.
        pool: Name,
        /// The number of slots the task needs.
        wanted: u32,
        /// The size of the pool.
        slots: u32,
    },
    /// Other tasks hold the slots of the pool.
    PoolTaken {
        /// The pool.
        pool: Name,
        /// The number of slots in use.
        taken: u32,
        /// The size of the pool.
        slots: u32,
    },
    /// No worker is live.
    NoWorker,
    /// No live worker has the required labels.
    NoLabels {
        /// The required labels, such as `disk=ssd, zone=eu`.
        labels: String,
    },
    /// No worker with the required labels has enough resources, even when idle.
    TooLarge {
        /// The resources the task needs.
        wanted: Resources,
    },
    /// All suitable workers are drained, shutting down, or quarantined for clock drift.
    Barred,
    /// The task is preemptible, as in a backfill, and the remaining capacity is reserved for other
    /// runs.
    Spared,
    /// The task continues on a worker that the leader cannot reach.
    Away {
        /// The worker id.
        worker: WorkerId,
        /// The worker name.
        name: Name,
    },
    /// Like [`Away`](Self::Away), but only until the task's `disconnect_grace` ends.
    InGrace {
        /// The worker id.
        worker: WorkerId,
        /// The worker name.
        name: Name,
    },
    /// All suitable workers are full.
    Full {
        /// The required labels; may be empty.
        labels: String,
        /// The resources the task needs in addition to a slot.
        resources: Resources,
    },
    /// No live worker with the required labels can run the task's kind.
    NoKind {
        /// The kind that the task needs.
        job: JobKind,
        /// The required labels; may be empty.
        labels: String,
    },
    /// The task's remote job does not progress.
    Job(JobBlocker),
    /// The task's namespace has reached its quota of slots.
    SlotQuota {
        /// The namespace.
        namespace: Namespace,
        /// The number of slots in use.
        taken: u64,
        /// The quota.
        slots: u64,
    },
    /// The credentials of all matching workers exclude the task's namespace.
    NotServed {
        /// The namespace.
        namespace: Namespace,
    },
    /// All matching workers run a release without namespaces.
    Outdated {
        /// The namespace.
        namespace: Namespace,
    },
    /// There is free capacity, but a larger or earlier task is waiting for it.
    Reserved,
    /// The task's run, or the task in all its runs, has reached a limit on running tasks.
    ActiveLimit {
        /// The workflow key that sets the limit.
        key: &'static str,
        /// The number of running tasks.
        running: u32,
        /// The limit.
        limit: u32,
    },
    /// Every suitable worker is ephemeral, and the task must not be lost.
    OnlyEphemeral,
}

impl BlockedReason {
    /// The kind of remote job that no live worker can run, if that blocks the task.
    #[must_use]
    pub fn missing_kind(&self) -> Option<&JobKind> {
        if let Self::Job(JobBlocker::NoSuccessor(reason)) = self {
            return reason.missing_kind();
        }
        if let Self::NoKind { job, .. } = self { Some(job) } else { None }
    }

    /// Returns the blocked reason of a task that only has to wait for free capacity.
    #[must_use]
    pub fn full(demand: &Requirements) -> Self {
        Self::Full { labels: demand.format_labels(), resources: demand.resources }
    }

    /// Whether an operator has to act, because waiting will not unblock the task.
    #[must_use]
    pub fn needs_operator(&self) -> bool {
        match self {
            Self::NoSuchPool { .. }
            | Self::PoolTooSmall { .. }
            | Self::NoLabels { .. }
            | Self::TooLarge { .. }
            | Self::Away { .. }
            | Self::NoKind { .. }
            | Self::NotServed { .. }
            | Self::Outdated { .. }
            | Self::OnlyEphemeral
            | Self::Barred => true,
            Self::SlotQuota { slots, .. } => *slots == 0,
            Self::InGrace { .. }
            | Self::PoolTaken { .. }
            | Self::NoWorker
            | Self::Spared
            | Self::Reserved
            | Self::ActiveLimit { .. }
            | Self::Full { .. } => false,
            Self::Job(blocker) => blocker.needs_operator(),
        }
    }
}

impl State {
    /// Whether all nodes agree on the workers that a task's labels select.
    pub(crate) fn can_select(&self, demand: &Requirements) -> bool {
        self.has(Feature::Rehearsals) || !demand.labels.contains_key(EPOCH_LABEL)
    }

    /// Returns what a ready task waits for. Returns `None` if the task does not exist or runs
    /// without a known problem, and [`BlockedReason::Full`] if the next plan will start it. Linear
    /// in the number of workers.
    #[must_use]
    pub fn blocked_reason(&self, task: TaskId) -> Option<BlockedReason> {
        if let Some(running) = self.task(task).ok()?.running_attempt() {
            let worker = running.worker;
            let away = self.workers().get(&worker).filter(|holder| !holder.is_live());
            return match away.filter(|_| !running.is_orphaned()) {
                Some(away) if self.local_grace(task).is_some() => {
                    Some(BlockedReason::InGrace { worker, name: away.name.clone() })
                }
                Some(away) => Some(BlockedReason::Away { worker, name: away.name.clone() }),
                None => self.job_blocker(task, running).map(BlockedReason::Job),
            };
        }
        let demand = &self.task_definition(task).ok()?.demand;
        let is_preemptible = self.runs().get(&task.run).is_some_and(|run| run.is_preemptible());
        let share = self.share_of(task.run);
        let reason = self.blocked_reason_for(demand, &share.namespace, is_preemptible);
        if !reason.needs_operator() && self.lacks_permanent_worker(task) {
            return Some(BlockedReason::OnlyEphemeral);
        }
        if let Some(limit) = self.reached_limit(task).filter(|_| !reason.needs_operator()) {
            return Some(limit);
        }
        let quota = share.quotas.slots.filter(|slots| share.running >= *slots);
        Some(if let Some(slots) = quota.filter(|_| !reason.needs_operator()) {
            let (namespace, taken) = (share.namespace.clone(), share.running);
            BlockedReason::SlotQuota { namespace, taken, slots }
        } else if matches!(reason, BlockedReason::Full { .. }) && self.yields(task, demand) {
            BlockedReason::Reserved
        } else {
            reason
        })
    }

    /// Whether a task has room to start, but a task without room may be reserving it.
    fn yields(&self, task: TaskId, demand: &Requirements) -> bool {
        // Dispatch timeouts store the reason, so it cannot change in a released format.
        if !self.has(Feature::YieldReason) || !self.has_free_worker(task, demand) {
            return false;
        }
        let (share, own) = (self.share_of(task.run), self.queue_key(task).map(|(key, _)| key));
        let is_larger = |size: Resources| !size.fit_in(demand.resources);
        (demand.resources != Resources::default() && self.ready_sizes().any(is_larger))
            || self.queue_of(share).lines().any(|(other, line)| {
                (share.quotas.slots.is_some() || other.has_same_pool(demand))
                    && other != demand
                    && line.first() < own.as_ref()
            })
    }

    /// Whether a suitable worker has room for a task now.
    pub(super) fn has_free_worker(&self, task: TaskId, demand: &Requirements) -> bool {
        self.workers.values().any(|worker| {
            worker.slots_free_of(demand.slot()) > 0
                && worker.matches(demand)
                && demand.resources.fit_in(worker.resources_free())
                && self.serves(worker, task.run)
                && self.tolerates(task, worker)
        })
    }

    /// Whether the pool of a task, if it has one, exists and has enough free slots.
    pub(crate) fn pool_has_room(&self, demand: &Requirements) -> bool {
        let share = demand.pool.as_ref();
        share.is_none_or(|it| self.pools.get(&it.name).is_some_and(|pool| pool.has_room_for(it)))
    }

    pub(super) fn blocked_reason_for(
        &self,
        demand: &Requirements,
        namespace: &Namespace,
        is_preemptible: bool,
    ) -> BlockedReason {
        let Requirements { labels, resources, .. } = demand;
        if let Some(blocker) = self.pool_blocker(demand, is_preemptible) {
            return blocker;
        }
        let live = || self.workers().values().filter(|worker| worker.is_live());
        let suited = || live().filter(|worker| worker.matches(demand));
        let large_enough = |worker: &&Worker| resources.fit_in(worker.resources);
        let serves = |worker: &&Worker| self.scope_of(worker).includes(namespace);
        let serving = || suited().filter(large_enough).filter(serves);
        if live().next().is_none() {
            BlockedReason::NoWorker
        } else if !self.can_select(demand) || !live().any(|worker| worker.has_labels(labels)) {
            BlockedReason::NoLabels { labels: demand.format_labels() }
        } else if let Some(job) = demand.job.as_ref().filter(|_| suited().next().is_none()) {
            BlockedReason::NoKind { job: job.clone(), labels: demand.format_labels() }
        } else if !suited().any(|worker| large_enough(&worker)) {
            BlockedReason::TooLarge { wanted: *resources }
        } else if serving().next().is_none() {
            let mut scopes = suited().filter(large_enough).map(|worker| self.scope_of(worker));
            if scopes.any(|scope| scope.credential_allows(namespace)) {
                BlockedReason::Outdated { namespace: namespace.clone() }
            } else {
                BlockedReason::NotServed { namespace: namespace.clone() }
            }
        } else if !serving().any(Worker::is_eligible) {
            BlockedReason::Barred
        } else if is_preemptible && serving().any(|worker| is_last_slot(worker, demand)) {
            BlockedReason::Spared
        } else {
            BlockedReason::full(demand)
        }
    }

    fn pool_blocker(&self, demand: &Requirements, is_preemptible: bool) -> Option<BlockedReason> {
        let share = demand.pool.as_ref()?;
        let name = || share.name.clone();
        let Some(pool) = self.pools().get(&share.name) else {
            return Some(BlockedReason::NoSuchPool { pool: name() });
        };
        let (slots, wanted) = (pool.slots, share.slots);
        if wanted > slots {
            return Some(BlockedReason::PoolTooSmall { pool: name(), wanted, slots });
        }
        let taken = pool.taken;
        if is_preemptible && wanted < slots && taken + wanted == slots {
            return Some(BlockedReason::Spared);
        }
        (!pool.has_room_for(share)).then(|| BlockedReason::PoolTaken { pool: name(), taken, slots })
    }
}

/// Whether the worker has capacity for exactly one such task.
fn is_last_slot(worker: &Worker, demand: &Requirements) -> bool {
    let (wanted, free) = (demand.resources, worker.resources_free());
    let slots = worker.slots_free_of(demand.slot());
    let fits_once = slots == 1 || !wanted.fit_in(free.minus(wanted));
    slots > 0 && wanted.fit_in(free) && fits_once
}

// Apply must not store this text; it uses `reason::of_dispatch_timeout`.
impl fmt::Display for BlockedReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoSuchPool { pool } => write!(f, "pool {pool}, which does not exist"),
            Self::PoolTooSmall { pool, slots: 0, .. } => {
                write!(f, "a slot in pool {pool}, which is closed (0 slots)")
            }
            Self::PoolTooSmall { pool, wanted, slots } => {
                write!(f, "{wanted} slots in pool {pool}, which has only {slots}")
            }
            Self::PoolTaken { pool, taken, slots } => {
                write!(f, "a slot in pool {pool} ({taken} of {slots} in use)")
            }
            Self::NoWorker => f.write_str("a worker; no worker is live"),
            Self::NoLabels { labels } => {
                write!(f, "a worker with {labels}; no live worker matches")
            }
            Self::TooLarge { wanted } => {
                write!(f, "a worker with {wanted}; no live worker is large enough")
            }
            Self::Barred => f.write_str(
                "an eligible worker; all matching workers are drained, shutting down or \
                 quarantined",
            ),
            Self::InGrace { worker, name } => write!(
                f,
                "worker {name}, which is unreachable; the task may run there until its \
                 `disconnect_grace` ends. If that machine is off, you can end the wait with: \
                 quorate worker forget {worker}"
            ),
            Self::Away { worker, name } => write!(
                f,
                "worker {name}, which is unreachable; the task continues there and will not \
                 start elsewhere. If that machine is permanently down, run: quorate worker \
                 forget {worker}"
            ),
            Self::NoKind { job: JobKind { kind, .. }, labels } => {
                let with =
                    if labels.is_empty() { String::new() } else { format!(" with {labels}") };
                write!(f, "a worker{with} that can run {kind} tasks; no live worker can")
            }
            Self::Job(blocker) => blocker.fmt(f),
            Self::SlotQuota { namespace, taken, slots } => {
                write!(f, "the slots quota of namespace {namespace} ({taken} of {slots} in use)")
            }
            Self::NotServed { namespace } => write!(
                f,
                "a worker for namespace {namespace}; all matching workers are reserved for other \
                 namespaces, or their credential is revoked"
            ),
            Self::Outdated { namespace } => write!(
                f,
                "a worker for namespace {namespace}; the matching workers are older than 0.3.0 \
                 and run only tasks of `default`. Upgrade a worker"
            ),
            Self::ActiveLimit { key, running, limit } => {
                write!(f, "a place under `{key}` ({running} of {limit} running)")
            }
            Self::OnlyEphemeral => f.write_str(
                "a permanent worker, because of its `on_lost` or `on_master_loss`; to allow an \
                 ephemeral one, select it with `group` or `runs_on`",
            ),
            Self::Reserved => f.write_str("capacity that is reserved for a larger or earlier task"),
            Self::Spared => {
                f.write_str("free capacity; the remainder is reserved for higher-priority runs")
            }
            Self::Full { labels, resources } => {
                f.write_str("a free slot")?;
                if *resources != Resources::default() {
                    write!(f, " and {resources}")?;
                }
                if labels.is_empty() { Ok(()) } else { write!(f, " on a worker with {labels}") }
            }
        }
    }
}
