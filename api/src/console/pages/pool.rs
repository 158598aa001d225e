//! The queue and pool pages. A pool has slots that the tasks of all workflows share.

use askama::Template;
use quorate_model::Name;
use quorate_wire::page::Page;
use quorate_wire::view::{PoolView, QueuedView, RunView};

use crate::console::context::PageContext;
use crate::console::form::{Action, Field, Form, back_to};
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::widgets::chart::Chart;
use crate::console::widgets::metrics::{self, Metric};
use crate::server::request::Path;

/// Maximum queued tasks, and queued runs, shown.
const QUEUED: &str = "20";

#[derive(Template)]
#[template(path = "pools.html")]
struct PoolsPage<'a> {
    context: &'a PageContext,
    pools: Page<PoolView>,
    /// The tasks at the front of the queue.
    queued: Vec<QueuedView>,
    /// Runs queued by a concurrency limit.
    runs: Page<RunView>,
    chart: Option<Chart>,
}

/// `GET /pools`.
pub(crate) async fn list(context: PageContext) -> PageResult {
    let pools = context.get_page("/v1/pools", &[]).await?;
    let queued: Page<QueuedView> = context.get("/v1/queue", &[("limit", QUEUED)]).await?;
    let runs = context.get("/v1/runs", &[("state", "queued"), ("limit", QUEUED)]).await?;
    let chart = metrics::picture(&context, Metric::Queue).await?;
    render(&PoolsPage { context: &context, pools, queued: queued.items, runs, chart })
}

#[derive(Template)]
#[template(path = "pool.html")]
struct PoolPage<'a> {
    context: &'a PageContext,
    pool: PoolView,
}

/// `GET /pools/{name}`.
pub(crate) async fn page(Path(name): Path<Name>, context: PageContext) -> PageResult {
    let pool = context.get(&format!("/v1/pools/{name}"), &[]).await?;
    render(&PoolPage { context: &context, pool })
}

/// `POST /pools/{name}/delete`.
pub(crate) async fn delete(context: PageContext, form: Form) -> PageResult {
    form.request(&context)?.send::<()>().await?;
    Ok(back_to("/pools"))
}
