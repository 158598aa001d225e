//! Reads the cases. Each is a paragraph, in which `query`, `update` or `call` ends a task.
//!
//! | Line | Meaning |
//! |---|---|
//! | `on WORD...` | Only this database, or these versions instead of 3.4 |
//! | `fails` | DolphinScheduler fails |
//! | `in NAME TYPE VALUE`, `out NAME[:TYPE[:VALUE]]...` | Local parameters |
//! | `pre`, `post`, `limit`, `separator` | The task's settings |
//!
//! `TARGET` is the case's own table, and `⏎` is a line break.

use serde_json::{Value, json};

pub(super) struct Case {
    pub(super) text: String,
    pub(super) version: &'static str,
    pub(super) fails: bool,
    /// The `taskParams` of a chain of tasks.
    pub(super) tasks: Vec<Value>,
    pub(super) outputs: Vec<String>,
    /// The `IN` parameters that a task needs from 3.3 to receive the outputs.
    pub(super) received: Vec<Value>,
}

pub(super) const VERSIONS: [&str; 3] = ["3.1", "3.2", "3.4"];

fn param(direction: &str, parts: &[&str]) -> Value {
    let (kind, value) = (parts.get(1).unwrap_or(&"VARCHAR"), parts.get(2).unwrap_or(&""));
    json!({"prop": parts[0], "direct": direction, "type": kind, "value": value})
}

pub(super) fn globals() -> Value {
    let all = [
        ["whole", "INTEGER", "030"],
        ["rate", "DOUBLE", "1.5"],
        ["truth", "BOOLEAN", "True"],
        ["words", "VARCHAR", r"O'Neil; \ :a 数"],
        ["numbers", "LIST", "[2,3]"],
        ["source", "VARCHAR", "items"],
    ];
    all.iter().map(|parts| param("IN", parts)).collect()
}

/// Returns the cases for a type of data source.
pub(super) fn read(file: &str, kind: &str) -> Vec<Case> {
    let mut cases = Vec::new();
    for text in file.split("\n\n") {
        let only = text.lines().find(|line| line.starts_with("on ")).unwrap_or_default();
        if only.contains(if kind == "MYSQL" { "postgres" } else { "mysql" }) {
            continue;
        }
        let versions = if only.contains('.') { only } else { "3.4" };
        for version in VERSIONS.into_iter().filter(|version| versions.contains(version)) {
            cases.push(one(&text.replace("TARGET", &format!("t{}", cases.len())), kind, version));
        }
    }
    cases
}

fn one(text: &str, kind: &str, version: &'static str) -> Case {
    let (mut tasks, mut outputs, mut locals) = (Vec::new(), Vec::new(), Vec::new());
    let (mut inputs, mut received) = (Vec::<Value>::new(), Vec::new());
    let (mut task, mut fails) = (Value::Null, false);
    for line in text.lines().map(|line| line.replace('⏎', "\n")) {
        let (key, rest) = line.split_once(' ').unwrap_or((&line, ""));
        match key {
            "#" | "on" => {}
            "fails" => fails = true,
            "in" => locals.push(param("IN", &rest.splitn(3, ' ').collect::<Vec<_>>())),
            "out" => {
                for parts in rest.split(' ').map(|it| it.split(':').collect::<Vec<_>>()) {
                    outputs.push(parts[0].to_owned());
                    locals.push(param("OUT", &parts));
                }
            }
            "pre" | "post" => task[format!("{key}Statements")] = json!([rest]),
            "limit" => task["limit"] = json!(rest),
            "separator" => task["segmentSeparator"] = json!(rest),
            "call" => task["method"] = json!(rest),
            "query" | "update" => {
                (task["sql"], task["sqlType"]) = (json!(rest), json!(u8::from(key == "update")));
            }
            _ => panic!("unknown line: {line}"),
        }
        if matches!(key, "call" | "query" | "update") {
            (task["type"], task["datasource"]) = (json!(kind), json!(1));
            let is_free = |one: &&Value| locals.iter().all(|own| own["prop"] != one["prop"]);
            task["localParams"] = inputs.iter().filter(is_free).chain(&locals).cloned().collect();
            locals.retain(|param| param["direct"] == "OUT" && version == "3.4");
            inputs = std::mem::take(&mut locals);
            for param in &mut inputs {
                (param["direct"], param["value"]) = (json!("IN"), json!("unset"));
            }
            received.extend(inputs.clone());
            tasks.push(task.take());
        }
    }
    Case { text: text.to_owned(), version, fails, tasks, outputs, received }
}
