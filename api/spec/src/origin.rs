//! The `origin` key: the names and codes that an imported workflow had in DolphinScheduler.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::Name;
use quorate_model::workflow::WorkflowOrigin;
use quorate_model::workflow::validate::TASKS_MAX;

use crate::diagnostic::Code;
use crate::name;
use crate::report::Path;
use crate::section::{Item, Reader};
use crate::table::{Schema, keys, shape};

/// DolphinScheduler allows 255 characters in a name.
const NAME_BYTES_MAX: usize = 1024;

pub(crate) static ORIGIN: Schema = Schema {
    what: "`origin`",
    pointer: "/$defs/origin",
    rules: shape!({}),
    keys: keys! {
        /// Name of the project.
        "project": {"type": "string"},
        /// Code of the project.
        "project_code": {"type": "integer", "minimum": 0},
        /// Name of the workflow.
        "name": {"type": "string"},
        /// Code of the workflow.
        "code": {"type": "integer", "minimum": 0},
        /// Codes of the tasks, by task ID. Entries for other IDs have no effect.
        "tasks" [FreeForm]: {
            "type": "object", "propertyNames": {"$ref": "#/$defs/name"},
            "additionalProperties": {"type": "integer", "minimum": 0},
        },
    },
    later: &[],
    hints: &[],
};

pub(crate) fn read<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<Box<WorkflowOrigin>> {
    let fields = reader.fields(item.node, &item.path, &ORIGIN)?;
    Some(Box::new(WorkflowOrigin {
        project: fields.get("project").map(|item| text(reader, item)).unwrap_or_default(),
        project_code: fields.get("project_code").and_then(|item| code(reader, item)),
        name: fields.get("name").map(|item| text(reader, item)).unwrap_or_default(),
        code: fields.get("code").and_then(|item| code(reader, item)),
        tasks: fields.get("tasks").map(|item| tasks(reader, item)).unwrap_or_default(),
    }))
}

fn text<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> String {
    let text = reader.text(item).unwrap_or_default();
    if text.len() > NAME_BYTES_MAX {
        let message = format!("the name is {} bytes; the limit is {NAME_BYTES_MAX}", text.len());
        reader.bad_value(item, Code::Limit, message);
    }
    text.to_owned()
}

fn code<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<u64> {
    let what = "a code, such as 12392697706";
    let code = reader.scalar(item, what)?.text.parse().ok();
    if code.is_none() {
        reader.wrong_type(item, what);
    }
    code
}

fn tasks<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> BTreeMap<Name, u64> {
    let (mut tasks, mut taken) = (BTreeMap::new(), BTreeSet::new());
    for (key, node) in reader.entries_up_to(TASKS_MAX, item, "a mapping of task IDs to codes") {
        let path = Path::Key(&item.path, &key.text);
        let id = reader.name(name::any(&key.text), key.place, &path);
        let item = Item { node, key: Some(key), path };
        let code = code(reader, item);
        if let Some(code) = code.filter(|&code| !taken.insert(code)) {
            reader.bad_value(item, Code::Conflict, format!("two tasks have the code {code}"));
        }
        tasks.extend(id.zip(code));
    }
    tasks
}
