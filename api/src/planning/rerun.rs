//! Plans the rerun of a finished run.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_expression::ZONE_DEFAULT;
use quorate_model::command::{StartRun, WorkflowSource};
use quorate_model::plan::{self, DateSource as _, Dates, RerunScope, Review};
use quorate_model::workflow::Definition;
use quorate_model::{
    ArchivedRun, Json, Name, OUTPUT_BYTES_MAX, ReusedTasks, RunId, Task, TaskEnd, Trigger,
};
use quorate_spec::Warning;
use quorate_wire::error::{Code, ValidationIssue};
use quorate_wire::request::{Attribution, RetryOptions, RetryRunRequest, RetryScope, RetryVersion};
use serde_json::{Map, Value};
use uuid::Uuid;

use super::consent::Consent;
use super::issue::{note, refuse_mistakes, refused, warning};
use super::outdated::{Outdated, UNFIT, vars_of};
use super::params::{self, read};
use super::safeguard::{Marks, Safeguard};
use super::{followers, latest};
use crate::backend::StoreError;
use crate::resource::date::BackendDates;
use crate::server::body::invalid;
use crate::server::context::AppState;
use crate::server::error::{ApiError, no_such_workflow};
use crate::server::request::RequestContext;

/// Plans a rerun, and checks it against the safeguards and the caller's consent. Also returns warnings.
pub(crate) fn checked_rerun(
    context: &RequestContext,
    body: RetryRunRequest,
    options: &RetryOptions,
    attribution: Attribution,
    original: &ArchivedRun,
) -> Result<(StartRun, Vec<ValidationIssue>), ApiError> {
    let (app, safeguard, version) = (&*context.app, Safeguard::of(context), options.version);
    let allows = options.repeat_successes || body.dry_run;
    let consent = Consent { keeps: options.keep_results, allows };
    let is_moved = version == Some(RetryVersion::Latest) && original.run.has_ended();
    let earlier = &if is_moved { on_latest(app, original)? } else { original.clone() };
    if !is_moved {
        super::rollback::check_not_withdrawn(app, &original.run)?;
    }
    let marks = resolve_marks(&body, earlier)?;
    let mut start = plan_rerun(&body, &marks, app, earlier, attribution)?;
    let scope = resolve_scope(&body, &earlier.definition)?;
    let is_other = !earlier.definition.restates(&original.definition);
    let mut overrides = read(&earlier.definition, body.params).map_err(refused)?;
    let mut warnings = follow_trigger(app, original, &earlier.definition, &mut overrides)?;
    if is_other || !overrides.is_empty() {
        let mut given = if is_other {
            let schedule = original.run.schedule().map(|id| id.name);
            latest::params(app, original, &earlier.definition, schedule.as_ref())
        } else {
            start.params.value().as_object().cloned().unwrap_or_default()
        };
        given.extend(overrides.clone());
        start = params::with_params(app, start, &earlier.definition, &given).map_err(refused)?;
        params::note_explicit_defaults(&mut start, &earlier.definition, overrides);
    }
    let mut outdated = Outdated::find(app, original, &start, &earlier.definition)?;
    marks.keys().for_each(|&marked| outdated.except(marked));
    if !consent.keeps
        && let changed @ [_, ..] = &outdated.tasks()[..]
        && let Some(wider) = select(start.run, earlier, (scope, &marks), changed)
    {
        outdated.check_once_only(&start, &wider, earlier)?;
        start.head_start = wider.head_start;
    }
    start.marked.0 = followed(app, earlier, marks.keys().copied());
    start.head_start.ended.retain(|it| it.journal.is_none() || !is_other);
    (start.options.0.replaces, start.options.0.ignores_upstream) =
        (options.replace, options.ignore_upstream);
    let mut repeats =
        review(safeguard, &mut start, (original, earlier), (scope, &outdated), consent.keeps)?;
    repeats.extend(followers::repeats(context, &start, &earlier.definition)?);
    warnings.extend(outdated.explain_kept(&start, &earlier.definition));
    if is_other {
        start.source = source_of(app, earlier);
        check_changed_tasks(earlier, &start)?;
        let help = "retry with the run's own version".to_owned();
        let moved = latest::changed_date(original, &earlier.definition);
        let moved = moved.map(|message| warning(Warning::ChangedPartialWork, message, help));
        refuse_mistakes(moved, &earlier.definition.source)?;
        // Overrides that were accepted for the old version may have another effect in this one.
        safeguard.check_start(&start, &earlier.definition, None)?;
    } else if let Some(newer) = latest::newer_than(app, &original.run).filter(|_| version.is_none())
    {
        let old = original.run.version;
        let message = format!("this rerun uses version {old}, but version {newer} is the latest");
        let help = "to use it, retry with --version latest".to_owned();
        warnings.push(warning(Warning::NewerVersion, message, help));
    }
    warnings.extend(without_caller(original));
    safeguard.check_marks(&marks, earlier, &start)?;
    safeguard.check_start(&start, &earlier.definition, Some(earlier))?;
    warnings.splice(..0, consent.check(repeats)?);
    warnings.extend(consent.check_lost(repeated_lost_task(earlier, &start, scope))?);
    plan::claim_date(&mut start, &earlier.definition);
    Ok((start, warnings))
}

