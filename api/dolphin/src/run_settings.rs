//! The settings that DolphinScheduler gives to a start or a schedule.

use std::collections::BTreeSet;

use quorate_import::live;
use quorate_model::AlertKind;
use quorate_model::workflow::{OnFailure, WorkKind};
use quorate_wire::view::{TaskDefinitionView, WorkflowView};
use serde_json::{Value, json};

use crate::call::Call;
use crate::failure::Result;
use crate::project::Project;
use crate::workflow::{Workflow, items, text};
use crate::{settings, source};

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
        "tenantCode": call.new_text("tenantCode").unwrap_or("default"),
        "environmentCode": call.number::<i64>("environmentCode")?.unwrap_or(-1),
        PRIORITY: priority_name(priority(call)?.unwrap_or(0)),
    }))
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
        "warningGroupId": id_of(&ids["alert_groups"], settings::ALERT_GROUPS.prefix, &channels).unwrap_or(0),
        "workerGroup": group.as_deref().unwrap_or("default"),
        "tenantCode": source::get(&view.source, "user").as_str().unwrap_or("default"),
        "environmentCode": id_of(&ids["environments"], settings::ENVIRONMENTS.prefix, &environment).unwrap_or(-1),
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

/// Gives the settings in a request for a schedule to a workflow file, which has the `actual` ones.
pub(crate) fn set_in_file(
    call: &Call,
    file: &str,
    asked: &Value,
    actual: &Value,
) -> Result<String> {
    let mut file = file.to_owned();
    for (name, old) in actual.as_object().into_iter().flatten() {
        let (new, old) = (text(&asked[name]), text(old));
        let given = if name == "tenantCode" { call.new_text(name) } else { call.text(name) };
        let is_unused = name == "warningGroupId" && asked["warningType"] == "NONE";
        if given.is_none() || is_unused || new == old {
            continue;
        }
        let (key, value) = match name.as_str() {
            "failureStrategy" => ("on_failure", json!((new == "END").then_some("stop"))),
            "tenantCode" => ("user", json!((new != "default").then_some(new))),
            PRIORITY => ("priority", json!(priority(call)?)),
            _ => {
                let why = format!(
                    "is {new:.60}, but the workflow's file has {old}; send {old}, or edit the file"
                );
                return Err(call.invalid(name, &why));
            }
        };
        file = source::set(&file, key, &value);
    }
    Ok(file)
}

/// Returns the settings of a start as fields for `/v1`. A default, such as the worker group
/// `default`, asks for nothing.
pub(crate) async fn of_start(call: &Call, project: &Project, workflow: &Workflow) -> Result<Value> {
    if call.new_text("testFlag").is_some() {
        call.choice("testFlag", &["0"])?;
    }
    let (asked, view) = (requested(call)?, &workflow.view);
    let events: &[&str] = match asked["warningType"].as_str() {
        // Without a group, DolphinScheduler sends no alert.
        _ if asked["warningGroupId"] == 0 => &[],
        Some("SUCCESS") => &["success"],
        Some("FAILURE") => &["failure"],
        Some("ALL") => &["success", "failure"],
        _ => &[],
    };
    // In 3.1, the environment follows the worker group.
    let has_effect = call.options.since(2) || asked["workerGroup"] != "default";
    let code = call.reference("environmentCode")?.filter(|_| has_effect);
    let has_ids = code.is_some() || !events.is_empty();
    let ids = if has_ids { settings::ids(call, project).await? } else { Value::Null };
    let mut alerts = Vec::new();
    if !events.is_empty() {
        let channels = named(call, &ids, settings::ALERT_GROUPS, "warningGroupId")?;
        alerts.push(json!({"when": events, "to": channels}));
    }
    let on_failure = call.text("failureStrategy").filter(|_| !is_chain(view));
    let given = |name: &str| Some(&asked[name]).filter(|value| *value != "default");
    let fields = json!({
        "on_failure": on_failure.map(|it| if it == "END" { "stop" } else { "continue" }),
        "user": given("tenantCode").map(|name| json!({"name": name})),
        "group": given("workerGroup").map(|name| json!({"name": name, "except": with_own_group(workflow)})),
        "environment": code.map(|code| environment(call, workflow, &ids, code)).transpose()?,
        "alerts": alerts, "simulate": call.choice("dryRun", &["0", "1"])? == "1",
    });
    check_descendants(call, project, workflow, &fields).await.map(|()| fields)
}

