//! The table of routes, and the steps that all of them share.

mod backfill;
mod control;
mod definitions;
mod instances;
mod login;
mod logs;
mod projects;
mod schedules;
mod start;
mod start_params;
mod tasks;

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use futures_util::future::BoxFuture;

use crate::api::Api;
use crate::call::{Answer, Call};
use crate::failure::Failure;
use crate::options::{Options, ROOT};
use crate::params::{self, Params};

struct Route {
    method: &'static str,
    path: &'static str,
    /// The accepted parameters, in groups. The handler must act on each, or refuse its value.
    params: &'static [&'static str],
    handler: fn(&Call) -> BoxFuture<'_, Answer>,
}

macro_rules! routes {
    ($($method:ident $path:literal $params:tt => $handler:path;)+) => {
        const ROUTES: &[Route] = &[$(Route {
            method: stringify!($method),
            path: $path,
            params: &$params,
            handler: |call| Box::pin($handler(call)),
        }),+];
    };
}

const PAGE: &str = "pageNo pageSize searchVal";
const FILTER: &str = "stateType startDate endDate";
const DEFINITION: &str = "name description globalParams locations timeout tenantCode \
    taskDefinitionJson taskRelationJson executionType otherParamsJson";
const SETTINGS: &str = "failureStrategy warningType warningGroupId workerGroup tenantCode \
    environmentCode processInstancePriority";
const START: &str = "scheduleTime execType startParams startNodeList taskDependType dryRun \
    testFlag timeout version runMode expectedParallelismNumber complementDependentMode \
    allLevelDependent executionOrder";
const TASK_FILTER: &str = "processInstanceId processInstanceName processDefinitionName taskName \
    taskCode taskExecuteType";
const WORKFLOW: &str = "processDefinitionCode";

// `P` is the path of a project, and `:NAME` is a number.
routes! {
    POST "login" ["userName userPassword"] => login::login;
    GET "users/get-user-info" [] => login::user;
    GET "projects" [PAGE] => projects::page;
    POST "projects" ["projectName description"] => projects::create;
    GET "projects/list" [] => projects::list;
    GET "projects/created-and-authed" [] => projects::list;
    GET "P" [] => projects::get;
    GET "P/project-preference" [] => projects::preference;
    GET "P/task-definition/gen-task-codes" ["genNum"] => definitions::task_codes;
    GET "P/process-definition" [PAGE] => definitions::page;
    POST "P/process-definition" [DEFINITION] => definitions::create;
    GET "P/process-definition/simple-list" [] => definitions::names;
    GET "P/process-definition/query-process-definition-list" [] => definitions::names;
    GET "P/process-definition/query-by-name" ["name"] => definitions::by_name;
    GET "P/process-definition/:code" [] => definitions::get;
    PUT "P/process-definition/:code" [DEFINITION, "releaseState"] => definitions::update;
    DELETE "P/process-definition/:code" [] => definitions::delete;
    POST "P/process-definition/:code/release" ["releaseState name"] => definitions::release;
    GET "P/schedules" [PAGE, WORKFLOW] => schedules::page;
    POST "P/schedules" ["schedule", WORKFLOW, SETTINGS] => schedules::create;
    POST "P/schedules/preview" ["schedule"] => schedules::preview;
    PUT "P/schedules/:id" ["schedule", WORKFLOW, SETTINGS] => schedules::update;
    DELETE "P/schedules/:id" [] => schedules::delete;
    POST "P/schedules/:id/online" [] => schedules::online;
    POST "P/schedules/:id/offline" [] => schedules::offline;
    POST "P/executors/start-process-instance" [WORKFLOW, SETTINGS, START] => start::start;
    POST "P/executors/execute" ["processInstanceId executeType"] => control::execute;
    GET "P/process-instances" [PAGE, FILTER, "processDefineCode"] => instances::page;
    GET "P/process-instances/trigger" ["triggerCode"] => instances::triggered;
    GET "P/process-instances/query-parent-by-sub" ["subId"] => instances::parent;
    GET "P/process-instances/query-sub-by-parent" ["taskId"] => instances::child;
    GET "P/process-instances/:id" [] => instances::get;
    GET "P/process-instances/:id/tasks" [] => tasks::of_instance;
    GET "P/task-instances" [PAGE, FILTER, TASK_FILTER] => tasks::page;
    POST "P/task-instances/:id/force-success" [] => control::force_success;
    GET "log/detail" ["taskInstanceId skipLineNum limit"] => logs::detail;
    GET "log/download-log" ["taskInstanceId"] => logs::download;
}

impl Route {
    /// Returns the numbers in the path, if it is this route's.
    fn capture(&self, options: &Options, path: &str) -> Option<Params> {
        let pattern = options.spell(&self.path.replace('P', "projects/:projectCode"));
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
    let found = ROUTES
        .iter()
        .filter(|route| route.method == method)
        .find_map(|route| Some((route, route.capture(&options, path)?)));
    let mut api = Api::new(node, &request);
    if found.as_ref().is_none_or(|(route, _)| route.path != "login") {
        api.authenticate(&request.headers).await?;
    }
    let (route, params) = found.ok_or_else(|| {
        Failure::bad(format!(
            "{method:.10} {ROOT}{path:.200} is not supported; this server is Quorate, with a part \
             of the API of DolphinScheduler {}",
            options.version
        ))
    })?;
    let known = options.spell(&route.params.join(" "));
    let params = params::read(params, &known, &request, body).await?;
    (route.handler)(&Call { api, options, params }).await
}
