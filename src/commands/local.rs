//! `run`: runs a workflow file locally, on a temporary in-process node.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use futures_util::StreamExt as _;
use quorate_api::client::{Attribution, Client, RunQuery, Start, WorkflowRef};
use quorate_api::request::UpdateNamespaceRequest;
use quorate_api::view::{ArtifactView, RunState, RunView};
use quorate_cli::commands::airflow::run::LocalDags;
use quorate_cli::commands::runs::describe::plain;
use quorate_cli::commands::runs::local::{Launch, LocalRun, PartArgs, save_artifact};
use quorate_cli::commands::runs::logs;
use quorate_cli::commands::runs::submit::exit_as;
use quorate_cli::commands::workflows::settings::Declarations;
use quorate_cli::render::display::{self, Display};
use quorate_cli::render::output::{OutputArgs, print_list, print_one};
use quorate_cli::render::stdio::{eprint_line, eprint_note, stdout};
use quorate_cli::session::connect::now_ms;
use quorate_cli::session::destination::{Destination, TargetArgs};
use quorate_cli::session::exit::{Exit, ExitCodeOf};
use quorate_cli::session::follow::Follow;
use quorate_cli::session::options::{Global, key_value, user};
use quorate_cli::session::params::ParamArgs;
use quorate_cli::session::scratch::Scratch;
use quorate_cli::session::signals::Interrupts;
use quorate_cli::session::stranded::abandon_stuck_jobs;
use quorate_cli::session::{document, project};
use quorate_expression::secrets;
use quorate_model::workflow::{Action, Definition, ParamKind, TaskDefinition, Term};
use quorate_model::{Name, RunId};
use quorate_runtime::escape;
use serde_json::{Map, Value};

use crate::daemon::config::{Config, Overrides, Size};
use crate::daemon::{Server, ShutdownMode};

const LISTEN: &str = "127.0.0.1:0";

/// How many log lines to show for a failed task.
const LOG_LINES_SHOWN: u64 = 10;

/// Raises the limit on project files, for a project whose cluster allows more than the default.
const SIZE_VARIABLE: &str = "QUORATE_BUNDLE_MAX_SIZE";

/// Arguments of `quorate run`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RunArgs {
    /// Workflow file, or - for standard input
    file: String,
    #[command(flatten)]
    options: RunOptions,
}

/// The options of a local run.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RunOptions {
    #[command(flatten)]
    pub(super) params: ParamArgs,
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    part: PartArgs,
    /// Additional parameters, the same as -p
    #[arg(last = true, value_name = "NAME=VALUE", value_parser = key_value)]
    more_params: Vec<(String, String)>,
    /// Save the run's artifacts to this directory
    #[arg(long, value_name = "DIR")]
    artifacts: Option<PathBuf>,
    /// Source of the exit code when the run fails
    #[arg(long, value_name = "SOURCE", value_enum, default_value_t)]
    exit_code: ExitCodeOf,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs a workflow file and streams its task logs. The exit code reflects the run's result.
///
/// # Errors
///
/// Fails if the workflow is invalid or the node does not start.
pub(crate) async fn run(global: &Global, args: RunArgs) -> anyhow::Result<Exit> {
    let document = document::read(&args.file)?;
    let workflow = project::load(&document, project::Reach::Local)?;
    let (to, declared) = args.options.settings(global, document.dir())?;
    let job = Job { document, workflow, to, declared, dags: None };
    Box::pin(execute(global, args.options, job)).await
}

impl RunOptions {
    /// Returns the destination and the declared settings of the files in `dir`.
    pub(super) fn settings(
        &self,
        global: &Global,
        dir: &Path,
    ) -> anyhow::Result<(Destination, Declarations)> {
        // With an address, no context is read. Its namespace would be that of another cluster.
        let own = Global { address: vec![LISTEN.to_owned()], ..global.clone() };
        let to = Destination::of_dir(&own, &self.target, dir)?;
        let declared = Declarations::for_local_run(dir, &to)?;
        Ok((to, declared))
    }
}

/// A workflow to run locally.
pub(super) struct Job {
    pub(super) document: document::Document,
    pub(super) workflow: project::LocalWorkflow,
    pub(super) to: Destination,
    pub(super) declared: Declarations,
    /// Set for `quorate airflow run`.
    pub(super) dags: Option<LocalDags>,
}

