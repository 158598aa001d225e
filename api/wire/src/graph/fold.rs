//! The layout of a graph whose groups are open or folded.
//!
//! Each open group is laid out by itself, and is then one large box among its siblings. So frames
//! never overlap, and never enclose a task of another group.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::group::{Group, Member};
use super::layout::{self, Layout, Rect};
use super::{Graph, Node};

/// The space at each side of a frame's content, in addition to the margin of its layout.
const INSET: f64 = 8.0;

/// The space above a frame's content, which holds the group's own box.
const HEADER: f64 = 48.0;

/// Selects the open groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenGroups {
    /// Whether groups are open by default.
    pub all: bool,
    /// The IDs of the groups that differ from the default.
    pub toggled: BTreeSet<String>,
}

/// The visible part of a graph.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Folded {
    /// Total width.
    pub width: f64,
    /// Total height.
    pub height: f64,
    /// The boxes. An open group comes right before its members.
    pub shapes: Vec<Shape>,
    /// Indices of shapes as `(upstream, downstream)`. Folding can create cycles.
    pub edges: Vec<(usize, usize)>,
}

/// The box of a task or of a group.
#[derive(Clone, Debug, PartialEq)]
pub struct Shape {
    /// The ID and the text of the box.
    pub node: Node,
    /// The node indices of the tasks that the box stands for.
    pub tasks: Vec<usize>,
    /// Whether the box stands for a group.
    pub is_group: bool,
    /// The position of the box.
    pub place: Rect,
    /// The frame around an open group.
    pub frame: Option<Rect>,
}

impl Graph {
    /// Lays out the graph with only the selected groups open.
    #[must_use]
    pub fn folded(&self, open: &OpenGroups) -> Folded {
        let folded = self.level(&self.members(), 0, open);
        let edges = self.edges_between(folded.shapes.iter().map(|shape| &shape.tasks[..]));
        Folded { edges, ..folded }
    }

    /// Returns the distinct edges between sets of tasks. A task counts for its last set.
    fn edges_between<'a>(&self, sets: impl Iterator<Item = &'a [usize]>) -> Vec<(usize, usize)> {
        let owners = sets.enumerate().flat_map(|(at, set)| set.iter().map(move |&task| (task, at)));
        let (owners, mut seen) = (owners.collect::<HashMap<_, _>>(), BTreeSet::new());
        let edges = self.edges.iter();
        let edges = edges.filter_map(|(from, to)| Some((*owners.get(from)?, *owners.get(to)?)));
        edges.filter(|&(from, to)| from != to && seen.insert((from, to))).collect()
    }

    /// Lays out siblings, without their edges.
    fn level(&self, members: &[Member<'_>], prefix: usize, open: &OpenGroups) -> Folded {
        let blocks = members.iter().map(|member| match member {
            Member::Task(at) => {
                let title = self.title_within(*at, prefix).to_owned();
                single(Node { title, ..self.nodes[*at].clone() }, member.tasks(), false)
            }
            Member::Group(group) => self.group_block(group, open),
        });
        let blocks: Vec<Folded> = blocks.collect();
        let edges = self.edges_between(members.iter().map(Member::tasks));
        let widths: Vec<f64> = blocks.iter().map(|block| block.width).collect();
        let mut layout = layout::of_widths(&widths, &without_cycles(blocks.len(), edges));
        stretch_rows(&mut layout, &blocks);
        let placed = blocks.into_iter().zip(&layout.nodes);
        let shapes = placed.flat_map(|(block, at)| moved(block.shapes, at.x, at.y)).collect();
        Folded { width: layout.width, height: layout.height, shapes, edges: Vec::new() }
    }

    fn group_block(&self, group: &Group<'_>, open: &OpenGroups) -> Folded {
        let is_open = open.all != open.toggled.contains(group.id);
        let title = format!("{} {}", if is_open { '▾' } else { '▸' }, group.name);
        let node = Node { id: group.id.to_owned(), title, kind: String::new() };
        let own = single(node, &group.tasks, true);
        if !is_open {
            return own;
        }
        let inner = self.level(&group.members, group.id.len() + 1, open);
        let width = inner.width.max(own.width + 2.0 * INSET) + 2.0 * INSET;
        let height = inner.height + HEADER;
        let mut shapes = moved(own.shapes, 2.0 * INSET, INSET);
        shapes[0].frame = Some(Rect { x: 0.0, y: 0.0, width, height });
        shapes.extend(moved(inner.shapes, (width - inner.width) / 2.0, HEADER));
        Folded { width, height, shapes, edges: Vec::new() }
    }
}

