//! Copies the artifacts that a task supplies as inputs from a node to this machine.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use futures_util::StreamExt as _;
use quorate_client::Client;
use quorate_model::workflow::Definition;
use quorate_model::{ManualAction, Name, RunId};
use quorate_runtime::output::saved::SavedFiles;
use quorate_wire::view::{ArtifactView, AttemptState, TaskState, TaskView};

use crate::render::output::size;

/// The most files and bytes that are kept of a task whose artifacts another task takes.
const TAKEN_MAX: (usize, u64) = (50_000, 10 << 30);

/// The same for any other task. Its artifacts only serve a task that is yet to be written.
const SPARE_MAX: (usize, u64) = (200, 64 << 20);

/// The artifacts of one attempt.
struct Group {
    run: RunId,
    /// Their folder among the inputs.
    folder: String,
    files: Vec<ArtifactView>,
    is_withheld: bool,
}

pub(super) struct Downloader<'a> {
    client: &'a Client,
    /// Through the API, a task can also read the files of tasks that failed or skipped themselves.
    has_api_access: bool,
    listings: BTreeMap<RunId, BTreeMap<Name, Vec<ArtifactView>>>,
}

impl<'a> Downloader<'a> {
    pub(super) fn new(client: &'a Client, definition: &Definition) -> Self {
        Self { client, has_api_access: definition.has_api_access(), listings: BTreeMap::new() }
    }

    /// Saves the artifacts of a task in a new folder in `store`.
    pub(super) async fn save(
        &mut self,
        (run, task): (RunId, &TaskView),
        store: &Path,
        is_taken: bool,
    ) -> anyhow::Result<Vec<SavedFiles>> {
        let groups = self.find(run, task).await?;
        let files = || groups.iter().flat_map(|group| &group.files);
        let (files_max, bytes_max) = if is_taken { TAKEN_MAX } else { SPARE_MAX };
        if files().count() > files_max || files().flat_map(|it| it.size).sum::<u64>() > bytes_max {
            bail!("they exceeded the limit of {files_max} files or {}", size(bytes_max));
        }
        let root = tempfile::Builder::new().prefix("files-").tempdir_in(store)?.keep();
        let mut saved = Vec::new();
        for (number, Group { run, folder, files, is_withheld }) in groups.into_iter().enumerate() {
            let (dir, mut sizes) = (root.join(number.to_string()), BTreeMap::new());
            for file in files {
                let path = &file.path;
                let is_inside = path.split('/').all(|name| !matches!(name, "" | "." | ".."));
                ensure!(is_inside, "the path {path:?} is invalid");
                let size = save_artifact(self.client, run, &file, &dir.join(path)).await;
                sizes.insert(path.clone(), size.with_context(|| format!("could not copy {path}"))?);
            }
            saved.push(SavedFiles { folder, dir, sizes, is_withheld });
        }
        Ok(saved)
    }

    /// Follows reruns, loops and sub-workflows, as a node does when it resolves `inputs`.
    async fn find(&mut self, run: RunId, task: &TaskView) -> anyhow::Result<Vec<Group>> {
        let (mut open, mut groups) = (vec![(run, task.clone(), String::new())], Vec::new());
        while let Some((mut run, mut task, folder)) = open.pop() {
            let has_succeeded = task.state == TaskState::Succeeded;
            if let Some(origin) = task.done_by {
                (run, task) = (origin, self.client.task(origin, task.id.as_str()).await?);
            }
            if let Some(child) = task.runs.last().filter(|child| child.state.is_some()) {
                let workflows = [self.client.run(run).await?, self.client.run(child.run).await?];
                let [own, called] = workflows.map(|run| run.workflow.namespace());
                let inner = self.client.tasks(child.run).await?.into_iter().filter_map(|inner| {
                    let id = inner.id.as_str();
                    // An item that is null looks like no item.
                    let is_item =
                        inner.item.is_some() || id == format!("{}.{}", task.id, inner.position);
                    let index = id.rsplit_once('.').filter(|_| is_item);
                    let folder = format!("{folder}{}/", index.map_or(id, |(_, index)| index));
                    let supplies = own == called && (has_succeeded || index.is_some());
                    supplies.then_some((child.run, inner, folder))
                });
                open.extend(inner);
            } else if has_succeeded || self.has_api_access {
                let is_withheld = !has_succeeded;
                ensure!(is_withheld || !was_marked(&task), "{} was marked as succeeded", task.id);
                let files = self.listing(run).await?.get(&task.id).cloned();
                groups.extend(files.map(|files| Group { run, folder, files, is_withheld }));
            }
        }
        Ok(groups)
    }

    async fn listing(&mut self, run: RunId) -> anyhow::Result<&BTreeMap<Name, Vec<ArtifactView>>> {
        if let Entry::Vacant(entry) = self.listings.entry(run) {
            let (files, by_task) =
                (self.client.artifacts(run).await?, entry.insert(BTreeMap::new()));
            for file in files {
                by_task.entry(file.task.clone()).or_default().push(file);
            }
        }
        Ok(&self.listings[&run])
    }
}

/// Whether a task that counts as succeeded did not do its work.
fn was_marked(task: &TaskView) -> bool {
    let is_decided = task.decision.as_ref().is_some_and(|it| it.verdict == ManualAction::Succeeded);
    (is_decided || task.state != TaskState::Succeeded)
        && !matches!(task.kind.as_str(), "approval" | "wait")
        && task.attempts.last().is_none_or(|last| last.state != AttemptState::Succeeded)
}

/// Writes an artifact to `path`, and returns its size.
pub async fn save_artifact(
    client: &Client,
    run: RunId,
    artifact: &ArtifactView,
    path: &Path,
) -> anyhow::Result<u64> {
    let bytes = client.artifact(run, &artifact.path, Some(artifact.task.as_str())).await?;
    fs::create_dir_all(path.parent().context("the artifact path has no parent directory")?)?;
    let (mut file, mut bytes) = (File::create(path)?, std::pin::pin!(bytes));
    while let Some(chunk) = bytes.next().await {
        file.write_all(&chunk?)?;
    }
    Ok(file.metadata()?.len())
}
