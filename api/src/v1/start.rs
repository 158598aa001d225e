//! Starting runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json as Body;
use axum::http::{HeaderValue, StatusCode, header};
use quorate_expression::{RunFacts, Zone};
use quorate_model::command::{ResolvedParams, StartRun, WorkflowSource};
use quorate_model::plan::{self, Dates, Variables};
use quorate_model::workflow::{Definition, PRIORITY_MAX};
use quorate_model::{
    Attribution, Command, FormatVersion, Json, Name, Reply, ReusedTasks, RunId, ScheduleId,
    SettingKind, State, Trigger, UnixMs,
};
use quorate_spec::Diagnostic;
use quorate_wire::error::{Code, ValidationIssue};
use quorate_wire::request::{InlineWorkflow, StartRunRequest, VersionSelector};
use quorate_wire::suggest::nearest;
use quorate_wire::time::now;
use quorate_wire::view::Started;
use serde_json::{Map, Value};
use uuid::Uuid;

use super::date::BackendDates;
use super::document::{Document, refused};
use super::preview::preview;
use super::safeguard::Safeguard;
use super::schedule::{missing_schedule, resolve};
use super::{references, unmet_wait};
use crate::server::body::invalid;
use crate::server::context::AppState;
use crate::server::error::{ApiError, no_such_workflow};
use crate::server::request::{Format, Path, RequestContext, WriteRequest};
use crate::server::response::ApiResult;
use crate::server::roles::is_divided;

/// Maximum labels per run.
const LABELS_MAX: usize = 64;

/// Maximum length of a label value, in bytes.
const LABEL_BYTES_MAX: usize = 256;

/// Name of an inline workflow if neither the file nor the request sets one.
const INLINE_NAME: &str = "inline";

pub(super) async fn stored(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let (body, VersionSelector { version }): (StartRunRequest, _) = write.fields()?;
    check_request(&body)?;
    // The name must resolve to the current version, even if this node is behind.
    write.context.app.backend.catch_up().await?;
    let is_dry = body.dry_run;
    let start = match find(&write, &name, version) {
        Ok((version, definition)) => {
            let source = WorkflowSource::Stored { name: name.clone(), version };
            plan_run(body, &write, source, &definition, None).await
        }
        Err(failure) => Err(failure),
    };
    begin(&write, start, is_dry, name, Vec::new()).await
}

pub(super) fn find(
    write: &WriteRequest,
    name: &Name,
    version: Option<u32>,
) -> Result<(u32, Arc<Definition>), ApiError> {
    write.context.app.with_state(|state: &State| {
        let workflow = state.workflows().get(name).ok_or_else(|| no_such_workflow(name))?;
        let number = version.unwrap_or_else(|| workflow.latest().0);
        let found = state.version_definition(name, number).ok_or_else(|| {
            let detail = format!("workflow {name} has no version {number}");
            ApiError::new(Code::NoSuchVersion, detail)
        })?;
        Ok((number, found))
    })
}

pub(super) async fn of_schedule(Path(id): Path<ScheduleId>, write: WriteRequest) -> ApiResult {
    let mut body: StartRunRequest = write.read()?;
    check_request(&body)?;
    write.context.app.backend.catch_up().await?;
    let id = write.context.app.with_state(|state| resolve(state, &id));
    let name = id.workflow.clone();
    let spec = |definition: &Definition| {
        let spec = definition.schedules.iter().find(|spec| spec.name == id.name)?;
        spec.params.value().as_object().cloned()
    };
    let is_dry = body.dry_run;
    let start = match find(&write, &name, None) {
        Ok((version, definition)) => match spec(&definition) {
            Some(mut params) => {
                params.append(&mut body.params);
                body.params = params;
                let source = WorkflowSource::Stored { name: name.clone(), version };
                plan_run(body, &write, source, &definition, Some(&id.name)).await
            }
            None => Err(write.context.app.with_state(|state| missing_schedule(state, &id))),
        },
        Err(failure) => Err(failure),
    };
    begin(&write, start, is_dry, name, Vec::new()).await
}

pub(super) async fn inline(write: WriteRequest) -> ApiResult {
    let query = write.context.query(&["name", "bundle", "save"])?;
    let (bundle, is_saved) =
        (query.parsed("bundle")?, query.one("save")?.is_none() || query.flag("save")?);
    let name = query.one("name")?.map(str::to_owned);
    let (document, body) = match write.format()? {
        Format::Yaml => {
            (Document::of(&write, Some(or_inline(name)), bundle).await?, StartRunRequest::default())
        }
        Format::Json => {
            let (body, inline): (StartRunRequest, InlineWorkflow) = write.fields()?;
            check_request(&body)?;
            let tree = inline.workflow;
            if let Some(stored) = tree.as_str().and_then(|text| text.parse::<Name>().ok()) {
                let detail = format!(
                    "`workflow` must contain a workflow file, not a name; to run the stored \
                     workflow {stored}, use POST /v1/workflows/{stored}/runs"
                );
                return Err(ApiError::new(Code::Validation, detail));
            }
            let text = tree.as_str().map_or_else(|| tree.to_string(), str::to_owned);
            let read =
                Document::read(&write, text, Some(or_inline(inline.name.or(name))), bundle).await?;
            (read.map_err(refused)?.with_files()?, body)
        }
    };
    let Document { name, definition, warnings } = document;
    let definition = Arc::new(definition);
    let spec = Definition::clone(&definition);
    let source = if is_saved {
        WorkflowSource::Inline { name: name.clone(), definition: spec }
    } else {
        WorkflowSource::Unsaved { name: name.clone(), definition: spec }
    };
    let is_dry = body.dry_run;
    let start = plan_run(body, &write, source, &definition, None).await;
    begin(&write, start, is_dry, name, warnings).await
}

