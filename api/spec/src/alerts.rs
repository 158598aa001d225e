//! The `alerts` key: which events notify which channels.

use std::collections::BTreeSet;

use quorate_model::{AlertKind, AlertRule};

use crate::diagnostic::Code;
use crate::name;
use crate::report::Path;
use crate::section::{Item, Reader};
use crate::table::{Schema, keys, shape};

/// Maximum number of alert rules in a workflow.
const RULES_MAX: usize = 32;

pub(crate) static ALERT: Schema = Schema {
    what: "an alert",
    pointer: "/$defs/alert",
    rules: shape!({
        "required": ["when", "to"],
        "$defs": {
            "event": {
                "enum": [
                    "start", "success", "failure", "timeout", "deadline", "lost", "missed",
                    "late_start", "approval", "overdue", "recovery",
                ],
            },
        },
    }),
    keys: keys! {
        /// Events to send alerts for: a run starts, succeeds, fails (including timeouts; `timeout`
        /// selects only those) or is late; a task is lost with its worker or waits for a person; a
        /// scheduled time is missed or its run starts late; a date is overdue (`failure` includes
        /// this); the workflow recovers.
        "when" | "event" | "events": {
            "anyOf": [
                {"$ref": "#/$defs/event"},
                {"type": "array", "items": {"$ref": "#/$defs/event"}, "minItems": 1},
            ],
        },
        /// Notification channel or list of channels. Create channels with `quorate channel set`;
        /// all workflows share them.
        "to" | "channels" | "channel": {
            "anyOf": [
                {"$ref": "#/$defs/name"},
                {"type": "array", "items": {"$ref": "#/$defs/name"}, "minItems": 1},
            ],
        },
    },
    later: &[],
    hints: &[("url", "channels are defined for the whole cluster: quorate channel set NAME KIND")],
};

/// Reads `alerts: [{when: [failure, deadline], to: ops}]`. An empty list disables alerts.
pub(crate) fn read<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<Vec<AlertRule>> {
    let rules = reader.list(item, "a list of {when: ..., to: ...}")?;
    if rules.len() > RULES_MAX {
        let message = format!("too many alerts ({}); the limit is {RULES_MAX}", rules.len());
        reader.bad_value(item, Code::Limit, message);
        return None;
    }
    let mut read = Vec::new();
    for (index, node) in rules.iter().enumerate() {
        let path = Path::Index(&item.path, index);
        let Some(fields) = reader.fields(node, &path, &ALERT) else { continue };
        let (mut when, mut to) = (BTreeSet::new(), BTreeSet::new());
        if let Some(item) = fields.get("when") {
            let what = "an event such as failure, or a list of events";
            reader.one_or_more(item, what, |reader, item| when.extend(kind(reader, item)));
        }
        if let Some(item) = fields.get("to") {
            reader.one_or_more(item, "a channel name or a list of names", |reader, item| {
                let name = reader.fixed(item).map(name::any);
                let place = item.node.place;
                to.extend(name.and_then(|name| reader.name(name, place, &item.path)));
            });
        }
        for (key, example) in [("when", "failure"), ("to", "ops")] {
            if fields.get(key).is_none() && !fields.is_rejected {
                let message = format!("an alert needs `{key}`");
                let help = format!("for example, add `{key}: {example}`");
                reader.report.error_with_help(Code::MissingKey, node.place, &path, message, help);
            }
        }
        read.push(AlertRule { when, to });
    }
    Some(read)
}

fn kind<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<AlertKind> {
    let text = reader.fixed(item)?;
    let known = || AlertKind::subscribable().filter(|kind| !kind.is_cluster_alert());
    if let Some(found) = known().find(|kind| kind.text() == text) {
        return Some(found);
    }
    let help = if AlertKind::ALL.iter().any(|kind| kind.text() == text) {
        format!("this is a cluster event; use `quorate channel set NAME KIND --when {text}`")
    } else if let Some(near) = name::nearest(text, known().map(AlertKind::text)) {
        format!("did you mean `{near}`?")
    } else {
        format!("valid values: {}", known().map(AlertKind::text).collect::<Vec<_>>().join(", "))
    };
    let message = format!("{text:?} is not a workflow alert event");
    reader.report.error_with_help(Code::BadValue, item.node.place, &item.path, message, help);
    None
}
