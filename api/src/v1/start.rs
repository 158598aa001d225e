//! Starting runs.

use std::sync::Arc;

use quorate_model::command::{StartRun, WorkflowSource};
use quorate_model::format::Since;
use quorate_model::plan;
use quorate_model::workflow::Definition;
use quorate_model::{Attribution, Json, Name, ReusedTasks, RunId, ScheduleId, Trigger};
use quorate_wire::error::Code;
use quorate_wire::request::{
    InlineWorkflow, RunSettings, StartOptions, StartRunRequest, VersionSelector,
};
use uuid::Uuid;

use quorate_model::UnixMs;
use serde_json::{Map, Value};

use crate::planning::assets;
use crate::planning::document::Document;
use crate::planning::document::blocking;
use crate::planning::issue::refuse_mistakes;
use crate::planning::issue::refused;
use crate::planning::params::{position, with_params};
use crate::planning::repair::triggered;
use crate::planning::safeguard::Safeguard;
use crate::planning::settings::{self, Adjusted};
use crate::planning::start::begin_manual;
use crate::planning::timeline::{Placed, place};
use crate::planning::{date_check, references};
use crate::resource::run::{check_labels, check_priority};
use crate::resource::schedule::{missing_schedule, resolve};
use crate::resource::workflow::find;
use crate::server::body::{invalid, read_four, read_three};
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;
use crate::server::request::{Format, Path, WriteRequest};
use crate::server::response::ApiResult;
use crate::server::roles::is_divided;

/// Name of an inline workflow if neither the file nor the request sets one.
const INLINE_NAME: &str = "inline";

pub(super) async fn stored(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let (body, VersionSelector { version }, options, settings): (
        StartRunRequest,
        _,
        StartOptions,
        _,
    ) = read_four(write.text()?.as_bytes())?;
    check_request(&body)?;
    // The name must resolve to the current version, even if this node is behind.
    write.context.app.backend.catch_up().await?;
    let name = write.context.app.with_state(|state| state.renames().current(&name).clone());
    write.context.caller.check_readable(&name)?;
    let asked = (body.dry_run, options.repeat_successes);
    let start = match find(&write, &name, version) {
        Ok(found) => plan_stored((body, options), &write, name.clone(), found, &settings).await,
        Err(failure) => Err(failure),
    };
    begin_manual(&write, start, asked, name, Vec::new()).await
}

async fn plan_stored(
    (body, options): (StartRunRequest, StartOptions),
    write: &WriteRequest,
    name: Name,
    (version, stored): (u32, Arc<Definition>),
    settings: &RunSettings,
) -> Result<StartRun, ApiError> {
    let has_tasks = !settings.tasks.is_empty();
    if has_tasks && (body.from.is_some() || body.until.is_some()) {
        return Err(invalid("tasks", "cannot be combined with from or until"));
    }
    let Adjusted { runs, changed } =
        settings::apply(Safeguard::of(&write.context), &name, &stored, settings)?;
    let placed =
        place(&write.context.app, (&name, &stored), None, body.logical_time.as_deref()).await?;
    let in_zone = changed.as_ref().unwrap_or(&stored).in_zone(placed.timezone.as_deref());
    let changed = in_zone.or(changed);
    let source = match changed.clone() {
        None => WorkflowSource::Stored { name, version },
        Some(definition) if settings.simulate => WorkflowSource::Unsaved { name, definition },
        Some(definition) => WorkflowSource::Executed { name, version, definition },
    };
    let request = (body, options, has_tasks.then(|| runs.head_start()));
    plan_run(request, write, source, changed.as_ref().unwrap_or(&stored), placed).await
}

pub(super) async fn of_schedule(Path(id): Path<ScheduleId>, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let (mut body, options): (StartRunRequest, StartOptions) = write.fields()?;
    check_request(&body)?;
    write.context.app.backend.catch_up().await?;
    let id = write.context.app.with_state(|state| resolve(state, &id));
    let name = id.workflow.clone();
    let spec = |definition: &Definition| {
        let spec = definition.schedules.iter().find(|spec| spec.name == id.name)?;
        spec.params.value().as_object().cloned()
    };
    let asked = (body.dry_run, options.repeat_successes);
    let start = match find(&write, &name, None) {
        Ok((version, definition)) => match spec(&definition) {
            Some(mut params) => {
                params.append(&mut body.params);
                body.params = params;
                let (app, text) = (&write.context.app, body.logical_time.as_deref());
                match place(app, (&name, &definition), Some(&id.name), text).await {
                    Ok(at) => {
                        let (name, kept) =
                            (name.clone(), definition.in_zone(at.timezone.as_deref()));
                        let source = match kept.clone() {
                            Some(definition) => {
                                WorkflowSource::Executed { name, version, definition }
                            }
                            None => WorkflowSource::Stored { name, version },
                        };
                        let definition = kept.as_ref().unwrap_or(&definition);
                        plan_run((body, options, None), &write, source, definition, at).await
                    }
                    Err(failure) => Err(failure),
                }
            }
            None => Err(write.context.app.with_state(|state| missing_schedule(state, &id))),
        },
        Err(failure) => Err(failure),
    };
    begin_manual(&write, start, asked, name, Vec::new()).await
}

