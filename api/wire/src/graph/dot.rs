//! Renders a graph in the Graphviz DOT language.

use std::fmt::{self, Write};

use super::Graph;
use super::group::Member;

impl Graph {
    /// Renders the graph as a DOT digraph called `name`.
    #[must_use]
    pub fn dot(&self, name: &str) -> String {
        let mut out = String::new();
        // Writing to a `String` cannot fail.
        let _ = write(&mut out, self, name);
        out
    }
}

fn write(out: &mut String, graph: &Graph, name: &str) -> fmt::Result {
    writeln!(out, "digraph {} {{\n  rankdir=TB;", quoted(name))?;
    writeln!(out, "  node [shape=box, style=rounded];")?;
    write_members(out, graph, &graph.members(), 0, "  ")?;
    for &(from, to) in &graph.edges {
        let (from, to) = (&graph.nodes[from].id, &graph.nodes[to].id);
        writeln!(out, "  {} -> {};", quoted(from), quoted(to))?;
    }
    writeln!(out, "}}")
}

/// Writes siblings, whose IDs share their first `prefix` bytes.
fn write_members(
    out: &mut String,
    graph: &Graph,
    members: &[Member<'_>],
    prefix: usize,
    indent: &str,
) -> fmt::Result {
    members.iter().try_for_each(|member| match member {
        Member::Task(at) => {
            let (id, title) = (graph.nodes[*at].id.as_str(), graph.title_within(*at, prefix));
            write!(out, "{indent}{}", quoted(id))?;
            if title != id {
                write!(out, " [label={}]", quoted(title))?;
            }
            writeln!(out, ";")
        }
        Member::Group(group) => {
            writeln!(out, "{indent}subgraph {} {{", quoted(&format!("cluster_{}", group.id)))?;
            writeln!(out, "{indent}  label={};", quoted(group.name))?;
            write_members(out, graph, &group.members, group.id.len() + 1, &format!("{indent}  "))?;
            writeln!(out, "{indent}}}")
        }
    })
}

fn quoted(text: &str) -> String {
    let text = text.replace(char::is_control, " ");
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}
