//! Turns the arguments of PyDolphinScheduler's task classes into DolphinScheduler's `taskParams`.

use std::collections::HashMap;

use serde_json::{Map, Value, json};

use super::tokens;
use crate::dolphin::{DataSource, Environment, Installation, Task};
use crate::fields::{Fields, items, text};
use crate::names;
use crate::output::Notes;

/// Task classes whose name, in upper case, is not DolphinScheduler's task type.
const KINDS: [(&str, &str); 6] = [
    ("CONDITION", "CONDITIONS"),
    ("CUSTOMDATAX", "DATAX"),
    ("KUBERNETES", "K8S"),
    ("SUBPROCESS", "SUB_PROCESS"),
    ("SUBWORKFLOW", "SUB_PROCESS"),
    ("SUB_WORKFLOW", "SUB_PROCESS"),
];

const PARAM_TYPES: [&str; 11] = [
    "VARCHAR",
    "LONG",
    "INTEGER",
    "FLOAT",
    "DOUBLE",
    "DATE",
    "TIME",
    "TIMESTAMP",
    "BOOLEAN",
    "LIST",
    "FILE",
];

/// Reads the `tasks` list, with the dependencies that conditions and switches imply.
pub(super) fn read_all(
    list: &Value,
    installation: &mut Installation,
    notes: &mut Notes,
) -> Result<Vec<Task>, String> {
    let (mut tasks, mut positions, mut edges) = (Vec::new(), HashMap::new(), Vec::new());
    for value in list.as_array().ok_or("`tasks` must be a list")? {
        let mut reader =
            Reader { fields: Fields::of(value), installation, notes, edges: &mut edges };
        let task = reader.task(value);
        if task.name.is_empty() || task.kind.is_empty() {
            return Err(format!("task {} needs a `name` and a `task_type`", tasks.len() + 1));
        }
        if positions.insert(task.name.clone(), tasks.len()).is_some() {
            return Err(format!("two tasks have the name {:?}", task.name));
        }
        tasks.push(task);
    }
    edges.sort();
    edges.dedup();
    for (from, to) in edges {
        let position =
            |name: &String| positions.get(name).ok_or_else(|| format!("no task is named {name:?}"));
        position(&from)?;
        tasks[*position(&to)?].upstream.push(from);
    }
    Ok(tasks)
}

struct Reader<'r> {
    fields: Fields<'r>,
    installation: &'r mut Installation,
    notes: &'r mut Notes,
    /// Pairs of an upstream and a downstream task.
    edges: &'r mut Vec<(String, String)>,
}

