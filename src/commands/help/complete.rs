//! `completion`: shell completion, including names fetched from the cluster.

use std::ffi::OsStr;
use std::io::Write as _;
use std::time::Duration;

use anyhow::Context as _;
use clap_complete::env::Shells;
use clap_complete::{ArgValueCompleter, CompleteEnv, CompletionCandidate, PathCompleter};
use quorate_cli::session::context::Contexts;
use quorate_cli::session::exit::Exit;
use quorate_cli::session::options::Global;
use quorate_cli::session::{connect, namespace};
use quorate_client::{Client, Error, RunQuery};
use tokio::runtime::Builder;

use super::usage;

/// The variable that a shell sets to request completions.
const ASKED: &str = "QUORATE_COMPLETE";

/// Request timeout. It is short, because the user is waiting at the prompt.
const PATIENCE: Duration = Duration::from_millis(500);

/// How many of the newest runs to offer.
const RUNS: usize = 50;

/// Arguments of `quorate completion`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "The script completes commands and options. It also asks the cluster for \
                        names, such as those of runs, tasks and workflows.")]
pub(crate) struct CompletionArgs {
    /// Shell to generate the script for
    shell: clap_complete::Shell,
}

/// Prints a script that makes the shell call this program for completions.
///
/// # Errors
///
/// If stdout cannot be written.
pub(crate) fn completion(args: &CompletionArgs) -> anyhow::Result<Exit> {
    let shells = Shells::builtins();
    let name = args.shell.to_string();
    let shell = shells.completer(&name).context("unsupported shell")?;
    let mut script = Vec::new();
    shell.write_registration(ASKED, "quorate", "quorate", "quorate", &mut script)?;
    std::io::stdout().write_all(&script)?;
    Ok(Exit::Done)
}

/// Prints completions and exits if a shell requested them. Otherwise returns.
pub(crate) fn answer() {
    CompleteEnv::with_factory(|| with_names(usage::command())).var(ASKED).complete();
}

/// Attaches completers to the arguments that name a cluster resource.
fn with_names(command: clap::Command) -> clap::Command {
    let (is_retry, is_graph) = (command.get_name() == "retry", command.get_name() == "graph");
    let takes_bare_names = ["describe", "pause", "resume"].contains(&command.get_name());
    let command = command.mut_args(|arg| {
        let completer = match arg.get_id().as_str() {
            "task" => ArgValueCompleter::new(tasks),
            "from" | "only" if is_retry => ArgValueCompleter::new(tasks),
            "run" | "runs" => ArgValueCompleter::new(runs),
            "what" if takes_bare_names => ArgValueCompleter::new(things_and_names),
            "what" => ArgValueCompleter::new(things),
            "workflow" if is_graph => ArgValueCompleter::new(drawn),
            "workflow" | "workflows" => ArgValueCompleter::new(workflows_and_files),
            "namespace" | "owner" => ArgValueCompleter::new(namespaces),
            "worker" => ArgValueCompleter::new(workers),
            "schedule" => ArgValueCompleter::new(schedules),
            "cluster" | "context" => ArgValueCompleter::new(clusters),
            _ => return arg,
        };
        arg.add(completer)
    });
    command.mut_subcommands(with_names)
}

fn runs(typed: &OsStr) -> Vec<CompletionCandidate> {
    offer(typed, "", query_cluster(newest_runs))
}

fn tasks(typed: &OsStr) -> Vec<CompletionCandidate> {
    offer(typed, "", query_cluster(tasks_of_run))
}

/// Completes arguments that accept a run, a workflow or a worker.
fn things(typed: &OsStr) -> Vec<CompletionCandidate> {
    let kinds = [
        ("run/", query_cluster(newest_runs)),
        ("workflow/", query_cluster(names)),
        ("worker/", query_cluster(worker_names)),
    ];
    kinds.into_iter().flat_map(|(kind, names)| offer(typed, kind, names)).collect()
}

/// Like [`things`], and offers bare workflow names once the user has typed something.
fn things_and_names(typed: &OsStr) -> Vec<CompletionCandidate> {
    let mut found = things(typed);
    if !typed.is_empty() {
        found.extend(offer(typed, "", query_cluster(names)));
    }
    found
}

fn workflows_and_files(typed: &OsStr) -> Vec<CompletionCandidate> {
    let mut found = offer(typed, "", query_cluster(names));
    found.extend(clap_complete::engine::ValueCompleter::complete(&PathCompleter::file(), typed));
    found
}

