//! Reads `expect`, which can compare the response with the run's values and with earlier dates.

use quorate_expression::references_of_condition;
use quorate_model::plan::expectation::{BASELINES, GIVEN, wide_expectations};
use quorate_model::plan::{RESPONSE, Reads};
use quorate_model::workflow::Action;
use serde_json::{Value as Json, json};

use super::Response;
use crate::diagnostic::Code;
use crate::section::{Item, Reader};

/// The fields of a response that can be compared without being listed under `outputs`.
const COUNTS: [&str; 6] = ["count", "affected", "deleted", "inserted", "updated", "status"];

/// Whether a name exists only in `expect`.
pub(crate) fn is_own_name(root: &str) -> bool {
    root == RESPONSE || BASELINES.contains(&root)
}

/// Whether an action has an `expect` that reads more than the response.
pub(crate) fn is_wide(action: &Action) -> bool {
    !wide_expectations(action).is_empty()
}

impl Response {
    /// Reads the `expect` of the task at an index.
    pub(super) fn expectation<'n>(
        &mut self,
        reader: &mut Reader<'n>,
        item: Option<Item<'n, '_>>,
        index: usize,
    ) {
        let Some(item) = item else { return };
        let Some(text) = reader.fixed(item) else { return };
        let names = references_of_condition(text).unwrap_or_default();
        if names.iter().all(|name| name.split('.').next() == Some(RESPONSE)) {
            return self.condition(reader, "condition", Some(item));
        }
        reader.expectation(item, text, index);
        self.check_compared(reader, item, &Reads::of_condition(text));
        self.texts.insert("condition".to_owned(), json!(text));
        self.texts.insert(GIVEN.to_owned(), json!({}));
    }

    /// Reports an earlier value that the task cannot have.
    fn check_compared(&self, reader: &mut Reader<'_>, item: Item<'_, '_>, reads: &Reads) {
        // Without `outputs`, the columns of a query are outputs, and only a run knows them.
        let outputs = self.texts.get("outputs").and_then(Json::as_object);
        let counts = self.fields.split(", ").filter(|field| COUNTS.contains(field));
        let mut known: Vec<&str> = counts.collect();
        known.extend(outputs.into_iter().flatten().map(|(name, _)| name.as_str()));
        known.sort_unstable();
        known.dedup();
        for root in BASELINES {
            let unknown = reads.names(root).find(|it| outputs.is_some() && !known.contains(it));
            let message = match unknown {
                Some(name) => format!("`{root}.{name}` is not an output of this task"),
                None if reads.has(root, "") => format!("`{root}` needs the name of an output"),
                None => continue,
            };
            let choices: Vec<String> = known.iter().map(|it| format!("`{root}.{it}`")).collect();
            let help = format!("use {}, or add the value to `outputs`", choices.join(" or "));
            let place = item.node.place;
            reader.report.error_with_help(Code::UnknownReference, place, &item.path, message, help);
        }
    }
}
