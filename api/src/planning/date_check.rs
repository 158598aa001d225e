//! Checks the date of a new run: its upstream dates, its other runs and its place in the schedule.
//!
//! The leader checks the upstream dates again whenever a task is about to start. This earlier check
//! refuses a request that could only fail.

use std::sync::Arc;

use quorate_expression::Zone;
use quorate_model::command::{StartRun, WorkflowSource};
use quorate_model::plan::{Dates, Reader, event_params, window_ranges};
use quorate_model::workflow::{Definition, Graph};
use quorate_model::{DateOptions, DateState, Gap, Name, RunId, State, TaskEnd, Trigger, UnixMs};
use quorate_spec::Warning;
use quorate_wire::error::{Code, ValidationIssue};

use super::issue::{note, refuse_mistakes, warning};
use super::timeline::check_interval;
use crate::resource::date;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;

/// The most dates searched for a scheduled time, in one day or before it.
const NEARBY_MAX: usize = 1_500;

/// Converts the options of a request.
pub(crate) fn options(replace: bool, ignore_upstream: bool) -> DateOptions {
    let mut options = DateOptions::default();
    (options.replaces, options.ignores_upstream) = (replace, ignore_upstream);
    options
}

/// Refuses a run whose tasks would read an incomplete upstream date, or a data interval that the run
/// lacks. Returns the warnings.
pub(crate) async fn check(
    context: &RequestContext,
    start: &StartRun,
) -> Result<Vec<ValidationIssue>, ApiError> {
    let is_new = start.trigger == Trigger::Manual;
    if let Some(definition) = is_new.then(|| own_definition(context, start)).flatten() {
        check_interval(&context.app, start, &definition, "--logical-time").await?;
    }
    check_date(context, start).await
}

async fn check_date(
    context: &RequestContext,
    start: &StartRun,
) -> Result<Vec<ValidationIssue>, ApiError> {
    let is_dated = start.trigger != Trigger::Manual || start.options.is_dated;
    let is_manual = matches!(start.trigger, Trigger::Manual | Trigger::ManualAt { .. });
    let is_checked = !start.head_start.ended.is_empty()
        || is_dated && (is_manual || matches!(start.trigger, Trigger::Retry { .. }));
    let Some(definition) = is_checked.then(|| definition_of(context, start)).flatten() else {
        return Ok(Vec::new());
    };
    let is_stored = !matches!(start.source, WorkflowSource::Unsaved { .. });
    let (own, spec) = (start.clone(), Arc::clone(&definition));
    let found = date::read(&context.app, move |dates| {
        let earlier =
            (is_stored && is_manual).then(|| hidden_failure(dates, &own)).transpose()?.flatten();
        Ok((dates.gaps(&Reader::of_start(&own, &spec))?, earlier))
    });
    let (gaps, hidden) = match found.await {
        // The history may be under repair. The leader's own check waits for it.
        Err(_) if is_stored || start.head_start.ended.is_empty() => Default::default(),
        found => found?,
    };
    let mut warnings = Vec::new();
    if let Trigger::Retry { of, .. } = start.trigger {
        warnings.extend(check_callers(context, of, *start.options).await?);
    }
    // A run that is gone cannot be retried.
    if let Some(failed) = hidden.map(|run| context.app.run(run)).transpose()?.flatten() {
        refuse_mistakes([hides(failed.id)], &definition.source)?;
    }
    for gap in gaps.iter().filter(|gap| has_reader(start, &definition, gap)) {
        let problem = Problem { gap, start, definition: &definition };
        let may_read = context.caller.may_read(&gap.workflow);
        let message = problem.describe(may_read);
        warnings.push(if start.options.ignores_upstream {
            note(message, "the run starts anyway, as requested".to_owned())
        } else if gap.state == DateState::Running && is_stored && problem.is_binding() {
            note(message, "its tasks start when that date is complete".to_owned())
        } else if problem.is_binding() && !(is_manual && problem.is_early()) {
            return Err(ApiError::new(Code::Conflict, format!("{message}; {}", problem.help())));
        } else {
            warning(Warning::IncompleteUpstream, message, problem.help())
        });
    }
    Ok(warnings)
}

/// Refuses the rerun of a sub-workflow run whose caller would now read an incomplete date. The
/// rerun has no parent, so no gate knows those dates.
async fn check_callers(
    context: &RequestContext,
    of: RunId,
    options: DateOptions,
) -> Result<Option<ValidationIssue>, ApiError> {
    let mut called = context.app.run(of)?;
    while let Some(task) = called.as_ref().and_then(|it| Some(it.run.owning_parent()?.task)) {
        called = context.app.run(task.run)?;
        let Some(caller) = called.clone() else { break };
        let name = caller.run.workflow.clone();
        let found = date::read(&context.app, move |dates| {
            let graph = Graph::new(&caller.definition.tasks);
            let mut gaps = dates.gaps(&Reader::of_run(&caller, Vec::new()))?.into_iter();
            Ok(gaps.find(|gap| gap.readers(&caller.definition, &graph)[task.position()]))
        });
        let Some(Gap { workflow, local, state, .. }) = found.await? else { continue };
        if !context.caller.may_read(&name) || !context.caller.may_read(&workflow) {
            continue;
        }
        let message = format!("its caller {name} reads {workflow}, which is {state} for {local}");
        if options.ignores_upstream {
            return Ok(Some(note(message, "the run starts anyway, as requested".to_owned())));
        }
        let help = format!("retry run {} instead, or pass --ignore-upstream", task.run);
        return Err(ApiError::new(Code::Conflict, format!("{message}; {help}")));
    }
    Ok(None)
}

