//! The keys about a workflow's dates and their data intervals.

use quorate_model::ReusedTasks;
use quorate_model::plan::{interval_reader, mentions_interval};
use quorate_model::workflow::{Definition, EventSource, ExpectedResult, TriggerDefinition};

use crate::diagnostic::Code;
use crate::section::{Fields, Reader};

/// Reads `fresh_within`, `repair_stale`, `share_intervals` and `allow_empty_interval`.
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
    definition.repairs_stale.0 = fields.get("repair_stale").is_some_and(|item| reader.flag(item));
    crate::cursor::resolve(definition);
    let reads_interval = reader.templates.iter().any(|it| mentions_interval(it.text));
    definition.conventions.0.hides_empty_interval =
        !fields.get("allow_empty_interval").is_some_and(|item| reader.flag(item));

    let shares = fields.get("share_intervals").is_none_or(|item| reader.flag(item));
    let is_mixed = shares && reads_interval && has_two_timelines(definition);
    if let Some(item) = fields.get("triggers").filter(|_| is_mixed) {
        let message = "this workflow reads its data interval, but a trigger and another source \
                       each give it intervals, which can overlap";
        let help = "keep one source, and use `all` or a `wait` task for the others; if each \
                    source may have its own intervals, set `share_intervals: false`";
        let place = item.node.place;
        reader.report.error_with_help(Code::Conflict, place, &item.path, message.into(), help);
    }
    let has_all =
        definition.triggers.iter().any(|it| matches!(it.source, EventSource::AllRuns { .. }));
    definition.conventions.0.reads_upstream_interval =
        has_all && interval_reader(definition, &ReusedTasks::default(), false).is_some();
    // A schedule that starts in the past gives the past its newest times.
    let shares = shares && !definition.schedules.iter().any(|it| it.catch_up.is_from_start());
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
