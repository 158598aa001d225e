//! Tasks that start child runs: sub-workflows (`workflow`) and mapped tasks (`for_each`).

use quorate_model::format::Since;
use quorate_model::workflow::{
    Action, Call, ForEach, ITEMS_BYTES_MAX, ITEMS_MAX, TaskDefinition, TaskRules,
};
use quorate_model::{Json, Name};
use serde_json::{Map, Value as Tree};

use crate::diagnostic::Code;
use crate::document::Value;
use crate::report::Path;
use crate::section::{Item, Reader};
use crate::table::{Schema, keys, shape};
use crate::task::Need;
use crate::template::{AIRFLOW_WORDS, LATER_ROOTS, ROOTS, Role};
use crate::usage::{Subject, Usage};
use crate::{kind, name};

pub(crate) static CALL: Schema = Schema {
    what: "`workflow`",
    pointer: "/$defs/call",
    rules: shape! {
        /// A sub-workflow that a task runs.
        {"required": ["name"]}
    },
    keys: keys! {
        /// Name of the workflow. It does not have to exist until the task starts.
        "name": {"$ref": "#/$defs/workflow_name"},
        /// Version to run. Defaults to the latest version when the task starts.
        "version": {
            "anyOf": [{"enum": ["latest"]}, {"type": "integer", "minimum": 1}], "default": "latest",
        },
        /// Parameters for the child run. Strings can be templates.
        "params" | "with" | "inputs" | "arguments" [FreeForm]: {
            "type": "object", "propertyNames": {"pattern": "^[A-Za-z_ª-ￜ][A-Za-z0-9_ª-ￜ]{0,127}$"},
            "additionalProperties": {}, "examples": [{"day": "${{ params.day }}"}],
        },
        /// Whether the task waits for the child run and takes its result and outputs. If false, the
        /// child run is independent.
        "wait": {"type": "boolean", "default": true},
        /// Whether the task's `retry` resumes the child run at its failed tasks. If false, it starts
        /// from the first task.
        "resume": {"type": "boolean", "default": true},
    },
    later: &[],
    hints: &[("tasks", "define the sub-workflow in its own file and refer to it by `name`")],
};

pub(crate) static EACH: Schema = Schema {
    what: "`for_each`",
    pointer: "/$defs/for_each",
    rules: shape! {
        /// The items that a task runs for.
        {
            "required": ["items"],
            "$defs": {
                "items": {
                    "anyOf": [
                        {"type": "array", "maxItems": 10000},
                        {"type": "string", "pattern": "^\\$\\{\\{[ -~]+\\}\\}$"},
                    ],
                },
            },
        }
    },
    keys: keys! {
        /// A list, or a template that evaluates to a list or to a string with a JSON list.
        "items" | "in" | "list": {"$ref": "#/$defs/items"},
        /// Name of the item in templates.
        "as": {
            "type": "string", "pattern": "^[A-Za-z_ª-ￜ][A-Za-z0-9_ª-ￜ]{0,127}$", "default": "item",
        },
        /// Maximum number of items that run at once. Unlimited by default.
        "max_parallel" | "max-parallel" | "max_concurrent": {
            "type": "integer", "minimum": 1, "maximum": 10000,
        },
        /// Whether the first failure stops the other items.
        "fail_fast" | "fail-fast": {"type": "boolean", "default": false},
        /// Result of a loop that has no items, or only skipped ones.
        "on_empty": {"enum": ["succeed", "skip"], "default": "succeed"},
        /// Upstream loops over the same list. The rules of each item see only the item with the
        /// same index.
        "paired_with": {"$ref": "#/$defs/task/properties/needs"},
    },
    later: &[],
    hints: &[("run", "put `run` on the task, next to `for_each`")],
};

/// The fields of `tasks.ID.item_counts`, which only a loop has.
pub(crate) const COUNT_FIELDS: [&str; 5] =
    ["succeeded", "failed", "skipped", "upstream_failed", "with_outputs"];

/// The default template names of the item and its index.
pub(crate) const ITEM: &str = "item";
pub(crate) const INDEX: &str = "index";

