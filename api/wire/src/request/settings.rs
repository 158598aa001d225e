//! Settings that a request gives to its runs only.

use std::collections::BTreeMap;

use quorate_model::workflow::OnFailure;
use quorate_model::{AlertRule, Name};
use serde::{Deserialize, Serialize};

/// Settings for the new runs only. The stored workflow does not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct RunSettings {
    /// IDs of the only tasks to run. Default: all tasks.
    pub tasks: Vec<String>,
    /// Effect of a failed task on the other tasks. Default: that of the workflow.
    pub on_failure: Option<OnFailure>,
    /// Unix user of the tasks that can have one.
    pub user: Option<TaskSetting>,
    /// Worker group of the tasks.
    pub group: Option<TaskSetting>,
    /// Environment of the tasks that run a script, a template or a Spark job.
    pub environment: Option<TaskSetting>,
    /// Alerts to send in addition to those of the workflow.
    pub alerts: Vec<AlertRule>,
    /// Maps each NAME to a variable, whose value replaces the text `${NAME}` in the tasks and in
    /// the defaults of parameters. A value can then run code, so only an author may set this.
    pub placeholders: BTreeMap<String, Name>,
    /// Record a run whose tasks succeed without executing. It counts for no date, satisfies no wait
    /// and fires no trigger.
    pub simulate: bool,
}

/// A value for all tasks to which it applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TaskSetting {
    /// Name of the user, group or environment.
    pub name: String,
    /// IDs of the tasks that keep their own value.
    #[serde(default)]
    pub except: Vec<Name>,
}
