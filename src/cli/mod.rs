//! The command line interface: parses the arguments and dispatches to one command.
//!
//! - [`commands`] has one module per command or resource.
//! - [`session`] has what commands share: global options, the connection and exit codes.
//! - [`render`] formats values for terminals and for programs.
//!
//! Data goes to stdout and messages go to stderr. Commands that act on a cluster are ordinary API
//! clients; they never call the leader or the backend directly.

mod commands;
mod render;
mod session;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue};
use clap::{ColorChoice, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use futures_util::future::LocalBoxFuture;

use commands::admin::{
    api, at, audit, channel, cluster, config, doctor, login, pool, raft_log, recover, secret,
    serve, session as login_session, setting, snapshot, token, user, verify, worker,
};
use commands::help::{about, complete, demo, usage};
use commands::runs::{
    amend, approval, artifacts, backfill, bulk, control, decision, describe, events, get, list,
    local, logs, retry, submit, top, why,
};
use commands::workflows::{
    apply, calendar, diff, format, graph, import, init, retention, schedule, schema, template,
    validate, workflow,
};
use render::output;
use session::exit::{self, Exit};
use session::options::Global;
use session::pid_one;

/// Quorate is a highly available workflow scheduler in a single binary.
#[derive(Debug, Parser)]
#[command(
    name = "quorate",
    version,
    disable_help_subcommand = true,
    infer_long_args = false,
    after_help = "Run `quorate help COMMAND` or `quorate help TOPIC` for details."
)]
struct Cli {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Run a demo: start three nodes and kill the leader during a run
    Demo(demo::DemoArgs),
    /// Run a workflow file locally, without a server
    Run(local::RunArgs),
    /// Start a server
    Server(Box<serve::ServerArgs>),
    /// Start a standalone worker, or drain and manage workers
    #[command(alias = "node")]
    Worker(serve::WorkerArgs),
    /// Supervise a worker's tasks and kill them when its lease expires
    #[command(hide = true)]
    Keeper(serve::KeeperArgs),
    /// Execute a built-in task kind
    #[command(hide = true)]
    Task(serve::TaskArgs),
    /// Start a run of a stored workflow or a file
    #[command(visible_alias = "trigger")]
    Submit(submit::SubmitArgs),
    /// Create or update workflows from files
    Apply(apply::ApplyArgs),
    /// Roll back a workflow to an earlier version
    Restore(workflow::RestoreArgs),
    /// Delete workflows or finished runs
    Delete(amend::DeleteArgs),
    /// Show how long finished runs, logs and artifacts are kept
    Retention(retention::RetentionArgs),
    /// Check workflow files for errors
    Validate(validate::ValidateArgs),
    /// Create a workflow file from a template
    Init(init::InitArgs),
    /// Convert DolphinScheduler workflows, crontabs and dkron jobs to a project
    Import(import::ImportArgs),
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
    /// Run a workflow for past dates
    Backfill(Box<backfill::BackfillArgs>),
    /// Resolve a held task whose outcome is unknown
    Decide(decision::DecideArgs),
    /// Skip a task; downstream tasks follow their trigger rules
    Skip(decision::TaskArgs),
    /// Kill a task and fail it without retries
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
    /// Manage secrets and their encryption keys
    #[command(subcommand)]
    Secret(secret::SecretVerb),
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
    /// Manage notification channels (email, chat, webhook)
    #[command(subcommand)]
    Channel(channel::ChannelVerb),
    /// Inspect the cluster and manage its members
    #[command(subcommand)]
    Cluster(cluster::ClusterVerb),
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
    /// Run a read-only command on the state at a past log entry
    At(at::AtArgs),
    /// Save, inspect and restore backups
    #[command(subcommand, visible_alias = "backup")]
    Snapshot(snapshot::SnapshotVerb),
    /// Recover a cluster from one node after permanent loss of quorum
    Recover(recover::RecoverArgs),
    /// Check that this machine can run a node
    Doctor(doctor::DoctorArgs),
    /// Check a node's data for duplicate task execution
    Verify(verify::VerifyArgs),
    /// Manage contexts (saved cluster addresses and tokens)
    #[command(subcommand)]
    Config(config::ConfigVerb),
    /// Log in to a cluster and save the token in a context
    Login(login::LoginArgs),
    /// End the session of a context and remove its token
    Logout(login_session::LogoutArgs),
    /// Show your identity and permissions
    Whoami(output::OutputArgs),
    /// Print the client and server versions
    Version(about::VersionArgs),
    /// Print a shell completion script
    Completion(complete::CompletionArgs),
    /// Generate man pages
    Man(about::ManArgs),
    /// Show help for a command or a topic
    Help(about::HelpArgs),
}