/// `workflow: bulk-load`, or a mapping.
pub(crate) fn call<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Action {
    let mut call = Call {
        workflow: super::task_id::placeholder(),
        version: None,
        params: Json::new(&Tree::Object(Map::new())),
        is_awaited: true,
        restarts: Since(false),
    };
    if let Value::Scalar(_) = item.node.value {
        call.workflow = named(reader, item).unwrap_or(call.workflow);
        return Action::Workflow(call);
    }
    let Some(fields) = reader.fields(item.node, &item.path, &CALL) else {
        return Action::Workflow(call);
    };
    if let Some(item) = reader.need(&fields, "name", "for example, add `name: bulk-load`") {
        call.workflow = named(reader, item).unwrap_or(call.workflow);
    }
    call.version = fields.get("version").and_then(|item| version(reader, item));
    if let Some(item) = fields.get("params") {
        let mut params = Map::new();
        for (key, node) in reader.entries(item, "a mapping of names to values").unwrap_or_default()
        {
            let path = Path::Key(&item.path, &key.text);
            let param = Item { node, key: Some(key), path };
            let mut value = kind::value(reader, param, Role::Env(index));
            // The sub-workflow converts a string to the type of its parameter.
            reader.keep_spelling(param, &mut value, Subject::Known(Usage::PRINTED));
            if let Some(name) = reader.name(name::param(&key.text), key.place, &path) {
                params.insert(name.to_string(), value);
            }
        }
        call.params = Json::new(&Tree::Object(params));
    }
    call.is_awaited = fields.get("wait").is_none_or(|item| reader.flag(item));
    call.restarts.0 = fields.get("resume").is_some_and(|item| !reader.flag(item));
    Action::Workflow(call)
}

fn named<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<Name> {
    let text = reader.fixed(item)?;
    reader.name(name::used_workflow(text), item.node.place, &item.path)
}

/// `latest`, or a number.
fn version<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<u32> {
    let what = "`latest` or a positive integer";
    let value = reader.scalar(item, what)?.unquoted();
    if value == "latest" {
        return None;
    }
    let number = value.as_u64().and_then(|number| u32::try_from(number).ok());
    let number = number.filter(|&number| number > 0);
    if number.is_none() {
        reader.wrong_type(item, what);
    }
    number
}

/// Reads `for_each: [a, b]`, `for_each: "${{ params.regions }}"` or the mapping form.
pub(crate) fn for_each<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
    rules: &mut TaskRules<Need<'n>>,
) -> Option<ForEach> {
    let mut each = ForEach {
        items: Json::list([]),
        name: ITEM.parse().expect("the name is valid"),
        parallel: None,
        fail_fast: false,
    };
    let subject = Subject::Items(item.node.place.from);
    let Value::Map(_) = item.node.value else {
        each.items = items(reader, item, index, subject)?;
        return Some(each);
    };
    let fields = reader.fields(item.node, &item.path, &EACH)?;
    let help = "for example, add `items: [eu, us]` or `items: \"${{ params.regions }}\"`";
    if let Some(item) = reader.need(&fields, "items", help) {
        each.items = items(reader, item, index, subject)?;
    }
    if let Some(item) = fields.get("as") {
        each.name = variable(reader, item).unwrap_or(each.name);
    }
    crate::rules::read_loop(reader, &fields, rules);
    each.fail_fast = fields.get("fail_fast").is_some_and(|item| reader.flag(item));
    if let Some(item) = fields.get("max_parallel") {
        each.parallel = reader.whole(item, u32::try_from(ITEMS_MAX).unwrap_or(u32::MAX));
        if each.parallel == Some(0) {
            let message = "`max_parallel` must be at least 1".to_owned();
            reader.bad_value(item, Code::BadValue, message);
        }
    }
    Some(each)
}

/// Reads a list, or a template that evaluates to a list.
fn items<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
    subject: Subject<'_>,
) -> Option<Json> {
    let mut value = kind::value(reader, item, Role::Items(index));
    reader.keep_spelling(item, &mut value, subject);
    let is_template = value.as_str().is_some_and(|text| text.contains("${{"));
    if !is_template && !value.is_array() {
        reader.wrong_type(item, "a list, or a template such as \"${{ params.regions }}\"");
        return None;
    }
    let count = value.as_array().map_or(0, Vec::len);
    let items = Json::new(&value);
    let bytes = items.as_str().len();
    if count > ITEMS_MAX {
        let message =
            format!("too many items ({count}); the limit is {ITEMS_MAX}, so group them in batches");
        reader.bad_value(item, Code::Limit, message);
    } else if bytes > ITEMS_BYTES_MAX {
        let message = format!("the items total {bytes} bytes; the limit is {ITEMS_BYTES_MAX}");
        reader.bad_value(item, Code::Limit, message);
    }
    Some(items)
}

/// Reads `as`, the name of the item in templates.
fn variable<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<Name> {
    let text = reader.fixed(item)?;
    let mut taken = ROOTS.iter().chain(&AIRFLOW_WORDS).chain(&LATER_ROOTS);
    if text == INDEX || text != ITEM && taken.any(|taken| *taken == text) {
        let message = format!("`{text}` is reserved in templates; choose another name");
        reader.bad_value(item, Code::Conflict, message);
        return None;
    }
    reader.name(name::param(text), item.node.place, &item.path)
}

/// Whether `root` is the name of the task's `for_each` item or index.
pub(crate) fn is_item_variable(task: &TaskDefinition, root: &str) -> bool {
    task.for_each.as_ref().is_some_and(|each| root == INDEX || root == each.name.as_str())
}
