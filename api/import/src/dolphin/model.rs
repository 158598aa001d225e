//! DolphinScheduler definitions in one form for all versions and sources.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::report::Level;

/// The identifier by which one definition refers to another.
///
/// Exports use numbers, which are kept as decimal text. A source without numbers, such as
/// PyDolphinScheduler YAML, uses names.
pub(crate) type Code = String;

/// Everything that is known about one DolphinScheduler installation.
#[derive(Debug, Clone, Default)]
pub(crate) struct Installation {
    /// The workflows, in the order in which they were read.
    pub(crate) workflows: Vec<Workflow>,
    /// The time zone of its servers, if the user stated one.
    pub(crate) timezone: Option<String>,
    /// Environments by code.
    pub(crate) environments: BTreeMap<Code, Environment>,
    /// Data sources by id.
    pub(crate) data_sources: BTreeMap<Code, DataSource>,
    /// Files of the resource center.
    pub(crate) resources: Vec<Resource>,
    /// Task groups by id.
    pub(crate) task_groups: BTreeMap<Code, TaskGroup>,
    /// Project parameters, by the `project_code` of their workflows.
    pub(crate) project_params: BTreeMap<Code, Vec<Param>>,
    /// The ids of the alert instances of each alert group, by its id.
    pub(crate) alert_groups: BTreeMap<Code, Vec<Code>>,
    /// Alert instances by id.
    pub(crate) alert_instances: BTreeMap<Code, AlertInstance>,
    /// One namespace for all projects.
    pub(crate) namespace: Option<String>,
    /// The URL, if the settings were read from a running server.
    pub(crate) server: Option<String>,
    /// The variable `dolphinscheduler_ids` of an earlier import. The settings that it names exist.
    pub(crate) stored_ids: Value,
    /// Whether the definition was posted to a cluster, and has references for its passwords.
    pub(crate) is_live: bool,
    /// Whether a resource without content has been deleted, so that its tasks run without it.
    pub(crate) has_deleted_resources: bool,
}

/// The release line that wrote a definition, where its behavior differs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Version {
    /// 1.x
    V1,
    /// 2.x
    V2,
    /// 3.0 and 3.1
    V3,
    /// 3.2
    #[default]
    V32,
    /// 3.3 and later
    V33,
}

/// A workflow definition with its tasks and schedule.
#[derive(Debug, Clone, Default)]
pub(crate) struct Workflow {
    /// The file or URL that the definition came from, for the report.
    pub(crate) source: String,
    /// The release line.
    pub(crate) version: Version,
    /// The exact release, if the user or the server states it.
    pub(crate) release: Option<super::DolphinVersion>,
    /// The full name of a workflow that the cluster has. Others refer to it; it is not converted.
    pub(crate) stored_as: Option<String>,
    /// The code that sub-workflow and dependent tasks refer to. Empty if the source has none.
    pub(crate) code: Code,
    /// The original name.
    pub(crate) name: String,
    /// The description.
    pub(crate) description: String,
    /// The code of the project, or empty.
    pub(crate) project_code: Code,
    /// The name of the project, or empty.
    pub(crate) project_name: String,
    /// Whether the release state is `OFFLINE`.
    pub(crate) offline: bool,
    /// Global parameters.
    pub(crate) params: Vec<Param>,
    /// Minutes after which a run raises a timeout alert, or 0.
    pub(crate) timeout: u64,
    /// `PARALLEL`, `SERIAL_WAIT`, `SERIAL_DISCARD` or `SERIAL_PRIORITY`. Empty means `PARALLEL`.
    pub(crate) execution_type: String,
    /// The tenant's name, or empty.
    pub(crate) tenant: String,
    /// The tasks.
    pub(crate) tasks: Vec<Task>,
    /// The schedule.
    pub(crate) schedule: Option<Schedule>,
    /// The reader's findings: level, task code and reason.
    pub(crate) notes: Vec<(Level, Option<Code>, String)>,
    /// The names of fields that have a value but were not understood. They are reported.
    pub(crate) unknown: Vec<String>,
}

/// A global, project or local parameter.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Param {
    /// The name.
    pub(crate) name: String,
    /// Whether the direction is `OUT`.
    pub(crate) out: bool,
    /// The type, such as `VARCHAR` or `INTEGER`. Empty means `VARCHAR`.
    pub(crate) kind: String,
    /// The value, which may contain `${name}` and `$[time]`.
    pub(crate) value: String,
}

