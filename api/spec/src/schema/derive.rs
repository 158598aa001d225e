//! Derives the JSON Schemas from the key tables. `values.json` has the types that tables share.

use serde_json::{Value, json};

use crate::kind::Kind;
use crate::project::settings;
use crate::table::{Schema, Shape, Tag};
use crate::task::{ACTIONS, TASK};
use crate::uses::call::SCRIPT_KIND;
use crate::{
    alerts, approval, branch, concurrency, hooks, input, kind, limits, nested, params, placement,
    retention, retry, schedule, sensor, trigger, uses, wait, workflow, workspace,
};

/// The tables of a workflow file, except those of the task kinds.
static WORKFLOW: &[&Schema] = &[
    &workflow::FILE,
    &schedule::SCHEDULE,
    &schedule::CATCH_UP,
    &trigger::TRIGGER,
    &TASK,
    &input::INPUT,
    &workspace::PYTHON,
    &workflow::DEFAULTS,
    &concurrency::CONCURRENCY,
    &placement::RESOURCES,
    &limits::LIMITS,
    &retention::RETENTION,
    &crate::origin::ORIGIN,
    &placement::POOL,
    &branch::ARM,
    &approval::APPROVAL,
    &nested::CALL,
    &nested::EACH,
    &crate::rules::PREREQUISITE,
    &crate::links::LINK,
    &crate::assets::GROUP,
    &crate::assets::ADDRESS,
    &wait::WAIT,
    &wait::TERM,
    &sensor::ARRIVAL,
    &hooks::HOOKS,
    &hooks::HOOK,
    &alerts::ALERT,
    &retry::RETRY,
    &crate::exit_codes::EXIT_CODES,
    &params::PARAM,
];

pub(super) static PROJECT: &[&Schema] = &[
    &settings::PROJECT,
    &crate::project::target::TARGET,
    &crate::project::grant::GRANT,
    &settings::POOL,
    &settings::CALENDAR,
    &settings::ENVIRONMENT,
    &settings::CHANNEL,
    &crate::project::connection::CONNECTION,
];

pub(super) static TEMPLATE: &[&Schema] = &[&uses::file::TEMPLATE, &uses::file::HOOKS];

/// The keywords that are written first. The others follow by name, and `$defs` comes last.
const LEADING: [&str; 6] = ["$schema", "$id", "title", "description", "type", "required"];

/// A longer list or mapping gets one line per entry.
const INLINE_BYTES_MAX: usize = 72;

pub(super) fn workflow_tables() -> Vec<&'static Schema> {
    WORKFLOW.iter().chain(kind::KINDS.iter().flat_map(|kind| kind.tables)).copied().collect()
}

/// The keys of a table that select an action.
pub(super) fn actions(table: &Schema) -> impl Iterator<Item = &'static str> {
    table.names().filter(|key| ACTIONS.contains(key) || Kind::find(key).is_some())
}

pub(super) fn workflow() -> String {
    let tables = workflow_tables();
    let mut root = assemble(&tables);
    let single = TASK.tagged(Tag::Single);
    root["oneOf"] = json!([
        {"required": ["tasks"], "properties": forbid(single)},
        {"required": ["run"], "properties": forbid(["tasks"])},
    ]);
    let defs = &mut root["$defs"];
    merge(defs, &serde_json::from_str(include_str!("values.json")).unwrap());
    let mut exclude = |name: &str, description: &str, tags: &[Tag]| {
        let keys = forbid(tags.iter().flat_map(|tag| TASK.tagged(*tag)));
        defs[name] = json!({"description": description, "properties": keys});
    };
    exclude("without_script", "These keys apply only to a task with `run`.", &[Tag::Script]);
    exclude(
        "without_worker",
        "Worker keys do not apply to a sub-workflow task.",
        &[Tag::Script, Tag::Work],
    );
    exclude(
        "without_work",
        "Keys for tasks that run on a worker do not apply here.",
        &[Tag::Script, Tag::Work, Tag::Worker, Tag::Attempt],
    );
    for (name, table) in [("task", &TASK), ("hook", &hooks::HOOK)] {
        defs[name]["oneOf"] = actions(table).map(|action| variant(defs, table, action)).collect();
    }
    print(&root, "", &tables) + "\n"
}

pub(super) fn project() -> String {
    print(&assemble(PROJECT), "", PROJECT) + "\n"
}

/// A template's inputs have the keys of a parameter, but need a type and cannot be secrets.
pub(super) fn template() -> String {
    let mut keys = mapping(&params::PARAM)["properties"].take();
    keys["type"]["enum"].as_array_mut().unwrap().retain(|name| name != "secret");
    keys["type"]["description"] = json!("Type of the input.");
    keys["default"]["description"] =
        json!("Value used when a task does not set the input. It cannot contain expressions.");
    keys["required"]["description"] =
        json!("Whether a task must set the input. True if there is no `default`.");
    let mut root = assemble(TEMPLATE);
    root["$defs"]["input"] = json!({
        "type": "object", "additionalProperties": false, "required": ["type"], "properties": keys,
    });
    print(&root, "", TEMPLATE) + "\n"
}

