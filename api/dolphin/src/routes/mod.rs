//! The table of routes, and the steps that all of them share.

mod backfill;
mod batch;
mod control;
mod definitions;
mod instances;
mod lists;
mod login;
mod logs;
mod projects;
mod resource_changes;
mod resources;
mod schedules;
mod start;
mod start_params;
mod task_definitions;
mod tasks;
mod transfer;

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use futures_util::future::BoxFuture;
use tokio::sync::Mutex;

use crate::api::Api;
use crate::call::{Answer, Call};
use crate::failure::Failure;
use crate::options::{Options, ROOT};
use crate::params::{self, Params};

static RESOURCE_CHANGES: Mutex<()> = Mutex::const_new(());

struct Route {
    method: &'static str,
    path: &'static str,
    /// Must act on each parameter that DolphinScheduler acts on, or refuse its value.
    handler: fn(&Call) -> BoxFuture<'_, Answer>,
}

macro_rules! routes {
    ($($method:ident $path:literal => $handler:path;)+) => {
        const ROUTES: &[Route] = &[$(Route {
            method: stringify!($method),
            path: $path,
            handler: |call| Box::pin($handler(call)),
        }),+];
    };
}

// `P` is the path of a project, and `:NAME` is a number.
routes! {
    POST "login" => login::login;
    GET "users/get-user-info" => login::user;
    GET "projects" => projects::page;
    POST "projects" => projects::create;
    GET "projects/list" => projects::list;
    GET "projects/created-and-authed" => projects::list;
    GET "P" => projects::get;
    PUT "P" => projects::update;
    DELETE "P" => projects::delete;
    GET "P/project-preference" => projects::preference;
    GET "P/task-definition" => task_definitions::page;
    GET "P/task-definition/gen-task-codes" => task_definitions::new_codes;
    POST "P/task-definition/save-single" => task_definitions::create;
    GET "P/task-definition/:code" => task_definitions::get;
    PUT "P/task-definition/:code" => task_definitions::update;
    PUT "P/task-definition/:code/with-upstream" => task_definitions::update;
    GET "P/process-definition" => definitions::page;
    POST "P/process-definition" => definitions::create;
    GET "P/process-definition/list" => definitions::list;
    GET "P/process-definition/all" => definitions::list;
    GET "P/process-definition/simple-list" => definitions::names;
    GET "P/process-definition/query-process-definition-list" => definitions::names;
    GET "P/process-definition/query-task-definition-list" => task_definitions::names;
    GET "P/process-definition/batch-query-tasks" => task_definitions::of_workflows;
    GET "P/process-definition/query-by-name" => definitions::by_name;
    GET "P/process-definition/verify-name" => definitions::verify_name;
    POST "P/process-definition/import" => transfer::import;
    POST "P/process-definition/batch-export" => transfer::export;
    POST "P/process-definition/batch-delete" => batch::delete_definitions;
    GET "P/process-definition/:code" => definitions::get;
    PUT "P/process-definition/:code" => definitions::update;
    DELETE "P/process-definition/:code" => definitions::delete;
    GET "P/process-definition/:code/tasks" => task_definitions::of_workflow;
    POST "P/process-definition/:code/release" => definitions::release;
    GET "P/schedules" => schedules::page;
    POST "P/schedules" => schedules::create;
    POST "P/schedules/list" => schedules::all;
    POST "P/schedules/preview" => schedules::preview;
    PUT "P/schedules/:id" => schedules::update;
    DELETE "P/schedules/:id" => schedules::delete;
    POST "P/schedules/:id/online" => schedules::online;
    POST "P/schedules/:id/offline" => schedules::offline;
    POST "P/executors/start-check" => start::check;
    POST "P/executors/start-process-instance" => start::start;
    POST "P/executors/batch-start-process-instance" => batch::start;
    POST "P/executors/execute" => control::execute;
    POST "P/executors/batch-execute" => batch::execute;
    POST "P/executors/execute-task" => control::execute_task;
    GET "P/process-instances" => instances::page;
    GET "P/process-instances/trigger" => instances::triggered;
    GET "P/process-instances/query-parent-by-sub" => instances::parent;
    GET "P/process-instances/query-sub-by-parent" => instances::child;
    POST "P/process-instances/batch-delete" => batch::delete_instances;
    GET "P/process-instances/:id" => instances::get;
    DELETE "P/process-instances/:id" => instances::delete;
    GET "P/process-instances/:id/tasks" => tasks::of_instance;
    GET "P/process-instances/:id/view-variables" => instances::variables;
    GET "P/task-instances" => tasks::page;
    POST "P/task-instances/:id/force-success" => control::force_success;
    GET "log/detail" => logs::detail;
    GET "log/download-log" => logs::download;
    GET "log/:projectCode/detail" => logs::detail;
    GET "log/:projectCode/download-log" => logs::download;
    GET "resources" => resources::page;
    POST "resources" => resource_changes::upload;
    PUT "resources" => resource_changes::update;
    DELETE "resources" => resource_changes::delete;
    GET "resources/list" => resources::tree;
    GET "resources/query-by-type" => resources::programs;
    GET "resources/base-dir" => resources::base;
    GET "resources/verify-name" => resources::verify_name;
    GET "resources/query-file-name" => resources::get;
    GET "resources/view" => resources::view;
    GET "resources/download" => resources::download;
    POST "resources/directory" => resource_changes::create_folder;
    POST "resources/online-create" => resource_changes::create_text;
    PUT "resources/update-content" => resource_changes::update_content;
    GET "resources/:id" => resources::get;
    PUT "resources/:id" => resource_changes::update;
    DELETE "resources/:id" => resource_changes::delete;
    GET "resources/:id/query" => resources::get;
    GET "resources/:id/view" => resources::view;
    GET "resources/:id/download" => resources::download;
    PUT "resources/:id/update-content" => resource_changes::update_content;
    GET "datasources" => lists::data_source_page;
    GET "datasources/list" => lists::data_sources;
    GET "tenants" => lists::tenant_page;
    GET "tenants/list" => lists::tenants;
    GET "worker-groups" => lists::worker_group_page;
    GET "worker-groups/all" => lists::worker_groups;
    GET "P/worker-group" => lists::project_worker_groups;
    GET "alert-groups" => lists::alert_group_page;
    GET "alert-groups/list" => lists::alert_groups;
    GET "environment/list-paging" => lists::environment_page;
    GET "environment/query-environment-list" => lists::environments;
    GET "task-group/list-paging" => lists::task_group_page;
    GET "task-group/query-list-by-projectCode" => lists::task_group_page;
}

