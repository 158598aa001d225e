//! Lays out a workflow's task graph and renders it as SVG, DOT or Mermaid.
//!
//! A graph has task IDs, titles and dependencies. It has no run state.

mod dot;
mod fold;
mod group;
mod layout;
mod mermaid;
mod svg;

use std::collections::HashMap;

pub use fold::{Folded, OpenGroups, Shape};
use layout::TITLE_CHARS_MAX;
pub use layout::{Layout, Point, Rect, layout};
pub use svg::curve;

use quorate_model::Name;

use crate::view::{TaskDefinitionView, TaskView};

/// The tasks of a workflow and their dependencies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Graph {
    /// The tasks, in file order.
    pub nodes: Vec<Node>,
    /// Node indices as `(upstream, downstream)`, sorted by the downstream index.
    pub edges: Vec<(usize, usize)>,
}

/// A task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The unique task ID.
    pub id: String,
    /// The human-readable title.
    pub title: String,
    /// The task kind, such as `run`.
    pub kind: String,
}

impl Graph {
    /// Builds the graph of a workflow. Hooks and unknown dependencies are omitted.
    #[must_use]
    pub fn of(tasks: &[TaskDefinitionView]) -> Self {
        let tasks = tasks.iter().filter(|task| task.hook.is_none());
        Self::new(tasks.map(|task| (node(&task.id, &task.title, &task.kind), &task.needs[..])))
    }

    /// Builds the graph of a run.
    #[must_use]
    pub fn of_run(tasks: &[TaskView]) -> Self {
        let tasks = tasks.iter().filter(|task| task.hook.is_none());
        Self::new(tasks.map(|task| (node(&task.id, &task.title, &task.kind), &task.needs[..])))
    }

    fn new<'a>(tasks: impl Iterator<Item = (Node, &'a [Name])>) -> Self {
        let (nodes, needs): (Vec<Node>, Vec<&[Name]>) = tasks.unzip();
        let positions: HashMap<&str, usize> =
            nodes.iter().enumerate().map(|(at, node)| (node.id.as_str(), at)).collect();
        let mut edges = Vec::new();
        for (at, needs) in needs.into_iter().enumerate() {
            let needs = needs.iter().filter_map(|need| positions.get(need.as_str()));
            edges.extend(needs.map(|&need| (need, at)));
        }
        Self { nodes, edges }
    }
}

fn node(id: &Name, title: &str, kind: &str) -> Node {
    Node { id: id.to_string(), title: title.to_owned(), kind: kind.to_owned() }
}

impl Node {
    /// Returns the title, truncated to fit the box.
    pub fn label(&self) -> String {
        match self.title.char_indices().nth(TITLE_CHARS_MAX) {
            Some((end, _)) => format!("{}…", &self.title[..end]),
            None => self.title.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn graph(ids: &[&str], edges: &[(usize, usize)]) -> Graph {
        let node = |id: &&str| Node {
            id: (*id).to_owned(),
            title: (*id).to_owned(),
            kind: "run".to_owned(),
        };
        Graph { nodes: ids.iter().map(node).collect(), edges: edges.to_vec() }
    }

    fn diamond() -> Graph {
        let mut graph = graph(&["a", "b-1", "b-2", "c"], &[(0, 1), (0, 2), (1, 3), (2, 3)]);
        graph.nodes[3].title = "Say <\"hi\" & bye>".to_owned();
        graph
    }

    #[test]
    fn dot_quotes_and_escapes_names() {
        let expected = r#"digraph "two \"words\"" {
  rankdir=TB;
  node [shape=box, style=rounded];
  "a";
  "b-1";
  "b-2";
  "c" [label="Say <\"hi\" & bye>"];
  "a" -> "b-1";
  "a" -> "b-2";
  "b-1" -> "c";
  "b-2" -> "c";
}
"#;
        assert_eq!(diamond().dot("two \"words\""), expected);
    }

    #[test]
    fn mermaid_names_nodes_by_index_and_escapes_titles() {
        let expected = "flowchart TB\n  t0[\"a\"]\n  t1[\"b-1\"]\n  t2[\"b-2\"]\n  \
                        t3[\"Say #lt;#quot;hi#quot; #amp; bye#gt;\"]\n  t0 --> t1\n  t0 --> t2\n  \
                        t1 --> t3\n  t2 --> t3\n";
        assert_eq!(diamond().mermaid(), expected);
    }

    #[test]
    fn groups_are_nested_clusters() {
        let graph = graph(&["g.a", "b", "g.h.c"], &[(0, 1)]);
        let dot = r#"  subgraph "cluster_g" {
    label="g";
    "g.a" [label="a"];
    subgraph "cluster_g.h" {
      label="h";
      "g.h.c" [label="c"];
    }
  }
  "b";
  "g.a" -> "b";
"#;
        assert!(graph.dot("w").contains(dot), "{}", graph.dot("w"));
        let mermaid = r#"flowchart TB
  subgraph g0_0["g"]
    t0["a"]
    subgraph g2_2["h"]
      t2["c"]
    end
  end
  t1["b"]
  t0 --> t1
"#;
        assert_eq!(graph.mermaid(), mermaid);
    }

    #[test]
    fn svg_has_a_box_for_each_task_and_a_line_for_each_need() {
        let graph = diamond();
        let svg = graph.svg("two <words>", &layout(&graph));
        assert_eq!(svg.matches("<rect ").count(), 4);
        assert_eq!(svg.matches("<path class=\"edge\"").count(), 4);
        assert!(svg.contains("Say &lt;&quot;hi&quot; &amp; bye&gt;"), "{svg}");
        assert!(svg.contains("<title>two &lt;words&gt;</title>"), "{svg}");
    }
}
