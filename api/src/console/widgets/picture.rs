//! The DAG view: each task with its position, state and link.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use askama::Template;
use askama::filters::HtmlSafe;
use quorate_model::RunId;
use quorate_model::workflow::WorkKind;
use quorate_wire::error::Code;
use quorate_wire::graph::{Folded, Graph, OpenGroups, Point, Rect, Shape, curve};
use quorate_wire::view::{TaskDefinitionView, TaskView};

use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::translate::Translate;
use crate::language::{t, term};
use crate::server::error::ApiError;

/// Size of the layout cache. A page with many viewers is laid out only once.
const LAYOUTS_MAX: usize = 64;

/// Maximum tasks drawn. Beyond this, a list is more useful than a graph.
pub(crate) const NODES_MAX: usize = 400;

/// Maximum tasks of a graph that has at most [`NODES_MAX`] boxes when folded. It is less than a run
/// page fetches, so a group's state never misses a task.
const GROUPED_MAX: usize = 900;

/// The query parameter that lists the open groups. After [`ALL`], it lists the folded ones.
const GROUPS: &str = "groups";
const ALL: &str = "*";

const UNFINISHED: [&str; 6] = ["", "waiting", "queued", "asking", "running", "retrying"];

/// A group shows the first of these states that one of its tasks has.
#[rustfmt::skip]
const URGENCY: [&str; 12] = [
    "failed", "timed_out", "lost", "asking", "retrying", "running", "queued", "upstream_failed",
    "waiting", "cancelled", "succeeded", "skipped",
];

/// Width of the state icon. The layout ignores it, so it is taken from the gap between boxes.
const ICON: f64 = 16.0;

/// Length of the straight end of an edge, which holds the arrowhead.
const ARROW: f64 = 8.0;

/// A cache of recent graph layouts.
#[derive(Debug, Default)]
pub(crate) struct LayoutCache(Mutex<VecDeque<(Graph, OpenGroups, Arc<Folded>)>>);

