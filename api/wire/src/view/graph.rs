//! Wire types for the layout of a task graph.

use serde::{Deserialize, Serialize};

use crate::graph::{Graph, Layout};

/// The layout of a workflow's task graph. Units are pixels, and `y` increases downwards.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GraphView {
    /// Total width.
    pub width: f64,
    /// Total height.
    pub height: f64,
    /// One box per task, in file order. Hooks are excluded.
    pub nodes: Vec<NodeView>,
    /// Dependencies between tasks.
    pub edges: Vec<EdgeView>,
}

/// The box of a task. `x` and `y` give its upper left corner.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeView {
    /// Task ID.
    pub id: String,
    /// Display name of the task.
    pub title: String,
    /// Task kind, such as `run`.
    pub kind: String,
    /// Distance from the left edge.
    pub x: f64,
    /// Distance from the top edge.
    pub y: f64,
    /// Width of the box.
    pub width: f64,
    /// Height of the box.
    pub height: f64,
}

/// A dependency between two tasks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EdgeView {
    /// ID of the upstream task.
    pub from: String,
    /// ID of the downstream task.
    pub to: String,
}

impl GraphView {
    /// Builds the view from a graph and its layout.
    pub fn of(graph: &Graph, layout: &Layout) -> Self {
        let id = |at: usize| graph.nodes[at].id.clone();
        let nodes = graph.nodes.iter().zip(&layout.nodes).map(|(node, place)| NodeView {
            id: node.id.clone(),
            title: node.title.clone(),
            kind: node.kind.clone(),
            x: place.x,
            y: place.y,
            width: place.width,
            height: place.height,
        });
        let edges = graph.edges.iter().map(|&(from, to)| EdgeView { from: id(from), to: id(to) });
        let (width, height) = (layout.width, layout.height);
        Self { width, height, nodes: nodes.collect(), edges: edges.collect() }
    }
}
