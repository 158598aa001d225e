//! Schedules. One is a part of its workflow, so a change stores a new version.

use axum::http::StatusCode;
use quorate_expression::Zone;
use quorate_wire::encoding::percent_encode;
use quorate_wire::time::{Time, now};
use quorate_wire::view::{ScheduleDefinitionView, ScheduleView, forecast};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::call::{Answer, Call, local_time, merged, saved, success};
use crate::failure::{Failure, Result, Status};
use crate::project::{Listed, Project, only};
use crate::workflow::{Workflow, release_state, text};
use crate::{codes, run_settings, save, settings, source};

/// DolphinScheduler's schedules always have both limits.
const NO_START: &str = "2000-01-01 00:00:00";
const NO_END: &str = "2200-01-01 00:00:00";
const PREVIEWED: usize = 5;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Timing {
    start_time: String,
    end_time: String,
    crontab: String,
    timezone_id: Option<String>,
}

fn id(schedule: &ScheduleView) -> u64 {
    codes::id(codes::of_name(&format!("schedule {}", schedule.id)))
}

pub(super) async fn list(call: &Call, filter: &str) -> Result<Vec<ScheduleView>> {
    call.api.all(&format!("/v1/schedules?{filter}")).await
}

pub(super) async fn of(call: &Call, workflow: &Listed) -> Result<Vec<ScheduleView>> {
    let namespace = percent_encode(workflow.summary.name.namespace_str());
    list(call, &format!("namespace={namespace}&workflow={}", workflow.encoded())).await
}

pub(super) async fn act(call: &Call, schedule: &ScheduleView, action: &str) -> Result<()> {
    let id = percent_encode(&schedule.id.to_string());
    call.api.act(&format!("/v1/schedules/{id}/{action}")).await
}

/// Returns a schedule as it is in an export.
fn exported(workflow: &Workflow, schedule: &ScheduleDefinitionView, ids: &Value) -> Value {
    if let Some(posted) = &workflow.posted {
        return posted["schedule"].clone();
    }
    let zone = Zone::named(&schedule.timezone).unwrap_or_default();
    let time = |at: Option<Time>| at.map(|at| local_time(&zone, at));
    let timing = json!({
        "crontab": schedule.cron, "timezoneId": schedule.timezone,
        "startTime": time(schedule.start).as_deref().unwrap_or(NO_START),
        "endTime": time(schedule.end).as_deref().unwrap_or(NO_END),
    });
    merged(run_settings::effective(&workflow.view, ids), timing)
}

pub(super) fn record(
    call: &Call,
    project: &Project,
    workflow: &Workflow,
    schedule: &ScheduleView,
    ids: &Value,
) -> Value {
    let stored = json!({
        "id": id(schedule), "releaseState": release_state(schedule.pause.is_none()),
        "processDefinitionCode": workflow.listed.code, "projectName": project.name,
        "processDefinitionName": workflow.listed.name,
        "updateTime": call.time(workflow.view.created_at),
    });
    let defined = workflow.view.schedules.iter().find(|one| one.name == schedule.id.name);
    call.record(merged(stored, defined.map(|it| exported(workflow, it, ids)).unwrap_or_default()))
}

/// Returns the schedule for a new definition of the workflow, or null.
pub(super) async fn carried_over(call: &Call, project: &Project, of: &Workflow) -> Result<Value> {
    let Some(first) = of.view.schedules.first() else { return Ok(Value::Null) };
    let schedule = exported(of, first, &settings::imported_ids(call, project).await?);
    let is_complete = of.view.schedules.len() == 1
        && first.dialect.is_some()
        && first.calendar.is_none()
        && first.params == json!({})
        && (of.view.alerts.is_empty() || schedule["warningGroupId"] != 0);
    if is_complete { Ok(schedule) } else { Err(not_editable(of)) }
}

fn not_editable(workflow: &Workflow) -> Failure {
    Status::NotEditable.because(format!(
        "the schedule or the alerts of {} have no DolphinScheduler form; edit the workflow's file",
        workflow.listed.name
    ))
}