impl LayoutCache {
    async fn layout(&self, graph: &Graph, open: &OpenGroups) -> Result<Arc<Folded>, PageError> {
        let known = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((.., found)) = known().iter().find(|it| (&it.0, &it.1) == (graph, open)) {
            return Ok(Arc::clone(found));
        }
        let wanted = (graph.clone(), open.clone());
        let found = tokio::task::spawn_blocking(move || wanted.0.folded(&wanted.1)).await;
        let broken = |error| ApiError::new(Code::Internal, format!("graph layout failed: {error}"));
        let found = Arc::new(found.map_err(broken)?);
        let mut known = known();
        known.push_front((graph.clone(), open.clone(), Arc::clone(&found)));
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
    /// The number of tasks, including those in folded groups.
    count: usize,
    frames: Vec<Rect>,
    edges: Vec<Edge>,
    nodes: Vec<Node>,
}

impl HtmlSafe for Picture {}

impl Picture {
    pub(crate) fn has_groups(&self) -> bool {
        self.nodes.iter().any(|node| node.group.is_some())
    }
}

/// The summary of a task group.
#[derive(Clone, Copy, Debug)]
struct Group {
    is_open: bool,
    tasks: usize,
    /// The number of finished tasks.
    done: usize,
}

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
    group: Option<Group>,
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
            ("", _) if let Some(group) = self.group => t!("{count} task{s}", group.tasks),
            _ if let Some(group) = self.group => format!("{}/{}", group.done, group.tasks),
            (_, kind) if WorkKind::Run.is(kind) => String::new(),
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
fn arrow(from: Rect, to: Rect) -> String {
    if to.y <= from.y {
        // An edge that returns to a group points up, beside the edges that point down.
        let from = Point { x: from.x + from.width * 0.8, y: from.y };
        let to = Point { x: to.x + to.width * 0.8, y: to.y + to.height + ARROW };
        return format!("{}v-7m-4 5l4-5 4 5", curve(&[from, to]));
    }
    let from = Point { x: from.x + from.width / 2.0, y: from.y + from.height };
    let to = Point { x: to.x + to.width / 2.0, y: to.y };
    format!("{}v7m-4-5l4 5 4-5", curve(&[from, Point { y: to.y - ARROW, ..to }]))
}

/// Builds the graph of a run with task states. Returns `None` for too few or too many tasks.
pub(crate) async fn of_run(
    context: &PageContext,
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
    let states: Vec<_> = states.collect();
    draw(context, &Graph::of_run(tasks), &states, open_groups(context)).await
}

/// Builds the graph of a workflow definition.
pub(crate) async fn of_workflow(
    context: &PageContext,
    tasks: &[TaskDefinitionView],
) -> Result<Option<Picture>, PageError> {
    let graph = Graph::of(tasks);
    draw(context, &graph, &vec![("", String::new()); graph.nodes.len()], open_groups(context)).await
}

/// Builds the graph of a workflow that is being edited. A link would discard the edit, so all groups
/// stay open.
pub(crate) async fn of_draft(
    context: &PageContext,
    tasks: &[TaskDefinitionView],
) -> Result<Option<Picture>, PageError> {
    let (graph, open) = (Graph::of(tasks), OpenGroups { all: true, ..OpenGroups::default() });
    let mut picture =
        draw(context, &graph, &vec![("", String::new()); graph.nodes.len()], open).await?;
    picture.iter_mut().flat_map(|it| &mut it.nodes).for_each(|node| node.href.clear());
    Ok(picture)
}

fn open_groups(context: &PageContext) -> OpenGroups {
    let ids = context.param(GROUPS).split(',').filter(|id| !id.is_empty());
    let mut toggled: BTreeSet<String> = ids.map(str::to_owned).collect();
    OpenGroups { all: toggled.remove(ALL), toggled }
}

/// Returns the URL of this page with one group opened or folded.
fn toggle_link(context: &PageContext, open: &OpenGroups, group: &str) -> String {
    let others = open.toggled.iter().map(String::as_str).filter(|id| *id != group);
    let own = (!open.toggled.contains(group)).then_some(group);
    let ids: Vec<&str> = open.all.then_some(ALL).into_iter().chain(others).chain(own).collect();
    context.with(GROUPS, &ids.join(","))
}

/// `states` has the state and the link of each node.
async fn draw(
    context: &PageContext,
    graph: &Graph,
    states: &[(&'static str, String)],
    open: OpenGroups,
) -> Result<Option<Picture>, PageError> {
    let count = graph.nodes.len();
    if !(2..=GROUPED_MAX).contains(&count) || graph.folded_len() > NODES_MAX {
        return Ok(None);
    }
    let layout = context.console.pictures.layout(graph, &open).await?;
    let Folded { width, height, ref shapes, ref edges } = *layout;
    let done = |shape: &Shape| {
        shape.tasks.iter().filter(|&&at| !UNFINISHED.contains(&states[at].0)).count()
    };
    let mut lines: BTreeMap<usize, String> = BTreeMap::new();
    for &(from, to) in edges {
        lines.entry(from).or_default().push_str(&arrow(shapes[from].place, shapes[to].place));
    }
    let edges = lines.into_iter().map(|(at, path)| {
        let shape = &shapes[at];
        // A group may have the ID of a task.
        let from = format!("{}{}", shape.node.id, if shape.is_group { ".*" } else { "" });
        Edge { from, path, is_done: done(shape) == shape.tasks.len() }
    });
    let nodes = shapes.iter().map(|shape| {
        let Shape { node, tasks, place, frame, is_group } = shape;
        let rank = |state: &&str| URGENCY.iter().position(|known| known == state);
        let (title, href) = if *is_group {
            (node.id.clone(), toggle_link(context, &open, &node.id))
        } else {
            (graph.nodes[tasks[0]].title.clone(), states[tasks[0]].1.clone())
        };
        Node {
            id: node.id.clone(),
            label: node.label(),
            title,
            kind: node.kind.clone(),
            state: tasks.iter().map(|&at| states[at].0).min_by_key(rank).unwrap_or_default(),
            href,
            group: is_group.then(|| Group {
                is_open: frame.is_some(),
                tasks: tasks.len(),
                done: done(shape),
            }),
            x: place.x - ICON / 2.0,
            y: place.y,
            width: place.width + ICON,
            height: place.height,
        }
    });
    let frames = shapes.iter().filter_map(|shape| shape.frame).collect();
    Ok(Some(Picture {
        width,
        height,
        count,
        frames,
        edges: edges.collect(),
        nodes: nodes.collect(),
    }))
}
