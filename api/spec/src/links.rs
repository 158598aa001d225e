//! The key `links`.

use quorate_model::Name;
use quorate_model::workflow::{LINK_SECONDS_MAX, LINKS_MAX, Relation, TaskLink};

use crate::diagnostic::Code;
use crate::name;
use crate::report::Path;
use crate::section::{Fields, Item, Reader};
use crate::table::{Schema, keys, shape};

const RELATIONS: [(&str, Relation); 3] = [
    ("waits_for", Relation::WaitsFor),
    ("starts", Relation::Starts),
    ("started_by", Relation::StartedBy),
];

pub(crate) static LINK: Schema = Schema {
    what: "an entry of `links`",
    pointer: "/$defs/link",
    rules: shape! {
        /// A use of another workflow of the namespace by the task's own code.
        {}
    },
    keys: keys! {
        /// How the task uses the other workflow.
        "relation": {"enum": ["waits_for", "starts", "started_by"], "default": "waits_for"},
        /// The other workflow. Leave it out if the code chooses it.
        "workflow": {"$ref": "#/$defs/name"},
        /// The one task of that workflow whose result is read.
        "task": {"$ref": "#/$defs/task/properties/id"},
        /// The first and the last of the dates that are read, in seconds after the run's logical
        /// date. Leave it out if the code chooses them.
        "seconds": {
            "type": "array", "minItems": 2, "maxItems": 2,
            "items": {"type": "integer", "minimum": (-5_356_800), "maximum": 5_356_800},
            "examples": [[0, 0]],
        },
    },
    later: &[],
    hints: &[],
};

/// Reads the key from the fields of a task.
pub(crate) fn read<'n>(reader: &mut Reader<'n>, task: &Fields<'n, '_>) -> Vec<TaskLink> {
    let Some(item) = task.get("links") else { return Vec::new() };
    let nodes = reader.list(item, "a list such as `[{workflow: load}]`").unwrap_or_default();
    if nodes.len() > LINKS_MAX {
        let message = format!("`links` has {} entries; the limit is {LINKS_MAX}", nodes.len());
        reader.bad_value(item, Code::Limit, message);
    }
    let mut all = Vec::new();
    for (at, node) in nodes.iter().enumerate().take(LINKS_MAX) {
        let path = Path::Index(&item.path, at);
        let Some(fields) = reader.fields(node, &path, &LINK) else { continue };
        let relation = fields.get("relation").map(|it| reader.one_of(it, &RELATIONS, "relation"));
        all.push(TaskLink {
            relation: relation.unwrap_or_default(),
            workflow: fields.get("workflow").and_then(|it| named(reader, it, name::any)),
            task: fields.get("task").and_then(|it| named(reader, it, name::task)),
            seconds: fields.get("seconds").and_then(|it| seconds(reader, it)),
        });
    }
    all
}

fn named<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    check: fn(&str) -> Result<Name, String>,
) -> Option<Name> {
    let text = reader.fixed(item)?;
    reader.name(check(text), item.node.place, &item.path)
}

fn seconds<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<(i32, i32)> {
    let nodes = reader.list(item, "two numbers, such as `[-3600, 0]`")?;
    let reach = -LINK_SECONDS_MAX..=LINK_SECONDS_MAX;
    let numbers = nodes.iter().take(3).map(|node| {
        let number = reader.fixed(Item { node, ..item })?.parse::<i32>().ok();
        number.filter(|number| reach.contains(number))
    });
    match numbers.collect::<Vec<_>>()[..] {
        [Some(one), Some(other)] => Some((one.min(other), one.max(other))),
        _ => {
            let most = LINK_SECONDS_MAX;
            let message = format!("`seconds` needs two whole numbers from -{most} to {most}");
            reader.bad_value(item, Code::BadValue, message);
            None
        }
    }
}
