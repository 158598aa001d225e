//! The `concurrency` key: how many runs may be active at once.

use quorate_model::workflow::{
    CatchUpMode, Concurrency, Definition, LIMIT_MAX, OnConflict, TaskDefinition,
};

use crate::diagnostic::{Code, Diagnostic};
use crate::document::Value;
use crate::section::{Item, Reader};
use crate::table::{Schema, keys, shape};
use crate::template::Role;
use crate::warning::Warning;

pub(crate) static CONCURRENCY: Schema = Schema {
    what: "`concurrency`",
    pointer: "/$defs/concurrency",
    rules: shape!({}),
    keys: keys! {
        /// Maximum number of active runs, across all versions of the workflow.
        "limit": {"type": "integer", "minimum": 1, "maximum": 10000, "default": 1},
        /// What to do with a new run when the limit is reached: queue it, skip it, replace the
        /// oldest run once all of its tasks have stopped, or allow it anyway.
        "on_conflict" | "overlap_policy": {
            "enum": ["queue", "skip", "replace", "allow"], "default": "queue",
        },
        /// Template that groups runs. The limit applies separately to each value of the key.
        "key" | "group": {
            "type": "string", "maxLength": 16384, "examples": ["${{ params.region }}"],
        },
    },
    later: &[],
    hints: &[("cancel-in-progress", "use `on_conflict: replace`")],
};

/// Conflict policy names from Argo, Kubernetes, DolphinScheduler and Temporal, with our
/// equivalents.
const SPELLINGS: [(&str, &str); 14] = [
    ("queue", "queue"),
    ("SERIAL_WAIT", "queue"),
    ("BufferOne", "queue"),
    ("BufferAll", "queue"),
    ("skip", "skip"),
    ("Forbid", "skip"),
    ("SERIAL_DISCARD", "skip"),
    ("replace", "replace"),
    ("SERIAL_PRIORITY", "replace"),
    ("CancelOther", "replace"),
    ("TerminateOther", "replace"),
    ("allow", "allow"),
    ("PARALLEL", "allow"),
    ("AllowAll", "allow"),
];

/// `concurrency: 1`, or a mapping.
pub(crate) fn read<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<Concurrency> {
    if let Value::Scalar(_) = item.node.value {
        let limit = limit(reader, item)?;
        return Some(Concurrency::new(limit, OnConflict::default()));
    }
    let fields = reader.fields(item.node, &item.path, &CONCURRENCY)?;
    let limit = fields.get("limit").map_or(Some(1), |item| limit(reader, item));
    let on_conflict = fields.get("on_conflict").map(|item| on_conflict(reader, item));
    let key = fields.get("key").and_then(|item| {
        let text = reader.text(item)?;
        reader.template(item, text, Role::ConcurrencyKey);
        Some(text.to_owned())
    });
    Some(Concurrency { key, ..Concurrency::new(limit?, on_conflict.unwrap_or_default()) })
}

/// Exempts catch-up runs, and dates that a run waits for, from a policy that could drop them.
pub(crate) fn resolve(definition: &mut Definition) {
    let catches_up = definition.schedules.iter().any(|it| it.catch_up.mode != CatchUpMode::None);
    if let Some(spec) = &mut definition.concurrency
        && matches!(spec.on_conflict, OnConflict::Skip | OnConflict::Replace)
        && (catches_up || definition.tasks.iter().any(TaskDefinition::may_await_runs))
    {
        spec.queues_past_dates.0 = true;
    }
}

fn limit<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<u32> {
    let limit = reader.whole(item, LIMIT_MAX)?;
    if limit == 0 {
        let message = "the limit must be at least 1; to stop new runs, pause the workflow";
        reader.bad_value(item, Code::BadValue, message.to_owned());
        return None;
    }
    Some(limit)
}

fn on_conflict<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> OnConflict {
    const CHOICES: [(&str, OnConflict); 4] = [
        ("queue", OnConflict::Queue),
        ("skip", OnConflict::Skip),
        ("replace", OnConflict::Replace),
        ("allow", OnConflict::Allow),
    ];
    let Some(text) = reader.text(item) else { return OnConflict::default() };
    let other = SPELLINGS.iter().find(|(other, _)| other.eq_ignore_ascii_case(text));
    let found =
        other.and_then(|(_, canonical)| CHOICES.iter().find(|(known, _)| known == canonical));
    let Some(&(canonical, choice)) = found else {
        return reader.one_of(item, &CHOICES, "value for `on_conflict`");
    };
    if canonical != text {
        let message = format!("`{text}` is treated as `{canonical}`");
        let found = Diagnostic::remark(Warning::OtherValueSpelling, message);
        reader.report.add(found.at(item.node.place.span, item.path.to_string()));
    }
    choice
}
