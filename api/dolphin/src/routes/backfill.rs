//! Starts a backfill, which DolphinScheduler calls complementing data.

use std::time::Duration;

use quorate_model::{BACKFILL_TIMES_MAX, BackfillId, PARALLEL_MAX, UnixMs};
use quorate_wire::encoding::percent_encode;
use quorate_wire::time::{Time, now};
use quorate_wire::view::{BackfillAccepted, BackfillView, RunView};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{schedules, start_params};
use crate::call::{Call, merged};
use crate::failure::{Result, Status};
use crate::instance;
use crate::run_settings::PRIORITY;
use crate::workflow::Workflow;

/// A trigger code is an instance id, or this plus a backfill id.
pub(super) const TRIGGER_BASE: u64 = 1 << 32;

const TIMES: &str = "scheduleTime";
const POLL: Duration = Duration::from_millis(50);
const POLLS_MAX: usize = 60;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Dates {
    #[serde(rename = "complementStartDate")]
    start: Option<String>,
    #[serde(rename = "complementEndDate")]
    end: Option<String>,
    #[serde(rename = "complementScheduleDateList")]
    list: Option<String>,
}

/// Returns the trigger code, and the ids of the instances that start at once.
pub(super) async fn start(call: &Call, workflow: &Workflow) -> Result<(u64, Vec<u64>)> {
    if call.text("startNodeList").is_some() {
        return Err(call.invalid("startNodeList", "is not supported in a backfill"));
    }
    if workflow.view.version != workflow.listed.summary.version {
        return Err(call.invalid("version", "must be the latest in a backfill"));
    }
    call.choice(PRIORITY, &["MEDIUM", "LOW", "LOWEST"])?;
    let mode = call.choice("complementDependentMode", &["OFF_MODE", "ALL_DEPENDENT"])?;
    if mode == "ALL_DEPENDENT" && call.text("allLevelDependent") != Some("true") {
        let why = "must be true, because a backfill includes the dependents of all levels or none";
        return Err(call.invalid("allLevelDependent", why));
    }
    let mut orders = ["ASC_ORDER", "DESC_ORDER"];
    orders.rotate_left(usize::from(call.options.since(2)));
    let is_ascending = call.choice("executionOrder", &orders)? == "ASC_ORDER";
    let parallel = match call.choice("runMode", &["RUN_MODE_SERIAL", "RUN_MODE_PARALLEL"])? {
        "RUN_MODE_SERIAL" => 1,
        _ => call.number("expectedParallelismNumber")?.filter(|&n| n > 0).unwrap_or(PARALLEL_MAX),
    };
    let body = json!({
        "schedule": workflow.view.name, "parallel": parallel, "dependents": mode == "ALL_DEPENDENT",
        "order": if is_ascending { "ascending" } else { "descending" },
    });
    let body = merged(body, times(call, workflow).await?);
    let body = merged(body, start_params::read(call, workflow, None).await?);
    let uri =
        format!("/v1/backfills?namespace={}", percent_encode(workflow.view.name.namespace_str()));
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

/// Lists the ids of the instances that a backfill has started, oldest first.
pub(super) async fn instances(call: &Call, id: u64) -> Result<Vec<u64>> {
    let view: BackfillView = call.api.get(&format!("/v1/backfills/{id}?stale=true")).await?;
    let (name, since) = (percent_encode(view.schedule.workflow.as_str()), view.created_at);
    let uri = format!("/v1/runs?workflow={name}&stale=true&trigger=backfill&created_after={since}");
    let runs: Vec<RunView> = call.api.all(&uri).await?;
    Ok(runs.iter().rev().filter(|run| run.backfill == Some(view.id)).map(instance::id).collect())
}

/// A range means the times of the online schedule, or else every midnight.
async fn times(call: &Call, workflow: &Workflow) -> Result<Value> {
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
    if to.0 > now() {
        return Err(call.invalid(TIMES, "ends in the future; a backfill covers only past times"));
    }
    if from == to {
        return Ok(json!({"instants": [from]}));
    }
    if schedules::of(call, &workflow.listed).await?.iter().any(|one| one.pause.is_none()) {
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
