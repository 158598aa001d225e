//! Layered graph layout, from top to bottom with few edge crossings.
//!
//! The layout crate is immature, so it gets only graphs of bounded size, a separate thread and a
//! timeout. If it panics or times out, tasks are placed in plain rows.

use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use rust_sugiyama::configure::Config;
use rust_sugiyama::from_vertices_and_edges;
use unicode_width::UnicodeWidthStr as _;

use super::{Graph, Node};

/// Titles are truncated to this many characters.
pub(super) const TITLE_CHARS_MAX: usize = 28;

/// Maximum nodes for the layered layout. A larger picture is unreadable anyway.
const NODES_MAX: usize = 400;

/// Maximum edges for the layered layout. They determine its running time.
const EDGES_MAX: usize = 1_200;

/// Timeout of the layered layout. A typical graph takes milliseconds.
const TIME_MAX: Duration = Duration::from_secs(2);

/// Stack size of the layout thread. The crate recurses along paths of the graph.
const STACK_BYTES: usize = 16 * 1024 * 1024;

/// Space between tasks and between layers.
const GAP: f64 = 36.0;

/// Space around the graph.
const MARGIN: f64 = 12.0;

/// Dimensions of a task's box.
const HEIGHT: f64 = 36.0;
const CHAR_WIDTH: f64 = 7.4;
const PADDING: f64 = 26.0;
const WIDTH_MIN: f64 = 72.0;

/// Maximum tasks per row in the fallback layout.
const ROW_MAX: usize = 12;

/// The geometry of a graph, in pixels. The y axis points down.
#[derive(Clone, Debug, PartialEq)]
pub struct Layout {
    /// Total width.
    pub width: f64,
    /// Total height.
    pub height: f64,
    /// The box of each node, in node order.
    pub nodes: Vec<Rect>,
    /// The ends of each edge, in edge order: the bottom of one box and the top of another.
    pub edges: Vec<[Point; 2]>,
}

/// A box; `x` and `y` are its upper left corner.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rect {
    /// Distance from the left.
    pub x: f64,
    /// Distance from the top.
    pub y: f64,
    /// Horizontal size.
    pub width: f64,
    /// Vertical size.
    pub height: f64,
}

/// A position in the layout.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Point {
    /// Distance from the left.
    pub x: f64,
    /// Distance from the top.
    pub y: f64,
}

/// Lays out a graph. The result is deterministic, unless the machine is so busy that the layout
/// times out.
#[must_use]
pub fn layout(graph: &Graph) -> Layout {
    of_widths(&widths(graph), &graph.edges)
}

fn widths(graph: &Graph) -> Vec<f64> {
    graph.nodes.iter().map(|node| size(node).0).collect()
}

/// Lays out boxes of these widths. The edges must form no cycle.
pub(super) fn of_widths(widths: &[f64], edges: &[(usize, usize)]) -> Layout {
    let is_small = widths.len() <= NODES_MAX && edges.len() <= EDGES_MAX;
    let centres = if is_small { layered(widths, edges) } else { None };
    place(widths, edges, centres.unwrap_or_else(|| rows(widths, edges)))
}

/// Returns the width and height of a node's box.
pub(super) fn size(node: &Node) -> (f64, f64) {
    // A Chinese character takes two columns.
    let columns = node.label().width();
    ((columns as f64 * CHAR_WIDTH + PADDING).max(WIDTH_MIN), HEIGHT)
}