pub(super) async fn page(call: &Call) -> Answer {
    let (paging, project) = (call.paging()?, Project::of(call).await?);
    let all = match call.reference("processDefinitionCode")? {
        Some(code) => of(call, project.workflow(code)?).await?,
        None => list(call, &project.selector()).await?,
    };
    let mut found: Vec<_> =
        all.iter().filter_map(|one| Some((one, project.workflows.get(&one.workflow)?))).collect();
    found.retain(|(_, listed)| call.finds("searchVal", &listed.name));
    let (ids, mut rows) = (settings::imported_ids(call, &project).await?, Vec::new());
    for (schedule, listed) in paging.of(&found) {
        rows.push(record(call, &project, &Workflow::latest(call, listed).await?, schedule, &ids));
    }
    Ok(paging.answer(&rows, found.len()))
}

pub(super) async fn all(call: &Call) -> Answer {
    let (project, mut rows) = (Project::of(call).await?, Vec::new());
    let ids = settings::imported_ids(call, &project).await?;
    for schedule in list(call, &project.selector()).await? {
        let Some(listed) = project.workflows.get(&schedule.workflow) else { continue };
        rows.push(record(call, &project, &Workflow::latest(call, listed).await?, &schedule, &ids));
    }
    Ok(success(rows))
}

/// Reads the schedule in an uploaded export, which may be null.
pub(super) fn from_export(call: &Call, schedule: &Value) -> Result<Value> {
    let Some(fields) = schedule.as_object() else { return Ok(Value::Null) };
    let values = fields.iter().map(|(name, value)| (name.as_str(), text(value)));
    let call = call.with(values.chain([("schedule", schedule.to_string())]));
    Ok(merged(read_timing(&call)?, run_settings::requested(&call)?))
}

/// Finds the schedule of the request's path.
async fn find<'p>(call: &Call, project: &'p Project) -> Result<(ScheduleView, &'p Listed)> {
    let wanted: u64 = call.required_number("id")?;
    let all = list(call, &project.selector()).await?.into_iter().filter(|one| id(one) == wanted);
    let found = all.filter_map(|one| project.workflows.get(&one.workflow).map(|it| (one, it)));
    only(found.collect(), Status::NoSuchSchedule, &format!("schedule {wanted}"), |it| {
        it.0.id.to_string()
    })
}

async fn find_offline<'p>(call: &Call, project: &'p Project) -> Result<&'p Listed> {
    let (schedule, listed) = find(call, project).await?;
    let why = format!("the schedule of {} is online; set it offline first", listed.name);
    schedule.pause.map(|_| listed).ok_or_else(|| Status::ScheduleOnline.because(why))
}

pub(super) async fn online(call: &Call) -> Answer {
    let project = Project::of(call).await?;
    let (schedule, listed) = find(call, &project).await?;
    listed.check_online()?;
    act(call, &schedule, "resume").await.map(|()| call.released())
}

pub(super) async fn offline(call: &Call) -> Answer {
    let (schedule, _) = find(call, &Project::of(call).await?).await?;
    act(call, &schedule, "pause").await.map(|()| call.released())
}

pub(super) async fn create(call: &Call) -> Answer {
    let project = Project::of(call).await?;
    let listed = project.workflow(call.required_number("processDefinitionCode")?)?;
    listed.check_online()?;
    if let Some(other) = of(call, listed).await?.first() {
        let why = format!("{} already has the schedule {}; update it", listed.name, id(other));
        return Err(Status::ScheduleExists.because(why));
    }
    replace(call, &project, listed, StatusCode::CREATED).await
}

pub(super) async fn update(call: &Call) -> Answer {
    let project = Project::of(call).await?;
    replace(call, &project, find_offline(call, &project).await?, StatusCode::OK).await
}

pub(super) async fn delete(call: &Call) -> Answer {
    let project = Project::of(call).await?;
    let listed = find_offline(call, &project).await?;
    store(call, &project, listed, Value::Null).await.map(|_| success(Value::Null))
}

