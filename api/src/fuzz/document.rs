//! F5: parsing a workflow file takes bounded time and gives a workflow or positioned errors. A
//! parsed workflow is valid, and parsing is deterministic.

use quorate_fuzz::Fuzz;
use quorate_model::workflow::Definition;

use super::{corpus, documents};
use crate::spec::{self, render_text};

/// Parses the input as a workflow file, replacing invalid UTF-8.
fn read_document(input: &[u8]) -> String {
    let text = String::from_utf8_lossy(input);
    match spec::parse(&text, Some("w")) {
        Ok(parsed) => {
            parsed.definition.validate().expect("a parsed workflow is valid");
            let _shown = render_text(&parsed.warnings, "w.yaml", &text);
            let again = spec::parse(&text, Some("w")).expect("the second parse succeeds");
            assert_eq!(again, parsed, "parsing is not deterministic");
            let written = serde_json::to_string(&parsed.definition).expect("serialize");
            let decoded: Definition = serde_json::from_str(&written).expect("deserialize");
            assert_eq!(decoded, parsed.definition, "the JSON round trip changed the workflow");
            format!("read with {} warnings", parsed.warnings.len().min(1))
        }
        Err(found) => {
            assert!(!found.is_empty(), "refused without a reason");
            let _shown = render_text(&found, "w.yaml", &text);
            let code = found.iter().map(|one| format!("{:?}", one.code)).min();
            format!("refused: {}", code.unwrap_or_default())
        }
    }
}

#[test]
fn parser_is_deterministic_and_never_panics() {
    let demanded = &["read with 0", "read with 1", "refused"];
    Fuzz { corpus: corpus("document"), seeds: documents(), demanded }.run(read_document);
}