impl Reader<'_> {
    fn task(&mut self, value: &Value) -> Task {
        let fields = &mut self.fields;
        let (name, class) =
            (fields.text("name"), fields.text("task_type").trim().to_ascii_uppercase());
        let kind = KINDS.iter().find(|(name, _)| *name == class).map_or(&*class, |(_, kind)| kind);
        let mut task = Task {
            code: name.clone(),
            name: name.clone(),
            description: fields.text("description"),
            kind: kind.to_owned(),
            disabled: ["no", "false"].contains(&fields.text("flag").to_ascii_lowercase().as_str()),
            priority: fields.text("task_priority").to_ascii_uppercase(),
            worker_group: fields.text("worker_group"),
            environment: fields.text("environment_name"),
            retries: fields.number("fail_retry_times"),
            retry_interval: if fields.has("fail_retry_interval") {
                fields.number("fail_retry_interval")
            } else {
                1
            },
            timeout: fields.number("timeout"),
            timeout_strategy: fields.text("timeout_notify_strategy").to_ascii_uppercase(),
            delay: fields.number("delay_time"),
            task_group: Some(fields.text("task_group_id"))
                .filter(|id| id != "0")
                .unwrap_or_default(),
            task_group_priority: fields.take("task_group_priority").as_i64().unwrap_or(0),
            cpu_quota: fields.take("cpu_quota").as_u64().unwrap_or(0),
            memory_max: fields.take("memory_max").as_u64().unwrap_or(0),
            ..Task::default()
        };
        self.edges.extend(items(fields.take("deps")).iter().map(|dep| (text(dep), name.clone())));
        if !task.environment.is_empty() {
            let named = Environment { name: task.environment.clone(), ..Environment::default() };
            self.installation.environments.entry(task.environment.clone()).or_insert(named);
        }
        // A task without its script or its query must not run.
        let values = value.as_object().into_iter().flat_map(Map::values);
        let missing = values.filter_map(Value::as_str).find_map(tokens::file_of);
        if let Some(file) = missing {
            task.fault = Some(format!("its file {file} could not be read"));
        } else if let Some(Value::Object(params)) = self.params(&class, &name) {
            task.params = params;
            task.params.insert("localParams".to_owned(), self.local_params());
            let resource = |item: &Value| json!({"resourceName": text(item.get("resourceName").unwrap_or(item))});
            let resources = items(self.fields.take("resource_list")).iter().map(resource);
            task.params.insert("resourceList".to_owned(), resources.collect());
            task.unknown = self.fields.unused(&[]);
        }
        task
    }

    /// The parameters of a task class, or `None` for a class that has no conversion.
    fn params(&mut self, class: &str, name: &str) -> Option<Value> {
        Some(match class {
            "SHELL" => json!({"rawScript": self.fields.text("command")}),
            "PYTHON" => json!({"rawScript": python(&self.fields.text("definition"))}),
            "SQL" => self.sql(),
            "PROCEDURE" => {
                let (id, kind) = self.data_source("datasource");
                self.copy(json!({"datasource": id, "type": kind, "method": ""}))
            }
            "HTTP" => self.http(name),
            "DATAX" => {
                let (source, target) =
                    (self.data_source("datasource"), self.data_source("datatarget"));
                self.copy(json!({
                    "customConfig": 0, "dataSource": source.0, "dsType": source.1,
                    "dataTarget": target.0, "dtType": target.1, "sql": "", "targetTable": "",
                    "jobSpeedByte": 0, "jobSpeedRecord": 1000, "preStatements": [],
                    "postStatements": [], "xms": 1, "xmx": 1,
                }))
            }
            "CUSTOMDATAX" => self.copy(json!({"customConfig": 1, "json": "", "xms": 1, "xmx": 1})),
            "KUBERNETES" | "K8S" => self
                .copy(json!({"image": "", "namespace": "", "minCpuCores": 0, "minMemorySpace": 0})),
            "SPARK" => self.engine(json!({
                "deployMode": "cluster", "driverCores": 1, "driverMemory": "512M",
                "numExecutors": 2, "executorMemory": "2G", "executorCores": 2,
            })),
            "FLINK" => self.engine(json!({
                "deployMode": "cluster", "flinkVersion": "<1.10", "jobManagerMemory": "1G",
                "taskManagerMemory": "2G", "slot": 1, "taskManager": 2, "parallelism": 1,
            })),
            "MR" => self.engine(json!({})),
            "SUBWORKFLOW" | "SUB_WORKFLOW" | "SUBPROCESS" => {
                let code = self.fields.text("workflow_name")
                    + &self.fields.text("process_definition_name");
                json!({"processDefinitionCode": code})
            }
            "SWITCH" => self.switch(name),
            "CONDITION" => self.condition(name),
            "DEPENDENT" => json!({"dependence": self.groups(dependent_item)}),
            _ => return None,
        })
    }

    /// Overrides each default with the argument of the same name, which is usually in snake case.
    fn copy(&mut self, mut defaults: Value) -> Value {
        for (key, value) in defaults.as_object_mut().into_iter().flatten() {
            let snake = key
                .chars()
                .flat_map(|c| c.is_ascii_uppercase().then_some('_').into_iter().chain([c]));
            let snake = snake.collect::<String>().to_ascii_lowercase();
            let given = self.fields.take(if self.fields.has(&snake) { &snake } else { key });
            if !given.is_null() {
                *value = match value {
                    Value::Array(_) => items(given).into(),
                    Value::String(_) => text(given).into(),
                    Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_) => {
                        given.clone()
                    }
                };
            }
        }
        defaults
    }

    /// Registers the data source in `PREFIX_name`, and returns its id and its type.
    fn data_source(&mut self, prefix: &str) -> (String, String) {
        let name = self.fields.text(&format!("{prefix}_name"));
        let kind = self.fields.text(&format!("{prefix}_type")).to_ascii_uppercase();
        let named = DataSource { name: name.clone(), kind: kind.clone(), ..DataSource::default() };
        self.installation.data_sources.entry(name.clone()).or_insert(named);
        (name, kind)
    }

    fn sql(&mut self) -> Value {
        const WRITES: [&str; 7] =
            ["insert ", "delete ", "drop ", "update ", "truncate ", "alter ", "create "];
        let (id, kind) = self.data_source("datasource");
        let mut params = self.copy(json!({
            "datasource": id, "type": kind, "sql": "", "sqlType": "", "preStatements": [],
            "postStatements": [], "displayRows": 10,
        }));
        if !matches!(params["sqlType"].as_str(), Some("0" | "1")) {
            // PyDolphinScheduler looks for these words in the first line only.
            let sql = text(&params["sql"]);
            let line = format!(" {}", sql.lines().next().unwrap_or_default().to_ascii_lowercase());
            let is_write = WRITES.iter().any(|word| line.contains(&format!(" {word}")));
            params["sqlType"] = if is_write { "1" } else { "0" }.into();
        }
        params
    }

    fn http(&mut self, name: &str) -> Value {
        let mut params = self.copy(json!({
            "url": "", "httpMethod": "GET", "httpCheckCondition": "STATUS_CODE_DEFAULT",
            "condition": "", "connectTimeout": 60000, "socketTimeout": 60000,
        }));
        let entry = |prop: &str, kind: &str, value: &Value| json!({"prop": prop, "httpParametersType": kind, "value": text(value)});
        let given = self.fields.take("http_params");
        params["httpParams"] = if let Some(entries) = given.as_object() {
            self.notes.note(Some(&names::task(name)), "`http_params` are sent as query parameters");
            entries.iter().map(|(prop, value)| entry(prop, "PARAMETER", value)).collect()
        } else {
            let listed = items(given).iter().map(|item| {
                let kind = text(&item["httpParametersType"]).to_ascii_uppercase();
                let kind = if kind == "HEADER" { "HEADERS" } else { &kind };
                entry(&text(&item["prop"]), kind, &item["value"])
            });
            listed.collect()
        };
        params
    }

    fn engine(&mut self, mut defaults: Value) -> Value {
        for key in ["mainClass", "appName", "mainArgs", "others"] {
            defaults[key] = "".into();
        }
        defaults["programType"] = "SCALA".into();
        let mut params = self.copy(defaults);
        params["mainJar"] = json!({"resourceName": self.fields.text("main_package")});
        params
    }

    fn switch(&mut self, name: &str) -> Value {
        let (mut branches, mut default) = (Vec::new(), Value::Null);
        for branch in items(self.fields.take("condition")) {
            let next = text(&branch["task"]);
            self.edges.push((name.to_owned(), next.clone()));
            if branch["condition"].is_null() {
                default = next.into();
            } else {
                branches.push(json!({"condition": text(&branch["condition"]), "nextNode": next}));
            }
        }
        json!({"switchResult": {"dependTaskList": branches, "nextNode": default}})
    }

    fn condition(&mut self, name: &str) -> Value {
        let mut upstream = Vec::new();
        let dependence = self.groups(|item| {
            upstream.push((text(&item["task"]), name.to_owned()));
            let status = if Fields::of(item).flag("flag") { "SUCCESS" } else { "FAILURE" };
            json!({"depTaskCode": text(&item["task"]), "status": status})
        });
        let (success, failed) = (self.fields.text("success_task"), self.fields.text("failed_task"));
        self.edges.extend(upstream);
        self.edges.extend([&success, &failed].map(|next| (name.to_owned(), next.clone())));
        json!({
            "dependence": dependence,
            "conditionResult": {"successNode": [success], "failedNode": [failed]},
        })
    }

    /// The two levels of `op` and `groups` that conditions and dependent tasks share.
    fn groups(&mut self, mut item: impl FnMut(&Value) -> Value) -> Value {
        let relation = self.fields.text("op").to_ascii_uppercase();
        let groups = items(self.fields.take("groups")).iter().map(|group| {
            let list: Vec<Value> = items(&group["groups"]).iter().map(&mut item).collect();
            json!({"relation": text(&group["op"]).to_ascii_uppercase(), "dependItemList": list})
        });
        json!({"relation": relation, "dependTaskList": groups.collect::<Vec<_>>()})
    }

    fn local_params(&mut self) -> Value {
        let mut params = items(self.fields.take("local_params")).to_vec();
        for (key, direction) in [("input_params", "IN"), ("output_params", "OUT")] {
            for (name, value) in self.fields.take(key).as_object().into_iter().flatten() {
                let (kind, value) = typed(value);
                params
                    .push(json!({"prop": name, "direct": direction, "type": kind, "value": value}));
            }
        }
        params.into()
    }
}