/// Parses the command line and runs the command.
pub fn main() -> ExitCode {
    complete::answer();
    let Cli { global, verb } = parse(std::env::args_os()).unwrap_or_else(|error| error.exit());
    stream_colours(global.color).write_global();
    if let Verb::Task(args) = &verb {
        // It exits with the task's code, not with one of the CLI's codes.
        return serve::task(args);
    }
    let is_daemon = matches!(verb, Verb::Server(_))
        || matches!(&verb, Verb::Worker(args) if args.verb.is_none());
    if is_daemon && pid_one::is_this_process() {
        return pid_one::supervise().unwrap_or_else(|error| exit::report(&error).into());
    }
    let exit = dispatch(&global, verb).unwrap_or_else(|error| exit::report(&error));
    exit.into()
}

/// Parses a command line, including the program name. Errors never quote a secret value.
fn parse(words: impl IntoIterator<Item = impl Into<OsString>>) -> Result<Cli, clap::Error> {
    let words: Vec<OsString> = words.into_iter().map(Into::into).collect();
    let matches = usage::command().try_get_matches_from(&words);
    let matches = matches.map_err(|error| secret::redact(without_hidden(error), &words))?;
    Cli::from_arg_matches(&matches)
}

/// Removes internal commands from the suggestions of an error.
fn without_hidden(mut error: clap::Error) -> clap::Error {
    let (cli, kind) = (Cli::command(), ContextKind::SuggestedSubcommand);
    if let Some(ContextValue::Strings(mut names)) = error.remove(kind) {
        names.retain(|name| cli.find_subcommand(name).is_none_or(|verb| !verb.is_hide_set()));
        if !names.is_empty() {
            error.insert(kind, ContextValue::Strings(names));
        }
    }
    error
}

#[expect(clippy::too_many_lines, reason = "one line per command")]
fn dispatch(global: &Global, verb: Verb) -> anyhow::Result<Exit> {
    match verb {
        // Runs without tokio, to keep it single-threaded and small.
        Verb::Keeper(args) => Ok(serve::keeper(&args)),
        Verb::Task(_) => unreachable!("main handles this command"),
        // It forks, so it must start single-threaded.
        Verb::Doctor(args) => doctor::doctor(global, &args),
        Verb::Completion(args) => complete::completion(&args),
        Verb::Man(args) => about::man(&args),
        Verb::Config(verb) => config::config(global, verb),
        Verb::Login(args) => block_on(login::login(global, args)),
        Verb::Help(args) => about::help(&args),
        Verb::Init(args) => init::init(global, &args),
        Verb::Import(args) => import::import(global, &args),
        Verb::Fmt(args) => format::fmt(&args),
        Verb::Diff(args) => block_on(diff::diff(global, args)),
        Verb::Graph(args) => block_on(graph::graph(global, args)),
        Verb::Schema => schema::schema(),
        Verb::Template(args) => template::template(&args),
        Verb::Validate(args) => validate::validate(&args),
        Verb::Server(args) => block_on(serve::server(*args)),
        Verb::Worker(mut args) => match args.verb.take() {
            Some(verb) => block_on(worker::worker(global, verb)),
            None => block_on(serve::worker(global, args)),
        },
        Verb::Demo(args) => block_on(demo::demo(args)),
        Verb::Run(args) => block_on(local::run(args)),
        Verb::Submit(args) => block_on(submit::submit(global, args)),
        Verb::Apply(args) => block_on(apply::apply(global, args)),
        Verb::Restore(args) => block_on(workflow::restore(global, args)),
        Verb::Delete(args) => block_on(amend::delete(global, args)),
        Verb::Retention(args) => block_on(retention::retention(global, args)),
        Verb::Ls(args) => block_on(list::ls(global, args)),
        Verb::Get(args) => block_on(get::get(global, args)),
        Verb::Describe(args) => block_on(describe::describe(global, args)),
        Verb::Why(args) => block_on(why::why(global, args)),
        Verb::Logs(args) => block_on(logs::logs(global, args)),
        Verb::Artifacts(verb) => block_on(artifacts::artifacts(global, verb)),
        Verb::Cancel(args) => block_on(control::cancel(global, args)),
        Verb::Pause(args) => block_on(control::pause(global, args)),
        Verb::Resume(args) => block_on(control::resume(global, args)),
        Verb::Amend(args) => block_on(amend::amend(global, args)),
        Verb::Retry(args) => block_on(retry::retry(global, args)),
        Verb::Bulk(verb) => block_on(bulk::bulk(global, verb)),
        Verb::Decide(args) => block_on(decision::decide(global, args)),
        Verb::Skip(args) => block_on(decision::skip(global, args)),
        Verb::Kill(args) => block_on(decision::kill(global, args)),
        Verb::Abandon(args) => block_on(decision::abandon(global, args)),
        Verb::MarkSuccess(args) => block_on(decision::mark_success(global, args)),
        Verb::Schedule(verb) => block_on(schedule::schedule(global, verb)),
        Verb::Calendar(verb) => block_on(calendar::calendar(global, verb)),
        Verb::Backfill(args) => block_on(backfill::backfill(global, *args)),
        Verb::Approve(args) => block_on(approval::approve(global, args)),
        Verb::Reject(args) => block_on(approval::reject(global, args)),
        Verb::Wait(args) => block_on(submit::wait(global, args)),
        Verb::Pool(verb) => block_on(pool::pool(global, verb)),
        Verb::Variable(verb) => block_on(setting::variable(global, verb)),
        Verb::Environment(verb) => block_on(setting::environment(global, verb)),
        Verb::Secret(verb) => secret::secret(global, verb),
        Verb::Token(verb) => block_on(token::token(global, verb)),
        Verb::User(verb) => block_on(user::user(global, verb)),
        Verb::Session(verb) => block_on(login_session::session(global, verb)),
        Verb::Logout(args) => block_on(login_session::logout(global, args)),
        Verb::Whoami(args) => block_on(login_session::whoami(global, args)),
        Verb::Audit(args) => block_on(audit::audit(global, args)),
        Verb::Channel(verb) => block_on(channel::channel(global, verb)),
        Verb::Cluster(verb) => block_on(cluster::cluster(global, verb)),
        Verb::Peers(args) => {
            block_on(cluster::cluster(global, cluster::ClusterVerb::Members(args)))
        }
        Verb::Top(args) => block_on(top::top(global, args)),
        Verb::Events(args) => block_on(events::events(global, args)),
        Verb::Api(args) => block_on(api::api(global, args)),
        Verb::Log(args) => block_on(raft_log::log(global, args)),
        Verb::At(args) => at::at(global, args),
        Verb::Snapshot(verb) => block_on(snapshot::snapshot(global, verb)),
        Verb::Recover(args) => block_on(recover::recover(global, args)),
        Verb::Verify(args) => block_on(verify::verify(global, args)),
        Verb::Version(args) => block_on(about::version(global, args)),
    }
}

