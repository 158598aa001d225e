//! Finds the tasks that have read a table before its producer had written it.
//!
//! Each date of a reader is compared with the producer's last date up to it. Only the first success of
//! each counts, so a later repair neither hides nor causes a finding.

use std::collections::BTreeMap;

use quorate_model::plan::{Dates, window_ranges};
use quorate_model::workflow::{Definition, TaskDefinition};
use quorate_model::{Date, DurationMs, Name, Outcome, UnixMs};
use quorate_wire::time::now;
use quorate_wire::view::{AssetTask, MissingWait};

use super::{Asset, Catalog};
use crate::resource::schedule::zone_named;
use crate::server::caller::Caller;
use crate::server::context::AppState;

/// The newest dates of a reader that are compared.
const DATES_MAX: usize = 60;

/// The windows that a suggested wait may have, the simplest first.
const WINDOWS: [&str; 7] =
    ["same_day", "same", "same_hour", "yesterday", "last_hour", "this_week", "this_month"];

/// The dates on which a reader came too early, the number of those compared, and the window to wait for.
type Finding = (Vec<String>, u32, &'static str);

/// Blocks.
pub(crate) fn missing_waits(
    app: &AppState,
    dates: &Dates<'_>,
    (catalog, caller): (&Catalog, &Caller),
) -> Result<Vec<MissingWait>, String> {
    let (mut known, mut found) = (BTreeMap::new(), Vec::new());
    for asset in catalog.assets.iter().filter(|it| caller.selects(it.namespace.as_str())) {
        let reads_table = |it: &&AssetTask| {
            matches!(&*it.through, "sql" | "copy" | "dbt") && caller.may_read(&it.workflow)
        };
        for reader in asset.readers.iter().filter(reads_table) {
            for producer in asset.producers_for(caller) {
                let (Some(read), Some(write)) = (&reader.task, &producer.task) else { continue };
                let pair = ((&reader.workflow, read), (&producer.workflow, write));
                if let std::collections::btree_map::Entry::Vacant(free) = known.entry(pair) {
                    free.insert(compare(app, dates, pair)?);
                }
                let Some((early_dates, compared, window)) = known[&pair].clone() else { continue };
                let (fix, reader, producer) =
                    (fix(asset, pair, window), reader.clone(), producer.clone());
                found.push(MissingWait {
                    asset: asset.name.clone(),
                    reader,
                    producer,
                    early_dates,
                    compared,
                    fix,
                });
            }
        }
    }
    Ok(found)
}

/// The reading and the writing task, each with its workflow.
type Pair<'a> = ((&'a Name, &'a Name), (&'a Name, &'a Name));

fn fix(asset: &Asset, ((reader, _), (workflow, task)): Pair<'_>, window: &str) -> String {
    let window =
        if window == WINDOWS[0] { String::new() } else { format!(", logical_time: {window}") };
    if reader == workflow {
        format!("needs: {task}")
    } else if asset.is_declared && asset.producers.len() == 1 {
        format!("wait: {{asset: {}{window}}}", serde_json::Value::from(asset.name.as_str()))
    } else {
        format!("wait: {{workflow: {}, task: {task}{window}}}", workflow.local_str())
    }
}

/// Whether a task, or one that it needs, is one that `is_sought`.
fn follows(
    definition: &Definition,
    task: &Name,
    is_sought: impl Fn(&TaskDefinition) -> bool,
) -> bool {
    let mut open = Vec::from_iter(definition.position(task.as_str()));
    let mut seen = vec![false; definition.tasks.len()];
    while let Some(at) = open.pop() {
        if !std::mem::replace(&mut seen[at], true) {
            if is_sought(&definition.tasks[at]) {
                return true;
            }
            open.extend(definition.tasks[at].needs.iter().map(|&it| it as usize));
        }
    }
    false
}

/// Whether the author has put one task after another.
fn is_after(
    app: &AppState,
    (workflow, task): (&Name, &Name),
    (other, earlier): (&Name, &Name),
) -> bool {
    let latest =
        app.with_state(|state| state.latest_definition(workflow).cloned()).unwrap_or_default();
    latest.triggers.iter().any(|it| it.source.upstreams().contains(other))
        || follows(&latest, task, |it| {
            let mut awaited = it.action.wait().into_iter().flat_map(|it| it.dependencies());
            let is_call = matches!(&it.action, quorate_model::workflow::Action::Workflow(call) if call.workflow == *other);
            if workflow == other {
                it.id == *earlier
            } else {
                is_call || awaited.any(|it| it.workflow == *other)
            }
        })
}

fn compare(
    app: &AppState,
    dates: &Dates<'_>,
    (reader, writer): Pair<'_>,
) -> Result<Option<Finding>, String> {
    let is_sensor = app.with_state(|state| {
        let latest = state.latest_definition(reader.0)?;
        latest.tasks[latest.position(reader.1.as_str())?].poll
    });
    if is_sensor.is_some() || is_after(app, reader, writer) || is_after(app, writer, reader) {
        return Ok(None);
    }
    let zone = app
        .with_state(|state| state.zone_of(state.latest_definition(reader.0)?).map(str::to_owned));
    let (mut early, mut compared, mut windows) = (Vec::new(), 0, WINDOWS.to_vec());
    for date in dates.with_runs(reader.0, UnixMs(0)..now(), DATES_MAX)? {
        let Some((read, _)) = first_success(app, &date, reader.1)? else { continue };
        let Some(theirs) =
            dates.with_runs(writer.0, UnixMs(0)..date.at.after(DurationMs(1)), 1)?.pop()
        else {
            continue;
        };
        let is_known = theirs.task(writer.1.as_str()).is_some()
            && theirs.runs.iter().all(|it| !it.is_expired && !it.is_imported);
        let was_skipped = theirs
            .task(writer.1.as_str())
            .is_some_and(|it| it.state == quorate_model::DateState::Succeeded);
        let written = first_success(app, &theirs, writer.1)?.map(|it| it.1);
        if !is_known || written.is_none() && was_skipped {
            continue;
        }
        compared += 1;
        if written.is_none_or(|written| read < written) {
            early.push(zone_named(zone.as_deref()).date_time(date.at.0));
            let later = dates.due(
                writer.0,
                date.at.after(DurationMs(1))..date.at.after(DurationMs(86_400_000)),
                1_500,
            )?;
            windows.retain(|window| {
                let ranges = window_ranges(window, date.at, date.since, zone.as_deref());
                let has = |at: &UnixMs| ranges.iter().any(|range| range.contains(at));
                has(&theirs.at) && !later.iter().any(has)
            });
        }
    }
    Ok((!early.is_empty())
        .then(|| (early, compared, windows.first().copied().unwrap_or(WINDOWS[0]))))
}

/// Returns the start and the end of a task's first successful attempt on a date.
fn first_success(
    app: &AppState,
    date: &Date,
    task: &Name,
) -> Result<Option<(UnixMs, UnixMs)>, String> {
    for record in date.runs.iter().filter(|it| !it.is_expired) {
        let Some(found) = app.run(record.run).map_err(|error| error.detail)? else { continue };
        let own = found.definition.position(task.as_str()).map(|at| &found.run.tasks[at]);
        let attempts = own.into_iter().flat_map(|it| &it.attempts);
        let attempts = attempts.filter(|it| matches!(it.outcome, Outcome::Succeeded { .. }));
        let items = own.into_iter().flat_map(|it| &it.children).filter_map(|it| {
            Some((
                it.begun.at,
                it.ended.filter(|(end, _)| *end == quorate_model::RunEnd::Succeeded)?.1.at,
            ))
        });
        if let Some(first) = attempts.map(|it| (it.assigned_at, it.ended.at)).chain(items).next() {
            return Ok(Some(first));
        }
    }
    Ok(None)
}
