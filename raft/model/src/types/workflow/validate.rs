//! Validation rules for workflow definitions.
//!
//! Apply checks these rules, because an invalid definition would harm every node. `quorate-api`
//! checks the workflow file against the same rules first, and reports source positions.
//!
//! The fields of a [`DefinitionError`] are stored data, including `path` and `why`. The `Display`
//! texts are free to change: apply stores a [`Reason`](crate::Reason) instead.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    Action, Concurrency, Definition, EventSource, Graph, LIMIT_MAX, POOL_SLOTS_MAX,
    ScheduleDefinition, TaskDefinition, Timing, TriggerDefinition, TriggerRule, for_each, wait,
    workspace,
};
use crate::types::id::{DurationMs, Name};
use crate::types::reason::legacy::{self, Place};

/// Maximum number of tasks in a workflow. A live run keeps a record of each task in memory.
pub const TASKS_MAX: usize = 10_000;

/// Maximum number of dependencies in a workflow.
pub const EDGES_MAX: usize = 50_000;

/// Maximum size of a task's environment in bytes: names and values, including the workflow's.
pub const ENV_BYTES_MAX: usize = 64 * 1024;

/// Maximum number of retries after the first attempt.
pub const RETRIES_MAX: u32 = 1_000;

/// Maximum size of a condition in bytes. Far more than a person can read.
pub const CONDITION_BYTES_MAX: usize = 16 * 1024;

/// Maximum number of conditions in a switch.
pub const ARMS_MAX: usize = 256;

/// Maximum number of schedules in a workflow.
pub const SCHEDULES_MAX: usize = 32;

/// Maximum number of triggers in a workflow.
pub const TRIGGERS_MAX: usize = 32;

/// Maximum size of a cron pattern in bytes: about enough to list every value of every field.
pub const PATTERN_BYTES_MAX: usize = 512;

/// Maximum number of times that a schedule can list explicitly.
pub const INSTANTS_MAX: usize = 1_000;

/// Minimum interval between two runs of a schedule.
pub const PERIOD_MIN: DurationMs = DurationMs(1_000);

/// Maximum number of missed scheduled times that one catch-up can run.
pub const CATCH_UP_MAX: u32 = 1_000;

/// Maximum number of tasks shown for a cycle. More would not help to find the mistake.
const CYCLE_SHOWN_MAX: usize = 20;

