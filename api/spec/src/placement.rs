//! A task's scheduling requirements: `runs_on`, `group`, `resources`, `pool` and `priority`.

use std::collections::BTreeMap;

use quorate_model::Name;
use quorate_model::workflow::{POOL_SLOTS_MAX, PRIORITY_MAX, PoolShare, Requirements, Resources};

use crate::diagnostic::Code;
use crate::document::Value;
use crate::name;
use crate::section::{Fields, Item, Reader};
use crate::table::{Schema, keys, shape};

/// The worker label that `group` is shorthand for.
const GROUP: &str = "group";

pub(crate) static RESOURCES: Schema = Schema {
    what: "`resources`",
    pointer: "/$defs/resources",
    rules: shape!({}),
    keys: keys! {
        /// Number of CPU cores: `2`, `0.5` or `500m`.
        "cpu" | "cpus": {
            "anyOf": [
                {"type": "integer", "minimum": 1, "maximum": 1024},
                {"type": "string", "pattern": "^[1-9][0-9]{0,5}m$"},
            ],
        },
        /// Amount of memory, with a unit: `512Mi` or `2G`.
        "memory" | "mem": {
            "type": "string", "pattern": "^[1-9][0-9]{0,5}(Ki|Mi|Gi|Ti|k|M|G|T)$",
            "examples": ["512Mi"],
        },
    },
    later: &[],
    hints: &[
        ("limits", "put `limits` next to `resources`, not inside it"),
        ("gpu", "use `runs_on: {gpu: NAME}`, and start workers with `--label gpu=NAME`"),
    ],
};

pub(crate) static POOL: Schema = Schema {
    what: "`pool`",
    pointer: "/$defs/pool",
    rules: shape!({"required": ["name"]}),
    keys: keys! {
        /// Name of the pool.
        "name": {"$ref": "#/$defs/name"},
        /// Number of pool slots that the task uses.
        "slots" | "pool_slots": {"type": "integer", "minimum": 1, "maximum": 1000000, "default": 1},
    },
    later: &[],
    hints: &[],
};

/// Reads a task's requirements and takes unset ones from `defaults`.
pub(crate) fn demand<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    defaults: &Requirements,
) -> Requirements {
    let mut demand = defaults.clone();
    if let Some(item) = fields.get("runs_on") {
        demand.labels = labels(reader, item);
    }
    if let Some(item) = fields.get(GROUP)
        && let Some(group) = reader.short(item)
    {
        let label = GROUP.parse().expect("the name is valid");
        let other = demand.labels.insert(label, group.to_owned());
        if fields.has("runs_on") && other.is_some_and(|other| other != group) {
            let message = "`group` conflicts with the group in `runs_on`; remove one".to_owned();
            reader.bad_value(item, Code::Conflict, message);
        }
    }
    if let Some(item) = fields.get("resources") {
        demand.resources = resources(reader, item);
    }
    if let Some(item) = fields.get("pool") {
        demand.pool = pool(reader, item);
    }
    demand
}

/// Reads the required worker labels. A bare value such as `ubuntu-latest` has no label name.
fn labels<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> BTreeMap<Name, String> {
    let Value::Scalar(scalar) = &item.node.value else { return reader.labels(item) };
    if scalar.is_null() {
        return BTreeMap::new();
    }
    let message = "`runs_on` must be a mapping such as {os: ubuntu}, not a string".to_owned();
    let help = "set labels with `quorate worker --label os=ubuntu`; omit `runs_on` for any worker";
    reader.report.error_with_help(Code::WrongType, item.node.place, &item.path, message, help);
    BTreeMap::new()
}

fn resources<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Resources {
    let Some(fields) = reader.fields(item.node, &item.path, &RESOURCES) else {
        return Resources::default();
    };
    let cpu = "number of cores; use 2, 0.5 or 500m";
    let memory = "amount of memory; use 512Mi or 2G";
    Resources {
        cpu_millis: amount(reader, fields.get("cpu"), Resources::parse_cpu, cpu),
        memory_bytes: amount(reader, fields.get("memory"), Resources::parse_memory, memory),
    }
}

/// Reads a resource amount. Returns zero if it is missing or invalid.
fn amount<'n, T: Default>(
    reader: &mut Reader<'n>,
    item: Option<Item<'n, '_>>,
    read: fn(&str) -> Option<T>,
    what: &str,
) -> T {
    let Some((item, text)) = item.and_then(|item| Some((item, reader.text(item)?))) else {
        return T::default();
    };
    read(text).unwrap_or_else(|| {
        reader.bad_value(item, Code::BadValue, format!("{text:?} is not a valid {what}"));
        T::default()
    })
}

/// `pool: reports`, or a mapping.
fn pool<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<PoolShare> {
    if let Value::Scalar(_) = item.node.value {
        let text = reader.fixed(item)?;
        let name = reader.name(name::any(text), item.node.place, &item.path)?;
        return Some(PoolShare { name, slots: 1 });
    }
    let fields = reader.fields(item.node, &item.path, &POOL)?;
    let help = "for example: `pool: {name: reports, slots: 2}`";
    let named = reader.need(&fields, "name", help)?;
    let name = reader.fixed(named).map(name::any);
    let name = name.and_then(|read| reader.name(read, named.node.place, &named.path));
    let slots = fields.get("slots").map_or(Some(1), |item| reader.whole(item, POOL_SLOTS_MAX));
    if slots == Some(0) {
        let message =
            "`slots` must be at least 1; omit `pool` if the task needs no slot".to_owned();
        reader.bad_value(item, Code::BadValue, message);
    }
    Some(PoolShare { name: name?, slots: slots? })
}

/// Reads a priority. Higher values run first.
pub(crate) fn priority<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> i32 {
    let Some(scalar) = reader.scalar(item, "an integer") else { return 0 };
    let number = scalar.unquoted().as_i64().and_then(|number| i32::try_from(number).ok());
    let number = number.filter(|number| (-PRIORITY_MAX..=PRIORITY_MAX).contains(number));
    if number.is_none() {
        let message =
            format!("`priority` must be an integer from -{PRIORITY_MAX} to {PRIORITY_MAX}");
        reader.bad_value(item, Code::BadValue, message);
    }
    number.unwrap_or_default()
}
