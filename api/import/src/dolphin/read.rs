//! Reads DolphinScheduler's JSON.
//!
//! Release 1.x keeps a workflow's tasks in the string `processDefinitionJson`, linked by name. From
//! 2.0, the definition, the tasks and the edges are separate and linked by code. Release 3.3
//! renamed `process` to `workflow` in every key.

use std::collections::HashMap;

use serde_json::{Map, Value};

use super::fields::{self, Fields, code, text, variant};
use super::model::{Param, Schedule, Task, Version, Workflow};
use crate::report::Level;

const PRIORITIES: [&str; 5] = ["HIGHEST", "HIGH", "MEDIUM", "LOW", "LOWEST"];
const RELEASE_STATES: [&str; 2] = ["OFFLINE", "ONLINE"];
const WARNING_TYPES: [&str; 5] = ["NONE", "SUCCESS", "FAILURE", "ALL", "GLOBAL"];
const EXECUTION_TYPES: [&str; 4] = ["PARALLEL", "SERIAL_WAIT", "SERIAL_DISCARD", "SERIAL_PRIORITY"];

/// Fields of any record that say who stored it, when and where.
const BOOKKEEPING: [&str; 13] = [
    "id",
    "version",
    "createTime",
    "updateTime",
    "userId",
    "userName",
    "modifyBy",
    "operator",
    "operateTime",
    "projectId",
    "projectCode",
    "projectName",
    "resourceIds",
];

/// Reads an export, a single workflow, or a saved response of the REST API.
pub(crate) fn read(source: &str, document: &Value) -> Vec<Result<Workflow, String>> {
    let one = |(at, item): (usize, &Value)| {
        let item = Fields::of(item);
        let read = if item.has("processDefinitionJson") { first_release } else { later_release };
        let workflow = read(&item).map_err(|reason| format!("workflow {}: {reason}", at + 1))?;
        Ok(Workflow { source: source.to_owned(), ..workflow })
    };
    items(document).iter().enumerate().map(one).collect()
}

fn items(document: &Value) -> &[Value] {
    let document = document.get("data").unwrap_or(document);
    let document = document.get("totalList").unwrap_or(document);
    document.as_array().map_or_else(|| std::slice::from_ref(document), Vec::as_slice)
}

/// Reads a list of parameters, or a string that holds one.
pub(crate) fn read_params(list: &Value) -> Vec<Param> {
    let param = |item: &Value| {
        let item = Fields::of(item);
        Param {
            name: text(item.first(&["prop", "paramName"])).trim().to_owned(),
            out: item.variant("direct", &["IN", "OUT"]) == "OUT",
            kind: variant(item.first(&["type", "paramDataType"]), &[]),
            value: text(item.first(&["value", "paramValue"])),
        }
    };
    fields::list(list).iter().map(param).filter(|param| !param.name.is_empty()).collect()
}

/// Reads a schedule of release 2.0 or later.
pub(crate) fn read_schedule(schedule: &Value) -> Schedule {
    let fields = Fields::of(schedule);
    fields.ignore(&BOOKKEEPING);
    fields.ignore(&["processDefinitionId", "processDefinitionCode", "processDefinitionName"]);
    fields.ignore(&["workflowDefinitionCode", "workflowDefinitionName"]);
    fields.ignore(&["definitionDescription", "environmentName"]);
    let priority = fields.first(&["workflowInstancePriority", "processInstancePriority"]);
    Schedule {
        crontab: fields.word("crontab"),
        id: code(fields.get("id")),
        timezone: fields.word("timezoneId"),
        start: fields.word("startTime"),
        end: fields.word("endTime"),
        offline: fields.variant("releaseState", &RELEASE_STATES) == "OFFLINE",
        end_on_failure: fields.variant("failureStrategy", &["END", "CONTINUE"]) == "END",
        warning_type: fields.variant("warningType", &WARNING_TYPES),
        warning_group: code(fields.get("warningGroupId")),
        priority: variant(priority, &PRIORITIES),
        worker_group: fields.word("workerGroup"),
        tenant: fields.word("tenantCode"),
        environment: code(fields.get("environmentCode")),
        unknown: fields.unread(),
    }
}

