//! Exports and imports definitions as a file.

use std::collections::BTreeMap;

use axum::Json;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse as _;
use quorate_wire::time::{Time, now};
use serde_json::{Map, Value};

use super::{definitions, schedules};
use crate::call::{Answer, Call, saved};
use crate::failure::Result;
use crate::project::Project;
use crate::workflow::{Workflow, items, text};
use crate::{codes, posted, settings};

const SUFFIX: &str = "_import_";
const STAMP_DIGITS: usize = 17;

/// The keys of edges, locations and branches whose values are task codes.
const REFERENCES: &str =
    "preTaskCode postTaskCode taskCode depTaskCode successNode failedNode nextNode nextBranch";

pub(super) async fn export(call: &Call) -> Answer {
    call.required("codes")?;
    let (project, mut all) = (Project::of(call).await?, Vec::new());
    let ids = settings::imported_ids(call, &project).await?;
    for code in call.numbers("codes")? {
        let workflow = Workflow::latest(call, project.workflow(code)?).await?;
        let schedule = schedules::of(call, &workflow.listed).await?.pop();
        let mut one = workflow.graph(call, &project);
        one["schedule"] =
            schedule.map(|it| schedules::record(call, &project, &workflow, &it, &ids)).into();
        all.push(one);
    }
    let name = (header::CONTENT_DISPOSITION, "attachment; filename=\"workflows.json\"");
    Ok(([name], Json(all)).into_response())
}

/// As in DolphinScheduler, each workflow gets a new name and new codes, and is offline.
pub(super) async fn import(call: &Call) -> Answer {
    let file = call.required("file")?.trim_start_matches('\u{feff}').to_owned();
    let all: Vec<Map<String, Value>> =
        call.with([("file", file)]).json("file", "a list of workflows")?.unwrap_or_default();
    let (mut last, mut findings) = (None, Vec::new());
    for (done, item) in all.into_iter().enumerate() {
        let (record, more) = import_one(call, &item.into()).await.map_err(|mut failure| {
            let (number, why) = (done + 1, &failure.message);
            failure.message = format!("workflow {number} failed after {done} were imported: {why}");
            failure
        })?;
        last = Some(record);
        findings.extend(more);
    }
    let last = last.ok_or_else(|| call.invalid("file", "has no workflow"))?;
    Ok(saved(StatusCode::OK, last, &findings))
}

async fn import_one(call: &Call, item: &Value) -> Result<(Value, Vec<String>)> {
    let part = |name: &str| {
        item.get(call.options.spell(name)).unwrap_or_else(|| &item[call.options.misspell(name)])
    };
    let (definition, mut tasks) = (part("processDefinition"), item["taskDefinitionList"].clone());
    let old = items(&tasks).iter().filter_map(posted::code_of);
    let codes: BTreeMap<u64, u64> = old.map(|code| (code, codes::random())).collect();
    for task in tasks.as_array_mut().into_iter().flatten().filter(|task| task.is_object()) {
        task["code"] = posted::code_of(task).map(|code| codes[&code]).into();
        // Other tasks refer to those of other workflows.
        if ["CONDITIONS", "SWITCH"].iter().any(|kind| task["taskType"] == *kind) {
            renumber(&mut task["taskParams"], &codes, false);
        }
    }
    let renumbered = |value: &Value| {
        let mut value = value.clone();
        renumber(&mut value, &codes, false);
        text(&value)
    };
    let params = definition.get("globalParams").filter(|it| !it.is_null());
    let kept = ["description", "timeout", "executionType", "tenantCode"];
    let call = call.with(kept.map(|name| (name, text(&definition[name]))).into_iter().chain([
        ("name", new_name(call, &Project::of(call).await?, &text(&definition["name"]))),
        ("globalParams", text(params.unwrap_or_else(|| &definition["globalParamList"]))),
        ("locations", renumbered(&definition["locations"])),
        ("taskRelationJson", renumbered(part("processTaskRelationList"))),
        ("taskDefinitionJson", text(&tasks)),
    ]));
    let schedule = schedules::from_export(&call, &item["schedule"])?;
    definitions::store_new(&call, schedule).await
}

fn renumber(value: &mut Value, codes: &BTreeMap<u64, u64>, is_reference: bool) {
    let nested = value.as_str().filter(|it| it.starts_with(['[', '{']));
    if let Some(parsed) = nested.and_then(|it| serde_json::from_str(it).ok()) {
        *value = parsed;
    }
    match value {
        Value::Array(all) => all.iter_mut().for_each(|one| renumber(one, codes, is_reference)),
        Value::Object(all) => {
            for (key, one) in all.iter_mut().filter(|(key, _)| *key != "localParams") {
                renumber(one, codes, REFERENCES.split(' ').any(|known| known == key));
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            let old = text(value).parse().ok().filter(|_| is_reference);
            if let Some(&new) = old.and_then(|old| codes.get(&old)) {
                *value = new.into();
            }
        }
    }
}

/// Returns `NAME_import_TIME`, or `NAME(1)_import_TIME` if the name is taken.
fn new_name(call: &Call, project: &Project, name: &str) -> String {
    if name.is_empty() {
        return String::new();
    }
    let numbered = (1..=project.workflows.len()).map(|number| format!("{name}({number})"));
    let mut names = [name.to_owned()].into_iter().chain(numbered);
    let free = names.find(|it| posted::check_name(project, it, 0).is_ok()).unwrap_or_default();
    let is_stamp = |it: &str| it.len() == STAMP_DIGITS && it.bytes().all(|it| it.is_ascii_digit());
    let stem = free.rsplit_once(SUFFIX).filter(|(_, end)| is_stamp(end)).map_or(&*free, |it| it.0);
    let at = now();
    format!("{stem}{SUFFIX}{}{:03}", call.time(Time(at)).replace(['-', ' ', ':'], ""), at.0 % 1_000)
}