/// The type and the text of a parameter, which may be written as `TYPE(value)`.
fn typed(value: &Value) -> (&'static str, String) {
    let written = text(value);
    let explicit = PARAM_TYPES.into_iter().find_map(|kind| {
        let (inner, _) =
            written.strip_prefix(kind)?.trim_start().strip_prefix('(')?.split_once(')')?;
        Some((kind, inner.trim_end().to_owned()))
    });
    let kind = match value {
        Value::Bool(_) => "BOOLEAN",
        Value::Number(number) if number.is_f64() => "FLOAT",
        Value::Number(_) => "INTEGER",
        Value::Null | Value::String(_) | Value::Array(_) | Value::Object(_) => "VARCHAR",
    };
    explicit.unwrap_or((kind, written))
}

/// A script that starts with a function also calls it.
fn python(definition: &str) -> String {
    match definition.strip_prefix("def ").and_then(|rest| rest.split_once('(')) {
        Some((name, _)) => format!("{}\n{name}()\n", definition.trim_end_matches('\n')),
        None => definition.to_owned(),
    }
}

fn dependent_item(item: &Value) -> Value {
    let date = date_value(item["dependent_date"].as_str().unwrap_or("today"));
    let cycle = match () {
        () if date.contains("Hour") => "hour",
        () if date == "today" || date.contains("Days") => "day",
        () if date.contains("Month") => "month",
        () => "week",
    };
    let task = Some(text(&item["dependent_task_name"])).filter(|name| !name.is_empty());
    json!({
        "projectCode": text(&item["project_name"]),
        "definitionCode": text(&item["workflow_name"]) + &text(&item["process_definition_name"]),
        "depTaskCode": task.as_deref().unwrap_or("0"),
        "cycle": cycle,
        "dateValue": date,
    })
}