fn single(node: Node, tasks: &[usize], is_group: bool) -> Folded {
    let (width, height) = layout::size(&node);
    let place = Rect { x: 0.0, y: 0.0, width, height };
    let shape = Shape { node, tasks: tasks.to_vec(), is_group, place, frame: None };
    Folded { width, height, shapes: vec![shape], edges: Vec::new() }
}

fn moved(mut shapes: Vec<Shape>, x: f64, y: f64) -> Vec<Shape> {
    for shape in &mut shapes {
        for rect in shape.frame.iter_mut().chain([&mut shape.place]) {
            (rect.x, rect.y) = (rect.x + x, rect.y + y);
        }
    }
    shapes
}

/// Makes each row as tall as its tallest block.
fn stretch_rows(layout: &mut Layout, blocks: &[Folded]) {
    // The bits of positive numbers sort like the numbers.
    let mut growth: BTreeMap<u64, f64> = BTreeMap::new();
    for (rect, block) in layout.nodes.iter().zip(blocks) {
        let row = growth.entry(rect.y.to_bits()).or_default();
        *row = row.max(block.height - rect.height);
    }
    for rect in &mut layout.nodes {
        rect.y += growth.range(..rect.y.to_bits()).map(|(_, more)| more).sum::<f64>();
    }
    layout.height += growth.values().sum::<f64>();
}

/// Removes the edges that close a cycle, as when a path leaves a group and returns to it.
fn without_cycles(count: usize, mut edges: Vec<(usize, usize)>) -> Vec<(usize, usize)> {
    let mut after: Vec<Vec<usize>> = vec![Vec::new(); count];
    for &(from, to) in &edges {
        after[from].push(to);
    }
    // In a depth-first search, only an edge that closes a cycle leads to a later finish.
    let (mut is_seen, mut finish, mut clock) = (vec![false; count], vec![0_usize; count], 0);
    for root in 0..count {
        let mut path = if is_seen[root] { Vec::new() } else { vec![root] };
        while let Some(&at) = path.last() {
            is_seen[at] = true;
            if let Some(next) = after[at].pop() {
                path.extend((!is_seen[next]).then_some(next));
            } else {
                clock += 1;
                finish[at] = clock;
                path.pop();
            }
        }
    }
    edges.retain(|&(from, to)| finish[from] > finish[to]);
    edges
}

#[cfg(test)]
mod tests {
    use super::super::tests::graph;
    use super::*;

    /// A path leaves `g` and returns to it.
    fn nested() -> Graph {
        let ids = ["g.a", "out", "g.h.b", "g.h.c", "g", "k.a_long_task_name", "k.", "k..x"];
        graph(&ids, &[(0, 1), (1, 2), (1, 3), (2, 4), (3, 4), (0, 5)])
    }

    fn overlap(a: Rect, b: Rect) -> bool {
        a.x < b.x + b.width && b.x < a.x + a.width && a.y < b.y + b.height && b.y < a.y + a.height
    }

    #[test]
    fn folded_group_takes_the_edges_of_its_tasks() {
        let folded = nested().folded(&OpenGroups { all: false, toggled: ["g".to_owned()].into() });
        let titles: Vec<&str> = folded.shapes.iter().map(|it| it.node.title.as_str()).collect();
        assert_eq!(titles, ["▾ g", "a", "▸ h", "out", "g", "▸ k", "k."]);
        assert_eq!(folded.edges, [(1, 3), (3, 2), (2, 4), (1, 5)]);
    }

    #[test]
    fn frame_holds_exactly_the_tasks_of_its_group() {
        let shapes = nested().folded(&OpenGroups { all: true, ..OpenGroups::default() }).shapes;
        assert_eq!(shapes.iter().filter(|it| it.frame.is_some()).count(), 3);
        for task in shapes.iter().filter(|it| !it.is_group) {
            for other in &shapes {
                let area = other.frame.unwrap_or(other.place);
                let is_member = other.tasks.contains(&task.tasks[0]);
                assert_eq!(overlap(area, task.place), is_member, "{task:?} and {other:?}");
            }
        }
    }

    #[test]
    fn items_of_a_loop_form_no_group() {
        assert_eq!(graph(&["g.load.0", "g.load.1"], &[]).folded_len(), 2);
        assert_eq!(graph(&["g.load", "g.check"], &[]).folded_len(), 1);
    }
}
