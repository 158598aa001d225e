//! Selects the tasks that repair one date, and the results that they reuse.

use std::cell::LazyCell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_model::command::StartRun;
use quorate_model::plan::{DateSource, Dates, NewValues, Reads, Review, carry_over, resumable};
use quorate_model::workflow::{Action, Definition, Graph, TaskDefinition};
use quorate_model::{ArchivedRun, Date, DateState, KeptTasks, Name, RunId, TaskEnd};
use quorate_wire::view::{RepairCause, RepairTask, ReusedItemsView};

use super::artifacts::Artifacts;
use super::unreadable;
use crate::planning::outdated::UNFIT;
use crate::resource::date::BackendDates;
use crate::server::context::AppState;
use crate::server::error::ApiError;

/// The earlier result of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Prior {
    /// The task is a hook or is disabled, so there is nothing to decide.
    Fixed,
    Reusable(RunId),
    /// The task ended well, but its run is no longer in the history.
    Expired,
    /// The task needs a repair. It can resume from the run, if there is one.
    Broken(RepairCause, Option<RunId>),
    /// The result is of no use to the new run.
    Unfit(RepairCause),
}

pub(super) struct Selection<'a> {
    pub(super) definition: &'a Arc<Definition>,
    graph: Graph,
    date: &'a Date,
    /// The runs that hold the results, with the tasks of `definition`.
    runs: BTreeMap<RunId, ArchivedRun>,
    /// The imported runs whose record holds what their tasks have passed on.
    recorded: BTreeSet<RunId>,
    priors: Vec<Prior>,
    /// The tasks that would get another value than before, each with the name of that value.
    changed: BTreeMap<usize, String>,
    /// The tasks that run, each with its own cause if it has one.
    pub(super) chosen: BTreeMap<usize, Option<RepairCause>>,
    /// The tasks that the request names.
    named: Vec<u32>,
    /// The stale tasks, and the waits whose upstream dates this repair recomputes.
    outdated: Vec<u32>,
    /// The runs of the same version, whose flows can resume.
    restated: BTreeSet<RunId>,
}

impl<'a> Selection<'a> {
    /// Reads the results of `date` for a run with the values of `start`.
    pub(super) fn new(
        app: &AppState,
        dates: &Dates<'_>,
        definition: &'a Arc<Definition>,
        date: &'a Date,
        start: &StartRun,
    ) -> Result<Self, ApiError> {
        let source = BackendDates(&*app.backend);
        let values = NewValues::of(start, definition, &source);
        let (mut runs, mut compared) = (BTreeMap::new(), BTreeMap::new());
        let (mut recorded, mut restated) = (BTreeSet::new(), BTreeSet::new());
        for id in date.tasks().filter_map(|(_, task)| task.run).collect::<BTreeSet<_>>() {
            let Some(found) = app.run(id)? else { continue };
            // An imported result has no outputs, like one whose run has expired.
            if found.run.is_imported() {
                recorded.extend(found.run.imported_record().map(|_| id));
                continue;
            }
            restated.extend(definition.restates(&found.definition).then_some(id));
            runs.insert(id, carry_over(&found, definition));
            compared.insert(id, values.against(found));
        }
        let holders: BTreeMap<_, _> = date.tasks().map(|(id, task)| (id, task.run)).collect();
        let changed = definition.tasks.iter().enumerate().filter_map(|(at, spec)| {
            Some((at, compared.get(&(*holders.get(&spec.id)?)?)?.of_task(&spec.id)?))
        });
        let (graph, priors, chosen) = (Graph::new(&definition.tasks), Vec::new(), BTreeMap::new());
        let (changed, named, outdated) = (changed.collect(), Vec::new(), Vec::new());
        #[rustfmt::skip]
        let mut new = Self {
            definition, graph, date, runs, recorded, priors, changed, chosen, named, outdated,
            restated,
        };
        new.priors = (0..definition.tasks.len()).map(|at| new.prior(at)).collect();
        let withdrawn = dates.withdrawn_tasks(start.source.name(), date);
        for (prior, spec) in new.priors.iter_mut().zip(&definition.tasks) {
            if withdrawn.contains(&spec.id)
                && !matches!(prior, Prior::Fixed | Prior::Broken(RepairCause::Failed, _))
            {
                *prior = Prior::Broken(RepairCause::Withdrawn, None);
            }
        }
        if new.priors.iter().any(|prior| matches!(prior, Prior::Broken(_, Some(_)))) {
            // The finished items of a failed task may have read data that has changed since.
            let outdated = dates.outdated_reads(start.source.name(), date).map_err(unreadable)?;
            for (prior, spec) in new.priors.iter_mut().zip(&definition.tasks) {
                if let Prior::Broken(_, resumed) = prior {
                    resumed.take_if(|_| outdated.contains_key(&spec.id));
                }
            }
        }
        Ok(new)
    }

