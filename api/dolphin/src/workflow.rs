//! A stored workflow, seen as a DolphinScheduler definition.

use std::collections::BTreeSet;

use quorate_model::Name;
use quorate_model::workflow::{OnConflict, WorkKind};
use quorate_wire::view::{TaskDefinitionView, WorkflowView};
use serde_json::{Value, json};

use crate::call::{Call, merged};
use crate::failure::{Result, Status};
use crate::project::{Listed, Project};
use crate::{codes, source};

/// The only key in `taskParams` of a task whose DolphinScheduler form is unknown.
pub(crate) const OUTLINE: &str = "definedInQuorate";

pub(crate) struct Workflow {
    pub(crate) listed: Listed,
    pub(crate) view: WorkflowView,
    /// The export, with the names of 3.2, if this API stored the version.
    pub(crate) posted: Option<Value>,
}

impl Workflow {
    pub(crate) async fn latest(call: &Call, listed: &Listed) -> Result<Self> {
        let found = Self::version(call, listed, listed.summary.version).await?;
        let why = format!("the workflow {} was deleted", listed.name);
        found.ok_or_else(|| Status::NoSuchWorkflow.because(why))
    }

    pub(crate) async fn all(call: &Call, project: &Project) -> Result<Vec<Self>> {
        let mut all = Vec::new();
        for listed in project.workflows.values() {
            all.extend(Self::version(call, listed, listed.summary.version).await?);
        }
        Ok(all)
    }

