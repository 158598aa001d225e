//! The command line interface: parses the arguments and dispatches to one command.
//!
//! The modules here are the commands that start or open a node, and the help, which describes every
//! command. The client commands are in [`quorate_cli`].

#[cfg(not(node))]
mod absent;
mod airflow;
#[cfg(node)]
mod at;
mod ca;
mod cluster;
#[cfg(node)]
mod cluster_keys;
#[cfg(node)]
mod credential_file;
#[cfg(node)]
mod debugger;
#[cfg(node)]
mod demo;
#[cfg(node)]
mod doctor;
mod help;
#[cfg(node)]
mod local;
#[cfg(node)]
mod pid_one;
#[cfg(node)]
mod recover;
mod secret;
#[cfg(node)]
mod serve;
#[cfg(node)]
mod shutdown;
mod snapshot;
mod stored_backup;
#[cfg(node)]
mod systemd;
mod upgrade_check;
mod verify;
mod word_order;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue};
use clap::{ColorChoice, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use quorate_cli::ClientVerb;
use quorate_cli::commands::admin::worker;
use quorate_cli::session::destination;
use quorate_cli::session::executor::block_on;
use quorate_cli::session::exit::{self, Exit};
use quorate_cli::session::namespace;
use quorate_cli::session::options::Global;
use quorate_cli::session::temporary;

#[cfg(not(node))]
use absent::WorkerArgs;
use help::{about, complete, usage};
#[cfg(node)]
use serve::WorkerArgs;

/// Quorate is a highly available scheduler for workflows in Python or YAML, in a single binary.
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
    #[cfg(node)]
    Demo(demo::DemoArgs),
    /// Run a workflow file locally, without a server
    #[cfg(node)]
    Run(local::RunArgs),
    /// Check, run and apply Airflow 3 DAG files
    #[command(subcommand)]
    Airflow(airflow::AirflowVerb),
    /// Start a server
    #[cfg(node)]
    Server(Box<serve::ServerArgs>),
    /// Start a standalone worker, or drain and manage workers
    #[command(alias = "node")]
    Worker(WorkerArgs),
    /// Supervise a worker's tasks and kill them when its lease expires
    #[command(hide = true)]
    #[cfg(node)]
    Keeper(serve::KeeperArgs),
    /// Execute a built-in task kind
    #[command(hide = true)]
    #[cfg(node)]
    Task(serve::TaskArgs),
    #[command(flatten)]
    Client(ClientVerb),
    /// Manage secrets and their encryption keys
    #[command(subcommand)]
    Secret(secret::SecretVerb),
    /// Inspect the cluster and manage its members
    #[command(subcommand)]
    Cluster(cluster::ClusterVerb),
    /// Run a read-only command on the state at a past log entry
    #[cfg(node)]
    At(at::AtArgs),
    /// Save, inspect and restore backups
    #[command(subcommand, visible_alias = "backup")]
    Snapshot(snapshot::SnapshotVerb),
    /// Recover a cluster from one node after permanent loss of quorum
    #[cfg(node)]
    Recover(recover::RecoverArgs),
    /// Check that this machine can run a node
    #[cfg(node)]
    Doctor(doctor::DoctorArgs),
    /// Check a node's data for duplicate task execution
    Verify(verify::VerifyArgs),
    /// Print the client and server versions
    Version(about::VersionArgs),
    /// Print a shell completion script
    Completion(complete::CompletionArgs),
    /// Generate man pages
    Man(about::ManArgs),
    /// Show help for a command or a topic
    Help(about::HelpArgs),
}

#[cfg(node)]
impl Verb {
    fn is_daemon(&self) -> bool {
        matches!(self, Self::Server(_)) || matches!(self, Self::Worker(args) if args.verb.is_none())
    }
}

/// Parses the command line and runs the command.
pub fn main() -> ExitCode {
    complete::answer();
    let (Cli { mut global, verb }, matches) =
        parse_with_matches(std::env::args_os()).unwrap_or_else(|error| error.exit());
    stream_colours(global.color).write_global();
    #[cfg(node)]
    if let Verb::Task(args) = &verb {
        // It exits with the task's code, not with one of the CLI's codes.
        return serve::task(args);
    }
    #[cfg(node)]
    if verb.is_daemon() && pid_one::is_this_process() {
        return pid_one::supervise().unwrap_or_else(|error| exit::report(&error).into());
    }
    quorate_cli::session::accepted::install();
    let selected = match global.target {
        Some(_) => destination::select_target(&mut global, &Cli::command(), &matches),
        None => Ok(()),
    };
    let exit = selected.and_then(|()| dispatch(&global, verb));
    temporary::remove_all();
    exit.unwrap_or_else(|error| exit::report(&error)).into()
}

