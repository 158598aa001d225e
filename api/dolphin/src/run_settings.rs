//! The settings that DolphinScheduler gives to a start or a schedule, and Quorate to a workflow.

use std::collections::BTreeSet;

use quorate_model::AlertKind;
use quorate_model::workflow::OnFailure;
use quorate_wire::view::{TaskDefinitionView, WorkflowView};
use serde_json::{Value, json};

use crate::call::Call;
use crate::failure::Result;
use crate::project::Project;
use crate::source;
use crate::workflow::{items, text};

pub(crate) const PRIORITY: &str = "processInstancePriority";

/// The same steps as in an import.
const PRIORITIES: [(&str, i32); 5] =
    [("MEDIUM", 0), ("HIGHEST", 200), ("HIGH", 100), ("LOW", -100), ("LOWEST", -200)];

/// The task kinds that run on no worker.
const LOGICAL: [&str; 5] = ["noop", "wait", "workflow", "approval", "switch"];

pub(crate) fn priority(call: &Call) -> Result<Option<i32>> {
    call.choice(PRIORITY, &PRIORITIES.map(|it| it.0))?;
    Ok(PRIORITIES.iter().find(|it| Some(it.0) == call.text(PRIORITY)).map(|it| it.1))
}

pub(crate) fn priority_name(priority: i32) -> &'static str {
    PRIORITIES.iter().min_by_key(|it| it.1.abs_diff(priority)).map_or("MEDIUM", |it| it.0)
}

/// Reads the settings of a request, as the fields of a schedule.
pub(crate) fn requested(call: &Call) -> Result<Value> {
    Ok(json!({
        "failureStrategy": call.choice("failureStrategy", &["CONTINUE", "END"])?,
        "warningType": call.choice("warningType", &["NONE", "SUCCESS", "FAILURE", "ALL"])?,
        "warningGroupId": call.reference("warningGroupId")?.unwrap_or(0),
        "workerGroup": call.text("workerGroup").unwrap_or("default"),
        "tenantCode": call.text("tenantCode").unwrap_or("default"),
        "environmentCode": call.number::<i64>("environmentCode")?.unwrap_or(-1),
        PRIORITY: priority_name(priority(call)?.unwrap_or(0)),
    }))
}

/// Reads the names that an import gave to data sources, environments and groups, by their ids.
pub(crate) async fn stored_ids(call: &Call, project: &Project) -> Result<Value> {
    let uri = format!("/v1/variables/dolphinscheduler_ids?{}&stale=true", project.selector());
    Ok(call.api.find::<Value>(&uri).await?.unwrap_or_default()["value"].clone())
}

/// Returns the settings of a workflow, as the fields of a schedule.
pub(crate) fn effective(view: &WorkflowView, ids: &Value) -> Value {
    let alerts = |kind| view.alerts.iter().any(|it| it.when.contains(&kind) && !it.to.is_empty());
    let warning = match (alerts(AlertKind::Success), alerts(AlertKind::Failure)) {
        (true, true) => "ALL",
        (true, false) => "SUCCESS",
        (false, true) => "FAILURE",
        (false, false) => "NONE",
    };
    let channels = view.alerts.iter().flat_map(|rule| &rule.to).map(ToString::to_string).collect();
    let group = source::get(&view.source, "defaults")["group"].as_str().map(str::to_owned);
    let group = group.or_else(|| common(view, |task| task.runs_on.get("group").cloned()));
    let environment = common(view, |task| task.environment.clone()).into_iter().collect();
    json!({
        "failureStrategy": if view.on_failure == OnFailure::Stop { "END" } else { "CONTINUE" },
        "warningType": warning,
        "warningGroupId": id_of(&ids["alert_groups"], "alert-group-", &channels).unwrap_or(0),
        "workerGroup": group.as_deref().unwrap_or("default"),
        "tenantCode": source::get(&view.source, "user").as_str().unwrap_or("default"),
        "environmentCode": id_of(&ids["environments"], "environment-", &environment).unwrap_or(-1),
        PRIORITY: priority_name(view.priority),
    })
}

/// Returns the value that all tasks on workers share.
fn common(view: &WorkflowView, of: fn(&TaskDefinitionView) -> Option<String>) -> Option<String> {
    let mut values = view.tasks.iter().filter(|task| !LOGICAL.contains(&&*task.kind)).map(of);
    let first = values.next()?;
    values.all(|value| value == first).then_some(first)?
}

/// Finds the id that stands for exactly these names.
fn id_of(known: &Value, prefix: &str, names: &BTreeSet<String>) -> Option<i64> {
    let first = names.first()?;
    let is_same = |value: &Value| {
        value == first || items(value).iter().map(text).collect::<BTreeSet<_>>() == *names
    };
    let found = known.as_object().and_then(|all| all.iter().find(|(_, value)| is_same(value)));
    found.map(|(id, _)| id.as_str()).or_else(|| first.strip_prefix(prefix))?.parse().ok()
}

/// Refuses the settings of a start that the run would not have. A default, such as the worker
/// group `default`, asks for nothing.
pub(crate) fn check_start(call: &Call, view: &WorkflowView, ids: &Value) -> Result<()> {
    let (asked, actual) = (requested(call)?, effective(view, ids));
    // Without a group, DolphinScheduler alerts nobody.
    let has_alerts = asked["warningType"] != "NONE" && asked["warningGroupId"] != 0;
    let stated = [
        ("failureStrategy", call.text("failureStrategy").is_some() && !is_chain(view)),
        ("warningType", has_alerts && actual["warningType"] != "ALL"),
        ("warningGroupId", has_alerts),
        ("workerGroup", asked["workerGroup"] != "default"),
        ("tenantCode", asked["tenantCode"] != "default"),
        ("environmentCode", call.reference("environmentCode")?.is_some()),
    ];
    stated.iter().filter(|it| it.1).try_for_each(|it| check_same(call, it.0, &asked, &actual))
}

pub(crate) fn check_same(call: &Call, name: &str, asked: &Value, actual: &Value) -> Result<()> {
    let (asked, actual) = (text(&asked[name]), text(&actual[name]));
    let why = format!(
        "is {asked:.60}, but the workflow has {actual}, and this setting applies to all of its \
         runs; send {actual}, or change the workflow"
    );
    if asked == actual { Ok(()) } else { Err(call.invalid(name, &why)) }
}

/// Whether each task waits for the one before it, so that a failure finds no other task to stop.
fn is_chain(view: &WorkflowView) -> bool {
    view.tasks.windows(2).all(|pair| pair[1].needs.contains(&pair[0].id))
}
