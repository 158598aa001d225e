//! The route table. Each submodule holds the handlers for one resource.

mod amend;
mod approval;
mod artifact;
mod audit;
mod backfill;
mod bulk;
mod bundle;
mod bypass;
mod channel;
mod cluster;
mod decision;
mod dependency;
mod document;
mod event;
mod file;
mod listing;
mod live;
mod log;
mod pause;
mod pool;
mod precondition;
mod preview;
mod probe;
mod queue;
mod raft_log;
mod recent;
mod references;
mod retention;
mod retry;
mod run;
mod safeguard;
mod schedule;
mod schema;
mod search;
mod session;
mod setting;
mod start;
mod task;
mod token;
mod trend;
mod trigger;
mod upgrade;
mod user;
mod worker;
mod worker_credential;
mod workflow;

use std::sync::Arc;

use axum::Router;
use axum::http::{Method, Uri};
use axum::routing::{MethodRouter, delete, get, patch, post, put};
use quorate_model::Role;
use quorate_wire::error::Code;
use quorate_wire::view::{Calendar, Channel, EnvironmentDefinition, Secret, Variable};

use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::handler::AnyHandler;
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

macro_rules! read_check {
    () => {
        ReadCheck::Refused
    };
    ($check:ident) => {
        ReadCheck::$check
    };
}

macro_rules! routes {
    ($($path:literal: $(
        $method:ident $role:ident $([$check:ident])? $($handler:ident)::+ $(::<$of:ident>)?
        $(($($body:ident),+))?
        => $($status:literal $($form:ty)?)|+
    ),+;)+) => {
        /// All routes.
        pub const ROUTES: &[Route] = &[$($(Route {
            path: $path,
            method: stringify!($method),
            role: $role,
            read_check: read_check!($($check)?),
            handler: stringify!($($handler)::+),
            body: &[$($(stringify!($body)),+)?],
            answers: &[$(($status, stringify!($($form)?))),+],
        }),+),+];

        pub(crate) fn routes(app: &Arc<AppState>) -> Router<Arc<AppState>> {
            Router::new()
                $(.route($path, MethodRouter::new()$(
                    .merge(guard(
                        app, $role, read_check!($($check)?),
                        $method(AnyHandler::new($($handler)::+ $(::<$of>)?)),
                    ))
                )+))+
                .fallback(no_such_route)
                .method_not_allowed_fallback(method_not_allowed)
        }
    };
}

