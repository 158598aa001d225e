//! The queue and pool pages. A pool has slots that the tasks of all workflows share.

use askama::Template;
use axum::http::Method;
use quorate_model::{Name, NameError};
use serde_json::{Value, json};

use super::act::Act;
use super::chart::Chart;
use super::dress::{Drawn, draw};
use super::form::{Form, back_to};
use super::mark;
use super::visit::Visit;
use super::vital::{self, Vital};
use crate::answer::At;
use crate::error::{Code, Failure};
use crate::page::Page;
use crate::view::{PoolAccepted, PoolView, QueuedView, RunView};

/// Maximum queued tasks, and queued runs, shown.
const QUEUED: &str = "20";

#[derive(Template)]
#[template(path = "pools.html")]
struct PoolsPage<'a> {
    visit: &'a Visit,
    pools: Page<PoolView>,
    /// The tasks at the front of the queue.
    queued: Vec<QueuedView>,
    /// Runs queued by a concurrency limit.
    runs: Page<RunView>,
    chart: Option<Chart>,
}

/// `GET /pools`.
pub(super) async fn list(visit: Visit) -> Drawn {
    let pools = visit.get_page("/v1/pools", &[]).await?;
    let queued: Page<QueuedView> = visit.get("/v1/queue", &[("limit", QUEUED)]).await?;
    let runs = visit.get("/v1/runs", &[("state", "queued"), ("limit", QUEUED)]).await?;
    let chart = vital::picture(&visit, Vital::Queue).await?;
    draw(&PoolsPage { visit: &visit, pools, queued: queued.items, runs, chart })
}

#[derive(Template)]
#[template(path = "pool.html")]
struct PoolPage<'a> {
    visit: &'a Visit,
    pool: PoolView,
}

/// `GET /pools/{name}`.
pub(super) async fn page(At(name): At<Name>, visit: Visit) -> Drawn {
    let pool = visit.get(&format!("/v1/pools/{name}"), &[]).await?;
    draw(&PoolPage { visit: &visit, pool })
}

/// `POST /pools`: creates a pool or changes its number of slots.
pub(super) async fn set(visit: Visit, form: Form) -> Drawn {
    let name: Result<Name, NameError> = form.one("name").parse();
    let name = name.map_err(|error| Failure::new(Code::Validation, error.to_string()))?;
    // An invalid number is passed on, so that the API reports the error.
    let slots = form.one("slots");
    let slots = slots.parse::<u32>().map_or_else(|_| Value::from(slots), Value::from);
    let (path, body) = (format!("/v1/pools/{name}"), json!({ "slots": slots }));
    visit.console.api.send::<PoolAccepted>(Method::PUT, &path, &[], &body).await?;
    Ok(back_to("/pools"))
}

/// `POST /pools/{name}/delete`.
pub(super) async fn delete(At(name): At<Name>, visit: Visit) -> Drawn {
    let path = format!("/v1/pools/{name}");
    visit.console.api.send::<Value>(Method::DELETE, &path, &[], &Value::Null).await?;
    Ok(back_to("/pools"))
}
