//! `airflow apply`: stores the DAGs of a folder. A refusal stops it before the first change.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context as _;
use quorate_client::Client;
use quorate_model::Name;
use quorate_spec::Warning;
use quorate_wire::view::EnvironmentDefinition;

use super::folder::{Folder, FolderArgs, Request, WorkerArgs};
use super::settings::SecretArgs;
use crate::commands::workflows::apply::{Deployment, Options, deploy_all, undefined};
use crate::commands::workflows::notices::shared_with;
use crate::commands::workflows::settings::Declarations;
use crate::render::output::OutputArgs;
use crate::render::stdio::eprint_note;
use crate::session::accepted::refuse;
use crate::session::confirm::confirm;
use crate::session::destination::{self, Destination, Part, TargetArgs};
use crate::session::discovery::Found;
use crate::session::exit::{Exit, Failure};
use crate::session::git::Commits;
use crate::session::options::Global;
use crate::session::project::LocalWorkflow;
use crate::session::provenance::Source;

/// The label that the parser gives to each workflow.
const LABEL: (&str, &str) = ("airflow", "dag");

/// The pool of the tasks that name none, if it exists.
const DEFAULT_POOL: &str = "default_pool";

/// Arguments of `quorate airflow apply`.
#[derive(Debug, clap::Args)]
pub struct ApplyArgs {
    #[command(flatten)]
    folder: FolderArgs,
    /// Store only this DAG, and ignore the problems of others (repeatable)
    #[arg(long = "dag", value_name = "DAG_ID")]
    dags: Vec<String>,
    #[command(flatten)]
    workers: WorkerArgs,
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    exports: SecretArgs,
    /// Store the DAGs that are accepted, and list the others
    #[arg(long, conflicts_with = "prune")]
    skip_refused: bool,
    /// Delete every DAG in the namespace that this folder does not define; other workflows stay
    #[arg(long, conflicts_with = "dags")]
    prune: bool,
    /// Show what would change, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Stores the settings of the folder's project file, and then the DAGs.
///
/// # Errors
///
/// Fails if a DAG is refused, a pool is missing, or the cluster rejects a workflow.
pub async fn apply(global: &Global, args: ApplyArgs) -> anyhow::Result<Exit> {
    let (dir, projects) = (args.folder.dir()?, args.folder.projects()?);
    let to = Destination::of_dir(global, &args.target, dir)?;
    let (declared, client) = (Declarations::load_for(&projects, &to)?, to.client(global).await?);
    let mut stored = super::settings::snapshot(&client).await?;
    if declared.has("pool", &DEFAULT_POOL.parse()?) {
        stored["pools"][DEFAULT_POOL] = serde_json::Value::Null;
    }
    let known = stored["workflows"].clone();
    let mut folder = args.folder.parse(&Request {
        command: "apply",
        env: environment(Some(&client), &args.workers, &declared).await?,
        workers: args.workers.clone(),
        settings: vec![stored],
        declared: declared.variables(),
        exports: Some(args.exports.read(&args.folder.python())?.snapshot()),
        omits_links: false,
        omits_outlets: false,
    })?;
    folder.choose(&args.dags, dir)?;
    folder.report(dir);
    check_refusals(&folder, args.skip_refused)?;
    check_left_out(&folder, |id| known.get(id).is_some())?;
    let (documents, mut workflows): (Vec<_>, Vec<_>) =
        folder.dags.into_iter().filter_map(|dag| dag.accepted).unzip();
    workflows.iter_mut().for_each(|it| destination::place(&mut it.parsed, &to.namespace));
    let bundle = workflows.iter().find_map(|it| it.files.as_deref());
    bundle.map_or(Ok(()), |files| args.exports.check_unshipped(files))?;
    check_pools(&client, &workflows, &declared).await?;
    let selector = selector()?;
    let replaced = namesakes(&client, &workflows, &selector).await?.join(", ");
    if !replaced.is_empty() {
        eprint_note(format_args!("DAGs replace these workflows, which are not DAGs: {replaced}"));
        if !args.dry_run {
            confirm(global, "Replace them?")?;
        }
    }
    if args.workers.environment.is_none() {
        check_environment(&client, &workflows, &selector).await?;
    }
    let commits = {
        let (mut commits, both) = (Commits::default(), documents.iter().zip(&workflows));
        both.map(|(document, it)| commits.of(Path::new(&document.file), it.files.as_deref()))
            .collect()
    };
    // One file may generate any DAGs, so a DAG is not known by its file.
    let project = documents.first().and_then(|it| Source::of_dir(it.dir()).project);
    workflows.iter_mut().for_each(|it| it.source.project.clone_from(&project));
    let part = Part { to, projects, workflows: documents };
    let all = vec![Deployment::new(part, declared, workflows, commits)];
    let options = Options {
        prune: args.prune,
        selector,
        keep_results: false,
        dry_run: args.dry_run,
        output: args.output,
    };
    Box::pin(deploy_all(global, &options, all, &Found::default())).await
}

/// Returns the label that selects the DAGs among the workflows.
pub(super) fn selector() -> anyhow::Result<Vec<(Name, String)>> {
    Ok(vec![(LABEL.0.parse()?, LABEL.1.to_owned())])
}

/// Fails if a DAG needs one which is left out, unless an earlier version of that one is stored.
fn check_left_out(folder: &Folder, is_stored: impl Fn(&str) -> bool) -> Result<(), Failure> {
    let (refused, mut lines) = (folder.refused(), Vec::new());
    for dag in folder.dags.iter().filter(|it| it.accepted.is_some()) {
        let others = dag.uses.iter().filter(|it| refused.contains(*it) && !is_stored(it));
        lines.extend(others.map(|it| format!("{} waits for {it} or starts it", dag.id)));
    }
    if lines.is_empty() {
        return Ok(());
    }
    let advice = "keep these DAGs in Airflow until those that are left out are accepted";
    refuse(Warning::AirflowLeftOutUpstream, format_args!("{}; {advice}", lines.join("; ")))
}

/// Fails if a DAG is refused, unless the user asked for the others.
fn check_refusals(folder: &Folder, may_skip: bool) -> Result<(), Failure> {
    if !folder.is_refused() {
        return Ok(());
    }
    let has_others = folder.dags.iter().any(|it| it.accepted.is_some());
    if may_skip && has_others {
        let refused = Vec::from_iter(folder.refused()).join(", ");
        eprint_note(format_args!("left out, because of the errors above: {refused}"));
        return Ok(());
    }
    let hint = if has_others {
        "fix them, list their files in .airflowignore, or store the other DAGs with --skip-refused"
    } else {
        "fix them, or list their files in .airflowignore"
    };
    Err(Failure::new(Exit::Error, "nothing was applied, because of the errors above").hint(hint))
}

/// Returns the variables of `--environment`. Without a client, only a declared one is known.
pub(super) async fn environment(
    client: Option<&Client>,
    workers: &WorkerArgs,
    declared: &Declarations,
) -> anyhow::Result<BTreeMap<String, String>> {
    let Some(name) = &workers.environment else { return Ok(BTreeMap::new()) };
    let mut own = BTreeMap::new();
    declared.overlay(&mut own, &mut BTreeMap::new());
    if let Some(found) = own.remove(name) {
        return Ok(found.env);
    }
    let client = client.with_context(|| format!("pass --cluster to read environment {name}"))?;
    let found = client.setting::<EnvironmentDefinition>(name.as_str()).await;
    Ok(found.with_context(|| format!("could not read environment {name}"))?.content.env)
}

/// Fails with all missing pools, because their tasks could never start.
async fn check_pools(
    client: &Client,
    workflows: &[LocalWorkflow],
    declared: &Declarations,
) -> anyhow::Result<()> {
    let mut missing = BTreeMap::new();
    for LocalWorkflow { parsed, .. } in workflows {
        let pools = parsed.definition.tasks.iter().filter_map(|task| task.demand.pool.as_ref());
        missing.extend(pools.map(|pool| (pool.name.local(), parsed.name.local_str())));
    }
    missing.retain(|name, _| !declared.has("pool", name));
    if !missing.is_empty() {
        let (own, shared) = (client.pools().await?, shared_with(client, "pool").await?);
        for name in own.iter().map(|pool| &pool.name).chain(&shared) {
            missing.remove(&name.local());
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    let mut message = "nothing was applied, because the DAGs need these pools:".to_owned();
    for (name, dag) in missing {
        let name = client.namespace().resolve(&name);
        message += &format!("\n  quorate pool set {name} SLOTS    # for {dag}");
    }
    let hint = "create them, or copy them with `quorate airflow import --pools FILE`";
    Err(Failure::new(Exit::Error, message).hint(hint).into())
}

/// Lists the stored workflows that have the name of a DAG, but not its label.
async fn namesakes(
    client: &Client,
    workflows: &[LocalWorkflow],
    selector: &[(Name, String)],
) -> anyhow::Result<Vec<String>> {
    let (mut all, dags) =
        (undefined(client, &[], &[]).await?, undefined(client, &[], selector).await?);
    all.retain(|name| {
        workflows.iter().any(|it| it.parsed.name.as_str() == name) && !dags.contains(name)
    });
    Ok(all)
}

/// Fails if the DAGs were last applied with `--environment`. All DAGs of an apply get the same one.
async fn check_environment(
    client: &Client,
    workflows: &[LocalWorkflow],
    selector: &[(Name, String)],
) -> anyhow::Result<()> {
    let stored = undefined(client, &[], selector).await?;
    let is_applied = |name: &&String| workflows.iter().any(|it| it.parsed.name.as_str() == *name);
    let Some(name) = stored.iter().find(is_applied) else { return Ok(()) };
    if let Some(environment) = client.workflow(name).await?.environment {
        refuse(
            Warning::AirflowLostEnvironment,
            format_args!(
                "the tasks would lose the variables of environment {environment}, which {name} had; to \
                 keep them, pass --environment {environment}"
            ),
        )?;
    }
    Ok(())
}