/// The reason a workflow definition is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum DefinitionError {
    /// The workflow has no tasks.
    #[error("the workflow has no tasks; add at least one")]
    Empty,
    /// The workflow has more than [`TASKS_MAX`] tasks.
    #[error("too many tasks: {tasks}, limit {TASKS_MAX}; split the workflow")]
    TooManyTasks {
        /// The number of tasks.
        tasks: u64,
    },
    /// The workflow has more than [`EDGES_MAX`] dependencies.
    #[error("too many dependencies: {edges}, limit {EDGES_MAX}; add intermediate join tasks")]
    TooManyEdges {
        /// The number of dependencies.
        edges: u64,
    },
    /// Two tasks have the same id.
    #[error("duplicate task id {id}")]
    DuplicateTask {
        /// The duplicate id.
        id: Name,
    },
    /// A position in `needs` is out of range.
    #[error("task {id} needs a task that does not exist")]
    NoSuchNeed {
        /// The task with the invalid dependency.
        id: Name,
    },
    /// A task's dependencies contain a duplicate or are not sorted.
    #[error("task {id} lists a dependency twice or out of order")]
    UnorderedNeeds {
        /// The task.
        id: Name,
    },
    /// The dependencies form a cycle.
    #[error("dependency cycle: {path}")]
    Cycle {
        /// The task ids joined by arrows. Each task is needed by the next, and the first is
        /// repeated at the end.
        path: String,
    },
    /// A task's environment is larger than [`ENV_BYTES_MAX`].
    #[error("the environment of task {id} is too large: {bytes} bytes, limit {ENV_BYTES_MAX}")]
    EnvTooLarge {
        /// The task.
        id: Name,
        /// The size in bytes.
        bytes: u64,
    },
    /// A switch names a target that does not depend on it, or its targets are not sorted.
    #[error("switch {id} lists a target twice, or a target that does not depend on it")]
    BadTarget {
        /// The switch.
        id: Name,
    },
    /// A hook is part of the DAG, is defined twice, or is listed before a task of the DAG.
    #[error(
        "hook {id} must be a worker task or sub-workflow, defined once after all \
         tasks, with no dependencies, `when` or `for_each`"
    )]
    BadHook {
        /// The task id.
        id: Name,
    },
    /// A target of a switch has the trigger rule `always`, so it would not wait for the switch.
    #[error("task {id} is the target of a switch, so its trigger rule cannot be `always`")]
    ImpatientTarget {
        /// The task.
        id: Name,
    },
    /// A task has more than [`ARMS_MAX`] arms, or a condition longer than [`CONDITION_BYTES_MAX`].
    #[error(
        "task {id} exceeds the limit of {ARMS_MAX} conditions of {CONDITION_BYTES_MAX} \
         bytes each"
    )]
    TooManyConditions {
        /// The task.
        id: Name,
    },
    /// The workflow has more than [`SCHEDULES_MAX`] schedules.
    #[error("too many schedules: {schedules}, limit {SCHEDULES_MAX}")]
    TooManySchedules {
        /// The number of schedules.
        schedules: u64,
    },
    /// A schedule has a duplicate name or exceeds a limit.
    #[error(
        "schedule {name} must have a unique name, a catch-up limit of at most \
         {CATCH_UP_MAX}, and one of: a cron pattern of at most {PATTERN_BYTES_MAX} \
         bytes, an interval of at least 1 second, or 1 to {INSTANTS_MAX} times in \
         ascending order"
    )]
    BadSchedule {
        /// The schedule.
        name: Name,
    },
    /// A task has more than [`RETRIES_MAX`] retries.
    #[error("task {id} has too many retries: {limit}, limit {RETRIES_MAX}")]
    TooManyRetries {
        /// The task.
        id: Name,
        /// The requested number of retries.
        limit: u32,
    },
    /// The limit is not 1 to [`LIMIT_MAX`], or the key is longer than [`CONDITION_BYTES_MAX`].
    #[error(
        "`concurrency` must have a limit of 1 to {LIMIT_MAX} and a key of at most \
         {CONDITION_BYTES_MAX} bytes"
    )]
    BadConcurrency,
    /// A task requests no pool slots, or more than [`POOL_SLOTS_MAX`].
    #[error("task {id} must use 1 to {POOL_SLOTS_MAX} pool slots, not {slots}")]
    BadPoolShare {
        /// The task.
        id: Name,
        /// The requested number of slots.
        slots: u32,
    },
    /// A task's `for_each` is invalid.
    #[error("invalid `for_each` in task {id}: {}", legacy::decode(.why, &[Place::Definition]))]
    BadItems {
        /// The task.
        id: Name,
        /// A human-readable reason.
        why: String,
    },
    /// The workflow has more than [`TRIGGERS_MAX`] triggers.
    #[error("too many triggers: {triggers}, limit {TRIGGERS_MAX}")]
    TooManyTriggers {
        /// The number of triggers.
        triggers: u64,
    },
    /// A trigger has a duplicate name or exceeds a limit.
    #[error(
        "trigger {name} must have a unique name, a path of at most {PATTERN_BYTES_MAX} \
         bytes, and a poll interval of at least 1 second"
    )]
    BadTrigger {
        /// The trigger.
        name: Name,
    },
    /// A task's wait condition or polling settings are invalid.
    #[error("invalid wait in task {id}: {}", legacy::decode(.why, &[Place::Definition]))]
    BadWait {
        /// The task.
        id: Name,
        /// A human-readable reason.
        why: String,
    },
    /// A task's working directory, `PATH` entries, requirements or inputs are invalid.
    #[error("invalid workspace in task {id}: {why}")]
    BadWorkspace {
        /// The task.
        #[serde(serialize_with = "crate::format::since::<2, _, _>")]
        id: Name,
        /// A human-readable reason.
        why: String,
    },
    /// The scheduling rules or the limits on running tasks are invalid.
    #[error("invalid scheduling rules: {0}")]
    #[serde(serialize_with = "crate::format::since::<3, _, _>")]
    BadRules(String),
}

impl Definition {
    /// Checks every rule.
    ///
    /// # Errors
    ///
    /// Returns the first rule that the definition breaks.
    pub fn validate(&self) -> Result<(), DefinitionError> {
        check_size(&self.tasks)?;
        check_ids(&self.tasks)?;
        let shared = env_bytes(&self.env);
        for task in &self.tasks {
            check_needs(task, self.tasks.len())?;
            check_env(task, shared)?;
            check_retries(task)?;
            check_pool(task)?;
            check_conditions(task)?;
            for_each::check(task)?;
            wait::check(task)?;
        }
        self.concurrency.as_ref().map_or(Ok(()), check_concurrency)?;
        check_hooks(&self.tasks)?;
        super::rules::check(self)?;
        check_schedules(&self.schedules)?;
        check_triggers(&self.triggers)?;
        for (task, at) in self.tasks.iter().zip(0u32..) {
            check_targets(task, at, &self.tasks)?;
        }
        match Graph::cycle(&self.tasks) {
            Some(cycle) => Err(DefinitionError::Cycle { path: self.path(&cycle) }),
            None => workspace::check(self),
        }
    }

