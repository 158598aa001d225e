//! The route table. Each submodule holds the handlers for one resource.

mod amend;
mod approval;
mod artifact;
mod asset;
mod audit;
mod backfill;
mod bulk;
mod bulk_workflow;
mod bundle;
mod bundle_patch;
mod channel;
mod clock;
mod cluster;
mod connection;
mod cursor;
mod date;
mod date_import;
mod decision;
mod demand;
mod dependency;
mod deploy;
mod event;
mod fallback;
mod listing;
mod log;
mod log_search;
mod namespace;
mod namespace_contents;
mod number;
mod pause;
mod pool;
mod preview;
mod probe;
mod queue;
mod raft_log;
mod repair;
mod retention;
mod retry;
mod run;
mod schedule;
mod schema;
mod search;
mod session;
mod setting;
mod share;
mod start;
#[macro_use]
mod table;
mod task;
mod token;
mod token_exchange;
mod trend;
mod trigger;
mod upgrade;
mod user;
mod worker;
mod worker_credential;
mod workflow;

use std::sync::Arc;

use axum::Router;
use axum::routing::{MethodRouter, delete, get, patch, post, put};
use quorate_model::Role;
use quorate_wire::view::{Calendar, Channel, EnvironmentDefinition, Secret, Variable};

use crate::server::context::AppState;
use crate::server::handler::AnyHandler;
use crate::server::middleware::admission::{Owner, Rule};
use crate::server::middleware::auth::guard;
use crate::server::middleware::scope::ReadCheck;
pub(crate) use schema::OPENAPI;

/// No token required. These routes reveal nothing about the cluster (probes and schemas), or
/// authenticate the request themselves (webhooks and sign-in).
const ANYONE: Option<Role> = None;
const VIEWER: Option<Role> = Some(Role::Viewer);
const OPERATOR: Option<Role> = Some(Role::Operator);
const AUTHOR: Option<Role> = Some(Role::Author);
const ADMIN: Option<Role> = Some(Role::Admin);

/// Route metadata, for the OpenAPI document and for tests.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// Path template, such as `/v1/runs/{run}`.
    pub path: &'static str,
    /// HTTP method, in lower case.
    pub method: &'static str,
    /// OpenAPI operation ID. Generated clients name their methods after it, so it never changes.
    pub operation_id: &'static str,
    /// One line that says what the route does, such as `List runs`.
    pub summary: &'static str,
    /// The lines of the Markdown text that follows the summary. An empty line ends a paragraph.
    pub details: &'static [&'static str],
    /// Minimum role, or `None` for a public route.
    pub role: Option<Role>,
    /// How the route treats a caller who may read only some workflows.
    pub read_check: ReadCheck,
    /// Path of the handler function, relative to `v1`.
    pub handler: &'static str,
    /// The types that the request body is parsed into.
    pub body: &'static [&'static str],
    /// Success responses: a status, and the name of a JSON type or of another format.
    pub answers: &'static [(u16, &'static str)],
}

impl Route {
    /// Whether the selected namespace affects the route.
    #[must_use]
    pub fn is_namespaced(&self) -> bool {
        PATHS.iter().any(|rule| rule.path == self.path && rule.is_namespaced())
    }
}

