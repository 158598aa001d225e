//! Starts a backfill, which DolphinScheduler calls complementing data.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_model::{BACKFILL_TIMES_MAX, BackfillId, PARALLEL_MAX, UnixMs};
use quorate_wire::encoding::percent_encode;
use quorate_wire::page::Page;
use quorate_wire::time::Time;
use quorate_wire::view::{BackfillAccepted, BackfillView, RunView, ScheduledTimeView};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{schedules, start_params};
use crate::call::{Call, merged};
use crate::failure::{Result, Status};
use crate::project::Project;
use crate::workflow::Workflow;
use crate::{instance, run_settings};

/// A trigger code is an instance id, or this plus a backfill id.
pub(super) const TRIGGER_BASE: u64 = 1 << 32;

const TIMES: &str = "scheduleTime";
const POLL: Duration = Duration::from_millis(50);
const POLLS_MAX: usize = 60;

#[derive(Default, Deserialize)]
struct Dates {
    #[serde(rename = "complementStartDate")]
    start: Option<String>,
    #[serde(rename = "complementEndDate")]
    end: Option<String>,
    #[serde(rename = "complementScheduleDateList")]
    list: Option<String>,
}

/// Returns the trigger code, and the ids of the instances that start at once.
pub(super) async fn start(
    call: &Call,
    project: &Project,
    workflow: &Workflow,
    settings: Value,
) -> Result<(u64, Vec<u64>)> {
    if workflow.view.version != workflow.listed.summary.version {
        return Err(call.invalid("version", "must be the latest in a backfill"));
    }
    let is_scheduled =
        schedules::of(call, &workflow.listed).await?.iter().any(|one| one.pause.is_none());
    let mode = call.choice("complementDependentMode", &["OFF_MODE", "ALL_DEPENDENT"])?;
    let is_ascending = !call.options.since(2)
        || call.choice("executionOrder", &["DESC_ORDER", "ASC_ORDER"])? == "ASC_ORDER";
    let parallel = match call.choice("runMode", &["RUN_MODE_SERIAL", "RUN_MODE_PARALLEL"])? {
        "RUN_MODE_SERIAL" => 1,
        _ => call.number("expectedParallelismNumber")?.filter(|&n| n > 0).unwrap_or(PARALLEL_MAX),
    };
    let body = json!({
        "schedule": workflow.view.name, "parallel": parallel.min(PARALLEL_MAX), "future": true,
        // DolphinScheduler finds the dependents by the cycle of the online schedule.
        "dependents": mode == "ALL_DEPENDENT" && is_scheduled,
        "direct_only": call.new_text("allLevelDependent").is_none_or(|it| !it.eq_ignore_ascii_case("true")),
        // DolphinScheduler reads only the crontab, and starts a dependent at its dependent task.
        "ignore_bounds": true, "from_waits": true,
        // DolphinScheduler asks for no confirmation.
        "repeat_successes": true,
        // Clients send MEDIUM by default, which should not displace current work.
        "priority": run_settings::priority(call)?.filter(|&it| it > 0),
        "order": if is_ascending { "ascending" } else { "descending" },
    });
    let body = merged(merged(body, settings), times(call, is_scheduled)?);
    let mut body = merged(body, start_params::read(call, project, workflow, None).await?);
    let uri =
        format!("/v1/backfills?namespace={}", percent_encode(workflow.view.name.namespace_str()));
    if body["dependents"] == true && !start_params::given(call)?.is_empty() {
        body["dependent_values"] = dependent_values(call, project, workflow, &uri, &body).await?;
    }
    let BackfillAccepted { id: BackfillId(id), .. } =
        call.api.post(&uri, &body).await.map_err(|it| it.refused_as(Status::NotStarted))?;
    for _ in 0..POLLS_MAX {
        let view: BackfillView = call.api.get(&format!("/v1/backfills/{id}?stale=true")).await?;
        if view.begun >= view.parallel || view.begun as usize >= view.instants {
            break;
        }
        tokio::time::sleep(POLL).await;
    }
    Ok((TRIGGER_BASE + id, instances(call, id).await?))
}

/// Reads `startParams` for each dependent that the request reaches, because each declares its own
/// parameters.
async fn dependent_values(
    call: &Call,
    project: &Project,
    first: &Workflow,
    uri: &str,
    body: &Value,
) -> Result<Value> {
    let planned = call.api.post(&format!("{uri}&dry_run=true"), body).await;
    let planned: Page<ScheduledTimeView> =
        planned.map_err(|it| it.refused_as(Status::NotStarted))?;
    let schedules = planned.items.iter().filter_map(|time| time.schedule.as_ref());
    let names: BTreeSet<_> = schedules.map(|it| project.namespace.resolve(&it.workflow)).collect();
    let mut all = Map::new();
    for name in names.iter().filter(|name| **name != first.view.name) {
        let gone = || Status::NoSuchWorkflow.because(format!("the dependent {name} was not found"));
        let dependent =
            Workflow::latest(call, project.workflows.get(name).ok_or_else(gone)?).await?;
        all.insert(name.to_string(), start_params::read(call, project, &dependent, None).await?);
    }
    Ok(all.into())
}

/// Lists the ids of the instances that a backfill has started, oldest first.
pub(super) async fn instances(call: &Call, id: u64) -> Result<Vec<u64>> {
    let view: BackfillView = call.api.get(&format!("/v1/backfills/{id}?stale=true")).await?;
    let (name, since) = (percent_encode(view.schedule.workflow.as_str()), view.created_at);
    let uri = format!("/v1/runs?workflow={name}&stale=true&trigger=backfill&created_after={since}");
    let runs: Vec<RunView> = call.api.all(&uri).await?;
    Ok(runs.iter().rev().filter(|run| run.backfill == Some(view.id)).map(instance::id).collect())
}

/// A range means the times of the online schedule, or else every midnight.
fn times(call: &Call, is_scheduled: bool) -> Result<Value> {
    let shape = "an object with complementStartDate and complementEndDate, or with \
                 complementScheduleDateList";
    let Dates { start, end, list } = call.json(TIMES, shape)?.unwrap_or_default();
    if let Some(list) = list.filter(|list| !list.trim().is_empty()) {
        let times = list.split(',').map(|text| call.read_time(TIMES, text));
        return Ok(json!({"instants": times.collect::<Result<Vec<_>>>()?}));
    }
    let (start, end) =
        start.zip(end).ok_or_else(|| call.invalid(TIMES, &format!("must be {shape}")))?;
    let (from, to) = (call.read_time(TIMES, &start)?, call.read_time(TIMES, &end)?);
    if from == to {
        return Ok(json!({"instants": [from]}));
    }
    if is_scheduled {
        return Ok(json!({"from": from, "to": to}));
    }
    let next_midnight = |at: &Time| {
        let end = call.options.zone.end_unix_ms(&format!("{:.10}", call.time(*at)))?;
        Some(Time(UnixMs(end + 1)))
    };
    let first = next_midnight(&Time(UnixMs(from.0.0.saturating_sub(1))));
    let days = std::iter::successors(first, next_midnight).take_while(|at| *at <= to);
    let days: Vec<Time> = days.take(BACKFILL_TIMES_MAX + 1).collect();
    if days.is_empty() {
        return Err(call.invalid(TIMES, "has no midnight, and the workflow no online schedule"));
    }
    Ok(json!({"instants": days}))
}
