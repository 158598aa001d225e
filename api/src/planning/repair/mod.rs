//! Repairs: rerun the failed, missing and stale tasks of a range of dates with the latest version.
//!
//! [`scope`] finds the dates and their order, and [`planner`] plans each of them. The result is a
//! chain of backfills, one for each stretch of dates of the same workflow.

mod artifacts;
pub(crate) mod automatic;
pub(crate) mod backfill;
mod planner;
mod reused;
mod scope;
mod stale;
mod tasks;
pub(crate) mod triggered;
mod upstream;
mod withdrawn;

use std::collections::BTreeSet;

use quorate_model::command::{BackfillSegment, StartBackfill};
use quorate_model::format::Since;
use quorate_model::plan::Dates;
use quorate_model::{Command, DEPENDENTS_MAX, Name, PARALLEL_MAX, ScheduleId};
use quorate_spec::Warning;
use quorate_wire::error::{Code, ValidationIssue};
use quorate_wire::request::{Attribution, RepairRequest};
use quorate_wire::view::{AssetTask, RepairPlan};
use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use super::consent::Consent;
use crate::backend::StoreError;
use crate::resource::date::BackendDates;
use crate::server::body::invalid;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;
use planner::{Planner, Step};
use scope::Scope;
use withdrawn::Assumed;

/// A message, and its name if it is a warning. The message is first, because it sets the order.
type Remark = (String, Option<Warning>);

/// A plan, and the commands that carry it out.
pub(crate) struct Planned {
    pub(crate) plan: RepairPlan,
    /// They declare withdrawn results to be fine, and come first.
    pub(crate) keeps: Vec<Command>,
    /// `None` if no date needs work.
    pub(crate) start: Option<Command>,
}

/// Plans the repair of a workflow, of the `producers` of an asset, or else of the namespace. Blocks.
pub(crate) fn plan(
    context: &RequestContext,
    (name, producers): (Option<&Name>, &[AssetTask]),
    request: &RepairRequest,
    attribution: Attribution,
) -> Result<Planned, ApiError> {
    plan_for(context, (name, producers, BTreeSet::new()), request, attribution)
}

/// Like [`plan`]. If there are `automatic` workflows, it has only their dates with changed rows.
fn plan_for(
    context: &RequestContext,
    (name, producers, automatic): (Option<&Name>, &[AssetTask], BTreeSet<Name>),
    request: &RepairRequest,
    Attribution { by, reason }: Attribution,
) -> Result<Planned, ApiError> {
    let parallel = request.parallel.unwrap_or(1);
    if !(1..=PARALLEL_MAX).contains(&parallel) {
        return Err(invalid("parallel", format!("must be between 1 and {PARALLEL_MAX}")));
    }
    let source = BackendDates(&*context.app.backend);
    let mut assumed =
        Assumed::of(context, name.or_else(|| producers.first().map(|it| &it.workflow)), request)?;
    assumed.automatic = automatic;
    let mut dates = Dates::assuming(&source, assumed.withdrawals.clone());
    let mut scope = Scope::select(context, &dates, (name, producers, &assumed), request)?;
    let kept = if request.keep_results { scope.withdrawn(&dates) } else { Default::default() };
    let (kept_dates, mut keeps) = (kept.values().map(Vec::len).sum(), Vec::new());
    if kept_dates > 0 {
        keeps = assumed.keep(&context.app, kept);
        dates = Dates::assuming(&source, assumed.withdrawals.clone());
        scope = Scope::select(context, &dates, (name, producers, &assumed), request)?;
    }
    let mut planner = Planner::new(context, &dates, request.keep_results);
    let is_wide = request.stale || !producers.is_empty();
    let mut warnings = add_dates(context, (&dates, &scope), &mut planner, is_wide)?;
    if is_wide {
        warnings.extend(scope.forbidden(context, &planner.upstream.recomputed));
    }
    if let Some(name) =
        name.filter(|_| !request.downstream && !request.stale && !planner.steps.is_empty())
    {
        warnings.extend(scope.readers_left_out(&context.caller, name));
    }
    let planned = |name: &&Name| planner.steps.iter().any(|step| step.workflow == **name);
    warnings.extend(assumed.uncertain.iter().filter(planned).map(|name| {
        let message = format!(
            "the plan includes later versions of {name}, which may have had the same fault; leave \
             out their dates with --to if they did not"
        );
        (message, Some(Warning::WithdrawnResults))
    }));
    warnings.extend(scope.links_left_out(&context.caller, &planner.upstream.recomputed));
    let named = warnings.into_iter().map(|(message, name)| match name {
        Some(name) => ValidationIssue::remark(name, message),
        None => ValidationIssue::note(message),
    });
    let mut named_warnings: Vec<_> = named.collect();
    if let Some(root) = name.and_then(|name| scope.workflow(name)) {
        super::issue::drop_accepted(&mut named_warnings, &root.definition.source);
    }
    let mut segments = segments(&planner.steps)?;
    let digest = format!(
        "{:016x}",
        xxh3_64(json!([segments, planner.repeats, keeps]).to_string().as_bytes())
    );
    if request.digest.as_ref().is_some_and(|previewed| *previewed != digest) {
        let detail = "the plan has changed since its preview, so nothing started; review it again";
        return Err(ApiError::new(Code::Conflict, detail));
    }
    let allows = request.repeat_successes || request.dry_run || request.digest.is_some();
    let consent = Consent { keeps: request.keep_results, allows };
    named_warnings.splice(..0, consent.check(planner.repeats)?);
    let warnings = named_warnings.iter().map(|issue| issue.message.clone()).collect();
    let start = (!segments.is_empty()).then(|| {
        let (first, word) = (segments.remove(0), quorate_model::Attribution { by, reason });
        let start = StartBackfill { first, dependents: segments, parallel, word };
        Command::StartBackfill(Box::new(start))
    });
    let plan = RepairPlan { digest, dates: planner.views, warnings, named_warnings, kept_dates };
    Ok(Planned { plan, keeps, start })
}