/// A task definition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Task {
    /// The code, which is unique within the workflow.
    pub(crate) code: Code,
    /// The original name.
    pub(crate) name: String,
    /// The description.
    pub(crate) description: String,
    /// The task type in upper case, such as `SHELL`.
    pub(crate) kind: String,
    /// The `taskParams` object as DolphinScheduler stores it, including `localParams`,
    /// `resourceList`, `dependence`, `conditionResult` and `switchResult`. A code in it may be a
    /// number or a string.
    pub(crate) params: Map<String, Value>,
    /// The codes of the upstream tasks.
    pub(crate) upstream: Vec<Code>,
    /// Whether the task is forbidden to run.
    pub(crate) disabled: bool,
    /// `HIGHEST`, `HIGH`, `MEDIUM`, `LOW` or `LOWEST`. Empty means `MEDIUM`.
    pub(crate) priority: String,
    /// The worker group. Empty or `default` means the schedule's group.
    pub(crate) worker_group: String,
    /// The code of the environment, or empty.
    pub(crate) environment: Code,
    /// The number of retries.
    pub(crate) retries: u64,
    /// Minutes between retries.
    pub(crate) retry_interval: u64,
    /// The timeout in minutes, or 0 if it is turned off.
    pub(crate) timeout: u64,
    /// `WARN`, `FAILED` or `WARNFAILED`. Empty means `WARN`.
    pub(crate) timeout_strategy: String,
    /// Minutes to wait before the task starts.
    pub(crate) delay: u64,
    /// The id of the task group, or empty.
    pub(crate) task_group: Code,
    /// The priority within the task group. Higher starts first.
    pub(crate) task_group_priority: i64,
    /// The CPU quota in percent of one core, or 0.
    pub(crate) cpu_quota: u64,
    /// The memory limit in MiB, or 0.
    pub(crate) memory_max: u64,
    /// The reason why the reader could not read the whole task.
    pub(crate) fault: Option<String>,
    /// The names of fields that have a value but were not understood. They are reported.
    pub(crate) unknown: Vec<String>,
}

/// The schedule of a workflow, with the settings of the runs that it starts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Schedule {
    /// The id, or empty.
    pub(crate) id: Code,
    /// A Quartz pattern. Empty if only the run settings below are known.
    pub(crate) crontab: String,
    /// An IANA time zone, or empty if the source does not say.
    pub(crate) timezone: String,
    /// The first time, such as `2024-06-28 00:00:00`, or empty.
    pub(crate) start: String,
    /// The last time, or empty.
    pub(crate) end: String,
    /// Whether the release state is `OFFLINE`.
    pub(crate) offline: bool,
    /// Whether the failure strategy is `END`.
    pub(crate) end_on_failure: bool,
    /// `NONE`, `SUCCESS`, `FAILURE` or `ALL`. Empty means `NONE`.
    pub(crate) warning_type: String,
    /// The id or name of the alert group, or empty.
    pub(crate) warning_group: Code,
    /// The priority of runs, as in [`Task::priority`].
    pub(crate) priority: String,
    /// The worker group of tasks that name none.
    pub(crate) worker_group: String,
    /// The tenant's name, or empty.
    pub(crate) tenant: String,
    /// The code of the environment of tasks that name none, or empty.
    pub(crate) environment: Code,
    /// The names of fields that have a value but were not understood. They are reported.
    pub(crate) unknown: Vec<String>,
}

/// A named script that is sourced before a task.
#[derive(Debug, Clone, Default)]
pub(crate) struct Environment {
    /// The name.
    pub(crate) name: String,
    /// The script, or empty if only the name is known.
    pub(crate) script: String,
}

/// A data source. Its password is never read, but its address and options may hold one.
#[derive(Debug, Clone, Default)]
pub(crate) struct DataSource {
    /// The name.
    pub(crate) name: String,
    /// The type in upper case, such as `MYSQL`, or empty.
    pub(crate) kind: String,
    /// The JDBC URL, or the host of an SSH server. Empty if it is unknown.
    pub(crate) address: String,
    /// The user name, or empty.
    pub(crate) user: String,
    /// The driver's options that are not in the URL.
    pub(crate) options: BTreeMap<String, String>,
    /// The Kerberos principal of the server, or empty.
    pub(crate) server_principal: String,
    /// The client's Kerberos principal and its keytab. Each may be empty.
    pub(crate) login: [String; 2],
}

/// A configured alert plugin.
#[derive(Debug, Clone, Default)]
pub(crate) struct AlertInstance {
    /// The name.
    pub(crate) name: String,
    /// The plugin in lower case, such as `dingtalk`.
    pub(crate) plugin: String,
    /// The settings by lower-case name. They may hold credentials.
    pub(crate) settings: BTreeMap<String, String>,
}

/// A file of the resource center.
#[derive(Debug, Clone, Default)]
pub(crate) struct Resource {
    /// The id by which releases before 3.2 refer to the file, or empty.
    pub(crate) id: Code,
    /// The full name, as tasks refer to it.
    pub(crate) name: String,
    /// The content, if it was downloaded.
    pub(crate) content: Option<Vec<u8>>,
}

/// A task group, which limits how many of its tasks run at once.
#[derive(Debug, Clone, Default)]
pub(crate) struct TaskGroup {
    /// The name.
    pub(crate) name: String,
    /// The number of slots, or 0 if it is unknown.
    pub(crate) size: u64,
}