    fn prior(&self, at: usize) -> Prior {
        let spec = &self.definition.tasks[at];
        if spec.hook.is_some() || spec.disabled {
            return Prior::Fixed;
        }
        if self.date.state == DateState::Missing {
            return Prior::Broken(RepairCause::Missing, None);
        }
        let Some(task) = self.date.task(spec.id.as_str()) else {
            return Prior::Unfit(RepairCause::GraphChanged);
        };
        let source = task.run.and_then(|run| self.runs.get(&run));
        let misfit = source.and_then(|source| match source.run.tasks[at].end() {
            None => Some(RepairCause::GraphChanged),
            Some(_) => self.changed.contains_key(&at).then_some(RepairCause::ValuesChanged),
        });
        let source = source.map(|source| source.id).filter(|_| misfit.is_none());
        match (task.state, misfit) {
            (DateState::Failed, _) => Prior::Broken(RepairCause::Failed, source),
            (DateState::Missing | DateState::Running | DateState::Incomplete, _) => {
                Prior::Broken(RepairCause::Missing, None)
            }
            _ if task.stale.is_some() => Prior::Broken(RepairCause::Stale, None),
            // A killed task counts as done if its failure is handled, but no run can reuse it.
            _ if task.end == Some(TaskEnd::Cancelled) => Prior::Unfit(RepairCause::Failed),
            _ if task.end == Some(TaskEnd::Disabled) => Prior::Unfit(RepairCause::GraphChanged),
            (_, Some(cause)) => Prior::Unfit(cause),
            (_, None) => source.map_or(Prior::Expired, Prior::Reusable),
        }
    }

    /// Describes the tasks that run.
    pub(super) fn tasks(&self) -> Vec<RepairTask> {
        let enabled = self.chosen.iter().filter(|(at, _)| !self.definition.tasks[**at].disabled);
        let describe = |(&at, &cause): (&usize, &Option<RepairCause>)| {
            let spec = &self.definition.tasks[at];
            let cell = self.date.task(spec.id.as_str());
            let earlier = cell.and_then(|cell| self.runs.get(&cell.run?));
            let lost = cell.is_some_and(|cell| cell.end == Some(TaskEnd::Lost))
                || earlier.is_some_and(|it| it.run.tasks[at].is_unsettled(spec));
            // A task that only follows another one may still repeat lost work.
            let cause = cause.or_else(|| lost.then_some(RepairCause::Failed));
            let changed =
                self.changed.get(&at).filter(|_| cause == Some(RepairCause::ValuesChanged));
            RepairTask { id: spec.id.clone(), cause, changed: changed.cloned(), lost }
        };
        enabled.map(describe).collect()
    }

    /// Returns the review of the chosen tasks.
    pub(super) fn review<'r>(&'r self, source: &'r dyn DateSource) -> Review<'r> {
        let mut review = Review::new(source, self.definition);
        (review.date, review.named) = (Some(self.date), self.named.clone());
        review.implied.clone_from(&self.outdated);
        for (at, spec) in (0..).zip(&self.definition.tasks) {
            let own = self.chosen.get(&(at as usize)).copied().flatten();
            let cause = match (self.changed.get(&(at as usize)), own) {
                (Some(value), _) => &format!("{value} has changed"),
                (None, Some(RepairCause::GraphChanged)) => UNFIT,
                (None, Some(RepairCause::Withdrawn)) => "its code was withdrawn",
                (None, Some(RepairCause::ResultExpired)) => "its result has expired",
                (None, Some(RepairCause::ArtifactsGone)) => "its artifacts are gone",
                (None, Some(RepairCause::Approval)) => "it needs a new approval",
                (None, Some(RepairCause::Failed))
                    if spec.for_each.is_some() || matches!(spec.action, Action::Workflow(_)) =>
                {
                    "its version or its input has changed"
                }
                (None, _) => continue,
            };
            review.causes.insert(at, cause.to_owned());
        }
        review
    }

    /// Returns the tasks that must run again because their artifacts are gone.
    pub(super) fn without_artifacts(&self) -> Vec<u32> {
        let gone = self.chosen.iter().filter(|(_, it)| **it == Some(RepairCause::ArtifactsGone));
        gone.filter_map(|(&at, _)| u32::try_from(at).ok()).collect()
    }

    /// Lets the stale tasks repeat without consent, because a repair asks for them.
    pub(super) fn select_stale(&mut self) {
        let is_stale = |id: &Name| self.date.task(id.as_str()).is_some_and(|it| it.stale.is_some());
        let stale = (0..).zip(&self.definition.tasks).filter(|(_, spec)| is_stale(&spec.id));
        self.outdated.extend(stale.map(|(at, _)| at));
    }

