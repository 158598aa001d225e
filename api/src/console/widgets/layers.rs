//! Layered layout of a directed graph, from left to right.
//!
//! Unlike a task graph, the dependency map can have cycles, parallel edges and many unconnected
//! groups. The steps are those of Sugiyama's method: reverse the edges that close a cycle, assign
//! columns, give long edges a lane in each column that they cross, and move every box towards its
//! neighbours. The groups are then packed into rows.

use quorate_wire::graph::{Point, Rect};

/// The height of a box.
const HEIGHT: f64 = 40.0;

/// Space above and below a box, and above and below a lane.
const BOX_MARGIN: f64 = 10.0;
const LANE_MARGIN: f64 = 5.0;

const COLUMN_GAP: f64 = 64.0;
const GROUP_GAP: f64 = 28.0;

/// Space around the graph. It has room for the loop on a box in the top row.
const MARGIN: f64 = 14.0;

/// Groups wrap at this width, which fits the page on a laptop.
const ROW_WIDTH: f64 = 1_040.0;

/// An edge that crosses more columns gets no lanes and passes behind the boxes. This bounds the
/// size of the picture.
const LANES_MAX: usize = 12;

/// Maximum distance between the ends of two edges on one side of a box.
const PORT_GAP: f64 = 11.0;

/// Passes over the columns, in alternating directions.
const SWEEPS: usize = 5;

/// The geometry of a graph, in pixels.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Layers {
    pub(crate) width: f64,
    pub(crate) height: f64,
    /// The box of each node.
    pub(crate) boxes: Vec<Rect>,
    /// The points of each edge, from its source to its target. Empty for a self-loop.
    pub(crate) routes: Vec<Vec<Point>>,
}

/// A box or a lane. The slots of the boxes come first, in node order.
#[derive(Clone, Debug, Default)]
struct Slot {
    group: usize,
    column: usize,
    /// Half of the vertical space that the slot takes.
    half: f64,
    left: f64,
    width: f64,
    middle: f64,
    /// The connected slots to the left and to the right.
    sides: [Vec<usize>; 2],
}

/// Lays out boxes of the given widths. Edges are `(source, target)` indices into `widths`.
pub(crate) fn layers(widths: &[f64], edges: &[(usize, usize)]) -> Layers {
    let (columns, groups) = (columns(widths.len(), edges), groups(widths.len(), edges));
    let slot = |(at, &width): (usize, &f64)| {
        let half = HEIGHT / 2.0 + BOX_MARGIN;
        Slot { group: groups[at], column: columns[at], half, width, ..Slot::default() }
    };
    let mut slots: Vec<Slot> = widths.iter().enumerate().map(slot).collect();
    let chains: Vec<Vec<usize>> = edges.iter().map(|&edge| chain(&mut slots, edge)).collect();
    let (width, height) = pack(&mut slots, groups.iter().max().map_or(0, |last| last + 1));
    let boxes = slots[..widths.len()].iter().map(|slot| Rect {
        x: slot.left,
        y: slot.middle - HEIGHT / 2.0,
        width: slot.width,
        height: HEIGHT,
    });
    let mut routes = routes(&slots, &chains, widths.len());
    for (route, &(from, to)) in routes.iter_mut().zip(edges) {
        if columns[from] > columns[to] {
            route.reverse();
        }
    }
    Layers { width, height, boxes: boxes.collect(), routes }
}

/// Numbers the connected groups in the order of their first node.
fn groups(count: usize, edges: &[(usize, usize)]) -> Vec<usize> {
    let mut groups: Vec<usize> = (0..count).collect();
    for &(from, to) in edges {
        let (kept, merged) = (groups[from].min(groups[to]), groups[from].max(groups[to]));
        groups.iter_mut().filter(|group| **group == merged).for_each(|group| *group = kept);
    }
    let firsts: Vec<usize> = (0..count).filter(|&at| groups[at] == at).collect();
    groups.iter().map(|group| firsts.partition_point(|first| first < group)).collect()
}

