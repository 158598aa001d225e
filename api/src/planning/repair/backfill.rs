//! Compares the dates of a backfill with the work that is already done.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_model::command::{BackfillSegment, StartBackfill, StartRun};
use quorate_model::format::Since;
use quorate_model::plan::{DateSource, Dates, Review, same_work};
use quorate_model::workflow::Definition;
use quorate_model::{
    Backfill, BackfillId, BackfillStatus, BackfillTime, Date, DateState, Json, KeptTasks, Name,
    RepairDate, RepairMode, RunValues, State, UnixMs, Variant,
};
use quorate_wire::error::Code;

use super::planner::Planner;
use super::tasks::Selection;
use super::unreadable;
use crate::planning::consent::dated;
use crate::planning::followers;
use crate::planning::params::with_params;
use crate::resource::date::BackendDates;
use crate::server::body::invalid;
use crate::server::error::{ApiError, no_such_workflow};
use crate::server::request::RequestContext;

const IN_FULL: &str = "a backfill runs all tasks";

/// The unselected successes that a backfill repeats, by workflow and date.
pub(crate) type Repeats = BTreeMap<(Name, UnixMs), Vec<String>>;

/// The work that a backfill asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// All tasks of its dates.
    All,
    /// The failures of an earlier backfill. Its runs execute all tasks all the same.
    Failures,
    /// Only the work that has not succeeded.
    Rest,
}

/// Returns the repeats of a backfill. For [`Wanted::Rest`], first removes what it can keep. Blocks.
pub(crate) fn review(
    context: &RequestContext,
    backfill: &mut StartBackfill,
    wanted: Wanted,
) -> Result<Repeats, ApiError> {
    let (source, mut repeats) = (BackendDates(&*context.app.backend), Repeats::new());
    for (position, segment) in
        [&mut backfill.first].into_iter().chain(&mut backfill.dependents).enumerate()
    {
        let (name, version) = (segment.schedule.workflow.clone(), segment.version);
        let stored = || context.app.with_state(|state| state.version_definition(&name, version));
        let definition = segment.changed.as_deref().cloned().map(Arc::new).or_else(stored);
        let definition = definition.ok_or_else(|| no_such_workflow(&name))?;
        let values = (&segment.schedule, &segment.params, &segment.vars);
        let is_same = |it: &Backfill| (&it.schedule, &it.params, &it.vars) == values;
        let pending = context.app.with_state(|state| pending(state, is_same));
        if wanted == Wanted::Rest {
            segment.instants.retain(|time| !pending.contains_key(&time.at));
            keep(context, segment, &definition, &mut repeats)?;
            continue;
        }
        let review = || {
            let is_all = wanted == Wanted::All || position > 0;
            let new = if is_all { Review::of_all } else { Review::new }(&source, &definition);
            let causes = (0..).zip(&definition.tasks).map(|(at, _)| (at, IN_FULL.to_owned()));
            Review { workflow: Some(&name), causes: causes.collect(), ..new }
        };
        let (is_guarded, is_saved) =
            (review().guards_any(), segment.runs.variant != Some(Variant::Simulated));
        for &time in segment.instants.iter().filter(|_| is_saved) {
            let mut found = followers::repeats(context, &segment.start_at(time), &definition)?;
            if is_guarded && let Some((start, date)) = earlier(context, segment, &definition, time)?
            {
                let review = Review { date: Some(&date), ..review() };
                found.splice(..0, review.repeats(Some(&start)).map_err(unreadable)?);
                found.extend(review.appends_for_other_values(&start).map_err(unreadable)?);
                let other = pending.get(&time.at);
                found
                    .extend(other.map(|id| format!("backfill {id} is going to run this date too")));
            }
            let own = repeats.entry((name.clone(), time.at)).or_default();
            own.extend(dated(found, time.at, &definition));
        }
        // Another run may append the rows of a date before its turn comes.
        let is_plain = segment.runs.variant.is_none()
            && segment.runs.excluded.is_empty()
            && !segment.options.replaces;
        let is_clean = repeats.iter().all(|((of, _), found)| *of != name || found.is_empty());
        if is_plain
            && is_clean
            && segment.repair.is_none()
            && Review::of_all(&source, &definition).guards_any()
        {
            let plans = segment.instants.iter().map(|time| plan(&source, segment, time.at));
            segment.repair.0 = Some(plans.collect::<Result<_, _>>()?);
        }
    }
    backfill.dependents.retain(|segment| !segment.instants.is_empty());
    if backfill.first.instants.is_empty() && backfill.dependents.is_empty() {
        let detail = "every date has succeeded or is running, so nothing is left to run";
        return Err(ApiError::new(Code::NothingFailed, detail));
    } else if backfill.first.instants.is_empty() {
        backfill.first = backfill.dependents.remove(0);
    }
    Ok(repeats)
}

