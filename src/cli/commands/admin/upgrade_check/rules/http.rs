//! HTTP requests that differ for a run with the default values.

use quorate_expression::{evaluate, is_one_expression, leaves_its_root, render, render_url};
use quorate_model::workflow::{TaskDefinition, WorkKind};
use serde_json::Value;

use super::{Hit, Inventory, Workflow, leaves};

pub(crate) fn url_values(all: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    let check = |(task, request): (&TaskDefinition, Value)| {
        let (id, defaults) = (&task.id, workflow.defaults(all));
        let template = request["url"].as_str().or_else(|| request["path"].as_str())?;
        let before = render(template, &defaults).ok()?;
        let after = render_url("", template, &defaults).ok();
        let Some(after) = after.filter(|it| request["path"].is_null() || !leaves_its_root(it))
        else {
            let reason = format!("task {id} fails, because its path has `.` or `..`");
            return Some(Hit::affected(reason, "write the path without such a segment"));
        };
        // The client has always encoded a space.
        (before.replace(' ', "%20") != after.replace(' ', "%20")).then(|| {
            let reason =
                format!("task {id} encodes a character such as `&`, `+` or `?` in a value");
            Hit::affected(reason, "if the value holds several parts of the URL, pass each alone")
        })
    };
    workflow.work(WorkKind::Http).into_iter().filter_map(check).collect()
}

pub(crate) fn json_types(all: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    let mut hits = Vec::new();
    for (task, request) in workflow.work(WorkKind::Http) {
        let defaults = workflow.defaults(all);
        for (path, value) in leaves("json", &request["body"]["json"]) {
            let Some(text) = value.as_str().filter(|text| is_one_expression(text)) else {
                continue;
            };
            if evaluate(text, &defaults).is_ok_and(|value| !value.is_string()) {
                let reason = format!("task {} no longer sends {path} as a string", task.id);
                hits.push(Hit::affected(reason, "add `| string` if the server expects a string"));
            }
        }
    }
    hits
}
