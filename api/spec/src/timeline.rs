//! The keys about a workflow's dates and their data intervals.

use quorate_model::plan::mentions_interval;
use quorate_model::workflow::Definition;
use serde_json::json;

use crate::diagnostic::Code;
use crate::edition::{self, Keep};
use crate::section::{Fields, Reader};

/// Reads `fresh_within`, `share_intervals` and `allow_empty_interval`.
pub(crate) fn resolve<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    definition: &mut Definition,
) {
    if let Some(item) = fields.get("fresh_within") {
        definition.fresh_within.0 = reader.timeout(item);
        if !fields.has("schedule") && !fields.has("triggers") {
            let message = "`fresh_within` needs a `schedule` or `triggers`, which give it dates";
            let help = "to limit the duration of a run, use `deadline`";
            let place = item.node.place;
            reader.report.error_with_help(Code::Conflict, place, &item.path, message.into(), help);
        }
    }
    let reads_interval = reader.templates.iter().any(|it| mentions_interval(it.text));
    // A stored environment may read it too.
    let may_read = reads_interval
        || definition.environment.is_some()
        || definition.tasks.iter().any(|task| task.environment.is_some());
    let allows = fields.get("allow_empty_interval").map(|item| reader.flag(item));
    if allows.is_none() && may_read {
        reader.keep(|| Keep::key(fields.place, "allow_empty_interval", json!(true)));
    }
    definition.conventions.0.hides_empty_interval =
        allows.map_or_else(|| reader.is_in(&edition::NO_EMPTY_INTERVAL), |allows| !allows);

    let all = &definition.schedules;
    let overlap = (1..all.len()).any(|at| all[..at].iter().any(|it| it.params == all[at].params));
    let declared = fields.get("share_intervals").map(|item| reader.flag(item));
    if let Some(item) = fields.get("schedule").filter(|_| declared.is_none() && overlap) {
        reader.keep(|| Keep::key(fields.place, "share_intervals", json!(false)));
        if reads_interval {
            reader.has_at(&edition::SHARED_INTERVALS, item.node.place);
        }
    }
    // A schedule that starts in the past gives the past its newest times.
    let shares = declared.unwrap_or_else(|| reader.is_in(&edition::SHARED_INTERVALS))
        && !all.iter().any(|it| it.catch_up.is_from_start());
    definition.schedules.iter_mut().for_each(|it| it.shares_intervals.0 = shares);
}
