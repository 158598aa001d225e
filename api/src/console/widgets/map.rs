//! The picture of the dependency map: workflows as boxes, with one line style per relation. The
//! graph of dbt models has the same look.

use askama::Template;
use askama::filters::HtmlSafe;
use quorate_model::Name;
use quorate_wire::graph::{Point, Rect};
use quorate_wire::view::{DependencyMapView, MappedWorkflowView};

use super::layers::layers;
use crate::console::context::PageContext;
use crate::language::{t, term};

/// Estimated width of a character in a name, and in the caption below it.
const NAME_CHAR_WIDTH: f64 = 7.6;
const CAPTION_CHAR_WIDTH: f64 = 5.8;

/// A longer name loses its middle, because related workflows often share a prefix.
const LABEL_CHARS_MAX: usize = 33;

/// Horizontal space in a box for the state icon and the padding.
const PADDING: f64 = 44.0;

/// A dependency map that is ready to render.
#[derive(Clone, Debug, Template)]
#[template(path = "map.html")]
pub(crate) struct Map {
    label: String,
    width: f64,
    height: f64,
    edges: Vec<Edge>,
    nodes: Vec<Node>,
}

impl HtmlSafe for Map {}

#[derive(Clone, Debug)]
struct Edge {
    /// Unique on the page, and stable across live updates.
    id: String,
    relation: String,
    title: String,
    path: String,
}

#[derive(Clone, Debug)]
pub(crate) struct Node {
    id: String,
    name: String,
    label: String,
    caption: String,
    state: &'static str,
    href: Option<String>,
    is_focus: bool,
    place: Rect,
}

/// Returns the icon and the words for a workflow's latest state.
pub(crate) fn status(workflow: &MappedWorkflowView) -> (&'static str, String) {
    match (workflow.exists, workflow.latest_run) {
        (None, _) => ("restricted", t!("no access")),
        (Some(false), _) => ("missing", t!("not found")),
        (Some(true), _) if workflow.paused => ("paused", t!("paused")),
        (Some(true), _) if !workflow.paused_schedules.is_empty() => {
            ("paused", t!("schedule paused"))
        }
        (Some(true), _) if workflow.overdue.is_some() => ("timed_out", t!("overdue")),
        (Some(true), None) => ("waiting", t!("no runs")),
        (Some(true), Some(run)) => {
            (run.state.text(), term(&run.state.text().replace('_', " ")).to_owned())
        }
    }
}

/// Returns a relation as a verb phrase.
pub(crate) fn verb(relation: &str) -> String {
    if relation == "triggered_by" {
        t!("is triggered by")
    } else {
        term(&relation.replace('_', " ")).to_owned()
    }
}

impl Map {
    /// Lays out a map, and highlights the workflow named `focus`.
    pub(crate) fn of(context: &PageContext, view: &DependencyMapView, focus: &str) -> Self {
        let mut nodes: Vec<Node> =
            view.workflows.iter().map(|one| Node::of(context, one, focus)).collect();
        let index = |name: &Name| view.workflows.binary_search_by(|one| one.name.cmp(name)).ok();
        let known = view.dependencies.iter().filter_map(|one| {
            let (workflow, target) = (index(&one.workflow)?, index(&one.target)?);
            // An arrow points at the workflow that starts or continues later.
            Some((
                one,
                if one.relation == "calls" { (workflow, target) } else { (target, workflow) },
            ))
        });
        let (dependencies, ends): (Vec<_>, Vec<_>) = known.unzip();
        let layout = layers(&nodes.iter().map(Node::width).collect::<Vec<_>>(), &ends);
        nodes.iter_mut().zip(&layout.boxes).for_each(|(node, place)| node.place = *place);
        let edges = dependencies.iter().zip(&ends).zip(&layout.routes);
        let edges = edges.map(|((one, &(from, _)), route)| Edge {
            id: format!("{}:{}:{}", one.workflow, one.relation, one.target),
            relation: one.relation.clone(),
            title: format!("{} {} {}", one.workflow, verb(&one.relation), one.target),
            path: curve(route).unwrap_or_else(|| self_loop(nodes[from].place, &one.relation)),
        });
        let edges = edges.collect();
        let label = t!("{count} workflow{s}", nodes.len());
        Self { label, width: layout.width, height: layout.height, edges, nodes }
    }

