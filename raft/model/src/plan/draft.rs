//! Splits a planning pass in two, so that the leader evaluates no template under the state lock.
//!
//! [`Draft::new`] picks the tasks and workers. [`Draft::evaluate`] then runs the templates against
//! an excerpt of the state. If the state has changed in between, apply rejects the stale commands.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_expression::with_task_fuel;

use super::candidate::Cluster;
use super::decision::{self, DECISIONS_MAX};
use super::expectation::compares_dates;
use super::expression::{Rendering, TaskScope, TemplateError, Unrendered};
use super::forecast::Forecast;
use super::parse_cache::ParseCache;
use super::placement::{self, assignments};
use super::preemption::preemptions;
use super::{BYTES_PER_PASS, Budget, take_up_to};
use crate::apply::command::{AssignTask, Command, FailTask, RecordSettings};
use crate::state::State;
use crate::types::id::{Name, RunId, TaskId, WorkerId};
use crate::types::run::Run;
use crate::types::workflow::Action;

/// A planning pass whose templates are not evaluated yet.
#[derive(Debug)]
pub struct Draft {
    /// The runs, workflows and settings that the templates can read.
    excerpt: State,
    deciding: Vec<TaskId>,
    /// Assignments, each with the templates that it still needs.
    assigned: Vec<(Command, Option<Unrendered>)>,
    preempted: Vec<Command>,
    cache: ParseCache,
}

impl Draft {
    /// Picks the tasks to decide, to assign to the `connected` workers and to preempt.
    #[must_use]
    pub fn new(state: &State, connected: &BTreeSet<WorkerId>) -> Self {
        Self::deciding_only(state, connected, &mut state.deciding())
    }

    /// Like [`new`](Self::new), but decides only the tasks in
    /// `deciding`, which must come from [`State::deciding`]. The others keep waiting.
    #[must_use]
    pub fn deciding_only(
        state: &State,
        connected: &BTreeSet<WorkerId>,
        deciding: &mut dyn Iterator<Item = TaskId>,
    ) -> Self {
        let deciding: Vec<TaskId> = deciding.take(DECISIONS_MAX).collect();
        let cluster = Cluster { state, connected, imagined: None };
        let assigned = assignments(cluster, None);
        let preempted = preemptions(cluster, &assigned);
        Self { preempted, ..Self::with_excerpt(state, deciding, assigned) }
    }

    /// Picks the assignments that can be proposed before a report is applied.
    #[must_use]
    pub fn after(forecast: &Forecast<'_>, connected: &BTreeSet<WorkerId>) -> Option<Self> {
        let cluster = Cluster { state: forecast.state, connected, imagined: None };
        let assigned = assignments(cluster, Some(forecast));
        // Only an assignment can depend on a report.
        let Command::AssignTask(_) = assigned.first()? else { return None };
        let mut draft = Self::with_excerpt(forecast.state, Vec::new(), assigned);
        forecast.assume(&mut draft.excerpt).then_some(draft)
    }

    fn with_excerpt(state: &State, deciding: Vec<TaskId>, assigned: Vec<Command>) -> Self {
        let mut needed = Needed::default();
        deciding.iter().for_each(|&task| needed.add_deciding(state, task));
        let with_templates = |command: Command| {
            let Command::AssignTask(AssignTask { task, .. }) = command else {
                return (command, None);
            };
            let unrendered = Unrendered::of(state, task);
            if unrendered.is_some() {
                needed.add_run(state, task.run);
                let workflow = state.runs().get(&task.run).map(|run| &run.workflow);
                needed.workflows.extend(workflow.filter(|it| state.progress.contains_key(*it)));
            }
            (command, unrendered)
        };
        let assigned = assigned.into_iter().map(with_templates).collect();
        let mut excerpt = state.excerpt(&needed.runs, &needed.workflows);
        let decided: BTreeSet<RunId> = deciding.iter().map(|task| task.run).collect();
        needed.runs.difference(&decided).for_each(|&run| drop_item_tasks(&mut excerpt, run));
        let (preempted, cache) = (Vec::new(), ParseCache::default());
        Self { excerpt, deciding, assigned, preempted, cache }
    }

    /// Shares parsed parameters and outputs with other passes.
    #[must_use]
    pub fn with_cache(self, cache: &ParseCache) -> Self {
        Self { cache: cache.clone(), ..self }
    }

    /// Whether [`evaluate`](Self::evaluate) may run a template, and so may take a while.
    #[must_use]
    pub fn has_templates(&self) -> bool {
        !self.excerpt.runs().is_empty()
    }

