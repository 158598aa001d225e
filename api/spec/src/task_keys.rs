//! The keys that a task may have, and their spellings in other tools.

use crate::kind;
use crate::table::{Schema, keys, shape};

pub(crate) static TASK: Schema = Schema {
    what: "a task",
    pointer: "/$defs/task",
    rules: shape! {
        /// A task in the DAG.
        {"required": ["id"], "dependentRequired": {"with": ["uses"]}}
    },
    keys: keys! {
        /// Task id, unique within the workflow. The part before a dot names a task group.
        "id" | "task_id": {"type": "string", "pattern": "^[A-Za-z0-9_ª-ￜ][A-Za-z0-9._ª-ￜ-]{0,127}$"},
        /// Display name. Defaults to the id.
        "name": {"$ref": "#/$defs/short"},
        /// Upstream tasks that must finish before this task starts. One id or a list.
        "needs" | "depends" | "depends_on" | "deps" | "dependencies": {
            "anyOf": [
                {"$ref": "#/$defs/task/properties/id"},
                {"type": "array", "items": {"$ref": "#/$defs/task/properties/id"}},
            ],
            "examples": [["extract", "check"]],
        },
        /// Upstream results required for the task to start. The default becomes `all_done` if a
        /// condition uses `failure()` or `always()`, or is true when a task has failed.
        "trigger_rule" [Defaults]: {
            "enum": [
                "all_success", "all_done", "one_success", "one_failed", "all_failed", "none_failed",
                "none_failed_min_one_success", "always", "one_done", "none_skipped", "all_skipped",
                "all_done_min_one_success",
            ],
            "default": "all_success",
        },
        /// More trigger rules, each over its own upstream tasks. They are checked in order, before
        /// `trigger_rule`.
        "requires": {"type": "array", "maxItems": 16, "items": {"$ref": "#/$defs/prerequisite"}},
        /// Whether the task's rules count each item of an upstream loop as a task.
        "count_items": {"type": "boolean", "default": false},
        /// Whether the run can succeed although a task in `needs` failed, because this task takes
        /// its place. By default, only a condition on that task's `state` has this effect.
        "handles_failure": {"type": "boolean"},
        /// Setup tasks that this task cleans up after. It runs after any upstream result, if one
        /// of them succeeded.
        "teardown_of": {"$ref": "#/$defs/task/properties/needs"},
        /// Downstream tasks that this task can skip, by listing them in its output `skip`.
        "may_skip": {"$ref": "#/$defs/task/properties/needs"},
        /// Workflows that the task's own code waits for or starts. The dependency map, staleness and
        /// repairs follow them, but they delay and start nothing.
        "links": {"type": "array", "maxItems": 100, "items": {"$ref": "#/$defs/link"}},
        /// Assets that each success of the task updates. A mapping gives each its address.
        "outlets": {
            "anyOf": [
                {"$ref": "#/$defs/asset"},
                {"type": "array", "items": {"$ref": "#/$defs/asset"}, "maxItems": 1000},
                {
                    "type": "object", "maxProperties": 1000,
                    "additionalProperties": {"anyOf": [{"type": "null"}, {"$ref": "#/$defs/asset_address"}]},
                },
            ],
            "examples": [["orders"]],
        },
        /// Condition for running the task; if it is false, the task is skipped. With `failure()` or
        /// `always()` the task also runs after a failure, and the run still fails. A condition that
        /// reads `tasks.ID.state` handles the failure of that task.
        "when" | "if" | "preconditions" [Condition]: {
            "type": "string", "maxLength": 16384,
            "examples": ["params.region == \"eu\"", "failure()"],
        },
        /// Start only after this task has succeeded on the last earlier date that did not skip it.
        /// `last_run` passes over the dates that have no run.
        "depends_on_past" [Single, Defaults]: {
            "anyOf": [{"type": "boolean"}, {"enum": ["last_run"]}], "default": false,
        },
        /// The former id of the task. Its results, and the waits for them, follow it to the new one.
        "renamed_from": {"type": "string", "pattern": "^[A-Za-z0-9_ª-ￜ][A-Za-z0-9._ª-ￜ-]{0,127}$"},
        /// Do not run the task, and treat it as succeeded.
        "disabled": {"type": "boolean", "default": false},
        /// Upstream tasks whose artifacts are copied into the working directory before the script
        /// starts. One input or a list; a string is a task id.
        "inputs" [Hook, Script, Optional]: {
            "anyOf": [
                {"$ref": "#/$defs/task/properties/id"}, {"$ref": "#/$defs/input"},
                {
                    "type": "array",
                    "items": {
                        "anyOf": [
                            {"$ref": "#/$defs/task/properties/id"}, {"$ref": "#/$defs/input"},
                        ],
                    },
                    "maxItems": 1000,
                },
            ],
            "examples": [["extract"], [{"task": "extract", "path": "*.csv", "to": "raw"}]],
        },
        /// Shell script to run. Set `shell` to use another interpreter.
        "run" | "bash_command" [Hook, Single]: {
            "type": "string", "pattern": "[^ \\t\\r\\n]", "maxLength": 1048576,
            "examples": ["echo hello", "echo \"rows=3\" >> \"$QUORATE_OUTPUT\"\n"],
        },
        ..kind::keys(),
        /// Run a template: one that `quorate template` lists, the project file
        /// `templates/NAME.yaml`, or a project file given by a path that contains `/`.
        "uses" [Hook]: {
            "type": "string",
            "pattern": "^((\\./|[A-Za-z0-9_-]+/)+[A-Za-z0-9_][A-Za-z0-9_.-]*|[A-Za-z0-9_ª-ￜ][A-Za-z0-9_ª-ￜ-]{0,127})$",
            "maxLength": 256, "examples": ["dbt", "./templates/load.yaml"],
        },
        /// Inputs of the template in `uses`. Strings can contain expressions and secrets.
        "with" [Hook, FreeForm]: {
            "type": "object", "maxProperties": 64,
            "propertyNames": {"pattern": "^[a-z][a-z0-9_]{0,63}$"}, "additionalProperties": {},
            "examples": [{"select": ["orders"], "target": "${{ params.target }}"}],
        },
        /// Do nothing. Useful for grouping dependencies.
        "noop": {"const": true},
        /// Choose which downstream tasks run. The first branch whose condition is true is taken.
        "switch": {
            "type": "array", "items": {"$ref": "#/$defs/arm"}, "minItems": 1, "maxItems": 256,
        },
        /// Wait for a person to approve. A string is the message shown to approvers.
        "approval": {"anyOf": [{"$ref": "#/$defs/question"}, {"$ref": "#/$defs/approval"}]},
        /// Run a sub-workflow and take its result. A string is the workflow's name.
        "workflow" | "call" [Hook]: {
            "anyOf": [{"$ref": "#/$defs/workflow_name"}, {"$ref": "#/$defs/call"}],
        },
        /// Wait for a duration, a time of day, a timestamp, runs of another workflow, or a sensor
        /// that a worker polls.
        "wait": {
            "anyOf": [
                {"$ref": "#/$defs/duration"}, {"$ref": "#/$defs/moment"}, {"$ref": "#/$defs/wait"},
            ],
            "examples": [
                "10m", "06:00", {"workflow": "dw-refresh", "timeout": "3h"},
                {"file": "/data/in/*.csv"},
            ],
        },
        /// Run the task once per item. Templates can use `item` and its position `index`, and the
        /// outputs are collected in a list. Accepts a list, a template that evaluates to a list, or
        /// a mapping with more options.
        "for_each" | "parallel" | "withItems" | "withParam" [FreeForm]: {
            "anyOf": [{"$ref": "#/$defs/items"}, {"$ref": "#/$defs/for_each"}],
            "examples": [["eu", "us"], "${{ params.regions }}"],
        },
        /// Outputs of an `http`, `sql` or `copy` task, as templates over `response`.
        "outputs" [Work, FreeForm]: {
            "type": "object", "maxProperties": 256, "propertyNames": {"$ref": "#/$defs/name"},
            "additionalProperties": {"$ref": "#/$defs/scalar"},
            "examples": [{"rate": "${{ response.json.rate }}"}],
        },
        /// Interpreter for `run`: a program name, an absolute path, or a command as a list of
        /// arguments.
        "shell" [Hook, Single, Work, Optional, NoWait]: {
            "anyOf": [
                {"type": "string", "pattern": "^(/[^\\s]+|[^\\s/]+)$", "maxLength": 1024},
                {
                    "type": "array", "items": {"type": "string", "minLength": 1, "maxLength": 256},
                    "minItems": 1, "maxItems": 16,
                },
            ],
            "default": "bash", "examples": ["python3", ["bash", "-eu"]],
        },
        /// Turn the script's standard output into outputs: all of it as `stdout`, or the fields of
        /// the JSON object it prints.
        "capture" [Work, Optional, NoWait]: {"enum": ["stdout", "json"]},
        /// Declares that the script writes its outputs as a JSON object, so that expressions use
        /// them with their types.
        "typed_outputs" [Work, NoWait]: {"type": "boolean", "default": false},
        /// Marks the script as a Python flow, which records its calls. `@flow` sets this key.
        "journal" [Single, Work, NoWait]: {"type": "boolean", "default": false},
        /// Records the YARN applications that the script submits, and kills them unless it succeeds.
        "yarn" [Single, Hook, Script, Optional]: {"type": "boolean", "default": false},
        /// Exit codes with which the script skips the task, or asks to be started again later.
        "exit_codes" [Single, Work, Optional, NoWait]: {"$ref": "#/$defs/exit_codes"},
        /// Python virtual environment for the script. Replaces the workflow's.
        "python" [Hook, Script, Optional]: {"$ref": "#/$defs/python"},
        /// Python modules to import before the script. The worker imports them once, and forks
        /// attempts from that process. One module or a list.
        "preload" [Hook, Script, Optional]: {
            "anyOf": [
                {"type": "string", "pattern": "^[A-Za-z_][A-Za-z0-9_]*(\\.[A-Za-z_][A-Za-z0-9_]*)*$", "maxLength": 256},
                {
                    "type": "array", "maxItems": 32,
                    "items": {"type": "string", "pattern": "^[A-Za-z_][A-Za-z0-9_]*(\\.[A-Za-z_][A-Za-z0-9_]*)*$", "maxLength": 256},
                },
            ],
            "examples": [["pandas"]],
        },
        /// Folder in which the script starts: relative to the project files, or an absolute path on
        /// the worker. Replaces the workflow's.
        "workdir" [Hook, Script, Optional]: {"$ref": "#/$defs/folder"},
        /// Folders to add in front of PATH, before those of the workflow.
        "path" [Hook, Script, Optional]: {"$ref": "#/$defs/folders"},
        /// User that the script runs as. The worker must allow it with `--task-user`. Replaces the
        /// workflow's.
        "user" | "run_as_user" [Hook, Script, Optional]: {"$ref": "#/$defs/user"},
        /// Named set of environment variables, created with `quorate environment set`. Added to
        /// those of the workflow.
        "environment" [Hook, Work]: {"$ref": "#/$defs/environment"},
        /// Secrets, created with `quorate secret set`, to add to the task's environment.
        "secrets" [Hook, Work]: {"$ref": "#/$defs/secrets"},
        /// Give the script `QUORATE_ADDR` and a `QUORATE_TOKEN` that ends with the attempt, to use
        /// the variables, connections and runs of its namespace.
        "api_access" [Hook, Single, Work, Optional, NoWait]: {"type": "boolean", "default": false},
        /// Named connection for a template or script, in the variables `QUORATE_CONNECTION_URL`,
        /// `_HOST`, `_PORT`, `_DATABASE`, `_USER` and `_PASSWORD`.
        "connection" [Hook, Single, Work]: {"$ref": "#/$defs/connection"},
        /// Named connections to pass as variables: `warehouse` sets `WAREHOUSE_URL` and so on. In a
        /// mapping, each key is the prefix.
        "connections" [Hook, Single, Work, FreeForm]: {
            "anyOf": [
                {"$ref": "#/$defs/name"},
                {"type": "array", "items": {"$ref": "#/$defs/name"}, "maxItems": 16},
                {
                    "type": "object", "propertyNames": {"$ref": "#/$defs/secret"},
                    "additionalProperties": {"$ref": "#/$defs/connection"}, "maxProperties": 16,
                },
            ],
            "examples": [["warehouse"], {"DB": "warehouse"}],
        },
        /// Additional environment variables. On a `workflow` task they apply to the sub-workflow's
        /// tasks, unless the sub-workflow or its tasks override them.
        "env" [Hook, Worker, FreeForm]: {"$ref": "#/$defs/env"},
        /// How long to wait after the task's dependencies are met.
        "delay": {"$ref": "#/$defs/duration"},
        /// Retry policy for known failures: an exit code, a signal or a timeout. A number sets
        /// `limit`.
        "retry" | "fail_retry_times" [Hook, Single, Defaults, Attempt, NoWait]: {
            "anyOf": [
                {"type": "integer", "minimum": 0, "maximum": 1000}, {"$ref": "#/$defs/retry"},
            ],
            "default": 0,
        },
        /// Treat a failure of this task as a success.
        "continue_on_failure" | "continue-on-error" | "continue_on": {
            "type": "boolean", "default": false,
        },
        /// What to do when the task's worker is lost and its progress is unknown: retry the task,
        /// end it as lost, or hold it for an operator. The default is `retry` if the task has a
        /// `retry`, and otherwise `hold`.
        "on_lost" [Hook, Single, Defaults, Work, NoWait]: {
            "enum": ["retry", "fail", "hold"],
        },
        /// Whether an attempt of a backfill may be killed, and started again later, when other work
        /// needs its place.
        "preemptible" [Hook, Single, Defaults, Work, NoWait]: {"type": "boolean", "default": false},
        /// Whether the script succeeds although background jobs, such as a proxy, still run 5
        /// seconds after its end. They are killed in either case.
        "allow_background" [Hook, Single, Defaults, Work, NoWait]: {"type": "boolean", "default": false},
        /// What to do when the task's worker cannot reach a leader for longer than its lease.
        /// `stop` kills the task, which may then start elsewhere. `continue` keeps it running, and
        /// it does not start elsewhere until that worker returns without it or is forgotten.
        "on_master_loss" [Hook, Single, Defaults, Work, Optional, NoWait]: {
            "enum": ["stop", "continue"], "default": "stop",
        },
        /// How long the task keeps running while its worker cannot reach a leader, up to 24h. It
        /// starts nowhere else during that time. `0s` means only for the lease. The default is the
        /// server setting of the same name, or else 5m for a flow and for a task that a loss would
        /// hold or fail.
        "disconnect_grace" [Hook, Single, Defaults, Work, Optional, NoWait]: {
            "$ref": "#/$defs/duration", "examples": ["10m"],
        },
        /// Maximum duration of one attempt. The attempt is killed when it is exceeded.
        "timeout" | "execution_timeout" | "activeDeadlineSeconds" [Hook, Defaults, Attempt, NoWait]: {
            "$ref": "#/$defs/timeout",
        },
        /// Duration after which an attempt or a `wait` is reported as late. It continues.
        "deadline" | "sla" [Attempt]: {"$ref": "#/$defs/duration"},
        /// Labels that the worker must have. On a `workflow` task they apply to the sub-workflow's
        /// tasks, unless those override them.
        "runs_on" | "nodeSelector" [Hook, Single, Defaults, Worker, FreeForm]: {
            "$ref": "#/$defs/labels",
        },
        /// Required worker group. Shorthand for `runs_on: {group: NAME}`.
        "group" [Hook, Single, Defaults, Worker]: {"$ref": "#/$defs/short"},
        /// Resources reserved on the worker while the task runs. The task starts on a worker that
        /// has enough free.
        "resources" [Hook, Single, Defaults, Work]: {"$ref": "#/$defs/resources"},
        /// The most that all processes of the task may use together, enforced with cgroups.
        /// Replaces the default as a whole. The attempt fails on a worker that cannot enforce it.
        "limits" [Hook, Single, Defaults, Work, Optional]: {"$ref": "#/$defs/limits"},
        /// Pool, created with `quorate pool set`, in which the task holds a slot while it runs.
        "pool" [Hook, Single, Defaults, Work]: {
            "anyOf": [{"$ref": "#/$defs/name"}, {"$ref": "#/$defs/pool"}], "examples": ["reports"],
        },
        /// Priority of the task. Among runs of equal priority, ready tasks with a higher priority
        /// start first.
        "priority" | "priority_weight" [Defaults, Work]: {
            "type": "integer", "minimum": -1000, "maximum": 1000, "default": 0,
        },
        /// Maximum number of attempts of this task that run at once, over all runs and items.
        /// Unlimited by default.
        "max_active" [Work]: {"type": "integer", "minimum": 1, "maximum": 1000000},
        /// The output that the next run gets as `${{ cursor }}` and `QUORATE_CURSOR`.
        "cursor" [Work]: {"type": "string", "minLength": 1, "examples": ["last_id"]},
        /// How long the task may wait for a worker before it fails. Unlimited by default.
        "dispatch_timeout" [Hook, Single, Defaults, Work]: {"$ref": "#/$defs/timeout"},
        /// Whether the task's page shows the start of its data frames, query result and artifacts.
        "previews" [Hook, Single, Defaults, Work]: {"type": "boolean", "default": true},
        /// Files and folders in the task's working directory to keep with the run. Patterns
        /// support `*`, `?`, `**`, `[0-9]` and `{a,b}`.
        "artifacts" [Hook, Single, Work, Optional]: {
            "anyOf": [
                {"$ref": "#/$defs/artifact"},
                {"type": "array", "items": {"$ref": "#/$defs/artifact"}, "maxItems": 100},
            ],
        },
    },
    later: &["email", "hooks"],
    hints: &[
        ("params", "parameters are declared for the whole workflow, at the top of the file"),
        ("files", "put `files` at the top of the file; every task gets the project files"),
        ("requirements", "use `python: {requirements: requirements.txt}`"),
        ("parameters", "parameters are declared under `params`, at the top of the file"),
        ("description", "use `name` for a display name, or write a comment"),
        ("max_parallel", "use `for_each: {items: [a, b], max_parallel: 2}`"),
        ("output", "use `capture: stdout` and read `tasks.ID.outputs.stdout`"),
        ("start_date", "set `start` in `schedule`, at the top of the file"),
        ("tags", "use `labels` at the top of the file"),
        ("skip_on_exit_code", "use `exit_codes: {skip: 99}`"),
        ("retry_delay", "use `retry: {limit: 3, delay: 5m}`"),
        ("fail_retry_interval", "use `retry: {limit: 3, delay: 5m}`"),
        ("pool_slots", "use `pool: {name: reports, slots: 2}`"),
        ("task_type", "the task kind is set by its key, such as `run`, `http` or `sql`"),
        ("delay_time", "use `delay: 5m`"),
        ("flag", "use `disabled: true`"),
        ("task_priority", "use `priority: 10`; higher values run first"),
        ("strategy", "use `for_each: [a, b]`, and `${{ item }}` in the task"),
        ("matrix", "use `for_each: [a, b]`, and `${{ item }}` in the task"),
        ("retryStrategy", "use `retry: 3`, or `retry: {limit: 3, delay: 10s, backoff: 2}`"),
        ("steps", "a task has one action; make each step a task or a line of `run`"),
        ("type", "the task kind is set by its key, such as `run`, `http` or `sql`"),
        ("executor", "the task kind is set by its key, such as `run`, `http` or `sql`"),
        ("interpreter", "use `shell: python3`"),
        ("container", "use `docker: {image: IMAGE, command: [PROGRAM, ARGUMENT]}`"),
        ("image", "use `docker: {image: IMAGE, command: [PROGRAM, ARGUMENT]}`"),
        ("args", "put the arguments after the program: `run: ./load --all`"),
        ("concurrency", "use `pool`, or `for_each: {items: [a, b], max_parallel: 2}`"),
        ("max_attempts", "use `retry: 2`, the number of retries after the first attempt"),
        ("on_failure", "use `continue_on_failure: true`, or add a task with `when: failure()`"),
        ("suspend", "use `approval: Continue?` or `wait: 10m`"),
        ("router", "use `switch: [{when: CONDITION, then: a}, {else: b}]`"),
    ],
};
