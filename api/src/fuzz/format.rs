//! F5: a formatted workflow file keeps its meaning and can be rendered, and nothing panics.

use quorate_fuzz::Fuzz;

use super::{corpus, documents};
use crate::graph::{Graph, layout};
use crate::spec;
use crate::view::WorkflowView;

/// Formats the input as a workflow file, replacing invalid UTF-8.
fn format_document(input: &[u8]) -> String {
    let text = String::from_utf8_lossy(input);
    let formatted = match spec::format(&text, Some("w")) {
        Ok(formatted) => formatted,
        Err(found) if found.iter().any(|one| one.message.contains("cannot be kept")) => {
            return "cannot be followed".to_owned();
        }
        Err(found) => {
            assert!(!found.is_empty(), "refused without a reason");
            return "refused".to_owned();
        }
    };
    let parsed = spec::parse(&formatted, Some("w")).expect("the formatted file parses");
    let graph = Graph::of(&WorkflowView::draft(&parsed).tasks);
    let svg = graph.svg(parsed.name.as_str(), &layout(&graph));
    let drawn = parsed.definition.tasks.iter().filter(|task| task.hook.is_none()).count();
    assert_eq!(svg.matches("<rect ").count(), drawn);
    let _others = (graph.dot("w"), graph.mermaid());
    if formatted == text { "in form".to_owned() } else { "formatted".to_owned() }
}

#[test]
fn file_is_rejected_or_formats_and_renders() {
    let demanded = &["formatted", "in form", "refused", "cannot be followed"];
    Fuzz { corpus: corpus("format"), seeds: documents(), demanded }.run(format_document);
}
