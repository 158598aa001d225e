//! `artifacts`: lists and downloads the files that the tasks of a run produced.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::{self, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, bail};
use futures_util::StreamExt as _;
use quorate_client::Client;
use quorate_model::RunId;
use quorate_runtime::escape;
use quorate_spec::Warning;
use quorate_wire::page::Page;
use quorate_wire::view::{ArtifactView, TaskView};
use serde::Serialize;

use crate::render::output::{OutputArgs, print_list};
use crate::render::stdio::{data_stdout, eprint_note, eprint_warning, stdout};
use crate::session::connect::{self, now_ms};
use crate::session::exit::{Exit, Failure, report};
use crate::session::options::Global;
use crate::session::signals::Interrupts;
use crate::session::transfer;

/// Subcommands of `quorate artifacts`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum ArtifactsVerb {
    /// List the artifacts of a run
    Ls(LsArgs),
    /// Download artifacts of a run
    Get(GetArgs),
}

/// Arguments of `quorate artifacts ls`.
#[derive(Clone, Debug, clap::Args)]
pub struct LsArgs {
    /// Run ID, a unique part of one, or @last
    #[arg(default_value = "@last")]
    run: String,
    /// List only the artifacts of this task
    #[arg(long)]
    task: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate artifacts get`.
#[derive(Clone, Debug, clap::Args)]
pub struct GetArgs {
    /// Run ID, a unique part of one, or @last
    run: String,
    /// Artifacts or folders of artifacts; without PATH and --task, all are saved as TASK/PATH
    #[arg(value_name = "PATH")]
    paths: Vec<String>,
    /// Download only artifacts of this task
    #[arg(long)]
    task: Option<String>,
    /// Directory to save the files in
    #[arg(long, value_name = "DIR", default_value = ".")]
    to: PathBuf,
    /// Overwrite existing files
    #[arg(long)]
    force: bool,
    /// Write one artifact to standard output instead of a file
    #[arg(long, conflicts_with_all = ["to", "force"])]
    stdout: bool,
}

/// Runs an `artifacts` subcommand.
///
/// # Errors
///
/// If the run, task or artifact does not exist, a download fails, or a target file exists.
pub(crate) async fn artifacts(global: &Global, verb: ArtifactsVerb) -> anyhow::Result<Exit> {
    let client = connect::client(global).await?;
    match verb {
        ArtifactsVerb::Ls(args) => {
            let run = connect::find_run(&client, &args.run).await?;
            let page = Page::whole(list(&client, run, args.task.as_deref()).await?);
            let rows: Vec<_> = page.items.iter().map(|it| it.view.clone()).collect();
            let mut out = stdout();
            print_list(&mut out, &args.output, &rows, &page, now_ms())?;
            out.flush()?;
            Ok(Exit::Done)
        }
        ArtifactsVerb::Get(args) => {
            let mut interrupts = Interrupts::new()?;
            // Dropping the download removes its partial file.
            tokio::select! {
                result = get(&client, &args) => result,
                () = interrupts.next() => Ok(Exit::Interrupted),
            }
        }
    }
}

/// An artifact, with the run that stores it.
#[derive(Debug, Serialize)]
struct Artifact {
    #[serde(flatten)]
    view: ArtifactView,
    run: RunId,
    #[serde(skip)]
    is_of_item: bool,
}

/// Lists the artifacts of a run, or of one of its tasks or loop items. A reused task has them in
/// the run that executed it, and a loop in its last child run.
async fn list(client: &Client, run: RunId, task: Option<&str>) -> anyhow::Result<Vec<Artifact>> {
    let item = task.and_then(|task| task.rsplit_once('.')).filter(|it| it.1.parse::<u32>().is_ok());
    let mut tasks = client.tasks(run).await?;
    let is_known = |id: &str| tasks.iter().any(|view| view.id.as_str() == id);
    let item = item.filter(|_| !task.is_some_and(is_known));
    if let Some(task) = task {
        tasks.retain(|view| view.id.as_str() == item.map_or(task, |(of, _)| of));
        if tasks.is_empty() {
            let failure = Failure::new(Exit::NotFound, format!("run {run} has no task {task}"));
            return Err(failure
                .hint(format!("list its tasks with `quorate ls tasks {run}`"))
                .into());
        }
    }
    let mut has_sub_workflows = false;
    let (mut artifacts, mut open) = (Vec::new(), VecDeque::from([(run, tasks, false)]));
    while let Some((run, tasks, is_of_item)) = open.pop_front() {
        let ids: BTreeSet<_> = tasks.iter().map(|view| &view.id).collect();
        let own = client.artifacts(run).await?.into_iter().filter(|it| ids.contains(&it.task));
        artifacts.extend(own.map(|view| Artifact { view, run, is_of_item }));
        let mut reused = BTreeMap::<RunId, BTreeSet<_>>::new();
        for view in &tasks {
            if let Some(earlier) = view.done_by.filter(|earlier| *earlier != run) {
                reused.entry(earlier).or_default().insert(&view.id);
            } else if let Some(child) = view.runs.last() {
                let items = tasks_if_kept(client, child.run).await?;
                let is_loop = items.is_empty() || items.iter().any(|task| task.item.is_some());
                has_sub_workflows |= !is_loop;
                open.extend(is_loop.then_some((child.run, items, true)));
            }
        }
        for (earlier, ids) in reused {
            let mut tasks = tasks_if_kept(client, earlier).await?;
            tasks.retain(|view| ids.contains(&view.id));
            open.push_back((earlier, tasks, is_of_item));
        }
        open.retain(|(_, tasks, _)| !tasks.is_empty());
    }
    if has_sub_workflows {
        eprint_note(format_args!(
            "sub-workflows keep their artifacts in child runs; list those with `quorate ls \
                 --of {run}`"
        ));
    }
    artifacts.retain(|it| item.is_none() || Some(it.view.task.as_str()) == task);
    if let Some(cause) = artifacts.iter().find_map(|it| it.view.unavailable.as_ref()) {
        eprint_warning(
            Warning::UnlistedArtifacts,
            format_args!("the list is incomplete: {}", escape::line(cause)),
        );
    } else if artifacts.iter().any(|artifact| artifact.view.size.is_none()) {
        eprint_note(
            "artifacts without a size have expired (see `quorate retention`), or the worker \
             that has them is unreachable",
        );
    }
    Ok(artifacts)
}

async fn tasks_if_kept(client: &Client, run: RunId) -> anyhow::Result<Vec<TaskView>> {
    match client.tasks(run).await {
        Err(error) if error.status() == Some(404) => {
            eprint_note(format_args!("some artifacts were deleted with run {run}"));
            Ok(Vec::new())
        }
        tasks => Ok(tasks?),
    }
}

async fn get(client: &Client, args: &GetArgs) -> anyhow::Result<Exit> {
    let run = connect::find_run(client, &args.run).await?;
    let all = list(client, run, args.task.as_deref()).await?;
    let selected = select(&all, &args.paths, run)?;
    if args.stdout {
        let [artifact] = selected[..] else {
            let message = format!("--stdout takes one artifact, but {} match", selected.len());
            return Err(Failure::new(Exit::Usage, message).hint("give a PATH and --task").into());
        };
        // Not `stdout()`, which strips escape sequences and would corrupt binary files.
        let mut out = data_stdout();
        download(client, artifact, &mut out).await?;
        out.flush()?;
        return Ok(Exit::Done);
    }
    let is_by_task = args.paths.is_empty() && args.task.is_none();
    // Check every target first, so that a refusal leaves nothing half downloaded.
    let mut targets = BTreeMap::new();
    for artifact in selected {
        let ArtifactView { task, path, .. } = &artifact.view;
        // The items of a loop produce the same paths.
        let is_one_of_many = artifact.is_of_item && args.task.as_deref() != Some(task.as_str());
        let folder = if is_by_task || is_one_of_many { task.as_str() } else { "" };
        let target = target(&args.to, &Path::new(folder).join(path), args.force)?;
        if let Some(other) = targets.insert(target, artifact) {
            let first = &other.view.task;
            let message = format!("tasks {first} and {task} both produced {path}");
            let hint = "choose one with --task, or omit PATH to get one folder per task";
            return Err(Failure::new(Exit::Usage, message).hint(hint).into());
        }
    }
    let (mut out, mut exit) = (stdout(), Exit::Done);
    for (target, artifact) in targets {
        let saved = save(client, artifact, &target, args.force).await;
        let saved = saved.with_context(|| format!("could not save {}", target.display()));
        // An artifact with a secret must not keep a viewer from the others.
        if let Err(error) = &saved
            && error
                .downcast_ref::<quorate_client::Error>()
                .is_some_and(|it| it.status() == Some(403))
        {
            exit = report(error);
            continue;
        }
        saved?;
        writeln!(out, "{}", escape::line(&target.to_string_lossy()))?;
        out.flush()?;
    }
    Ok(exit)
}

/// Returns the artifacts at or below `paths`, or all of them if there are no paths.
fn select<'a>(
    all: &'a [Artifact],
    paths: &[String],
    run: RunId,
) -> Result<Vec<&'a Artifact>, Failure> {
    let is_below = |artifact: &Artifact, path: &str| {
        Path::new(&artifact.view.path).starts_with(path.trim_start_matches("./"))
    };
    let missing = paths.iter().find(|path| !all.iter().any(|one| is_below(one, path)));
    // An entry that cannot be read may hold any path.
    if missing.is_some() && all.iter().any(|one| one.view.unavailable.is_some()) {
        let failure =
            Failure::new(Exit::Error, format!("cannot read the artifacts of run {run} now"));
        return Err(failure.hint("try again when `quorate cluster health` passes"));
    }
    if let Some(path) = missing {
        let failure = Failure::new(Exit::NotFound, format!("run {run} has no artifact {path}"));
        return Err(failure.hint(format!("list them with `quorate artifacts ls {run}`")));
    }
    if all.is_empty() {
        let failure = Failure::new(Exit::NotFound, format!("found no artifacts in run {run}"));
        return Err(failure.hint("a finished task has the files that its `artifacts` key lists"));
    }
    let is_selected = |artifact: &&Artifact| {
        paths.is_empty() || paths.iter().any(|path| is_below(artifact, path))
    };
    Ok(all.iter().filter(is_selected).collect())
}

/// Returns `folder/relative` if it is safe to write. The path comes from the server, so it must
/// not lead out of `folder`, either by itself or through a link.
fn target(folder: &Path, relative: &Path, force: bool) -> anyhow::Result<PathBuf> {
    let mut path = folder.to_owned();
    for component in relative.components().filter(|&part| part != Component::CurDir) {
        let Component::Normal(name) = component else {
            bail!("refusing to save {}, which is outside the target folder", relative.display());
        };
        path.push(name);
        if path.is_symlink() {
            let message = format!("refusing to write through the link {}", path.display());
            let hint = "remove the link, or choose another folder with --to";
            return Err(Failure::new(Exit::Conflict, message).hint(hint).into());
        }
    }
    if !force && path.exists() {
        let failure = Failure::new(Exit::Conflict, format!("{} already exists", path.display()));
        let hint = "pass --force to overwrite it, or choose another folder with --to";
        return Err(failure.hint(hint).into());
    }
    Ok(path)
}

/// Downloads to a temporary file and then renames it, so that `target` is never partial.
async fn save(
    client: &Client,
    artifact: &Artifact,
    target: &Path,
    force: bool,
) -> anyhow::Result<()> {
    let parent = target.parent().context("the path has no parent directory")?;
    fs::create_dir_all(parent)?;
    let mut file = tempfile::Builder::new()
        .prefix(".quorate-")
        .permissions(Permissions::from_mode(0o666))
        .tempfile_in(parent)?;
    download(client, artifact, &mut file).await?;
    let renamed = if force { file.persist(target) } else { file.persist_noclobber(target) };
    renamed.map_err(|failed| failed.error)?;
    Ok(())
}

async fn download(
    client: &Client,
    Artifact { view: artifact, run, .. }: &Artifact,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let chunks = client.artifact(*run, &artifact.path, Some(artifact.task.as_str())).await?;
    let mut chunks = std::pin::pin!(chunks);
    let bar = transfer::bar(&artifact.path, artifact.size.unwrap_or(0));
    let mut received = 0;
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk?;
        out.write_all(&chunk)?;
        received += chunk.len() as u64;
        bar.set_position(received);
    }
    if let Some(size) = artifact.size.filter(|&size| size != received) {
        bail!("received {received} of {size} bytes of {}; try again", artifact.path);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_never_leaves_the_folder() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        std::os::unix::fs::symlink("elsewhere", folder.join("link")).unwrap();
        for path in ["../up", "a/../../up", "/absolute", "link", "link/below"] {
            assert!(target(folder, Path::new(path), true).is_err(), "{path}");
        }
        assert_eq!(target(folder, Path::new("./a/b"), false).unwrap(), folder.join("a/b"));
    }
}