    /// Runs a task that the request names, or a wait for a date that the repair recomputes.
    pub(super) fn select(&mut self, at: usize, cause: RepairCause) {
        let all =
            if cause == RepairCause::Requested { &mut self.named } else { &mut self.outdated };
        all.extend(u32::try_from(at));
        self.add(at, cause);
    }

    /// Runs a task and its downstream tasks.
    pub(super) fn add(&mut self, at: usize, cause: RepairCause) {
        if self.priors[at] == Prior::Fixed || self.chosen.contains_key(&at) {
            return;
        }
        let mut open = vec![at];
        while let Some(next) = open.pop() {
            if let Entry::Vacant(entry) = self.chosen.entry(next) {
                entry.insert((next == at).then_some(cause));
                open.extend(self.graph.successors(next).iter().map(|&after| after as usize));
            }
        }
    }

    fn follows_chosen(&self, at: usize) -> bool {
        self.definition.tasks[at]
            .needs
            .iter()
            .any(|&need| self.chosen.contains_key(&(need as usize)))
    }

    /// Runs the failed, missing and stale tasks.
    pub(super) fn add_broken(&mut self) {
        for at in 0..self.priors.len() {
            if let Prior::Broken(cause, _) = self.priors[at] {
                self.add(at, cause);
            }
        }
    }

    /// Makes a task run again if a chosen task depends on it.
    pub(super) fn invalidate(&mut self, at: usize) {
        if matches!(self.priors[at], Prior::Reusable(_) | Prior::Expired) {
            self.priors[at] = Prior::Broken(RepairCause::Stale, None);
        }
    }

    /// Adds the tasks without which the chosen tasks would get no input, or a wrong one.
    pub(super) fn complete(&mut self, artifacts: &Artifacts<'_>) -> Result<(), ApiError> {
        let mut checked = BTreeSet::new();
        loop {
            let (count, definition) = (self.chosen.len(), self.definition);
            let upstream = self.upstream_of(self.chosen.keys().copied());
            let tasks = definition.tasks.iter().enumerate();
            let running =
                tasks.filter(|(at, spec)| spec.hook.is_some() || self.chosen.contains_key(at));
            let running: Vec<&TaskDefinition> = running.map(|(_, spec)| spec).collect();
            let inputs = running.iter().flat_map(|spec| spec.inputs());
            let mut inputs: BTreeSet<usize> = inputs.map(|input| input.task as usize).collect();
            // Through the API, a task may read the artifacts of any upstream task.
            let readers =
                self.chosen.keys().copied().filter(|&at| *definition.tasks[at].api_access);
            let readable =
                self.upstream_of(readers).into_iter().filter(|&at| !self.is_recorded(at));
            inputs.extend(readable.filter(|&at| !definition.tasks[at].artifacts.is_empty()));
            let undone = self.undone_setups();
            let reads = LazyCell::new(|| {
                let tasks = running.iter().map(|spec| Reads::of_task(definition, spec));
                let outputs = definition.outputs.values().map(|text| Reads::of_template(text));
                tasks.chain(outputs).fold(Reads::default(), Reads::merged)
            });
            for (at, spec) in definition.tasks.iter().enumerate() {
                let (id, is_input) = (spec.id.as_str(), inputs.contains(&at));
                let cause = match self.priors[at] {
                    _ if self.chosen.contains_key(&at) => None,
                    Prior::Unfit(cause) => Some(cause),
                    Prior::Reusable(_) | Prior::Expired if undone.contains(&at) => {
                        Some(RepairCause::Stale)
                    }
                    Prior::Broken(cause, _) => {
                        (is_input || upstream.contains(&at)).then_some(cause)
                    }
                    Prior::Expired => (is_input || reads.has_task(spec) || self.steers(at))
                        .then_some(RepairCause::ResultExpired),
                    Prior::Reusable(run) if is_input && checked.insert(at) => {
                        (!artifacts.exist(run, id)?).then_some(RepairCause::ArtifactsGone)
                    }
                    Prior::Reusable(_) | Prior::Fixed => None,
                };
                if let Some(cause) = cause {
                    self.add(at, cause);
                }
            }
            if self.chosen.len() == count {
                return Ok(());
            }
        }
    }

    /// Returns the setup tasks whose teardown may have removed what the chosen tasks need.
    fn undone_setups(&self) -> BTreeSet<usize> {
        let may_have_run = |at: usize| {
            let task = self.date.task(self.definition.tasks[at].id.as_str());
            !matches!(
                task.and_then(|task| task.end),
                None | Some(TaskEnd::Skipped | TaskEnd::UpstreamFailed | TaskEnd::Disabled)
            )
        };
        let setups = |at: usize| &self.definition.tasks[at].rules().teardown_of;
        let teardowns = self.chosen.keys().copied().filter(|&at| !setups(at).is_empty());
        let teardowns = teardowns.filter(|&at| self.follows_chosen(at) && may_have_run(at));
        teardowns.flat_map(setups).map(|&at| at as usize).collect()
    }

