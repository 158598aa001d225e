//! Wire types for manual actions on runs and workflows.

use quorate_model::{Intervention, InterventionKind, Pause, PauseScope};
use serde::{Deserialize, Serialize};

use super::reason::ReasonView;
use crate::time::Time;

/// Who paused a run, workflow or schedule, when and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PauseView {
    /// The object that was paused, such as the `run` or its `workflow`.
    pub scope: PauseScope,
    /// Name given by the requester. It is not verified.
    pub by: String,
    /// Reason for the pause.
    pub reason: String,
    /// Code and arguments of `reason`, unless it is free text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<ReasonView>,
    /// When the pause began.
    pub at: Time,
    /// Log index of the pause.
    pub index: u64,
}

impl PauseView {
    /// Builds the view from the stored state.
    pub fn of(pause: &Pause) -> Self {
        let (Pause { scope, by, mark, .. }, reason) = (pause.clone(), pause.reason());
        let (reason, reason_code) = (reason.to_string(), ReasonView::of(&reason));
        Self { scope, by, reason, reason_code, at: Time(mark.at), index: mark.index.0 }
    }
}

/// A manual action on a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InterventionView {
    /// The action: `pause`, `resume`, `cancel` or `amend`.
    pub act: InterventionKind,
    /// Name given by the requester. It is not verified.
    pub by: String,
    /// Reason for the action.
    pub reason: String,
    /// When the action was performed.
    pub at: Time,
    /// Log index of the action.
    pub index: u64,
}

impl InterventionView {
    /// Builds the view from the stored state.
    pub fn of(made: &Intervention) -> Self {
        let Intervention { act, by, reason, mark } = made.clone();
        Self { act, by, reason, at: Time(mark.at), index: mark.index.0 }
    }
}
