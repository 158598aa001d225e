//! Aliases that keep the public names of earlier releases working. Hidden from the documentation.
//!
//! New code uses the current names, and nothing in this crate depends on these.

use std::collections::{BTreeMap, BTreeSet};

use crate::apply::command::{AdvanceSchedule, Command, ResolvedParams};
use crate::plan::{DueSchedule, Fire, ResolvedTrigger, Ticks};
use crate::state::State;
use crate::state::blocker::BlockedReason;
use crate::state::concurrency::QueueBlockers;
use crate::state::idempotency::IdempotencyKey;
use crate::state::ready_queue::QueueKey;
use crate::types::alert::{AlertKind, Notification};
use crate::types::alert_key::AlertKey;
use crate::types::alert_outbox::AlertOutbox;
use crate::types::audit::AuditAction;
use crate::types::backfill::Backfill;
use crate::types::id::{Name, RunId, TaskId, UnixMs};
use crate::types::rejection::Rejection;
use crate::types::reply::Answer;
use crate::types::reuse::Origin;
use crate::types::run::Run;
use crate::types::schedule::ScheduleId;
use crate::types::task::{RunningAttempt, Task};
use crate::types::trigger::{TriggerName, TriggerState};
use crate::types::wait::Progress;
use crate::types::workflow::{
    Definition, Dependency, Requirements, Resources, ScheduleDefinition, TriggerDefinition, Wait,
};

pub(crate) mod root {
    pub use crate::state::blocker::BlockedReason as Obstacle;
    pub use crate::state::concurrency::QueueBlockers as Ahead;
    pub use crate::state::ready_queue::QueueKey as Place;
    pub use crate::types::alert::Notification as Notice;
    pub use crate::types::alert_key::AlertKey as Concern;
    pub use crate::types::alert_outbox::{
        AlertOutbox as Mailbox, DeliveryError as Trouble, NOTIFICATIONS_MAX as NOTICES_MAX,
        NotificationBatch as Message,
    };
    pub use crate::types::audit::{Actor as Asker, AuditAction as Gist, AuditRecord as Deed};
    pub use crate::types::backfill::{
        BACKFILL_TIMES_MAX as BACKFILL_INSTANTS_MAX, BackfillTime as PastInstant,
    };
    pub use crate::types::concurrency::ConcurrencyTicket as Turn;
    pub use crate::types::intervention::{Attribution as Word, InterventionKind as Act};
    pub use crate::types::reuse::{ReusedTask as Carried, ReusedTasks as HeadStart};
    pub use crate::types::run::ArchivedRun as Retired;
    pub use crate::types::run_summary::RunSummary as Course;
    pub use crate::types::schedule::{
        PausedInterval as Rest, PriorVersion as Before, SkipReason as Pass,
    };
    pub use crate::types::task::{
        ForcedResult as Ruling, LogStamp as Mark, ManualAction as Verdict,
        RunningAttempt as Flight, UpstreamCounts as Tally, UpstreamResult as Edge,
    };
    pub use crate::types::wait::{
        DEPENDENCY_WINDOWS_MAX as STRETCHES_MAX, DependencyWindow as Stretch,
        ObservedRun as Sighting, WaitState as Awaited,
    };
}

pub(crate) mod workflow {
    pub use crate::types::workflow::{
        ExpectedResult as Wanted, OnWaitTimeout as OnOverdue, Requirements as Demand,
        SENSOR_KIND as LOOK, is_preemptible as gives_way,
    };
}

pub(crate) mod command {
    pub use crate::apply::command::{
        BackfillSegment as Portion, BeginExternalOp as BeginDeed,
        BeginWorkerShutdown as WithdrawWorker, CancelWorkerShutdown as ReturnWorker,
        CompleteExternalOp as EndDeed, RecordAudit as NoteDeed, RecordClockDrift as JudgeClock,
        ReleaseTask as PassTask, RequestApproval as AskPerson, ResolvedParams as Given,
        SetBackfillStatus as SteerBackfill, TickDecision as Turn,
    };
}

pub(crate) mod plan {
    pub use crate::plan::{
        PartialRun as Begun, RerunScope as Scope, ResolvedTrigger as FoundTrigger,
        TICK_DECISIONS_MAX as TURNS_MAX, partial_run as begun_by, rerun as repeat,
        reuse_results as go_on, run_overrides as vars_given, select_tasks as part,
        tick_decisions as turns,
    };
}

