//! Plans reruns and partial runs: which tasks run, and which results are reused.

use super::expression::last_attempt;
use crate::command::{ChildWork, StartChild};
use crate::command::{StartRun, WorkflowSource};
use crate::workflow::{Action, Definition, DefinitionId, Graph};
use crate::{
    COLLECTED_BYTES_MAX, Carried, HeadStart, Origin, Retired, RunId, State, TaskEnd, Trigger, rule,
};

/// The part of a finished run to rerun. Tasks are identified by position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Unhandled failures, cancelled tasks, and everything downstream of them.
    Failed,
    /// All tasks that the earlier run did not exclude.
    All,
    /// One task regardless of its upstream results, everything downstream of it, and any unfinished
    /// tasks that those also need.
    From(u32),
    /// One task, regardless of its upstream results.
    Only(u32),
}

/// Plans a rerun of `earlier` with the same definition, logical date, parameters and labels.
/// Returns `None` if there is nothing to rerun, or if `earlier` is a `for_each` run, which is part
/// of its parent.
///
/// Outside the scope, tasks that ended well keep their results and outputs. The rest are excluded.
#[must_use]
pub fn repeat(run: RunId, earlier: &Retired, scope: Scope) -> Option<StartRun> {
    let head_start = head_start(earlier, scope).filter(|_| earlier.run.items().is_none())?;
    let Retired { id, run: past, definition } = earlier;
    let source = WorkflowSource::Executed {
        name: past.workflow.clone(),
        version: past.version,
        definition: Definition::clone(definition),
    };
    Some(StartRun {
        params: past.params.clone(),
        vars: past.vars.clone(),
        labels: past.labels.clone(),
        priority: Some(past.priority),
        trigger: Trigger::Retry {
            of: *id,
            by: String::new(),
            reason: String::new(),
            since: past.data_since(),
        },
        logical_time: past.logical_time,
        concurrency_key: past.turn.as_ref().map(|turn| turn.key.clone()).unwrap_or_default(),
        head_start,
        ..StartRun::new(run, source)
    })
}

/// The most output bytes that a child run reuses from an earlier one. They must fit in one log
/// entry.
const REUSED_BYTES_MAX: usize = 2 * COLLECTED_BYTES_MAX;

/// The tasks that a child run can reuse from an earlier one, after that run or only its parent task
/// failed. Reuses nothing if the outputs are too large.
fn reusable_in_child(earlier: &Retired) -> HeadStart {
    let all = || {
        let past = EarlierRun { earlier, graph: Graph::new(&earlier.definition.tasks) };
        HeadStart {
            ended: dag(&earlier.definition).map(|at| past.carried(at)).collect(),
            first: None,
        }
    };
    let found = head_start(earlier, Scope::Failed).unwrap_or_else(all);
    let outputs = found.ended.iter().filter_map(|done| done.outputs.as_ref());
    let bytes: usize = outputs.map(|outputs| outputs.as_str().len()).sum();
    if bytes <= REUSED_BYTES_MAX { found } else { HeadStart::default() }
}

fn head_start(earlier: &Retired, scope: Scope) -> Option<HeadStart> {
    let past = EarlierRun { earlier, graph: Graph::new(&earlier.definition.tasks) };
    let chosen = past.chosen(scope);
    let is_chosen = |at: u32| chosen.get(at as usize) == Some(&true);
    // Hooks always run again, and a failed hook alone justifies a rerun.
    let is_any = chosen.contains(&true) || (scope == Scope::Failed && past.has_failed_hook());
    let first = match scope {
        Scope::From(first) | Scope::Only(first) => Some(first),
        // Keep the earlier run's starting task, unless its upstream tasks run this time.
        Scope::Failed | Scope::All => earlier.run.first.filter(|&first| {
            let needs = needs(&earlier.definition, first);
            is_chosen(first) && !needs.iter().any(|&need| is_chosen(need))
        }),
    };
    let others = dag(&earlier.definition).filter(|&at| !is_chosen(at)).map(|at| past.carried(at));
    let begun = dag(&earlier.definition).filter(|&at| scope == Scope::Failed && is_chosen(at));
    // A task whose upstream tasks run again may get different items, so it cannot resume.
    let same = |at: &u32| !needs(&earlier.definition, *at).iter().any(|&need| is_chosen(need));
    let ended = others.chain(begun.filter(same).filter_map(|at| past.begun(at))).collect();
    is_any.then_some(HeadStart { ended, first })
}

