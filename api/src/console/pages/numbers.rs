//! The numbers page: a workflow's numeric outputs and row counts over logical dates.

use std::collections::BTreeMap;

use askama::Template;
use quorate_model::Name;
use quorate_wire::page::Page;
use quorate_wire::view::{DateNumbersView, NumberView, WorkflowView};

use crate::console::context::PageContext;
use crate::console::form::Action;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::widgets::plot::{self, Plot};
use crate::server::request::Path;

/// Dates per page.
const LIMIT: &str = "366";

/// Plots on the page of all tasks, and on that of one task.
const PLOTS_MAX: usize = 12;
const TASK_PLOTS_MAX: usize = 51;

/// The same number of the same task on each date.
struct Series<'a> {
    output: Option<&'a str>,
    schedule: Option<&'a Name>,
    numbers: Vec<Option<&'a NumberView>>,
}

#[derive(Template)]
#[template(path = "numbers.html")]
struct NumbersPage<'a> {
    context: &'a PageContext,
    workflow: &'a WorkflowView,
    /// Oldest first.
    dates: &'a [DateNumbersView],
    series: &'a [Series<'a>],
    plots: Vec<Plot<'a>>,
    has_more_numbers: bool,
    earlier: Option<String>,
}

/// `GET /workflows/{name}/numbers?task=load&from=2026-01-01&to=2026-03-31`.
pub(crate) async fn page(Path(name): Path<Name>, context: PageContext) -> PageResult {
    let path = format!("/v1/workflows/{name}");
    let workflow: WorkflowView = context.get(&path, &[]).await?;
    let filters = ["task", "from", "to"].map(|name| (name, context.param(name)));
    let filters = filters.into_iter().filter(|(_, value)| !value.is_empty());
    let query: Vec<_> = filters.chain([("limit", LIMIT)]).collect();
    let page: Page<DateNumbersView> = context.get_page(&format!("{path}/numbers"), &query).await?;
    let mut dates = page.items;
    dates.reverse();
    let limit = if context.param("task").is_empty() { PLOTS_MAX } else { TASK_PLOTS_MAX };
    let (series, is_cut) = series(&dates, limit);
    render(&NumbersPage {
        context: &context,
        workflow: &workflow,
        dates: &dates,
        plots: series.iter().filter_map(|it| Plot::new(&dates, &it.numbers)).collect(),
        series: &series,
        has_more_numbers: is_cut || dates.iter().any(|date| date.truncated),
        earlier: page.next_page_token,
    })
}

/// Returns up to `limit` series in the order of the newest date, and whether there are more.
fn series(dates: &[DateNumbersView], limit: usize) -> (Vec<Series<'_>>, bool) {
    let (mut all, mut positions, mut is_cut) = (Vec::new(), BTreeMap::new(), false);
    for (at, date) in dates.iter().enumerate().rev() {
        for number in &date.numbers {
            let (output, schedule) = (number.output.as_deref(), number.schedule.as_ref());
            let key = (&number.task, output, schedule);
            if all.len() < limit && !positions.contains_key(&key) {
                positions.insert(key, all.len());
                all.push(Series { output, schedule, numbers: vec![None; dates.len()] });
            }
            match positions.get(&key) {
                Some(&position) => all[position].numbers[at] = Some(number),
                None => is_cut = true,
            }
        }
    }
    (all, is_cut)
}