pub(super) async fn inline(write: WriteRequest) -> ApiResult {
    let query = write.context.query(&["name", "bundle", "save"])?;
    let (bundle, is_saved) =
        (query.parsed("bundle")?, query.one("save")?.is_none() || query.flag("save")?);
    let name = query.one("name")?.map(str::to_owned);
    let (document, body, options) = match write.format()? {
        Format::Yaml => {
            let document = Document::of(&write, Some(or_inline(name)), bundle).await?;
            (document, StartRunRequest::default(), StartOptions::default())
        }
        Format::Json => {
            let (body, inline, options): (StartRunRequest, InlineWorkflow, _) =
                read_three(write.text()?.as_bytes())?;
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
            (read.map_err(refused)?.with_files()?, body, options)
        }
    };
    let Document { name, definition, warnings } = document;
    let RequestContext { app, caller, .. } = &write.context;
    app.with_state(|state| match is_saved {
        _ if body.dry_run => Ok(()),
        true => assets::check_alone(state, caller, (&name, &definition)),
        false => assets::check_reads(state, caller, (&name, &definition), |it| it.reader.is_some()),
    })?;
    let definition = Arc::new(definition);
    let asked = (body.dry_run, options.repeat_successes);
    let text = body.logical_time.as_deref();
    let start = match place(&write.context.app, (&name, &definition), None, text).await {
        Ok(at) => {
            let (name, timezone) = (name.clone(), Since(at.timezone.clone().filter(|_| is_saved)));
            let in_zone = definition.in_zone(at.timezone.as_deref());
            let executed = in_zone.as_ref().unwrap_or(&definition);
            let source = if is_saved {
                WorkflowSource::Inline { name, definition: Definition::clone(&definition) }
            } else {
                WorkflowSource::Unsaved { name, definition: executed.clone() }
            };
            let start = plan_run((body, options, None), &write, source, executed, at).await;
            start.map(|start| StartRun { timezone, ..start })
        }
        Err(failure) => Err(failure),
    };
    begin_manual(&write, start, asked, name, warnings).await
}

fn or_inline(name: Option<String>) -> String {
    name.unwrap_or_else(|| INLINE_NAME.to_owned())
}

fn check_request(body: &StartRunRequest) -> Result<(), ApiError> {
    check_labels(&body.labels)?;
    check_priority(body.priority)
}

/// Validates the request against the workflow and the cluster, and builds the command.
async fn plan_run(
    (body, options, selected): (StartRunRequest, StartOptions, Option<ReusedTasks>),
    write: &WriteRequest,
    source: WorkflowSource,
    definition: &Definition,
    placed: Placed,
) -> Result<StartRun, ApiError> {
    let StartRunRequest { mut params, vars, labels, priority, note, by, logical_time, .. } = body;
    let app = &write.context.app;
    if logical_time.is_some() && !matches!(source, WorkflowSource::Unsaved { .. }) {
        let (of, counts) = ((source.name(), definition), vars.is_empty());
        settle_date(&write.context, of, placed.at, &mut params, (counts, options.separate_date))
            .await?;
    }
    let mut named = references::pools(definition);
    if matches!(source, WorkflowSource::Inline { .. } | WorkflowSource::Unsaved { .. }) {
        named.append(&mut references::channels(definition));
        named.append(&mut references::calendars(definition));
    }
    let mut found = references::missing(app, &definition.namespace, &named).await?;
    found.extend(references::ahead_of_workers(definition));
    let range = || part(definition, body.from.as_deref(), body.until.as_deref());
    let head_start = selected.map_or_else(range, Ok)?;
    if let Some(run) = body.run_id {
        check_run_id(app, run).await?;
    }
    let mut all = definition.labels.clone();
    all.extend(labels);
    let run = body.run_id.unwrap_or_else(|| RunId(Uuid::now_v7()));
    let has_date = logical_time.is_some();
    let Placed { at: logical_time, since, .. } = placed;
    let trigger = if since < logical_time { Trigger::ManualAt { since } } else { Trigger::Manual };
    if options.replace && !has_date {
        let why = "needs a logical time; without one, the run has a date of its own";
        return Err(invalid("replace", why));
    }
    let mut options = Since(date_check::options(options.replace, options.ignore_upstream));
    options.0.is_dated = has_date;
    let about =
        StartRun { options, note: Attribution { by, reason: note }, ..StartRun::new(run, source) };
    let vars = vars.iter().map(|(name, value)| (name.clone(), Json::new(value))).collect();
    let start =
        StartRun { vars, labels: all, priority, trigger, logical_time, head_start, ..about };
    match with_params(app, start, definition, &params) {
        Ok(mut start) if found.is_empty() => {
            crate::planning::params::note_explicit_defaults(&mut start, definition, params);
            plan::claim_date(&mut start, definition);
            Safeguard::of(&write.context).check_start(&start, definition, None)?;
            return Ok(start);
        }
        Ok(_) => {}
        Err(more) => found.extend(more),
    }
    Err(refused(found))
}

/// Adds the parameters that the trigger of a date would pass, and checks the date of a run that `counts`.
async fn settle_date(
    context: &RequestContext,
    (name, definition): (&Name, &Definition),
    at: UnixMs,
    params: &mut Map<String, Value>,
    (counts, is_separate): (bool, bool),
) -> Result<(), ApiError> {
    if definition.schedules.is_empty() && definition.triggers.is_empty() {
        return Ok(());
    }
    let definition = Arc::new(definition.clone());
    if counts && !is_separate {
        date_check::check_scheduled(context, (name, &definition), vec![at]).await?;
    }
    if triggered::has_params(&definition) {
        let (context, name, own) = (context.clone(), name.clone(), Arc::clone(&definition));
        let supplied =
            blocking(move || triggered::params(&context, (&name, &own), [at].into_iter()));
        let given =
            std::mem::replace(params, supplied.await??.into_iter().flatten().flatten().collect());
        params.extend(given);
    }
    let default = date_check::default_for_event(name, &definition, |it| params.contains_key(it));
    refuse_mistakes(default.filter(|_| counts), &definition.source)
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
