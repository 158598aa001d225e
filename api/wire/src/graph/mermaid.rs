//! Renders a graph as Mermaid, which code hosts display in Markdown.

use std::fmt::{self, Write};

use super::Graph;
use super::group::Member;

impl Graph {
    /// Renders the graph as a Mermaid flowchart.
    #[must_use]
    pub fn mermaid(&self) -> String {
        let mut out = String::new();
        // Writing to a `String` cannot fail.
        let _ = write(&mut out, self);
        out
    }
}

/// Nodes are named by index, because a task ID such as `end` is a Mermaid keyword.
fn write(out: &mut String, graph: &Graph) -> fmt::Result {
    writeln!(out, "flowchart TB")?;
    write_members(out, graph, &graph.members(), 0, "  ")?;
    graph.edges.iter().try_for_each(|(from, to)| writeln!(out, "  t{from} --> t{to}"))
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
            writeln!(out, "{indent}t{at}[\"{}\"]", escaped(graph.title_within(*at, prefix)))
        }
        Member::Group(group) => {
            let (first, name) = (group.tasks[0], escaped(group.name));
            writeln!(out, "{indent}subgraph g{first}_{prefix}[\"{name}\"]")?;
            write_members(out, graph, &group.members, group.id.len() + 1, &format!("{indent}  "))?;
            writeln!(out, "{indent}end")
        }
    })
}

fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for char in text.chars() {
        match char {
            '&' => escaped.push_str("#amp;"),
            '<' => escaped.push_str("#lt;"),
            '>' => escaped.push_str("#gt;"),
            '"' => escaped.push_str("#quot;"),
            '#' => escaped.push_str("#35;"),
            char if char.is_control() => escaped.push(' '),
            char => escaped.push(char),
        }
    }
    escaped
}
