//! Wire type for a workflow that depends on another.

use std::fmt;

use quorate_model::{Name, WorkflowUse};
use serde::{Deserialize, Serialize};

/// A workflow that depends on another workflow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DependentView {
    /// Name of the dependent workflow.
    pub workflow: Name,
    /// How it depends on the other workflow: `calls`, `waits_for` or `triggered_by`.
    pub relation: String,
}

impl DependentView {
    /// Builds the view from the stored state.
    #[must_use]
    pub fn of(workflow: Name, relation: WorkflowUse) -> Self {
        let relation = match relation {
            WorkflowUse::Calls => "calls",
            WorkflowUse::WaitsFor => "waits_for",
            WorkflowUse::TriggeredBy => "triggered_by",
        };
        Self { workflow, relation: relation.to_owned() }
    }
}

/// Formats a clause about the other workflow, such as `billing calls it`.
impl fmt::Display for DependentView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.relation.as_str() {
            "calls" => "calls",
            "waits_for" => "waits for",
            "triggered_by" => "is triggered by",
            _ => "depends on",
        };
        write!(f, "{} {verb} it", self.workflow)
    }
}
