//! The workflows: how each fared lately, and what one of them is made of.

use askama::Template;
use futures_util::future::try_join_all;
use quorate_model::Name;
use quorate_wire::page::Page;
use quorate_wire::view::{InstantView, RunView, ScheduleView, WorkflowSummary, WorkflowView};

use super::act::Act;
use super::api::Trouble;
use super::dress::{Drawn, draw};
use super::grid::{Grid, RUNS_MAX};
use super::mark;
use super::picture::{self, Picture};
use super::runs::Bars;
use super::visit::Visit;
use crate::server::response::At;

/// Workflows on a page: what it takes is to look up the runs of each.
const LIMIT: &str = "25";

/// Schedules of all of them together, of which the next to come is shown.
const SCHEDULES: &str = "1000";

/// Runs shown with each of them.
const LATEST: &str = "14";

#[derive(Template)]
#[template(path = "workflows.html")]
struct WorkflowsPage<'a> {
    visit: &'a Visit,
    workflows: Vec<Listed>,
    next: Option<String>,
}

/// A workflow in the list.
struct Listed {
    workflow: WorkflowSummary,
    newest: Option<RunView>,
    /// Its last few runs.
    bars: Bars,
    /// When it begins by itself.
    coming: Option<InstantView>,
}

impl Listed {
    async fn of(
        visit: &Visit,
        schedules: &[ScheduleView],
        workflow: WorkflowSummary,
    ) -> Result<Self, Trouble> {
        let path = format!("/v1/workflows/{}/runs", workflow.name);
        let runs: Page<RunView> = visit.get(&path, &[("limit", LATEST)]).await?;
        let own = schedules.iter().filter(|schedule| schedule.workflow == workflow.name);
        let coming = own.filter_map(|schedule| schedule.next.clone()).min_by_key(|next| next.at);
        let newest = runs.items.first().cloned();
        Ok(Self { workflow, newest, bars: Bars::of(runs.items), coming })
    }

    /// What its button does.
    fn switch(&self) -> &'static str {
        if self.workflow.pause.is_some() { "Resume" } else { "Pause" }
    }
}

/// `GET /workflows`; with `q` those that have it in their name, with `label` those that have it.
pub(super) async fn list(visit: Visit) -> Drawn {
    let asked = ["q", "label", "page_token"].map(|name| (name, visit.asked(name)));
    let asked = asked.into_iter().filter(|(_, value)| !value.is_empty());
    let query: Vec<_> = asked.chain([("limit", LIMIT)]).collect();
    let found: Page<WorkflowSummary> = visit.get("/v1/workflows", &query).await?;
    let names = found.items.iter().map(|workflow| ("workflow", workflow.name.as_str()));
    let query: Vec<_> = names.chain([("limit", SCHEDULES)]).collect();
    let schedules: Page<ScheduleView> = visit.get("/v1/schedules", &query).await?;
    let (visit, schedules) = (&visit, &schedules.items);
    let listed = found.items.into_iter().map(|workflow| Listed::of(visit, schedules, workflow));
    let workflows = try_join_all(listed).await?;
    draw(&WorkflowsPage { visit, workflows, next: found.next_page_token })
}

#[derive(Template)]
#[template(path = "workflow.html")]
struct WorkflowPage<'a> {
    visit: &'a Visit,
    workflow: &'a WorkflowView,
    picture: Option<Picture>,
    grid: Grid,
    runs: Vec<RunView>,
    schedules: Vec<ScheduleView>,
}

/// Runs in the list below the grid.
const LISTED: usize = 8;

/// `GET /workflows/{name}`.
pub(super) async fn page(At(name): At<Name>, visit: Visit) -> Drawn {
    let workflow: WorkflowView = visit.get(&format!("/v1/workflows/{name}"), &[]).await?;
    let limit = RUNS_MAX.to_string();
    let path = format!("/v1/workflows/{name}/runs");
    let runs: Page<RunView> = visit.get(&path, &[("tasks", "true"), ("limit", &limit)]).await?;
    let schedules: Page<ScheduleView> =
        visit.get("/v1/schedules", &[("workflow", name.as_str())]).await?;
    let mut schedules = schedules.items;
    // What they make up for is told of each by itself.
    for one in schedules.iter_mut().filter(|one| one.pause.is_some()) {
        *one = visit.get(&format!("/v1/schedules/{}", one.id), &[]).await?;
    }
    draw(&WorkflowPage {
        visit: &visit,
        schedules,
        picture: picture::of_workflow(&visit.console.pictures, &workflow.tasks).await?,
        workflow: &workflow,
        runs: runs.items.iter().take(LISTED).cloned().collect(),
        grid: Grid::of(&workflow.tasks, runs.items),
    })
}