/// Returns the nodes in reverse postorder, in which only an edge that closes a cycle points back.
fn forward_order(count: usize, edges: &[(usize, usize)]) -> Vec<usize> {
    let (mut targets, mut is_source) = (vec![Vec::new(); count], vec![true; count]);
    for &(from, to) in edges.iter().filter(|(from, to)| from != to) {
        targets[from].push(to);
        is_source[to] = false;
    }
    let (mut order, mut is_seen) = (Vec::new(), vec![false; count]);
    for root in (0..count).filter(|&at| is_source[at]).chain(0..count) {
        let is_new = !std::mem::replace(&mut is_seen[root], true);
        let mut path = if is_new { vec![root] } else { Vec::new() };
        while let Some(&at) = path.last() {
            match targets[at].pop() {
                Some(next) if !std::mem::replace(&mut is_seen[next], true) => path.push(next),
                Some(_) => {}
                None => order.extend(path.pop()),
            }
        }
    }
    order.reverse();
    order
}

/// Assigns columns, so that the two ends of an edge are in different ones.
fn columns(count: usize, edges: &[(usize, usize)]) -> Vec<usize> {
    let order = forward_order(count, edges);
    let mut position = vec![0; count];
    order.iter().enumerate().for_each(|(at, &node)| position[node] = at);
    let mut later = vec![Vec::new(); count];
    for &(from, to) in edges.iter().filter(|(from, to)| from != to) {
        let (first, second) = if position[from] < position[to] { (from, to) } else { (to, from) };
        later[first].push(second);
    }
    let mut columns = vec![0_usize; count];
    for &node in &order {
        for &next in &later[node] {
            columns[next] = columns[next].max(columns[node] + 1);
        }
    }
    // Move each source next to its nearest target, which shortens its edges.
    for &node in &order {
        if columns[node] == 0 {
            columns[node] = later[node].iter().map(|&next| columns[next] - 1).min().unwrap_or(0);
        }
    }
    columns
}

/// Adds the lanes of an edge. Returns its slots from left to right, or none for a self-loop.
fn chain(slots: &mut Vec<Slot>, (from, to): (usize, usize)) -> Vec<usize> {
    if from == to {
        return Vec::new();
    }
    let (first, last) = if slots[from].column < slots[to].column { (from, to) } else { (to, from) };
    let (group, crossed) = (slots[first].group, slots[first].column + 1..slots[last].column);
    let mut chain = vec![first];
    if crossed.len() <= LANES_MAX {
        for column in crossed {
            chain.push(slots.len());
            slots.push(Slot { group, column, half: LANE_MARGIN, ..Slot::default() });
        }
    }
    chain.push(last);
    for (&left, &right) in chain.iter().zip(&chain[1..]) {
        slots[left].sides[1].push(right);
        slots[right].sides[0].push(left);
    }
    chain
}

/// Arranges each group and places the groups in rows. Returns the total width and height.
fn pack(slots: &mut [Slot], groups: usize) -> (f64, f64) {
    let mut all: Vec<Vec<Vec<usize>>> = vec![Vec::new(); groups];
    for (at, slot) in slots.iter().enumerate() {
        let columns = &mut all[slot.group];
        columns.resize(columns.len().max(slot.column + 1), Vec::new());
        columns[slot.column].push(at);
    }
    let (mut x, mut y, mut right, mut bottom) = (MARGIN, MARGIN, 0.0_f64, 0.0_f64);
    for mut columns in all {
        let width = arrange(slots, &mut columns);
        if x > MARGIN && x + width > ROW_WIDTH {
            (x, y) = (MARGIN, bottom + GROUP_GAP);
        }
        let tops = columns.iter().flatten().map(|&at| slots[at].middle - slots[at].half);
        let top = tops.fold(f64::INFINITY, f64::min);
        for &at in columns.iter().flatten() {
            let slot = &mut slots[at];
            slot.left += x;
            slot.middle = (slot.middle + y - top).round();
            bottom = bottom.max(slot.middle + slot.half);
        }
        right = right.max(x + width);
        x += width + COLUMN_GAP;
    }
    (right + MARGIN, bottom + MARGIN)
}