/// An earlier child run whose results a task may reuse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Begun {
    /// Its id.
    pub run: RunId,
    /// The definition that the sub-workflow would execute now. `None` for a `for_each` run.
    executes: Option<DefinitionId>,
}

/// The earlier child run that completed some of a task's items or sub-workflow tasks.
#[must_use]
pub fn begun_by(state: &State, start: &StartChild) -> Option<Begun> {
    let run = state.task(start.task).ok()?.origin?.run;
    let ChildWork::Workflow { version, env, .. } = &start.work else {
        return Some(Begun { run, executes: None });
    };
    let task = state.task_definition(start.task).ok()?;
    let Action::Workflow(call) = &task.action else { return None };
    let pinned = state.workflows().get(&call.workflow)?.versions.get(version)?.definition;
    let effective = state.definition(pinned).called_by(task, env).ok()?;
    let executes = Some(effective.as_ref().map_or(pinned, Definition::id));
    Some(Begun { run, executes })
}

/// Marks the successful work of an earlier child run as reused, provided that its inputs are
/// unchanged.
#[must_use]
pub fn go_on(mut work: ChildWork, begun: Begun, earlier: &Retired) -> ChildWork {
    if let ChildWork::Workflow { params, head_start: reused, .. } = &mut work {
        let is_same =
            begun.executes == Some(earlier.definition.id()) && *params == earlier.run.params;
        if is_same {
            *reused = reusable_in_child(earlier);
        }
        return work;
    }
    let (ChildWork::Items(items), Some(before)) = (&work, earlier.run.items()) else { return work };
    let past = EarlierRun { earlier, graph: Graph::new(&earlier.definition.tasks) };
    let same =
        (0..).zip(items.iter().zip(before.values.iter())).filter(|(_, (new, old))| new == old);
    let done = same.filter_map(|(at, _)| {
        let done = past.carried(at);
        if done.end == TaskEnd::Succeeded { Some(done) } else { past.begun(at) }
    });
    let mut bytes = 0;
    // Results beyond the collected output limit need not pass through the log.
    let ended = done.take_while(|done| {
        bytes += done.outputs.as_ref().map_or(0, |outputs| outputs.as_str().len());
        bytes <= COLLECTED_BYTES_MAX
    });
    let ended: Vec<Carried> = ended.collect();
    let ChildWork::Items(items) = work else { return work };
    ChildWork::Rest { items, ended }
}

/// The tasks to exclude from a run that starts at `from` or stops at `until`. Returns `None` if no
/// task remains, because `until` is not downstream of `from`.
#[must_use]
pub fn part(definition: &Definition, from: Option<u32>, until: Option<u32>) -> Option<HeadStart> {
    let graph = Graph::new(&definition.tasks);
    let after = from.map(|from| reachable(definition, from, |at| graph.successors(at as usize)));
    let before = until.map(|until| reachable(definition, until, |at| needs(definition, at)));
    let is_in =
        |marks: &Option<Vec<bool>>, at: u32| marks.as_ref().is_none_or(|marks| marks[at as usize]);
    let (chosen, others): (Vec<u32>, Vec<u32>) =
        dag(definition).partition(|&at| is_in(&after, at) && is_in(&before, at));
    let ended = others.into_iter().map(left_out).collect();
    (!chosen.is_empty()).then_some(HeadStart { ended, first: from })
}

/// A finished run and its task graph.
struct EarlierRun<'a> {
    earlier: &'a Retired,
    graph: Graph,
}