/// Runs a command. Boxing its future lets all commands share one instance of the runtime's code.
fn block_on(command: impl Future<Output = anyhow::Result<Exit>>) -> anyhow::Result<Exit> {
    block_on_boxed(Box::pin(command))
}

fn block_on_boxed(command: LocalBoxFuture<'_, anyhow::Result<Exit>>) -> anyhow::Result<Exit> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(command)
}

fn stream_colours(choice: ColorChoice) -> anstream::ColorChoice {
    match choice {
        ColorChoice::Auto => anstream::ColorChoice::Auto,
        ColorChoice::Always => anstream::ColorChoice::Always,
        ColorChoice::Never => anstream::ColorChoice::Never,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        usage::command().debug_assert();
    }

    #[test]
    fn suggestions_omit_hidden_commands() {
        let message = |word| parse(["quorate", word]).unwrap_err().to_string();
        assert!(!message("keepr").contains("keeper"), "{}", message("keepr"));
        assert!(message("submt").contains("submit"), "{}", message("submt"));
    }

    #[test]
    fn aliases_resolve_to_their_commands() {
        for (alias, verb) in [
            ("ps", "Ls"),
            ("list", "Ls"),
            ("stop @last", "Cancel"),
            ("trigger hello", "Submit"),
            ("status @last", "Describe"),
            ("rerun @last", "Retry"),
            ("secrets list", "Secret(Ls"),
            ("pool delete p", "Pool(Rm"),
        ] {
            let words = format!("quorate {alias}");
            let cli = parse(words.split(' ')).unwrap();
            assert!(format!("{:?}", cli.verb).starts_with(verb), "{alias}");
        }
    }

    #[test]
    fn addresses_accumulate_across_flags() {
        let line = "quorate ls --address http://a:1,http://b:2 --address http://c:3";
        let cli = parse(line.split(' ')).unwrap();
        assert_eq!(cli.global.address, ["http://a:1", "http://b:2", "http://c:3"]);
    }
}