/// Starts a temporary node, and runs the job on it.
pub(super) async fn execute(global: &Global, args: RunOptions, job: Job) -> anyhow::Result<Exit> {
    let Job { document, workflow, to, mut declared, mut dags } = job;
    let parsed = &workflow.parsed;
    let env = args.params.env()?;
    let params = args.params.read(&args.more_params, &parsed.definition)?;
    let (source, name) = (document.source.clone(), parsed.name.to_string());
    let logical_time = args.params.logical_time.clone();
    let mut start =
        Start { params, logical_time, ..Start::of(WorkflowRef::Inline { source, name }) };

    // Install the signal handler before creating anything that needs cleanup.
    let mut interrupts = Interrupts::new()?;
    quorate_runtime::logging::init("error");
    let scratch = Scratch::new("quorate-run-")?;
    let mut local = LocalRun::new(args.part.clone(), (&document, workflow), &to, scratch.path())?;
    if let Some(dags) = &mut dags {
        local.add_dags(std::mem::take(&mut dags.workflows));
    }
    start.vars = local.definitions().flat_map(|one| args.params.vars(&env, one)).collect();
    Box::pin(local.inherit(global, &mut start)).await?;
    let tasks = local.definitions().flat_map(|one| one.tasks.clone()).collect();
    let all = Definition { tasks, ..local.written().clone() };
    let mut config = config(&scratch.path().join("node"), &env)?;
    config.venvs = local.venvs();
    match &dags {
        Some(dags) => config.task_env.extend(dags.env.clone()),
        None => declared.override_connections(&all, &env),
    }
    if let Some(path) = document.python_path() {
        config.task_env.entry("PATH".to_owned()).or_insert(path);
    }
    let terminal = super::debugger::listen(scratch.path());
    config.task_env.extend(terminal.map(|path| (super::debugger::VARIABLE.to_owned(), path)));
    let server = Server::start(config).await?;
    let client = Client::new([server.url()])?;
    let outcome = Box::pin(async {
        if !to.namespace.is_default() {
            client.create_namespace(&to.namespace, &UpdateNamespaceRequest::default()).await?;
        }
        let client = client.with_namespace(to.namespace.clone());
        make_pools(&client, &all).await?;
        for definition in local.definitions() {
            make_channels(&client, definition).await?;
            set_secrets(&client, definition, &start.params, &declared, &env).await?;
        }
        declared.store_all(&client).await?;
        if let Some(dags) = &dags {
            Box::pin(dags.exports.store(&client)).await?;
        }
        let Launch { run, commands, artifacts } = tokio::select! {
            launch = Box::pin(local.plan(&client, &start, &declared, &env)) => launch?,
            () = interrupts.next() => return Ok(Exit::Interrupted),
        };
        Box::pin(server.launch(commands, artifacts)).await.map_err(anyhow::Error::msg)?;
        Box::pin(on_node(&client, run, &local, &args, dags.is_some(), &mut interrupts)).await
    });
    let outcome = outcome.await;
    // Shut down on errors too, so that no task is left running.
    server.shutdown(ShutdownMode::Leave).await;
    outcome
}

/// Sets each secret that the workflow references from the entry of the same name in `env` or,
/// failing that, in this process's environment.
async fn set_secrets(
    client: &Client,
    definition: &Definition,
    given: &Map<String, Value>,
    declared: &Declarations,
    env: &BTreeMap<String, String>,
) -> anyhow::Result<()> {
    let search = |term: &Term| match term {
        Term::Look { params, .. } => params.value().to_string(),
        Term::For(_) | Term::Until(_) | Term::Runs(_) => String::new(),
    };
    let of_task = |task: &TaskDefinition| {
        let params = match &task.action {
            Action::Work { params, .. } => params.value().to_string(),
            Action::Wait(wait) => wait.terms().map(search).collect(),
            Action::Noop | Action::Switch(_) | Action::Approval(_) | Action::Workflow(_) => {
                String::new()
            }
        };
        task.env.values().cloned().chain([params]).collect::<Vec<_>>()
    };
    let texts = definition.env.values().cloned().chain(definition.tasks.iter().flat_map(of_task));
    let texts = texts.chain(declared.environment_templates());
    let mut names: BTreeSet<String> =
        texts.flat_map(|text| secrets(&text).map(str::to_owned).collect::<Vec<_>>()).collect();
    let named = definition.params.iter().filter(|(_, param)| param.kind == ParamKind::Secret);
    names.extend(named.filter_map(|(name, param)| {
        let given = given.get(name.as_str()).cloned();
        given.or_else(|| Some(param.default.as_ref()?.value()))?.as_str().map(str::to_owned)
    }));
    names.extend(declared.connection_secrets());
    for name in names {
        if let Some(value) = env.get(&name).cloned().or_else(|| std::env::var(&name).ok()) {
            client.put_secret(&name, &value, None).await?;
        }
    }
    Ok(())
}