/// Finds a parameter that only a trigger could fill, and that would get its default.
pub(crate) fn default_for_event(
    workflow: &Name,
    definition: &Definition,
    is_given: impl Fn(&str) -> bool,
) -> Option<ValidationIssue> {
    let name = event_params(definition).into_iter().find(|name| {
        let default = definition.params.get(name.as_str()).and_then(|it| it.default.as_ref());
        definition.schedules.is_empty() && default.is_some() && !is_given(name)
    })?;
    let message =
        format!("parameter {name} would get its default, not the value that the trigger passes");
    let help = format!("complete the date upstream of {workflow}, or pass --param {name}=VALUE");
    Some(warning(Warning::DefaultInsteadOfEvent, message, help))
}

/// Returns the failed run that a manual run would hide without repeating it.
fn hidden_failure(dates: &Dates<'_>, start: &StartRun) -> Result<Option<RunId>, String> {
    let date = dates.get(start.source.name(), start.logical_time)?;
    Ok(date.failure_hidden_by(&start.params).filter(|_| start.vars.is_empty()))
}

fn hides(run: RunId) -> ValidationIssue {
    let message = format!(
        "run {run} failed this date with other parameters, and a success of this run would hide that"
    );
    let help = format!("run `quorate retry {run}`, with --param to correct a value");
    warning(Warning::HiddenFailure, message, help)
}

struct Problem<'a> {
    gap: &'a Gap,
    start: &'a StartRun,
    definition: &'a Definition,
}

impl Problem<'_> {
    fn wait(&self) -> Option<&Name> {
        Some(&self.definition.tasks[self.gap.wait? as usize].id)
    }

    /// A rerun or a partial run may bypass a wait that does not require every scheduled time.
    fn is_binding(&self) -> bool {
        let wait = self.gap.wait.and_then(|at| self.definition.tasks[at as usize].wait());
        wait.is_none_or(|wait| wait.dependencies().any(|it| *it.every_time))
    }

    /// Whether a triggered workflow runs before its upstream date has any run.
    fn is_early(&self) -> bool {
        self.gap.wait.is_none() && self.gap.state == DateState::Missing
    }

    fn describe(&self, may_read: bool) -> String {
        let Gap { workflow, local, state, .. } = self.gap;
        let state = if may_read { state.text() } else { "not complete" };
        match self.wait() {
            Some(task) => format!(
                "the run bypasses task {task}, whose wait for {workflow} is not met: {local} is \
                 {state}"
            ),
            None => format!("the run reads {workflow}, which is {state} for {local}"),
        }
    }

    fn help(&self) -> String {
        let upstream = &self.gap.workflow;
        let is_retry = matches!(self.start.trigger, Trigger::Retry { .. });
        let verb = if is_retry { "retry" } else { "submit" };
        match self.wait() {
            Some(task) => {
                format!("check `quorate dates {upstream}`, or {verb} with --from {task} to wait")
            }
            None if self.is_early() && !is_retry => format!("check `quorate dates {upstream}`"),
            None => format!("run `quorate repair {upstream}` first, or pass --ignore-upstream"),
        }
    }
}

/// Whether a task that the run executes may read the date of a gap.
fn has_reader(start: &StartRun, definition: &Definition, gap: &Gap) -> bool {
    let mut readers = gap.readers(definition, &Graph::new(&definition.tasks));
    // A task that is listed as cancelled resumes.
    for kept in start.head_start.ended.iter().filter(|kept| kept.end != TaskEnd::Cancelled) {
        readers[kept.task as usize] = false;
    }
    readers.contains(&true)
}

pub(super) fn own_definition(
    context: &RequestContext,
    start: &StartRun,
) -> Option<Arc<Definition>> {
    match &start.source {
        WorkflowSource::Stored { name, version } => {
            context.app.with_state(|state| state.version_definition(name, *version))
        }
        WorkflowSource::Executed { definition, .. }
        | WorkflowSource::Inline { definition, .. }
        | WorkflowSource::Unsaved { definition, .. } => Some(Arc::new(definition.clone())),
    }
}

