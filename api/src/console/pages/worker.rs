//! The worker pages: running tasks, leases and eligibility.

use askama::Template;
use futures_util::future::try_join_all;
use quorate_wire::page::Page;
use quorate_wire::view::{RunView, WorkerState, WorkerView};

use crate::console::actions::Act;
use crate::console::context::Visit;
use crate::console::render::{Drawn, draw};
use crate::console::widgets;
use crate::console::widgets::chart::Chart;
use crate::console::widgets::metrics::{self, Vital};
use crate::server::request::At;

#[derive(Template)]
#[template(path = "workers.html")]
struct WorkersPage<'a> {
    visit: &'a Visit,
    live: Vec<WorkerView>,
    gone: Vec<WorkerView>,
    chart: Option<Chart>,
}

/// `GET /workers`.
pub(crate) async fn list(visit: Visit) -> Drawn {
    let all: Page<WorkerView> = visit.get("/v1/workers", &[("limit", "1000")]).await?;
    let (live, gone) = all.items.into_iter().partition(|worker| worker.state == WorkerState::Live);
    let chart = metrics::picture(&visit, Vital::Leases).await?;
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
pub(crate) async fn page(At(id): At<u64>, visit: Visit) -> Drawn {
    let worker: WorkerView = visit.get(&format!("/v1/workers/{id}"), &[]).await?;
    let visit = &visit;
    let paths = worker.runs.iter().take(RUNS_MAX).map(|run| format!("/v1/runs/{run}"));
    let runs = paths.map(|path| async move { visit.get::<RunView>(&path, &[]).await });
    let runs = try_join_all(runs).await?;
    draw(&WorkerPage { visit, worker, runs })
}