impl EarlierRun<'_> {
    /// For each task, whether it runs again.
    fn chosen(&self, scope: Scope) -> Vec<bool> {
        let definition = &*self.earlier.definition;
        let mut chosen = vec![false; definition.tasks.len()];
        let (mut open, before): (Vec<u32>, Vec<bool>) = match scope {
            Scope::Failed => (dag(definition).filter(|&at| self.needs_rerun(at)).collect(), vec![]),
            Scope::All => (dag(definition).collect(), vec![]),
            Scope::From(first) => {
                (vec![first], reachable(definition, first, |at| needs(definition, at)))
            }
            Scope::Only(first) => {
                chosen.get_mut(first as usize).into_iter().for_each(|mark| *mark = true);
                return chosen;
            }
        };
        // Tasks that were deliberately excluded stay excluded, unless the scope names a starting
        // task.
        let stays_excluded = |at: u32| !matches!(scope, Scope::From(_)) && self.is_left_out(at);
        while let Some(at) = open.pop() {
            let mark = chosen.get_mut(at as usize).filter(|mark| !**mark && !stays_excluded(at));
            let Some(mark) = mark else { continue };
            *mark = true;
            open.extend(self.graph.successors(at as usize));
            let is_before = |need: u32| before.get(need as usize) == Some(&true);
            let missing = |&need: &u32| self.needs_rerun(need) && !is_before(need);
            open.extend(needs(definition, at).iter().copied().filter(missing));
        }
        chosen
    }

    fn end(&self, at: u32) -> Option<TaskEnd> {
        self.earlier.run.tasks.get(at as usize)?.end()
    }

    /// Whether the task did not finish, was cancelled, or failed without a handler.
    fn needs_rerun(&self, at: u32) -> bool {
        self.end(at).is_none_or(|end| {
            let Retired { definition, run, .. } = self.earlier;
            let is_handled = || rule::is_handled(definition, &self.graph, run, at, end);
            end == TaskEnd::Cancelled || (end.is_failure() && !is_handled())
        })
    }

    /// Whether the run excluded the task, as opposed to the workflow disabling it.
    fn is_left_out(&self, at: u32) -> bool {
        let spec = self.earlier.definition.tasks.get(at as usize);
        self.end(at) == Some(TaskEnd::Disabled) && spec.is_some_and(|spec| !spec.disabled)
    }

    fn has_failed_hook(&self) -> bool {
        let Retired { run, definition, .. } = self.earlier;
        let mut tasks = run.tasks.iter().zip(&definition.tasks);
        tasks.any(|(task, spec)| spec.hook.is_some() && task.end().is_some_and(TaskEnd::is_failure))
    }

    /// The record for a task that runs again but can resume from its earlier child run.
    fn begun(&self, at: u32) -> Option<Carried> {
        self.earlier.definition.tasks.get(at as usize).filter(|spec| spec.goes_on())?;
        let task = self.earlier.run.tasks.get(at as usize)?;
        let child = task.children.last().map(|child| child.run);
        let run = child.or_else(|| task.origin.map(|origin| origin.run))?;
        let origin = Some(Origin { run, started_at: None, exit_code: None });
        Some(Carried { task: at, end: TaskEnd::Cancelled, branch: None, outputs: None, origin })
    }

    fn carried(&self, at: u32) -> Carried {
        let Retired { id, run, .. } = self.earlier;
        let task = run.tasks.get(at as usize).filter(|_| !self.needs_rerun(at));
        let Some((task, end)) = task.and_then(|task| Some((task, task.end()?))) else {
            return left_out(at);
        };
        let (started_at, exit_code) = last_attempt(task);
        let here = Origin { run: *id, started_at, exit_code };
        let origin = (end != TaskEnd::Disabled).then(|| task.origin.unwrap_or(here));
        let (branch, outputs) = (task.branch, task.outputs.clone());
        Carried { task: at, end, branch, outputs, origin }
    }
}

fn left_out(at: u32) -> Carried {
    Carried { task: at, end: TaskEnd::Disabled, branch: None, outputs: None, origin: None }
}

/// The positions of all tasks except hooks.
fn dag(definition: &Definition) -> impl Iterator<Item = u32> + '_ {
    (0..).zip(&definition.tasks).filter(|(_, spec)| spec.hook.is_none()).map(|(at, _)| at)
}

fn needs(definition: &Definition, at: u32) -> &[u32] {
    definition.tasks.get(at as usize).map_or(&[], |spec| &spec.needs)
}

/// Marks a task and every task reachable from it.
fn reachable<'a>(definition: &Definition, from: u32, next: impl Fn(u32) -> &'a [u32]) -> Vec<bool> {
    let mut marks = vec![false; definition.tasks.len()];
    let mut open = vec![from];
    while let Some(at) = open.pop() {
        if let Some(mark) = marks.get_mut(at as usize).filter(|mark| !**mark) {
            *mark = true;
            open.extend(next(at));
        }
    }
    marks
}