// Path: method, minimum role, [read check], handler(body types) => success responses. A route
// without a read check refuses callers who may read only some workflows.
routes! {
    "/v1/workflows":
        get VIEWER [Filtered] workflow::list => 200 Page<WorkflowSummary>,
        post AUTHOR [Filtered] workflow::create(Document) => 201 Put;
    "/v1/workflows/validate": post VIEWER [Filtered] workflow::validate(Document) => 200 ValidationResult;
    "/v1/workflows/{name}":
        get VIEWER [Workflow] workflow::get => 200 WorkflowView | 200 Yaml | 304,
        put AUTHOR [Workflow] workflow::put(Document) => 201 Put | 200 Put,
        patch OPERATOR [Workflow] amend::workflow(UpdateWorkflowRequest, Attribution) => 200 WorkflowAccepted,
        delete AUTHOR [Workflow] workflow::delete => 204;
    "/v1/workflows/{name}/versions": get VIEWER [Workflow] workflow::versions => 200 Page<VersionSummary>;
    "/v1/workflows/{name}/versions/{version}": get VIEWER [Workflow] workflow::version => 200 WorkflowView | 200 Yaml | 304;
    "/v1/workflows/{name}/versions/{version}/restore": post AUTHOR [Workflow] workflow::restore(Empty) => 200 Put;
    "/v1/workflows/{name}/dependents": get VIEWER [Workflow] workflow::dependents => 200 Page<DependentView>;
    "/v1/workflows/{name}/graph": get VIEWER [Workflow] workflow::graph => 200 Picture | 200 GraphView | 200 Text;
    "/v1/workflows/{name}/retention": get VIEWER [Workflow] retention::of_workflow => 200 RetentionView;
    "/v1/workflows/{name}/trend": get VIEWER [Workflow] trend::get => 200 TrendView;
    "/v1/workflows/{name}/pause": post OPERATOR [Workflow] pause::workflow(Attribution) => 200 WorkflowAccepted;
    "/v1/workflows/{name}/resume": post OPERATOR [Workflow] pause::resume_workflow(Empty) => 200 WorkflowAccepted;
    "/v1/workflows/{name}/triggers/{trigger}": post ANYONE trigger::fire(Value) => 201 Started | 200 IgnoredEvent;
    "/v1/workflows/{name}/runs":
        get VIEWER [Workflow] listing::of_workflow => 200 Page<RunView>,
        post OPERATOR [Workflow] start::stored(StartRunRequest, VersionSelector) => 201 Started | 200 Preview;
    "/v1/dependencies": get VIEWER [Filtered] dependency::map => 200 DependencyMapView;
    "/v1/bundles": get VIEWER [Filtered] bundle::list => 200 Page<BundleView>;
    "/v1/bundles/{bundle}":
        get VIEWER [Bundle] bundle::get => 200 BundleView,
        put AUTHOR [Shared] bundle::put(Archive) => 200 BundleView;
    "/v1/bundles/{bundle}/archive": get VIEWER [Bundle] bundle::archive => 200 Archive;
    "/v1/bundles/{bundle}/files": get VIEWER [Bundle] bundle::files => 200 Page<BundleFileView>;
    "/v1/bundles/{bundle}/files/{*path}": get VIEWER [Bundle] bundle::file => 200 Attachment;
    "/v1/runs":
        get VIEWER [Filtered] listing::all => 200 Page<RunView>,
        post AUTHOR [Filtered] start::inline(StartRunRequest, InlineWorkflow) => 201 Started | 200 Preview;
    "/v1/runs/{run}":
        get VIEWER [Run] run::get => 200 RunView,
        patch OPERATOR [Run] amend::run(UpdateRunRequest) => 200 Accepted,
        delete AUTHOR [Run] amend::delete_run => 204;
    "/v1/runs/{run}/cancel": post OPERATOR [Run] run::cancel(Attribution, CancelOptions) => 202 Accepted;
    "/v1/runs/{run}/pause": post OPERATOR [Run] pause::run(Attribution) => 200 Accepted;
    "/v1/runs/{run}/resume": post OPERATOR [Run] pause::resume_run(Attribution) => 200 Accepted;
    "/v1/runs/{run}/retry": post OPERATOR [Run] retry::retry(RetryRunRequest, Attribution) => 201 Started | 200 Preview;
    "/v1/runs/{run}/wait": get VIEWER [Run] run::wait => 200 RunView;
    "/v1/runs/{run}/events": get VIEWER [Run] run::events => 200 Page<TransitionView>;
    "/v1/runs/{run}/tasks": get VIEWER [Run] task::list => 200 Page<TaskView>;
    "/v1/runs/{run}/tasks/{task}": get VIEWER [Run] task::get => 200 TaskView;
    "/v1/runs/{run}/tasks/{task}/retry": post OPERATOR [Run] decision::retry(TaskActionRequest) => 200 Accepted;
    "/v1/runs/{run}/tasks/{task}/approve": post OPERATOR [Run] approval::approve(ApprovalResponse, ApprovalInputs) => 200 Accepted;
    "/v1/runs/{run}/tasks/{task}/reject": post OPERATOR [Run] approval::reject(ApprovalResponse) => 200 Accepted;
    "/v1/runs/{run}/tasks/{task}/skip": post OPERATOR [Run] decision::skip(TaskActionRequest) => 200 Accepted;
    "/v1/runs/{run}/tasks/{task}/kill": post OPERATOR [Run] decision::kill(TaskActionRequest) => 200 Accepted;
    "/v1/runs/{run}/tasks/{task}/mark-success": post OPERATOR [Run] decision::mark_success(TaskActionRequest, TaskOutputs) => 200 Accepted;
    "/v1/runs/{run}/tasks/{task}/mark-failed": post OPERATOR [Run] decision::mark_failed(TaskActionRequest) => 200 Accepted;
    "/v1/runs/{run}/tasks/{task}/abandon": post OPERATOR [Run] decision::abandon(AbandonJobRequest) => 200 Accepted;
    "/v1/runs/{run}/tasks/{task}/attempts/{attempt}": get VIEWER [Run] task::attempt => 200 AttemptView;
    "/v1/runs/{run}/tasks/{task}/attempts/{attempt}/log": get VIEWER [Run] log::get => 200 Text | 200 Lines | 200 Events | 206 Text;
    "/v1/runs/{run}/artifacts": get VIEWER [Run] artifact::list => 200 Page<ArtifactView>;
    "/v1/runs/{run}/artifacts/{*path}": get VIEWER [Run] artifact::get => 200 File | 206 File;
    "/v1/bulk/runs/retry": post OPERATOR [Filtered] bulk::retry(BulkRequest, BulkRetryOptions) => 200 BulkReport;
    "/v1/bulk/runs/cancel": post OPERATOR [Filtered] bulk::cancel(BulkRequest, BulkCancelOptions) => 200 BulkReport;
    "/v1/bulk/runs/delete": post AUTHOR [Filtered] bulk::delete(BulkRequest) => 200 BulkReport;
    "/v1/schedules": get VIEWER [Filtered] schedule::list => 200 Page<ScheduleView>;
    "/v1/schedules/{schedule}": get VIEWER [Schedule] schedule::get => 200 ScheduleView;
    "/v1/schedules/{schedule}/next": get VIEWER [Schedule] schedule::next => 200 Page<ScheduledTimeView>;
    "/v1/schedules/{schedule}/history": get VIEWER [Schedule] schedule::history => 200 Page<ScheduleOutcomeView>;
    "/v1/schedules/{schedule}/backlog": get VIEWER [Schedule] schedule::backlog => 200 Page<ScheduleOutcomeView>;
    "/v1/schedules/{schedule}/instants/{instant}": get VIEWER [Schedule] schedule::instant => 200 ScheduleOutcomeView;
    "/v1/schedules/{schedule}/pause": post OPERATOR [Schedule] schedule::pause(Attribution) => 200 ScheduleAccepted;
    "/v1/schedules/{schedule}/resume": post OPERATOR [Schedule] schedule::resume(Empty) => 200 ScheduleAccepted;
    "/v1/schedules/{schedule}/trigger": post OPERATOR [Schedule] start::of_schedule(StartRunRequest) => 201 Started | 200 Preview;
    "/v1/backfills":
        get VIEWER [Filtered] backfill::list => 200 Page<BackfillView>,
        post OPERATOR [Filtered] backfill::create(CreateBackfillRequest, BackfillTimes) => 201 BackfillAccepted | 200 Page<ScheduledTimeView>;
    "/v1/backfills/{backfill}": get VIEWER [Backfill] backfill::get => 200 BackfillView;
    "/v1/backfills/{backfill}/pause": post OPERATOR [Backfill] backfill::pause(Attribution) => 200 BackfillAccepted;
    "/v1/backfills/{backfill}/resume": post OPERATOR [Backfill] backfill::resume(Attribution) => 200 BackfillAccepted;
    "/v1/backfills/{backfill}/cancel": post OPERATOR [Backfill] backfill::cancel(Attribution) => 200 BackfillAccepted;
    "/v1/variables": get VIEWER [Shared] setting::list::<Variable> => 200 Page<SettingView<Variable>>;
    "/v1/variables/{name}":
        get VIEWER [Shared] setting::get::<Variable> => 200 SettingView<Variable> | 304,
        put AUTHOR setting::put_variable(Variable) => 201 Put | 200 Put,
        delete AUTHOR setting::delete::<Variable> => 204;
    "/v1/environments": get VIEWER [Shared] setting::list::<EnvironmentDefinition> => 200 Page<SettingView<EnvironmentDefinition>>;
    "/v1/environments/{name}":
        get VIEWER [Shared] setting::get::<EnvironmentDefinition> => 200 SettingView<EnvironmentDefinition> | 304,
        put AUTHOR setting::put_environment(EnvironmentDefinition) => 201 Put | 200 Put,
        delete AUTHOR setting::delete::<EnvironmentDefinition> => 204;
    "/v1/secrets": get VIEWER [Filtered] setting::list::<Secret> => 200 Page<SettingView<Secret>>;
    "/v1/secrets/{name}":
        get VIEWER [Filtered] setting::get::<Secret> => 200 SettingView<Secret> | 304,
        put AUTHOR setting::put_secret(SecretValue, SecretScope) => 201 Put | 200 Put,
        delete AUTHOR setting::delete::<Secret> => 204;
    "/v1/calendars": get VIEWER [Shared] setting::list::<Calendar> => 200 Page<SettingView<Calendar>>;
    "/v1/calendars/{name}":
        get VIEWER [Shared] setting::get::<Calendar> => 200 SettingView<Calendar> | 304,
        put AUTHOR setting::put_calendar(Calendar) => 201 Put | 200 Put,
        delete AUTHOR setting::delete::<Calendar> => 204;
    "/v1/channels": get VIEWER [Filtered] channel::list => 200 Page<ChannelView>;
    "/v1/channels/{name}":
        get VIEWER [Filtered] channel::get => 200 ChannelView,
        put AUTHOR channel::put(PutChannelRequest) => 201 Put | 200 Put,
        delete AUTHOR setting::delete::<Channel> => 204;
    "/v1/channels/{name}/test": post OPERATOR channel::test(Attribution) => 200 ChannelTested;
    "/v1/workers": get VIEWER [Shared] worker::list => 200 Page<WorkerView>;
    "/v1/workers/{worker}":
        get VIEWER [Filtered] worker::get => 200 WorkerView,
        delete OPERATOR worker::forget => 204;
    "/v1/workers/{worker}/drain": post OPERATOR worker::drain(Attribution) => 200 WorkerAccepted;
    "/v1/workers/{worker}/eligible": post OPERATOR worker::eligible(Actor) => 200 WorkerAccepted;
    "/v1/worker-credentials":
        get ADMIN worker_credential::list => 200 Page<WorkerCredentialView>,
        post ADMIN worker_credential::create(CreateWorkerCredentialRequest) => 201 NewWorkerCredential;
    "/v1/worker-credentials/{name}": delete ADMIN worker_credential::revoke => 204;
    "/v1/queue": get VIEWER [Filtered] queue::list => 200 Page<QueuedView>;
    "/v1/pools": get VIEWER [Shared] pool::list => 200 Page<PoolView>;
    "/v1/pools/{name}":
        get VIEWER [Filtered] pool::get => 200 PoolView | 304,
        put OPERATOR pool::put(PutPoolRequest) => 200 PoolAccepted,
        delete OPERATOR pool::delete => 204;
    "/v1/cluster": get VIEWER [Shared] cluster::get => 200 ClusterView;
    "/v1/cluster/members":
        get VIEWER [Shared] cluster::members => 200 Page<MemberView>,
        post ADMIN cluster::add(AddMemberRequest) => 201 JoinedView;
    "/v1/cluster/members/{member}": delete ADMIN cluster::remove => 204;
    "/v1/cluster/members/{member}/promote": post ADMIN cluster::promote(Empty) => 204;
    "/v1/cluster/vitals": get VIEWER [Shared] cluster::vitals => 200 Page<MetricsSampleView>;
    "/v1/cluster/retention": get VIEWER [Shared] retention::of_cluster => 200 RetentionView;
    "/v1/cluster/leader": post ADMIN cluster::transfer(TransferLeadershipRequest) => 204;
    "/v1/cluster/upgrade": get VIEWER [Shared] upgrade::get => 200 UpgradeView;
    "/v1/cluster/upgrade/hold": post ADMIN upgrade::hold(Empty) => 200 UpgradeView;
    "/v1/cluster/upgrade/finalize": post ADMIN upgrade::finalize(Empty) => 200 UpgradeView;
    "/v1/cluster/snapshot": get ADMIN raft_log::snapshot => 200 Bytes;
    "/v1/cluster/log": get ADMIN raft_log::log => 200 Page<EntryView>;
    "/v1/cluster/secret-key": post ADMIN cluster::rotate(Empty) => 200 SecretKeyView;
    "/v1/tokens":
        get ADMIN token::list => 200 Page<TokenView>,
        post ADMIN token::create(CreateTokenRequest, ReadScope) => 201 NewToken;
    "/v1/tokens/{name}": delete ADMIN token::revoke => 204;
    "/v1/users":
        get ADMIN user::list => 200 Page<UserView>,
        post ADMIN user::create(CreateUserRequest) => 201 UserView;
    "/v1/users/{name}":
        patch ADMIN user::update(UpdateUserRequest) => 200 UserView,
        delete ADMIN user::delete => 204;
    "/v1/users/{name}/password": put VIEWER [Shared] user::set_password(SetPasswordRequest) => 204;
    "/v1/sessions":
        get VIEWER [Shared] session::list => 200 Page<SessionView>,
        post ANYONE session::create(CreateSessionRequest) => 201 NewSession;
    "/v1/sessions/{session}": delete VIEWER [Shared] session::revoke => 204;
    "/v1/auth/methods": get ANYONE session::methods => 200 SignInMethods;
    "/v1/auth/me": get VIEWER [Shared] token::me => 200 CallerView;
    "/v1/audit": get ADMIN audit::list => 200 Page<AuditRecordView>;
    "/v1/search": get VIEWER [Filtered] search::find => 200 Page<HitView>;
    "/v1/events": get VIEWER [Filtered] event::stream => 200 Events | 200 Lines;
    "/v1/schema/workflow.json": get ANYONE schema::workflow => 200 Schema;
    "/v1/openapi.json": get ANYONE schema::api => 200 Value;
    "/v1/version": get VIEWER [Shared] probe::version => 200 VersionView;
    "/healthz": get ANYONE probe::health => 200 Text;
    "/readyz": get ANYONE probe::ready => 200 Text;
    "/metrics": get VIEWER probe::metrics => 200 Metrics;
}

async fn no_such_route(uri: Uri) -> ApiError {
    let path = uri.path();
    let hint = if path.find("/v1/").is_some_and(|at| at > 0) {
        "; a path prefix must be part of the server's --external-url"
    } else {
        ""
    };
    ApiError::new(Code::NoSuchRoute, format!("no route matches {path}{hint}"))
}

async fn method_not_allowed(method: Method, uri: Uri) -> ApiError {
    ApiError::new(
        Code::MethodNotAllowed,
        format!("{} does not support the {method} method", uri.path()),
    )
}
