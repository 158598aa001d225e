//! The list of client commands, and their dispatch.

use crate::commands::admin::{
    api, audit, channel, cluster, config, connection, login, namespace, pool, raft_log,
    session as login_session, setting, token, user,
};
use crate::commands::migrate;
use crate::commands::runs::{
    amend, approval, artifacts, backfill, bulk, control, dates, decision, describe, events, get,
    list, logs, repair, retry, submit, top, why,
};
use crate::commands::workflows::{
    apply, calendar, cursor, diff, format, graph, import, init, retention, schedule, schema,
    template, validate, workflow,
};
use crate::render::output;
use crate::session::executor::block_on;
use crate::session::exit::Exit;
use crate::session::options::Global;

/// The commands that need only local files and the API.
#[derive(Debug, clap::Subcommand)]
pub enum ClientVerb {
    /// Start a run of a stored workflow or a file
    #[command(visible_alias = "trigger")]
    Submit(submit::SubmitArgs),
    /// Create or update workflows from files
    Apply(apply::ApplyArgs),
    /// Undo a deploy
    Rollback(crate::commands::workflows::rollback::RollbackArgs),
    /// Restore an earlier version of one workflow
    Restore(workflow::RestoreArgs),
    /// Delete workflows or finished runs
    Delete(amend::DeleteArgs),
    /// Show how long finished runs, logs and artifacts are kept
    Retention(retention::RetentionArgs),
    /// Check workflow files for errors
    Validate(validate::ValidateArgs),
    /// Create a workflow file from a template, in YAML or Python
    Init(init::InitArgs),
    /// Convert DolphinScheduler workflows, crontabs and dkron jobs to a project
    Import(import::ImportArgs),
    /// Compare with Airflow or DolphinScheduler, and take over from it
    #[command(subcommand)]
    Migrate(Box<migrate::MigrateVerb>),
    /// Format workflow files
    Fmt(format::FmtArgs),
    /// Compare two workflows, or a file with the stored version
    Diff(diff::DiffArgs),
    /// Draw the task graph of a workflow or a run
    Graph(graph::GraphArgs),
    /// Print the JSON Schema for workflow files
    Schema,
    /// List the shipped task templates, or print one
    Template(template::TemplateArgs),
    /// List runs, tasks, workflows, workers or other resources
    #[command(visible_aliases = ["list", "ps"])]
    Ls(list::LsArgs),
    /// Show one resource, or list the resources of a kind
    Get(get::GetArgs),
    /// Show the details of a run, a workflow or a worker
    #[command(visible_alias = "status")]
    Describe(describe::DescribeArgs),
    /// Explain why a run or a task is waiting, failed or did not start
    Why(why::WhyArgs),
    /// Print task logs
    Logs(logs::LogsArgs),
    /// List and download the files that tasks produced
    #[command(subcommand)]
    Artifacts(artifacts::ArtifactsVerb),
    /// Cancel runs
    ///
    /// Teardowns still run. Cancel a run again while they do, to stop them too.
    #[command(visible_alias = "stop")]
    Cancel(control::CancelArgs),
    /// Pause a run or a workflow; running tasks finish
    Pause(control::PauseArgs),
    /// Resume a paused run or workflow
    Resume(control::ResumeArgs),
    /// Add a note to runs, or change their labels or priority
    Amend(amend::AmendArgs),
    /// Rerun a finished run, or retry a task in an active run
    Retry(retry::RetryArgs),
    /// Rerun, cancel or delete many runs at once
    #[command(subcommand)]
    Bulk(bulk::BulkVerb),
    /// List, preview, pause and resume schedules
    #[command(subcommand)]
    Schedule(schedule::ScheduleVerb),
    /// Manage calendars, which restrict schedules to certain days
    #[command(subcommand)]
    Calendar(calendar::CalendarVerb),
    /// Show and reset the cursors of incremental tasks
    #[command(subcommand)]
    Cursor(cursor::CursorVerb),
    /// Show the state of each logical date of a workflow
    Dates(dates::DatesArgs),
    /// Run a workflow for past dates
    Backfill(Box<backfill::BackfillArgs>),
    /// Rerun failed, missing or stale dates with the latest version
    Repair(Box<repair::RepairArgs>),
    /// Resolve a held task whose outcome is unknown
    Decide(decision::DecideArgs),
    /// Skip a task; downstream tasks follow their trigger rules
    Skip(decision::TaskArgs),
    /// Kill a task and end it without retries
    Kill(decision::TaskArgs),
    /// Mark a task as succeeded so that the run continues
    MarkSuccess(decision::MarkArgs),
    /// Stop waiting for a remote job whose engine is gone; the job may still run
    Abandon(decision::AbandonArgs),
    /// Approve a task that is waiting for approval
    Approve(approval::ApproveArgs),
    /// Reject a task that is waiting for approval, which fails it
    Reject(approval::RejectArgs),
    /// Wait for runs to finish
    Wait(submit::WaitArgs),
    /// Manage pools, which limit concurrent tasks across workflows
    #[command(subcommand)]
    Pool(pool::PoolVerb),
    /// Manage variables shared by all workflows
    #[command(subcommand)]
    Variable(setting::VariableVerb),
    /// Manage named sets of environment variables and setup scripts
    #[command(subcommand)]
    Environment(setting::EnvironmentVerb),
    /// Manage namespaces, their members and their quotas
    #[command(subcommand)]
    Namespace(namespace::NamespaceVerb),
    /// Create, list and revoke API tokens
    #[command(subcommand)]
    Token(token::TokenVerb),
    /// Manage local users
    #[command(subcommand)]
    User(user::UserVerb),
    /// List and revoke the sessions of logged-in users
    #[command(subcommand)]
    Session(login_session::SessionVerb),
    /// List audit records
    Audit(audit::AuditArgs),
    /// Manage connections to databases and services
    #[command(subcommand)]
    Connection(connection::ConnectionVerb),
    /// Manage notification channels (email, chat, webhook)
    #[command(subcommand)]
    Channel(channel::ChannelVerb),
    /// List nodes (same as `cluster members`)
    Peers(output::OutputArgs),
    /// Monitor and control runs in a live terminal view
    Top(top::TopArgs),
    /// Stream events as they happen
    Events(events::EventsArgs),
    /// Send a request to the REST API
    Api(api::ApiArgs),
    /// Print entries of the Raft log
    Log(raft_log::LogArgs),
    /// Manage contexts (saved cluster addresses and tokens)
    #[command(subcommand)]
    Config(config::ConfigVerb),
    /// Log in to a cluster and save the token in a context
    Login(login::LoginArgs),
    /// End the session of a context and remove its token
    Logout(login_session::LogoutArgs),
    /// Show your identity and permissions
    Whoami(output::OutputArgs),
}

