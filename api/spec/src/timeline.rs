//! The keys about a workflow's dates and their data intervals.

use quorate_model::ReusedTasks;
use quorate_model::plan::{interval_reader, mentions_interval};
use quorate_model::workflow::{Definition, EventSource, ExpectedResult, TriggerDefinition};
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
    let is_mixed = declared != Some(false) && reads_interval && has_two_timelines(definition);
    if let Some(item) = fields.get("triggers").filter(|_| is_mixed) {
        if !overlap && declared.is_none() {
            reader.keep(|| Keep::key(fields.place, "share_intervals", json!(false)));
        }
        if declared.unwrap_or_else(|| reader.is_in(&edition::SHARED_INTERVALS)) {
            let message = "this workflow reads its data interval, but a trigger and another source \
                           each give it intervals, which can overlap";
            let help = "keep one source, and use `all` or a `wait` task for the others; if each \
                        source may have its own intervals, set `share_intervals: false`";
            let place = item.node.place;
            reader.report.error_with_help(Code::Conflict, place, &item.path, message.into(), help);
        }
    }
    let has_all =
        definition.triggers.iter().any(|it| matches!(it.source, EventSource::AllRuns { .. }));
    definition.conventions.0.reads_upstream_interval = has_all
        && definition.conventions.checks_types
        && interval_reader(definition, &ReusedTasks::default(), false).is_some();
    // A schedule that starts in the past gives the past its newest times.
    let shares = declared.unwrap_or_else(|| reader.is_in(&edition::SHARED_INTERVALS))
        && !all.iter().any(|it| it.catch_up.is_from_start());
    definition.schedules.iter_mut().for_each(|it| it.shares_intervals.0 = shares);
}

/// Whether a trigger starts the same work as a schedule, or as a trigger on other workflows.
fn has_two_timelines(definition: &Definition) -> bool {
    let is_certain = |it: &TriggerDefinition| {
        let is_failure =
            matches!(it.source, EventSource::Runs { wanted: ExpectedResult::Failed, .. });
        !is_failure && !it.source.upstreams().is_empty() && it.when.is_none()
    };
    let triggers = || definition.triggers.iter().filter(|it| is_certain(it));
    triggers().any(|one| {
        definition.schedules.iter().any(|it| it.params == one.params)
            || triggers().any(|it| {
                it.params == one.params && it.source.upstreams() != one.source.upstreams()
            })
    })
}
