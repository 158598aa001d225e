//! The format of the case files, and the DolphinScheduler export that a case stands for.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value, json};

/// A case file.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Suite {
    /// The `sh` scripts of stand-ins, by names that spaces separate.
    pub(super) programs: BTreeMap<String, String>,
    /// A bash script that provides what the report lists.
    pub(super) provide: String,
    pub(super) cases: BTreeMap<String, Case>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Case {
    /// Global parameters, as `NAME=VALUE` or `NAME:TYPE=VALUE`.
    globals: Vec<String>,
    pub(super) tasks: Vec<Task>,
    /// The tasks of the workflow `@CHILD@`.
    child: Vec<Task>,
    /// Startup parameters.
    pub(super) start: Vec<String>,
    /// The receipt, by versions that spaces separate.
    pub(super) gives: BTreeMap<String, String>,
    /// A part of each finding. Without any, the import must be exact.
    pub(super) findings: Vec<String>,
    pub(super) fails: bool,
}

/// A task. Its code is its position, from 1, and its name is `t` with that code.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Task {
    kind: Option<String>,
    run: Option<String>,
    /// The upstream tasks. Default: the previous task.
    after: Option<Vec<usize>>,
    ins: Vec<String>,
    outs: Vec<String>,
    environment: u32,
    /// The other fields of `taskParams`.
    #[serde(flatten)]
    params: Map<String, Value>,
}

impl Task {
    pub(super) fn kind(&self) -> &str {
        self.kind.as_deref().unwrap_or("SHELL")
    }
}

fn properties(entries: &[String], direct: &str) -> Vec<Value> {
    let property = |entry: &String| {
        let (name, value) = entry.split_once('=').unwrap_or((entry, ""));
        let (name, kind) = name.split_once(':').unwrap_or((name, "VARCHAR"));
        json!({"prop": name, "direct": direct, "type": kind, "value": value})
    };
    entries.iter().map(property).collect()
}

fn workflow(version: &str, definition: &Value, tasks: &[Task]) -> Value {
    let (mut edges, mut list) = (Vec::new(), Vec::new());
    for (code, task) in (1..).zip(tasks) {
        let before = task.after.clone().unwrap_or_else(|| vec![code - 1]);
        edges.extend(before.iter().map(|it| json!({"preTaskCode": it, "postTaskCode": code})));
        let mut params = json!(task.params);
        params["rawScript"] = json!(task.run);
        params["localParams"] =
            json!([properties(&task.ins, "IN"), properties(&task.outs, "OUT")].concat());
        let mut one = json!({
            "code": code, "name": format!("t{code}"), "taskType": task.kind(),
            "taskParams": params, "taskGroupId": 0, "environmentCode": task.environment,
        });
        if version.starts_with("3.2") {
            one["isCache"] = json!("NO");
        }
        list.push(one);
    }
    let word = if version < "3.3" { "process" } else { "workflow" };
    json!({
        format!("{word}Definition"): definition,
        format!("{word}TaskRelationList"): edges,
        "taskDefinitionList": list,
    })
}

impl Case {
    /// The export in the format of `version`. It uses the workflow codes `code` and `code + 1`.
    pub(super) fn export(&self, version: &str, name: &str, code: usize) -> String {
        let globals = properties(&self.globals, "IN");
        let definition = json!({"code": code, "name": name, "globalParams": globals});
        let mut all = vec![workflow(version, &definition, &self.tasks)];
        if !self.child.is_empty() {
            let definition = json!({"code": code + 1, "name": format!("{name}-child")});
            all.push(workflow(version, &definition, &self.child));
        }
        json!(all).to_string().replace("@NAME@", name).replace("@CHILD@", &(code + 1).to_string())
    }
}
