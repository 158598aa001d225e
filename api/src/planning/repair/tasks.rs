//! Selects the tasks that repair one date, and the results that they reuse.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_model::command::StartRun;
use quorate_model::plan::carry_over;
use quorate_model::workflow::{Definition, Graph, TaskDefinition};
use quorate_model::{ArchivedRun, Date, DateState, KeptTasks, RunId, TaskEnd};
use quorate_wire::view::RepairCause;

use super::artifacts::Artifacts;
use crate::planning::latest::{may_read, text_of};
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
    definition: &'a Definition,
    graph: Graph,
    date: &'a Date,
    /// The runs that hold the results, with the tasks of `definition`.
    runs: BTreeMap<RunId, ArchivedRun>,
    priors: Vec<Prior>,
    /// The tasks that run, each with its own cause if it has one.
    pub(super) chosen: BTreeMap<usize, Option<RepairCause>>,
}

impl<'a> Selection<'a> {
    /// Reads the results of `date` for a run with the values of `start`.
    pub(super) fn new(
        app: &AppState,
        definition: &'a Arc<Definition>,
        date: &'a Date,
        start: &StartRun,
    ) -> Result<Self, ApiError> {
        let mut runs = BTreeMap::new();
        for id in date.tasks().filter_map(|(_, task)| task.run).collect::<BTreeSet<_>>() {
            // An imported result has no outputs, like one whose run has expired.
            let found = app.run(id)?.filter(|found| !found.run.is_imported());
            runs.extend(found.map(|found| (id, carry_over(&found, definition))));
        }
        let (graph, priors, chosen) = (Graph::new(&definition.tasks), Vec::new(), BTreeMap::new());
        let mut new = Self { definition, graph, date, runs, priors, chosen };
        new.priors = (0..definition.tasks.len()).map(|at| new.prior(at, start)).collect();
        Ok(new)
    }

    fn prior(&self, at: usize, start: &StartRun) -> Prior {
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
            Some(_) => {
                self.had_other_values(spec, source, start).then_some(RepairCause::ValuesChanged)
            }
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

    fn had_other_values(
        &self,
        spec: &TaskDefinition,
        source: &ArchivedRun,
        start: &StartRun,
    ) -> bool {
        // A variable also reaches sub-workflows and environments, so any task may have read it.
        if source.run.vars != start.vars {
            return true;
        }
        if source.run.params == start.params {
            return false;
        }
        let (then, now) = (source.run.params.value(), start.params.value());
        let text = text_of(self.definition, spec);
        let mut used = then.as_object().into_iter().flatten();
        used.any(|(name, value)| now.get(name) != Some(value) && may_read(&text, "params", name))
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
            let readable = self.upstream_of(readers).into_iter();
            inputs.extend(readable.filter(|&at| !definition.tasks[at].artifacts.is_empty()));
            let undone = self.undone_setups();
            let text = serde_json::to_string(&(&running, &definition.outputs)).unwrap_or_default();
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
                    Prior::Expired => (is_input || may_read(&text, "tasks", id) || self.steers(at))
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
            self.chosen.contains_key(&(next as usize))
                && (steers_all || spec.for_each.is_some() && reads_items)
        })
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

    /// Whether a task left finished items in `run`, and nothing upstream has run since.
    fn can_resume(&self, at: usize, run: RunId) -> bool {
        let order = |run: RunId| self.date.runs.iter().position(|record| record.run == run);
        let is_older = |before: usize| {
            let task = self.date.task(self.definition.tasks[before].id.as_str());
            task.is_none_or(|task| task.stale.is_none() && task.run.and_then(order) <= order(run))
        };
        !self.runs[&run].run.tasks[at].children.is_empty()
            && !self.follows_chosen(at)
            && self.upstream_of([at].into_iter()).into_iter().all(is_older)
    }
}