async fn replace(call: &Call, project: &Project, listed: &Listed, status: StatusCode) -> Answer {
    let (ids, earlier) =
        (settings::imported_ids(call, project).await?, Workflow::latest(call, listed).await?);
    let timing = match (call.text("schedule"), earlier.view.schedules.first()) {
        (None, Some(kept)) if kept.dialect.is_some() => exported(&earlier, kept, &ids),
        _ => read_timing(call)?,
    };
    let mut schedule = merged(timing, run_settings::requested(call)?);
    // An update has another default than a new schedule.
    if call.text("failureStrategy").is_none() && !earlier.view.schedules.is_empty() {
        schedule["failureStrategy"] = "END".into();
    }
    let findings = store(call, project, listed, schedule).await?;
    let project = Project::of(call).await?;
    let workflow = Workflow::latest(call, project.workflow(listed.code)?).await?;
    let stored = of(call, listed).await?.pop();
    let stored = stored.map(|one| record(call, &project, &workflow, &one, &ids));
    Ok(saved(status, stored.into(), &findings))
}

/// Replaces the schedule, or removes it if `schedule` is null.
async fn store(
    call: &Call,
    project: &Project,
    of: &Listed,
    schedule: Value,
) -> Result<Vec<String>> {
    let workflow = Workflow::latest(call, of).await?;
    if let Some(posted) = workflow.posted.clone() {
        let export = merged(posted, json!({"schedule": schedule}));
        return save::export(call, project, Some(&workflow), export).await;
    }
    // Without a definition to convert again, only keys at the top of the file can change.
    let view = &workflow.view;
    let written = source::get(&view.source, "schedule");
    if !view.schedules.is_empty() && !written.is_string() && written.get("cron").is_none() {
        return Err(not_editable(&workflow));
    }
    let file = source::editable(&view.source);
    let file = if schedule.is_null() {
        source::set(&source::set(&file, "catchup", &schedule), "schedule", &schedule)
    } else {
        let actual = run_settings::effective(view, &settings::imported_ids(call, project).await?);
        let mut file = run_settings::set_in_file(call, &file, &schedule, &actual)?;
        // DolphinScheduler's backfill takes the new crontab for past dates too.
        if view.origin.is_some() {
            file = source::set(&file, "share_intervals", &false.into());
        }
        source::set(&file, "schedule", &merged(merged(json!({}), written), in_file(&schedule)))
    };
    save::put(call, &view.name, Some(&workflow), file, view.bundle).await.map(|()| Vec::new())
}

fn read_timing(call: &Call) -> Result<Value> {
    let shape = "an object with startTime, endTime, crontab and timezoneId";
    let Timing { start_time, end_time, crontab, timezone_id } =
        call.json("schedule", shape)?.ok_or_else(|| call.invalid("schedule", "is required"))?;
    let start = call.read_time("startTime", &start_time)?;
    if start >= call.read_time("endTime", &end_time)? || crontab.trim().is_empty() {
        return Err(call.invalid("schedule", "needs a crontab, and must start before it ends"));
    }
    let zone = timezone_id.as_ref().filter(|it| !it.is_empty()).unwrap_or(&call.options.timezone);
    Ok(
        json!({"startTime": start_time, "endTime": end_time, "crontab": crontab, "timezoneId": zone}),
    )
}

/// Returns a timing as the `schedule` of a workflow file.
fn in_file(timing: &Value) -> Value {
    let time = |name: &str| text(&timing[name]).replacen(' ', "T", 1);
    json!({
        "cron": timing["crontab"], "dialect": "quartz", "timezone": timing["timezoneId"],
        "start": time("startTime"), "end": time("endTime"), "paused": true,
    })
}

pub(super) async fn preview(call: &Call) -> Answer {
    Project::of(call).await?;
    let timing = read_timing(call)?;
    let file = json!({"schedule": in_file(&timing), "run": "date"}).to_string();
    let parsed = quorate_spec::parse(&file, Some("preview")).map_err(|found| {
        let reasons: Vec<_> = found.into_iter().map(|one| one.message).collect();
        call.invalid("schedule", &format!("is invalid: {:.1000}", reasons.join("; ")))
    })?;
    let zone = Zone::named(&text(&timing["timezoneId"])).unwrap_or_default();
    let coming = forecast(&parsed.definition, &Default::default(), now(), PREVIEWED);
    let times = coming.iter().flat_map(|one| &one.next).map(|next| local_time(&zone, next.at));
    Ok(success(times.collect::<Value>()))
}
