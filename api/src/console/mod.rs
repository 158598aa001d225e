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

mod api;
mod asset;
mod clock;
mod context;
mod cookies;
mod dbt;
mod form;
mod fragment;
mod language_choice;
mod links;
mod live_reload;
mod login;
mod memo;
mod middleware;
mod oidc;
mod pages;
mod render;
mod run_filter;
mod selection;
mod translate;
mod widgets;
mod worker_names;

use std::sync::Arc;

use axum::Router;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::routing::MethodRouter;
use quorate_wire::pkce;

use crate::server::context::AppState;
use crate::server::middleware::compression;
use api::Api;
use fragment::FragmentCache;
use pages::{
    approval, audit, backfill, channel, cluster, connection, dependency, deploy, docs, editor,
    files, home, log, log_search, pool, run, runs, schedule, setting, start, task, token, trend,
    user, version, worker, workflow,
};
use widgets::picture::LayoutCache;

/// State shared by all page handlers.
#[derive(Clone, Debug)]
pub(crate) struct Console {
    api: Api,
    /// Bypasses the API. It is for sign-in, for the page's namespace, and for live reload, which
    /// reveals only that something changed.
    app: Arc<AppState>,
    pictures: Arc<LayoutCache>,
    fragments: Arc<FragmentCache>,
    memos: Arc<Memos>,
}

#[derive(Debug, Default)]
struct Memos {
    labels: pages::cause::Labels,
    slices: pages::nested::Slices,
    projects: pages::models::Projects,
    results: pages::models::Results,
}

/// Builds the console's router. Requests that match no page go to the API.
pub(crate) fn router(api: Router, app: Arc<AppState>) -> Router {
    let (pictures, fragments, memos) = Default::default();
    let console = Console { api: Api::new(api.clone()), app, pictures, fragments, memos };
    let finalize = from_fn_with_state(console.clone(), middleware::finalize);
    let not_found_page = from_fn_with_state(console.clone(), middleware::not_found_page);
    let cookies = from_fn_with_state(console.clone(), cookies::adjust);
    let pages = routes()
        .method_not_allowed_fallback(middleware::redirect_to_form)
        .layer(finalize)
        .layer(from_fn(language_choice::apply))
        .with_state(console)
        .fallback_service(Router::new().fallback_service(api).layer(not_found_page));
    Router::new().fallback_service(pages).layer(from_fn(form::show_again)).layer(cookies)
}

macro_rules! routes {
    ($($path:expr => $($method:ident $handler:path),+ $([$layer:expr])?;)+) => {
        /// The method, in lower case, and the path template of every console route.
        pub const CONSOLE_ROUTES: &[(&str, &str)] = &[$($((stringify!($method), $path)),+),+];

        fn routes() -> Router<Console> {
            Router::new()
                $(.route($path, MethodRouter::new()$(.$method($handler))+$(.layer($layer))?))+
        }
    };
}

// Path => method and handler [layer]. Tests check the access control and the accessibility of
// every page in this table, so add no route elsewhere.
routes! {
    "/" => get home::page;
    "/runs" => get runs::page;
    "/runs/bulk" => get pages::bulk::preview, post pages::bulk::submit;
    "/runs/{run}" => get run::page;
    "/runs/{run}/events" => get run::events;
    "/runs/{run}/logs" => get pages::logs::page;
    "/runs/{run}/data" => get run::data;
    "/runs/{run}/retry" => get pages::retry::page, post pages::retry::start;
    "/runs/{run}/{act}" => post form::send;
    "/runs/{run}/tasks/{task}" => get task::page;
    "/runs/{run}/tasks/{task}/log" => get log::follow;
    "/runs/{run}/tasks/{task}/models" => get pages::models::page;
    "/runs/{run}/tasks/{task}/approve" => post approval::answer;
    "/runs/{run}/tasks/{task}/{act}" => post form::send;
    "/workflows" => get workflow::list;
    "/workflows/{name}" => get workflow::page;
    "/workflows/{name}/logs" => get log_search::page;
    "/workflows/{name}/trend" => get trend::page;
    "/workflows/{name}/numbers" => get pages::numbers::page;
    "/workflows/{name}/versions" => get version::page;
    "/workflows/{name}/files" => get files::page;
    "/workflows/{name}/edit" => get editor::page, post editor::save;
    "/workflows/{name}/run" => get start::page, post start::submit;
    "/workflows/{name}/repair" => get pages::repair::page, post pages::repair::start;
    "/workflows/{name}/{act}" => post form::send;
    "/dependencies" => get dependency::page;
    "/new" => get editor::blank, post editor::create;
    "/check" => post editor::check;
    "/schedules" => get schedule::list;
    "/schedules/{schedule}" => get schedule::page;
    "/schedules/{schedule}/{act}" => post form::send;
    "/assets" => get pages::asset::page;
    "/deploys" => get deploy::list;
    "/deploys/{deploy}" => get deploy::page;
    "/backfills" => get backfill::list, post backfill::start;
    "/backfills/{backfill}/{act}" => post form::send;
    "/approvals" => get approval::page;
    "/pools" => get pool::list, post form::send;
    "/pools/{name}" => get pool::page;
    "/pools/{name}/delete" => post pool::delete;
    "/connections" => get connection::list, post connection::save;
    "/connections/{name}" => get connection::page, post connection::save;
    "/connections/{name}/test" => post form::send;
    "/connections/{name}/delete" => post connection::delete;
    "/channels" => get channel::page, post form::send;
    "/channels/{name}/{act}" => post form::send;
    "/workers" => get worker::list;
    "/workers/{worker}" => get worker::page;
    "/workers/{worker}/{act}" => post form::send;
    "/settings" => get setting::list;
    "/settings/{kind}" => post setting::set;
    "/settings/{kind}/delete" => post form::send;
    "/tokens" => get token::list, post token::create;
    "/tokens/{name}/revoke" => post form::send;
    "/users" => get user::list, post user::create;
    "/users/{name}/update" => post user::update;
    "/users/{name}/password" => post form::send;
    "/offboard" => get pages::offboard::page, post pages::offboard::revoke;
    "/account" => get user::account, post user::set_password;
    "/account/revoke" => post form::send;
    "/namespaces" => get pages::namespace::page;
    "/namespaces/{act}" => post form::send;
    "/audit" => get audit::page;
    "/cluster" => get cluster::page;
    "/cluster/{act}" => post form::send;
    "/docs" => get docs::page;
    "/docs/{name}" => get docs::file;
    "/sign-in" => post login::sign_in;
    pkce::START_PATH => get oidc::start;
    pkce::CALLBACK_PATH => get oidc::callback;
    "/sign-out" => post login::sign_out;
    "/theme" => post context::set_theme;
    "/language" => post language_choice::save;
    "/time" => post clock::save;
    "/bell" => get live_reload::subscribe;
    "/assets/{*name}" => get asset::get [compression::asset_layer()];
}
