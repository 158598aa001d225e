//! Artifacts: files that the tasks of a run produced.

use std::collections::BTreeSet;
use std::ops::Range;

use axum::http::{HeaderValue, StatusCode};
use axum::response::IntoResponse as _;
use futures_util::{StreamExt as _, future, stream};
use quorate_model::{ArchivedRun, Attempt, DurationMs, Outcome, Role, RunId, TaskId};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::previews::{CONFIDENTIAL, FOLDER};
use quorate_wire::view::ArtifactView;

use crate::artifact_list::{self, Stored, has_wildcard};
use crate::backend::{READ_BYTES_MAX, ReadError, ReadFrom};
use crate::resource::file::{Source, send};
use crate::resource::run;
use crate::server::context::AppState;
use crate::server::error::{ApiError, bad_query};
use crate::server::feed::Topic;
use crate::server::request::{Paging, Path, RequestContext};
use crate::server::response::{ApiResult, found};

/// Maximum concurrent size lookups. They may all go to one worker, which also has other work.
const SIZES_MAX: usize = 32;

pub(super) async fn list(Path(id): Path<RunId>, context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&["task"])?;
    let Cursor { first, skipped } = position.and_then(|it| Cursor::decode(&it)).unwrap_or_default();
    let (index, run) =
        context.read(query, Topic::Run(id), || run::find_indexed(&context.app, id)).await?;
    let (start, count) =
        if query.flag("count")? { (0, usize::MAX) } else { (first, skipped + limit + 1) };
    let tasks = positions(&run, query.one("task")?);
    let entries = declared(&run, start.max(tasks.start)..tasks.end);
    let all = resolve(&run, &context.app, entries, count).await;
    let before = |task| all.partition_point(|file| file.position < task);
    let from = before(first) + skipped;
    let to = all.len().min(from.saturating_add(limit));
    let views = all.get(from..to).unwrap_or_default().iter().map(|file| async {
        let size = match file.size {
            None if !file.is_gone => file.source(&run).size(&context.app).await.ok(),
            known => known,
        };
        file.view(&run, size)
    });
    let views = stream::iter(views.collect::<Vec<_>>()).buffered(SIZES_MAX);
    let items = views.filter_map(future::ready).collect().await;
    let next = all.get(to).map(|file| file.position);
    let end = next.map(|first| Cursor { first, skipped: to - before(first) }.encode());
    let page = query.page::<ArtifactView>(items, end.as_ref().map(|end| &end[..]));
    let total = query.total(|| all.len())?;
    Ok(found(index, &Page { total, ..page }))
}

pub(super) async fn get(
    Path((id, path)): Path<(RunId, String)>,
    context: RequestContext,
) -> ApiResult {
    let query = context.query(&["task", "stale", "resolve"])?;
    let task = query.one("task")?;
    context.refresh(query).await?;
    let run = run::find(&context.app, id)?;
    if query.flag("resolve")? {
        let task = task.ok_or_else(|| bad_query("resolve", "needs the parameter task"))?;
        return get_resolved(&context, &run, task, &path).await;
    }
    let name = |file: &Artifact| run.definition.tasks[file.position].id.as_str();
    let mut entries = declared(&run, positions(&run, task));
    if let Some(entry) = entries.first().filter(|_| task.is_some())
        && std::path::Path::new(&path).starts_with(FOLDER)
    {
        let source = Source { artifact: Some(path.clone()), ..entry.source(&run) };
        return send_checked(&context, &run, source, &path).await;
    }
    entries.retain(|entry| entry.may_cover(&path));
    let mut files = resolve(&run, &context.app, entries, usize::MAX).await;
    // If the files of an entry are gone, the file may have been one of them. Say why they are.
    let gone = files.iter().find(|file| file.is_gone).cloned();
    let outage = files.iter().find_map(|file| file.unavailable.clone());
    files.retain(|file| file.path == path);
    if let Some(cause) = outage.filter(|_| files.iter().all(|file| file.is_gone)) {
        return Err(ReadError::Unavailable(cause).into());
    }
    if let (true, Some(pattern)) = (files.is_empty(), gone) {
        pattern.source(&run).size(&context.app).await?;
    }
    match &files[..] {
        [file] => send_checked(&context, &run, file.source(&run), &path).await,
        [] => Err(ApiError::new(Code::NoSuchFile, format!("run {id} has no artifact {path}"))),
        several => {
            let tasks: Vec<&str> = several.iter().map(name).collect();
            let detail =
                format!("tasks {} each produced {path}; choose one with ?task=", tasks.join(", "));
            Err(ApiError::new(Code::AmbiguousFile, detail).of_run(id))
        }
    }
}

