//! The trend page: a workflow's run results and durations over a year.

use askama::Template;
use quorate_model::Name;

use super::act::Act;
use super::calendar::Calendar;
use super::chart::{Chart, Column};
use super::dress::{Drawn, draw};
use super::mark;
use super::visit::Visit;
use crate::answer::At;
use crate::view::{StretchView, TrendView, WorkflowView};

#[derive(Template)]
#[template(path = "trend.html")]
struct TrendPage<'a> {
    visit: &'a Visit,
    workflow: &'a WorkflowView,
    timezone: String,
    runs: u32,
    chart: Chart,
    calendar: Calendar,
}

/// `GET /workflows/{name}/trend`.
pub(super) async fn page(At(name): At<Name>, visit: Visit) -> Drawn {
    let path = format!("/v1/workflows/{name}");
    let workflow: WorkflowView = visit.get(&path, &[]).await?;
    let trend: TrendView = visit.get(&format!("{path}/trend"), &[]).await?;
    let (title, legend) = ("Run duration", "dark: p50; light: p90; red: includes failed runs");
    let heads = &["Time", "Runs", "Failed", "p50 duration", "p90 duration"];
    draw(&TrendPage {
        visit: &visit,
        workflow: &workflow,
        timezone: trend.timezone,
        runs: trend.days.iter().map(|day| day.runs).sum(),
        chart: Chart::new(title, legend, heads, trend.stretches.iter().map(column).collect()),
        calendar: Calendar::of(
            "succeeded",
            trend.days.iter().map(|day| (&*day.day, day.runs, day.failed)),
        ),
    })
}

fn column(runs: &StretchView) -> Column {
    let span = |ms: Option<u64>| ms.as_ref().map(mark::span).unwrap_or_default();
    Column {
        most: runs.p90_ms.unwrap_or(0),
        usual: runs.p50_ms.unwrap_or(0),
        state: if runs.failed > 0 { "failed" } else { "succeeded" },
        cells: vec![
            mark::exact(runs.from),
            runs.runs.to_string(),
            runs.failed.to_string(),
            span(runs.p50_ms),
            span(runs.p90_ms),
        ],
    }
}