    /// Formats the task ids of a cycle.
    fn path(&self, cycle: &[usize]) -> String {
        let id = |&at: &usize| self.tasks[at].id.as_str();
        let mut ids: Vec<&str> = cycle.iter().take(CYCLE_SHOWN_MAX).map(id).collect();
        if cycle.len() > CYCLE_SHOWN_MAX {
            // Stored text: part of format 1, do not reword.
            ids.push("...");
        }
        ids.extend(cycle.first().map(id));
        // Stored text: part of format 1, do not reword.
        ids.join(" -> ")
    }
}

fn check_size(tasks: &[TaskDefinition]) -> Result<(), DefinitionError> {
    let edges: usize = tasks.iter().map(|task| task.needs.len()).sum();
    if tasks.is_empty() {
        Err(DefinitionError::Empty)
    } else if tasks.len() > TASKS_MAX {
        Err(DefinitionError::TooManyTasks { tasks: tasks.len() as u64 })
    } else if edges > EDGES_MAX {
        Err(DefinitionError::TooManyEdges { edges: edges as u64 })
    } else {
        Ok(())
    }
}

fn check_concurrency(spec: &Concurrency) -> Result<(), DefinitionError> {
    let is_short = spec.key.as_ref().is_none_or(|key| key.len() <= CONDITION_BYTES_MAX);
    let is_limit = (1..=LIMIT_MAX).contains(&spec.limit);
    if is_short && is_limit { Ok(()) } else { Err(DefinitionError::BadConcurrency) }
}

fn check_ids(tasks: &[TaskDefinition]) -> Result<(), DefinitionError> {
    let mut ids: Vec<&Name> = tasks.iter().map(|task| &task.id).collect();
    ids.sort_unstable();
    match ids.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(DefinitionError::DuplicateTask { id: pair[0].clone() }),
        None => Ok(()),
    }
}

fn check_needs(task: &TaskDefinition, tasks: usize) -> Result<(), DefinitionError> {
    if task.needs.iter().any(|&need| need as usize >= tasks) {
        return Err(DefinitionError::NoSuchNeed { id: task.id.clone() });
    }
    let is_judged = |judged: &u32| task.needs.binary_search(judged).is_ok();
    if !is_ascending(&task.needs)
        || !is_ascending(&task.judges)
        || !task.judges.iter().all(is_judged)
    {
        return Err(DefinitionError::UnorderedNeeds { id: task.id.clone() });
    }
    Ok(())
}

fn is_ascending(positions: &[u32]) -> bool {
    positions.windows(2).all(|pair| pair[0] < pair[1])
}

fn check_conditions(task: &TaskDefinition) -> Result<(), DefinitionError> {
    let arms = task.action.switch().map_or(&[][..], |switch| &switch.arms);
    let question = match &task.action {
        Action::Approval(approval) => Some(&approval.message),
        Action::Work { .. }
        | Action::Noop
        | Action::Switch(_)
        | Action::Workflow(_)
        | Action::Wait(_) => None,
    };
    let texts = task.when.iter().chain(arms.iter().map(|arm| &arm.when));
    let mut texts = texts.chain(question);
    if arms.len() > ARMS_MAX || texts.any(|text| text.len() > CONDITION_BYTES_MAX) {
        return Err(DefinitionError::TooManyConditions { id: task.id.clone() });
    }
    Ok(())
}

/// Checks that hooks are listed after the DAG, and that no dependency connects a hook to a task.
fn check_hooks(tasks: &[TaskDefinition]) -> Result<(), DefinitionError> {
    let first = tasks.iter().position(|task| task.hook.is_some()).unwrap_or(tasks.len());
    let (dag, hooks) = tasks.split_at(first);
    let limit = u32::try_from(first).unwrap_or(u32::MAX);
    let needs_hook = |task: &&TaskDefinition| task.needs.last().is_some_and(|&need| need >= limit);
    if let Some(task) = dag.iter().find(needs_hook) {
        return Err(DefinitionError::BadHook { id: task.id.clone() });
    }
    let mut seen = BTreeSet::new();
    for task in hooks {
        let stands_alone = task.needs.is_empty() && task.when.is_none() && task.for_each.is_none();
        let works = matches!(task.action, Action::Work { .. } | Action::Workflow(_));
        let is_new = task.hook.is_some_and(|hook| seen.insert(hook));
        if !stands_alone || !works || !is_new || dag.is_empty() {
            return Err(DefinitionError::BadHook { id: task.id.clone() });
        }
    }
    Ok(())
}

