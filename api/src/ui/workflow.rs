//! The workflow list with recent results, and the page of one workflow.

use askama::Template;
use futures_util::future::try_join_all;
use quorate_model::Name;

use super::act::Act;
use super::api::Trouble;
use super::dress::{Drawn, draw};
use super::grid::{Grid, RUNS_MAX};
use super::mark;
use super::picture::{self, Picture};
use super::runs::Bars;
use super::visit::Visit;
use crate::answer::At;
use crate::page::Page;
use crate::view::{InstantView, RunView, ScheduleView, WorkflowSummary, WorkflowView};

/// Workflows per page. Each costs a query for its runs.
const LIMIT: &str = "25";

/// Maximum schedules fetched for the page, to find each workflow's next scheduled time.
const SCHEDULES: &str = "1000";

/// Recent runs shown per workflow.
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
    /// The most recent runs.
    bars: Bars,
    /// The next scheduled time.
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

    /// Returns the label of the pause or resume button.
    fn switch(&self) -> &'static str {
        if self.workflow.pause.is_some() { "Resume" } else { "Pause" }
    }
}

/// `GET /workflows`. `q` filters by part of the name, and `label` by label.
pub(super) async fn list(visit: Visit) -> Drawn {
    let pairs = ["q", "label", "page_token"].map(|name| (name, visit.asked(name)));
    let pairs = pairs.into_iter().filter(|(_, value)| !value.is_empty());
    let query: Vec<_> = pairs.chain([("limit", LIMIT)]).collect();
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
    // The list omits the pending catch-up, so fetch each paused schedule separately.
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