/// Returns the run of a date, and the runs that have done its work. A date with invalid parameters
/// fails when its turn comes, and has neither.
fn earlier(
    context: &RequestContext,
    segment: &BackfillSegment,
    definition: &Definition,
    time: BackfillTime,
) -> Result<Option<(StartRun, Date)>, ApiError> {
    let given = segment.params.value().as_object().cloned().unwrap_or_default();
    let in_zone = definition.in_zone(segment.runs.timezone(time.at));
    let definition = in_zone.as_ref().unwrap_or(definition);
    let Ok(start) = with_params(&context.app, segment.start_at(time), definition, &given) else {
        return Ok(None);
    };
    let date =
        same_work(&BackendDates(&*context.app.backend), (&start, definition), &segment.params);
    Ok(Some((start, date.map_err(unreadable)?)))
}

/// Drops the dates that are done, and plans the others as a repair if they have results to keep.
fn keep(
    context: &RequestContext,
    segment: &mut BackfillSegment,
    stored: &Arc<Definition>,
    repeats: &mut Repeats,
) -> Result<(), ApiError> {
    if segment.runs.variant.is_some() || !segment.runs.excluded.is_empty() {
        return Err(invalid("keep_results", "cannot be combined with tasks or settings"));
    }
    let (source, name) = (BackendDates(&*context.app.backend), segment.schedule.workflow.clone());
    let dates = Dates::new(&source);
    let (mut planner, mut plans) = (Planner::new(context, &dates, true), Vec::new());
    for time in std::mem::take(&mut segment.instants) {
        let in_zone = stored.in_zone(segment.runs.timezone(time.at)).map(Arc::new);
        let (definition, mut kept) = (in_zone.as_ref().unwrap_or(stored), Default::default());
        if let Some((start, date)) = earlier(context, segment, definition, time)? {
            if matches!(date.state, DateState::Succeeded | DateState::Running) {
                continue;
            }
            let mut selection = Selection::new(&context.app, &dates, definition, &date, &start)?;
            selection.add_broken();
            let review = Review { date: Some(&date), ..Review::of_all(&source, definition) };
            let again = review.appends_for_other_values(&start).map_err(unreadable)?;
            planner.repeats.extend(dated(again, time.at, definition));
            kept = planner.checked(&mut selection, start, None)?;
            let lost = selection.tasks().into_iter().filter(|task| task.lost);
            let lost = lost
                .map(|it| format!("the outcome of task {} is unknown, and it runs again", it.id));
            planner.repeats.extend(dated(lost.collect(), time.at, definition));
            repeats.entry((name.clone(), time.at)).or_default().append(&mut planner.repeats);
        }
        plans.push(RepairDate { kept, ..plan(&source, segment, time.at)? });
        segment.instants.push(time);
    }
    segment.repair.0 = Some(plans.into());
    Ok(())
}

/// Gives each date of a backfill its own parameters. Only the plan of a repair can hold them. Blocks.
pub(crate) fn set_params(
    context: &RequestContext,
    segment: &mut BackfillSegment,
    (params, keeps): (Vec<Json>, bool),
) -> Result<(), ApiError> {
    if params.iter().all(|it| *it == segment.params) {
        return Ok(());
    }
    if keeps
        || segment.runs.variant.is_some()
        || !segment.runs.excluded.is_empty()
        || segment.options.replaces
    {
        let why = "the trigger gives these dates different values, which a backfill with these options \
                   cannot pass; set them, or use a repair";
        return Err(invalid("params", why));
    }
    let source = BackendDates(&*context.app.backend);
    let plans = segment.instants.iter().zip(params).map(|(time, params)| {
        let whole = plan(&source, segment, time.at)?;
        Ok(RepairDate { values: RunValues { params, ..whole.values }, ..whole })
    });
    segment.repair.0 = Some(plans.collect::<Result<_, ApiError>>()?);
    Ok(())
}

/// Plans a full run of a date, which is left out if another run completes the date first.
fn plan(
    source: &dyn DateSource,
    segment: &BackfillSegment,
    at: UnixMs,
) -> Result<RepairDate, ApiError> {
    let values = RunValues {
        schedule: segment.schedule.name.clone(),
        params: segment.params.clone(),
        vars: segment.vars.0.clone(),
        labels: BTreeMap::new(),
        timezone: Since(segment.runs.timezone(at).map(str::to_owned)),
    };
    let date = Dates::new(source).get(&segment.schedule.workflow, at).map_err(unreadable)?;
    let newest = date.of_schedule(&values.schedule).runs.last().map(|it| it.run);
    let (mode, kept) = (RepairMode::Needed, KeptTasks::default());
    Ok(RepairDate { mode, newest, is_per_schedule: true, values, kept })
}

/// Returns the dates that the backfills which do the same work have yet to run.
pub(super) fn pending(
    state: &State,
    is_same: impl Fn(&Backfill) -> bool,
) -> BTreeMap<UnixMs, BackfillId> {
    let same = state.backfills().iter().filter(|(_, it)| {
        is_same(it)
            && it.runs.variant != Some(Variant::Simulated)
            && it.status != BackfillStatus::Cancelled
    });
    let dates = same.flat_map(|(&id, it)| {
        it.instants.iter().skip(it.begun as usize).map(move |time| (time.at, id))
    });
    dates.collect()
}