/// Positions the slots of one group relative to each other, and returns the group's width.
fn arrange(slots: &mut [Slot], columns: &mut [Vec<usize>]) -> f64 {
    let mut left = 0.0;
    for column in columns.iter() {
        let width = column.iter().map(|&at| slots[at].width).fold(0.0, f64::max);
        column.iter().for_each(|&at| (slots[at].left, slots[at].width) = (left, width));
        left += width + COLUMN_GAP;
    }
    for sweep in 0..SWEEPS {
        let side = sweep % 2;
        for step in 0..columns.len() {
            let at = if side == 0 { step } else { columns.len() - 1 - step };
            align(slots, &mut columns[at], side);
        }
    }
    // The fullest column has no room to move, so the columns before it spread out to match it.
    let fullest = (0..columns.len()).max_by_key(|&at| columns[at].len()).unwrap_or(0);
    columns[..fullest].iter_mut().rev().for_each(|column| align(slots, column, 1));
    left - COLUMN_GAP
}

/// Moves the slots of a column as close to the mean of their neighbours on one side as they can get
/// without overlapping. This is an isotonic regression, solved by pooling adjacent violators.
fn align(slots: &mut [Slot], column: &mut [usize], side: usize) {
    for &at in column.iter() {
        let others = &slots[at].sides[side];
        if !others.is_empty() {
            let sum: f64 = others.iter().map(|&other| slots[other].middle).sum();
            slots[at].middle = sum / others.len() as f64;
        }
    }
    column.sort_by(|&one, &other| slots[one].middle.total_cmp(&slots[other].middle));
    // Each block of touching slots has its size and the sum of the shifts that its slots want.
    let mut blocks: Vec<(usize, f64)> = Vec::new();
    let mut stacked = 0.0;
    for &at in column.iter() {
        let slot = &mut slots[at];
        let (mut size, mut sum) = (1, slot.middle - stacked - slot.half);
        slot.middle = stacked + slot.half;
        stacked += 2.0 * slot.half;
        while let Some(&(above, above_sum)) = blocks.last()
            && above_sum / above as f64 > sum / size as f64
        {
            blocks.pop();
            (size, sum) = (size + above, sum + above_sum);
        }
        blocks.push((size, sum));
    }
    let shifts = blocks.iter().flat_map(|&(size, sum)| vec![sum / size as f64; size]);
    column.iter().zip(shifts).for_each(|(&at, shift)| slots[at].middle += shift);
}

