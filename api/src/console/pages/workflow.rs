//! The workflow list with recent results, and the page of one workflow.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use quorate_model::{Name, UNSAVED_VERSION};
use quorate_wire::page::Page;
use quorate_wire::view::{
    DateView, RunView, ScheduleView, ScheduledTimeView, TriggerView, WorkflowSummary, WorkflowView,
};

use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::Action;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::widgets::bars::Bars;
use crate::console::widgets::grid::{COLUMNS_MAX, Grid};
use crate::console::widgets::picture::{self, Picture};
use crate::language::t;
use crate::server::request::Path;

/// Workflows per page. Each costs a query for its runs.
const LIMIT: &str = "25";

/// Maximum schedules fetched for the page, over all of its workflows.
const SCHEDULES: &str = "1000";

/// Maximum workflow names in one query. A percent-encoded name can take 720 bytes of the URL.
const NAMES_PER_QUERY: usize = 15;

/// Schedules shown per workflow.
const SCHEDULES_SHOWN: usize = 3;

/// Triggers shown per workflow.
const TRIGGERS_SHOWN: usize = 3;

/// Runs fetched for the page of a workflow.
const RUNS_MAX: usize = COLUMNS_MAX;

/// Recent runs shown per workflow.
const LATEST: &str = "14";

#[derive(Template)]
#[template(path = "workflows.html")]
struct WorkflowsPage<'a> {
    context: &'a PageContext,
    workflows: Vec<Listed>,
    next: Option<String>,
}

/// A workflow in the list.
struct Listed {
    workflow: WorkflowSummary,
    /// The most recent runs.
    bars: Bars,
    /// The first [`SCHEDULES_SHOWN`] schedules.
    schedules: Vec<ScheduleView>,
    more_schedules: usize,
    /// The next scheduled time.
    coming: Option<ScheduledTimeView>,
}

impl Listed {
    fn of(schedules: &[ScheduleView], workflow: WorkflowSummary) -> Self {
        let own = schedules.iter().filter(|schedule| schedule.workflow == workflow.name);
        let upcoming = own.clone().filter_map(|schedule| schedule.next.as_ref());
        Self {
            bars: Bars::of_workflow(&workflow.recent_runs),
            coming: upcoming.min_by_key(|next| next.at).cloned(),
            more_schedules: own.clone().count().saturating_sub(SCHEDULES_SHOWN),
            schedules: own.take(SCHEDULES_SHOWN).cloned().collect(),
            workflow,
        }
    }

    fn triggers(&self) -> &[TriggerView] {
        let all = &self.workflow.triggers;
        &all[..all.len().min(TRIGGERS_SHOWN)]
    }

    fn more_triggers(&self) -> usize {
        self.workflow.triggers.len().saturating_sub(TRIGGERS_SHOWN)
    }

    fn switch<'a>(&self, context: &'a PageContext) -> Action<'a> {
        let (name, is_on) = (&self.workflow.name, self.workflow.pause.is_none());
        let label = if is_on { "Pause" } else { "Resume" };
        let form =
            Action::button(label, context, format!("/workflows/{name}/{}", label.to_lowercase()));
        form.switch(is_on, t!("{name} is active", context.name(name)))
    }
}

/// An unsaved run says nothing about the health of the stored workflow with its name.
fn is_saved(run: &RunView) -> bool {
    run.version != UNSAVED_VERSION
}

/// Whether a run holds the items of a `for_each` task. Such a run has the workflow name of its
/// parent, and tasks named `TASK.0`, `TASK.1` and so on.
fn holds_items(run: &RunView) -> bool {
    run.parent.as_ref().is_some_and(|parent| {
        let prefix = format!("{}.", parent.task);
        run.task_states.keys().all(|id| id.as_str().starts_with(&prefix))
    })
}

/// Fetches the newest saved runs of a workflow with their task states, including sub-workflow runs.
async fn newest_runs(context: &PageContext, name: &Name) -> Result<Vec<RunView>, PageError> {
    let (path, limit) = (format!("/v1/workflows/{name}/runs"), RUNS_MAX.to_string());
    let query = [("children", "true"), ("tasks", "true"), ("limit", limit.as_str())];
    let all: Page<RunView> = context.get(&path, &query).await?;
    let mut runs = all.items;
    runs.retain(|run| !holds_items(run));
    if runs.len() < RUNS_MAX && all.next_page_token.is_some() {
        // The child runs of `for_each` tasks took the place of older runs.
        runs.extend(context.get::<Page<RunView>>(&path, &query[1..]).await?.items);
        runs.sort_by_key(|run| Reverse((run.created_at, run.id)));
        runs.dedup_by_key(|run| run.id);
        runs.truncate(RUNS_MAX);
    }
    runs.retain(is_saved);
    Ok(runs)
}