/// Computes the center of each box with Sugiyama's algorithm. Returns `None` on panic or timeout.
fn layered(widths: &[f64], edges: &[(usize, usize)]) -> Option<Vec<Point>> {
    let short = |at: usize| u32::try_from(at).ok();
    let nodes = widths.iter().enumerate();
    let nodes: Vec<_> =
        nodes.map(|(at, &width)| Some((short(at)?, (width, HEIGHT)))).collect::<Option<_>>()?;
    let edges = edges.iter().map(|&(from, to)| Some((short(from)?, short(to)?)));
    let edges: Vec<_> = edges.collect::<Option<_>>()?;
    let (sender, receiver) = mpsc::channel();
    let config = Config { vertex_spacing: GAP, ..Config::default() };
    let lay_out = move || {
        let count = nodes.len();
        let components = from_vertices_and_edges(&nodes, &edges, &config);
        // The receiver is gone after a timeout.
        let _ = sender.send(side_by_side(count, &nodes, components));
    };
    // A panic ends the thread and closes the channel.
    thread::Builder::new().stack_size(STACK_BYTES).spawn(lay_out).ok()?;
    receiver.recv_timeout(TIME_MAX).ok()?
}

/// A connected component from the layout crate: its nodes with their centers, width and height.
type Component = (Vec<(usize, (f64, f64))>, f64, f64);

/// Places the connected components side by side.
fn side_by_side(
    count: usize,
    nodes: &[(u32, (f64, f64))],
    components: Vec<Component>,
) -> Option<Vec<Point>> {
    let mut centres = vec![None; count];
    let mut left = 0.0_f64;
    for (mut component, ..) in components {
        component.sort_by_key(|(at, _)| *at);
        let half = |at: usize| nodes.get(at).map_or(0.0, |(_, (width, _))| width / 2.0);
        let bounds = |side: f64| component.iter().map(move |(at, (x, _))| x + side * half(*at));
        let first = bounds(-1.0).fold(f64::INFINITY, f64::min);
        let last = bounds(1.0).fold(f64::NEG_INFINITY, f64::max);
        for (at, (x, y)) in &component {
            *centres.get_mut(*at)? = Some(Point { x: left + x - first, y: *y });
        }
        left += last - first + GAP;
    }
    let is_finite = |point: &Point| point.x.is_finite() && point.y.is_finite();
    centres.into_iter().map(|centre| centre.filter(is_finite)).collect()
}

/// The fallback layout: rows of limited length, with each task below its dependencies. Returns the
/// center of each box.
fn rows(widths: &[f64], edges: &[(usize, usize)]) -> Vec<Point> {
    let mut depths = vec![0_usize; widths.len()];
    let mut needs: Vec<usize> = vec![0; widths.len()];
    let mut after: Vec<Vec<usize>> = vec![Vec::new(); widths.len()];
    for &(from, to) in edges {
        after[from].push(to);
        needs[to] += 1;
    }
    let mut free: Vec<usize> = (0..needs.len()).filter(|&at| needs[at] == 0).collect();
    while let Some(at) = free.pop() {
        for &next in &after[at] {
            depths[next] = depths[next].max(depths[at] + 1);
            needs[next] -= 1;
            if needs[next] == 0 {
                free.push(next);
            }
        }
    }
    let mut layers: Vec<Vec<usize>> =
        vec![Vec::new(); depths.iter().max().map_or(0, |max| max + 1)];
    for (at, &depth) in depths.iter().enumerate() {
        layers[depth].push(at);
    }
    let mut centres = vec![Point::default(); widths.len()];
    let mut y = 0.0;
    for row in layers.iter().flat_map(|layer| layer.chunks(ROW_MAX)) {
        let mut x = 0.0;
        for &at in row {
            let width = widths[at];
            centres[at] = Point { x: x + width / 2.0, y };
            x += width + GAP;
        }
        y += HEIGHT + GAP;
    }
    centres
}

