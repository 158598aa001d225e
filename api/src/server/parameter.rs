//! Types and descriptions of query parameters.
//!
//! Each handler lists the parameters it accepts and rejects all others. The OpenAPI document is
//! generated from those lists and this table.

/// A query parameter: its name, the Rust type it is parsed as, and its description. The name is
/// written `ROUTE?NAME` if the parameter has a different meaning on that route.
pub type Parameter = (&'static str, &'static str, &'static str);

/// All query parameters.
pub const PARAMETERS: &[Parameter] = &[
    ("limit", "1..=1000", "Maximum number of items per page, from 1 to 1,000. Default: 50."),
    (
        "namespace",
        "String",
        "Namespace that bare names refer to and that lists show. `*` lists every readable \
         namespace. Default: the `Quorate-Namespace` header, or `default`.",
    ),
    ("page_token", "String", "The `next_page_token` of the previous page."),
    (
        "stale",
        "bool",
        "Read from this node's local state without contacting the leader. The result may be out \
         of date.",
    ),
    (
        "index",
        "u64",
        "Block until there is a change after this log index. Use the `Quorate-Index` header of \
         the previous response.",
    ),
    (
        "reveal",
        "bool",
        "Include the credentials instead of the workflows. Only for a task with `api_access`.",
    ),
    (
        "resolve",
        "bool",
        "Follow a reused result to its run, and accept an item such as `load[3]` as `task`. Status \
         204 then means that the file was never saved, and 404 that it is gone.",
    ),
    (
        "resume_from",
        "String",
        "Count the backlog as if the schedule were resumed from this date or time.",
    ),
    ("max_age", "Span", "Maximum age of a current count, measured from its start."),
    ("wait", "Span", "Maximum time to block when `index` is set, up to `5m`. Default: `30s`."),
    (
        "/v1/events?index",
        "u64",
        "Stream the changes after this log index. The `Last-Event-ID` header also sets the start.",
    ),
    (
        "topics",
        "Vec<String>",
        "Topics to watch: `run:ID`, `workflow:NAME` or `cluster`. Default: all.",
    ),
    ("workflow", "Vec<Name>", "Filter by workflow name."),
    ("/v1/schedules?workflow", "Name", "Filter by workflow name."),
    ("state", "Vec<RunState>", "Filter by run state."),
    ("/v1/runs/{run}/tasks?state", "Vec<TaskState>", "Filter by task state."),
    ("label", "Vec<String>", "Filter by label, written as `NAME=VALUE`."),
    ("id", "String", "Filter by a prefix or suffix of the run ID (4 to 32 hexadecimal digits)."),
    (
        "asking",
        "bool",
        "Return only runs with a task that is waiting for approval or a manual decision.",
    ),
    (
        "/v1/runs/{run}/tasks?asking",
        "bool",
        "Return only tasks that are waiting for approval or a manual decision.",
    ),
    (
        "stuck",
        "bool",
        "Return only tasks that cannot start without operator action. Of tasks with the same \
         requirements, only the first is returned.",
    ),
    (
        "recent_runs",
        "u32",
        "Include the state and duration of this many of each workflow's newest runs. This number \
         times `limit` may be at most 2,000.",
    ),
    ("tasks", "bool", "Include the state of each task."),
    ("parent", "RunId", "Return only runs started by tasks of the run with this ID."),
    ("children", "bool", "Include child runs that a task of another run waits for."),
    ("retry_of", "RunId", "Return only reruns of the run with this ID."),
    ("created_after", "Time", "Return only runs created at or after this time."),
    ("created_before", "Time", "Return only runs created before this time."),
    ("logical_after", "Time", "Return only runs with a logical date at or after this time."),
    ("logical_before", "Time", "Return only runs with a logical date before this time."),
    (
        "logical_from",
        "String",
        "Return only runs with a logical date on or after this day, such as `2026-11-20`, in the \
         time zone of their workflow.",
    ),
    ("logical_to", "String", "Like `logical_from`, for the last day."),
    ("skip_imported", "bool", "Leave out results that were imported from another scheduler."),
    ("/v1/runs/{run}/artifacts?task", "Name", "List only the artifacts of this task."),
    (
        "order_by",
        "-created_at|created_at|-logical_time|logical_time|-duration|duration",
        "Sort order. A leading `-` means descending. By duration, unfinished runs come first. \
         Default: `-created_at`.",
    ),
    (
        "/v1/schedules?order_by",
        "name|next",
        "Sort order. `next` sorts by next scheduled time and omits schedules that have none. \
         Default: `name`.",
    ),
    ("who", "Vec<String>", "Filter by the name of the token that performed the action."),
    ("verb", "Vec<String>", "Filter by action, such as `cancel`."),
    (
        "subject",
        "Vec<String>",
        "Filter by target: one object, such as `run/ID`, or a kind, such as `run`.",
    ),
    ("after", "Time", "Return only actions performed at or after this time."),
    ("before", "Time", "Return only actions performed before this time."),
    ("name", "Name", "Workflow name to use if the file does not set one."),
    (
        "bundle",
        "BundleId",
        "ID of the uploaded bundle that holds the workflow's project files. Required to store or \
         run a workflow that has `files`, `python.requirements` or `sql.file`.",
    ),
    (
        "save",
        "bool",
        "Pass `false` to run the file without storing a version. The run has version 0. Default: \
         `true`.",
    ),
    (
        "format",
        "yaml|json",
        "`yaml` returns the file as submitted, and `json` the parsed workflow. Default: chosen by \
         the `Accept` header.",
    ),
    (
        "/v1/workflows/{name}/graph?format",
        "svg|json|dot|mermaid",
        "Output format. Default: `svg`, or `json` if the `Accept` header requests it.",
    ),
    ("timeout", "Span", "Maximum time to wait for the run to finish, up to `5m`. Default: `30s`."),
    (
        "task",
        "Name",
        "Task that produced the artifact. Required if several tasks produced this path.",
    ),
    (
        "/v1/runs/{run}/tasks/{task}/attempts/{attempt}/log?format",
        "text|ndjson|sse|raw",
        "Output format. `raw` returns the log file as stored. Default: chosen by the `Accept` \
         header.",
    ),
    ("follow", "bool", "Stream new lines until the attempt ends."),
    ("text", "String", "Literal text to search for: one line of 1 to 1,000 bytes. Required."),
    ("ignore_case", "bool", "Match upper and lower case alike."),
    ("/v1/workflows/{name}/logs?task", "Name", "Search only this task and its child runs."),
    ("/v1/workflows/{name}/logs?limit", "1..=1000", "Maximum number of runs. Default: 50."),
    ("tail", "0..=100000", "Start this many lines before the end of the log."),
    (
        "/v1/schedules/{schedule}/backlog?since",
        "Time",
        "Simulate an outage: compute the backlog as if the cluster had had no leader since this \
         time.",
    ),
    (
        "since",
        "String",
        "Return only lines written since this time. Accepts a timestamp or a duration, such as \
         `5m`.",
    ),
    (
        "offset",
        "u64",
        "Start at this byte offset. Use the `Quorate-Log-Offset` header or the `next` field of a \
         line.",
    ),
    ("stream", "LogStream", "Return only lines from this output stream."),
    ("count", "bool", "Include `total`, the number of items on all pages."),
    (
        "/v1/schedules/{schedule}/next?count",
        "1..=1000",
        "Number of scheduled times to return, from 1 to 1,000. Default: 10.",
    ),
    ("/v1/workflows?overdue", "bool", "List only the workflows that have an overdue date."),
    ("/v1/workflows?dates", "bool", "Count the failed, stale and missing dates of each workflow."),
    ("/v1/assets?q", "String", "Filter by a substring of the name or of the table."),
    ("/v1/assets?state", "Vec<String>", "Filter by the state of the asset."),
    (
        "/v1/assets/{asset}?limit",
        "1..=1000",
        "Maximum number of assets in the lineage. Default: 40.",
    ),
    ("/v1/workflows?q", "String", "Filter by a substring of the name or description."),
    (
        "q",
        "String",
        "A substring of a name, or a prefix or suffix of a run ID (at least 4 digits).",
    ),
    (
        "trigger",
        "Vec<String>",
        "Filter by what started the run: `manual`, `retry`, `schedule`, `backfill`, `task` or \
         `event`.",
    ),
    ("from", "Time", "Return scheduled times at or after this time. Default: now."),
    (
        "/v1/cluster/log?from",
        "u64",
        "Index of the first entry to return. By default, the latest entries are returned.",
    ),
    (
        "/v1/workflows/{name}/dates?from",
        "String",
        "First day or time, in the workflow's time zone. Without it, scheduled times before the \
         workflow was created are not listed as missing.",
    ),
    ("/v1/workflows/{name}/dates?to", "String", "Last day or time, inclusive."),
    (
        "/v1/workflows/{name}/numbers?from",
        "String",
        "First day or time, in the workflow's time zone.",
    ),
    ("/v1/workflows/{name}/numbers?to", "String", "Last day or time, inclusive."),
    ("/v1/workflows/{name}/numbers?task", "Name", "Return the numbers of only this task."),
    (
        "/v1/workflows/{name}/numbers?state",
        "Vec<String>",
        "Filter by state: `missing`, `running`, `incomplete`, `failed`, `succeeded` or `stale`.",
    ),
    (
        "/v1/workflows/{name}/dates?state",
        "Vec<String>",
        "Filter by state: `missing`, `running`, `incomplete`, `failed`, `succeeded` or `stale`.",
    ),
    ("skip_upstream", "bool", "Do not search upstream dates for changes that make a date stale."),
    ("at", "u64", "Back up the state as of this log index."),
    ("hash", "bool", "Include a hash of the state. Computing it briefly blocks the node."),
    ("/v1/connections/{name}?force", "bool", "Delete the connection even if a workflow uses it."),
    ("/v1/variables/{name}?force", "bool", "Delete it even if it is in use."),
    ("/v1/environments/{name}?force", "bool", "Delete it even if it is in use."),
    ("/v1/secrets/{name}?force", "bool", "Delete it even if it is in use."),
    (
        "/v1/audit?q",
        "String",
        "Words that a record must contain, in any field and any letter case.",
    ),
    ("/v1/cluster/reset-clock?force", "bool", "Continue even if the clocks may be behind."),
    ("force", "bool", "Continue even if a member does not report its keys."),
    ("dry_run", "bool", "Return the scheduled times without starting the backfill."),
    ("/v1/dependencies?workflow", "Name", "Return only the neighbourhood of this workflow."),
    (
        "/v1/dependencies?q",
        "String",
        "Return only the neighbourhoods of the workflows whose name contains this string.",
    ),
    ("depth", "1..=10", "Size of a neighbourhood, in dependencies, from 1 to 10. Default: 2."),
    ("/v1/demand?group", "String", "The worker's group, which is its label `group`."),
    ("/v1/demand?label", "Vec<String>", "A label of the worker, written as `NAME=VALUE`."),
    ("/v1/demand?slots", "1..=10000", "The worker's slots, from 1 to 10,000. Default: 16."),
    ("/v1/demand?cpu", "String", "The worker's CPU, such as `4` or `500m`. Default: no limit."),
    ("/v1/demand?memory", "String", "The worker's memory, such as `8Gi`. Default: no limit."),
    (
        "/v1/demand?kinds",
        "Vec<String>",
        "The kinds of remote jobs that the worker can run, or `none`. Default: all.",
    ),
    (
        "/v1/demand?remote_slots",
        "1..=10000",
        "The worker's remote slots, from 1 to 10,000. Default: 1,000.",
    ),
    (
        "/v1/demand?namespaces",
        "Vec<String>",
        "The namespaces for which the worker's credential reserves it.",
    ),
    ("/v1/demand?max", "1..=1000", "The most workers to ask for, from 1 to 1,000. Default: 100."),
    ("graph", "bool", "Include the graph layout, with the position of each task."),
];