/// Returns the position of a task, or all positions if none is named.
fn positions(run: &ArchivedRun, task: Option<&str>) -> Range<usize> {
    task.map_or(0..usize::MAX, |task| run.definition.position(task).map_or(0..0, |at| at..at + 1))
}

/// Sends the artifact behind the result of a task, or of an item such as `load[3]`.
async fn get_resolved(
    context: &RequestContext,
    run: &ArchivedRun,
    task: &str,
    path: &str,
) -> ApiResult {
    let item = task.strip_suffix(']').and_then(|text| text.rsplit_once('['));
    let item = item.and_then(|(id, index)| Some((id, Some(index.parse::<u32>().ok()?))));
    let (id, item) = item.unwrap_or((task, None));
    let position = run.definition.position(id).ok_or_else(|| {
        ApiError::new(Code::NoSuchTask, format!("run {} has no task {id}", run.id)).of_run(run.id)
    })?;
    let found = context.app.backend.locate_artifact(TaskId::new(run.id, position), item, path);
    let Some((task, attempt)) = found.await? else {
        return Ok(StatusCode::NO_CONTENT.into_response());
    };
    send_checked(context, run, Source { task, attempt, artifact: Some(path.to_owned()) }, path)
        .await
}

/// Sends an artifact. One that contains a secret of its task is only for authors and their tasks.
async fn send_checked(
    context: &RequestContext,
    run: &ArchivedRun,
    source: Source,
    path: &str,
) -> ApiResult {
    let RequestContext { app, caller, .. } = context;
    let role = caller.role_in(run.run.workflow.namespace_str());
    if role < Some(Role::Author) && caller.attempt.is_none() {
        let mark = Source { artifact: Some(format!("{CONFIDENTIAL}/{path}")), ..source.clone() };
        match mark.size(app).await {
            Err(ReadError::NotFound(_)) => {}
            Err(error) => return Err(error.into()),
            Ok(_) => {
                let detail = format!("artifact {path} contains a secret, so only authors get it");
                return Err(ApiError::new(Code::Forbidden, detail));
            }
        }
    }
    send(context, source, media(path)).await
}

/// The start of a page. It names a task, so that no page looks up the files of earlier tasks again.
#[derive(Clone, Copy, Debug, Default)]
struct Cursor {
    /// The position of the task.
    first: usize,
    /// The number of files, from that task on, that earlier pages have listed.
    skipped: usize,
}

