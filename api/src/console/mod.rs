//! The web console. Pages are rendered on the server and work without JavaScript. Scripts only add
//! live updates and shortcuts.
//!
//! The console is an ordinary API client: pages read from the `/v1` routes, and forms write to
//! them. There is therefore only one read path and one write path.
//!
//! ```text
//! browser ─► middleware ─► page ─► Api ─► the routes of /v1
//!             │                       │ calls the API as the signed-in user
//!             │ rejects cross-site requests, renders error pages
//! ```

mod actions;
mod api;
mod asset;
mod clock;
mod context;
mod cookies;
mod form;
mod fragment;
mod links;
mod live_reload;
mod login;
mod middleware;
mod oidc;
mod pages;
mod render;
mod run_filter;
mod widgets;
mod worker_names;

use std::sync::Arc;

use axum::Router;
use axum::middleware::from_fn_with_state;
use axum::routing::{get, post};
use quorate_wire::pkce;

use crate::server::context::AppState;
use crate::server::middleware::compression;
use api::Api;
use fragment::FragmentCache;
use pages::{
    approval, audit, backfill, channel, cluster, dependency, docs, editor, files, home, log, pool,
    run, runs, schedule, setting, start, task, token, trend, user, version, worker, workflow,
};
use widgets::picture::LayoutCache;

/// State shared by all page handlers.
#[derive(Clone, Debug)]
pub(crate) struct Console {
    api: Api,
    /// Bypasses the API. It is for sign-in, and for live reload, which reveals only
    /// that something changed.
    app: Arc<AppState>,
    pictures: Arc<LayoutCache>,
    fragments: Arc<FragmentCache>,
}

/// Builds the console's router. Requests that match no page go to the API.
pub(crate) fn router(api: Router, app: Arc<AppState>) -> Router {
    let (pictures, fragments) = (Arc::default(), Arc::default());
    let console = Console { api: Api::new(api.clone()), app, pictures, fragments };
    let finalize = from_fn_with_state(console.clone(), middleware::finalize);
    let not_found_page = from_fn_with_state(console.clone(), middleware::not_found_page);
    let cookies = from_fn_with_state(console.clone(), cookies::adjust);
    routes()
        .method_not_allowed_fallback(middleware::redirect_to_form)
        .layer(finalize)
        .with_state(console)
        .fallback_service(Router::new().fallback_service(api).layer(not_found_page))
        .layer(cookies)
}

#[rustfmt::skip]
fn routes() -> Router<Console> {
    Router::new()
        .route("/", get(home::page))
        .route("/runs", get(runs::page))
        .route("/runs/bulk", get(pages::bulk::preview).post(pages::bulk::submit))
        .route("/runs/{run}", get(run::page))
        .route("/runs/{run}/events", get(run::events))
        .route("/runs/{run}/logs", get(run::logs))
        .route("/runs/{run}/data", get(run::data))
        .route("/runs/{run}/{act}", post(actions::send))
        .route("/runs/{run}/tasks/{task}", get(task::page))
        .route("/runs/{run}/tasks/{task}/log", get(log::follow))
        .route("/runs/{run}/tasks/{task}/approve", post(approval::answer))
        .route("/runs/{run}/tasks/{task}/{act}", post(actions::send))
        .route("/workflows", get(workflow::list))
        .route("/workflows/{name}", get(workflow::page))
        .route("/workflows/{name}/trend", get(trend::page))
        .route("/workflows/{name}/versions", get(version::page))
        .route("/workflows/{name}/files", get(files::page))
        .route("/workflows/{name}/edit", get(editor::page).post(editor::save))
        .route("/workflows/{name}/run", get(start::page).post(start::submit))
        .route("/workflows/{name}/{act}", post(actions::send))
        .route("/dependencies", get(dependency::page))
        .route("/new", get(editor::blank).post(editor::create))
        .route("/check", post(editor::check))
        .route("/schedules", get(schedule::list))
        .route("/schedules/{schedule}", get(schedule::page))
        .route("/schedules/{schedule}/{act}", post(actions::send))
        .route("/backfills", get(backfill::list).post(backfill::start))
        .route("/backfills/{backfill}/{act}", post(actions::send))
        .route("/approvals", get(approval::page))
        .route("/pools", get(pool::list).post(pool::set))
        .route("/pools/{name}", get(pool::page))
        .route("/pools/{name}/delete", post(pool::delete))
        .route("/channels", get(channel::page))
        .route("/channels/{name}/{act}", post(actions::send))
        .route("/workers", get(worker::list))
        .route("/workers/{worker}", get(worker::page))
        .route("/workers/{worker}/{act}", post(actions::send))
        .route("/settings", get(setting::list))
        .route("/settings/{kind}", post(setting::set))
        .route("/settings/{kind}/delete", post(setting::delete))
        .route("/tokens", get(token::list).post(token::create))
        .route("/tokens/{name}/revoke", post(token::revoke))
        .route("/users", get(user::list).post(user::create))
        .route("/users/{name}/update", post(user::update))
        .route("/users/{name}/password", post(user::reset))
        .route("/users/{name}/delete", post(user::delete))
        .route("/account", get(user::account).post(user::set_password))
        .route("/account/revoke", post(user::revoke))
        .route("/audit", get(audit::page))
        .route("/cluster", get(cluster::page))
        .route("/cluster/{act}", post(actions::send))
        .route("/docs", get(docs::page))
        .route("/docs/{name}", get(docs::file))
        .route("/sign-in", post(login::sign_in))
        .route(pkce::START_PATH, get(oidc::start))
        .route(pkce::CALLBACK_PATH, get(oidc::callback))
        .route("/sign-out", post(login::sign_out))
        .route("/theme", post(context::set_theme))
        .route("/time", post(clock::save))
        .route("/bell", get(live_reload::subscribe))
        .route("/assets/{*name}", get(asset::get).layer(compression::asset_layer()))
}