fn or_inline(name: Option<String>) -> String {
    name.unwrap_or_else(|| INLINE_NAME.to_owned())
}

/// Checks the number and length of a run's labels.
pub(super) fn check_labels(labels: &BTreeMap<Name, String>) -> Result<(), ApiError> {
    if labels.len() > LABELS_MAX {
        return Err(invalid("labels", format!("at most {LABELS_MAX} labels are allowed")));
    }
    if labels.values().any(|value| value.len() > LABEL_BYTES_MAX) {
        return Err(invalid(
            "labels",
            format!("a label value must be at most {LABEL_BYTES_MAX} bytes"),
        ));
    }
    Ok(())
}

/// Checks that a priority is in range.
pub(super) fn check_priority(priority: Option<i32>) -> Result<(), ApiError> {
    if priority.is_some_and(|one| !(-PRIORITY_MAX..=PRIORITY_MAX).contains(&one)) {
        return Err(invalid(
            "priority",
            format!("must be between -{PRIORITY_MAX} and {PRIORITY_MAX}"),
        ));
    }
    Ok(())
}

fn check_request(body: &StartRunRequest) -> Result<(), ApiError> {
    check_labels(&body.labels)?;
    check_priority(body.priority)
}

/// Validates the request against the workflow and the cluster, and builds the command.
async fn plan_run(
    body: StartRunRequest,
    write: &WriteRequest,
    source: WorkflowSource,
    definition: &Definition,
    schedule: Option<&Name>,
) -> Result<StartRun, ApiError> {
    let StartRunRequest { params, vars, labels, priority, note, by, logical_time, .. } = body;
    let app = &write.context.app;
    let mut named = references::pools(definition);
    if matches!(source, WorkflowSource::Inline { .. } | WorkflowSource::Unsaved { .. }) {
        named.append(&mut references::channels(definition));
        named.append(&mut references::calendars(definition));
    }
    let mut found = references::missing(app, &definition.namespace, &named).await?;
    found.extend(references::ahead_of_workers(definition));
    let head_start = part(definition, body.from.as_deref(), body.until.as_deref())?;
    if let Some(run) = body.run_id {
        check_run_id(app, run).await?;
    }
    let mut all = definition.labels.clone();
    all.extend(labels);
    let run = body.run_id.unwrap_or_else(|| RunId(Uuid::now_v7()));
    let has_date = logical_time.is_some();
    let zone = definition.timezone.as_deref().and_then(Zone::named).unwrap_or_default();
    let logical_time = match logical_time {
        Some(text) => zone.unix_ms(&text).map(UnixMs).ok_or_else(|| {
            let wanted = "use a format like 2026-11-20, 2026-11-20T09:30 or 2026-11-20T09:30:00Z";
            invalid("logical_time", format!("invalid time {text:?}; {wanted}"))
        })?,
        None => now(),
    };
    let trigger = if has_date {
        trigger_at(app, source.name(), definition, schedule, logical_time).await?
    } else {
        Trigger::Manual
    };
    let about = StartRun { note: Attribution { by, reason: note }, ..StartRun::new(run, source) };
    let vars = vars.iter().map(|(name, value)| (name.clone(), Json::new(value))).collect();
    let start =
        StartRun { vars, labels: all, priority, trigger, logical_time, head_start, ..about };
    match with_params(app, start, definition, &params) {
        Ok(start) if found.is_empty() => {
            Safeguard::of(&write.context).check_start(&start, definition, None)?;
            return Ok(start);
        }
        Ok(_) => {}
        Err(more) => found.extend(more),
    }
    Err(refused(found))
}

/// Returns the trigger of a manual run for a logical date, with its data interval. A date that has
/// run before keeps its interval, even if the schedule has changed since.
async fn trigger_at(
    app: &Arc<AppState>,
    workflow: &Name,
    definition: &Definition,
    schedule: Option<&Name>,
    at: UnixMs,
) -> Result<Trigger, ApiError> {
    let calendars =
        app.with_state(|state| state.calendars_for(&definition.namespace, &definition.schedules));
    if app.backend.cluster_version() < FormatVersion::V3
        || (definition.schedules.is_empty() && definition.triggers.is_empty())
    {
        return Ok(Trigger::Manual);
    }
    let (app, workflow) = (Arc::clone(app), workflow.clone());
    let read = move || Dates::new(&BackendDates(&*app.backend)).get(&workflow, at);
    let date = tokio::task::spawn_blocking(read).await.map_err(|error| error.to_string()).flatten();
    let date = date.map_err(crate::backend::StoreError)?;
    // Two schedules may fire at the same time, each with its own interval.
    let chosen = schedule.filter(|_| definition.schedules.len() > 1);
    let recorded = date.runs.iter().map(|run| run.since).find(|since| *since < at);
    let specs =
        definition.schedules.iter().filter(|spec| chosen.is_none_or(|name| spec.name == *name));
    let since = recorded.filter(|_| chosen.is_none());
    let since = since.or_else(|| plan::scheduled_interval_start(specs, &calendars, at));
    Ok(since.map_or(Trigger::Manual, |since| Trigger::ManualAt { since }))
}