impl Route {
    /// Returns the numbers in the path, if it is this route's.
    fn capture(&self, spell: impl Fn(&str) -> String, path: &str) -> Option<Params> {
        let pattern = spell(&self.path.replace('P', "projects/:projectCode"));
        let (mut given, mut found) = (path.split('/').filter(|it| !it.is_empty()), Params::new());
        for wanted in pattern.split('/') {
            let part = given.next()?;
            match wanted.strip_prefix(':') {
                Some(name) if part.bytes().all(|byte| byte.is_ascii_digit()) => {
                    found.insert(name.to_owned(), part.to_owned());
                }
                None if part == wanted => {}
                _ => return None,
            }
        }
        given.next().is_none().then_some(found)
    }
}

pub(crate) async fn answer(
    node: Router,
    options: Arc<Options>,
    path: String,
    request: Request,
) -> Response {
    let is_read = request.method() == Method::GET;
    let mut response = match dispatch(node, options, &path, request).await {
        // Clients and proxies repeat a request after 503, which is safe only for a read.
        Err(failure) if is_read && failure.http == 503 => {
            (StatusCode::SERVICE_UNAVAILABLE, failure).into_response()
        }
        other => other.into_response(),
    };
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

async fn dispatch(node: Router, options: Arc<Options>, path: &str, request: Request) -> Answer {
    let (request, body) = request.into_parts();
    let method = request.method.as_str();
    let routes = || ROUTES.iter().filter(|route| route.method == method);
    let found = routes().find_map(|it| Some((it, it.capture(|name| options.spell(name), path)?)));
    let mut api = Api::new(node, &request);
    if found.as_ref().is_none_or(|(route, _)| route.path != "login") {
        api.authenticate(&request.headers).await?;
    }
    let Some((route, params)) = found else {
        let failure = Failure::bad(format!(
            "{method:.10} {ROOT}{path:.200} is not supported; this server is Quorate, with a part \
             of the API of DolphinScheduler {}",
            options.version
        ));
        // A portable client tries the other spelling of a route after this status.
        let is_misspelled =
            routes().any(|it| it.capture(|name| options.misspell(name), path).is_some());
        let status = if is_misspelled { StatusCode::NOT_FOUND } else { StatusCode::OK };
        return Ok((status, failure).into_response());
    };
    let is_upload = method != "GET" && ["resources", "resources/:id"].contains(&route.path);
    // Uploads are held in memory, and they take turns so that none undoes the work of another.
    let is_change = method != "GET" && route.path.starts_with("resources");
    let _turn = if is_change { Some(RESOURCE_CHANGES.lock().await) } else { None };
    let (params, file) = params::read(params, (&request, is_upload), body).await?;
    (route.handler)(&Call { api, options, params, file }).await
}
