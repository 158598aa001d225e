//! The web console. Pages are rendered on the server and work without JavaScript. Scripts only add
//! live updates and shortcuts.
//!
//! The console is an ordinary API client: pages read from the `/v1` routes, and forms write to
//! them. There is therefore only one read path and one write path.
//!
//! ```text
//! browser ─► dress ─► page ─► Api ─► the routes of /v1
//!             │                  │ calls the API as the signed-in user
//!             │ rejects cross-site requests, renders error pages
//! ```

mod act;
mod ansi;
mod api;
mod approval;
mod asset;
mod audit;
mod backfill;
mod bell;
mod calendar;
mod channel;
mod chart;
mod cluster;
mod docs;
mod door;
mod dress;
mod editor;
mod field;
mod form;
mod grid;
mod home;
mod log;
mod mark;
mod picture;
mod piece;
mod pool;
mod run;
mod runs;
mod schedule;
mod setting;
mod start;
mod task;
mod timeline;
mod token;
mod trend;
mod version;
mod visit;
mod vital;
mod worker;
mod workflow;

use std::sync::Arc;

use axum::routing::{get, post};
use axum::{Router, middleware};

use crate::edge::Edge;
use crate::pack;
use api::Api;
use picture::Pictures;
use piece::Drawings;

/// State shared by all page handlers.
#[derive(Clone, Debug)]
struct Console {
    api: Api,
    /// Bypasses the API. It is for live reload, which reveals only that something changed.
    edge: Arc<Edge>,
    pictures: Arc<Pictures>,
    drawings: Arc<Drawings>,
}

/// Builds the console's router. Requests that match no page go to the API.
#[rustfmt::skip]
pub(crate) fn before(api: Router, edge: Arc<Edge>) -> Router {
    let (pictures, drawings) = (Arc::default(), Arc::default());
    let console = Console { api: Api::new(api.clone()), edge, pictures, drawings };
    let dress = middleware::from_fn_with_state(console.clone(), dress::dress);
    let stray = middleware::from_fn_with_state(console.clone(), dress::stray);
    Router::new()
        .route("/", get(home::page))
        .route("/runs", get(runs::page))
        .route("/runs/{run}", get(run::page))
        .route("/runs/{run}/events", get(run::events))
        .route("/runs/{run}/logs", get(run::logs))
        .route("/runs/{run}/data", get(run::data))
        .route("/runs/{run}/{act}", post(act::send))
        .route("/runs/{run}/tasks/{task}", get(task::page))
        .route("/runs/{run}/tasks/{task}/log", get(log::follow))
        .route("/runs/{run}/tasks/{task}/approve", post(approval::answer))
        .route("/runs/{run}/tasks/{task}/{act}", post(act::send))
        .route("/workflows", get(workflow::list))
        .route("/workflows/{name}", get(workflow::page))
        .route("/workflows/{name}/trend", get(trend::page))
        .route("/workflows/{name}/versions", get(version::page))
        .route("/workflows/{name}/edit", get(editor::page).post(editor::save))
        .route("/workflows/{name}/run", get(start::page).post(start::submit))
        .route("/workflows/{name}/{act}", post(act::send))
        .route("/new", get(editor::blank).post(editor::create))
        .route("/check", post(editor::check))
        .route("/schedules", get(schedule::list))
        .route("/schedules/{schedule}", get(schedule::page))
        .route("/schedules/{schedule}/{act}", post(act::send))
        .route("/backfills", get(backfill::list).post(backfill::start))
        .route("/backfills/{backfill}/{act}", post(act::send))
        .route("/approvals", get(approval::page))
        .route("/pools", get(pool::list).post(pool::set))
        .route("/pools/{name}", get(pool::page))
        .route("/pools/{name}/delete", post(pool::delete))
        .route("/channels", get(channel::page))
        .route("/channels/{name}/{act}", post(act::send))
        .route("/workers", get(worker::list))
        .route("/workers/{worker}", get(worker::page))
        .route("/workers/{worker}/{act}", post(act::send))
        .route("/settings", get(setting::list))
        .route("/settings/{kind}", post(setting::set))
        .route("/settings/{kind}/delete", post(setting::delete))
        .route("/tokens", get(token::list).post(token::create))
        .route("/tokens/{name}/revoke", post(token::revoke))
        .route("/audit", get(audit::page))
        .route("/cluster", get(cluster::page))
        .route("/cluster/{act}", post(act::send))
        .route("/docs", get(docs::page))
        .route("/docs/{name}", get(docs::file))
        .route("/sign-in", post(door::sign_in))
        .route("/sign-out", post(door::sign_out))
        .route("/theme", post(visit::set_theme))
        .route("/bell", get(bell::ring))
        .route("/assets/{name}", get(asset::get).layer(pack::tight_layer()))
        .method_not_allowed_fallback(dress::step_back)
        .layer(dress)
        .with_state(console)
        .fallback_service(Router::new().fallback_service(api).layer(stray))
}