/// Returns the unselected successes that a rerun repeats, after it has kept those that it `keeps`.
/// `earlier` is the original with the tasks of the version that the rerun executes.
fn review(
    safeguard: Safeguard<'_>,
    start: &mut StartRun,
    (original, earlier): (&ArchivedRun, &ArchivedRun),
    (scope, outdated): (RerunScope, &Outdated),
    keeps: bool,
) -> Result<Vec<String>, ApiError> {
    let (source, ArchivedRun { id, run, definition }) =
        (BackendDates(&*safeguard.app.backend), earlier);
    let date = Dates::new(&source).get(&run.workflow, run.logical_time);
    let date = date.map_err(StoreError)?.continuing(*id);
    let mut review = Review::new(&source, definition);
    match scope {
        RerunScope::Failed => {}
        RerunScope::All => review = Review::of_all(&source, definition),
        RerunScope::From(at) | RerunScope::Only(at) => review.named = vec![at],
    }
    (review.date, review.original) = (Some(&date), Some(original));
    let unfit = (0..).zip(&run.tasks).filter(|(_, task)| task.end().is_none());
    review.causes = unfit.map(|(at, _)| (at, UNFIT.to_owned())).collect();
    review.causes.extend(outdated.causes.clone());
    if keeps {
        let kept = &mut start.head_start;
        let count = |kept: &ReusedTasks| kept.ended.iter().filter(|it| !it.resumes()).count();
        let before = count(kept);
        let more = review.keep(kept, &safeguard.gates(&run.workflow, definition));
        let more = plan::kept_results(&more.map_err(StoreError)?, definition, &|id| source.run(id));
        kept.replace(more.map_err(|detail| ApiError::new(Code::Conflict, detail))?);
        kept.ended.retain(|it| {
            !it.resumes() || *it.keeps_results || !outdated.causes.contains_key(&it.task)
        });
        let all = definition.tasks.iter().filter(|it| it.hook.is_none()).count();
        if before < all && count(kept) == all {
            let detail =
                format!("all work of run {id} has succeeded since, so nothing is left to run");
            return Err(ApiError::new(Code::AlreadyRerun, detail).of_run(*id));
        }
    }
    Ok(review.repeats(Some(start)).map_err(StoreError)?)
}

/// Warns about the rerun of a failed sub-workflow run by itself, whose result reaches no caller.
fn without_caller(child: &ArchivedRun) -> Option<ValidationIssue> {
    let has_failed = child.run.tasks.iter().any(|it| it.end().is_some_and(TaskEnd::is_failure));
    (has_failed && child.run.parent.as_ref().is_some_and(|parent| parent.is_awaited)).then(|| {
        let message = "the caller of this run stays failed".to_owned();
        let help = "retry the calling run instead, or afterwards with --keep-results".to_owned();
        warning(Warning::RetryWithoutCaller, message, help)
    })
}

/// Returns those of the marked tasks that a trigger follows.
fn followed(app: &AppState, earlier: &ArchivedRun, marked: impl Iterator<Item = u32>) -> Vec<u32> {
    app.with_state(|state| {
        let triggers = || state.triggers_on(&earlier.run.workflow);
        let id = |at: u32| earlier.definition.tasks.get(at as usize).map(|task| &task.id);
        let is_followed = |at: &u32| triggers().any(|(_, spec)| spec.task.as_ref() == id(*at));
        marked.filter(is_followed).collect()
    })
}

