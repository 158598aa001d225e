//! The list of assets, and one asset with its lineage, its calendar, its row counts and its preview.

use askama::Template;
use quorate_model::Name;
use quorate_wire::encoding::percent_encode;
use quorate_wire::page::Page;
use quorate_wire::view::{AssetDetails, AssetTask, AssetView, DateNumbersView, TaskView};

use super::previews::Previews;
use crate::console::context::PageContext;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets::calendar::Calendar;
use crate::console::widgets::map::{Map, Node};
use crate::console::widgets::plot::Plot;
use crate::console::widgets::{self, Markup};
use crate::language::{t, term};

/// Assets in the graph by default, and on request.
const BOXES: &str = "40";
const BOXES_MAX: &str = "400";

/// The states of the assets that need a repair.
const OPEN_STATES: [&str; 4] = ["overdue", "failed", "stale", "missing"];

#[derive(Template)]
#[template(path = "assets.html")]
struct AssetsPage<'a> {
    context: &'a PageContext,
    assets: Page<AssetView>,
}

#[derive(Template)]
#[template(path = "asset.html")]
struct AssetPage<'a> {
    context: &'a PageContext,
    details: &'a AssetDetails,
    picture: Map,
    calendar: Option<Calendar>,
    plot: Option<Plot<'a>>,
    previews: Option<Previews>,
}

/// `GET /assets`, with `q` and `open`, or `GET /assets?name=NAME`. A name may contain any character.
pub(crate) async fn page(context: PageContext) -> PageResult {
    if !context.param("name").is_empty() {
        return one(&context).await;
    }
    let states = OPEN_STATES.iter().filter(|_| !context.param("open").is_empty());
    let query = states.map(|&state| ("state", state)).chain([("q", context.param("q"))]);
    let assets = context.get_page("/v1/assets", &Vec::from_iter(query)).await?;
    render(&AssetsPage { context: &context, assets })
}

async fn one(context: &PageContext) -> PageResult {
    let path = format!("/v1/assets/{}", percent_encode(context.param("name")));
    let limit = if context.param("graph") == "large" { BOXES_MAX } else { BOXES };
    let details: AssetDetails = context.get(&path, &[("limit", limit)]).await?;
    let (mut dates, mut previews, mut calendar) = (Vec::<DateNumbersView>::new(), None, None);
    if let Some(AssetTask { workflow, task: Some(task), .. }) = details.asset.producers.first() {
        calendar =
            (!details.days.is_empty()).then(|| Calendar::of_dates(workflow.clone(), &details.days));
        if details.row_counts.len() > 1 {
            let query = [("task", task.as_str()), ("limit", "366")];
            dates = context
                .get::<Page<_>>(&format!("/v1/workflows/{workflow}/numbers"), &query)
                .await?
                .items;
            dates.reverse();
        }
        // Retention may have deleted the run.
        if let Some(run) = details.latest_run
            && let Ok(task) =
                context.get::<TaskView>(&format!("/v1/runs/{run}/tasks/{task}"), &[]).await
        {
            previews = Previews::read(context, run, &task).await;
        }
    }
    let rows =
        Vec::from_iter(dates.iter().map(|date| date.numbers.iter().find(|it| it.output.is_none())));
    let nodes = details.nodes.iter().enumerate().map(|(at, it)| {
        let (name, caption) = (it.name_in(&details.asset.namespace), term(word(it)).to_owned());
        Node::new(&at.to_string(), &name, caption, icon(it), Some(link(it)), at == 0)
    });
    let ends = Vec::from_iter(details.edges.iter().map(|&[from, to]| (from, to)));
    let picture = Map::of_nodes(nodes.collect(), &ends, t!("Lineage"));
    render(&AssetPage {
        context,
        details: &details,
        picture,
        calendar,
        plot: Plot::new(&dates, &rows),
        previews,
    })
}

fn link(asset: &AssetView) -> String {
    format!("/assets?name={}", percent_encode(&format!("{}::{}", asset.namespace, asset.name)))
}

fn icon(asset: &AssetView) -> &'static str {
    match asset.state.as_str() {
        "overdue" => "timed_out",
        "failed" => "failed",
        "stale" => "stale",
        "missing" | "unknown" => "missing",
        "running" => "running",
        "fresh" => "succeeded",
        _ => "waiting",
    }
}

fn word(asset: &AssetView) -> &str {
    match asset.state.as_str() {
        "fresh" => "asset|fresh",
        "empty" => "no runs",
        "source" => "asset|source",
        "unknown" => "asset|unknown",
        other => other,
    }
}

fn state(asset: &AssetView) -> Markup {
    widgets::state(icon(asset), word(asset))
}

fn open_dates(asset: &AssetView) -> String {
    let counts =
        asset.dates.counts().map(|(state, count)| t!("{count} {state}", count, term(state)));
    Vec::from_iter(counts).join(", ")
}

/// Returns the name of a task, with its workflow as the page names it.
fn task(context: &PageContext, of: &AssetTask) -> String {
    let task = of.task.as_ref().map(Name::as_str).map(|id| format!("/{id}"));
    format!("{}{}", context.name(&of.workflow), task.unwrap_or_default())
}
