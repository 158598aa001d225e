//! Puts the definition in a request into the form of an export.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::call::Call;
use crate::failure::{Result, Status};
use crate::project::Project;
use crate::workflow::{OUTLINE, Workflow, items, text};

const EXECUTION: [&str; 4] = ["PARALLEL", "SERIAL_WAIT", "SERIAL_DISCARD", "SERIAL_PRIORITY"];

/// The fields of a task that DolphinScheduler acts on. The importer would report any other, and
/// some repeat the local parameters, which may hold passwords.
const TASK_FIELDS: &str = "code name description taskType taskParams flag isCache taskPriority \
    workerGroup environmentCode failRetryTimes failRetryInterval timeoutFlag timeoutNotifyStrategy \
    timeout delayTime taskGroupId taskGroupPriority cpuQuota memoryMax taskExecuteType";
const SCRIPT_FIELDS: [&str; 3] = ["rawScript", "localParams", "resourceList"];

/// Checks that no workflow but the one with this code has the name.
pub(crate) fn check_name(project: &Project, name: &str, code: u64) -> Result<()> {
    if project.workflows.values().any(|other| other.name == name && other.code != code) {
        return Err(Status::WorkflowExists.because(format!("the workflow {name} already exists")));
    }
    Ok(())
}

/// Reads a whole definition. A task without a code takes that of its name among `earlier`.
pub(crate) fn export(
    call: &Call,
    project: &Project,
    code: u64,
    earlier: &[Value],
) -> Result<Value> {
    let name = call.name("name")?;
    check_name(project, name, code)?;
    call.required("taskRelationJson")?;
    let edges = objects(call, "taskRelationJson", &["preTaskCode", "postTaskCode"])?;
    let (mut tasks, mut seen) = (Vec::new(), BTreeSet::new());
    for given in objects(call, "taskDefinitionJson", &["name"])? {
        let mut task = task(call, "taskDefinitionJson", given)?;
        let known = || earlier.iter().find(|it| it["name"] == task["name"]).and_then(code_of);
        let code = code_of(&task).or_else(known).filter(|&code| seen.insert(code));
        let why = "needs a different numeric `code` for each task";
        task["code"] = code.ok_or_else(|| call.invalid("taskDefinitionJson", why))?.into();
        tasks.push(task);
    }
    let definition = json!({
        "code": code, "name": name, "projectCode": project.code, "projectName": project.name,
        "description": call.text("description"), "locations": call.text("locations"),
        "globalParamList": objects(call, "globalParams", &["prop"])?,
        // Release 3.2 moved the tenant to starts and schedules.
        "tenantCode": call.text("tenantCode").filter(|_| !call.options.since(2)),
        "timeout": call.number::<u32>("timeout")?.unwrap_or(0),
        "executionType": call.choice("executionType", &EXECUTION)?,
    });
    Ok(json!({
        "processDefinition": definition, "taskDefinitionList": tasks,
        "processTaskRelationList": edges,
    }))
}

/// Whether the request returns the outline of a workflow as it was read, apart from its description.
pub(crate) fn is_own_outline(call: &Call, of: &Workflow) -> Result<bool> {
    if of.posted.is_some() {
        return Ok(false);
    }
    let own = of.export(call);
    let is_same = |name: &str, own: &Value, keys: &[&str]| {
        let fields = |one: &Value| {
            let mut one = one.clone();
            one.get_mut("taskParams").into_iter().for_each(unpack);
            keys.iter().map(|key| text(&one[key])).collect::<Vec<_>>()
        };
        let given: Vec<Value> = call.json(name, "a list of objects")?.unwrap_or_default();
        let all = |list: &[Value]| list.iter().map(fields).collect::<BTreeSet<_>>();
        Result::Ok(all(&given) == all(items(own)))
    };
    let definition = &own["processDefinition"];
    let is_kept = |name: &str| call.text(name).is_none_or(|it| it == text(&definition[name]));
    let task_keys = ["code", "name", "taskType", "taskParams", "flag", "failRetryTimes"];
    Ok(["name", "timeout", "executionType"].into_iter().all(is_kept)
        && is_same("taskDefinitionJson", &own["taskDefinitionList"], &task_keys)?
        && is_same(
            "taskRelationJson",
            &own["processTaskRelationList"],
            &["preTaskCode", "postTaskCode"],
        )?
        && is_same("globalParams", &definition["globalParamList"], &["prop", "value"])?)
}

pub(crate) fn code_of(task: &Value) -> Option<u64> {
    text(&task["code"]).parse().ok().filter(|&code| code > 0)
}

/// Reads a task of the parameter `name`, without the fields that DolphinScheduler ignores.
pub(crate) fn task(call: &Call, name: &str, mut task: Map<String, Value>) -> Result<Value> {
    task.retain(|key, _| TASK_FIELDS.split_whitespace().any(|known| known == key));
    let mut task = Value::Object(task);
    let kind = text(&task["taskType"]);
    let params = &mut task["taskParams"];
    unpack(params);
    if params.get(OUTLINE).is_some() {
        return Err(
            call.invalid(name, "has only the outline of a task; to change this workflow, send the real `taskParams` of every task")
        );
    }
    // Some clients have one type for the parameters of scripts and of statements.
    match (kind.as_str(), params.as_object_mut()) {
        ("SHELL" | "PYTHON", Some(all)) => all.retain(|key, _| SCRIPT_FIELDS.contains(&&**key)),
        ("SQL", Some(all)) => drop(all.remove("rawScript")),
        _ => {}
    }
    Ok(task)
}

/// The importer would skip an object that lacks one of the `required` keys.
fn objects(call: &Call, name: &str, required: &[&str]) -> Result<Vec<Map<String, Value>>> {
    let all: Vec<Map<String, Value>> = call.json(name, "a list of objects")?.unwrap_or_default();
    match required.iter().find(|&&key| all.iter().any(|one| !one.contains_key(key))) {
        Some(key) => Err(call.invalid(name, &format!("needs `{key}` in each item"))),
        None => Ok(all),
    }
}

/// Parses the structures that a client may send as JSON inside a string.
fn unpack(value: &mut Value) {
    if let Some(parsed) = value.as_str().and_then(|text| serde_json::from_str(text).ok()) {
        *value = parsed;
    }
    for key in ["localParams", "httpParams", "dependence"] {
        value.get_mut(key).into_iter().for_each(unpack);
    }
}
