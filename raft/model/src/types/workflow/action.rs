//! Task actions: what a task does when it runs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Param, SENSOR_KIND, Wait};
use crate::format::Since;
use crate::types::id::{DurationMs, Json, Name};

/// The action of a task. Everything that a worker executes is [`Work`](Self::Work), so a new task
/// kind changes neither this type nor the log format.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Work that a worker executes.
    Work {
        /// The task kind, as registered by the workers.
        kind: Name,
        /// The parameters for the task kind. Strings may be templates.
        params: Json,
    },
    /// Does nothing. The task exists only to connect dependencies.
    Noop,
    /// Chooses which downstream tasks run.
    Switch(Switch),
    /// Waits for a user's approval.
    Approval(Approval),
    /// Runs a sub-workflow.
    Workflow(Call),
    /// Waits for a time, for runs of other workflows, or for sensors.
    Wait(Wait),
}

impl Action {
    /// Returns the kind as written in the workflow file, such as `run` for a script.
    #[must_use]
    pub fn kind(&self) -> &str {
        match self {
            Self::Work { kind, .. } => kind.as_str(),
            Self::Noop => "noop",
            Self::Switch(_) => "switch",
            Self::Approval(_) => "approval",
            Self::Workflow(_) => "workflow",
            Self::Wait(_) => "wait",
        }
    }

    /// Returns the task kind that a worker executes for this action, if any.
    #[must_use]
    pub fn work_kind(&self) -> Option<Name> {
        match self {
            Self::Work { kind, .. } => Some(kind.clone()),
            Self::Wait(_) => SENSOR_KIND.parse().ok(),
            Self::Noop | Self::Switch(_) | Self::Approval(_) | Self::Workflow(_) => None,
        }
    }

    /// Returns the switch, if the action is a switch.
    #[must_use]
    pub fn switch(&self) -> Option<&Switch> {
        match self {
            Self::Switch(switch) => Some(switch),
            Self::Work { .. }
            | Self::Noop
            | Self::Approval(_)
            | Self::Workflow(_)
            | Self::Wait(_) => None,
        }
    }

    /// Returns the condition, if the action is a wait.
    #[must_use]
    pub fn wait(&self) -> Option<&Wait> {
        match self {
            Self::Wait(wait) => Some(wait),
            Self::Work { .. }
            | Self::Noop
            | Self::Switch(_)
            | Self::Approval(_)
            | Self::Workflow(_) => None,
        }
    }
}

/// A call to a sub-workflow.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Call {
    /// The workflow name. The workflow need not exist until the task starts.
    pub workflow: Name,
    /// The version to run. Default: the latest version when the run starts.
    pub version: Option<u32>,
    /// The run's parameters, as a JSON object. Strings may be templates.
    pub params: Json,
    /// Whether the task waits for the run and takes its result.
    pub is_awaited: bool,
    /// Whether another attempt starts the run from its first task, instead of resuming it.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub restarts: Since<6, bool>,
}

/// An approval that the run waits for.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Approval {
    /// The message shown to approvers. May be a template.
    pub message: String,
    /// The users, groups and tokens that may respond. The API server enforces this.
    pub approvers: Vec<String>,
    /// The typed values that the approver supplies. They become the task's outputs.
    pub inputs: BTreeMap<Name, Param>,
    /// How long to wait for an answer.
    pub timeout: Option<DurationMs>,
    /// What happens at the timeout.
    pub on_timeout: OnTimeout,
}

impl Approval {
    /// Returns the default values of the inputs.
    pub(crate) fn defaults(&self) -> Json {
        let given = self.inputs.iter();
        let given = given.filter_map(|(name, param)| Some((name, param.default.as_ref()?)));
        Json::new(&given.map(|(name, value)| (name.to_string(), value.value())).collect())
    }
}

/// What happens when an approval times out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnTimeout {
    /// Reject: the task times out, which counts as a failure.
    #[default]
    Reject,
    /// Approve, using the default values of the inputs.
    Approve,
}

/// A list of conditions and their target tasks. The first true condition is chosen.
///
/// Every target depends on the switch. Other tasks may depend on the switch too, but its choice
/// does not affect them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Switch {
    /// The arms, evaluated in order.
    pub arms: Vec<Arm>,
    /// The targets if no condition is true, as ascending task positions. May be empty.
    pub otherwise: Vec<u32>,
}

/// One arm of a switch.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Arm {
    /// The condition, as an expression.
    pub when: String,
    /// The targets, as ascending task positions. May be empty.
    pub then: Vec<u32>,
}

impl Switch {
    /// Returns the targets of an arm. An index past the last arm selects `otherwise`.
    #[must_use]
    pub fn targets(&self, arm: u32) -> &[u32] {
        self.arms.get(arm as usize).map_or(&self.otherwise, |arm| &arm.then)
    }

    /// Every list of targets, in order.
    pub fn all_targets(&self) -> impl Iterator<Item = &[u32]> {
        self.arms.iter().map(|arm| arm.then.as_slice()).chain([self.otherwise.as_slice()])
    }

    /// Whether a task is a target, but not of this arm.
    pub(crate) fn is_untaken(&self, arm: u32, task: u32) -> bool {
        self.targets(arm).binary_search(&task).is_err() && self.is_target(task)
    }

    /// Whether a task is a target.
    pub(crate) fn is_target(&self, task: u32) -> bool {
        self.all_targets().any(|targets| targets.binary_search(&task).is_ok())
    }
}