/// Adds to `overrides` the values that the run's trigger has passed since, and names each.
fn follow_trigger(
    app: &AppState,
    original: &ArchivedRun,
    definition: &Definition,
    overrides: &mut Map<String, Value>,
) -> Result<Vec<ValidationIssue>, ApiError> {
    let newer = plan::newer_event_params(&BackendDates(&*app.backend), original);
    let Some((mut values, run)) = newer.map_err(StoreError)? else { return Ok(Vec::new()) };
    values.retain(|name, _| {
        !overrides.contains_key(name) && definition.params.contains_key(name.as_str())
    });
    let warnings = values.keys().map(|name| {
        let message =
            format!("the trigger has fired again, so parameter {name} has the value of run {run}");
        note(message, format!("to use another value, pass --param {name}=VALUE"))
    });
    let warnings = warnings.collect();
    overrides.append(&mut values);
    Ok(warnings)
}

/// Returns a finished run as if it had executed the latest version.
fn on_latest(app: &AppState, original: &ArchivedRun) -> Result<ArchivedRun, ApiError> {
    let ArchivedRun { id, run: past, .. } = original;
    if past.is_unsaved() {
        let why = format!("run {id} executed an unsaved file; submit the new file instead");
        return Err(invalid("version", why));
    }
    if let Some(parent) = &past.parent {
        let why = format!("run {} started this run; retry that run instead", parent.task.run);
        return Err(invalid("version", why));
    }
    let found = app.with_state(|state| latest::find(state, &past.workflow));
    let (version, definition) = found.ok_or_else(|| no_such_workflow(&past.workflow))?;
    let (old, new) = (&original.definition.timezone, &definition.timezone);
    let is_kept = definition.conventions.shares_timezone && old != new;
    let kept = is_kept.then(|| old.as_deref().unwrap_or(ZONE_DEFAULT));
    let definition = definition.in_zone(kept).map_or(definition, Arc::new);
    let mut moved = plan::carry_over(original, &definition);
    let run = Arc::make_mut(&mut moved.run);
    run.version = version;
    run.labels =
        definition.labels.clone().into_iter().chain(latest::own_labels(original)).collect();
    Ok(moved)
}

/// Names the version of a moved run. A run that keeps a zone which it took needs its own definition.
fn source_of(app: &AppState, ArchivedRun { run, definition, .. }: &ArchivedRun) -> WorkflowSource {
    let (name, version) = (run.workflow.clone(), run.version);
    let stored = app.with_state(|state| state.version_definition(&name, version));
    if stored.is_some_and(|stored| stored.timezone != definition.timezone) {
        WorkflowSource::Executed { name, version, definition: (**definition).clone() }
    } else {
        WorkflowSource::Stored { name, version }
    }
}

/// Fails if the rerun leaves out a task that it needs, and whose result does not fit the version.
fn check_changed_tasks(moved: &ArchivedRun, start: &StartRun) -> Result<(), ApiError> {
    let (tasks, version) = (&moved.definition.tasks, moved.run.version);
    let mut runs: Vec<bool> = tasks.iter().map(|task| task.hook.is_none()).collect();
    for kept in &start.head_start.ended {
        runs[kept.task as usize] = kept.end == TaskEnd::Cancelled;
    }
    let mut open: Vec<usize> = (0..tasks.len()).filter(|&at| runs[at]).collect();
    let mut seen = BTreeSet::new();
    while let Some(at) = open.pop() {
        if !seen.insert(at) {
            continue;
        }
        open.extend(tasks[at].needs.iter().map(|&need| need as usize));
        if moved.run.tasks[at].end().is_none() && !runs[at] {
            let id = &tasks[at].id;
            let message = format!("task {id} has no result that fits version {version}");
            return Err(ApiError::new(Code::Conflict, format!("{message}; retry from {id}")));
        }
    }
    Ok(())
}

/// Finds a task that runs again although its outcome is unknown, and the request does not name it.
fn repeated_lost_task<'a>(
    earlier: &'a ArchivedRun,
    start: &StartRun,
    scope: RerunScope,
) -> Option<&'a Name> {
    let kept = start.head_start.ended.iter().filter(|it| it.end != TaskEnd::Cancelled);
    let mut settled: BTreeSet<u32> = kept.map(|it| it.task).collect();
    if let RerunScope::From(named) | RerunScope::Only(named) = scope {
        settled.insert(named);
    }
    let mut tasks = (0..).zip(earlier.run.tasks.iter().zip(&earlier.definition.tasks));
    let (_, (_, spec)) =
        tasks.find(|(at, (task, spec))| task.is_unsettled(spec) && !settled.contains(at))?;
    Some(&spec.id)
}

