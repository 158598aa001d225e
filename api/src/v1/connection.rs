//! Named connections.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::{StatusCode, header};
use axum::response::IntoResponse as _;
use quorate_model::command::{DeleteSetting, StartRun, WorkflowSource};
use quorate_model::format::Since;
use quorate_model::plan::{self, Service};
use quorate_model::workflow::{Action, Definition};
use quorate_model::{
    BundleId, Command, ConnectionUse, Endpoint, Json, Name, PATTERNS_MAX, RunId, Setting,
    SettingKind,
};
use quorate_spec::connection;
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::{ConnectionAccess, TestConnectionRequest};
use quorate_wire::time::now;
use quorate_wire::view::{ConnectionView, SettingView};
use serde_json::json;
use uuid::Uuid;

use crate::planning::document::blocking;
use crate::planning::issue::refused;
use crate::planning::start;
use crate::resource::connection::{stored, value};
use crate::resource::precondition::{Precondition, etag};
use crate::resource::{reveal, setting};
use crate::server::body::invalid;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::feed::Topic;
use crate::server::long_poll::READ_PARAMETERS;
use crate::server::request::{Paging, Path, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};

const KIND: SettingKind = SettingKind::Connection;

/// Maximum number of workflows that a view names.
const USERS_MAX: usize = 100;

/// The workflow name of a test run.
const TEST_WORKFLOW: &str = "connection-test";

/// The statuses that pass a test. Many APIs have no resource at their base URL.
const REACHED: [u16; 13] = [200, 201, 202, 203, 204, 301, 302, 303, 307, 308, 400, 404, 405];

/// The workflows that name each connection, with their project files.
type Users = BTreeMap<Name, Vec<(Name, Option<BundleId>)>>;

/// Reads every workflow, on a blocking thread and without the state's lock.
async fn users(app: &AppState) -> Result<Users, ApiError> {
    let (workflows, connections, environments) = app.with_state(|state| {
        let latest = state.workflows().iter().map(|(name, workflow)| {
            (name.clone(), Arc::clone(state.definition(workflow.latest().1.definition)))
        });
        (latest.collect::<Vec<_>>(), state.settings(KIND), state.settings(SettingKind::Environment))
    });
    blocking(move || {
        let mut users = Users::new();
        for (workflow, definition) in workflows {
            let named = plan::connections_named_by(&definition, &environments);
            for (name, _) in
                named.iter().filter_map(|name| definition.namespace.setting(&connections, name))
            {
                users
                    .entry(name.clone())
                    .or_default()
                    .push((workflow.clone(), definition.bundle.0));
            }
        }
        users
    })
    .await
}

fn view(
    context: &RequestContext,
    users: &Users,
    (name, setting): (&Name, &Setting),
) -> Option<ConnectionView> {
    let all = users.get(name).map_or(&[][..], Vec::as_slice);
    let readable =
        all.iter().map(|(workflow, _)| workflow).filter(|it| context.caller.may_read(it));
    Some(ConnectionView {
        connection: SettingView::of(name, setting)?,
        has_credentials: setting.value.sealed().is_some(),
        used_by: readable.take(USERS_MAX).cloned().collect(),
        used_by_total: all.len(),
        credentials: None,
    })
}

fn no_such(name: &Name) -> ApiError {
    ApiError::new(Code::NoSuchSetting, format!("connection {name} not found"))
}

pub(super) async fn list(context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&[])?;
    let index = context.refresh_list(query, Topic::Settings).await?;
    let (users, after) = (users(&context.app).await?, position.unwrap_or_default());
    let settings = context.app.with_state(|state| state.settings(KIND));
    let visible = settings
        .iter()
        .filter(|(name, setting)| context.caller.may_see_setting(name, &setting.workflows));
    let mut rest = visible.clone().filter(|(name, _)| name.as_str().as_bytes() > &after[..]);
    let items = rest.by_ref().take(limit).filter_map(|one| view(&context, &users, one));
    let items: Vec<ConnectionView> = items.collect();
    let end =
        items.last().filter(|_| rest.next().is_some()).map(|it| it.connection.name.to_string());
    let total = query.total(|| visible.count())?;
    Ok(found(index, &Page { total, ..query.page(items, end.as_deref().map(str::as_bytes)) }))
}

pub(super) async fn get(Path(name): Path<Name>, context: RequestContext) -> ApiResult {
    let query = context.query(&[&READ_PARAMETERS[..], &["reveal"]].concat())?;
    if query.flag("reveal")? {
        return reveal::connection(&context, &name).await;
    }
    let fetch = || {
        let setting = stored(&context.app, &name);
        let setting = setting.filter(|it| context.caller.may_see_setting(&name, &it.workflows));
        setting.map(|setting| (setting.changed.index, setting)).ok_or_else(|| no_such(&name))
    };
    let (index, setting) = context.read(query, Topic::Settings, fetch).await?;
    let view = view(&context, &users(&context.app).await?, (&name, &setting));
    let view = view.ok_or_else(|| no_such(&name))?;
    Ok(([(header::ETAG, etag(setting.tag()))], found(index, &view)).into_response())
}

pub(super) async fn put(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    let write = write.without_body_hash()?;
    write.context.query(&[])?;
    let (given, ConnectionAccess { password, extra, workflows }) = write.fields()?;
    if workflows.as_ref().is_some_and(|patterns| patterns.len() > PATTERNS_MAX) {
        return Err(invalid("workflows", format!("at most {PATTERNS_MAX} patterns are allowed")));
    }
    write.context.app.backend.catch_up().await?;
    let value = value(&write.context.app, &name, given, (password, extra))?;
    setting::put_limited(&write, name, value, workflows).await
}

