//! Artifacts: files that the tasks of a run produced.

use std::collections::BTreeSet;

use axum::http::HeaderValue;
use futures_util::{StreamExt as _, future, stream};
use quorate_model::{ArchivedRun, Attempt, DurationMs, Outcome, RunId, TaskId};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::view::ArtifactView;

use super::file::{Source, send};
use super::run;
use crate::backend::{READ_BYTES_MAX, ReadError, ReadFrom};
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::feed::Topic;
use crate::server::request::{Paging, Path, RequestContext};
use crate::server::response::{ApiResult, found};

/// Maximum concurrent size lookups. They may all go to one worker, which also has other work.
const SIZES_MAX: usize = 32;

pub(super) async fn list(Path(id): Path<RunId>, context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&[])?;
    let from = position.and_then(|position| Some(u64::from_be_bytes(position.try_into().ok()?)));
    let from = from.and_then(|from| usize::try_from(from).ok()).unwrap_or(0);
    let (index, run) =
        context.read(query, Topic::Run(id), || run::find_indexed(&context.app, id)).await?;
    let all = artifacts(&run, &context.app, None).await;
    let to = all.len().min(from.saturating_add(limit));
    let views = all.get(from..to).unwrap_or_default().iter().map(|file| async {
        let size = file.source(&run).size(&context.app).await.ok();
        file.view(&run, size)
    });
    let views = stream::iter(views.collect::<Vec<_>>()).buffered(SIZES_MAX);
    let items = views.filter_map(future::ready).collect().await;
    let end = (to < all.len()).then(|| (to as u64).to_be_bytes());
    let page = query.page::<ArtifactView>(items, end.as_ref().map(|end| &end[..]));
    let total = query.total(|| all.len())?;
    Ok(found(index, &Page { total, ..page }))
}

pub(super) async fn get(
    Path((id, path)): Path<(RunId, String)>,
    context: RequestContext,
) -> ApiResult {
    let query = context.query(&["task", "stale"])?;
    let task = query.one("task")?;
    context.refresh(query).await?;
    let run = run::find(&context.app, id)?;
    let name = |file: &Artifact| run.definition.tasks[file.position].id.as_str();
    let mut files = artifacts(&run, &context.app, Some(&path)).await;
    files.retain(|file| task.is_none_or(|task| name(file) == task));
    // If the matches of a pattern are gone, the file may have been one of them. Say why they are.
    let gone = files.iter().find(|file| file.is_gone).cloned();
    files.retain(|file| file.path == path);
    if let (true, Some(pattern)) = (files.is_empty(), gone) {
        pattern.source(&run).size(&context.app).await?;
    }
    match &files[..] {
        [file] => send(&context, file.source(&run), media(&path)).await,
        [] => Err(ApiError::new(Code::NoSuchFile, format!("run {id} has no artifact {path}"))),
        several => {
            let tasks: Vec<&str> = several.iter().map(name).collect();
            let detail =
                format!("tasks {} each produced {path}; choose one with ?task=", tasks.join(", "));
            Err(ApiError::new(Code::AmbiguousFile, detail).of_run(id))
        }
    }
}

/// An artifact of a task.
#[derive(Clone, Debug)]
struct Artifact {
    position: usize,
    attempt: Attempt,
    path: String,
    /// Whether the task succeeded, which guarantees that the file exists. A failed task may have
    /// produced only some of its artifacts.
    is_certain: bool,
    /// Whether this is a pattern whose matches have expired or are lost.
    is_gone: bool,
}

/// Lists all artifacts, or only those that may match `path`.
async fn artifacts(run: &ArchivedRun, app: &AppState, path: Option<&str>) -> Vec<Artifact> {
    let may_match =
        |file: &Artifact| file.is_pattern() || path.is_none_or(|path| file.path == path);
    let lookups = declared(run).into_iter().filter(may_match).map(|file| file.found(run, app));
    // Look up concurrently, because each missing file is searched for on every node in turn.
    let found = stream::iter(lookups.collect::<Vec<_>>()).buffered(SIZES_MAX);
    let mut files: Vec<Artifact> = found.collect::<Vec<_>>().await.concat();
    // A file that matches two patterns is listed once.
    let mut seen = BTreeSet::new();
    files.retain(|file| seen.insert((file.position, file.path.clone())));
    files
}

/// Lists the artifacts that the workflow declares. A task that was manually marked as succeeded has
/// none.
fn declared(run: &ArchivedRun) -> Vec<Artifact> {
    let tasks = run.run.tasks.iter().zip(&run.definition.tasks).enumerate();
    let ended = tasks.filter_map(|(position, (task, spec))| {
        let last = task.attempts.last()?;
        let is_certain = match last.outcome {
            Outcome::Succeeded { .. } => true,
            Outcome::Exited { .. } | Outcome::Signalled { .. } => false,
            Outcome::Broken { .. }
            | Outcome::Stopped
            | Outcome::Preempted
            | Outcome::Returned
            | Outcome::Lost => return None,
        };
        Some((position, last.attempt, is_certain, spec))
    });
    let files = ended.flat_map(|(position, attempt, is_certain, spec)| {
        let artifacts = move |path: &String| Artifact {
            position,
            attempt,
            path: path.clone(),
            is_certain,
            is_gone: false,
        };
        spec.artifacts.iter().map(artifacts)
    });
    files.collect()
}

impl Artifact {
    fn is_pattern(&self) -> bool {
        self.path.contains(['*', '?'])
    }

    /// Resolves a declared artifact to existing files. The matches of a pattern are in a list
    /// stored under the pattern's name. They are unknown while the worker is unreachable. Once
    /// they are gone, the pattern stands for them.
    async fn found(self, run: &ArchivedRun, app: &AppState) -> Vec<Self> {
        let source = self.source(run);
        if !self.is_pattern() {
            let is_there = self.is_certain || source.size(app).await.is_ok();
            return if is_there { vec![self] } else { Vec::new() };
        }
        let list = source.read(app, ReadFrom::Offset(0), READ_BYTES_MAX, DurationMs(0)).await;
        if self.is_certain && matches!(list, Err(ReadError::NotFound(_))) {
            return vec![Self { is_gone: true, ..self }];
        }
        let list = list.map(|chunk| chunk.bytes).unwrap_or_default();
        let paths = String::from_utf8_lossy(&list).into_owned();
        paths.lines().map(|path| Self { path: path.to_owned(), ..self }).collect()
    }

    fn source(&self, run: &ArchivedRun) -> Source {
        let task = TaskId::new(run.id, self.position);
        Source { task, attempt: self.attempt, artifact: Some(self.path.clone()) }
    }

    fn view(&self, run: &ArchivedRun, size: Option<u64>) -> Option<ArtifactView> {
        let task = run.definition.tasks.get(self.position)?.id.clone();
        Some(ArtifactView { path: self.path.clone(), task, attempt: self.attempt.0, size })
    }
}

/// Guesses the media type from the extension. Never returns a type that a browser would execute.
fn media(path: &str) -> HeaderValue {
    let ending = path.rsplit_once('.').map(|(_, ending)| ending);
    HeaderValue::from_static(match ending {
        Some("md") => "text/markdown; charset=utf-8",
        Some("csv") => "text/csv; charset=utf-8",
        Some("json") => "application/json",
        Some("txt" | "log" | "tsv" | "yaml" | "yml" | "html") => "text/plain; charset=utf-8",
        Some("png") => "image/png",
        Some("jpg" | "jpeg") => "image/jpeg",
        Some("pdf") => "application/pdf",
        Some(_) | None => "application/octet-stream",
    })
}