fn later_release(item: &Fields) -> Result<Workflow, String> {
    let definition = Fields::of(item.first(&["workflowDefinition", "processDefinition"]));
    let name = definition.word("name");
    if name.is_empty() {
        return Err("it has no `workflowDefinition` or `processDefinition` with a name".to_owned());
    }
    definition.ignore(&BOOKKEEPING);
    definition.ignore(&["locations", "flag", "globalParamMap", "scheduleReleaseState"]);
    definition.ignore(&["warningGroupId"]);
    let tasks = item.objects("taskDefinitionList");
    let has = |key: &str| tasks.iter().any(|task| task.has(key));
    let version = match () {
        () if item.has("workflowDefinition") => Version::V33,
        () if has("isCache") => Version::V32,
        () if has("taskGroupId") => Version::V3,
        () => Version::V2,
    };
    definition.ignore(&["schedule"]);
    let schedule = [item.get("schedule"), definition.get("schedule")];
    let mut workflow = Workflow {
        version,
        code: code(definition.get("code")),
        description: definition.text("description"),
        project_code: code(definition.get("projectCode")),
        project_name: definition.word("projectName"),
        offline: definition.variant("releaseState", &RELEASE_STATES) == "OFFLINE",
        params: read_params(definition.first(&["globalParams", "globalParamList"])),
        timeout: definition.count("timeout"),
        execution_type: definition.variant("executionType", &EXECUTION_TYPES),
        tenant: definition.word("tenantCode"),
        schedule: schedule.into_iter().find(|value| value.is_object()).map(read_schedule),
        name,
        ..Workflow::default()
    };
    note_tenant(&mut workflow, definition.number("tenantId"));
    for task in &tasks {
        let task = later_task(task, &mut workflow)?;
        workflow.tasks.push(task);
    }
    link(&mut workflow, item.first(&["workflowTaskRelationList", "processTaskRelationList"]))?;
    workflow.unknown = [item.unread(), definition.unread()].concat();
    Ok(workflow)
}

fn later_task(fields: &Fields, workflow: &mut Workflow) -> Result<Task, String> {
    fields.ignore(&BOOKKEEPING);
    fields.ignore(&["taskParamList", "taskParamMap", "dependence", "timeout"]);
    let (code, name) = (fields.word("code"), fields.word("name"));
    if code.is_empty() {
        return Err(format!("the task {name:?} of {:?} has no `code`", workflow.name));
    }
    let mut note = |level, reason: &str| {
        workflow.notes.push((level, Some(code.clone()), reason.to_owned()));
    };
    if fields.flag("isCache") {
        note(Level::Changed, "the result is not cached, so the task runs every time");
    }
    if fields.variant("taskExecuteType", &["BATCH", "STREAM"]) == "STREAM" {
        note(Level::Changed, "this stream task runs as part of the workflow, not by itself");
    }
    let strategies = ["WARN", "FAILED", "WARNFAILED"];
    Ok(Task {
        description: fields.text("description"),
        kind: fields.variant("taskType", &[]),
        params: object(fields.get("taskParams")),
        upstream: Vec::new(),
        disabled: fields.variant("flag", &["NO", "YES"]) == "NO",
        priority: fields.variant("taskPriority", &PRIORITIES),
        worker_group: fields.word("workerGroup"),
        environment: fields::code(fields.get("environmentCode")),
        retries: fields.count("failRetryTimes"),
        retry_interval: fields.count("failRetryInterval"),
        timeout: if fields.flag("timeoutFlag") { fields.count("timeout") } else { 0 },
        timeout_strategy: fields.variant("timeoutNotifyStrategy", &strategies),
        delay: fields.count("delayTime"),
        task_group: fields::code(fields.get("taskGroupId")),
        task_group_priority: fields.number("taskGroupPriority"),
        cpu_quota: fields.count("cpuQuota"),
        memory_max: fields.count("memoryMax"),
        fault: None,
        unknown: fields.unread(),
        code,
        name,
    })
}

/// Applies the edges. An edge from code 0 only marks a task without upstream tasks.
fn link(workflow: &mut Workflow, edges: &Value) -> Result<(), String> {
    // The REST API of some releases lists a task once per edge.
    let mut positions = HashMap::new();
    workflow.tasks.retain(|task| {
        let next = positions.len();
        *positions.entry(task.code.clone()).or_insert(next) == next
    });
    for edge in fields::list(edges).iter().map(Fields::of) {
        let (before, after) = (code(edge.get("preTaskCode")), code(edge.get("postTaskCode")));
        if after.is_empty() {
            continue;
        }
        let Some(&at) = positions.get(&after) else {
            let name = &workflow.name;
            return Err(format!("an edge of {name:?} leads to task {after}, which is not defined"));
        };
        if !matches!(edge.variant("conditionType", &["NONE"]).as_str(), "" | "NONE") {
            workflow.tasks[at].unknown.push("conditionType".to_owned());
        }
        workflow.tasks[at].upstream.extend((!before.is_empty()).then_some(before));
    }
    Ok(())
}

