//! The trend page: a workflow's run results and durations over a year.

use askama::Template;
use quorate_model::Name;
use quorate_wire::view::{TrendBucketView, TrendView, WorkflowView};

use crate::console::clock::Clock;
use crate::console::context::PageContext;
use crate::console::form::Action;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::widgets::calendar::Calendar;
use crate::console::widgets::chart::{Chart, Column};
use crate::server::request::Path;

#[derive(Template)]
#[template(path = "trend.html")]
struct TrendPage<'a> {
    context: &'a PageContext,
    workflow: &'a WorkflowView,
    timezone: String,
    runs: u32,
    chart: Chart,
    calendar: Option<Calendar>,
}

/// `GET /workflows/{name}/trend`.
pub(crate) async fn page(Path(name): Path<Name>, context: PageContext) -> PageResult {
    let path = format!("/v1/workflows/{name}");
    let workflow: WorkflowView = context.get(&path, &[]).await?;
    let trend: TrendView = context.get(&format!("{path}/trend"), &[]).await?;
    let (title, legend) = ("Run duration", "dark: p50; light: p90; red: includes failed runs");
    let heads = &["Creation time", "Runs", "Failed", "p50 duration", "p90 duration"];
    let clock = context.now.for_workflow(&trend.timezone);
    let columns = trend.stretches.iter().map(|runs| column(runs, &clock)).collect();
    render(&TrendPage {
        context: &context,
        workflow: &workflow,
        timezone: trend.timezone,
        runs: trend.days.iter().map(|day| day.runs).sum(),
        chart: Chart::new(title, legend, heads, columns).with_value_label("Duration"),
        calendar: (!trend.dates.is_empty()).then(|| Calendar::of_dates(name, &trend.dates)),
    })
}

fn column(runs: &TrendBucketView, clock: &Clock) -> Column {
    let span = |ms: Option<u64>| ms.as_ref().map(widgets::span).unwrap_or_default();
    Column {
        most: runs.p90_ms.unwrap_or(0),
        usual: runs.p50_ms.unwrap_or(0),
        state: if runs.failed > 0 { "failed" } else { "succeeded" },
        cells: vec![
            clock.exact(&runs.from),
            runs.runs.to_string(),
            runs.failed.to_string(),
            span(runs.p50_ms),
            span(runs.p90_ms),
        ],
    }
}
