//! The worker pages: running tasks, leases and eligibility.

use askama::Template;
use futures_util::future::try_join_all;

use super::act::Act;
use super::chart::Chart;
use super::dress::{Drawn, draw};
use super::mark;
use super::visit::Visit;
use super::vital::{self, Vital};
use crate::answer::At;
use crate::page::Page;
use crate::view::{RunView, WorkerState, WorkerView};

#[derive(Template)]
#[template(path = "workers.html")]
struct WorkersPage<'a> {
    visit: &'a Visit,
    live: Vec<WorkerView>,
    gone: Vec<WorkerView>,
    chart: Option<Chart>,
}

/// `GET /workers`.
pub(super) async fn list(visit: Visit) -> Drawn {
    let all: Page<WorkerView> = visit.get("/v1/workers", &[("limit", "1000")]).await?;
    let (live, gone) = all.items.into_iter().partition(|worker| worker.state == WorkerState::Live);
    let chart = vital::picture(&visit, Vital::Leases).await?;
    draw(&WorkersPage { visit: &visit, live, gone, chart })
}

/// Maximum runs shown for a worker.
const RUNS_MAX: usize = 20;

#[derive(Template)]
#[template(path = "worker.html")]
struct WorkerPage<'a> {
    visit: &'a Visit,
    worker: WorkerView,
    /// The runs with tasks on this worker.
    runs: Vec<RunView>,
}

/// `GET /workers/{worker}`.
pub(super) async fn page(At(id): At<u64>, visit: Visit) -> Drawn {
    let worker: WorkerView = visit.get(&format!("/v1/workers/{id}"), &[]).await?;
    let visit = &visit;
    let paths = worker.runs.iter().take(RUNS_MAX).map(|run| format!("/v1/runs/{run}"));
    let runs = paths.map(|path| async move { visit.get::<RunView>(&path, &[]).await });
    let runs = try_join_all(runs).await?;
    draw(&WorkerPage { visit, worker, runs })
}
