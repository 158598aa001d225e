//! The models and tests of a dbt task, from the files that it keeps as artifacts.

use std::collections::BTreeMap;
use std::sync::Arc;

use askama::Template;
use axum::body::{Bytes, to_bytes};
use futures_util::future::join_all;
use quorate_model::{Name, RunId};
use quorate_wire::encoding::percent_encode;
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::view::{ArtifactView, RunView, TaskView};

use super::cause::Lineage;
use super::task::Head;
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::dbt::{self, Node, Outcome, Project, Summary};
use crate::console::memo::Memo;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::widgets::map::{self, Map};
use crate::language::{t, term};
use crate::server::error::ApiError;
use crate::server::request::Path;

const RESULTS: &str = "run_results.json";
const MANIFEST: &str = "manifest.json";

/// Maximum size of either file.
const FILE_BYTES_MAX: usize = 128 << 20;

/// Boxes in the graph by default, and on request.
const BOXES: usize = 40;
const BOXES_MAX: usize = 400;

const ROWS_MAX: usize = 50;

/// Runs in which the selected node's results are sought.
const RECENT_RUNS: &str = "7";

/// The projects of finished attempts, each with the path of its results.
pub(crate) type Projects = Memo<(RunId, Name, u32), (String, Project), 4>;

/// The results of a task in finished runs. `None` if the run has none.
pub(crate) type Results = Memo<(RunId, Name), Option<BTreeMap<String, Summary>>, 64>;

#[derive(Template)]
#[template(path = "models.html")]
struct ModelsPage<'a> {
    context: &'a PageContext,
    head: Head<'a>,
    shown: Option<Shown<'a>>,
}

struct Shown<'a> {
    project: &'a Project,
    selected: &'a Node,
    picture: Map,
    boxes: usize,
    rows: Vec<&'a Node>,
    /// The first row of the next page.
    next: Option<usize>,
    /// The selected node in recent runs, newest first.
    recent: Vec<(RunView, Outcome, Option<u64>, Option<u64>)>,
}

/// Returns the URL of this page with another node selected.
fn link(context: &PageContext, node: &Node) -> String {
    context.with("node", &node.id)
}

fn kind(node: &Node) -> String {
    let word = match node.kind() {
        "model" => "dbt|model",
        "test" => "dbt|test",
        "unit_test" => "dbt|unit test",
        "seed" => "dbt|seed",
        "snapshot" => "dbt|snapshot",
        "source" => "dbt|source",
        "operation" => "dbt|operation",
        other => return other.to_owned(),
    };
    term(word).to_owned()
}

/// `GET /runs/{run}/tasks/{task}/models?node=ID`. The default is the first failed node.
pub(crate) async fn page(
    Path((id, name)): Path<(RunId, Name)>,
    context: PageContext,
) -> PageResult {
    let context = &context;
    let run: RunView = context.get(&format!("/v1/runs/{id}"), &[]).await?;
    let task: TaskView = context.get(&format!("/v1/runs/{id}/tasks/{name}"), &[]).await?;
    let lineage = Lineage::of(context, run).await;
    let found = project(context, task.done_by.unwrap_or(id), &task).await?;
    let mut shown = None;
    if let Some((path, project)) = found.as_deref().filter(|(_, it)| !it.nodes.is_empty()) {
        let at = project.position(context.param("node")).unwrap_or(0);
        let selected = &project.nodes[at];
        let boxes =
            project.around(at, if context.param("graph") == "large" { BOXES_MAX } else { BOXES });
        let (wanted, from) = (context.param("q").to_lowercase(), context.param("from"));
        let from: usize = from.parse().unwrap_or(0);
        let matches =
            |node: &&Node| wanted.is_empty() || node.name.to_lowercase().contains(&wanted);
        let mut rest = project.nodes.iter().filter(matches).skip(from);
        shown = Some(Shown {
            project,
            selected,
            picture: draw(context, project, &boxes, at),
            boxes: boxes.len(),
            rows: rest.by_ref().take(ROWS_MAX).collect(),
            next: rest.next().map(|_| from + ROWS_MAX),
            recent: recent(context, &lineage.0[0], &name, path, selected).await?,
        });
    }
    let head = Head::new(context, &lineage, &task, None, true).await;
    render(&ModelsPage { context, head, shown })
}

fn draw(context: &PageContext, project: &Project, boxes: &[usize], selected: usize) -> Map {
    let nodes = boxes.iter().map(|&at| {
        let node = &project.nodes[at];
        let (state, word) = node.outcome.look();
        let mut caption = format!("{} · {}", kind(node), term(word));
        if let Some(rows) = node.rows {
            caption = format!("{caption} · {}", t!("{count} row{s}", rows));
        }
        let href = Some(link(context, node));
        map::Node::new(&node.id, &node.name, caption, state, href, at == selected)
    });
    let edges = boxes.iter().enumerate().flat_map(|(to, &at)| {
        let parents = project.nodes[at].parents.iter();
        parents.filter_map(move |parent| Some((boxes.iter().position(|it| it == parent)?, to)))
    });
    Map::of_nodes(nodes.collect(), &edges.collect::<Vec<_>>(), t!("Models"))
}