fn config(dir: &Path, env: &BTreeMap<String, String>) -> anyhow::Result<Config> {
    let size_max = std::env::var(SIZE_VARIABLE).ok().map(|size| size.parse::<Size>()).transpose();
    let isolation = std::env::var("QUORATE_ISOLATION").ok().map(|mode| mode.parse()).transpose();
    let settings = Overrides {
        isolation: isolation.map_err(|error| anyhow::anyhow!("QUORATE_ISOLATION: {error}"))?,
        bundle_max_size: size_max.map_err(|error| anyhow::anyhow!("{SIZE_VARIABLE}: {error}"))?,
        // The tasks are the user's own, whatever their namespace.
        trusted_namespaces: Some(vec!["*".to_owned()]),
        dev: Some(true),
        data: Some(dir.to_owned()),
        listen: Some(LISTEN.to_owned()),
        name: Some("local".to_owned()),
        // A task whose engine is missing fails with a reason, instead of waiting for a worker.
        kinds: Some(quorate_api::spec::job_kinds().into_iter().map(str::to_owned).collect()),
        ..Overrides::remote_from_env()?
    };
    // Ignore the rest of the environment, whose settings are meant for real servers.
    let mut config = settings.complete()?;
    config.is_local_run = true;
    // The node never returns, so its tasks must not outlive it.
    config.disconnect_grace = Some(std::time::Duration::ZERO);
    for (name, value) in env {
        if name.starts_with("LD_") || name.starts_with("QUORATE_") {
            eprint_note(format_args!("tasks do not get {name}; LD_* and QUORATE_* are reserved"));
        } else {
            config.task_env.insert(name.clone(), value.clone());
        }
    }
    Ok(config)
}

/// Creates the pools that tasks use, each sized to the largest single request. The real pool sizes
/// are unknown here, so this is the smallest size at which every task can run.
async fn make_pools(client: &Client, definition: &Definition) -> anyhow::Result<()> {
    let shares = definition.tasks.iter().filter_map(|task| task.demand.pool.as_ref());
    let mut pools: BTreeMap<&Name, u32> = BTreeMap::new();
    for share in shares {
        pools
            .entry(&share.name)
            .and_modify(|most| *most = share.slots.max(*most))
            .or_insert(share.slots);
    }
    for (name, slots) in pools {
        client.set_pool(name.as_str(), slots).await?;
    }
    Ok(())
}

/// Creates the workflow's channels with kind `log`, so that a local run notifies no one.
async fn make_channels(client: &Client, definition: &Definition) -> anyhow::Result<()> {
    let named = definition.alerts.iter().flatten().flat_map(|rule| &rule.to);
    for name in named.collect::<BTreeSet<_>>() {
        client.put_channel(name.as_str(), "log", &BTreeMap::new(), None, None).await?;
    }
    Ok(())
}

async fn on_node(
    client: &Client,
    id: RunId,
    local: &LocalRun,
    args: &RunOptions,
    is_dag: bool,
    interrupts: &mut Interrupts,
) -> anyhow::Result<Exit> {
    // With machine-readable output, keep task logs off stdout.
    let shows_logs = args.output.is_human_readable();
    let mut display = if shows_logs { Display::of_lines() } else { Display::new() };
    let mut follow = Follow::begin(client, id, &mut display).await?;
    let mut logs = std::pin::pin!(logs::follow_run(client, id));
    let mut abandoning = Box::pin(abandon_stuck_jobs(client));
    let (mut cancelled, mut is_reported) = (false, !shows_logs);
    while !(follow.has_ended() && is_reported) {
        tokio::select! {
            told = &mut logs, if !is_reported => is_reported = told.map(|_| true)?,
            step = follow.step(&mut display), if !follow.has_ended() => step?,
            never = &mut abandoning => match never {},
            () = interrupts.next() => {
                if cancelled {
                    return Ok(Exit::Interrupted);
                }
                display.note("cancelling; press Ctrl-C again to exit without waiting");
                let reason = "interrupted".to_owned();
                let words = Attribution { by: user(), reason };
                client.cancel(id, &words, None).await?;
                cancelled = true;
            }
        }
    }
    display.clear();
    let run = follow.run();
    eprint_line(display::summary(run));
    if !shows_logs {
        explain_failure(client, run).await?;
    }
    let finish = async {
        if let Err(error) = Box::pin(local.save(client, id)).await {
            eprint_note(format_args!("could not save the results for later runs: {error:#}"));
        }
        if cancelled { Ok(()) } else { await_detached(client, shows_logs, is_dag).await }
    };
    tokio::select! {
        finished = Box::pin(finish) => finished?,
        () = interrupts.next() => return Ok(Exit::Interrupted),
    }
    let mut artifacts = collect(client, run.id, local.written(), args.artifacts.as_deref()).await?;
    // The values that Python tasks pass to each other would crowd out the user's files.
    artifacts.retain(|artifact| !is_dag && !artifact.path.ends_with("_result/value.json"));
    print(args, run, &artifacts)?;
    exit_as(client, run, args.exit_code).await
}