    /// Returns the workflows of the project that the tasks call.
    pub(crate) fn callees<'p>(&self, project: &'p Project) -> Vec<&'p Listed> {
        let calls = self.view.tasks.iter().filter(|task| task.kind == "workflow");
        let names = calls.filter_map(|task| Name::parse_full(task.params["name"].as_str()?).ok());
        names.filter_map(|name| project.workflows.get(&project.namespace.resolve(&name))).collect()
    }

    /// Reads the sub-workflows of all levels.
    pub(crate) async fn descendants(
        &self,
        call: &Call,
        project: &Project,
    ) -> Result<Vec<WorkflowView>> {
        let (mut open, mut seen, mut all) = (self.callees(project), BTreeSet::new(), Vec::new());
        while let Some(listed) = open.pop() {
            if seen.insert(&listed.summary.name) {
                let callee = Self::latest(call, listed).await?;
                open.extend(callee.callees(project));
                all.push(callee.view);
            }
        }
        Ok(all)
    }

    pub(crate) async fn version(call: &Call, listed: &Listed, number: u32) -> Result<Option<Self>> {
        // The list of workflows has brought this node up to date.
        let uri = format!("/v1/workflows/{}/versions/{number}?stale=true", listed.encoded());
        let view: Option<WorkflowView> = call.api.find(&uri).await?;
        Ok(view.map(|view| Self {
            posted: source::posted(&view.source),
            listed: listed.clone(),
            view,
        }))
    }

    pub(crate) fn task_code(&self, id: &Name) -> u64 {
        let known = self.view.origin.as_ref().and_then(|origin| origin.tasks.get(id).copied());
        known.unwrap_or_else(|| codes::of_name(&format!("task {} {id}", self.view.name)))
    }

    /// Returns the posted form of a task, or null.
    pub(crate) fn posted_task(&self, id: &Name) -> &Value {
        let code = self.task_code(id);
        self.posted_tasks().iter().find(|task| task["code"] == code).unwrap_or(&Value::Null)
    }

    pub(crate) fn posted_tasks(&self) -> &[Value] {
        self.posted.as_ref().map_or(&[], |posted| items(&posted["taskDefinitionList"]))
    }

    pub(crate) fn task_type(&self, call: &Call, id: &Name, kind: &str) -> Value {
        if let Some(posted) = self.posted_task(id).get("taskType") {
            return posted.clone();
        }
        match (WorkKind::named(kind), kind) {
            (Some(WorkKind::Run), _) => "SHELL".into(),
            (Some(WorkKind::Ssh), _) => "REMOTESHELL".into(),
            (Some(WorkKind::Kubernetes), _) => "K8S".into(),
            (_, "workflow") => call.options.spell("SUB_PROCESS").into(),
            (_, "wait") => "DEPENDENT".into(),
            (_, other) => other.to_uppercase().into(),
        }
    }

    /// Returns the posted export, or else an outline with the parameters, tasks and edges.
    pub(crate) fn export(&self, call: &Call) -> Value {
        if let Some(posted) = &self.posted {
            return posted.clone();
        }
        let task = |task: &TaskDefinitionView| {
            json!({
                "code": self.task_code(&task.id), "name": task.title,
                "taskType": self.task_type(call, &task.id, &task.kind),
                "taskParams": {OUTLINE: true}, "flag": if task.disabled { "NO" } else { "YES" },
                "failRetryTimes": task.retry.limit,
            })
        };
        let mut edges = Vec::new();
        for task in &self.view.tasks {
            let before = task.needs.iter().map(|id| self.task_code(id));
            let after = self.task_code(&task.id);
            let edge = |before| json!({"preTaskCode": before, "postTaskCode": after});
            edges.extend(before.chain(task.needs.is_empty().then_some(0)).map(edge));
        }
        json!({
            "processDefinition": self.definition(), "processTaskRelationList": edges,
            "taskDefinitionList": self.view.tasks.iter().map(task).collect::<Value>(),
        })
    }

    pub(crate) fn definition(&self) -> Value {
        if let Some(posted) = &self.posted {
            return posted["processDefinition"].clone();
        }
        let view = &self.view;
        let params = view.params.iter().map(|(name, param)| {
            property(name.as_str(), param.default.as_ref().unwrap_or(&Value::Null))
        });
        let serial = view.concurrency.as_ref().filter(|it| it.limit == 1);
        let execution = match serial.map(|it| it.on_conflict) {
            None | Some(OnConflict::Allow) => "PARALLEL",
            Some(OnConflict::Skip) => "SERIAL_DISCARD",
            Some(OnConflict::Replace) => "SERIAL_PRIORITY",
            Some(_) => "SERIAL_WAIT",
        };
        json!({
            "code": self.listed.code, "name": self.listed.name, "description": view.description,
            "globalParamList": params.collect::<Value>(), "executionType": execution,
            "timeout": view.deadline_ms.unwrap_or(0) / 60_000,
        })
    }

    pub(crate) fn record(&self, call: &Call, project: &Project) -> Value {
        let definition = self.definition();
        let params = &definition["globalParamList"];
        let pairs = items(params).iter().map(|one| (text(&one["prop"]), one["value"].clone()));
        let stored = json!({
            "id": codes::id(self.listed.code), "version": self.view.version, "flag": "YES",
            "releaseState": release_state(self.listed.is_online()),
            "projectCode": project.code, "projectName": project.name,
            "globalParams": params.to_string(), "globalParamMap": pairs.collect::<Value>(),
            "createTime": call.time(self.view.created_at),
            "updateTime": call.time(self.view.created_at),
        });
        merged(definition, stored)
    }

    /// The definition with its tasks and edges.
    pub(crate) fn graph(&self, call: &Call, project: &Project) -> Value {
        let (export, version) = (self.export(call), self.view.version);
        let task = |task: &Value| {
            let id = task["code"].as_u64().map(codes::id);
            merged(task.clone(), json!({"id": id, "version": version, "projectCode": project.code}))
        };
        let edge = |edge: &Value| {
            call.record(json!({
                "name": text(&edge["name"]), "projectCode": project.code,
                "processDefinitionCode": self.listed.code, "processDefinitionVersion": version,
                "preTaskCode": edge["preTaskCode"], "postTaskCode": edge["postTaskCode"],
                "preTaskVersion": if edge["preTaskCode"] == 0 { 0 } else { version },
                "postTaskVersion": version, "conditionType": "NONE", "conditionParams": {},
            }))
        };
        let tasks: Value = items(&export["taskDefinitionList"]).iter().map(task).collect();
        let edges: Value = items(&export["processTaskRelationList"]).iter().map(edge).collect();
        call.record(json!({
            "processDefinition": self.record(call, project),
            "taskDefinitionList": tasks, "processTaskRelationList": edges,
        }))
    }
}

pub(crate) fn release_state(is_online: bool) -> &'static str {
    if is_online { "ONLINE" } else { "OFFLINE" }
}

/// A parameter in DolphinScheduler's form.
pub(crate) fn property(name: &str, value: &Value) -> Value {
    json!({"prop": name, "direct": "IN", "type": "VARCHAR", "value": text(value)})
}

pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// A string without its quotes, nothing for null, and JSON for any other value.
pub(crate) fn text(value: &Value) -> String {
    let plain = value.as_str().or_else(|| value.is_null().then_some(""));
    plain.map_or_else(|| value.to_string(), str::to_owned)
}