impl ClientVerb {
    /// Runs the command.
    ///
    /// # Errors
    ///
    /// If the command fails.
    pub fn run(self, global: &Global) -> anyhow::Result<Exit> {
        match self {
            Self::Config(verb) => config::config(global, verb),
            Self::Login(args) => block_on(login::login(global, args)),
            Self::Init(args) => init::init(global, &args),
            Self::Import(args) => import::import(global, &args),
            Self::Migrate(verb) => migrate::migrate(global, &verb),
            Self::Fmt(args) => format::fmt(&args),
            Self::Diff(args) => block_on(diff::diff(global, args)),
            Self::Graph(args) => block_on(graph::graph(global, args)),
            Self::Schema => schema::schema(),
            Self::Template(args) => template::template(&args),
            Self::Validate(args) => validate::validate(global, &args),
            Self::Submit(args) => block_on(submit::submit(global, args)),
            Self::Apply(args) => block_on(apply::apply(global, args)),
            Self::Rollback(args) => {
                block_on(crate::commands::workflows::rollback::rollback(global, args))
            }
            Self::Restore(args) => block_on(workflow::restore(global, args)),
            Self::Delete(args) => block_on(amend::delete(global, args)),
            Self::Retention(args) => block_on(retention::retention(global, args)),
            Self::Ls(args) => block_on(list::ls(global, args)),
            Self::Get(args) => block_on(get::get(global, args)),
            Self::Describe(args) => block_on(describe::describe(global, args)),
            Self::Why(args) => block_on(why::why(global, args)),
            Self::Logs(args) => block_on(logs::logs(global, args)),
            Self::Artifacts(verb) => block_on(artifacts::artifacts(global, verb)),
            Self::Cancel(args) => block_on(control::cancel(global, args)),
            Self::Pause(args) => block_on(control::pause(global, args)),
            Self::Resume(args) => block_on(control::resume(global, args)),
            Self::Amend(args) => block_on(amend::amend(global, args)),
            Self::Retry(args) => block_on(retry::retry(global, args)),
            Self::Bulk(verb) => block_on(bulk::bulk(global, verb)),
            Self::Decide(args) => block_on(decision::decide(global, args)),
            Self::Skip(args) => block_on(decision::skip(global, args)),
            Self::Kill(args) => block_on(decision::kill(global, args)),
            Self::Abandon(args) => block_on(decision::abandon(global, args)),
            Self::MarkSuccess(args) => block_on(decision::mark_success(global, args)),
            Self::Schedule(verb) => block_on(schedule::schedule(global, verb)),
            Self::Calendar(verb) => block_on(calendar::calendar(global, verb)),
            Self::Cursor(verb) => block_on(cursor::cursor(global, verb)),
            Self::Dates(args) => block_on(dates::dates(global, args)),
            Self::Backfill(args) => block_on(backfill::backfill(global, *args)),
            Self::Repair(args) => block_on(repair::repair(global, *args)),
            Self::Approve(args) => block_on(approval::approve(global, args)),
            Self::Reject(args) => block_on(approval::reject(global, args)),
            Self::Wait(args) => block_on(submit::wait(global, args)),
            Self::Pool(verb) => block_on(pool::pool(global, verb)),
            Self::Variable(verb) => block_on(setting::variable(global, verb)),
            Self::Environment(verb) => block_on(setting::environment(global, verb)),
            Self::Namespace(verb) => block_on(namespace::namespace(global, verb)),
            Self::Token(verb) => block_on(token::token(global, verb)),
            Self::User(verb) => block_on(user::user(global, verb)),
            Self::Session(verb) => block_on(login_session::session(global, verb)),
            Self::Logout(args) => block_on(login_session::logout(global, args)),
            Self::Whoami(args) => block_on(login_session::whoami(global, args)),
            Self::Audit(args) => block_on(audit::audit(global, args)),
            Self::Connection(verb) => connection::connection(global, verb),
            Self::Channel(verb) => block_on(channel::channel(global, verb)),
            Self::Peers(args) => cluster::cluster(global, cluster::ClusterVerb::Members(args)),
            Self::Top(args) => block_on(top::top(global, args)),
            Self::Events(args) => block_on(events::events(global, args)),
            Self::Api(args) => block_on(api::api(global, args)),
            Self::Log(args) => block_on(raft_log::log(global, args)),
        }
    }

    /// Returns whether the command reads replicated state. It may have subcommands that write.
    pub fn reads_state(&self) -> bool {
        matches!(
            self,
            Self::Ls(_)
                | Self::Get(_)
                | Self::Describe(_)
                | Self::Why(_)
                | Self::Graph(_)
                | Self::Diff(_)
                | Self::Schedule(_)
                | Self::Dates(_)
                | Self::Backfill(_)
                | Self::Pool(_)
                | Self::Variable(_)
                | Self::Environment(_)
        )
    }
}