/// Plans the dates of the scope in their order, and returns the warnings about them.
fn add_dates<'a>(
    context: &RequestContext,
    (dates, scope): (&Dates<'_>, &'a Scope),
    planner: &mut Planner<'a>,
    is_wide: bool,
) -> Result<Vec<Remark>, ApiError> {
    let mut left_behind = BTreeSet::new();
    let mut rest = scope.in_order().into_iter();
    // Each date follows those that it reads, so a plan for a whole namespace can end at its limits.
    while let Some((workflow, target)) =
        rest.as_slice().first().filter(|it| !is_wide || planner.has_room(it.0))
    {
        let (workflow, target) = (*workflow, *target);
        rest.next();
        let parts = target.per_schedule(&context.app, dates, workflow)?;
        for part in parts.iter().chain(parts.is_empty().then_some(target)) {
            planner.add(workflow, part)?;
            let latest = (&workflow.name, &*workflow.definition);
            left_behind.extend(withdrawn::left_behind(dates, latest, &part.date));
        }
    }
    let mut warnings = planner.warnings();
    warnings.extend(left_behind);
    warnings.extend(rest.next().map(|(next, _)| {
        let message =
            format!("the plan is full before {}; when it has ended, repeat the command", next.name);
        (message, Some(Warning::PartialRepair))
    }));
    Ok(warnings)
}

fn segments(steps: &[Step]) -> Result<Vec<BackfillSegment>, ApiError> {
    let segment = |steps: &[Step]| {
        let Step { workflow, version, plan, .. } = &steps[0];
        let schedule =
            ScheduleId { workflow: workflow.clone(), name: plan.values.schedule.clone() };
        let instants = steps.iter().map(|step| step.instant).collect();
        let repair = Since(Some(steps.iter().map(|step| step.plan.clone()).collect()));
        let params = quorate_model::Json::new(&json!({}));
        BackfillSegment { repair, ..BackfillSegment::new(schedule, *version, instants, params) }
    };
    let segments: Vec<_> =
        steps.chunk_by(|one, next| one.workflow == next.workflow).map(segment).collect();
    if segments.len() > 1 + DEPENDENTS_MAX {
        let why = format!(
            "the repair moves to another workflow more than {DEPENDENTS_MAX} times; repair the \
             workflows separately"
        );
        return Err(invalid("downstream", why));
    }
    Ok(segments)
}

fn unreadable(reason: String) -> ApiError {
    StoreError(reason).into()
}