// A path is followed by the `Owner` of its objects, and a list by its `Rule::lookups`. Each
// operation of a path is written as
//
//     /// Summary on one line: a verb and an object
//     ///
//     /// Optional details.
//     operation_id: method ROLE [read check] handler(body types) => success responses
//
// A route without a read check refuses callers who may read only some workflows.
routes! {
    "/v1/workflows" Namespace:
        /// List workflows
        list_workflows: get VIEWER [Filtered] workflow::list => 200 Page<WorkflowSummary>,
        /// Create a workflow
        create_workflow: post AUTHOR [Filtered] workflow::create(Document) => 201 Put;
    "/v1/workflows/validate" Namespace:
        /// Validate a workflow file
        ///
        /// An invalid file also returns 200, with the errors in the body.
        validate_workflow: post VIEWER [Filtered] workflow::validate(Document)
            => 200 ValidationResult;
    "/v1/workflows/{name}" Namespace:
        /// Get the latest version of a workflow
        get_workflow: get VIEWER [Workflow] workflow::get => 200 WorkflowView | 200 Yaml | 304,
        /// Create or update a workflow
        ///
        /// A new version is added only if the file or its bundle differs from the latest version.
        put_workflow: put AUTHOR [Workflow] workflow::put(Document) => 201 Put | 200 Put,
        /// Pause or resume a workflow
        patch_workflow: patch OPERATOR [Workflow]
            amend::workflow(UpdateWorkflowRequest, Attribution) => 200 WorkflowAccepted,
        /// Delete a workflow and all its versions
        ///
        /// Its active runs continue.
        ///
        /// Workflows that depend on it do not prevent the deletion. The `Quorate-Dependents` header
        /// of the response names the first 10.
        delete_workflow: delete AUTHOR [Workflow] workflow::delete => 204;
    "/v1/workflows/{name}/versions" Namespace:
        /// List the versions of a workflow, newest first
        list_workflow_versions: get VIEWER [Workflow] workflow::versions
            => 200 Page<VersionSummary>;
    "/v1/workflows/{name}/versions/{version}" Namespace:
        /// Get a specific version of a workflow
        get_workflow_version: get VIEWER [Workflow] workflow::version
            => 200 WorkflowView | 200 Yaml | 304;
    "/v1/workflows/{name}/versions/{version}/restore" Namespace:
        /// Restore an earlier version as the latest
        ///
        /// Its project files are restored with it.
        restore_workflow_version: post AUTHOR [Workflow] workflow::restore(Empty, RestoreRequest) => 200 Put;
    "/v1/workflows/{name}/dependents" Namespace:
        /// List the workflows that depend on a workflow
        ///
        /// These call it, wait for it or are triggered by it in their latest version. The workflow
        /// itself need not exist.
        list_workflow_dependents: get VIEWER [Workflow] workflow::dependents
            => 200 Page<DependentView>;
    "/v1/workflows/{name}/graph" Namespace:
        /// Get the task graph as SVG, JSON, DOT or Mermaid
        get_workflow_graph: get VIEWER [Workflow] workflow::graph
            => 200 Picture | 200 GraphView | 200 Text;
    "/v1/workflows/{name}/retention" Namespace:
        /// Get a workflow's retention limits
        ///
        /// They combine its own `retention` with the cluster's settings.
        get_workflow_retention: get VIEWER [Workflow] retention::of_workflow => 200 RetentionView;
    "/v1/workflows/{name}/dates" Namespace:
        /// List the state of each logical date
        ///
        /// Dates are listed newest first. Each combines all of its runs, and a past scheduled time
        /// without a run is `missing`.
        list_workflow_dates: get VIEWER [Workflow] date::list => 200 Page<DateView>,
        /// Import the result of a logical date from another scheduler
        ///
        /// The result becomes a finished run that satisfies waits. It starts no task, hook, alert
        /// or trigger. A date that has run in this cluster is refused.
        import_workflow_date: post AUTHOR [Workflow] date_import::post(ImportDateRequest)
            => 201 Started;
    "/v1/workflows/{name}/cursors" Namespace:
        /// List the cursors of a workflow's tasks
        list_cursors: get VIEWER [Workflow] cursor::list => 200 Page<CursorView>,
        /// Reset the cursor of a task
        reset_cursor: post OPERATOR [Workflow] cursor::reset(ResetCursorRequest)
            => 200 WorkflowAccepted;
    "/v1/workflows/{name}/trend" Namespace:
        /// Get run statistics for the last year
        ///
        /// Only runs still in the history are counted.
        get_workflow_trend: get VIEWER [Workflow] trend::get => 200 TrendView;
    "/v1/workflows/{name}/numbers" Namespace:
        /// List the numeric outputs and row counts of each logical date
        ///
        /// Dates are listed newest first. Each number comes from the run that has the task's current
        /// result, while that run is in the history.
        list_workflow_numbers: get VIEWER [Workflow] number::list => 200 Page<DateNumbersView>;
    "/v1/workflows/{name}/logs" Namespace:
        /// Search the logs of a workflow's runs
        ///
        /// It covers every attempt of the newest matching runs and of their child runs.
        search_workflow_logs: get VIEWER [Workflow] log_search::search => 200 LogSearchView;
    "/v1/workflows/{name}/pause" Namespace:
        /// Pause a workflow
        ///
        /// Its current and future runs start no new tasks.
        pause_workflow: post OPERATOR [Workflow] pause::workflow(Attribution)
            => 200 WorkflowAccepted;
    "/v1/workflows/{name}/resume" Namespace:
        /// Resume a workflow
        resume_workflow: post OPERATOR [Workflow] pause::resume_workflow(Empty)
            => 200 WorkflowAccepted;
    "/v1/workflows/{name}/triggers/{trigger}" Namespace:
        /// Trigger a run with a signed webhook
        ///
        /// Each event starts at most one run. The request is available as `event.body` and
        /// `event.headers`. The body may have up to 4 MiB. A GitHub ping, or an event that fails
        /// the trigger's `when` condition, starts no run and gets status 200.
        post_workflow_trigger: post ANYONE trigger::fire(Value) => 201 Started | 200 IgnoredEvent;
    "/v1/workflows/{name}/runs" Namespace:
        /// List the runs of a workflow, newest first by default
        list_workflow_runs: get VIEWER [Workflow] listing::of_workflow => 200 Page<RunView>,
        /// Start a run of a stored workflow
        create_workflow_run: post OPERATOR [Workflow]
            start::stored(StartRunRequest, VersionSelector, StartOptions, RunSettings)
            => 201 Started | 200 Preview;
    "/v1/dependencies" Namespace lookups(workflow):
        /// Get the map of calls, waits and triggers between workflows
        ///
        /// By default it has every workflow with a dependency or a dependent.
        ///
        /// A map has at most 200 workflows and 600 dependencies. With `workflow` or `q`, it keeps
        /// the nearest ones.
        get_dependencies: get VIEWER [Filtered] dependency::map => 200 DependencyMapView;
    "/v1/assets" Namespace:
        /// List assets with the state of their dates
        list_assets: get VIEWER [Filtered] asset::list => 200 Page<AssetView>;
    "/v1/assets/{asset}" Namespace:
        /// Get an asset with its readers and its lineage
        get_asset: get VIEWER [Filtered] asset::get => 200 AssetDetails;
    "/v1/missing-waits" Namespace:
        /// List the tasks that have read a table before its producer had written it
        list_missing_waits: get VIEWER [Filtered] asset::missing => 200 Page<MissingWait>;
    "/v1/bundles" Namespace:
        /// List bundles
        list_bundles: get VIEWER [Filtered] bundle::list => 200 Page<BundleView>;
    "/v1/bundles/{bundle}" Namespace:
        /// Get a bundle
        ///
        /// Use this to find out whether it must be uploaded.
        get_bundle: get VIEWER [Bundle] bundle::get => 200 BundleView,
        /// Upload a bundle
        ///
        /// Its ID is the SHA-256 of the archive. A quorum of nodes has the bundle on disk when the
        /// request succeeds.
        ///
        /// To use the bundle, pass its ID as `bundle` with a workflow file. A bundle that is never
        /// used is deleted after one day.
        put_bundle: put AUTHOR [Shared] bundle::put(Archive) => 200 BundleView;
    "/v1/bundles/{bundle}/patch" Namespace:
        /// Upload a bundle as the changes to another bundle
        ///
        /// The server packs the files as `quorate apply` does. The SHA-256 of that archive must be
        /// the ID in the path.
        patch_bundle: post AUTHOR [Filtered] bundle_patch::put(BundlePatch) => 200 BundleView;
    "/v1/bundles/{bundle}/archive" Namespace:
        /// Download a bundle
        get_bundle_archive: get AUTHOR [Bundle] bundle::archive => 200 Archive;
    "/v1/bundles/{bundle}/files" Namespace:
        /// List the files of a bundle, sorted by path
        list_bundle_files: get VIEWER [Bundle] bundle::files => 200 Page<BundleFileView>;
    "/v1/bundles/{bundle}/files/{*path}" Namespace:
        /// Download a file of a bundle
        ///
        /// Only the Python source of a workflow is open to callers below `author`.
        get_bundle_file: get VIEWER [Bundle] bundle::file => 200 Attachment;
    "/v1/runs" Namespace lookups(id, parent, retry_of, workflow):
        /// List runs, newest first by default
        list_runs: get VIEWER [Filtered] listing::all => 200 Page<RunView>,
        /// Store an inline workflow and start a run of it
        ///
        /// With `save=false`, the workflow is not stored.
        create_run: post AUTHOR [Filtered] start::inline(StartRunRequest, InlineWorkflow, StartOptions)
            => 201 Started | 200 Preview;
    "/v1/runs/{run}" Namespace:
        /// Get a run
        get_run: get VIEWER [Run] run::get => 200 RunView,
        /// Update the note, labels or priority of a run
        patch_run: patch OPERATOR [Run] amend::run(UpdateRunRequest) => 200 Accepted,
        /// Delete a finished run
        ///
        /// This also deletes the child runs that it waited for. Logs and artifacts become
        /// unavailable at once and are removed from disk later.
        delete_run: delete AUTHOR [Run] amend::delete_run => 204;
    "/v1/runs/{run}/cancel" Namespace:
        /// Cancel a run
        ///
        /// Its state becomes `cancelled` after all of its tasks have stopped.
        cancel_run: post OPERATOR [Run] run::cancel(Attribution, CancelOptions) => 202 Accepted;
    "/v1/runs/{run}/pause" Namespace:
        /// Pause a run
        ///
        /// Running tasks finish, and no new tasks start.
        pause_run: post OPERATOR [Run] pause::run(Attribution) => 200 Accepted;
    "/v1/runs/{run}/resume" Namespace:
        /// Resume a run
        resume_run: post OPERATOR [Run] pause::resume_run(Attribution) => 200 Accepted;
    "/v1/runs/{run}/retry" Namespace:
        /// Rerun a finished run
        ///
        /// This creates a new run and leaves the original unchanged.
        retry_run: post OPERATOR [Run] retry::retry(RetryRunRequest, Attribution, RetryOptions)
            => 201 Started | 200 Preview;
    "/v1/runs/{run}/wait" Namespace:
        /// Wait for a run to finish
        ///
        /// On timeout, the run is returned in its current state.
        get_run_wait: get VIEWER [Run] run::wait => 200 RunView;
    "/v1/runs/{run}/events" Namespace:
        /// List the events of a run, oldest first
        list_run_events: get VIEWER [Run] run::events => 200 Page<TransitionView>;
    "/v1/runs/{run}/tasks" Namespace:
        /// List the tasks of a run in workflow order
        list_run_tasks: get VIEWER [Run] task::list => 200 Page<TaskView>;
    "/v1/runs/{run}/tasks/{task}" Namespace:
        /// Get a task
        ///
        /// Use a name like `load[3]` for one item of a `for_each` task.
        get_run_task: get VIEWER [Run] task::get => 200 TaskView;
    "/v1/runs/{run}/tasks/{task}/retry" Namespace:
        /// Retry a task in an active run
        ///
        /// If the task is waiting for an automatic retry, it is retried immediately.
        retry_run_task: post OPERATOR [Run] decision::retry(TaskActionRequest, TaskRetryOptions)
            => 200 Accepted;
    "/v1/runs/{run}/tasks/{task}/approve" Namespace:
        /// Approve a task
        approve_run_task: post OPERATOR [Run] approval::approve(ApprovalResponse, ApprovalInputs)
            => 200 Accepted;
    "/v1/runs/{run}/tasks/{task}/reject" Namespace:
        /// Reject an approval and fail its task
        reject_run_task: post OPERATOR [Run] approval::reject(ApprovalResponse) => 200 Accepted;
    "/v1/runs/{run}/tasks/{task}/skip" Namespace:
        /// Skip a task
        skip_run_task: post OPERATOR [Run] decision::skip(TaskActionRequest) => 200 Accepted;
    "/v1/runs/{run}/tasks/{task}/kill" Namespace:
        /// Kill a task
        kill_run_task: post OPERATOR [Run] decision::kill(TaskActionRequest) => 200 Accepted;
    "/v1/runs/{run}/tasks/{task}/mark-success" Namespace:
        /// Mark a task as succeeded
        mark_success_run_task: post OPERATOR [Run]
            decision::mark_success(TaskActionRequest, TaskOutputs) => 200 Accepted;
    "/v1/runs/{run}/tasks/{task}/mark-failed" Namespace:
        /// Mark a task as failed
        mark_failed_run_task: post OPERATOR [Run] decision::mark_failed(TaskActionRequest)
            => 200 Accepted;
    "/v1/runs/{run}/tasks/{task}/abandon" Namespace:
        /// Stop waiting for a task's remote job
        ///
        /// The job may still be running. A cancellation then completes. Otherwise the task is held
        /// for a decision, or ends as lost with `on_lost: fail`.
        abandon_run_task: post OPERATOR [Run] decision::abandon(AbandonJobRequest) => 200 Accepted;
    "/v1/runs/{run}/tasks/{task}/calls" Namespace:
        /// List the calls of a flow in the order of their start
        list_run_task_calls: get VIEWER [Run] task::calls => 200 Page<CallView>;
    "/v1/runs/{run}/tasks/{task}/previews" Namespace:
        /// Get the start of a task's data frames, query result and artifacts
        get_run_task_previews: get VIEWER [Run] preview::get => 200 PreviewsView;
    "/v1/runs/{run}/tasks/{task}/attempts/{attempt}" Namespace:
        /// Get an attempt by number, or `latest`
        get_run_task_attempt: get VIEWER [Run] task::attempt => 200 AttemptView;
    "/v1/runs/{run}/tasks/{task}/attempts/{attempt}/log" Namespace:
        /// Get or stream the log of an attempt
        get_run_task_attempt_log: get VIEWER [Run] log::get
            => 200 Text | 200 Lines | 200 Events | 206 Text;
    "/v1/runs/{run}/artifacts" Namespace:
        /// List the artifacts of a run in task order
        list_run_artifacts: get VIEWER [Run] artifact::list => 200 Page<ArtifactView>;
    "/v1/runs/{run}/artifacts/{*path}" Namespace:
        /// Download an artifact
        get_run_artifact: get VIEWER [Run] artifact::get => 200 File | 204 | 206 File;
    "/v1/bulk/runs/retry" Namespace:
        /// Rerun several finished runs
        ///
        /// To act on a filter, send it with `dry_run`, and then send the IDs of the selected runs.
        /// Runs that already have a rerun are skipped.
        retry_bulk_run: post OPERATOR [Filtered] bulk::retry(BulkRequest, BulkRetryOptions)
            => 200 BulkReport;
    "/v1/bulk/runs/cancel" Namespace:
        /// Cancel several runs
        ///
        /// To act on a filter, send it with `dry_run`, and then send the IDs of the selected runs.
        /// Queued runs are cancelled first, and finished runs are skipped.
        cancel_bulk_run: post OPERATOR [Filtered] bulk::cancel(BulkRequest, BulkCancelOptions)
            => 200 BulkReport;
    "/v1/bulk/runs/delete" Namespace:
        /// Delete several finished runs
        ///
        /// To act on a filter, send it with `dry_run`, and then send the IDs of the selected runs.
        /// Unfinished runs are skipped.
        delete_bulk_run: post AUTHOR [Filtered] bulk::delete(BulkRequest) => 200 BulkReport;
    "/v1/bulk/workflows/get" Namespace:
        /// Get the digests of several workflows
        ///
        /// Workflows that do not exist are left out. A former name finds the renamed workflow.
        get_bulk_workflow: post VIEWER [Filtered] bulk_workflow::get(GetWorkflowsRequest)
            => 200 Page<DeployedWorkflow>;
    "/v1/bulk/workflows/put" Namespace:
        /// Store several workflows
        ///
        /// All workflows are validated and authorized first, and then each is stored atomically.
        /// An idempotency key applies to each workflow separately, and a replayed result has no
        /// warnings. Without a key, repeating a request that changed a workflow returns 412.
        put_bulk_workflow: post AUTHOR [Filtered] bulk_workflow::put(PutWorkflowsRequest)
            => 200 Page<Put>;
    "/v1/deploys" Namespace:
        /// List deploys, newest first
        list_deploys: get VIEWER [Filtered] deploy::list => 200 Page<DeployView>,
        /// Deploy workflows and settings
        ///
        /// All changes take effect together, or none does. Send a large deploy in several parts, at
        /// most 15 minutes apart. The parts may select different namespaces.
        create_deploy: post AUTHOR [Filtered] deploy::create(DeployRequest) => 200 DeployResult;
    "/v1/deploys/{deploy}" Namespace:
        /// Get a deploy with its changes
        get_deploy: get VIEWER [Filtered] deploy::get => 200 DeployView;
    "/v1/deploys/{deploy}/rollback" Namespace:
        /// Undo a deploy
        ///
        /// This is refused if one of its workflows or settings has changed since.
        rollback_deploy: post AUTHOR [Filtered] deploy::roll_back(RollbackRequest)
            => 200 DeployResult;
    "/v1/schedules" Namespace lookups(workflow):
        /// List schedules
        list_schedules: get VIEWER [Filtered] schedule::list => 200 Page<ScheduleView>;
    "/v1/schedules/{schedule}" Namespace:
        /// Get a schedule
        ///
        /// A schedule is written `WORKFLOW:NAME`. On every route, the workflow name alone selects
        /// its schedule `main`, or its only schedule.
        get_schedule: get VIEWER [Schedule] schedule::get => 200 ScheduleView;
    "/v1/schedules/{schedule}/next" Namespace:
        /// List upcoming scheduled times
        ///
        /// They are listed even if the schedule is paused.
        list_schedule_next: get VIEWER [Schedule] schedule::next => 200 Page<ScheduledTimeView>;
    "/v1/schedules/{schedule}/history" Namespace:
        /// List past scheduled times and their outcomes, newest first
        list_schedule_history: get VIEWER [Schedule] schedule::history
            => 200 Page<ScheduleOutcomeView>;
    "/v1/schedules/{schedule}/backlog" Namespace:
        /// Preview the catch-up of a schedule
        ///
        /// This shows what resuming now would do with each scheduled time since the pause.
        list_schedule_backlog: get VIEWER [Schedule] schedule::backlog
            => 200 Page<ScheduleOutcomeView>;
    "/v1/schedules/{schedule}/instants/{instant}" Namespace:
        /// Get the outcome of a scheduled time
        get_schedule_instant: get VIEWER [Schedule] schedule::instant => 200 ScheduleOutcomeView;
    "/v1/schedules/{schedule}/pause" Namespace:
        /// Pause a schedule
        pause_schedule: post OPERATOR [Schedule] schedule::pause(Attribution)
            => 200 ScheduleAccepted;
    "/v1/schedules/{schedule}/resume" Namespace:
        /// Resume a schedule
        ///
        /// Its catch-up policy applies to the scheduled times that passed during the pause.
        resume_schedule: post OPERATOR [Schedule] schedule::resume(Empty, ResumeScheduleRequest)
            => 200 ScheduleAccepted;
    "/v1/schedules/{schedule}/asset-events" Namespace:
        /// Import the pending events of a paused schedule on assets
        ///
        /// They replace the events of an earlier import. The updates during the rest of the pause
        /// count too.
        import_asset_events: put AUTHOR [Schedule] schedule::import_events(ImportAssetEventsRequest)
            => 200 ScheduleAccepted;
    "/v1/schedules/{schedule}/trigger" Namespace:
        /// Start a run now with the parameters of a schedule
        trigger_schedule: post OPERATOR [Schedule] start::of_schedule(StartRunRequest, StartOptions)
            => 201 Started | 200 Preview;
    "/v1/workflows/{name}/repairs" Namespace:
        /// Repair dates of a workflow
        ///
        /// The repair runs as a chain of backfills. The response names the first, and each names
        /// the `next`.
        create_repair: post OPERATOR [Workflow] repair::create(RepairRequest, Attribution)
            => 201 BackfillAccepted | 200 RepairPlan;
    "/v1/repairs" Namespace:
        /// Repair dates in all workflows, with their readers
        ///
        /// Set `made_by`, `asset` or `stale`.
        create_namespace_repair: post OPERATOR [Filtered] repair::of_namespace(RepairRequest, Attribution)
            => 201 BackfillAccepted | 200 RepairPlan;
    "/v1/backfills" Namespace:
        /// List backfills, newest first
        ///
        /// Finished backfills are included while they are retained.
        list_backfills: get VIEWER [Filtered] backfill::list => 200 Page<BackfillView>,
        /// Start a backfill
        ///
        /// For a workflow without a schedule, set `every` or `dates`.
        create_backfill: post OPERATOR [Filtered]
            backfill::create(CreateBackfillRequest, BackfillTimes, RunSettings)
            => 201 BackfillAccepted | 200 Page<ScheduledTimeView>;
    "/v1/backfills/{backfill}" Namespace:
        /// Get a backfill and its progress
        get_backfill: get VIEWER [Backfill] backfill::get => 200 BackfillView;
    "/v1/backfills/{backfill}/pause" Namespace:
        /// Pause a backfill
        ///
        /// Its active runs continue.
        pause_backfill: post OPERATOR [Backfill] backfill::pause(Attribution)
            => 200 BackfillAccepted;
    "/v1/backfills/{backfill}/resume" Namespace:
        /// Resume a backfill
        resume_backfill: post OPERATOR [Backfill] backfill::resume(Attribution)
            => 200 BackfillAccepted;
    "/v1/backfills/{backfill}/cancel" Namespace:
        /// Cancel a backfill and its active runs
        cancel_backfill: post OPERATOR [Backfill] backfill::cancel(Attribution)
            => 200 BackfillAccepted;
    "/v1/variables" Namespace:
        /// List variables
        list_variables: get VIEWER [Shared] setting::list::<Variable>
            => 200 Page<SettingView<Variable>>;
    "/v1/variables/{name}" Namespace:
        /// Get a variable
        get_variable: get VIEWER [Shared] setting::get::<Variable>
            => 200 SettingView<Variable> | 304,
        /// Set a variable
        put_variable: put AUTHOR setting::put_variable(Variable) => 201 Put | 200 Put,
        /// Delete a variable permanently
        delete_variable: delete AUTHOR setting::delete_unused::<Variable> => 204;
    "/v1/environments" Namespace:
        /// List environments
        list_environments: get VIEWER [Shared] setting::list::<EnvironmentDefinition>
            => 200 Page<SettingView<EnvironmentDefinition>>;
    "/v1/environments/{name}" Namespace:
        /// Get an environment
        get_environment: get VIEWER [Shared] setting::get::<EnvironmentDefinition>
            => 200 SettingView<EnvironmentDefinition> | 304,
        /// Create or replace an environment
        put_environment: put AUTHOR setting::put_environment(EnvironmentDefinition)
            => 201 Put | 200 Put,
        /// Delete an environment permanently
        delete_environment: delete AUTHOR setting::delete_unused::<EnvironmentDefinition> => 204;
    "/v1/connections" Namespace:
        /// List connections
        list_connections: get VIEWER [Filtered] connection::list => 200 Page<ConnectionView>;
    "/v1/connections/{name}" Namespace:
        /// Get a connection and the workflows that use it
        get_connection: get VIEWER [Filtered] connection::get => 200 ConnectionView,
        /// Create or replace a connection
        ///
        /// The receiving node takes the credentials out of the URL and encrypts them.
        put_connection: put AUTHOR connection::put(Connection, ConnectionAccess)
            => 201 Put | 200 Put,
        /// Delete a connection permanently
        ///
        /// A connection that a workflow uses needs `force=true`.
        delete_connection: delete AUTHOR connection::delete => 204;
    "/v1/connections/{name}/test" Namespace:
        /// Start a run that tests a connection on a worker
        test_connection: post AUTHOR connection::test(TestConnectionRequest) => 201 Started;
    "/v1/secrets" Namespace:
        /// List secrets
        list_secrets: get VIEWER [Filtered] setting::list::<Secret>
            => 200 Page<SettingView<Secret>>;
    "/v1/secrets/{name}" Namespace:
        /// Get a secret
        ///
        /// The value of a secret is never returned.
        get_secret: get VIEWER [Filtered] setting::get::<Secret> => 200 SettingView<Secret> | 304,
        /// Set a secret
        ///
        /// The receiving node encrypts the value before it is replicated.
        put_secret: put AUTHOR setting::put_secret(SecretValue, SecretScope) => 201 Put | 200 Put,
        /// Delete a secret permanently
        delete_secret: delete AUTHOR setting::delete_unused::<Secret> => 204;
    "/v1/secrets/{name}/source" Namespace:
        /// Set a secret that is read from a file or from Vault
        ///
        /// Only the reference is stored. It replaces a stored value.
        put_secret_source: put AUTHOR setting::put_secret_source(SecretReference, SecretScope)
            => 201 Put | 200 Put;
    "/v1/secrets/{name}/test" Namespace:
        /// Check that this node can read a secret
        test_secret: post OPERATOR setting::test_secret(Attribution) => 200 SecretTested;
    "/v1/calendars" Namespace:
        /// List calendars
        list_calendars: get VIEWER [Shared] setting::list::<Calendar>
            => 200 Page<SettingView<Calendar>>;
    "/v1/calendars/{name}" Namespace:
        /// Get a calendar
        get_calendar: get VIEWER [Shared] setting::get::<Calendar>
            => 200 SettingView<Calendar> | 304,
        /// Create or replace a calendar
        put_calendar: put AUTHOR setting::put_calendar(Calendar) => 201 Put | 200 Put,
        /// Delete a calendar permanently
        delete_calendar: delete AUTHOR setting::delete::<Calendar> => 204;
    "/v1/channels" Namespace:
        /// List notification channels
        list_channels: get VIEWER [Filtered] channel::list => 200 Page<ChannelView>;
    "/v1/channels/{name}" Namespace:
        /// Get a notification channel and its delivery status
        get_channel: get VIEWER [Filtered] channel::get => 200 ChannelView,
        /// Create or update a notification channel
        ///
        /// A credential that is sent back in its masked form keeps its value.
        put_channel: put AUTHOR channel::put(PutChannelRequest) => 201 Put | 200 Put,
        /// Delete a notification channel permanently
        delete_channel: delete AUTHOR setting::delete::<Channel> => 204;
    "/v1/channels/{name}/test" Namespace:
        /// Send a test notification from this node
        test_channel: post OPERATOR channel::test(Attribution) => 200 ChannelTested;
    "/v1/workers" Workers:
        /// List workers
        ///
        /// Workers that are gone stay listed until they are removed, unless they are ephemeral.
        list_workers: get VIEWER [Shared] worker::list => 200 Page<WorkerView>;
    "/v1/workers/{worker}" Workers:
        /// Get a worker and the runs that it is executing
        get_worker: get VIEWER [Filtered] worker::get => 200 WorkerView,
        /// Remove a worker that is gone
        ///
        /// Such workers are otherwise removed after a day.
        delete_worker: delete OPERATOR worker::forget => 204;
    "/v1/workers/{worker}/drain" Workers:
        /// Drain a worker
        ///
        /// It gets no new tasks, and its running tasks finish.
        drain_worker: post OPERATOR worker::drain(Attribution) => 200 WorkerAccepted;
    "/v1/workers/{worker}/eligible" Workers:
        /// Make a drained worker eligible for tasks again
        eligible_worker: post OPERATOR worker::eligible(Actor) => 200 WorkerAccepted;
    "/v1/demand" Workers:
        /// Count the ephemeral workers that the cluster can use
        ///
        /// The parameters describe one worker. Without a quorum, the answer is 503 and never zero.
        get_demand: get VIEWER [Shared] demand::get => 200 DemandView;
    "/v1/worker-credentials" Cluster:
        /// List worker credentials
        list_worker_credentials: get ADMIN worker_credential::list
            => 200 Page<WorkerCredentialView>,
        /// Create a worker credential
        ///
        /// Its value is returned only in this response.
        create_worker_credential: post ADMIN
            worker_credential::create(CreateWorkerCredentialRequest, WorkerReservation)
            => 201 NewWorkerCredential;
    "/v1/worker-credentials/{name}" Cluster:
        /// Revoke a worker credential
        ///
        /// Its workers are disconnected, and their tasks are killed when their leases expire.
        delete_worker_credential: delete ADMIN worker_credential::revoke => 204;
    "/v1/queue" Namespace:
        /// List queued tasks in dispatch order
        list_queue: get VIEWER [Filtered] queue::list => 200 Page<QueuedView>;
    "/v1/pools" Namespace:
        /// List pools
        list_pools: get VIEWER [Shared] pool::list => 200 Page<PoolView>;
    "/v1/pools/{name}" Namespace:
        /// Get a pool and the tasks that use it
        get_pool: get VIEWER [Filtered] pool::get => 200 PoolView | 304,
        /// Create or resize a pool
        put_pool: put OPERATOR pool::put(PutPoolRequest) => 200 PoolAccepted,
        /// Delete an unused pool
        delete_pool: delete OPERATOR pool::delete => 204;
    "/v1/cluster" Cluster:
        /// Get the cluster status as seen by the responding node
        ///
        /// `?hash=true` adds a hash of the state, which blocks the node while it is computed.
        get_cluster: get VIEWER [Shared] cluster::get => 200 ClusterView;
    "/v1/cluster/members" Cluster:
        /// List cluster members by id, with their replication status
        list_cluster_members: get VIEWER [Shared] cluster::members => 200 Page<MemberView>,
        /// Add a node to the cluster
        ///
        /// A retry with the same idempotency key returns the same node.
        create_cluster_member: post ADMIN cluster::add(AddMemberRequest) => 201 JoinedView;
    "/v1/cluster/members/{member}" Cluster:
        /// Remove a node permanently
        delete_cluster_member: delete ADMIN cluster::remove => 204;
    "/v1/cluster/members/{member}/promote" Cluster:
        /// Promote a learner to voter once it has caught up
        promote_cluster_member: post ADMIN cluster::promote(Empty) => 204;
    "/v1/cluster/vitals" Cluster:
        /// List recent health samples of the responding node, oldest first
        list_cluster_vitals: get VIEWER [Shared] cluster::vitals => 200 Page<MetricsSampleView>;
    "/v1/cluster/copies" Cluster:
        /// Count the logs and artifacts that have too few copies
        ///
        /// The response is the leader's latest count. If that is older than `max_age`, `current` is
        /// false and the leader starts a new count.
        get_cluster_copies: get VIEWER cluster::copies => 200 CopiesView;
    "/v1/cluster/retention" Cluster:
        /// Get the cluster's retention limits
        ///
        /// They apply to every workflow that sets none of its own.
        get_cluster_retention: get VIEWER [Shared] retention::of_cluster => 200 RetentionView;
    "/v1/cluster/leader" Cluster:
        /// Transfer leadership to another voter
        ///
        /// A retry with the same idempotency key does not transfer it again.
        post_cluster_leader: post ADMIN cluster::transfer(TransferLeadershipRequest) => 204;
    "/v1/cluster/upgrade" Cluster:
        /// Get the cluster version and the release of each member
        get_cluster_upgrade: get VIEWER [Shared] upgrade::get => 200 UpgradeView;
    "/v1/cluster/upgrade/hold" Cluster:
        /// Hold the cluster version
        ///
        /// Nodes can then be rolled back until the upgrade is finalized.
        post_cluster_upgrade_hold: post ADMIN upgrade::hold(Empty) => 200 UpgradeView;
    "/v1/cluster/upgrade/finalize" Cluster:
        /// Finalize an upgrade
        ///
        /// This raises the cluster version and removes the hold. It cannot be undone, and fails
        /// while a member is older or does not respond.
        post_cluster_upgrade_finalize: post ADMIN upgrade::finalize(Empty) => 200 UpgradeView;
    "/v1/cluster/snapshot" Cluster:
        /// Download a backup
        ///
        /// If the backup cannot be completed, the download is aborted. The end of the file shows
        /// whether it is complete.
        get_cluster_snapshot: get ADMIN raft_log::snapshot => 200 Bytes;
    "/v1/cluster/log" Cluster:
        /// List Raft log entries
        ///
        /// There is no page token. To continue, set `from` to the last index plus one.
        list_cluster_log: get ADMIN raft_log::log => 200 Page<EntryView>;
    "/v1/cluster/secret-key" Cluster:
        /// Re-encrypt all secrets with the responding node's newest key
        ///
        /// Every member must have that key. With `force=true`, members that do not report their keys
        /// are skipped.
        post_cluster_secret_key: post ADMIN cluster::rotate(Empty) => 200 SecretKeyView;
    "/v1/cluster/accept-loss" Cluster:
        /// Continue without the history records that no node has
        post_cluster_accept_loss: post ADMIN cluster::accept_loss(Empty) => 204;
    "/v1/cluster/reset-clock" Cluster:
        /// Set the log's time back to the voters' clocks
        ///
        /// This recovers from a clock that was ahead. It changes nothing unless the log's time is
        /// ahead by a minute or more. It needs `force=true` unless that time jumped in the last day.
        post_cluster_reset_clock: post ADMIN clock::reset(Empty) => 204;
    "/v1/namespaces" Directory:
        /// List the namespaces in which the caller has a role
        list_namespaces: get VIEWER [Shared] namespace::list => 200 Page<NamespaceView>,
        /// Create a namespace
        ///
        /// Only a cluster admin can create one.
        create_namespace: post ADMIN
            namespace::create(CreateNamespaceRequest, UpdateNamespaceRequest) => 201 NamespaceView;
    "/v1/namespaces/{namespace}" Directory:
        /// Get a namespace with its members and grants
        get_namespace: get VIEWER [Shared] namespace::get => 200 NamespaceView,
        /// Update a namespace
        ///
        /// Only a cluster admin can change its weight and quotas.
        patch_namespace: patch ADMIN namespace::update(UpdateNamespaceRequest) => 200 NamespaceView,
        /// Delete an empty namespace, with its tokens and finished runs
        ///
        /// Only a cluster admin can delete one.
        delete_namespace: delete ADMIN namespace::delete => 204;
    "/v1/namespaces/{namespace}/schedules" Directory:
        /// Turn the schedules and file triggers of a namespace on or off
        put_namespace_schedules: put OPERATOR namespace::switch(ScheduleSwitch) => 204;
    "/v1/namespaces/{namespace}/workers" Directory:
        /// Confine a namespace to its reserved workers, or end that
        ///
        /// Only a cluster admin can.
        put_namespace_workers: put ADMIN namespace::confine(WorkerChoice) => 204;
    "/v1/namespaces/{namespace}/vault-path" Directory:
        /// Set the path in Vault below which the secrets of a namespace may read
        ///
        /// Only a cluster admin can.
        put_namespace_vault_path: put ADMIN namespace::set_vault_path(VaultPath) => 204;
    "/v1/namespaces/{namespace}/objects" Directory:
        /// List the objects that keep a namespace from being deleted
        ///
        /// Only a cluster admin can. The list has one page, in an order that allows their removal.
        list_namespace_objects: get ADMIN namespace_contents::list => 200 Page<OwnedObject>;
    "/v1/namespaces/{namespace}/gc" Directory:
        /// Free the unused files of a namespace on the nodes and the workers
        post_namespace_gc: post ADMIN namespace_contents::gc(GcRequest) => 200 GcView;
    "/v1/namespaces/{namespace}/members/{who}" Directory:
        /// Set the role of a user or group
        ///
        /// A member is written `user:NAME`, `oidc:NAME`, `ldap:NAME` or `group:NAME`.
        put_namespace_member: put ADMIN namespace::set_member(MemberRole) => 204,
        /// Remove a user or group from a namespace
        delete_namespace_member: delete ADMIN namespace::remove_member => 204;
    "/v1/namespaces/{namespace}/grants" Directory:
        /// Let another namespace wait for or call workflows
        create_namespace_grant: post ADMIN namespace::grant(GrantRequest) => 204;
    "/v1/namespaces/{namespace}/grants/revoke" Directory:
        /// Revoke a grant
        revoke_namespace_grant: post ADMIN namespace::revoke(GrantRequest) => 204;
    "/v1/shares" Namespace:
        /// List the settings that are shared by or with a namespace
        list_shares: get VIEWER [Shared] share::list => 200 Page<ShareView>;
    "/v1/shares/{kind}/{name}" Namespace:
        /// Replace the namespaces that may use a setting
        ///
        /// The kind is a singular, such as `secret`. Only a cluster admin can share a setting.
        put_share: put ADMIN share::put(ShareRequest) => 204;
    "/v1/tokens" Namespace:
        /// List tokens
        list_tokens: get ADMIN token::list => 200 Page<TokenView>,
        /// Create a token
        ///
        /// Its value is returned only in this response.
        create_token: post ADMIN
            token::create(CreateTokenRequest, ReadScope, TokenNamespaces, TokenReach, TokenUse)
            => 201 NewToken;
    "/v1/tokens/{name}" Namespace:
        /// Revoke a token
        delete_token: delete ADMIN token::revoke => 204;
    "/v1/tokens/{name}/exchange" Namespace:
        /// Exchange the ID token of a CI job for a sign-in as this token
        ///
        /// The token must have an issuer. The sign-in lasts an hour, or until the token is revoked.
        exchange_token: post ANYONE token_exchange::exchange(ExchangeTokenRequest) => 201 NewToken;
    "/v1/users" Account:
        /// List local users
        list_users: get ADMIN user::list => 200 Page<UserView>,
        /// Create a local user
        create_user: post ADMIN user::create(CreateUserRequest, DefaultAccess) => 201 UserView;
    "/v1/users/{name}" Account:
        /// Change the permissions of a user
        ///
        /// A change ends the user's sessions.
        patch_user: patch ADMIN user::update(UpdateUserRequest, DefaultAccess) => 200 UserView,
        /// Delete a user and the user's sessions
        delete_user: delete ADMIN user::delete => 204;
    "/v1/users/{name}/password" Account:
        /// Change a password
        ///
        /// This ends the user's sessions. Users can change their own password if they send the
        /// current one. Only an admin can change another user's.
        put_user_password: put VIEWER [Shared] user::set_password(SetPasswordRequest) => 204;
    "/v1/sessions" Account:
        /// List sessions
        ///
        /// An admin sees all of them, and other users see their own.
        list_sessions: get VIEWER [Shared] session::list => 200 Page<SessionView>,
        /// Sign in
        ///
        /// The session's token is returned only in this response, and works like an API token until
        /// it expires. An idempotency key has no effect.
        create_session: post ANYONE session::create(CreateSessionRequest) => 201 NewSession;
    "/v1/sessions/{session}" Account:
        /// Revoke a session
        ///
        /// Only an admin can revoke another user's.
        delete_session: delete VIEWER [Shared] session::revoke => 204;
    "/v1/auth/methods" Account:
        /// Get the ways to sign in
        get_auth_methods: get ANYONE session::methods => 200 SignInMethods;
    "/v1/auth/me" Account:
        /// Get the identity and role of the caller
        get_auth_me: get VIEWER [Shared] token::me => 200 CallerView;
    "/v1/audit" Namespace lookups(workflow):
        /// List audit records, newest first
        list_audit: get ADMIN audit::list => 200 Page<AuditRecordView>;
    "/v1/search" Namespace:
        /// Search resources by name or run ID, best match first
        list_search: get VIEWER [Filtered] search::find => 200 Page<HitView>;
    "/v1/events" Namespace lookups(topics):
        /// Stream change events
        get_events: get VIEWER [Filtered] event::stream => 200 Events | 200 Lines;
    "/v1/schema/workflow.json" Cluster:
        /// Get the JSON Schema for workflow files
        get_schema_workflow_json: get ANYONE schema::workflow => 200 Schema;
    "/v1/openapi.json" Cluster:
        /// Get the OpenAPI 3.1 document
        get_openapi_json: get ANYONE schema::api => 200 Value;
    "/v1/version" Cluster:
        /// Get the server version
        get_version: get VIEWER [Shared] probe::version => 200 VersionView;
    "/healthz" Cluster:
        /// Check that the server process is alive
        ///
        /// Cluster health is ignored, because restarting a node that has lost its peers does not
        /// help.
        get_healthz: get ANYONE probe::health => 200 Text;
    "/readyz" Cluster:
        /// Check that the node is ready to serve requests
        get_readyz: get ANYONE probe::ready => 200 Text;
    "/metrics" Cluster:
        /// Get metrics in the OpenMetrics text format
        get_metrics: get VIEWER probe::metrics => 200 Metrics;
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::Value;

    use super::*;

    /// A wrong owner lets a role in one namespace change the cluster, so each is stated twice.
    #[test]
    fn owner_of_a_path_follows_its_resource() {
        let owned = "assets audit backfills bulk bundles calendars channels connections dependencies \
                     deploys environments events missing-waits pools queue repairs runs schedules \
                     search secrets shares tokens variables workflows";
        for rule in PATHS {
            let wanted = match rule.path.split('/').nth(2).unwrap_or_default() {
                resource if owned.split(' ').any(|it| it == resource) => Owner::Namespace,
                "auth" | "sessions" | "users" => Owner::Account,
                "workers" | "demand" => Owner::Workers,
                "namespaces" => Owner::Directory,
                _ => Owner::Cluster,
            };
            assert_eq!(rule.owner, wanted, "{}", rule.path);
        }
    }

    #[test]
    fn lookups_of_a_list_are_its_parameters_that_name_objects() {
        let document: Value = serde_json::from_str(OPENAPI).unwrap();
        for rule in PATHS.iter().filter(|rule| !rule.path.contains('{')) {
            let parameters = document["paths"][rule.path]["get"]["parameters"].as_array();
            let names = parameters.into_iter().flatten().filter_map(|it| it["name"].as_str());
            let naming = ["id", "parent", "retry_of", "topics", "workflow"];
            let wanted: BTreeSet<_> = names.filter(|name| naming.contains(name)).collect();
            assert_eq!(BTreeSet::from_iter(rule.lookups.iter().copied()), wanted, "{}", rule.path);
        }
    }
}
