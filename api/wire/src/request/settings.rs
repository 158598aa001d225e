//! Settings that a request gives to its runs only.

use std::collections::BTreeMap;

use quorate_model::workflow::OnFailure;
use quorate_model::{AlertRule, Name};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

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
    /// Defaults that each run evaluates for its own date. In a backfill, they also replace the
    /// schedule's values.
    pub dated_params: DatedParams,
    /// Record a run whose tasks succeed without executing. It counts for no date, satisfies no wait
    /// and fires no trigger.
    pub simulate: bool,
}

/// Parameters whose values depend on the logical date.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct DatedParams {
    /// Templates by parameter name. They can read only `run`, `ds` and `ds_nodash`.
    pub templates: BTreeMap<String, String>,
    /// Time zone of the runs, if the workflow has neither a time zone nor a schedule.
    pub timezone: Option<String>,
}

/// The values of one dependent workflow in a backfill.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct DependentValues {
    /// Parameters that override those of the schedule.
    pub params: Map<String, Value>,
    /// Variables in addition to those of the backfill.
    pub vars: BTreeMap<Name, Value>,
    /// Like the backfill's `placeholders`.
    pub placeholders: BTreeMap<String, Name>,
    /// Like the backfill's `dated_params`.
    pub dated_params: DatedParams,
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