/// Parses a command line, including the program name. Errors never quote a secret value.
fn parse_with_matches(
    words: impl IntoIterator<Item = impl Into<OsString>>,
) -> Result<(Cli, clap::ArgMatches), clap::Error> {
    let words: Vec<OsString> = words.into_iter().map(Into::into).collect();
    let matches = usage::command_for(&words).try_get_matches_from(&words).or_else(|error| {
        let reordered = word_order::subcommands_first(&usage::command(), &words).ok_or(error)?;
        usage::command().try_get_matches_from(reordered)
    });
    let matches = matches.map_err(|error| secret::redact(without_hidden(error), &words))?;
    #[cfg(not(node))]
    absent::refuse(&matches)?;
    let mut cli = Cli::from_arg_matches(&matches)?;
    cli.global.is_listing = namespace::is_listing(&matches);
    Ok((cli, matches))
}

#[cfg(node)]
fn parse(words: impl IntoIterator<Item = impl Into<OsString>>) -> Result<Cli, clap::Error> {
    parse_with_matches(words).map(|(cli, _)| cli)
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

fn dispatch(global: &Global, verb: Verb) -> anyhow::Result<Exit> {
    #[cfg(node)]
    if verb.is_daemon() {
        let hint = "reserve a worker with `quorate worker credential create NAME --namespace NAME`";
        namespace::refuse_flag(global, hint)?;
    }
    let whole_cluster = || {
        anyhow::Ok(namespace::refuse_flag(global, "omit it; the command covers all namespaces")?)
    };
    match verb {
        Verb::Client(verb) => verb.run(global),
        // Runs without tokio, to keep it single-threaded and small.
        #[cfg(node)]
        Verb::Keeper(args) => Ok(serve::keeper(&args)),
        #[cfg(node)]
        Verb::Task(_) => unreachable!("main handles this command"),
        // It forks, so it must start single-threaded.
        #[cfg(node)]
        Verb::Doctor(args) => doctor::doctor(global, &args),
        Verb::Completion(args) => complete::completion(&args),
        Verb::Man(args) => about::man(&args),
        Verb::Help(args) => about::help(&args),
        #[cfg(node)]
        Verb::Server(args) => block_on(serve::server(*args)),
        Verb::Worker(mut args) => match args.verb.take() {
            Some(verb) => worker::worker(global, verb),
            #[cfg(node)]
            None => block_on(serve::worker(global, args)),
            #[cfg(not(node))]
            None => Err(absent::refusal("the worker", absent::ON_LINUX)),
        },
        #[cfg(node)]
        Verb::Demo(args) => block_on(demo::demo(args)),
        #[cfg(node)]
        Verb::Run(args) => block_on(local::run(global, args)),
        Verb::Airflow(verb) => airflow::airflow(global, verb),
        Verb::Secret(verb) => secret::secret(global, verb),
        Verb::Cluster(verb) => cluster::cluster(global, verb),
        #[cfg(node)]
        Verb::At(args) => at::at(global, args),
        Verb::Snapshot(verb) => {
            whole_cluster().and_then(|()| block_on(snapshot::snapshot(global, verb)))
        }
        #[cfg(node)]
        Verb::Recover(args) => {
            whole_cluster().and_then(|()| block_on(recover::recover(global, args)))
        }
        Verb::Verify(args) => block_on(verify::verify(global, args)),
        Verb::Version(args) => block_on(about::version(global, args)),
    }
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
            let parsed = format!("{:?}", cli.verb).replace("Client(", "");
            assert!(parsed.starts_with(verb), "{alias}");
        }
    }

    #[test]
    fn addresses_accumulate_across_flags() {
        let line = "quorate ls --address http://a:1,http://b:2 --address http://c:3";
        let cli = parse(line.split(' ')).unwrap();
        assert_eq!(cli.global.address, ["http://a:1", "http://b:2", "http://c:3"]);
    }
}