/// Resolves the selected tasks.
fn resolve_scope(body: &RetryRunRequest, definition: &Definition) -> Result<RerunScope, ApiError> {
    match (&body.scope, &body.from, &body.only) {
        (None | Some(RetryScope::Failed), None, None) => Ok(RerunScope::Failed),
        (Some(RetryScope::All), None, None) => Ok(RerunScope::All),
        (None, Some(from), None) => {
            params::position(definition, "from", from).map(RerunScope::From)
        }
        (None, None, Some(only)) => {
            params::position(definition, "only", only).map(RerunScope::Only)
        }
        _ => Err(invalid("scope", "set only one of scope, from and only")),
    }
}

/// Resolves `mark_success` to task positions and outputs.
fn resolve_marks(body: &RetryRunRequest, earlier: &ArchivedRun) -> Result<Marks, ApiError> {
    let ArchivedRun { id, run: past, definition } = earlier;
    let mut marks = Marks::new();
    for (name, outputs) in &body.mark_success {
        if resolve_scope(body, definition)? != RerunScope::Failed {
            return Err(invalid("mark_success", "cannot be combined with scope all, from or only"));
        }
        let at = params::position(definition, "mark_success", name)?;
        let end = past.tasks.get(at as usize).and_then(Task::end);
        // `plan_rerun` explains an unfinished run.
        if past.has_ended()
            && end.is_none_or(|end| !end.is_failure() || end == TaskEnd::UpstreamFailed)
        {
            let detail = format!("task {name} did not fail; mark only the tasks that failed");
            return Err(ApiError::new(Code::Conflict, detail).of_run(*id));
        }
        let outputs = (!outputs.is_empty()).then(|| Json::new(&outputs.clone().into()));
        if outputs.as_ref().is_some_and(|outputs| outputs.as_str().len() > OUTPUT_BYTES_MAX) {
            let message = format!("the outputs of {name} exceed {OUTPUT_BYTES_MAX} bytes");
            return Err(invalid("mark_success", message));
        }
        marks.insert(at, outputs);
    }
    Ok(marks)
}

/// Adds the marked tasks to the reason for a rerun, which is their record.
fn reason_with_marks(reason: String, body: &RetryRunRequest) -> String {
    if body.mark_success.is_empty() {
        return reason;
    }
    let tasks: Vec<&str> = body.mark_success.keys().map(String::as_str).collect();
    let separator = if reason.is_empty() { "" } else { ": " };
    format!("marked {} as succeeded{separator}{reason}", tasks.join(", "))
}

fn select(
    new: RunId,
    earlier: &ArchivedRun,
    (scope, marks): (RerunScope, &Marks),
    changed: &[u32],
) -> Option<StartRun> {
    if marks.is_empty() {
        plan::rerun(new, earlier, scope, changed)
    } else {
        plan::rerun_marked(new, earlier, marks, changed)
    }
}

fn plan_rerun(
    body: &RetryRunRequest,
    marks: &Marks,
    app: &AppState,
    earlier: &ArchivedRun,
    attribution: Attribution,
) -> Result<StartRun, ApiError> {
    let ArchivedRun { id, run: past, definition } = earlier;
    let scope = resolve_scope(body, definition)?;
    if !past.has_ended() {
        let detail = format!("run {id} has not finished; retry its tasks individually");
        return Err(ApiError::new(Code::RunGoesOn, detail).of_run(*id));
    }
    if let Some(parent) = past.parent.as_ref().filter(|parent| parent.items.is_some()) {
        let (task, of) = (&parent.name, parent.task.run);
        let detail = format!("run {id} belongs to task {task} of run {of}; retry that run instead");
        return Err(ApiError::new(Code::Conflict, detail).of_run(of));
    }
    let start = select(RunId(Uuid::now_v7()), earlier, (scope, marks), &[]);
    let start = start.ok_or_else(|| {
        let detail = format!("run {id} has no failed tasks; use scope all to rerun every task");
        ApiError::new(Code::NothingFailed, detail).of_run(*id)
    })?;
    if past.is_imported() && start.head_start.ended.iter().any(|task| task.origin.is_some()) {
        let detail = format!(
            "run {id} is an imported result, which has no outputs to reuse; rerun all tasks, or \
             use `quorate repair`"
        );
        return Err(ApiError::new(Code::Conflict, detail).of_run(*id));
    }
    let (Attribution { by, reason }, since) = (attribution, past.data_since());
    let reason = reason_with_marks(reason, body);
    // The rerun has no parent from which it could inherit variables.
    let (trigger, vars) = (Trigger::Retry { of: *id, by, reason, since }, vars_of(app, past));
    Ok(StartRun { trigger, vars, ..start })
}