/// Builds boxes around the centers, shifts them to start at the margin, and adds the edges.
fn place(widths: &[f64], edges: &[(usize, usize)], centres: Vec<Point>) -> Layout {
    let boxed = |(centre, &width): (Point, &f64)| {
        let height = HEIGHT;
        Rect { x: centre.x - width / 2.0, y: centre.y - height / 2.0, width, height }
    };
    let mut nodes: Vec<Rect> = centres.into_iter().zip(widths).map(boxed).collect();
    let least = |side: fn(&Rect) -> f64| nodes.iter().map(side).reduce(f64::min).unwrap_or(0.0);
    let (left, top) = (least(|rect| rect.x), least(|rect| rect.y));
    for rect in &mut nodes {
        rect.x += MARGIN - left;
        rect.y += MARGIN - top;
    }
    let most = |side: fn(&Rect) -> f64| nodes.iter().map(side).fold(0.0, f64::max) + MARGIN;
    let (width, height) = (most(|rect| rect.x + rect.width), most(|rect| rect.y + rect.height));
    let line = |&(from, to): &(usize, usize)| {
        let (from, to): (Rect, Rect) = (nodes[from], nodes[to]);
        let leaves = Point { x: from.x + from.width / 2.0, y: from.y + from.height };
        [leaves, Point { x: to.x + to.width / 2.0, y: to.y }]
    };
    let edges = edges.iter().map(line).collect();
    Layout { width, height, nodes, edges }
}

#[cfg(test)]
mod tests {
    use super::super::tests::graph;
    use super::*;

    #[track_caller]
    fn assert_sound(graph: &Graph, layout: &Layout) {
        let Layout { width, height, nodes, edges } = layout;
        assert_eq!((nodes.len(), edges.len()), (graph.nodes.len(), graph.edges.len()));
        for (at, a) in nodes.iter().enumerate() {
            assert!(a.x >= 0.0 && a.y >= 0.0, "{a:?}");
            assert!(a.x + a.width <= *width && a.y + a.height <= *height, "{a:?}");
            for b in &nodes[..at] {
                let apart = a.x + a.width <= b.x
                    || b.x + b.width <= a.x
                    || a.y + a.height <= b.y
                    || b.y + b.height <= a.y;
                assert!(apart, "{a:?} overlaps {b:?}");
            }
        }
        for (&(from, to), [leaves, arrives]) in graph.edges.iter().zip(edges) {
            assert!(leaves.y < arrives.y, "{from} -> {to} goes up");
        }
    }

    /// A chain that forks after every third task, `size` tasks in all.
    fn fork(size: usize) -> Graph {
        let ids: Vec<String> = (0..size).map(|at| format!("task-{at}")).collect();
        let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
        let edges: Vec<_> = (1..size).map(|at| (at.saturating_sub(1 + at % 3), at)).collect();
        graph(&ids, &edges)
    }

    #[test]
    fn a_diamond_has_three_layers_around_one_axis() {
        let graph = graph(&["a", "b", "c", "d"], &[(0, 1), (0, 2), (1, 3), (2, 3)]);
        let found = layout(&graph);
        assert_sound(&graph, &found);
        let place = |at: usize| (found.nodes[at].x, found.nodes[at].y);
        assert_eq!(place(0), (66.0, 12.0));
        assert_eq!(place(1).1, 84.0);
        assert_eq!(place(2).1, 84.0);
        assert_eq!(place(3), (66.0, 156.0));
        assert_eq!((found.width, found.height), (204.0, 204.0));
    }

    #[test]
    fn lays_out_empty_single_and_disconnected_graphs() {
        let cases = [
            graph(&[], &[]),
            graph(&["a"], &[]),
            graph(&["a", "b", "c"], &[]),
            graph(&["a", "b", "c", "d"], &[(0, 1), (2, 3)]),
        ];
        for graph in cases {
            assert_sound(&graph, &layout(&graph));
        }
    }

    #[test]
    fn layout_is_deterministic() {
        let graph = fork(60);
        let found = layout(&graph);
        assert_sound(&graph, &found);
        assert_eq!(layout(&graph), found);
    }

    #[test]
    fn oversized_graph_falls_back_to_rows() {
        let graph = fork(NODES_MAX + 1);
        let largest = fork(NODES_MAX);
        assert!(
            layered(&widths(&largest), &largest.edges).is_some(),
            "the largest allowed graph timed out"
        );
        let found = layout(&graph);
        assert_sound(&graph, &found);
        assert_eq!(
            found,
            place(&widths(&graph), &graph.edges, rows(&widths(&graph), &graph.edges))
        );
    }
}