/// Returns the paths of the results and of the manifest among the artifacts of a task.
pub(super) async fn files(
    context: &PageContext,
    run: RunId,
    task: &Name,
) -> Result<Option<(String, Option<String>)>, PageError> {
    let query = [("task", task.as_str()), ("limit", "1000")];
    let all: Page<ArtifactView> = context.get(&format!("/v1/runs/{run}/artifacts"), &query).await?;
    let paths = || all.items.iter().map(|file| file.path.as_str());
    let is_folder = |folder: &&str| folder.is_empty() || folder.ends_with('/');
    Ok(paths().find_map(|path| {
        let manifest = format!("{}{MANIFEST}", path.strip_suffix(RESULTS).filter(is_folder)?);
        Some((path.to_owned(), paths().any(|other| other == manifest).then_some(manifest)))
    }))
}

async fn project(
    context: &PageContext,
    run: RunId,
    task: &TaskView,
) -> Result<Option<Arc<(String, Project)>>, PageError> {
    if !task.state.is_final() {
        return Ok(None);
    }
    let (projects, key) =
        (&context.console.memos.projects, (run, task.id.clone(), task.attempts_begun));
    if let Some(known) = projects.get(&key) {
        return Ok(Some(known));
    }
    let Some((path, manifest)) = files(context, run, &task.id).await? else { return Ok(None) };
    let results = download(context, run, &task.id, &path).await?;
    let manifest = match manifest {
        Some(path) => Some(download(context, run, &task.id, &path).await?),
        None => None,
    };
    let project = parse(move || Project::parse(&results, manifest.as_deref())).await?;
    Ok(Some(projects.put(key, (path, project))))
}

async fn download(
    context: &PageContext,
    run: RunId,
    task: &Name,
    path: &str,
) -> Result<Bytes, PageError> {
    let route = format!("/v1/runs/{run}/artifacts/{}", percent_encode(path));
    let query = [("task", task.as_str()), ("stale", "true")];
    let response = context.console.api.open(&route, &query).await?;
    let bytes = to_bytes(response.into_body(), FILE_BYTES_MAX).await;
    let failed = |error| format!("cannot read {path}, which may have up to 128 MiB: {error}");
    Ok(bytes.map_err(|error| ApiError::new(Code::Conflict, failed(error)))?)
}

async fn parse<T: Send + 'static>(
    read: impl FnOnce() -> serde_json::Result<T> + Send + 'static,
) -> Result<T, ApiError> {
    let parsed = tokio::task::spawn_blocking(read);
    let parsed = parsed.await.map_err(|error| ApiError::new(Code::Internal, error.to_string()))?;
    let invalid = |error| format!("{RESULTS} or {MANIFEST} is not a file of dbt: {error}");
    parsed.map_err(|error| ApiError::new(Code::Conflict, invalid(error)))
}

/// Returns the outcome, the duration and the row count of a node in the workflow's newest runs.
async fn recent(
    context: &PageContext,
    run: &RunView,
    task: &Name,
    path: &str,
    node: &Node,
) -> Result<Vec<(RunView, Outcome, Option<u64>, Option<u64>)>, PageError> {
    let children = if run.parent.is_some() { "true" } else { "false" };
    let query =
        [("workflow", run.workflow.as_str()), ("children", children), ("limit", RECENT_RUNS)];
    let runs: Page<RunView> = context.get("/v1/runs", &query).await?;
    let runs = runs.items.into_iter().filter(|run| run.state.is_final());
    let found = runs.map(|run| async move {
        let results = results(context, run.id, task, path).await?;
        let Summary { outcome, took_ms, rows } = *results.as_ref().as_ref()?.get(&node.id)?;
        Some((run, outcome, took_ms, rows))
    });
    Ok(join_all(found).await.into_iter().flatten().collect())
}

async fn results(
    context: &PageContext,
    run: RunId,
    task: &Name,
    path: &str,
) -> Option<Arc<Option<BTreeMap<String, Summary>>>> {
    let (memo, key) = (&context.console.memos.results, (run, task.clone()));
    if let Some(known) = memo.get(&key) {
        return Some(known);
    }
    let summaries = match download(context, run, task, path).await {
        Ok(bytes) => parse(move || dbt::summaries(&bytes)).await.ok(),
        Err(PageError(problem)) if problem.status == 404 => None,
        // The worker may be back later.
        Err(_) => return None,
    };
    Some(memo.put(key, summaries))
}