/// Returns `None` for a file of the caller that reads a workflow which the caller cannot read. The
/// result of the check would reveal the state of that workflow.
fn definition_of(context: &RequestContext, start: &StartRun) -> Option<Arc<Definition>> {
    match &start.source {
        WorkflowSource::Stored { name, version } => {
            context.app.with_state(|state| state.version_definition(name, *version))
        }
        WorkflowSource::Executed { definition, .. } => Some(Arc::new(definition.clone())),
        WorkflowSource::Inline { definition, .. } | WorkflowSource::Unsaved { definition, .. } => {
            let waits = definition.tasks.iter().filter_map(|task| task.action.wait());
            let awaited = waits.flat_map(|wait| wait.dependencies()).map(|it| &it.workflow);
            let followed = definition.triggers.iter().flat_map(|it| it.source.upstreams());
            (awaited.chain(followed).all(|workflow| context.caller.may_read(workflow)))
                .then(|| Arc::new(definition.clone()))
        }
    }
}

/// Refuses a date that is none of a workflow's scheduled times. A workflow from another scheduler
/// keeps that one's rules, under which any time is a date.
pub(crate) async fn check_scheduled(
    context: &RequestContext,
    (name, definition): (&Name, &Arc<Definition>),
    times: Vec<UnixMs>,
) -> Result<(), ApiError> {
    let is_paced = definition.schedules.iter().any(|it| it.catch_up.pacing.is_some());
    if !*definition.has_safe_defaults || definition.origin.is_some() || is_paced {
        return Ok(());
    }
    let (of, spec) = (name.clone(), Arc::clone(definition));
    let found = date::read(&context.app, move |dates| {
        times.into_iter().find_map(|at| off_schedule(dates, &of, &spec, at).transpose()).transpose()
    });
    // A run can start while the history is under repair.
    refuse_mistakes(found.await.unwrap_or_default(), &definition.source)
}

/// Says that `at` is no scheduled time, unless it is a date already. Names the nearest one of the same
/// day, or else the last one before it.
fn off_schedule(
    dates: &Dates<'_>,
    workflow: &Name,
    definition: &Definition,
    at: UnixMs,
) -> Result<Option<ValidationIssue>, String> {
    if !dates.has_scheduled_times(workflow) {
        return Ok(None);
    }
    let scheduled = |range, limit| {
        let listed = dates.list(workflow, range, limit)?.into_iter();
        let times = listed.filter(|date| date.schedule.is_some()).map(|date| date.at);
        Ok::<_, String>(times.min_by_key(|time| time.0.abs_diff(at.0)))
    };
    let has_timed = definition.schedules.iter().all(|it| it.assets.is_none());
    if !has_timed || !dates.list(workflow, at..UnixMs(at.0.saturating_add(1)), 1)?.is_empty() {
        return Ok(None);
    }
    let own = dates.frame((workflow, definition), at, None)?.timezone;
    let timezone = own.as_deref().or(definition.timezone.as_deref());
    let day = window_ranges("same_day", at, at, timezone).pop().unwrap_or(at..at);
    let nearest = match scheduled(day, NEARBY_MAX)? {
        None => scheduled(UnixMs(0)..at, NEARBY_MAX)?,
        found => found,
    };
    let zone = timezone.and_then(Zone::named).unwrap_or_default();
    let has_past = definition.tasks.iter().any(|task| task.past.is_some());
    let effect = if has_past { ", outside the order of `depends_on_past`" } else { "" };
    let message = format!(
        "{} is not a scheduled time of {workflow}, so it would be a separate date{effect}",
        zone.date_time(at.0)
    );
    let help = nearest.map_or_else(
        || format!("`quorate dates {workflow}` lists the scheduled times"),
        |time| format!("to run the scheduled date, use {}", zone.date_time(time.0)),
    );
    Ok(Some(warning(Warning::UnscheduledDate, message, format!("{help}, or pass --separate-date"))))
}

/// Says that a run waits for `writer`.
pub(crate) fn waits_for(writer: RunId) -> ValidationIssue {
    let message = format!("the run waits for run {writer}, which has the same date and values");
    note(message, format!("to skip the wait, run `quorate cancel {writer}`, or use --replace"))
}

/// Warns that a run does not wait for `guest`, which counts for no date.
pub(crate) fn guest_warning(guest: RunId) -> ValidationIssue {
    let message = format!(
        "run {guest} has the same date, but is unsaved or serves another namespace, so both run"
    );
    warning(
        Warning::OverlappingGuestRun,
        message,
        format!("if both write the same data, run `quorate cancel {guest}`"),
    )
}

/// Describes the unfinished runs that share the date of a new run.
pub(crate) fn overlaps(state: &State, id: RunId, is_replacing: bool) -> Vec<ValidationIssue> {
    let writer = state.runs().get(&id).and_then(|run| run.waits_for_writer());
    let other = state.other_writers(id).next().map(|other| {
        let message = format!(
            "run {other} has the same date and other values, so both run; for each task, the \
             result that comes last counts"
        );
        warning(
            Warning::OverlappingRun,
            message,
            format!("if both write the same data, run `quorate cancel {other}`"),
        )
    });
    let guest = state.guest_writers(id).next().map(guest_warning);
    [writer.filter(|_| !is_replacing).map(waits_for), other, guest].into_iter().flatten().collect()
}
