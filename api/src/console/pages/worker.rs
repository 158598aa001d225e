//! The worker pages: capacity, running tasks, leases and eligibility.

use askama::Template;
use futures_util::future::try_join_all;
use quorate_wire::page::Page;
use quorate_wire::view::{MachineView, RunView, WorkerState, WorkerView};

use crate::console::context::PageContext;
use crate::console::form::Action;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::widgets::chart::Chart;
use crate::console::widgets::metrics::{self, Metric};
use crate::language::{t, term};
use crate::server::request::Path;

#[derive(Template)]
#[template(path = "workers.html")]
struct WorkersPage<'a> {
    context: &'a PageContext,
    live: Vec<WorkerView>,
    gone: Vec<WorkerView>,
    chart: Option<Chart>,
}

/// How much of one of a worker's capacities its tasks hold.
struct Gauge {
    name: &'static str,
    text: String,
    percent: u64,
}

impl Gauge {
    /// Returns the use of the machine's disk, memory and CPUs.
    fn of_machine(machine: &MachineView) -> Vec<Self> {
        let gauge = |name, all: u64, free: u64| {
            let used = all.saturating_sub(free);
            let text = t!("{taken} of {total}", widgets::bytes(&used), widgets::bytes(&all));
            Self { name, text, percent: used.saturating_mul(100) / all.max(1) }
        };
        let percent = machine.cpu_percent;
        vec![
            gauge("Disk used", machine.disk_bytes, machine.disk_free_bytes),
            gauge("Memory used", machine.memory_bytes, machine.memory_available_bytes),
            Self { name: "CPU used", text: format!("{percent}%"), percent },
        ]
    }

    /// Returns the gauges of CPU, memory and slots. CPU and memory count what tasks request with
    /// `resources`, not what they use.
    fn all(worker: &WorkerView) -> Vec<Self> {
        let gauge = |name, taken: u64, all: u64, format: fn(&u64) -> String, unit: &str| Self {
            name,
            text: t!("{taken} of {total}", format(&taken), format(&all)) + unit,
            percent: (taken.saturating_mul(100) / all.max(1)).min(100),
        };
        let (taken, all) = (worker.taken, worker.resources);
        let unit = if all.cpu_millis == 1_000 { term(" core") } else { term(" cores") };
        let slots = worker.slots_used() as u64;
        vec![
            gauge("CPU reserved", taken.cpu_millis.into(), all.cpu_millis.into(), cores, unit),
            gauge("Memory reserved", taken.memory_bytes, all.memory_bytes, widgets::bytes, ""),
            gauge("Slots used", slots, worker.slots.into(), u64::to_string, ""),
        ]
    }
}

/// Formats thousandths of a core, such as `0.25`.
fn cores(millis: &u64) -> String {
    let text = format!("{}.{:03}", millis / 1_000, millis % 1_000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// `GET /workers`.
pub(crate) async fn list(context: PageContext) -> PageResult {
    let all: Page<WorkerView> = context.get("/v1/workers", &[("limit", "1000")]).await?;
    let (live, gone) = all.items.into_iter().partition(|worker| worker.state == WorkerState::Live);
    let chart = metrics::picture(&context, Metric::Leases).await?;
    render(&WorkersPage { context: &context, live, gone, chart })
}

/// Maximum runs shown for a worker.
const RUNS_MAX: usize = 20;

#[derive(Template)]
#[template(path = "worker.html")]
struct WorkerPage<'a> {
    context: &'a PageContext,
    worker: WorkerView,
    /// The runs with tasks on this worker.
    runs: Vec<RunView>,
}

/// `GET /workers/{worker}`.
pub(crate) async fn page(Path(id): Path<u64>, context: PageContext) -> PageResult {
    let worker: WorkerView = context.get(&format!("/v1/workers/{id}"), &[]).await?;
    let context = &context;
    let paths = worker.runs.iter().take(RUNS_MAX).map(|run| format!("/v1/runs/{run}"));
    let runs = paths.map(|path| async move { context.get::<RunView>(&path, &[]).await });
    let runs = try_join_all(runs).await?;
    render(&WorkerPage { context, worker, runs })
}