/// Resolves a run's parameters, with their defaults, and its concurrency key. Returns all
/// diagnostics on failure.
pub(super) fn with_params(
    app: &AppState,
    start: StartRun,
    definition: &Definition,
    given: &Map<String, Value>,
) -> Result<StartRun, Vec<Diagnostic>> {
    let facts = RunFacts {
        id: start.run.to_string(),
        trigger: start.trigger.to_string(),
        logical_time_ms: start.logical_time.0,
        data_since_ms: start.trigger.since(start.logical_time).0,
        zone: definition.timezone.as_deref().and_then(Zone::named).unwrap_or_default(),
    };
    let of_all = app.with_state(|state| state.settings(SettingKind::Variable));
    let vars = Variables::new(of_all, definition, &start.vars);
    let ResolvedParams { params, concurrency_key } =
        quorate_spec::given_to_run(start.source.name(), definition, given, &facts, vars)?;
    Ok(StartRun { params, concurrency_key, ..start })
}

/// Computes the tasks that a partial run skips.
fn part(
    definition: &Definition,
    from: Option<&str>,
    until: Option<&str>,
) -> Result<ReusedTasks, ApiError> {
    let find = |field, id: Option<&str>| id.map(|id| position(definition, field, id)).transpose();
    let (first, last) = (find("from", from)?, find("until", until)?);
    plan::select_tasks(definition, first, last).ok_or_else(|| {
        let (from, until) = (from.unwrap_or_default(), until.unwrap_or_default());
        invalid("until", format!("task {until} is not downstream of {from}, so no task would run"))
    })
}

/// Returns the position of a task that a run may start or end at.
pub(super) fn position(definition: &Definition, field: &str, id: &str) -> Result<u32, ApiError> {
    let found = definition.position(id);
    match found.and_then(|at| Some((u32::try_from(at).ok()?, definition.tasks.get(at)?))) {
        Some((at, spec)) if spec.hook.is_none() => Ok(at),
        Some(_) => Err(invalid(
            field,
            format!("{id} is a hook and cannot be selected; hooks are part of every run"),
        )),
        None => {
            let known: Vec<&str> = definition.tasks.iter().map(|spec| spec.id.as_str()).collect();
            Err(invalid(field, format!("unknown task {id:?}{}", nearest(id, &known))))
        }
    }
}

/// Starts a run, or previews it if `is_dry` is set.
pub(super) async fn begin(
    write: &WriteRequest,
    start: Result<StartRun, ApiError>,
    is_dry: bool,
    workflow: Name,
    mut warnings: Vec<ValidationIssue>,
) -> ApiResult {
    let guard = Safeguard::of(&write.context);
    let mut start = start.and_then(|start| guard.check_scripts(&start.source).map(|()| start));
    if let Ok(planned) = &start {
        match unmet_wait::check(&write.context, planned).await {
            Ok(more) => warnings.extend(more),
            Err(refusal) => start = Err(refusal),
        }
    }
    if is_dry {
        let (start, RequestContext { app, caller, .. }) = (start?, &write.context);
        caller.check_readable(&workflow)?;
        caller.check_source(app, &start.source).await?;
        return preview(app, start, warnings);
    }
    let done = write.commit(start.map(|start| Command::StartRun(Box::new(start)))).await?;
    let Reply::RunStarted { run, version } = done.reply else {
        return Err(done.unexpected());
    };
    let location = HeaderValue::from_str(&format!("/v1/runs/{run}"));
    let location = location.expect("a run ID is a valid header value");
    let view = Started { id: run, workflow, version, warnings };
    let headers = [(header::LOCATION, location)];
    Ok(done.on((StatusCode::CREATED, headers, Body(&view))))
}

/// Checks a run ID that the caller chose.
async fn check_run_id(app: &AppState, run: RunId) -> Result<(), ApiError> {
    // The IDs of scheduled runs are predictable. Taking one would block another namespace's run.
    if run.0.get_version() == Some(uuid::Version::Custom) && app.with_state(is_divided) {
        return Err(invalid("run_id", "UUID version 8 is reserved; use version 4 or 7"));
    }
    // The state machine checks only live runs, so the history must be checked here.
    app.backend.catch_up().await?;
    if app.run(run)?.is_some() {
        let detail = format!("run {run} already exists");
        return Err(ApiError::new(Code::RunExists, detail).of_run(run));
    }
    Ok(())
}