/// `GET /workflows`. `q` filters by part of the name, and `label` by label.
pub(crate) async fn list(context: PageContext) -> PageResult {
    let pairs = ["q", "label", "page_token"].map(|name| (name, context.param(name)));
    let pairs = pairs.into_iter().filter(|(_, value)| !value.is_empty());
    let query: Vec<_> =
        pairs.chain([("limit", LIMIT), ("recent_runs", LATEST), ("dates", "true")]).collect();
    let found: Page<WorkflowSummary> = context.get("/v1/workflows", &query).await?;
    let mut schedules = Vec::new();
    for workflows in found.items.chunks(NAMES_PER_QUERY) {
        let names = workflows.iter().map(|workflow| ("workflow", workflow.name.as_str()));
        let query: Vec<_> = names.chain([("limit", SCHEDULES)]).collect();
        let page: Page<ScheduleView> = context.get("/v1/schedules", &query).await?;
        schedules.extend(page.items);
    }
    let workflows = found.items.into_iter().map(|one| Listed::of(&schedules, one)).collect();
    render(&WorkflowsPage { context: &context, workflows, next: found.next_page_token })
}

#[derive(Template)]
#[template(path = "workflow.html")]
struct WorkflowPage<'a> {
    context: &'a PageContext,
    workflow: &'a WorkflowView,
    picture: Option<Picture>,
    grid: Grid,
    /// The page token of the dates before the grid.
    earlier: Option<String>,
    runs: Vec<RunView>,
    schedules: Vec<ScheduleView>,
}

/// Runs in the list below the grid.
const LISTED: usize = 8;

/// `GET /workflows/{name}`. `from` and `to` select the dates of the grid.
pub(crate) async fn page(Path(name): Path<Name>, context: PageContext) -> PageResult {
    let workflow: WorkflowView = context.get(&format!("/v1/workflows/{name}"), &[]).await?;
    let runs = newest_runs(&context, &name).await?;
    let columns = Grid::columns(&workflow).to_string();
    let pairs = ["from", "to", "page_token"].map(|name| (name, context.param(name)));
    let pairs = pairs.into_iter().filter(|(_, value)| !value.is_empty());
    let query: Vec<_> = pairs.chain([("tasks", "true"), ("limit", columns.as_str())]).collect();
    let dates: Page<DateView> = context.get(&format!("/v1/workflows/{name}/dates"), &query).await?;
    let schedules: Page<ScheduleView> =
        context.get("/v1/schedules", &[("workflow", name.as_str())]).await?;
    let mut schedules = schedules.items;
    // The list omits the pending catch-up, so fetch each paused schedule separately.
    for one in schedules.iter_mut().filter(|one| one.pause.is_some()) {
        *one = context.get(&format!("/v1/schedules/{}", one.id), &[]).await?;
    }
    let zones = upstream_zones(&context, &dates.items).await;
    render(&WorkflowPage {
        context: &context,
        schedules,
        picture: picture::of_workflow(&context, &workflow.tasks).await?,
        workflow: &workflow,
        runs: runs.iter().take(LISTED).cloned().collect(),
        grid: Grid::of(&workflow, dates.items, &runs, &zones, &context.now),
        earlier: dates.next_page_token,
    })
}

/// Returns the time zones of the readable workflows that have made a date stale.
async fn upstream_zones(context: &PageContext, dates: &[DateView]) -> BTreeMap<Name, String> {
    let inputs = dates.iter().flat_map(|date| &date.tasks).filter_map(|task| task.stale.as_ref());
    let names: BTreeSet<&Name> = inputs.filter_map(|input| input.workflow.as_ref()).collect();
    let mut zones = BTreeMap::new();
    for name in names {
        let path = format!("/v1/workflows/{}", context.namespace.relative(name));
        if let Ok(found) = context.get::<WorkflowView>(&path, &[]).await {
            zones.insert(name.clone(), found.timezone);
        }
    }
    zones
}
