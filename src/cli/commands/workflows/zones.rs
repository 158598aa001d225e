//! Notes about workflows whose tasks get their date in UTC, although it starts in another zone.

use std::collections::BTreeSet;

use quorate_client::Client;
use quorate_model::workflow::{Action, Definition};
use quorate_model::{Settings, UnixMs};
use quorate_spec::{Parsed, Warning};
use quorate_wire::view::forecast;

use crate::session::accepted::warn_about;
use crate::session::connect::now_ms;

const UTC: &str = "UTC";

/// How many scheduled times are compared. For a daily schedule, they cover both clock changes.
const SAMPLE: usize = 366;

/// Whether a scheduled time may fall on another day in UTC than in the zone of its schedule.
fn may_differ(definition: &Definition) -> bool {
    let day = |time: &str| time.split_once('T').map(|(day, _)| day.to_owned());
    forecast(definition, &Settings::default(), UnixMs(now_ms()), SAMPLE).iter().any(|schedule| {
        let days: BTreeSet<_> = schedule.next.iter().map(|it| day(&it.local)).collect();
        // The sample of a frequent schedule does not reach every time of day.
        let is_partial = schedule.next.len() == SAMPLE && days.len() <= 2;
        is_partial || schedule.next.iter().any(|it| day(&it.local) != day(&it.at.to_string()))
    })
}

pub(super) async fn note_other_days(client: &Client, files: &[&Parsed]) {
    let mut calls = BTreeSet::new();
    for Parsed { name, definition, .. } in files {
        let Some(zone) = &definition.timezone else {
            let mut zones = definition.schedules.iter().filter_map(|it| it.timezone.as_ref());
            if let Some(zone) = zones.find(|zone| *zone != UTC)
                && may_differ(definition)
            {
                warn_about(
                    name,
                    Warning::ScheduleZoneDiffers,
                    format_args!(
                        "{name} is scheduled in {zone}, but `ds` and the console use UTC, which \
                         may be another day; set the workflow's `timezone`"
                    ),
                );
            }
            continue;
        };
        for task in definition.tasks.iter().filter(|_| zone != UTC) {
            if let Action::Workflow(call) = &task.action {
                calls.insert((&call.workflow, name, zone));
            }
        }
    }
    for (callee, caller, zone) in calls {
        let is_in_utc = match files.iter().find(|it| it.name == *callee) {
            Some(Parsed { definition, .. }) => {
                definition.timezone.is_none() && !definition.takes_zone()
            }
            // A workflow that is missing or private has no zone to compare.
            None => client
                .workflow(callee.as_str())
                .await
                .is_ok_and(|it| it.timezone == UTC && !it.inherits_timezone),
        };
        if is_in_utc {
            warn_about(
                caller,
                Warning::SubWorkflowZoneDiffers,
                format_args!(
                    "{caller} is in {zone}, but its sub-workflow {callee} gets `ds` in UTC, which \
                     may be another day; set the `timezone` of {callee}"
                ),
            );
        }
    }
}
