//! The table of the `::step` lines in an attempt's log.

use askama::Template;
use askama::filters::HtmlSafe;

use super::log::{Part, Row};
use crate::console::context::PageContext;
use crate::console::translate::Translate;
use crate::console::widgets;

const PREFIX: &str = "::step ";
const STEPS_MAX: usize = 20_000;

/// The results in the order of the table, each with its icon.
const RESULTS: [(&str, &str); 4] = [
    ("failed", "failed"),
    ("warning", "stale"),
    ("skipped", "skipped"),
    ("succeeded", "succeeded"),
];

struct Step {
    /// A position in [`RESULTS`].
    result: usize,
    ms: u64,
    name: String,
    message: String,
}

impl Step {
    fn parse(row: &Row) -> Option<Self> {
        let mut fields = row.plain.strip_prefix(PREFIX)?.splitn(4, ' ');
        let (result, seconds, name) = (fields.next()?, fields.next()?, fields.next()?);
        let took = std::time::Duration::try_from_secs_f64(seconds.parse().ok()?).ok()?;
        Some(Self {
            result: RESULTS.iter().position(|(word, _)| *word == result)?,
            ms: took.as_millis().try_into().ok()?,
            name: name.to_owned(),
            message: fields.next().unwrap_or_default().to_owned(),
        })
    }

    fn state(&self) -> widgets::Markup {
        let (word, icon) = RESULTS[self.result];
        widgets::state(icon, word)
    }
}

#[derive(Template)]
#[template(path = "steps.html")]
pub(super) struct Steps {
    all: Vec<Step>,
    is_incomplete: bool,
}

impl HtmlSafe for Steps {}

impl Steps {
    /// Whether a step has the ID of a dbt model. Its page then says how to get the graph.
    pub(super) fn are_of_dbt(&self) -> bool {
        self.all
            .iter()
            .any(|step| step.name.starts_with("model.") && step.name.split('.').count() > 2)
    }

    /// Searches the whole log only if the part on the page has a step.
    pub(super) async fn read(context: &PageContext, log: &str, shown: &Part) -> Self {
        let mut from = shown.rows.iter().find_map(Step::parse).map(|_| 0);
        let mut all = Vec::new();
        for _ in 0..STEPS_MAX / super::log::LINES_MAX {
            let Some(offset) = from else { break };
            let Ok(part) = Part::read(context, log, Some(offset), PREFIX).await else { break };
            all.extend(part.rows.iter().filter_map(Step::parse));
            from = part.has_more.then_some(part.end);
        }
        all.sort_by_key(|step| step.result);
        Self { all, is_incomplete: from.is_some() }
    }
}
