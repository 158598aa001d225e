//! The lists from which a caller picks the settings of a task or a start. They cover the projects
//! that the caller may read.

use std::collections::{BTreeMap, BTreeSet};

use quorate_wire::view::{TaskDefinitionView, WorkerView};
use serde_json::{Value, json};

use crate::call::{Answer, Call, success};
use crate::codes;
use crate::failure::Result;
use crate::project::Project;
use crate::settings::{self, Kind, local_name};
use crate::workflow::{Workflow, text};

/// Returns the project of the request, or else all.
async fn projects(call: &Call) -> Result<Vec<Project>> {
    match call.reference("projectCode")? {
        Some(_) => Ok(vec![Project::of(call).await?]),
        None => Project::all(call).await,
    }
}

/// An import declares a setting in each project that uses it, with the same id.
async fn rows(
    call: &Call,
    kind: Kind,
    row: fn(u64, &Project, &Value) -> Value,
) -> Result<Vec<Value>> {
    let mut all = BTreeMap::new();
    for project in projects(call).await? {
        for (id, view) in kind.list(call, &project).await? {
            all.entry(id).or_insert_with(|| row(id, &project, &view));
        }
    }
    Ok(all.into_values().collect())
}

fn page(call: &Call, mut rows: Vec<Value>, field: &str) -> Answer {
    rows.retain(|row| call.finds("searchVal", &text(&row[field])));
    call.page_of(&rows)
}

fn data_source(id: u64, _: &Project, view: &Value) -> Value {
    let url = text(&view["url"]);
    let native = url.strip_prefix("jdbc:").unwrap_or(&url);
    let (scheme, rest) = native.split_once(':').unwrap_or((native, ""));
    let scheme = if scheme == "postgres" { "postgresql" } else { scheme };
    let kind = match scheme {
        "mariadb" => "MYSQL".to_owned(),
        "hive2" => "HIVE".to_owned(),
        other => other.to_uppercase(),
    };
    let params = json!({"jdbcUrl": format!("jdbc:{scheme}:{rest}"), "user": view["user"]});
    json!({"id": id, "name": local_name(view), "type": kind, "connectionParams": text(&params)})
}

pub(super) async fn data_source_page(call: &Call) -> Answer {
    page(call, rows(call, settings::DATA_SOURCES, data_source).await?, "name")
}

pub(super) async fn data_sources(call: &Call) -> Answer {
    let mut all = rows(call, settings::DATA_SOURCES, data_source).await?;
    all.retain(|row| call.text("type").is_none_or(|kind| row["type"] == kind));
    Ok(success(all))
}

fn alert_group(id: u64, _: &Project, view: &Value) -> Value {
    json!({"id": id, "groupName": local_name(view)})
}

pub(super) async fn alert_group_page(call: &Call) -> Answer {
    page(call, rows(call, settings::ALERT_GROUPS, alert_group).await?, "groupName")
}

pub(super) async fn alert_groups(call: &Call) -> Answer {
    rows(call, settings::ALERT_GROUPS, alert_group).await.map(success)
}

fn environment(code: u64, _: &Project, view: &Value) -> Value {
    let script = view["env"].get("DOLPHIN_ENV").unwrap_or_else(|| &view["setup"]);
    json!({
        "id": codes::id(code), "code": code, "name": local_name(view), "config": script,
        "workerGroups": [],
    })
}

pub(super) async fn environment_page(call: &Call) -> Answer {
    page(call, rows(call, settings::ENVIRONMENTS, environment).await?, "name")
}

pub(super) async fn environments(call: &Call) -> Answer {
    rows(call, settings::ENVIRONMENTS, environment).await.map(success)
}

pub(super) async fn task_group_page(call: &Call) -> Answer {
    let row = |id, project: &Project, view: &Value| {
        json!({
            "id": id, "name": local_name(view), "projectCode": project.code, "status": "YES",
            "groupSize": view["slots"], "useSize": view["taken"],
        })
    };
    let mut all = rows(call, settings::TASK_GROUPS, row).await?;
    // A pool cannot be closed.
    all.retain(|row| call.finds("name", &text(&row["name"])) && call.text("status") != Some("0"));
    call.page_of(&all)
}

/// Returns `default`, and the names that the tasks have.
async fn used(
    call: &Call,
    of: fn(&TaskDefinitionView) -> Option<String>,
) -> Result<BTreeSet<String>> {
    let mut names = BTreeSet::from(["default".to_owned()]);
    for project in projects(call).await? {
        let all = Workflow::all(call, &project).await?;
        names.extend(all.iter().flat_map(|one| &one.view.tasks).filter_map(of));
    }
    Ok(names)
}

fn id_of(name: &str) -> u64 {
    codes::id(codes::of_name(name))
}

async fn tenant_rows(call: &Call) -> Result<Vec<Value>> {
    let names = used(call, |task| task.workspace.as_ref()?.user.clone()).await?;
    let row = |name: String| {
        let id = if name == "default" { json!(-1) } else { json!(id_of(&name)) };
        json!({"id": id, "tenantCode": name})
    };
    Ok(names.into_iter().map(row).collect())
}

pub(super) async fn tenant_page(call: &Call) -> Answer {
    page(call, tenant_rows(call).await?, "tenantCode")
}

pub(super) async fn tenants(call: &Call) -> Answer {
    tenant_rows(call).await.map(success)
}

async fn group_names(call: &Call) -> Result<Vec<String>> {
    let mut names = used(call, |task| task.runs_on.get("group").cloned()).await?;
    let workers: Vec<WorkerView> = call.api.all("/v1/workers?").await?;
    let present = workers.iter().filter(|worker| worker.gone_at.is_none());
    names.extend(present.filter_map(|worker| worker.labels.get("group").cloned()));
    Ok(Vec::from_iter(names))
}

pub(super) async fn worker_groups(call: &Call) -> Answer {
    group_names(call).await.map(success)
}

pub(super) async fn worker_group_page(call: &Call) -> Answer {
    let row = |name: &String| json!({"id": id_of(name), "name": name});
    page(call, group_names(call).await?.iter().map(row).collect(), "name")
}

pub(super) async fn project_worker_groups(call: &Call) -> Answer {
    let code: u64 = call.required_number("projectCode")?;
    let row = |name: &String| json!({"projectCode": code, "workerGroup": name});
    Ok(success(group_names(call).await?.iter().map(row).collect::<Value>()))
}
