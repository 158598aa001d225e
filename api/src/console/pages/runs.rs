//! The list of runs, with its filters and sort order in the URL.

use askama::Template;
use quorate_wire::error::Problem;
use quorate_wire::page::Page;
use quorate_wire::request::RUN_TRIGGERS;
use quorate_wire::view::RunView;

use crate::console::api::PageError;
use crate::console::clock::Clock;
use crate::console::context::PageContext;
use crate::console::render::{PageResult, render};
use crate::console::run_filter::{FILTERS, UNDER_WAY, api_filters, is_day, range_clock};
use crate::console::translate::Translate;
use crate::console::widgets;

/// The value and label of each state filter.
const STATES: [(&str, &str); 7] = [
    ("", "All"),
    (UNDER_WAY, "Active"),
    ("failed", "Failed"),
    ("succeeded", "Succeeded"),
    ("queued", "Queued"),
    ("paused", "Paused"),
    ("cancelled", "Cancelled"),
];

/// The value and label of each sort order. The first is the default.
const SORTS: [(&str, &str); 6] = [
    ("-created_at", "Newest created"),
    ("created_at", "Oldest created"),
    ("-logical_time", "Latest date"),
    ("logical_time", "Earliest date"),
    ("-duration", "Longest"),
    ("duration", "Shortest"),
];

/// The sortable columns: the class, the heading and the sort key.
type Column = (&'static str, &'static str, &'static str);
const LOGICAL_DATE: Column = ("date", "Logical date", "logical_time");
const DURATION: Column = ("number", "Duration", "duration");
const CREATED: Column = ("number created", "Created", "created_at");

#[derive(Template)]
#[template(path = "runs.html")]
struct RunsPage<'a> {
    context: &'a PageContext,
    states: &'static [(&'static str, &'static str)],
    sorts: &'static [(&'static str, &'static str)],
    triggers: &'static [&'static str],
    sort: &'a str,
    /// The clock of the date range. `None` means the zone of each run's workflow.
    range: Option<Clock>,
    runs: Page<RunView>,
    /// The error from an invalid filter.
    problem: Option<Box<Problem>>,
}

/// The heading of a sortable column.
#[derive(Template)]
#[template(
    ext = "html",
    source = r#"<th class="{{ class }}"{% if let Some(order) = order %} aria-sort="{{ order }}"{% endif %}><a href="{{ link }}">{{ t_term(name) }}</a></th>"#
)]
struct Heading {
    class: &'static str,
    name: &'static str,
    /// The direction, if the list is sorted by this column.
    order: Option<&'static str>,
    link: String,
}

impl askama::filters::HtmlSafe for Heading {}

impl RunsPage<'_> {
    fn is_filtered(&self) -> bool {
        FILTERS.iter().any(|name| self.context.params(name).next().is_some())
    }

    fn is_sorted_by(&self, order: &str) -> bool {
        self.sort == order
    }

    fn has_trigger(&self, trigger: &str) -> bool {
        self.context.param("trigger") == trigger
    }

    /// Returns the values of the label fields. The last is empty, for another label.
    fn labels(&self) -> Vec<&str> {
        self.context.params("label").chain([""]).collect()
    }

    /// Returns the input type of a bound. A date field would drop a time of day from the URL.
    fn bound_type(&self, name: &str) -> &'static str {
        let text = self.context.param(name);
        if text.is_empty() || is_day(text) { "date" } else { "text" }
    }

    /// Returns the sortable headings. A link sorts in descending order, or reverses the order.
    fn headings(&self) -> [Heading; 3] {
        [LOGICAL_DATE, DURATION, CREATED].map(|(class, name, key)| {
            let descending = format!("-{key}");
            let (order, next) = if self.sort == descending {
                (Some("descending"), key)
            } else {
                ((self.sort == key).then_some("ascending"), descending.as_str())
            };
            Heading { class, name, order, link: self.context.with("sort", next) }
        })
    }
}

/// `GET /runs`.
pub(crate) async fn page(context: PageContext) -> PageResult {
    let sort = context.params("sort").next().unwrap_or(SORTS[0].0);
    let (runs, problem) = match list(&context, sort).await {
        Ok(runs) => (runs, None),
        Err(PageError(problem)) if problem.status == 400 => {
            (Page::whole(Vec::new()), Some(problem))
        }
        Err(trouble) => return Err(trouble),
    };
    let range = range_clock(&context).await?;
    render(&RunsPage {
        context: &context,
        states: &STATES,
        sorts: &SORTS,
        triggers: &RUN_TRIGGERS,
        sort,
        range,
        runs,
        problem,
    })
}

async fn list(context: &PageContext, sort: &str) -> Result<Page<RunView>, PageError> {
    let filters = api_filters(context).await?;
    let filters = filters.iter().map(|(name, value)| (*name, value.as_str()));
    let query: Vec<_> = filters.chain([("order_by", sort)]).collect();
    context.get_page("/v1/runs", &query).await
}
