//! The table of the changes that can affect a stored workflow or setting.
//!
//! A release adds a row for each entry of its changelog that does. If the stored objects cannot
//! show the effect, the row is [`Rule::Unseen`], so that the report admits it.

use quorate_model::format::Feature;
use quorate_model::workflow::WorkKind;

use super::inventory::{Inventory, Workflow};
use super::releases::{Release, Running};
use super::rules::{Hit, Subject, alerts, http, python, quota, runs, safeguards, source, sql};
use Rule::{Cluster, EachWorkflow, Unseen};
use Step::{Finalize, Servers, Workers};

pub(super) struct Change {
    /// Scripts select by it, so it never changes.
    pub(super) name: &'static str,
    pub(super) release: Release,
    step: Step,
    pub(super) rule: Rule,
    pub(super) summary: &'static str,
}

/// The step of an upgrade that completes a change.
enum Step {
    Servers,
    /// The servers and the workers.
    Workers,
    /// The cluster version gains this feature.
    Finalize(Feature),
}

pub(super) enum Rule {
    EachWorkflow(fn(&Inventory<'_>, &Workflow) -> Vec<Hit>),
    Cluster(fn(&Inventory<'_>) -> Vec<(Subject, Hit)>),
    /// The effect depends on secrets, values of runs, databases or machines. The function tells
    /// whether a workflow uses the feature at all.
    Unseen(fn(&Inventory<'_>, &Workflow) -> bool),
}

/// Returns the changes that the cluster does not fully have.
pub(super) fn pending(running: &Running) -> impl Iterator<Item = Change> {
    // Any release may refuse a file, so this row always belongs to the newest.
    let compiles = Change {
        name: "invalid-file",
        release: Release::own(),
        step: Servers,
        rule: Cluster(source::invalid),
        summary: "This release refuses the stored file, so it cannot be applied again.",
    };
    std::iter::once(compiles).chain(CHANGES).filter(|change| match change.step {
        Servers => running.oldest_server < change.release,
        Workers => running.oldest() < change.release,
        Finalize(feature) => !running.format.has(feature),
    })
}

macro_rules! changes {
    ($($release:expr => { $($name:literal, $step:expr, $rule:expr, $summary:literal;)* })*) => {
        const CHANGES: [Change; [$($($name,)*)*].len()] = [$($(
            Change { name: $name, release: $release, step: $step, rule: $rule, summary: $summary },
        )*)*];
    };
}

changes! {
    Release(0, 5, 0) => {
        "shipped-keys", Servers, EachWorkflow(python::shipped_keys),
            "The keys and `.env` files of a Python package stay on the client unless `files` lists them.";
        "pip-settings", Workers, EachWorkflow(python::pip_settings),
            "A worker with uv installs with pip if pip's settings name an index or a restriction.";
        "file-paths", Servers, EachWorkflow(safeguards::harmless_paths),
            "The safeguards accept a path under a file trigger's own pattern.";
        "sliced-inputs", Servers, EachWorkflow(safeguards::sliced_inputs),
            "The safeguards also see a value that an expression slices, such as `params.host[1:]`.";
        "refused-files", Servers, EachWorkflow(runs::refused_files),
            "A file that a trigger refused starts a run once the cause is fixed.";
        "worker-pip-settings", Workers, Unseen(python::has_requirements),
            "A worker with uv installs with pip if its own `pip.conf` or environment names an index.";
    }
    Release(0, 4, 0) => {
        "changed-expression", Servers, Cluster(source::changed_expressions),
            "Expressions convert text that looks like a number, a boolean or a time.";
        "trigger-safeguards", Servers, EachWorkflow(safeguards::triggers),
            "The values of an event must pass the safeguards, or the event starts no run.";
        "call-safeguards", Servers, EachWorkflow(safeguards::foreign_calls),
            "A call from another namespace must pass all safeguards.";
        "foreign-call-dates", Finalize(Feature::CallOrigins), Cluster(runs::foreign_calls),
            "A call from another namespace counts for none of the owner's dates, waits and triggers.";
        "import-order", Workers, EachWorkflow(python::import_order),
            "Without `edition: 2`, inline Python prefers an installed package to a shipped module.";
        "wall-time-difference", Servers, EachWorkflow(python::wall_times),
            "After the next apply, Python tasks get the workflow's time zone, not a fixed offset.";
        "retry-on-signal", Finalize(Feature::SignalExitCodes), EachWorkflow(runs::signal_retries),
            "`retry.on` treats a signal and its exit code alike.";
        "url-values", Workers, EachWorkflow(http::url_values),
            "Values in a URL are encoded, and a path cannot leave its connection's base path.";
        "jdbc-blocks", Workers, EachWorkflow(sql::jdbc_blocks),
            "Through JDBC, code that begins with `BEGIN` or `COMMIT` runs. It was dropped.";
        "dbt-template", Servers, EachWorkflow(source::dbt_template),
            "The `dbt` template fails for each selector that matches nothing.";
        "cluster-events", Finalize(Feature::NamespaceAlerts), Cluster(alerts::cluster_events),
            "The channels of every namespace get the cluster events that they list.";
        "hook-alerts", Finalize(Feature::HookAlerts), Cluster(alerts::failed_hooks),
            "A failed hook raises a `failure` alert.";
        "project-quota", Servers, Cluster(quota::project_files),
            "The quota of stored bytes covers project files.";
        "run-time-values", Servers, Unseen(source::reads_run_time_values),
            "Expressions convert text such as `false` or `12` that a run gets as a parameter, output or event.";
        "python-definitions", Servers, Unseen(python::is_generated),
            "A Python definition may not depend on the clock or a secret. Run `quorate validate` on the files.";
        "upstream-dates", Finalize(Feature::DateGate), Unseen(runs::depends_on_dates),
            "Tasks wait or fail while an upstream date is incomplete. See `quorate dates`.";
        "copy-checks", Workers, Unseen(|_, it| it.has(WorkKind::Copy)),
            "A copy verifies values, converts time zones, and refuses a `replace` that cascades.";
        "jdbc-values", Workers, Unseen(sql::may_use_jdbc),
            "Through JDBC, times with a zone, arrays and `BIT` are read by their types, and blocks run.";
        "worker-quota", Workers, Unseen(quota::is_limited),
            "Workers delete caches and temporary files above a namespace's quota of stored bytes.";
    }
    Release(0, 3, 0) => {
        "sql-lists", Workers, EachWorkflow(sql::lists),
            "A list after `IN` expands to its items. It was bound as one string.";
        "file-quiet-time", Servers, EachWorkflow(runs::quiet_files),
            "A file trigger waits until its file is unchanged for one poll interval.";
        "strict-templates", Servers, EachWorkflow(source::other_templates),
            "Shipped templates fail if their tool would change a value, or exits with 0 without its work.";
        "uv-lock", Workers, EachWorkflow(python::lock_file),
            "A `uv.lock` beside a `pyproject.toml` decides the versions. It was ignored.";
        "stderr-in-alerts", Finalize(Feature::FailureCauses), Cluster(alerts::error_lines),
            "A `failure` alert quotes the last line that the task wrote to stderr.";
        "partial-runs", Finalize(Feature::CompleteDates), Unseen(runs::depends_on_dates),
            "A partial run satisfies waits and fires triggers only if its date is then complete.";
        "sql-transactions", Workers, Unseen(|_, it| it.has(WorkKind::Sql)),
            "An unknown commit is not retried, and `once` and `expect` need tables with transactions.";
        "ssh-hosts", Workers, Unseen(|_, it| it.has(WorkKind::Ssh)),
            "The host of an `ssh` task needs `tail`.";
        "lost-pods", Workers, Unseen(|_, it| it.has(WorkKind::Kubernetes)),
            "A pod that its node rejects or loses runs again by default.";
    }
    Release(0, 2, 0) => {
        "docker-tasks", Servers, EachWorkflow(source::docker_tasks),
            "A `docker` task that 0.1.0 stored cannot run.";
        "values-as-written", Servers, EachWorkflow(source::respelled_values),
            "Values such as `007` and `3.10` reach tasks as written.";
        "operator-safeguards", Servers, EachWorkflow(safeguards::overrides),
            "An operator cannot turn an approval off, or choose where a secret goes.";
        "json-types", Workers, EachWorkflow(http::json_types),
            "A value in `http.json` that is one expression keeps its type. It was sent as a string.";
        "database-options", Workers, EachWorkflow(sql::url_options),
            "Each option of a database URL is applied, or fails the task. Some were ignored.";
        "once-without-transaction", Workers, EachWorkflow(sql::once_without_transaction),
            "`once` no longer overrides `transaction: false`.";
        "timeout-alerts", Finalize(Feature::TaskTimeoutAlerts), Cluster(alerts::task_timeouts),
            "A task that times out raises a `timeout` alert.";
        "task-isolation", Workers, Unseen(|_, it| it.has(WorkKind::Run)),
            "Scripts cannot read the node's files, and fail if an output contains a secret.";
        "http-requests", Workers, Unseen(|_, it| it.has(WorkKind::Http)),
            "Requests use proxy variables, keep their method on a redirect, and send outputs with their types.";
        "sql-checks", Workers, Unseen(|_, it| it.has(WorkKind::Sql)),
            "URL options in secrets are checked too, early commits are refused, and MySQL's values have changed.";
        "file-patterns", Workers, Unseen(|_, it| it.has(WorkKind::File)),
            "The pattern of a file sensor matches folders and follows links.";
        "webhook-forms", Servers, Unseen(runs::has_webhook),
            "`event.body` of a form-encoded webhook is decoded.";
        "quartz-years", Servers, Unseen(runs::has_quartz_schedule),
            "After the next apply, a year step of a Quartz pattern counts from 1970.";
    }
}
