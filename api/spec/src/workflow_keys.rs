//! The keys at the top of a workflow file, and those of `defaults`.

use crate::table::{Row, Schema, Tag, keys, shape};
use crate::task_keys::TASK;

/// The hint for other tools' overlap policy keys.
const ON_CONFLICT: &str =
    "use `concurrency: {limit: 1, on_conflict: skip}`, or `queue`, `replace` or `allow`";

/// The keys after `run` apply to the task of a single-task workflow.
pub(crate) static FILE: Schema = Schema {
    what: "a workflow",
    pointer: "",
    rules: shape! {
        /// A workflow: a DAG of tasks, in the format that `quorate submit FILE` accepts.
        {
            "$id": "urn:quorate:workflow:1", "title": "Quorate workflow",
            "$defs": {"warning": crate::accepted::name_schema()},
        }
    },
    keys: keys! {
        /// Does not change the workflow's meaning.
        "edition": {"type": "integer", "const": 3, "doNotSuggest": true},
        /// Name of the workflow. Defaults to the file name.
        "name" | "dag_id": {"$ref": "#/$defs/workflow_name", "not": {"pattern": "::"}},
        /// The former name of the workflow. `quorate apply` renames it, with its dates and its runs.
        "renamed_from": {"$ref": "#/$defs/workflow_name", "not": {"pattern": "::"}},
        /// Human-readable description.
        "description": {"type": "string"},
        /// Labels for filtering, as in `quorate ls -l team=data`.
        "labels" | "tags" [FreeForm]: {"$ref": "#/$defs/labels"},
        /// When runs start automatically: a cron expression, a mapping with more options, or a list
        /// of these.
        "schedule" | "schedule_interval": {
            "anyOf": [
                {"$ref": "#/$defs/cron"}, {"$ref": "#/$defs/schedule"},
                {
                    "type": "array",
                    "items": {"anyOf": [{"$ref": "#/$defs/cron"}, {"$ref": "#/$defs/schedule"}]},
                    "maxItems": 32,
                },
            ],
        },
        /// Which scheduled times still start a run if they were missed while the cluster was down
        /// or the schedule was paused: `none`, the `last`, or `all`. By default, the last time of
        /// an outage runs, and no time of a pause.
        "catchup": {
            "anyOf": [{"$ref": "#/$defs/catchup/properties/mode"}, {"$ref": "#/$defs/catchup"}],
        },
        /// Whether schedules with the same parameters share one sequence of dates and data
        /// intervals, in which the past keeps its times when a schedule changes.
        "share_intervals": {"type": "boolean", "default": true},
        /// Whether a run without a data interval may read one, which is then empty.
        "allow_empty_interval": {"type": "boolean", "default": false},
        /// How long a date may be incomplete or stale before it raises the `overdue` alert.
        "fresh_within": {"$ref": "#/$defs/timeout", "examples": ["5h"]},
        /// Whether dates run again by themselves after a copy with `dated_by` has changed their rows.
        "repair_stale": {"type": "boolean", "default": false},
        /// Events that start runs: a webhook request, a finished run of another workflow, or a
        /// file. One trigger or a list.
        "triggers": {
            "anyOf": [
                {"$ref": "#/$defs/trigger"},
                {"type": "array", "items": {"$ref": "#/$defs/trigger"}, "maxItems": 32},
            ],
        },
        /// Parameters that a run accepts, as in `quorate submit NAME -p day=2026-11-23`.
        "params" | "inputs" | "parameters" [FreeForm]: {
            "type": "object", "maxProperties": 256,
            "propertyNames": {"pattern": "^[A-Za-z_ª-ￜ][A-Za-z0-9_ª-ￜ]{0,127}$"},
            "additionalProperties": {"$ref": "#/$defs/param"},
        },
        /// Variables, available as vars.NAME. They override those from `quorate variable set`, and
        /// `submit --var` overrides them.
        "vars" [FreeForm]: {
            "type": "object", "maxProperties": 256,
            "propertyNames": {"pattern": "^[A-Za-z_ª-ￜ][A-Za-z0-9_ª-ￜ]{0,127}$"},
            "additionalProperties": {"type": ["string", "number", "boolean", "array"]},
            "examples": [{"region": "eu"}],
        },
        /// Inputs that operators may set although they decide where a secret is sent or whether an
        /// approval is required: `params.NAME`, `vars.NAME`, or `tasks.ID` for outputs that are set
        /// by hand.
        "allow_overrides": {
            "anyOf": [
                {"$ref": "#/$defs/override"},
                {"type": "array", "items": {"$ref": "#/$defs/override"}, "maxItems": 256},
            ],
        },
        /// Names of the errors, warnings and notes whose cause the author intends.
        "accept_warnings": {
            "anyOf": [
                {"$ref": "#/$defs/warning"}, {"type": "array", "items": {"$ref": "#/$defs/warning"}},
            ],
        },
        /// Project files that every task finds in its directory: files, folders or globs, relative
        /// to the workflow file. `.` takes the whole folder. In a git repository, a folder ships
        /// what git tracks.
        "files": {
            "anyOf": [
                {"$ref": "#/$defs/relative_path"},
                {
                    "type": "array", "items": {"$ref": "#/$defs/relative_path"}, "minItems": 1,
                    "maxItems": 1000,
                },
            ],
            "examples": [["scripts/", "sql/*.sql"], "."],
        },
        /// Python virtual environment for every script.
        "python": {"$ref": "#/$defs/python"},
        /// Folder in which every script starts: relative to the project files, or an absolute path
        /// on the worker.
        "workdir": {"$ref": "#/$defs/folder"},
        /// Folders to add in front of PATH for every script.
        "path": {"$ref": "#/$defs/folders"},
        /// User that every script runs as. The worker must allow it with `--task-user`.
        "user": {"$ref": "#/$defs/user"},
        /// Named set of environment variables, created with `quorate environment set`, that every
        /// task starts with.
        "environment": {"$ref": "#/$defs/environment"},
        /// Secrets, created with `quorate secret set`, to add to the environment of every task.
        "secrets": {"$ref": "#/$defs/secrets"},
        /// Environment variables for every task. Values are literal: `$NAME` is not expanded.
        "env" [FreeForm]: {"$ref": "#/$defs/env"},
        /// IANA time zone for the dates and times of the workflow's runs.
        "timezone" | "time_zone" | "tz": {
            "type": "string", "default": "UTC", "examples": ["Europe/Paris"],
        },
        /// Whether scripts get the time zone as `TZ`, and SQL sessions use it. A workflow without a
        /// `timezone` then takes that of its schedules, or of the run that starts it.
        "share_timezone": {"type": "boolean", "default": true},
        /// Maximum duration of a run. The run is stopped when it is exceeded.
        "timeout" | "activeDeadlineSeconds" | "dagrun_timeout": {"$ref": "#/$defs/timeout"},
        /// Duration after which a run is reported as late. The run continues.
        "deadline": {"$ref": "#/$defs/duration"},
        /// Whether the other tasks continue or are stopped when a task fails and nothing handles
        /// the failure.
        "on_failure": {"enum": ["continue", "stop"], "default": "continue"},
        /// How long teardowns may take after a cancel, a timeout or `on_failure: stop`. With `0s`,
        /// they are cancelled too.
        "teardown_timeout": {"$ref": "#/$defs/duration", "default": "30m"},
        /// Tasks that decide the result of a run. By default, any unhandled failure fails the run.
        "result_from": {
            "anyOf": [
                {"$ref": "#/$defs/task/properties/id"},
                {"type": "array", "items": {"$ref": "#/$defs/task/properties/id"}, "minItems": 1},
            ],
        },
        /// Whether a task ends as soon as it can no longer start, without waiting to see if another
        /// upstream task fails.
        "decide_early": {"type": "boolean", "default": false},
        /// Maximum number of tasks and loop items of one run that run at once. Unlimited by default.
        "max_active_tasks": {"type": "integer", "minimum": 1, "maximum": 1000000},
        /// Limit on concurrent runs of the workflow. A number sets `limit`. Without it, the runs of
        /// schedules, workflow triggers, backfills and reruns take turns, and others are unlimited.
        "concurrency" | "max_active_runs": {
            "anyOf": [
                {"type": "integer", "minimum": 1, "maximum": 10000},
                {"$ref": "#/$defs/concurrency"},
            ],
        },
        /// Priority of the workflow's runs. Ready tasks of runs with a higher priority start first.
        /// A run can override it.
        "priority": {"type": "integer", "minimum": -1000, "maximum": 1000, "default": 0},
        /// How long finished runs, logs and artifacts are kept. By default the cluster's limits
        /// apply. A duration sets `age`.
        "retention": {"anyOf": [{"$ref": "#/$defs/age"}, {"$ref": "#/$defs/retention"}]},
        /// Names and codes in DolphinScheduler, as `quorate import` writes them. A workflow with
        /// another origin cannot replace this one.
        "origin": {"$ref": "#/$defs/origin"},
        "hooks" | "handler_on": {"$ref": "#/$defs/hooks"},
        /// Which events notify which channels. By default each channel receives the events it
        /// subscribes to. `[]` disables alerts.
        "alerts": {
            "type": "array", "items": {"$ref": "#/$defs/alert"}, "maxItems": 32,
            "examples": [[{"when": ["failure", "deadline"], "to": "ops"}]],
        },
        "defaults" | "default_args": {"$ref": "#/$defs/defaults"},
        /// Implicit dependency of a task without `needs`: none (`dag`), or the tasks above it in the
        /// file (`sequential`).
        "order": {"enum": ["dag", "sequential"], "default": "dag"},
        /// The tasks of the DAG.
        "tasks" | "steps" | "jobs": {
            "type": "array", "items": {"$ref": "#/$defs/task"}, "minItems": 1, "maxItems": 10000,
        },
        /// Outputs of the run, as templates over the outputs of its tasks.
        "outputs" [FreeForm]: {
            "type": "object", "maxProperties": 256, "propertyNames": {"$ref": "#/$defs/name"},
            "additionalProperties": {"$ref": "#/$defs/scalar"},
            "examples": [{"rows": "${{ tasks.load.outputs.rows }}"}],
        },
        ..task_keys(Tag::Single),
    },
    later: &[],
    hints: &[
        ("on", "use `schedule` or `triggers` to start runs automatically"),
        ("needs", "put `needs` on a task"),
        ("http", "put `http` on a task under `tasks`"),
        ("copy", "put `copy` on a task under `tasks`"),
        ("sql", "put `sql` on a task under `tasks`"),
        ("uses", "put `uses` on a task under `tasks`"),
        ("kind", "a template cannot run by itself; name it in a task's `uses`"),
        ("id", "use `name` to name the workflow"),
        (
            "start_date",
            "set `start` in the schedule: `schedule: {cron: \"0 2 * * *\", start: 2026-01-01}`",
        ),
        ("requirements", "use `python: {requirements: requirements.txt}`"),
        (
            "execution_type",
            "use `concurrency: {limit: 1, on_conflict: queue}`, or `skip` or `replace`",
        ),
        ("version", "the cluster assigns version numbers"),
        ("type", "tasks without `needs` run in parallel, unless you set `order: sequential`"),
        ("trigger_rule", "put `trigger_rule` on a task"),
        ("depends_on", "use `needs` on a task"),
        ("concurrencyPolicy", ON_CONFLICT),
        ("overlap_policy", ON_CONFLICT),
        ("prohibit_overlap", "use `concurrency: {limit: 1, on_conflict: skip}`"),
        ("catchup_window", "use `catchup: {mode: all, window: 6h}`"),
        ("onExit", "use `hooks: {finally: {run: ./clean-up}}`"),
        ("warning_type", "use `alerts: [{when: failure, to: CHANNEL}]`"),
        ("failure_strategy", "use `on_failure: continue`, or `stop`"),
        ("successfulJobsHistoryLimit", "use `retention: {runs: 3}`"),
        ("ttlStrategy", "use `retention: 7d`"),
        ("hist_retention_days", "use `retention: 30d`"),
        ("suspend", "use `quorate pause workflow/NAME` to stop new runs"),
    ],
};

pub(crate) static DEFAULTS: Schema = Schema {
    what: "`defaults`",
    pointer: "/$defs/defaults",
    rules: shape! {
        /// Default settings for all tasks.
        {}
    },
    keys: keys! {
        ..task_keys(Tag::Defaults),
        // Not tagged on the task, because `fmt` puts it last here.
        "shell": {"$ref": "#/$defs/task/properties/shell"},
    },
    later: &[],
    hints: &[
        ("env", "put `env` at the top of the file to apply it to every task"),
        ("workdir", "put `workdir` at the top of the file to apply it to every script"),
        ("python", "put `python` at the top of the file to apply it to every script"),
        ("path", "put `path` at the top of the file to apply it to every script"),
        ("user", "put `user` at the top of the file to apply it to every script"),
        ("retry_delay", "use `retry: {limit: 3, delay: 5m}`"),
        ("owner", "put it under `labels`, at the top of the file"),
        ("start_date", "set `start` in `schedule`"),
    ],
};

/// Shares keys of a task, without the aliases that other tools use only on a task.
fn task_keys(tag: Tag) -> Vec<Row> {
    TASK.shared(|key| key.has(tag)).into_iter().map(|key| Row { aliases: &[], ..key }).collect()
}
