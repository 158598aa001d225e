//! Notes about workflows whose tasks get their date in UTC, although it starts in another zone.

use std::collections::BTreeSet;

use quorate_client::Client;
use quorate_model::workflow::Action;
use quorate_spec::Parsed;

use crate::render::stdio::eprint_line;

const UTC: &str = "UTC";

pub(super) async fn note_other_days(client: &Client, files: &[&Parsed]) {
    let mut calls = BTreeSet::new();
    for Parsed { name, definition, .. } in files {
        let Some(zone) = &definition.timezone else {
            let mut zones = definition.schedules.iter().filter_map(|it| it.timezone.as_ref());
            if let Some(zone) = zones.find(|zone| *zone != UTC) {
                eprint_line(format_args!(
                    "note: {name} is scheduled in {zone}, but `ds` and the console use UTC, which \
                     may be another day; set the workflow's `timezone`"
                ));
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
            Some(file) => file.definition.timezone.is_none(),
            // A workflow that is missing or private has no zone to compare.
            None => client.workflow(callee.as_str()).await.is_ok_and(|it| it.timezone == UTC),
        };
        if is_in_utc {
            eprint_line(format_args!(
                "note: {caller} is in {zone}, but its sub-workflow {callee} gets `ds` in UTC, which \
                 may be another day; set the `timezone` of {callee}"
            ));
        }
    }
}