/// Waits for the sub-workflows with `wait: false`, and for the runs that a DAG has triggered. They
/// would be killed with the node.
async fn await_detached(client: &Client, shows_logs: bool, is_dag: bool) -> anyhow::Result<()> {
    let states = vec![RunState::Queued, RunState::Running];
    let query = RunQuery { states, ..RunQuery::default() };
    let is_detached = |run: &RunView| run.parent.as_ref().map_or(is_dag, |parent| !parent.wait);
    while let Some(mut run) = client.runs(&query).await?.items.into_iter().find(is_detached) {
        eprint_line(format_args!("waiting for sub-workflow {}", run.workflow));
        while !run.state.is_final() {
            run = if shows_logs {
                logs::follow_run(client, run.id).await?
            } else {
                client.wait(run.id, Duration::from_secs(60)).await?
            };
        }
        eprint_line(display::summary(&run));
    }
    Ok(())
}

/// Prints the log tail of each failed task, because the logs are deleted with the temporary node.
async fn explain_failure(client: &Client, run: &RunView) -> anyhow::Result<()> {
    use quorate_api::client::LogQuery;
    for name in &run.failed_tasks {
        let task = client.task(run.id, name.as_str()).await?;
        let Some(latest) = task.attempts.last() else { continue };
        let query = LogQuery { tail: Some(LOG_LINES_SHOWN), ..LogQuery::default() };
        let lines = client.log(run.id, name.as_str(), latest.attempt, query);
        let mut lines = std::pin::pin!(lines);
        while let Some(line) = lines.next().await {
            eprint_line(format_args!("  {name} | {}", line?.line));
        }
    }
    Ok(())
}

fn print(args: &RunOptions, run: &RunView, artifacts: &[ArtifactView]) -> std::io::Result<()> {
    let mut out = stdout();
    if args.output.is_machine_readable() {
        print_one(&mut out, &args.output, run, now_ms())?;
        return out.flush();
    }
    for (name, value) in run.outputs.iter().filter_map(Value::as_object).flatten() {
        let line = format!("{name}={}", plain(value));
        // A script that reads the outputs needs their line breaks.
        let is_shown = std::io::IsTerminal::is_terminal(&std::io::stdout());
        writeln!(out, "{}", if is_shown { escape::line(&line) } else { line.as_str().into() })?;
    }
    if !artifacts.is_empty() && !args.output.quiet {
        print_list(&mut out, &args.output, artifacts, &artifacts, now_ms())?;
    }
    out.flush()
}

/// Lists the artifacts of a run and of its `for_each` items, and saves them if there is a `dir`.
async fn collect(
    client: &Client,
    run: RunId,
    definition: &Definition,
    dir: Option<&Path>,
) -> anyhow::Result<Vec<ArtifactView>> {
    let mut runs = vec![(run, None)];
    for task in definition.tasks.iter().filter(|task| !task.artifacts.is_empty()) {
        if task.for_each.is_some() {
            let children = client.task(run, task.id.as_str()).await?.runs;
            runs.extend(children.last().map(|child| (child.run, Some(task.id.as_str()))));
        }
    }
    let mut all = Vec::new();
    for (run, parent) in runs {
        for artifact in client.artifacts(run).await? {
            // One directory per task, since two tasks may use the same artifact name.
            let task = artifact.task.as_str();
            let folder = match parent.zip(task.rsplit_once('.')) {
                Some((parent, (_, index))) => Path::new(parent).join(index),
                None => task.into(),
            };
            if let Some(path) = dir.map(|dir| dir.join(folder).join(&artifact.path)) {
                let saved = save_artifact(client, run, &artifact, &path).await;
                saved.with_context(|| format!("could not save {}", path.display()))?;
            }
            all.push(artifact);
        }
    }
    if let Some(dir) = dir.filter(|_| all.is_empty()) {
        eprint_note(format_args!("the run has no artifacts to save in {}", dir.display()));
    }
    Ok(all)
}
