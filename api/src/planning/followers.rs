//! Lists the runs that the triggers of other workflows would start for a planned run.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_model::command::StartRun;
use quorate_model::plan::{Dates, Review, visit_calls};
use quorate_model::workflow::{Definition, EventSource, ExpectedResult, TaskDefinition};
use quorate_model::{Name, State};
use quorate_wire::view::TriggeredView;

use super::latest;
use super::link::Link;
use crate::backend::StoreError;
use crate::resource::date::BackendDates;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;

/// The most workflows listed for one run.
const FOLLOWERS_MAX: usize = 100;

/// A run that is about to be started.
pub(crate) struct Planned<'a> {
    pub(crate) workflow: &'a Name,
    /// Whether the run executes a task.
    pub(crate) executes: &'a dyn Fn(&Name) -> bool,
    pub(crate) has_overrides: bool,
}

/// Returns the readable workflows that a run's success triggers, directly or not, nearest first.
pub(crate) fn of(context: &RequestContext, run: &Planned<'_>) -> Vec<TriggeredView> {
    context.app.with_state(|state| walk(state, run, |name| context.caller.may_read(name)))
}

/// Describes the rows that the triggers of a run would append again to the dates of their workflows.
/// The author of a trigger has asked for any other repeat.
pub(crate) fn repeats(
    context: &RequestContext,
    start: &StartRun,
    definition: &Definition,
) -> Result<Vec<String>, ApiError> {
    let kept = start.head_start.ended.iter().filter(|it| !it.resumes());
    let kept: BTreeSet<_> = kept.map(|it| &definition.tasks[it.task as usize].id).collect();
    let (executes, has_overrides) = (|id: &Name| !kept.contains(id), !start.vars.is_empty());
    let run = Planned { workflow: start.source.name(), executes: &executes, has_overrides };
    let (source, mut found) = (BackendDates(&*context.app.backend), Vec::new());
    let mut open = of(context, &run);
    let running = definition.tasks.iter().filter(|it| executes(&it.id));
    open.extend(running.flat_map(|spec| of_sub_workflows(context, spec, has_overrides)));
    let mut seen = BTreeSet::new();
    while let Some(TriggeredView { workflow, .. }) = open.pop() {
        let own = context.app.with_state(|it| latest::find(it, &workflow));
        let Some((_, own)) = own.filter(|_| seen.insert(workflow.clone())) else { continue };
        open.extend(own.tasks.iter().flat_map(|spec| of_sub_workflows(context, spec, false)));
        let review = Review { workflow: Some(&workflow), ..Review::of_all(&source, &own) };
        let Some(link) = Link::all(&own).into_iter().find(Link::is_trigger) else { continue };
        if review.guards_any() {
            let at = link.span(start.logical_time, start.logical_time).start;
            let date = Dates::new(&source).get(&workflow, at).map_err(StoreError)?;
            found.extend(Review { date: Some(&date), ..review }.repeats(None).map_err(StoreError)?);
        }
    }
    Ok(found)
}

/// Returns the workflows that the sub-workflows of a task trigger.
fn of_sub_workflows(
    context: &RequestContext,
    spec: &TaskDefinition,
    has_overrides: bool,
) -> Vec<TriggeredView> {
    let mut called = BTreeSet::new();
    context.app.with_state(|state| {
        visit_calls(state, spec, &mut |call| called.extend([call.workflow.clone()]));
    });
    let triggered =
        |workflow| of(context, &Planned { workflow, executes: &|_| true, has_overrides });
    called.iter().flat_map(triggered).collect()
}

fn walk(state: &State, run: &Planned<'_>, may_read: impl Fn(&Name) -> bool) -> Vec<TriggeredView> {
    let (mut found, mut positions) = (Vec::<TriggeredView>::new(), BTreeMap::new());
    let mut open = VecDeque::from([(run.workflow, false)]);
    while let Some((upstream, is_uncertain)) = open.pop_front() {
        let is_first = upstream == run.workflow;
        for (workflow, spec) in state.triggers_on(upstream) {
            let is_all = matches!(spec.source, EventSource::AllRuns { .. });
            let is_ignored = run.has_overrides && (*spec.ignores_overrides || is_all)
                || spec.task.as_ref().is_some_and(|task| !(run.executes)(task));
            let wants_failure =
                matches!(spec.source, EventSource::Runs { wanted: ExpectedResult::Failed, .. });
            if is_first && is_ignored
                || wants_failure
                || workflow == run.workflow
                || !may_read(workflow)
            {
                continue;
            }
            let conditional = is_uncertain || is_all || spec.when.is_some();
            if let Some(&at) = positions.get(workflow) {
                let known: &mut TriggeredView = &mut found[at];
                known.conditional &= conditional;
            } else if found.len() < FOLLOWERS_MAX {
                positions.insert(workflow, found.len());
                found.push(TriggeredView::new(workflow.clone(), conditional));
                open.push_back((workflow, conditional));
            }
        }
    }
    found
}
