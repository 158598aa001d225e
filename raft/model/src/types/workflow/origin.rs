//! The identity that an imported workflow had in another scheduler.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::types::id::Name;

/// The names and codes that an imported workflow had in DolphinScheduler.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct WorkflowOrigin {
    /// Name of the project. Empty if it is unknown.
    pub project: String,
    /// Code of the project.
    pub project_code: Option<u64>,
    /// Name of the workflow. Empty if it is unknown.
    pub name: String,
    /// Code of the workflow.
    pub code: Option<u64>,
    /// Codes of the tasks, by task ID.
    pub tasks: BTreeMap<Name, u64>,
}

impl WorkflowOrigin {
    /// Whether two origins are known to be different workflows. Within one project, a workflow
    /// stays the same if it keeps either its code or its name.
    #[must_use]
    pub fn conflicts_with(&self, other: &Self) -> bool {
        let codes = |a: Option<u64>, b: Option<u64>| Some(a? == b?);
        let names = |a: &str, b: &str| (!a.is_empty() && !b.is_empty()).then_some(a == b);
        let project = codes(self.project_code, other.project_code)
            .or_else(|| names(&self.project, &other.project));
        match (project, codes(self.code, other.code), names(&self.name, &other.name)) {
            (Some(false), ..) => true,
            (Some(true), _, Some(true)) => false,
            (_, code, name) => code.or(name) == Some(false),
        }
    }

    /// Checks that a workflow with this origin may become the next version of `workflow`.
    ///
    /// # Errors
    ///
    /// If the `stored` version was imported from another workflow.
    pub fn check_replaces(&self, workflow: &Name, stored: &Self) -> Result<(), String> {
        if !self.conflicts_with(stored) {
            return Ok(());
        }
        // Stored text: part of format 3, do not reword.
        Err(format!(
            "workflow {workflow} was imported from {stored}, so {self} cannot replace it; use \
             another name or namespace, or delete it first"
        ))
    }
}

// Stored text: part of format 3, do not reword.
impl fmt::Display for WorkflowOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let code = |code: Option<u64>| code.map(|it| format!(" (code {it})")).unwrap_or_default();
        write!(f, "`{}`{}", self.name, code(self.code))?;
        match (self.project.as_str(), self.project_code) {
            ("", None) => Ok(()),
            ("", Some(project)) => write!(f, " of project {project}"),
            (name, project) => write!(f, " of project `{name}`{}", code(project)),
        }
    }
}