/// Converts a constant such as `LAST_TWO_DAYS` to its value, `last2Days`.
fn date_value(date: &str) -> String {
    const NUMBERS: [(&str, &str); 5] =
        [("twenty_four", "24"), ("one", "1"), ("two", "2"), ("three", "3"), ("seven", "7")];
    if !date.contains('_') && !date.eq_ignore_ascii_case("today") {
        return date.to_owned();
    }
    let date = NUMBERS
        .iter()
        .fold(date.to_ascii_lowercase(), |date, (word, digits)| date.replace(word, digits));
    let mut is_word_start = false;
    let camel = date.chars().filter_map(|c| {
        let follows_gap = std::mem::replace(&mut is_word_start, c == '_');
        (c != '_').then(|| if follows_gap { c.to_ascii_uppercase() } else { c })
    });
    camel.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependent_dates_may_be_constants_or_values() {
        let dates =
            ["LAST_TWENTY_FOUR_HOURS", "last_one_days", "LAST_MONTH_END", "TODAY", "thisWeek"];
        assert_eq!(
            dates.map(date_value),
            ["last24Hours", "last1Days", "lastMonthEnd", "today", "thisWeek"]
        );
    }

    #[test]
    fn parameters_have_written_or_inferred_types() {
        assert_eq!(typed(&json!("LONG(7)")), ("LONG", "7".to_owned()));
        assert_eq!(typed(&json!("TIMESTAMP()")), ("TIMESTAMP", String::new()));
        assert_eq!(typed(&json!("f(x)")), ("VARCHAR", "f(x)".to_owned()));
        assert_eq!(typed(&json!(0.5)), ("FLOAT", "0.5".to_owned()));
    }
}