/// Completes the argument of `graph`, which also accepts runs.
fn drawn(typed: &OsStr) -> Vec<CompletionCandidate> {
    let mut found = workflows_and_files(typed);
    found.extend(offer(typed, "run/", query_cluster(newest_runs)));
    found
}

fn workers(typed: &OsStr) -> Vec<CompletionCandidate> {
    offer(typed, "", query_cluster(worker_names))
}

fn namespaces(typed: &OsStr) -> Vec<CompletionCandidate> {
    offer(typed, "", query_cluster(namespace_names))
}

async fn namespace_names(client: Client) -> Result<Names, Error> {
    let all = client.namespaces().await?.into_iter();
    Ok(all.map(|one| (one.name.to_string(), one.description)).collect())
}

fn schedules(typed: &OsStr) -> Vec<CompletionCandidate> {
    offer(typed, "", query_cluster(timetable))
}

/// Completes context names.
fn clusters(typed: &OsStr) -> Vec<CompletionCandidate> {
    let contexts = Contexts::read().unwrap_or_default();
    offer(typed, "", contexts.names().map(|name| (name.clone(), String::new())).collect())
}

/// Candidates, each with a description.
type Names = Vec<(String, String)>;

async fn newest_runs(client: Client) -> Result<Names, Error> {
    let page = client.runs(&RunQuery { limit: RUNS, ..RunQuery::default() }).await?;
    let name = |run: quorate_wire::view::RunView| {
        (run.id.to_string(), format!("{} {}", run.workflow, run.state.text()))
    };
    Ok(page.items.into_iter().map(name).collect())
}

/// Lists the tasks of the run that is already on the command line.
async fn tasks_of_run(client: Client) -> Result<Names, Error> {
    let is_run = |word: &String| {
        let is_id = word.len() >= 4 && word.bytes().all(|c| c.is_ascii_hexdigit() || c == b'-');
        is_id || word == "@last" || word.starts_with("run/")
    };
    let Some(run) = std::env::args().find(is_run) else { return Ok(Names::new()) };
    let Ok(run) = connect::find_run(&client, &run).await else { return Ok(Names::new()) };
    let tasks = client.tasks(run).await?.into_iter();
    Ok(tasks.map(|task| (task.id.to_string(), task.state.to_string())).collect())
}

async fn names(client: Client) -> Result<Names, Error> {
    let page = client.workflows(None, quorate_wire::page::PAGE_LIMIT_MAX).await?;
    Ok(page
        .items
        .into_iter()
        .map(|one| (client.namespace().relative(&one.name).to_string(), one.description))
        .collect())
}

async fn worker_names(client: Client) -> Result<Names, Error> {
    let workers = client.workers().await?.into_iter();
    Ok(workers.map(|worker| (worker.name.to_string(), worker.id.to_string())).collect())
}

async fn timetable(client: Client) -> Result<Names, Error> {
    let schedules = client.schedules(None).await?.into_iter();
    Ok(schedules.map(|schedule| (schedule.id.to_string(), String::new())).collect())
}

/// Queries the cluster. Any failure yields no candidates.
fn query_cluster<F: Future<Output = Result<Names, Error>>>(question: fn(Client) -> F) -> Names {
    let answer = || {
        let token = std::env::var("QUORATE_TOKEN").ok().filter(|token| !token.is_empty());
        let global = Global { token, ..Global::default() };
        let client = connect::client_for(&global, connect::addresses(&global).ok()?).ok()?;
        let client =
            namespace::select(&global, client).ok()?.with_deadline(PATIENCE).with_stale(true);
        Builder::new_current_thread().enable_all().build().ok()?.block_on(question(client)).ok()
    };
    answer().unwrap_or_default()
}

fn offer(typed: &OsStr, kind: &str, names: Names) -> Vec<CompletionCandidate> {
    let typed = typed.to_string_lossy();
    let named = names.into_iter().map(|(name, about)| (format!("{kind}{name}"), about));
    named
        .filter(|(name, _)| name.starts_with(&*typed))
        .map(|(name, about)| {
            let about = about.lines().next().map(str::to_owned).filter(|line| !line.is_empty());
            CompletionCandidate::new(name).help(about.map(Into::into))
        })
        .collect()
}
