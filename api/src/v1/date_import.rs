//! Records the result that a date had in another scheduler.

use std::sync::Arc;

use axum::Json as Body;
use axum::http::StatusCode;
use quorate_model::command::{StartRun, WorkflowSource};
use quorate_model::format::Since;
use quorate_model::workflow::Definition;
use quorate_model::{
    Command, Json, Name, Origin, Reply, ReusedTask, RunId, TaskEnd, Trigger, plan,
};
use quorate_wire::error::Code;
use quorate_wire::request::ImportDateRequest;
use quorate_wire::time::now;
use quorate_wire::view::Started;
use uuid::Uuid;

use crate::planning::issue::refused;
use crate::planning::params;
use crate::resource::{date, run, workflow};
use crate::server::body::invalid;
use crate::server::error::ApiError;
use crate::server::request::{Path, WriteRequest};
use crate::server::response::ApiResult;

/// The largest record of a run. A finished run is read as a whole.
const RECORD_BYTES_MAX: usize = 1024 * 1024;

pub(super) async fn post(Path(workflow): Path<Name>, write: WriteRequest) -> ApiResult {
    let body: ImportDateRequest = write.read()?;
    write.context.app.backend.catch_up().await?;
    let start = plan_run(&write, &workflow, body).await;
    let done = write.commit(start.map(|start| Command::StartRun(Box::new(start)))).await?;
    let Reply::RunStarted { run, version } = done.reply else {
        return Err(done.unexpected());
    };
    let view = Started { id: run, workflow, version, warnings: Vec::new() };
    Ok(done.on((StatusCode::CREATED, Body(&view))))
}

async fn plan_run(
    write: &WriteRequest,
    name: &Name,
    body: ImportDateRequest,
) -> Result<StartRun, ApiError> {
    let (app, time, at) = (&write.context.app, body.logical_time, body.logical_time.0);
    let (version, definition) = workflow::find(write, name, None)?;
    if at > now() {
        return Err(invalid("logical_time", format!("{time} is in the future; check the zone")));
    }
    let record = body.record.as_ref().map(Json::new);
    if record.as_ref().is_some_and(|it| it.as_str().len() > RECORD_BYTES_MAX) {
        return Err(invalid("record", format!("the limit is {RECORD_BYTES_MAX} bytes")));
    }
    let workflow = name.clone();
    let spec = Arc::clone(&definition);
    let (known, frame) = date::read(app, move |dates| {
        Ok((dates.get(&workflow, at)?, dates.frame((&workflow, &spec), at, None)?))
    })
    .await?;
    if let Some(own) = known.runs.iter().find(|run| !run.is_imported) {
        let detail = format!("{name} has already run here for {time}, so that result stays");
        return Err(ApiError::new(Code::Conflict, detail).of_run(own.run));
    }
    let calendars =
        app.with_state(|state| state.calendars_for(&definition.namespace, &definition.schedules));
    let mut schedules = definition.schedules.iter();
    let spec = schedules.find(|&it| plan::scheduled_interval_start([it], &calendars, at).is_some());
    let spec = spec.or_else(|| definition.schedules.first().filter(|_| body.scheduled));
    let source = WorkflowSource::Stored { name: name.clone(), version };
    let mut start = StartRun::new(RunId(Uuid::now_v7()), source);
    start.logical_time = at;
    start.trigger = Trigger::Import {
        since: frame.since,
        schedule: spec.map(|spec| spec.name.clone()),
        succeeded: body.succeeded,
        record: Since(record),
    };
    start.head_start.ended = tasks(&body, &definition, start.run)?;
    start.labels.clone_from(&definition.labels);
    start.labels.extend(body.labels);
    run::check_labels(&start.labels)?;
    start.note.reason = format!("imported result {}", body.note).trim_end().to_owned();
    // A rerun takes its parameters from this run.
    let params = spec.and_then(|spec| spec.params.value().as_object().cloned());
    let params = params.into_iter().flatten().chain(body.params).collect();
    params::with_params(app, start, &definition, &params).map_err(refused)
}

fn tasks(
    body: &ImportDateRequest,
    definition: &Definition,
    run: RunId,
) -> Result<Vec<ReusedTask>, ApiError> {
    if let Some(id) = body.succeeded_tasks.intersection(&body.failed_tasks).next() {
        return Err(invalid("failed_tasks", format!("task {id} is also listed as succeeded")));
    }
    let is_listed =
        |id: &&Name| body.succeeded_tasks.contains(*id) || body.failed_tasks.contains(*id);
    if let Some(id) = body.skipped_tasks.iter().find(is_listed) {
        return Err(invalid("skipped_tasks", format!("task {id} is also in another list")));
    }
    let (mut tasks, origin) = (Vec::new(), Some(Origin { run, started_at: None, exit_code: None }));
    for (field, ids, end) in [
        ("succeeded_tasks", &body.succeeded_tasks, TaskEnd::Succeeded),
        ("failed_tasks", &body.failed_tasks, TaskEnd::Failed),
        ("skipped_tasks", &body.skipped_tasks, TaskEnd::Skipped),
    ] {
        for id in ids {
            let task = params::position(definition, field, id.as_str())?;
            tasks.push(ReusedTask::new(task, end, origin));
        }
    }
    Ok(tasks)
}
