//! Stores reasons, and derives them from rejections and blockers.
//!
//! Every node must store the same bytes for the same log entry, whichever release it runs. Apply
//! must therefore never store the `Display` text of a [`Reason`], [`Rejection`],
//! [`DefinitionError`] or [`BlockedReason`], which is for users and may change.

use crate::state::State;
use crate::state::blocker::BlockedReason;
use crate::types::id::TaskId;
use crate::types::namespace_error::NamespaceError;
use crate::types::reason::{Reason, ReasonCode};
use crate::types::rejection::Rejection;
use crate::types::workflow::validate::{
    ARMS_MAX, CATCH_UP_MAX, CONDITION_BYTES_MAX, DefinitionError, EDGES_MAX, ENV_BYTES_MAX,
    INSTANTS_MAX, PATTERN_BYTES_MAX, RETRIES_MAX, SCHEDULES_MAX, TASKS_MAX, TRIGGERS_MAX,
};
use crate::types::workflow::{LIMIT_MAX, POOL_SLOTS_MAX, Resources};

impl State {
    /// Returns the code field for a reason. It stays unset until the cluster version allows it.
    pub(crate) fn code_of(&self, reason: &Reason) -> ReasonCode {
        reason.stored_code(self.cluster_version())
    }

    /// Sets or clears the note of a task, which must exist.
    pub(crate) fn set_note(&mut self, task: TaskId, reason: Option<&Reason>) {
        let code = reason.map(|reason| self.code_of(reason)).unwrap_or_default();
        let found = self.task_mut(task);
        (found.note, found.note_code) = (reason.map(Reason::stored_text), code);
    }
}

/// Returns the reason why a run could not start.
///
/// Every rejection that `StartRun::apply` can return needs an arm here. Any other rejection gets a
/// fixed reason, so that a missing arm cannot make nodes diverge.
#[expect(clippy::wildcard_enum_match_arm, reason = "starting a run returns no other rejection")]
pub(crate) fn of_rejection(rejection: &Rejection) -> Reason {
    match rejection {
        Rejection::NoSuchWorkflow { workflow } => Reason::workflow_not_found(workflow),
        Rejection::NoSuchVersion { workflow, version } => {
            Reason::version_not_found(workflow, u64::from(*version))
        }
        Rejection::ParamsTooLarge { bytes, bytes_max } => {
            Reason::params_too_large(*bytes, *bytes_max)
        }
        Rejection::RunExists { run } => Reason::run_exists(run),
        Rejection::RunSkipped { workflow, run, limit } => {
            Reason::concurrency_limit(workflow, u64::from(*limit), run)
        }
        Rejection::QueueFull { workflow, queued_max } => Reason::queue_full(workflow, *queued_max),
        Rejection::BadHeadStart { position } => Reason::task_not_reusable(u64::from(*position)),
        Rejection::BadDefinition(error) => Reason::invalid_workflow(&definition_error(error)),
        Rejection::NoSuchBundle { bundle } => Reason::bundle_not_found(bundle),
        Rejection::Namespace(NamespaceError::NotGranted { namespace, workflow, .. }) => {
            Reason::grant_missing(namespace, workflow)
        }
        _ => Reason::run_rejected(),
    }
}