fn first_release(item: &Fields) -> Result<Workflow, String> {
    let name = text(item.first(&["processDefinitionName", "name"])).trim().to_owned();
    let definition = item.object("processDefinitionJson");
    if name.is_empty() || !definition.has("tasks") {
        return Err(
            "it has no name, or `processDefinitionJson` is not JSON with `tasks`".to_owned()
        );
    }
    item.ignore(&BOOKKEEPING);
    item.ignore(&["processDefinitionLocations", "processDefinitionConnects"]);
    item.ignore(&["locations", "connects", "flag", "timeout", "tenantId"]);
    item.ignore(&["globalParams", "globalParamList", "globalParamMap", "scheduleWorkerGroupId"]);
    let alert_group = item.first(&["scheduleWarningGroupName", "scheduleWarningGroupId"]);
    let schedule = Schedule {
        crontab: item.word("scheduleCrontab"),
        start: item.word("scheduleStartTime"),
        end: item.word("scheduleEndTime"),
        offline: item.variant("scheduleReleaseState", &RELEASE_STATES) == "OFFLINE",
        end_on_failure: item.word("scheduleFailureStrategy") == "END",
        warning_type: item.variant("scheduleWarningType", &WARNING_TYPES),
        warning_group: code(alert_group),
        priority: item.variant("scheduleProcessInstancePriority", &PRIORITIES),
        worker_group: item.word("scheduleWorkerGroupName"),
        ..Schedule::default()
    };
    let mut workflow = Workflow {
        version: Version::V1,
        code: code(item.first(&["processDefinitionId", "id"])),
        description: text(item.first(&["processDefinitionDescription", "description"])),
        project_name: item.word("projectName"),
        offline: item.variant("releaseState", &RELEASE_STATES) == "OFFLINE",
        params: read_params(definition.get("globalParams")),
        timeout: definition.count("timeout"),
        tasks: definition.objects("tasks").iter().map(first_task).collect(),
        schedule: (!schedule.crontab.is_empty()).then_some(schedule),
        name,
        ..Workflow::default()
    };
    note_tenant(&mut workflow, definition.number("tenantId"));
    workflow.unknown = [item.unread(), definition.unread()].concat();
    Ok(workflow)
}

fn first_task(fields: &Fields) -> Task {
    fields.ignore(&["id", "loc", "depList", "forbidden", "conditionsTask", "taskTimeoutParameter"]);
    let mut params = object(fields.get("params"));
    for key in ["dependence", "conditionResult", "switchResult"] {
        if fields.has(key) {
            params.insert(key.to_owned(), fields::nested(fields.get(key)));
        }
    }
    let timeout = fields.object("timeout");
    let strategy = timeout.word("strategy");
    Task {
        code: fields.text("name"),
        name: fields.text("name"),
        description: text(fields.first(&["description", "desc"])),
        kind: fields.variant("type", &[]),
        params,
        upstream: fields.texts("preTasks"),
        disabled: fields.word("runFlag") == "FORBIDDEN",
        priority: fields.variant("taskInstancePriority", &PRIORITIES),
        worker_group: code(fields.first(&["workerGroup", "workerGroupId"])),
        retries: fields.count("maxRetryTimes"),
        retry_interval: fields.count("retryInterval"),
        timeout: if timeout.flag("enable") { timeout.count("interval") } else { 0 },
        timeout_strategy: strategy.replace(',', "").replace("FAILEDWARN", "WARNFAILED"),
        delay: fields.count("delayTime"),
        unknown: fields.unread(),
        ..Task::default()
    }
}

fn object(value: &Value) -> Map<String, Value> {
    if let Value::Object(map) = fields::nested(value) { map } else { Map::new() }
}

fn note_tenant(workflow: &mut Workflow, id: i64) {
    if id > 0 && workflow.tenant.is_empty() {
        let reason = format!(
            "the input has the tenant's id ({id}) but not its name, so tasks run as the worker's \
             user; set `user` to change that"
        );
        workflow.notes.push((Level::Changed, None, reason));
    }
}