/// Returns the points of each chain, from left to right. The edges on one side of a box are spread
/// along it, so that parallel edges and their arrowheads stay apart.
fn routes(slots: &[Slot], chains: &[Vec<usize>], boxes: usize) -> Vec<Vec<Point>> {
    // For each side of each box: its edges, with the height of their next slot.
    let mut ports: Vec<[Vec<(f64, usize)>; 2]> = vec![Default::default(); boxes];
    let mut routes: Vec<Vec<Point>> = vec![Vec::new(); chains.len()];
    for (edge, chain) in chains.iter().enumerate() {
        let [first, .., last] = chain[..] else { continue };
        ports[first][1].push((slots[chain[1]].middle, edge));
        ports[last][0].push((slots[chain[chain.len() - 2]].middle, edge));
        let sides = chain.iter().flat_map(|&at| {
            let Slot { left, width, middle, .. } = slots[at];
            [left, left + width].map(|x| Point { x, y: middle })
        });
        routes[edge] = sides.skip(1).take(2 * chain.len() - 2).collect();
    }
    for (side, edges) in ports.iter_mut().flat_map(|sides| sides.iter_mut().enumerate()) {
        edges.sort_by(|one, other| one.0.total_cmp(&other.0));
        let count = edges.len() as f64;
        let gap = PORT_GAP.min((HEIGHT - PORT_GAP) / count);
        for (at, &(_, edge)) in edges.iter().enumerate() {
            let end = if side == 0 { routes[edge].len() - 1 } else { 0 };
            routes[edge][end].y += (at as f64 - (count - 1.0) / 2.0) * gap;
        }
    }
    routes
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that no boxes overlap, and that each edge leads from its source to its target.
    #[track_caller]
    fn sound_layout(count: usize, edges: &[(usize, usize)]) -> Layers {
        let widths: Vec<f64> = (0..count).map(|at| 90.0 + (at % 4) as f64 * 30.0).collect();
        let found = layers(&widths, edges);
        assert_eq!((found.boxes.len(), found.routes.len()), (count, edges.len()));
        for (at, a) in found.boxes.iter().enumerate() {
            assert!(a.x >= 0.0 && a.y >= 0.0 && a.width >= widths[at], "{a:?}");
            assert!(a.x + a.width <= found.width && a.y + a.height <= found.height, "{a:?}");
            for b in &found.boxes[..at] {
                let beside = a.x + a.width < b.x || b.x + b.width < a.x;
                assert!(beside || (a.y - b.y).abs() > HEIGHT, "{a:?} overlaps {b:?}");
            }
        }
        let touches = |point: Point, at: usize| {
            let Rect { x, y, width, height } = found.boxes[at];
            [x, x + width].contains(&point.x) && (y..y + height).contains(&point.y)
        };
        for (&(from, to), route) in edges.iter().zip(&found.routes) {
            match route[..] {
                [first, .., last] => {
                    assert!(touches(first, from) && touches(last, to), "{route:?}")
                }
                _ => assert_eq!(from, to, "only a self-loop has no route"),
            }
        }
        found
    }

    #[test]
    fn only_the_edge_that_closes_a_cycle_points_left() {
        let found = sound_layout(4, &[(3, 0), (0, 1), (1, 2), (2, 0), (2, 2)]);
        let leftward = found.routes[..4].iter().map(|route| route[0].x > route[1].x);
        assert_eq!(leftward.collect::<Vec<_>>(), [false, false, false, true]);
    }

    #[test]
    fn long_edge_passes_beside_the_box_in_between() {
        let found = sound_layout(3, &[(0, 1), (1, 2), (0, 2)]);
        let (lane, between) = (found.routes[2][1], found.boxes[1]);
        assert_eq!(lane.x, between.x);
        assert!(!(between.y..between.y + HEIGHT).contains(&lane.y), "{lane:?} {between:?}");
    }

    #[test]
    fn parallel_edges_stay_apart() {
        let found = sound_layout(2, &[(0, 1), (0, 1), (1, 0)]);
        let mut heights: Vec<f64> = found.routes.iter().map(|route| route[0].y).collect();
        heights.sort_by(f64::total_cmp);
        assert!(heights[1] - heights[0] > 8.0 && heights[2] - heights[1] > 8.0, "{heights:?}");
    }

    #[test]
    fn each_box_of_a_tree_is_level_with_its_middle_child() {
        let tree: Vec<_> = (1..40).map(|at| ((at - 1) / 3, at)).collect();
        let boxes = sound_layout(40, &tree).boxes;
        for parent in 0..13 {
            assert!(
                (boxes[parent].y - boxes[3 * parent + 2].y).abs() <= 1.0,
                "{parent}: {boxes:?}"
            );
        }
    }

    #[test]
    fn unconnected_groups_wrap_into_rows() {
        let pairs: Vec<_> = (0..100).map(|at| (2 * at, 2 * at + 1)).collect();
        assert!(sound_layout(200, &pairs).width <= ROW_WIDTH + MARGIN);
    }

    #[test]
    fn arbitrary_graphs_have_a_sound_layout() {
        sound_layout(0, &[]);
        let mut seed = 1_usize;
        let mut next = |below: usize| {
            seed = (seed * 75 + 74) % 65_537;
            seed % below
        };
        for (count, edges) in (1..40).map(|count| (count, count * (count % 4))).chain([(200, 600)])
        {
            let edges: Vec<_> = (0..edges).map(|_| (next(count), next(count))).collect();
            sound_layout(count, &edges);
        }
    }
}