    /// Whether leaving a task out, which counts as a plain success, could start the wrong tasks.
    fn steers(&self, at: usize) -> bool {
        let mut after = self.graph.successors(at).iter();
        let spec = &self.definition.tasks[at];
        let steers_all = spec.action.switch().is_some()
            || !spec.rules().may_skip.is_empty()
            || !self.has_succeeded(at);
        after.any(|&next| {
            let rules = self.definition.tasks[next as usize].rules();
            let reads_items = rules.count_items || !rules.paired_with.is_empty();
            // A task that has failed was not skipped.
            let has_started = self.date.task(self.definition.tasks[next as usize].id.as_str());
            let has_started = has_started.is_some_and(|it| it.end == Some(TaskEnd::Failed));
            self.chosen.contains_key(&(next as usize))
                && !(has_started && self.is_recorded(at))
                && (steers_all || spec.for_each.is_some() && reads_items)
        })
    }

    fn is_recorded(&self, at: usize) -> bool {
        let task = self.date.task(self.definition.tasks[at].id.as_str());
        task.and_then(|task| task.run).is_some_and(|run| self.recorded.contains(&run))
    }

    fn has_succeeded(&self, at: usize) -> bool {
        let task = self.date.task(self.definition.tasks[at].id.as_str());
        task.is_some_and(|task| task.end == Some(TaskEnd::Succeeded))
    }

    /// Returns the given tasks and all that they depend on.
    fn upstream_of(&self, tasks: impl Iterator<Item = usize>) -> BTreeSet<usize> {
        let (mut found, mut open) = (BTreeSet::new(), tasks.collect::<Vec<_>>());
        while let Some(at) = open.pop() {
            if found.insert(at) {
                open.extend(self.definition.tasks[at].needs.iter().map(|&need| need as usize));
            }
        }
        found
    }

    /// Whether the run would repeat successful work behind an approval that it does not request.
    pub(super) fn repeats_work_behind(&self, gate: usize) -> bool {
        let repeated = self.chosen.keys().copied().filter(|&at| self.has_succeeded(at));
        self.priors[gate] != Prior::Fixed
            && !self.chosen.contains_key(&gate)
            && self.upstream_of(repeated).contains(&gate)
    }

    pub(super) fn kept(&self) -> KeptTasks {
        let mut kept = KeptTasks::default();
        for (at, prior) in (0_u32..).zip(&self.priors) {
            match (self.chosen.get(&(at as usize)), *prior) {
                (Some(Some(RepairCause::Failed)), Prior::Broken(_, Some(run)))
                    if self.can_resume(at as usize, run) =>
                {
                    kept.resumed.entry(run).or_default().push(at);
                }
                (Some(_), _) | (None, Prior::Fixed) => {}
                (None, Prior::Reusable(run)) => kept.reused.entry(run).or_default().push(at),
                (None, _) => kept.excluded.push(at),
            }
        }
        kept
    }

    /// Whether a task left finished work in `run`, and nothing upstream has run since.
    fn can_resume(&self, at: usize, run: RunId) -> bool {
        let order = |run: RunId| self.date.runs.iter().position(|record| record.run == run);
        let is_older = |before: usize| {
            let task = self.date.task(self.definition.tasks[before].id.as_str());
            task.is_none_or(|task| task.stale.is_none() && task.run.and_then(order) <= order(run))
        };
        let begun = u32::try_from(at).ok().and_then(|at| resumable(&self.runs[&run], at));
        begun.is_some_and(|it| it.journal.is_none() || self.restated.contains(&run))
            && !self.follows_chosen(at)
            && self.upstream_of([at].into_iter()).into_iter().all(is_older)
    }
}

/// Lists the items that the resumed `for_each` tasks have finished.
pub(super) fn reused_items(
    app: &AppState,
    definition: &Definition,
    kept: &KeptTasks,
) -> Result<Vec<ReusedItemsView>, ApiError> {
    let mut found = Vec::new();
    for (&run, tasks) in &kept.resumed {
        let Some(old) = app.run(run)? else { continue };
        for id in tasks.iter().map(|&at| &definition.tasks[at as usize].id) {
            let child = old.definition.position(id.as_str());
            let child = child.and_then(|at| old.run.tasks[at].children.last());
            let Some(child) = child.map(|it| app.run(it.run)).transpose()?.flatten() else {
                continue;
            };
            let values = child.run.items().into_iter().flat_map(|items| items.values.iter());
            let done =
                values.zip(&child.run.tasks).filter(|(_, it)| it.end() == Some(TaskEnd::Succeeded));
            found.extend(ReusedItemsView::of(id.clone(), done.map(|(item, _)| item.value())));
        }
    }
    Ok(found)
}
