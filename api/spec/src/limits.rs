//! The `limits` key: the most memory, CPU and processes that a task may use.

use std::ops::RangeInclusive;

use quorate_model::workflow::{Limits, Resources};

use crate::diagnostic::Code;
use crate::section::{Fields, Item, Reader};
use crate::table::{Schema, keys, shape};

pub(crate) static LIMITS: Schema = Schema {
    what: "`limits`",
    pointer: "/$defs/limits",
    rules: shape!({}),
    keys: keys! {
        /// Memory and swap together, with a unit: `512Mi` or `2G`. At least `1Mi`. A task that
        /// needs more is killed.
        "memory" | "mem": {
            "type": "string",
            "pattern": "^([1-9][0-9]{0,5}(Mi|Gi|G)|([2-9]|[1-9][0-9]{1,5})M|[1-9][0-9]{0,2}(Ti|T))$",
            "examples": ["512Mi"],
        },
        /// Number of CPU cores: `2`, `0.5` or `500m`. At least `10m`. A task that needs more is
        /// throttled.
        "cpu" | "cpus": {
            "anyOf": [
                {"type": "number", "minimum": 0.01, "maximum": 10000},
                {"type": "string", "pattern": "^[1-9][0-9]{1,5}m$"},
            ],
        },
        /// Number of processes and threads. A task cannot create more.
        "pids": {"type": "integer", "minimum": 1, "maximum": 4194304},
    },
    later: &[],
    hints: &[
        ("swap", "`memory` limits memory and swap together"),
        ("processes", "use `pids`, which counts processes and threads"),
        ("time", "use `timeout` on the task"),
    ],
};

/// Reads `limits`, which replaces `default` as a whole.
pub(crate) fn read<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    default: Limits,
) -> Limits {
    let Some(item) = fields.get("limits") else { return default };
    let Some(fields) = reader.fields(item.node, &item.path, &LIMITS) else { return default };
    let memory = "memory limit; use 1Mi to 1024Ti, such as 512Mi or 2G";
    let cpu = "CPU limit; use 10m to 10000 cores, such as 2, 0.5 or 500m";
    let pids = "process limit; use an integer from 1 to 4194304";
    Limits {
        memory_bytes: fields.get("memory").and_then(|item| {
            amount(reader, item, Resources::parse_memory, &Limits::MEMORY_BYTES, memory)
        }),
        cpu_millis: fields
            .get("cpu")
            .and_then(|item| amount(reader, item, Resources::parse_cpu, &Limits::CPU_MILLIS, cpu)),
        pids: fields
            .get("pids")
            .and_then(|item| amount(reader, item, |text| text.parse().ok(), &Limits::PIDS, pids)),
    }
}

fn amount<'n, T: PartialOrd>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    parse: fn(&str) -> Option<T>,
    range: &RangeInclusive<T>,
    what: &str,
) -> Option<T> {
    let text = reader.text(item)?;
    let amount = parse(text).filter(|amount| range.contains(amount));
    if amount.is_none() {
        reader.bad_value(item, Code::BadValue, format!("{text:?} is not a valid {what}"));
    }
    amount
}
