//! The DAG view: each task with its position, state and link.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use askama::Template;
use askama::filters::HtmlSafe;
use quorate_model::RunId;
use quorate_wire::error::Code;
use quorate_wire::graph::{Graph, Layout, Point, curve, layout};
use quorate_wire::view::{TaskDefinitionView, TaskView};

use crate::console::api::PageError;
use crate::console::translate::Translate;
use crate::language::{t, term};
use crate::server::error::ApiError;

/// Size of the layout cache. A page with many viewers is laid out only once.
const LAYOUTS_MAX: usize = 64;

/// Maximum tasks drawn. Beyond this, a list is more useful than a graph.
pub(crate) const NODES_MAX: usize = 400;

/// Width of the state icon. The layout ignores it, so it is taken from the gap between boxes.
const ICON: f64 = 16.0;

/// Length of the straight end of an edge, which holds the arrowhead.
const ARROW: f64 = 8.0;

/// A cache of recent graph layouts.
#[derive(Debug, Default)]
pub(crate) struct LayoutCache(Mutex<VecDeque<(Graph, Arc<Layout>)>>);

impl LayoutCache {
    async fn layout(&self, graph: &Graph) -> Result<Arc<Layout>, PageError> {
        let known = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, found)) = known().iter().find(|(known, _)| known == graph) {
            return Ok(Arc::clone(found));
        }
        let wanted = graph.clone();
        let found = tokio::task::spawn_blocking(move || layout(&wanted)).await;
        let broken = |error| ApiError::new(Code::Internal, format!("graph layout failed: {error}"));
        let found = Arc::new(found.map_err(broken)?);
        let mut known = known();
        known.push_front((graph.clone(), Arc::clone(&found)));
        known.truncate(LAYOUTS_MAX);
        Ok(found)
    }
}

/// A graph that is ready to render.
#[derive(Clone, Debug, Template)]
#[template(path = "picture.html")]
pub(crate) struct Picture {
    width: f64,
    height: f64,
    edges: Vec<Edge>,
    nodes: Vec<Node>,
}

impl HtmlSafe for Picture {}

/// All outgoing edges of a task, as one SVG path.
#[derive(Clone, Debug)]
struct Edge {
    /// The upstream task.
    from: String,
    path: String,
    /// Whether the upstream task has finished.
    is_done: bool,
}

#[derive(Clone, Debug)]
struct Node {
    id: String,
    label: String,
    title: String,
    kind: String,
    state: &'static str,
    /// The link target. Empty in the graph of a workflow definition.
    href: String,
    x: f64,
    y: f64,
    width: f64,
    height: f64,
}

impl Node {
    fn middle(&self) -> f64 {
        self.y + self.height / 2.0
    }

    /// Returns the label's horizontal offset, which leaves space for the state icon.
    fn shift(&self) -> f64 {
        if self.state.is_empty() { 0.0 } else { 8.0 }
    }

    /// Returns the line below the label. A failure and its consequences are also told apart in
    /// words, so that the difference does not depend on color.
    fn caption(&self) -> String {
        match (self.state, self.kind.as_str()) {
            ("failed" | "lost", _) => term(self.state).to_owned(),
            ("timed_out", _) => t!("timed out"),
            ("upstream_failed", _) => t!("not run"),
            (_, "run") => String::new(),
            (_, kind) => term(&format!("kind|{kind}")).to_owned(),
        }
    }

    /// Returns the label's vertical offset, which leaves space for the caption below.
    fn rise(&self) -> f64 {
        if self.caption().is_empty() { 0.0 } else { 5.0 }
    }
}

/// Returns the SVG path of an edge with its arrowhead. An SVG marker would appear on only one of
/// the edges that share a path.
fn arrow(&[from, to]: &[Point; 2]) -> String {
    format!("{}v7m-4-5l4 5 4-5", curve(&[from, Point { y: to.y - ARROW, ..to }]))
}

/// Builds the graph of a run with task states. Returns `None` for too few or too many tasks.
pub(crate) async fn of_run(
    pictures: &LayoutCache,
    run: RunId,
    tasks: &[TaskView],
) -> Result<Option<Picture>, PageError> {
    let shown: Vec<&TaskView> = tasks.iter().filter(|task| task.hook.is_none()).collect();
    let states = shown.iter().map(|task| {
        let state = match task {
            TaskView { held: true, .. } => "asking",
            // As in the table, a handled failure is not shown as an error.
            TaskView { is_handled: true, .. } => "skipped",
            TaskView { state, .. } => state.text(),
        };
        (state, format!("/runs/{run}/tasks/{}", task.id))
    });
    draw(pictures, &Graph::of_run(tasks), states.collect()).await
}

/// Builds the graph of a workflow definition.
pub(crate) async fn of_workflow(
    pictures: &LayoutCache,
    tasks: &[TaskDefinitionView],
) -> Result<Option<Picture>, PageError> {
    let graph = Graph::of(tasks);
    let states = vec![("", String::new()); graph.nodes.len()];
    draw(pictures, &graph, states).await
}

async fn draw(
    pictures: &LayoutCache,
    graph: &Graph,
    states: Vec<(&'static str, String)>,
) -> Result<Option<Picture>, PageError> {
    if !(2..=NODES_MAX).contains(&graph.nodes.len()) {
        return Ok(None);
    }
    let layout = pictures.layout(graph).await?;
    let open = ["", "waiting", "queued", "asking", "running", "retrying"];
    let mut lines: BTreeMap<usize, String> = BTreeMap::new();
    for (&(from, _), line) in graph.edges.iter().zip(&layout.edges) {
        lines.entry(from).or_default().push_str(&arrow(line));
    }
    let edges = lines.into_iter().map(|(from, path)| Edge {
        from: graph.nodes[from].id.clone(),
        path,
        is_done: states.get(from).is_some_and(|(state, _)| !open.contains(state)),
    });
    let edges = edges.collect();
    let nodes = graph.nodes.iter().zip(&layout.nodes).zip(states);
    let nodes = nodes.map(|((node, place), (state, href))| Node {
        id: node.id.clone(),
        label: node.label(),
        title: node.title.clone(),
        kind: node.kind.clone(),
        state,
        href,
        x: place.x - ICON / 2.0,
        y: place.y,
        width: place.width + ICON,
        height: place.height,
    });
    let (width, height) = (layout.width, layout.height);
    Ok(Some(Picture { width, height, edges, nodes: nodes.collect() }))
}