impl AlertKind {
    #[doc(hidden)]
    #[must_use]
    pub fn is_trouble(self) -> bool {
        self.is_problem()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_among(self, asked: &BTreeSet<Self>) -> bool {
        self.is_included_in(asked)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_of_cluster(self) -> bool {
        self.is_cluster_alert()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_of_all_nodes(self) -> bool {
        self.is_node_independent()
    }
}

impl Backfill {
    #[doc(hidden)]
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.is_finished()
    }
}

impl BlockedReason {
    #[doc(hidden)]
    #[must_use]
    pub fn is_lasting(&self) -> bool {
        self.needs_operator()
    }
}

impl Command {
    #[doc(hidden)]
    #[must_use]
    pub fn gist(&self, state: &State) -> Option<AuditAction> {
        self.audit_action(state)
    }
}

impl DueSchedule {
    #[doc(hidden)]
    #[must_use]
    pub fn said(&self) -> Option<&ScheduleDefinition> {
        self.definition()
    }

    #[doc(hidden)]
    pub fn end_rest(&mut self, now: UnixMs) {
        self.simulate_resume(now)
    }

    #[doc(hidden)]
    pub fn go_back(&mut self, to: UnixMs) {
        self.simulate_outage(to)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn turns(
        &self,
        now: UnixMs,
        turns_max: usize,
        passed_max: u64,
        complete: &dyn Fn(&Fire<'_>) -> Result<ResolvedParams, String>,
    ) -> Vec<AdvanceSchedule> {
        self.tick_decisions(now, turns_max, passed_max, complete)
    }
}

impl Notification {
    #[doc(hidden)]
    #[must_use]
    pub fn concern(&self) -> AlertKey<'_> {
        self.alert_key()
    }
}

impl Progress {
    #[doc(hidden)]
    pub fn take_in(
        &mut self,
        wanted: &Dependency,
        id: RunId,
        run: &Run,
        definition: &Definition,
    ) -> bool {
        self.observe_run(wanted, id, run, definition)
    }
}

impl Rejection {
    #[doc(hidden)]
    #[must_use]
    pub fn is_meant(&self) -> bool {
        self.is_intended()
    }
}

impl Requirements {
    #[doc(hidden)]
    #[must_use]
    pub fn shown(&self) -> String {
        self.format_labels()
    }
}

impl ResolvedTrigger {
    #[doc(hidden)]
    #[must_use]
    pub fn said(&self) -> Option<&TriggerDefinition> {
        self.definition()
    }
}

impl Resources {
    #[doc(hidden)]
    #[must_use]
    pub fn read_cpu(text: &str) -> Option<u32> {
        Self::parse_cpu(text)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn read_memory(text: &str) -> Option<u64> {
        Self::parse_memory(text)
    }
}

impl Run {
    #[doc(hidden)]
    #[must_use]
    pub fn gives_way(&self) -> bool {
        self.is_preemptible()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_going(&self) -> bool {
        self.can_start_tasks()
    }
}

impl State {
    #[doc(hidden)]
    #[must_use]
    pub fn obstacle(&self, task: TaskId) -> Option<BlockedReason> {
        self.blocked_reason(task)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn mailboxes(&self) -> &BTreeMap<Name, AlertOutbox> {
        self.outboxes()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn ahead_of(&self, id: RunId) -> Option<QueueBlockers> {
        self.queue_blockers(id)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn says_refusal(&self, workflow: &Name, trigger: &Name, reason: &str) -> bool {
        self.has_recent_refusal(workflow, trigger, reason)
    }

    #[doc(hidden)]
    pub fn coming_schedules(&self) -> impl Iterator<Item = &(UnixMs, ScheduleId)> {
        self.upcoming_schedules()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn ready_places(&self) -> Vec<QueueKey> {
        self.ready_keys()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn ready_fronts(&self) -> Vec<QueueKey> {
        self.ready_heads()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn answered(&self, key: &IdempotencyKey) -> Option<Answer> {
        self.cached_answer(key)
    }

    #[doc(hidden)]
    pub fn watched(&self) -> impl Iterator<Item = &TriggerName> {
        self.file_triggers()
    }
}

impl Task {
    #[doc(hidden)]
    #[must_use]
    pub fn flight(&self) -> Option<&RunningAttempt> {
        self.running_attempt()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn done_by(&self) -> Option<Origin> {
        self.reused_from()
    }
}

impl Ticks<'_> {
    #[doc(hidden)]
    #[must_use]
    pub fn is_left_out(&self, at: UnixMs) -> bool {
        self.is_excluded(at)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn next_kept(&self, after: UnixMs) -> Option<UnixMs> {
        self.next_included(after)
    }
}

impl TriggerState {
    #[doc(hidden)]
    #[must_use]
    pub fn has_begun(&self, event: &str) -> bool {
        self.has_started_run(event)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn has_forgotten(&self) -> bool {
        self.may_have_evicted()
    }
}

impl Wait {
    #[doc(hidden)]
    #[must_use]
    pub fn looks(&self) -> usize {
        self.sensor_count()
    }
}

/// The switch for seeded faults, which are now patches in `tests/mutants`.
#[doc(hidden)]
pub mod mutant {
    /// Always false.
    #[must_use]
    pub const fn is(_name: &str) -> bool {
        false
    }
}