/// Describes a task or hook with one action: it must not have the keys that do not apply.
fn variant(defs: &mut Value, table: &Schema, action: &str) -> Value {
    let kind = Kind::find(action);
    let allowed = kind.map(|kind| kind.task_keys).or_else(|| uses::keys(SCRIPT_KIND)).unwrap();
    let mut refused =
        Vec::from_iter(TASK.tagged(Tag::Optional).filter(|key| !allowed.contains(key)));
    let has_response = kind.and_then(Kind::response).is_some();
    let own = format!("{action}_task");
    let (shared, mut more) = match action {
        "run" => (None, vec!["outputs"]),
        "noop" | "switch" | "approval" => (Some("without_work"), Vec::new()),
        "workflow" => (Some("without_worker"), Vec::new()),
        "wait" => (Some("without_script"), TASK.tagged(Tag::NoWait).collect()),
        _ if has_response && TASK.tagged(Tag::Script).all(|key| refused.contains(&key)) => {
            refused.retain(|key| TASK.tagged(Tag::Script).all(|other| other != *key));
            (Some("without_script"), refused)
        }
        _ => {
            refused.extend((!has_response).then_some("outputs"));
            let description = format!("These keys do not apply to a task with `{action}`.");
            defs[&own] = json!({"description": description, "properties": forbid(refused)});
            (Some(own.as_str()), Vec::new())
        }
    };
    let mut variant = json!({"required": [action]});
    if let Some(name) = shared {
        variant["$ref"] = format!("#/$defs/{name}").into();
    }
    more.retain(|key| table.names().any(|name| name == *key));
    if !more.is_empty() {
        variant["properties"] = forbid(more);
    }
    variant
}

fn forbid(keys: impl IntoIterator<Item = &'static str>) -> Value {
    keys.into_iter().map(|key| (key, false)).collect()
}

/// Puts each table at its pointer.
fn assemble(tables: &[&Schema]) -> Value {
    let mut root = json!({"$schema": "https://json-schema.org/draft/2020-12/schema"});
    for table in tables {
        let mut mapping = mapping(table);
        if let Some(defs) = mapping.as_object_mut().unwrap().remove("$defs") {
            merge(&mut root["$defs"], &defs);
        }
        let place = table.pointer.split('/').skip(1).fold(&mut root, |at, step| &mut at[step]);
        merge(place, &mapping);
    }
    root
}

fn merge(into: &mut Value, from: &Value) {
    for (name, value) in from.as_object().unwrap() {
        assert!(into.get(name).is_none(), "`{name}` is declared twice in {into}");
        into[name] = value.clone();
    }
}

fn mapping(table: &Schema) -> Value {
    let mut mapping = keywords(table.rules);
    merge(&mut mapping, &json!({"type": "object", "additionalProperties": false}));
    for key in table.keys.iter() {
        let value = match key.origin {
            Some(origin) => json!({"$ref": format!("#{origin}/properties/{}", key.name)}),
            None => keywords(key.shape),
        };
        merge(&mut mapping["properties"], &json!({key.name: value}));
    }
    mapping
}

fn keywords(shape: Shape) -> Value {
    let mut keywords = (shape.keywords)();
    if !shape.description.is_empty() {
        keywords["description"] = shape.description.trim().into();
    }
    keywords
}

/// Writes JSON. The keys of a table keep their order, which the editor's forms follow.
fn print(value: &Value, pointer: &str, tables: &[&Schema]) -> String {
    let below = |step: &str, value| print(value, &format!("{pointer}/{step}"), tables);
    let (open, close, parts): (_, _, Vec<String>) = match value {
        Value::Array(items) => ('[', ']', items.iter().map(|item| below("-", item)).collect()),
        Value::Object(fields) => {
            let owner = pointer.strip_suffix("/properties");
            let table = tables.iter().find(|table| Some(table.pointer) == owner);
            let order = table.map_or_else(|| LEADING.to_vec(), |table| table.names().collect());
            let mut names = Vec::from_iter(fields.keys().map(String::as_str));
            let rank = |name: &str| order.iter().position(|key| *key == name).unwrap_or(usize::MAX);
            names.sort_by_key(|&name| (name == "$defs", rank(name), name));
            let entry = |name: &str| format!("{}: {}", json!(name), below(name, &fields[name]));
            ('{', '}', names.into_iter().map(entry).collect())
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            return value.to_string();
        }
    };
    let line = parts.join(", ");
    if line.len() <= INLINE_BYTES_MAX {
        return format!("{open}{line}{close}");
    }
    format!("{open}\n  {}\n{close}", parts.join(",\n").replace('\n', "\n  "))
}