    /// Evaluates the templates and returns the commands to propose.
    ///
    /// `complete` maps each command, and its templates count against the same budget. The state
    /// that it receives holds only the runs of the tasks to decide and the workflows that they
    /// call.
    ///
    /// Decisions and assignments each get [`PASS_FUEL`](super::PASS_FUEL), so neither starves the
    /// other. Tasks beyond the budget are left for the next pass.
    pub fn evaluate<T>(
        self,
        complete: impl Fn(&State, Command) -> (Command, T),
    ) -> Vec<(Command, T)> {
        let Self { excerpt: state, deciding, assigned, preempted, cache } = self;
        let mut rendering = Rendering::new(cache);
        let record = |rendering: &mut Rendering, task| {
            let received = rendering.take_received()?;
            Some(complete(&state, Command::RecordSettings(RecordSettings { task, received })))
        };

        let budget = Budget::new();
        let decided = deciding.into_iter().take_while(|_| budget.has_fuel()).flat_map(|task| {
            let decided = with_task_fuel(|| {
                let decided = decision::decide(&state, &mut rendering, task);
                complete(&state, decided.unwrap_or_else(|error| failure(task, &error)))
            });
            record(&mut rendering, task).into_iter().chain([decided])
        });
        let mut planned: Vec<_> =
            take_up_to(decided, BYTES_PER_PASS, |(command, _)| decision::bytes(command)).collect();

        let (budget, mut bytes, mut is_as_drafted) = (Budget::new(), 0, true);
        for (mut command, unrendered) in assigned {
            if bytes >= BYTES_PER_PASS || !budget.has_fuel() {
                is_as_drafted = false;
                break;
            }
            if let (Command::AssignTask(assign), Some(unrendered)) = (&mut command, unrendered) {
                let rendered = with_task_fuel(|| rendering.task(&state, assign.task, unrendered));
                planned.extend(record(&mut rendering, assign.task));
                match rendered {
                    // Only the planner reads the history.
                    Ok(Some(it)) if assign.after.is_some() && compares_dates(&it.params) => break,
                    Ok(rendered) => {
                        bytes += rendered.as_ref().map_or(0, placement::bytes);
                        assign.rendered = rendered;
                    }
                    // A forecast is no ground for failing a task.
                    Err(_) if assign.after.is_some() => break,
                    Err(error) => {
                        is_as_drafted = false;
                        command = failure(assign.task, &error);
                    }
                }
            }
            planned.push(complete(&state, command));
        }
        // The preemptions assume that every assignment takes its slot. The next pass plans them
        // again.
        if is_as_drafted {
            planned.extend(preempted.into_iter().map(|command| complete(&state, command)));
        }
        planned
    }
}

/// Keeps only the items of a loop's run, because templates cannot read its tasks. While the excerpt
/// shares a run, apply must copy all its tasks to change one.
fn drop_item_tasks(excerpt: &mut State, id: RunId) {
    let Some(run) = excerpt.runs.get_mut(&id).filter(|run| run.items().is_some() && !run.is_step())
    else {
        return;
    };
    let empty =
        Run::new(run.workflow.clone(), run.version, run.definition, Vec::new(), run.created);
    *run = Arc::new(Run { parent: run.parent.clone(), vars: run.vars.clone(), ..empty });
}

fn failure(task: TaskId, error: &TemplateError) -> Command {
    Command::FailTask(FailTask { task, reason: error.to_string() })
}

/// The parts of the state that belong in the excerpt.
#[derive(Default)]
struct Needed<'s> {
    runs: BTreeSet<RunId>,
    workflows: BTreeSet<&'s Name>,
}

impl<'s> Needed<'s> {
    /// Adds a run and its ancestors, which supply items and variables.
    fn add_run(&mut self, state: &State, run: RunId) {
        let mut next = Some(run);
        while let Some(run) = next.filter(|&run| self.runs.insert(run)) {
            next = state.runs().get(&run).and_then(|run| Some(run.parent.as_ref()?.task.run));
        }
    }

    fn add_deciding(&mut self, state: &'s State, task: TaskId) {
        self.add_run(state, task.run);
        if let Some(child) = state.task(task).ok().and_then(|task| task.child()) {
            self.add_run(state, child.run);
        }
        // These differ for an item of `for_each`.
        let scoped = TaskScope::of(state, task).map(|scope| scope.task);
        for definition in state.task_definition(task).ok().into_iter().chain(scoped) {
            let past = definition.past.iter().flat_map(|past| past.dependencies());
            self.workflows.extend(past.map(|runs| &runs.workflow));
            match &definition.action {
                Action::Workflow(call) => self.workflows.extend([&call.workflow]),
                Action::Wait(wait) => {
                    self.workflows.extend(wait.dependencies().map(|runs| &runs.workflow));
                }
                Action::Work { .. } | Action::Noop | Action::Switch(_) | Action::Approval(_) => {}
            }
        }
    }
}