/// Returns the frozen text of a definition error. These have no codes, because only a trigger that
/// fires with an inline workflow stores one, and the leader never proposes that.
fn definition_error(error: &DefinitionError) -> String {
    use DefinitionError as E;
    match error {
        E::Empty => "it has no tasks; add at least one".to_owned(),
        E::TooManyTasks { tasks } => format!(
            "it has {tasks} tasks; {TASKS_MAX} is the most: split it into several workflows"
        ),
        E::TooManyEdges { edges } => format!(
            "it has {edges} dependencies; {EDGES_MAX} is the most: let tasks join in between"
        ),
        E::DuplicateTask { id } => format!("two tasks have the id {id}"),
        E::NoSuchNeed { id } => format!("task {id} needs a task that does not exist"),
        E::UnorderedNeeds { id } => format!("task {id} lists a dependency twice or out of order"),
        E::Cycle { path } => format!("tasks wait for each other: {path}"),
        E::EnvTooLarge { id, bytes } => {
            format!("the environment of task {id} takes {bytes} bytes; {ENV_BYTES_MAX} is the most")
        }
        E::BadTarget { id } => {
            format!("the switch {id} names a task that does not need it, or one twice")
        }
        E::BadHook { id } => format!(
            "the hook {id} must be work or a workflow, by itself, behind all tasks, and once"
        ),
        E::ImpatientTarget { id } => {
            format!("task {id} is chosen by a switch, so its trigger rule cannot be always")
        }
        E::TooManyConditions { id } => format!(
            "task {id} has too many conditions, or one that is too long; {ARMS_MAX} of \
             {CONDITION_BYTES_MAX} bytes is the most"
        ),
        E::TooManySchedules { schedules } => {
            format!("it has {schedules} schedules; {SCHEDULES_MAX} is the most")
        }
        E::BadSchedule { name } => format!(
            "schedule {name} must have a name of its own, a pattern of at most \
             {PATTERN_BYTES_MAX} bytes, a period of a second or more, or 1 to \
             {INSTANTS_MAX} instants in their order; and catches up with at most \
             {CATCH_UP_MAX} runs"
        ),
        E::TooManyRetries { id, limit } => {
            format!("task {id} asks for {limit} retries; {RETRIES_MAX} is the most")
        }
        E::BadConcurrency => {
            format!("`concurrency` takes a limit of 1 to {LIMIT_MAX}, and a key of a few words")
        }
        E::BadPoolShare { id, slots } => {
            format!("task {id} takes {slots} slots of its pool; say 1 to {POOL_SLOTS_MAX}")
        }
        E::BadItems { id, why } => format!("task {id} cannot be done for each item: {why}"),
        E::TooManyTriggers { triggers } => {
            format!("it has {triggers} triggers; {TRIGGERS_MAX} is the most")
        }
        E::BadTrigger { name } => format!(
            "trigger {name} must have a name of its own, a path of at most \
             {PATTERN_BYTES_MAX} bytes, and look at it every second at the most"
        ),
        E::BadWait { id, why } => format!("task {id} cannot wait: {why}"),
        E::BadRules(why) => format!("invalid scheduling rules: {why}"),
        E::BadWorkspace { id, why } => format!("invalid workspace in task {id}: {why}"),
    }
}