pub(super) async fn delete(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    let (context, app) = (&write.context, &write.context.app);
    let is_forced = context.query(&["force"])?.flag("force")?;
    let expected = match Precondition::for_existing(context)? {
        Precondition::Version(tag) => Some(tag),
        Precondition::None | Precondition::Present | Precondition::Absent => None,
    };
    app.backend.catch_up().await?;
    let users = if is_forced { Users::new() } else { users(app).await? };
    let setting =
        stored(app, &name).filter(|it| context.caller.may_see_setting(&name, &it.workflows));
    let used = setting.and_then(|setting| view(context, &users, (&name, &setting)));
    let command = match used.filter(|view| view.used_by_total > 0).map(|view| view.users(3)) {
        Some(users) => Err(ApiError::new(
            Code::SettingInUse,
            format!(
                "connection {name} is used by {users}; to delete it anyway, run `quorate connection rm --force {name}`"
            ),
        )),
        None => Ok(Command::DeleteSetting(DeleteSetting { kind: KIND, name, expected })),
    };
    Ok(write.commit(command).await?.on(StatusCode::NO_CONTENT))
}

pub(super) async fn test(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let request: TestConnectionRequest = write.read()?;
    write.context.app.backend.catch_up().await?;
    let workflow = name.namespace().resolve(&TEST_WORKFLOW.parse().expect("the name is valid"));
    let start = plan_test(&write.context, &name, &request).await.map(|definition| {
        let source = WorkflowSource::Unsaved { name: workflow.clone(), definition };
        let labels =
            [("connection".parse().expect("the name is valid"), name.local_str().to_owned())]
                .into();
        StartRun { labels, logical_time: now(), ..StartRun::new(RunId(Uuid::now_v7()), source) }
    });
    start::begin(&write, start, false, workflow, Vec::new()).await
}

/// Builds the workflow that tests a connection of the namespace, or one that is shared with it.
async fn plan_test(
    context: &RequestContext,
    name: &Name,
    request: &TestConnectionRequest,
) -> Result<Definition, ApiError> {
    let (RequestContext { app, caller, .. }, namespace) = (context, name.namespace());
    let all = app.with_state(|state| state.settings(KIND));
    let found = namespace
        .setting(&all, name.local_str())
        .filter(|(_, it)| caller.may_see_setting(name, &it.workflows));
    let (stored, setting) = found.ok_or_else(|| no_such(name))?;
    let endpoint = &setting.value.connection().ok_or_else(|| no_such(name))?.endpoint;
    let mut definition = test_definition(name.local_str(), endpoint, request)?;
    definition.place_in(&namespace);
    if endpoint.jars.iter().any(|jar| !jar.starts_with('/')) {
        // The driver sees the password, so it comes from a workflow that may see it too.
        let mut users = users(app).await?.remove(stored).unwrap_or_default();
        users.retain(|(it, _)| {
            let may_use =
                app.with_state(|state| plan::may_use_connection(state, it, (stored, setting)));
            may_use && it.is_in(&namespace) && caller.may_read(it)
        });
        let bundle = users.into_iter().find_map(|(_, bundle)| bundle).ok_or_else(|| {
            let detail = format!(
                "the driver of {name} is a project file; first apply a workflow that uses the \
                 connection and lists the driver in `files`"
            );
            ApiError::new(Code::Validation, detail)
        })?;
        definition.bundle = Since(Some(bundle));
    }
    Ok(definition)
}

fn test_definition(
    name: &str,
    endpoint: &Endpoint,
    request: &TestConnectionRequest,
) -> Result<Definition, ApiError> {
    let service = connection::service(&endpoint.url).ok_or_else(|| {
        let detail = if endpoint.url.starts_with("smtp") {
            format!("test connection {name} with a task that has `uses: email`")
        } else {
            format!("only scripts can use connection {name}, so test it with a script")
        };
        ApiError::new(Code::Validation, detail)
    })?;
    let mut task = match service {
        Service::Database => {
            json!({"sql": {"connection": name, "query": "select 1"}, "outputs": {}})
        }
        Service::Http => {
            let expect = json!({"status": REACHED});
            json!({"http": {"connection": name, "timeout": "30s", "redirects": 0, "expect": expect}})
        }
        Service::Ssh => json!({"ssh": {"connection": name, "run": "true"}}),
        Service::Bucket => {
            json!({"wait": {"file": {"connection": name, "path": "/quorate-test*"}}})
        }
    };
    (task["id"], task["runs_on"]) = (json!("test"), json!(request.runs_on));
    let file = json!({
        "environment": request.environment, "timeout": "2m", "alerts": [],
        "defaults": {"dispatch_timeout": "30s"}, "tasks": [task],
    });
    let parsed = quorate_spec::parse(&format!("{file:#}"), Some(TEST_WORKFLOW)).map_err(refused)?;
    let mut definition = parsed.definition;
    for task in &mut definition.tasks {
        task.connections =
            Since(Some(Box::new(ConnectionUse { is_test: true, ..ConnectionUse::default() })));
        // A bucket is listed once, and may be empty.
        if let (Some(_), Action::Work { params, .. }) = (task.poll.take(), &mut task.action) {
            let mut listing = params.value();
            listing["may_be_missing"] = json!(true);
            *params = Json::new(&listing);
        }
    }
    Ok(definition)
}