    /// Lays out boxes with plain arrows. `ends` are positions in `nodes`.
    pub(crate) fn of_nodes(mut nodes: Vec<Node>, ends: &[(usize, usize)], label: String) -> Self {
        let layout = layers(&nodes.iter().map(Node::width).collect::<Vec<_>>(), ends);
        nodes.iter_mut().zip(&layout.boxes).for_each(|(node, place)| node.place = *place);
        let edges = ends.iter().zip(&layout.routes).map(|(&(from, to), route)| Edge {
            id: format!("{from}:{to}"),
            relation: "calls".to_owned(),
            title: format!("{} → {}", nodes[from].name, nodes[to].name),
            path: curve(route).unwrap_or_default(),
        });
        let edges = edges.collect();
        Self { label, width: layout.width, height: layout.height, edges, nodes }
    }
}

impl Node {
    pub(crate) fn new(
        id: &str,
        name: &str,
        caption: String,
        state: &'static str,
        href: Option<String>,
        is_focus: bool,
    ) -> Self {
        let (id, label, name) = (id.to_owned(), label(name), name.to_owned());
        Self { id, name, label, caption, state, href, is_focus, place: Rect::default() }
    }

    fn of(context: &PageContext, workflow: &MappedWorkflowView, focus: &str) -> Self {
        let name = &workflow.name;
        let (state, mut caption) = status(workflow);
        if workflow.paused && state != "paused" {
            caption.push_str(term(", paused"));
        }
        if workflow.omitted > 0 {
            caption = t!("{caption} · {count} more", caption, workflow.omitted);
        }
        let href = workflow.exists.map(|exists| {
            if exists {
                format!("/workflows/{name}")
            } else {
                format!("/dependencies?workflow={name}")
            }
        });
        Self::new(name.as_str(), &context.name(name), caption, state, href, name.as_str() == focus)
    }

    fn width(&self) -> f64 {
        // Characters from the CJK blocks onwards are about twice as wide.
        let columns =
            |text: &str| text.chars().map(|c| 1 + usize::from(c >= '\u{2e80}')).sum::<usize>();
        let caption = columns(&self.caption) as f64 * CAPTION_CHAR_WIDTH;
        (caption.max(columns(&self.label) as f64 * NAME_CHAR_WIDTH) + PADDING).round()
    }
}

fn label(name: &str) -> String {
    let chars: Vec<char> = name.chars().collect();
    if chars.len() <= LABEL_CHARS_MAX {
        return name.to_owned();
    }
    let half = LABEL_CHARS_MAX / 2;
    chars[..half].iter().chain(&['…']).chain(&chars[chars.len() - half..]).collect()
}

/// Returns the SVG path through a route: curves between the columns, and straight lines across
/// them. Returns `None` for an empty route.
fn curve(route: &[Point]) -> Option<String> {
    let first = route.first()?;
    let steps = route.iter().zip(&route[1..]).enumerate().map(|(at, (from, to))| {
        if at % 2 == 1 {
            return format!("H{:.0}", to.x);
        }
        // The line ends straight, so that it meets the back of its arrowhead.
        let is_last = at + 2 == route.len();
        let end = if is_last { to.x - 9_f64.copysign(to.x - from.x) } else { to.x };
        let (bend, y) = ((from.x + end) / 2.0, to.y);
        let tail = if is_last { format!("H{:.0}", to.x) } else { String::new() };
        format!("C{bend:.0} {:.0} {bend:.0} {y:.0} {end:.0} {y:.0}{tail}", from.y)
    });
    Some(format!("M{:.0} {:.0}{}", first.x, first.y, steps.collect::<String>()))
}

/// Returns the SVG path of a loop on top of a box. Each relation has its own position.
fn self_loop(place: Rect, relation: &str) -> String {
    let offset = match relation {
        "waits_for" => 26.0,
        "calls" => 52.0,
        _ => 78.0,
    };
    format!("M{:.0} {:.0}v-9a8 8 0 0 1 16 0v9", place.x + place.width - offset, place.y)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_name_keeps_both_ends() {
        assert_eq!(label("daily-sales"), "daily-sales");
        let long = "warehouse-daily-load-of-all-customers-in-europe";
        assert_eq!(label(long), "warehouse-daily-…tomers-in-europe");
    }
}
