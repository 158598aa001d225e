//! The models and tests of a dbt task, as its worker has read them from its artifacts.

use std::sync::Arc;

use askama::Template;
use axum::body::Bytes;
use quorate_model::{Name, RunId};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::previews::{FOLDER, MODELS, MODELS_BYTES_MAX, Model, Models, SQL, SQL_BYTES_MAX};
use quorate_wire::view::{RunView, TaskView};

use super::cause::Lineage;
use super::task::Head;
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::dbt::{self, Project, Summaries, Summary};
use crate::console::memo::Memo;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::widgets::map::{self, Map};
use crate::language::{t, term};
use crate::server::error::ApiError;
use crate::server::request::Path;

/// Boxes in the graph by default, and on request.
const BOXES: usize = 40;
const BOXES_MAX: usize = 400;

const ROWS_MAX: usize = 50;

/// Runs in which the selected node's results are sought.
const RECENT_RUNS: &str = "7";

/// The projects of finished attempts.
pub(crate) type Projects = Memo<(RunId, Name, u32), Project, 4>;

/// The results of a task in finished runs.
pub(crate) type Results = Memo<(RunId, Name), Summaries, 32>;

#[derive(Template)]
#[template(path = "models.html")]
struct ModelsPage<'a> {
    context: &'a PageContext,
    head: Head<'a>,
    shown: Option<Shown<'a>>,
}

struct Shown<'a> {
    project: &'a Project,
    selected: &'a Model,
    sql: String,
    picture: Map,
    boxes: usize,
    rows: Vec<&'a Model>,
    /// The first row of the next page.
    next: Option<usize>,
    /// The selected node in recent runs, newest first.
    recent: Vec<(RunView, Summary)>,
}

/// Returns the URL of this page with another node selected.
fn link(context: &PageContext, node: &Model) -> String {
    context.with("node", &node.id)
}

fn kind(node: &Model) -> String {
    let word = match node.id.split('.').next().unwrap_or_default() {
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
    let origin = task.done_by.unwrap_or(id);
    let found = project(context, origin, &task).await?;
    let mut shown = None;
    if let Some(project) = found.as_deref().filter(|it| !it.nodes.is_empty()) {
        let at = project.position(context.param("node")).unwrap_or(0);
        let selected = &project.nodes[at];
        let boxes =
            project.around(at, if context.param("graph") == "large" { BOXES_MAX } else { BOXES });
        let (wanted, from) = (context.param("q").to_lowercase(), context.param("from"));
        let from: usize = from.parse().unwrap_or(0);
        let matches =
            |node: &&Model| wanted.is_empty() || node.name.to_lowercase().contains(&wanted);
        let mut rest = project.nodes.iter().filter(matches).skip(from);
        shown = Some(Shown {
            project,
            selected,
            sql: sql(context, (origin, &name), selected).await?,
            picture: draw(context, project, &boxes, at),
            boxes: boxes.len(),
            rows: rest.by_ref().take(ROWS_MAX).collect(),
            next: rest.next().map(|_| from + ROWS_MAX),
            recent: recent(context, &lineage.0[0], &name, selected).await?,
        });
    }
    let head = Head::new(context, &lineage, &task, None, true).await;
    render(&ModelsPage { context, head, shown })
}

fn draw(context: &PageContext, project: &Project, boxes: &[usize], selected: usize) -> Map {
    let nodes = boxes.iter().map(|&at| {
        let node = &project.nodes[at];
        let (state, word) = dbt::look(node.outcome);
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

async fn project(
    context: &PageContext,
    run: RunId,
    task: &TaskView,
) -> Result<Option<Arc<Project>>, PageError> {
    if !task.state.is_final() {
        return Ok(None);
    }
    let (projects, key) =
        (&context.console.memos.projects, (run, task.id.clone(), task.attempts_begun));
    if let Some(known) = projects.get(&key) {
        return Ok(Some(known));
    }
    let models = models(context, run, &task.id).await?;
    Ok(models.map(|models| projects.put(key, Project::new(models))))
}

/// Reads up to `length` bytes of a file that the task's worker has made.
async fn download(
    context: &PageContext,
    (run, task): (RunId, &Name),
    file: &str,
    offset: u64,
    length: usize,
) -> Result<Bytes, PageError> {
    let route = format!("/v1/runs/{run}/artifacts/{FOLDER}/{file}");
    let query = [("task", task.as_str()), ("stale", "true")];
    context.console.api.read_range(&route, &query, offset, length).await
}

async fn models(
    context: &PageContext,
    run: RunId,
    task: &Name,
) -> Result<Option<Models>, PageError> {
    let bytes = match download(context, (run, task), MODELS, 0, MODELS_BYTES_MAX).await {
        Err(PageError(problem)) if problem.status == 404 => return Ok(None),
        other => other?,
    };
    let parsed = tokio::task::spawn_blocking(move || serde_json::from_slice(&bytes)).await;
    let parsed = parsed.map_err(|error| ApiError::new(Code::Internal, error.to_string()))?;
    let invalid =
        |error| ApiError::new(Code::Conflict, format!("cannot read {FOLDER}/{MODELS}: {error}"));
    Ok(Some(parsed.map_err(invalid)?))
}

async fn sql(context: &PageContext, of: (RunId, &Name), node: &Model) -> Result<String, PageError> {
    let Some((offset, length)) = node.sql else { return Ok(String::new()) };
    let bytes = download(context, of, SQL, offset, SQL_BYTES_MAX.min(length as usize)).await?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the results of a node in the workflow's newest runs.
async fn recent(
    context: &PageContext,
    run: &RunView,
    task: &Name,
    node: &Model,
) -> Result<Vec<(RunView, Summary)>, PageError> {
    let children = if run.parent.is_some() { "true" } else { "false" };
    let query =
        [("workflow", run.workflow.as_str()), ("children", children), ("limit", RECENT_RUNS)];
    let runs: Page<RunView> = context.get("/v1/runs", &query).await?;
    let mut found = Vec::new();
    // One run at a time, which bounds the memory of a view.
    for run in runs.items.into_iter().filter(|run| run.state.is_final()) {
        let summary = results(context, run.id, task).await.and_then(|all| all.get(&node.id));
        found.extend(summary.map(|summary| (run, summary)));
    }
    Ok(found)
}

async fn results(context: &PageContext, run: RunId, task: &Name) -> Option<Arc<Summaries>> {
    let (memo, key) = (&context.console.memos.results, (run, task.clone()));
    if let Some(known) = memo.get(&key) {
        return Some(known);
    }
    // An error is not cached, because the worker may be back later.
    let models = models(context, run, task).await.ok()?;
    Some(memo.put(key, models.as_ref().map(Summaries::of).unwrap_or_default()))
}