impl Cursor {
    fn encode(self) -> [u8; 8] {
        (((self.first as u64) << 32) | self.skipped as u64).to_be_bytes()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let number = |half: &[u8]| Some(u32::from_be_bytes(half.try_into().ok()?) as usize);
        let (first, skipped) = bytes.split_at_checked(4)?;
        Some(Self { first: number(first)?, skipped: number(skipped)? })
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
    /// Whether this is an entry whose files have expired, are lost or cannot be reached.
    is_gone: bool,
    /// The cause, if they cannot be reached.
    unavailable: Option<String>,
    /// The size, if resolving the entry revealed it.
    size: Option<u64>,
}

/// Resolves entries of `artifacts` to files, and stops once it has `count` files.
async fn resolve(
    run: &ArchivedRun,
    app: &AppState,
    entries: Vec<Artifact>,
    count: usize,
) -> Vec<Artifact> {
    let lookups = entries.into_iter().map(|entry| entry.found(run, app));
    // Look up concurrently, because each missing file is searched for on every node in turn.
    let mut lookups = stream::iter(lookups.collect::<Vec<_>>()).buffered(SIZES_MAX);
    let (mut files, mut seen) = (Vec::new(), BTreeSet::new());
    while files.len() < count
        && let Some(mut found) = lookups.next().await
    {
        // A file that matches two entries is listed once.
        found.retain(|file| seen.insert((file.position, file.path.clone())));
        files.append(&mut found);
    }
    files
}

/// Lists the artifacts that the workflow declares. A task that was manually marked as succeeded has
/// none.
fn declared(run: &ArchivedRun, positions: Range<usize>) -> Vec<Artifact> {
    let tasks = run.run.tasks.iter().zip(&run.definition.tasks).enumerate();
    let tasks = tasks.skip(positions.start).take(positions.len());
    let ended = tasks.filter_map(|(position, (task, spec))| {
        let last = task.attempts.last()?;
        let is_certain = match last.outcome {
            Outcome::Succeeded { .. } => true,
            Outcome::Exited { .. }
            | Outcome::Signalled { .. }
            | Outcome::Skipped(_)
            | Outcome::Rescheduled(_) => false,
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
            unavailable: None,
            size: None,
        };
        spec.artifacts.iter().map(artifacts)
    });
    files.collect()
}

impl Artifact {
    fn may_cover(&self, path: &str) -> bool {
        self.path.contains(['*', '?', '[', '{', '\\'])
            || std::path::Path::new(path).starts_with(&self.path)
    }

    /// Resolves an entry to existing files. If they cannot be read, the entry stands for them.
    async fn found(self, run: &ArchivedRun, app: &AppState) -> Vec<Self> {
        let (file, entries) = (self.source(run), &run.definition.tasks[self.position].artifacts);
        let list = Source { artifact: Some(artifact_list::path_of(&self.path, entries)), ..file };
        let read = list.read(app, ReadFrom::Offset(0), READ_BYTES_MAX, DurationMs(0));
        let mut stored = artifact_list::find(&self.path, file.size(app), read).await;
        // After a failure, an older worker shares a list only among the patterns that matched.
        if stored.is_err() && has_wildcard(&self.path) && list.artifact != file.artifact {
            let own = file.read(app, ReadFrom::Offset(0), READ_BYTES_MAX, DurationMs(0));
            stored = own.await.map(Stored::List);
        }
        match stored {
            Ok(Stored::File(size)) => vec![Self { size: Some(size), ..self }],
            Ok(Stored::List(list)) => {
                let paths = artifact_list::parse(&list.bytes).into_iter();
                paths.map(|path| Self { path, ..self.clone() }).collect()
            }
            Err(ReadError::Unavailable(cause)) => {
                vec![Self { is_gone: true, unavailable: Some(cause), ..self }]
            }
            Err(_) if self.is_certain => vec![Self { is_gone: true, ..self }],
            Err(_) => Vec::new(),
        }
    }

    fn source(&self, run: &ArchivedRun) -> Source {
        let task = TaskId::new(run.id, self.position);
        Source { task, attempt: self.attempt, artifact: Some(self.path.clone()) }
    }

    fn view(&self, run: &ArchivedRun, size: Option<u64>) -> Option<ArtifactView> {
        let task = run.definition.tasks.get(self.position)?.id.clone();
        let (path, unavailable) = (self.path.clone(), self.unavailable.clone());
        Some(ArtifactView { path, task, attempt: self.attempt.0, size, unavailable })
    }
}

/// Guesses the media type from the extension. Never returns a type that a browser would execute.
fn media(path: &str) -> HeaderValue {
    let ending = path.rsplit_once('.').map(|(_, ending)| ending.to_ascii_lowercase());
    HeaderValue::from_static(match ending.as_deref() {
        Some("md") => "text/markdown; charset=utf-8",
        Some("csv") => "text/csv; charset=utf-8",
        Some("json") => "application/json",
        Some("txt" | "log" | "tsv" | "yaml" | "yml" | "html") => "text/plain; charset=utf-8",
        Some("png") => "image/png",
        Some("jpg" | "jpeg") => "image/jpeg",
        Some("gif") => "image/gif",
        Some("webp") => "image/webp",
        Some("pdf") => "application/pdf",
        Some(_) | None => "application/octet-stream",
    })
}