fn is_process(task: &TaskDefinitionView) -> bool {
    let kinds = [WorkKind::Run, WorkKind::Uses, WorkKind::Hooks, WorkKind::Spark];
    kinds.iter().any(|kind| kind.is(&task.kind))
}

/// Refuses a tenant or an environment that a sub-workflow would need, because it inherits neither.
async fn check_descendants(
    call: &Call,
    project: &Project,
    workflow: &Workflow,
    fields: &Value,
) -> Result<()> {
    let (user, has_environment) =
        (fields["user"]["name"].as_str(), !fields["environment"].is_null());
    if fields["simulate"] == true || (user.is_none() && !has_environment) {
        return Ok(());
    }
    for view in workflow.descendants(call, project).await? {
        for task in view.tasks.iter().filter(|task| is_process(task)) {
            let own = task.workspace.as_ref().and_then(|it| it.user.as_deref());
            let (name, key) = if user.is_some() && own != user {
                ("tenantCode", "user")
            } else if has_environment && task.environment.is_none() {
                ("environmentCode", "environment")
            } else {
                continue;
            };
            let why = format!("does not reach the sub-workflow {}; set its `{key}`", view.name);
            return Err(call.invalid(name, &why));
        }
    }
    Ok(())
}

/// Returns the name or names of the setting whose id is in a parameter.
fn named(call: &Call, ids: &Value, kind: settings::Kind, name: &str) -> Result<Value> {
    let id: u64 = call.required_number(name)?;
    let why = format!("{id} is unknown in this project; create the setting {}{id}", kind.prefix);
    ids[kind.key].get(id.to_string()).cloned().ok_or_else(|| call.invalid(name, &why))
}

/// An import gives the group of the schedule to `defaults`.
fn with_own_group(workflow: &Workflow) -> BTreeSet<&str> {
    let of_schedule = source::get(&workflow.view.source, "defaults")["group"].take();
    let has_own = |task: &&TaskDefinitionView| {
        let posted = workflow.posted_task(&task.id);
        if posted.is_null() {
            return task.runs_on.get("group").is_some_and(|group| of_schedule != **group);
        }
        !["", "default"].contains(&&*text(&posted["workerGroup"]))
    };
    workflow.view.tasks.iter().filter(has_own).map(|task| task.id.as_str()).collect()
}

/// A task's own environment wins. In 3.1, its own worker group decides that.
fn environment(call: &Call, workflow: &Workflow, ids: &Value, code: u64) -> Result<Value> {
    let (view, name) =
        (&workflow.view, named(call, ids, settings::ENVIRONMENTS, "environmentCode")?);
    let tasks = view.tasks.iter().filter(|task| is_process(task));
    let grouped = with_own_group(workflow);
    let (own, open): (Vec<_>, Vec<_>) = tasks.partition(|it| {
        let posted = workflow.posted_task(&it.id);
        if !call.options.since(2) {
            grouped.contains(it.id.as_str())
        } else if posted.is_null() {
            live::has_own_environment(&it.env).unwrap_or_else(|| it.environment.is_some())
        } else {
            text(&posted["environmentCode"]).parse::<u64>().is_ok_and(|code| code > 0)
        }
    });
    let differs = |task: &&TaskDefinitionView| task.environment.as_deref() != name.as_str();
    let may_be_of_schedule =
        call.options.since(2) && workflow.posted.is_none() && !view.schedules.is_empty();
    let is_unclear =
        |it: &&TaskDefinitionView| differs(it) && live::has_own_environment(&it.env).is_none();
    let all_have_one = open.iter().all(|task| task.environment.is_some());
    let why = if may_be_of_schedule && all_have_one && own.iter().any(is_unclear) {
        "the file does not show which tasks inherit the schedule's environment; change it there"
    } else if open.iter().any(differs) && ids["environment_secrets"][code.to_string()].is_array() {
        "the environment has passwords; give it to the tasks or to the schedule"
    } else {
        let own = own.iter().map(|task| task.id.as_str());
        return Ok(json!({"name": name, "except": own.collect::<Value>()}));
    };
    Err(call.invalid("environmentCode", &format!("cannot be {code}, because {why}")))
}

/// Whether each task waits for the one before it, so that a failure finds no other task to stop.
fn is_chain(view: &WorkflowView) -> bool {
    view.tasks.windows(2).all(|pair| pair[1].needs.contains(&pair[0].id))
}