fn check_schedules(schedules: &[ScheduleDefinition]) -> Result<(), DefinitionError> {
    if schedules.len() > SCHEDULES_MAX {
        return Err(DefinitionError::TooManySchedules { schedules: schedules.len() as u64 });
    }
    let mut names = BTreeSet::new();
    for one in schedules {
        let has_timing = match &one.timing {
            Timing::Cron { pattern, .. } => pattern.len() <= PATTERN_BYTES_MAX,
            Timing::Every { period } => *period >= PERIOD_MIN,
            Timing::At { instants } => {
                let in_order = instants.windows(2).all(|pair| pair[0] < pair[1]);
                in_order
                    && (usize::from(one.assets.is_none())..=INSTANTS_MAX).contains(&instants.len())
            }
        };
        let has_timing = has_timing && one.assets.iter().all(|it| it.is_valid());
        if !has_timing || one.catch_up.limit > CATCH_UP_MAX || !names.insert(&one.name) {
            return Err(DefinitionError::BadSchedule { name: one.name.clone() });
        }
    }
    Ok(())
}

fn check_triggers(triggers: &[TriggerDefinition]) -> Result<(), DefinitionError> {
    if triggers.len() > TRIGGERS_MAX {
        return Err(DefinitionError::TooManyTriggers { triggers: triggers.len() as u64 });
    }
    let mut names = BTreeSet::new();
    for one in triggers {
        let fits = match &one.source {
            EventSource::Webhook { .. } | EventSource::Runs { .. } => true,
            EventSource::AllRuns { workflows, window } => {
                workflows.len() <= super::TERMS_MAX && window.len() <= CONDITION_BYTES_MAX
            }
            EventSource::File { path, every, .. } => {
                path.len() <= PATTERN_BYTES_MAX && *every >= PERIOD_MIN
            }
        };
        if !fits || !names.insert(&one.name) {
            return Err(DefinitionError::BadTrigger { name: one.name.clone() });
        }
    }
    Ok(())
}

/// Checks that each target of a switch depends on the switch and waits for its dependencies.
fn check_targets(
    task: &TaskDefinition,
    at: u32,
    tasks: &[TaskDefinition],
) -> Result<(), DefinitionError> {
    let Some(switch) = task.action.switch() else { return Ok(()) };
    if !switch.all_targets().all(is_ascending) {
        return Err(DefinitionError::BadTarget { id: task.id.clone() });
    }
    for &target in switch.all_targets().flatten() {
        let found = tasks.get(target as usize);
        let Some(found) = found.filter(|found| found.needs.binary_search(&at).is_ok()) else {
            return Err(DefinitionError::BadTarget { id: task.id.clone() });
        };
        if found.trigger_rule == TriggerRule::Always {
            return Err(DefinitionError::ImpatientTarget { id: found.id.clone() });
        }
    }
    Ok(())
}

fn env_bytes(env: &BTreeMap<String, String>) -> usize {
    env.iter().map(|(name, value)| name.len() + value.len()).sum()
}

/// `shared` is the size of the workflow's environment, computed once for all tasks.
fn check_env(task: &TaskDefinition, shared: usize) -> Result<(), DefinitionError> {
    let bytes = shared + env_bytes(&task.env);
    if bytes > ENV_BYTES_MAX {
        return Err(DefinitionError::EnvTooLarge { id: task.id.clone(), bytes: bytes as u64 });
    }
    Ok(())
}

fn check_pool(task: &TaskDefinition) -> Result<(), DefinitionError> {
    let slots = task.demand.pool.as_ref().map_or(1, |share| share.slots);
    if (1..=POOL_SLOTS_MAX).contains(&slots) {
        return Ok(());
    }
    Err(DefinitionError::BadPoolShare { id: task.id.clone(), slots })
}

fn check_retries(task: &TaskDefinition) -> Result<(), DefinitionError> {
    let limit = task.retry.limit;
    if limit > RETRIES_MAX {
        return Err(DefinitionError::TooManyRetries { id: task.id.clone(), limit });
    }
    Ok(())
}