/// Returns the reason of a task that was still blocked at its dispatch timeout.
pub(crate) fn of_dispatch_timeout(blocker: &BlockedReason) -> Reason {
    match blocker {
        BlockedReason::NoSuchPool { pool } => Reason::dispatch_pool_missing(pool),
        BlockedReason::PoolTooSmall { pool, slots: 0, .. } => Reason::dispatch_pool_closed(pool),
        BlockedReason::PoolTooSmall { pool, wanted, slots } => {
            Reason::dispatch_pool_too_small(u64::from(*wanted), pool, u64::from(*slots))
        }
        BlockedReason::PoolTaken { pool, taken, slots } => {
            Reason::dispatch_pool_full(pool, u64::from(*taken), u64::from(*slots))
        }
        BlockedReason::ActiveLimit { key, limit, .. } => {
            Reason::dispatch_active_limit(key, u64::from(*limit))
        }
        BlockedReason::NoWorker => Reason::dispatch_no_worker(),
        BlockedReason::NoLabels { labels } => Reason::dispatch_no_matching_worker(labels),
        BlockedReason::TooLarge { wanted } => Reason::dispatch_no_matching_worker(wanted),
        BlockedReason::Barred => Reason::dispatch_no_eligible_worker(),
        BlockedReason::OnlyEphemeral => Reason::dispatch_no_matching_worker(&"a permanent disk"),
        BlockedReason::Away { worker, name } | BlockedReason::InGrace { worker, name } => {
            Reason::dispatch_worker_unreachable(name, worker)
        }
        BlockedReason::NoKind { job, .. } => Reason::dispatch_no_worker_for_kind(&job.kind),
        BlockedReason::Job(_) => Reason::dispatch_job_pending(),
        BlockedReason::SlotQuota { namespace, slots, .. } => {
            Reason::dispatch_slot_quota(namespace, *slots)
        }
        BlockedReason::NotServed { namespace } | BlockedReason::Outdated { namespace } => {
            Reason::dispatch_no_worker_for_namespace(namespace)
        }
        BlockedReason::Spared | BlockedReason::Reserved => Reason::dispatch_capacity_reserved(),
        BlockedReason::Full { labels, resources } => {
            match (*resources == Resources::default(), labels.is_empty()) {
                (true, true) => Reason::dispatch_no_slot(),
                (true, false) => Reason::dispatch_no_slot_with_labels(labels),
                (false, true) => Reason::dispatch_no_resources(resources),
                (false, false) => Reason::dispatch_no_resources_with_labels(resources, labels),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::types::id::{Name, RunId, WorkerId};

    const RUN: RunId = RunId(Uuid::from_u128(7));

    fn name() -> Name {
        "etl".parse().unwrap()
    }

    #[test]
    fn rejection_texts_are_frozen() {
        let pin =
            |found: &Rejection, text: &str| assert_eq!(of_rejection(found).stored_text(), text);
        pin(&Rejection::NoSuchWorkflow { workflow: name() }, "no workflow etl");
        pin(
            &Rejection::NoSuchVersion { workflow: name(), version: 3 },
            "workflow etl has no version 3",
        );
        pin(
            &Rejection::ParamsTooLarge { bytes: 2, bytes_max: 3 },
            "the parameters, variables and labels take 2 bytes; 3 is the most",
        );
        pin(
            &Rejection::RunExists { run: RUN },
            "run 00000000-0000-0000-0000-000000000007 exists already",
        );
        pin(
            &Rejection::RunSkipped { workflow: name(), run: RUN, limit: 4 },
            "run 00000000-0000-0000-0000-000000000007 of workflow etl is under way, and 4 \
             at once is the most: wait for it, or cancel it",
        );
        pin(
            &Rejection::QueueFull { workflow: name(), queued_max: 3 },
            "3 runs of workflow etl wait already, the most: cancel some",
        );
        pin(
            &Rejection::BadHeadStart { position: 2 },
            "the task at position 2 cannot be what the run has behind it or begins with",
        );
        pin(
            &Rejection::BadDefinition(DefinitionError::Empty),
            "the workflow is not valid: it has no tasks; add at least one",
        );
        pin(&Rejection::TooManyTokens, "the run was rejected");
    }

    #[test]
    fn workflow_error_texts_are_frozen() {
        use DefinitionError as E;
        let pin = |found: &E, text: &str| assert_eq!(definition_error(found), text);
        pin(&E::Empty, "it has no tasks; add at least one");
        pin(
            &E::TooManyTasks { tasks: 2 },
            "it has 2 tasks; 10000 is the most: split it into several workflows",
        );
        pin(
            &E::TooManyEdges { edges: 2 },
            "it has 2 dependencies; 50000 is the most: let tasks join in between",
        );
        pin(&E::Cycle { path: "x".to_owned() }, "tasks wait for each other: x");
        pin(&E::TooManySchedules { schedules: 2 }, "it has 2 schedules; 32 is the most");
        pin(
            &E::BadSchedule { name: name() },
            "schedule etl must have a name of its own, a pattern of at most 512 bytes, a \
             period of a second or more, or 1 to 1000 instants in their order; and catches \
             up with at most 1000 runs",
        );
        pin(
            &E::BadConcurrency,
            "`concurrency` takes a limit of 1 to 10000, and a key of a few words",
        );
        pin(&E::TooManyTriggers { triggers: 2 }, "it has 2 triggers; 32 is the most");
        pin(
            &E::BadTrigger { name: name() },
            "trigger etl must have a name of its own, a path of at most 512 bytes, and \
             look at it every second at the most",
        );
    }

    #[test]
    fn task_error_texts_are_frozen() {
        use DefinitionError as E;
        let pin = |found: &E, text: &str| assert_eq!(definition_error(found), text);
        pin(&E::DuplicateTask { id: name() }, "two tasks have the id etl");
        pin(&E::NoSuchNeed { id: name() }, "task etl needs a task that does not exist");
        pin(&E::UnorderedNeeds { id: name() }, "task etl lists a dependency twice or out of order");
        pin(
            &E::EnvTooLarge { id: name(), bytes: 3 },
            "the environment of task etl takes 3 bytes; 65536 is the most",
        );
        pin(
            &E::BadTarget { id: name() },
            "the switch etl names a task that does not need it, or one twice",
        );
        pin(
            &E::BadHook { id: name() },
            "the hook etl must be work or a workflow, by itself, behind all tasks, and once",
        );
        pin(
            &E::ImpatientTarget { id: name() },
            "task etl is chosen by a switch, so its trigger rule cannot be always",
        );
        pin(
            &E::TooManyConditions { id: name() },
            "task etl has too many conditions, or one that is too long; 256 of 16384 bytes \
             is the most",
        );
        pin(
            &E::TooManyRetries { id: name(), limit: 3 },
            "task etl asks for 3 retries; 1000 is the most",
        );
        pin(
            &E::BadPoolShare { id: name(), slots: 3 },
            "task etl takes 3 slots of its pool; say 1 to 1000000",
        );
        pin(
            &E::BadItems { id: name(), why: "x".to_owned() },
            "task etl cannot be done for each item: x",
        );
        pin(&E::BadWait { id: name(), why: "x".to_owned() }, "task etl cannot wait: x");
    }

    #[test]
    fn obstacle_texts_are_frozen() {
        let pin = |found: &BlockedReason, text: &str| {
            let stored = of_dispatch_timeout(found).stored_text();
            assert_eq!(stored, format!("not begun in time: it waited for {text}"));
        };
        let (none, some) =
            (Resources::default(), Resources { cpu_millis: 1_500, memory_bytes: 64 << 20 });
        let full =
            |labels: &str, resources| BlockedReason::Full { labels: labels.to_owned(), resources };
        pin(&BlockedReason::NoSuchPool { pool: name() }, "the pool etl, which does not exist");
        pin(
            &BlockedReason::PoolTooSmall { pool: name(), wanted: 1, slots: 0 },
            "a slot of the pool etl, which is closed: it has none",
        );
        pin(
            &BlockedReason::PoolTooSmall { pool: name(), wanted: 3, slots: 2 },
            "3 slots of the pool etl, which has 2",
        );
        pin(
            &BlockedReason::PoolTaken { pool: name(), taken: 2, slots: 3 },
            "a slot of the pool etl; 2 of 3 are taken",
        );
        pin(&BlockedReason::NoWorker, "a worker; none is live");
        pin(
            &BlockedReason::NoLabels { labels: "a=b".to_owned() },
            "a worker with a=b; there is none",
        );
        pin(
            &BlockedReason::TooLarge { wanted: some },
            "a worker with 1.5 cores and 64 MiB; there is none",
        );
        pin(
            &BlockedReason::Barred,
            "a worker that takes tasks; those that suit are drained or leaving",
        );
        pin(
            &BlockedReason::Away { worker: WorkerId(7), name: name() },
            "the worker etl, which cannot be reached: it goes on there, and begins nowhere \
             else. If that machine is off for good: quorate worker forget w7",
        );
        pin(&BlockedReason::Spared, "room beside what is kept free for what comes due meanwhile");
        pin(&full("", none), "a free slot");
        pin(&full("", some), "a free slot and 1.5 cores and 64 MiB");
        pin(&full("a=b", none), "a free slot on a worker with a=b");
        pin(&full("a=b", some), "a free slot and 1.5 cores and 64 MiB on a worker with a=b");
    }
}
