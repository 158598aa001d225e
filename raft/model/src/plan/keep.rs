//! Keeps the successes that a rerun would otherwise repeat, if the user asks for that.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::carry_over::carry_over;
use super::reads::Reads;
use super::rerun::{
    PartialRun, RerunScope, if_small, partial_run, reachable, resumable, reusable_in_child,
    reuse_results, reused,
};
use crate::apply::command::{ChildWork, StartChild};
use crate::state::State;
use crate::types::id::RunId;
use crate::types::reuse::{ReusedTask, ReusedTasks};
use crate::types::run::ArchivedRun;
use crate::types::task::TaskEnd;
use crate::types::workflow::{Action, Definition, Graph, TaskDefinition};

/// Returns the tasks with effects that run in full, although `scope` does not name them. Hooks,
/// setup tasks and teardown tasks are left out, because their author has declared that they repeat.
#[must_use]
pub fn unselected_work(definition: &Definition, kept: &ReusedTasks, scope: RerunScope) -> Vec<u32> {
    let graph = Graph::new(&definition.tasks);
    let named = match scope {
        RerunScope::All | RerunScope::Only(_) => return Vec::new(),
        RerunScope::From(first) => vec![first],
        RerunScope::Failed => Vec::new(),
    };
    let is_selected = reachable(definition, named, |at| graph.successors(at as usize));
    let setups = definition.tasks.iter().flat_map(|it| it.rules().teardown_of.iter().copied());
    let others: BTreeSet<u32> = kept.ended.iter().map(|it| it.task).chain(setups).collect();
    let is_work = |spec: &TaskDefinition| {
        matches!(spec.action, Action::Work { .. } | Action::Workflow(_))
            && spec.hook.is_none()
            && spec.rules().teardown_of.is_empty()
    };
    let work = (0..).zip(&definition.tasks).filter(|(_, spec)| is_work(spec)).map(|(at, _)| at);
    work.filter(|at: &u32| !is_selected[*at as usize] && !others.contains(at)).collect()
}

/// Adds the successes among [`unselected_work`] to `kept`, and lets loops and calls resume.
///
/// Keeps nothing behind an approval or one of the `gates` that runs again, because the tasks after
/// a kept task would not wait for it.
pub fn keep_results(
    kept: &mut ReusedTasks,
    earlier: &ArchivedRun,
    scope: RerunScope,
    gates: &[u32],
) {
    let definition = &*earlier.definition;
    let graph = Graph::new(&definition.tasks);
    let is_open = |at: u32| !kept.ended.iter().any(|it| it.task == at && !resumes(it));
    let asked = (0..).zip(&definition.tasks).filter(|&(at, spec)| {
        (matches!(spec.action, Action::Approval(_)) || gates.contains(&at)) && is_open(at)
    });
    let asked = asked.map(|(at, _)| at).collect();
    let is_gated = reachable(definition, asked, |at| graph.successors(at as usize));
    for at in unselected_work(definition, kept, scope) {
        if is_gated[at as usize] {
            continue;
        }
        if earlier.run.tasks[at as usize].end() == Some(TaskEnd::Succeeded) {
            kept.ended.push(reused(earlier, at));
            kept.first.take_if(|first| *first == at);
        } else {
            kept.ended.extend(resumable(earlier, at));
        }
    }
    pass_on(&mut kept.ended);
}

fn resumes(task: &ReusedTask) -> bool {
    task.end == TaskEnd::Cancelled
}

fn pass_on(tasks: &mut [ReusedTask]) {
    for task in tasks {
        task.keeps_results.0 = resumes(task);
    }
}

/// Returns the results that a sub-workflow run of `callee` takes from `earlier` if it resumes.
#[must_use]
pub fn resumed_results(
    earlier: &ArchivedRun,
    callee: &Arc<Definition>,
    keeps: bool,
) -> ReusedTasks {
    let moved = carry_over(earlier, callee);
    let mut kept = reusable_in_child(&moved);
    if keeps {
        keep_results(&mut kept, &moved, RerunScope::Failed, &[]);
    }
    if_small(kept)
}

/// Whether a call gives `callee` other values in every run, so that it does not resume by itself.
#[must_use]
pub fn passes_run_id(task: &TaskDefinition, callee: &Definition) -> bool {
    let Action::Workflow(call) = &task.action else { return false };
    let passed = call.params.value();
    let unset = callee.params.iter().filter(|(name, _)| passed.get(name.as_str()).is_none());
    let defaults = unset.filter_map(|(_, it)| Some(Reads::of_value(&it.default.as_ref()?.value())));
    let env = task.env.values().map(|text| Reads::of_template(text));
    defaults.chain(env).chain([Reads::of_value(&passed)]).any(|reads| reads.has("run", "id"))
}

/// How a new child run continues an earlier one.
#[derive(Clone, Debug)]
pub struct Resumption {
    begun: PartialRun,
    keeps_results: bool,
    /// The called version, if it keeps the results. Another namespace's workflow never does.
    callee: Option<Arc<Definition>>,
}

impl Resumption {
    /// Returns `None` if the child run starts over.
    #[must_use]
    pub fn find(state: &State, start: &StartChild) -> Option<Self> {
        let begun = partial_run(state, start)?;
        let keeps_results = *state.task(start.task).ok()?.keeps_results;
        let (caller, mut callee) = (state.runs().get(&start.task.run)?, None);
        if keeps_results
            && let ChildWork::Workflow { version, .. } = &start.work
            && let Action::Workflow(call) = &state.task_definition(start.task).ok()?.action
            && call.workflow.is_in(&caller.workflow.namespace())
        {
            callee = state.version_definition(&call.workflow, *version);
        }
        Some(Self { begun, keeps_results, callee })
    }

    /// The earlier child run.
    #[must_use]
    pub fn run(&self) -> RunId {
        self.begun.run
    }

    /// Marks the work that the new run takes from `earlier` as reused.
    #[must_use]
    pub fn apply(&self, work: ChildWork, earlier: &ArchivedRun) -> ChildWork {
        let mut work = reuse_results(work, &self.begun, earlier);
        if let (ChildWork::Workflow { head_start, .. }, Some(callee)) = (&mut work, &self.callee) {
            *head_start = resumed_results(earlier, callee, true);
        } else if let (ChildWork::Rest { ended, .. }, true) = (&mut work, self.keeps_results) {
            pass_on(ended);
        }
        work
    }
}
