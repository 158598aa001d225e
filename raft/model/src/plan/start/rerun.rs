//! Plans reruns and partial runs: which tasks run, and which results are reused.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::apply::command::{StartRun, WorkflowSource};
use crate::format::Since;
use crate::plan::expression::last_attempt;
use crate::state::trigger_rule;
use crate::types::id::{Json, RunId};
use crate::types::received::Received;
use crate::types::reuse::{Origin, ReusedTask, ReusedTasks};
use crate::types::run::{ArchivedRun, RunEnd, Trigger};
use crate::types::task::{TaskEnd, TaskStatus};
use crate::types::workflow::{Definition, Graph};

/// The part of a finished run to rerun. Tasks are identified by position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RerunScope {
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
///
/// The `changed` tasks would get other values than before. They run again with their downstream
/// tasks, unless the scope names tasks that do not need them. A task that was unfinished does not
/// resume.
#[must_use]
pub fn rerun(
    run: RunId,
    earlier: &ArchivedRun,
    scope: RerunScope,
    changed: &[u32],
) -> Option<StartRun> {
    start_with(run, earlier, reused_tasks(earlier, scope, changed)?)
}

/// Plans a rerun of the failures in which the tasks of `marked` count as succeeded, with the given
/// outputs. They do not run, and everything downstream of them does. Returns `None` if `earlier` is
/// a `for_each` run, or lacks a marked task.
///
/// `changed` works as in [`rerun`].
#[must_use]
pub fn rerun_marked(
    run: RunId,
    earlier: &ArchivedRun,
    marked: &BTreeMap<u32, Option<Json>>,
    changed: &[u32],
) -> Option<StartRun> {
    let mut assumed = earlier.clone();
    for (&at, outputs) in marked {
        let task = Arc::make_mut(&mut assumed.run).tasks.get_mut(at as usize)?;
        task.status = TaskStatus::Ended(TaskEnd::Succeeded);
        task.outputs.clone_from(outputs);
        task.item_ends.0 = Box::default();
    }
    let past = EarlierRun { earlier: &assumed, graph: Graph::new(&earlier.definition.tasks) };
    let failed = dag(&earlier.definition).filter(|&at| past.needs_rerun(at));
    let after = marked.keys().flat_map(|&at| past.graph.successors(at as usize)).copied();
    let mut chosen =
        past.downstream(failed.chain(after).chain(changed.iter().copied()).collect(), &[], true);
    marked.keys().for_each(|&at| chosen[at as usize] = false);
    let mut head_start = past.head_start(&chosen, RerunScope::Failed);
    // Items that ran before may depend on the outputs of a marked task.
    let follows_mark =
        |at: u32| needs(&earlier.definition, at).iter().any(|n| marked.contains_key(n));
    head_start.ended.retain(|task| {
        task.end != TaskEnd::Cancelled || !(follows_mark(task.task) || changed.contains(&task.task))
    });
    start_with(run, earlier, head_start)
}

fn start_with(run: RunId, earlier: &ArchivedRun, head_start: ReusedTasks) -> Option<StartRun> {
    if earlier.run.items().is_some() {
        return None;
    }
    let ArchivedRun { id, run: past, definition } = earlier;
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
        earlier_serial: past.serial,
        line: crate::format::Since(past.line()),
        is_foreign_call: past.is_foreign_call,
        explicit_defaults: past.explicit_defaults.clone(),
        ..StartRun::new(run, source)
    })
}

/// The tasks that a child run can reuse from an earlier one, after that run or only its parent task
/// failed.
pub(super) fn reusable_in_child(earlier: &ArchivedRun) -> ReusedTasks {
    let all = || {
        let past = EarlierRun { earlier, graph: Graph::new(&earlier.definition.tasks) };
        ReusedTasks {
            ended: dag(&earlier.definition).map(|at| past.reused(at)).collect(),
            first: None,
        }
    };
    reused_tasks(earlier, RerunScope::Failed, &[]).unwrap_or_else(all)
}

fn reused_tasks(earlier: &ArchivedRun, scope: RerunScope, changed: &[u32]) -> Option<ReusedTasks> {
    let past = EarlierRun { earlier, graph: Graph::new(&earlier.definition.tasks) };
    let chosen = past.chosen(scope, &[]);
    // Hooks always run again, and a failed hook alone justifies a rerun.
    let is_any = chosen.contains(&true)
        || (scope == RerunScope::Failed && (past.has_failed_hook() || past.has_late_result()));
    if !is_any {
        return None;
    }
    let chosen = match scope {
        _ if changed.is_empty() => chosen,
        RerunScope::Failed => past.chosen(scope, changed),
        RerunScope::From(_) => {
            let selected = (0..).zip(&chosen).filter(|(_, it)| **it).map(|(at, _)| at).collect();
            let definition = &earlier.definition;
            let needed = reachable(definition, selected, |at| needs(definition, at));
            let needed =
                changed.iter().copied().filter(|&at| needed.get(at as usize) == Some(&true));
            past.chosen(scope, &needed.collect::<Vec<_>>())
        }
        RerunScope::All | RerunScope::Only(_) => chosen,
    };
    let mut kept = past.head_start(&chosen, scope);
    kept.ended.retain(|task| task.end != TaskEnd::Cancelled || !changed.contains(&task.task));
    Some(kept)
}

/// The tasks to exclude from a run that starts at `from` or stops at `until`. Returns `None` if no
/// task remains, because `until` is not downstream of `from`.
#[must_use]
pub fn select_tasks(
    definition: &Definition,
    from: Option<u32>,
    until: Option<u32>,
) -> Option<ReusedTasks> {
    let graph = Graph::new(&definition.tasks);
    let after =
        from.map(|from| reachable(definition, vec![from], |at| graph.successors(at as usize)));
    let before = until.map(|until| reachable(definition, vec![until], |at| needs(definition, at)));
    let is_in =
        |marks: &Option<Vec<bool>>, at: u32| marks.as_ref().is_none_or(|marks| marks[at as usize]);
    let (chosen, others): (Vec<u32>, Vec<u32>) =
        dag(definition).partition(|&at| is_in(&after, at) && is_in(&before, at));
    let ended = others.into_iter().map(excluded).collect();
    (!chosen.is_empty()).then_some(ReusedTasks { ended, first: from })
}

/// A finished run and its task graph.
struct EarlierRun<'a> {
    earlier: &'a ArchivedRun,
    graph: Graph,
}

impl EarlierRun<'_> {
    /// The results that a rerun of the `chosen` tasks keeps.
    fn head_start(&self, chosen: &[bool], scope: RerunScope) -> ReusedTasks {
        let ArchivedRun { run, definition, .. } = self.earlier;
        let is_chosen = |at: u32| chosen.get(at as usize) == Some(&true);
        let has_same_inputs = |at: u32| !needs(definition, at).iter().any(|&need| is_chosen(need));
        let first = match scope {
            // The task must wait if its setup task runs again.
            RerunScope::From(first) | RerunScope::Only(first) => {
                has_same_inputs(first).then_some(first)
            }
            // Keep the earlier run's starting task, unless its upstream tasks run this time.
            RerunScope::Failed | RerunScope::All => {
                run.first.filter(|&first| is_chosen(first) && has_same_inputs(first))
            }
        };
        let others = dag(definition).filter(|&at| !is_chosen(at)).map(|at| self.reused(at));
        let begun = dag(definition).filter(|&at| scope == RerunScope::Failed && is_chosen(at));
        // A task whose upstream tasks run again may get different items, so it cannot resume.
        let resumed =
            begun.filter(|&at| has_same_inputs(at)).filter_map(|at| resumable(self.earlier, at));
        ReusedTasks { ended: others.chain(resumed).collect(), first }
    }

    /// For each task, whether it runs again. The tasks in `also` do.
    fn chosen(&self, scope: RerunScope, also: &[u32]) -> Vec<bool> {
        let definition = &*self.earlier.definition;
        let (mut open, before): (Vec<u32>, Vec<bool>) = match scope {
            RerunScope::Failed => {
                (dag(definition).filter(|&at| self.needs_rerun(at)).collect(), vec![])
            }
            RerunScope::All => (dag(definition).collect(), vec![]),
            RerunScope::From(first) => {
                (vec![first], reachable(definition, vec![first], |at| needs(definition, at)))
            }
            RerunScope::Only(first) => {
                return (0..).zip(&definition.tasks).map(|(at, _)| at == first).collect();
            }
        };
        open.extend(also);
        // Tasks that were deliberately excluded stay excluded, unless the scope names a starting
        // task.
        self.downstream(open, &before, !matches!(scope, RerunScope::From(_)))
    }

    /// Marks the tasks in `open`, their downstream tasks, and the failed tasks that those need,
    /// except the ones marked in `before`.
    fn downstream(&self, mut open: Vec<u32>, before: &[bool], keeps_excluded: bool) -> Vec<bool> {
        let definition = &*self.earlier.definition;
        let mut chosen = vec![false; definition.tasks.len()];
        let stays_excluded = |at: u32| keeps_excluded && self.is_excluded(at);
        while let Some(at) = open.pop() {
            let mark = chosen.get_mut(at as usize).filter(|mark| !**mark && !stays_excluded(at));
            let Some(mark) = mark else { continue };
            *mark = true;
            open.extend(self.graph.successors(at as usize));
            open.extend(
                self.graph.successors(at as usize).iter().flat_map(|&next| self.undone_by(next)),
            );
            let is_before = |need: u32| before.get(need as usize) == Some(&true);
            let missing = |&need: &u32| self.needs_rerun(need) && !is_before(need);
            open.extend(needs(definition, at).iter().copied().filter(missing));
        }
        chosen
    }

    /// Returns the setup tasks whose work a teardown task may have removed.
    fn undone_by(&self, at: u32) -> &[u32] {
        let ArchivedRun { definition, run, .. } = self.earlier;
        let task = run.tasks.get(at as usize);
        let has_run = task.is_some_and(|task| last_attempt(task).0.is_some());
        definition
            .tasks
            .get(at as usize)
            .filter(|_| has_run)
            .map_or(&[], |it| &it.rules().teardown_of)
    }

    fn end(&self, at: u32) -> Option<TaskEnd> {
        self.earlier.run.tasks.get(at as usize)?.end()
    }

    /// Whether the task did not finish, was cancelled, or failed without a handler.
    fn needs_rerun(&self, at: u32) -> bool {
        self.end(at).is_none_or(|end| {
            let ArchivedRun { definition, run, .. } = self.earlier;
            let is_handled = || trigger_rule::is_handled(definition, &self.graph, run, at, end);
            run.tasks[at as usize].was_cut_short() || (end.is_failure() && !is_handled())
        })
    }

    /// Whether the run excluded the task, as opposed to the workflow disabling it.
    fn is_excluded(&self, at: u32) -> bool {
        let spec = self.earlier.definition.tasks.get(at as usize);
        self.end(at) == Some(TaskEnd::Disabled) && spec.is_some_and(|spec| !spec.disabled)
    }

    /// Whether the run ended before a result arrived. Its rerun may have nothing left to run.
    fn has_late_result(&self) -> bool {
        let run = &self.earlier.run;
        run.end() != Some(RunEnd::Succeeded)
            && run.tasks.iter().any(|task| task.attempts.last().is_some_and(|last| last.late))
    }

    fn has_failed_hook(&self) -> bool {
        let ArchivedRun { run, definition, .. } = self.earlier;
        let mut tasks = run.tasks.iter().zip(&definition.tasks);
        tasks.any(|(task, spec)| spec.hook.is_some() && task.end().is_some_and(TaskEnd::is_failure))
    }

    fn reused(&self, at: u32) -> ReusedTask {
        if self.needs_rerun(at) { excluded(at) } else { reused(self.earlier, at) }
    }
}

/// The record for a task that runs again but can resume from its earlier child run or its journal.
#[must_use]
pub fn resumable(earlier: &ArchivedRun, at: u32) -> Option<ReusedTask> {
    let task = earlier.run.tasks.get(at as usize)?;
    let journal = Since(task.journal.as_ref().and_then(|it| it.for_rerun()).map(Box::new));
    let spec = earlier.definition.tasks.get(at as usize);
    spec.filter(|spec| journal.is_some() || spec.can_reuse_results())?;
    let child = task.children.last().map(|child| child.run);
    let child = child.or_else(|| journal.is_some().then_some(earlier.id));
    let run = child.or_else(|| task.origin.map(|origin| origin.run))?;
    let origin = Some(Origin { run, started_at: None, exit_code: None });
    let received = Since(Received::of_all(task.all_received()));
    Some(ReusedTask { received, journal, ..ReusedTask::new(at, TaskEnd::Cancelled, origin) })
}

pub(super) fn reused(ArchivedRun { id, run, .. }: &ArchivedRun, at: u32) -> ReusedTask {
    let task = run.tasks.get(at as usize);
    let Some((task, end)) = task.and_then(|task| Some((task, task.end()?))) else {
        return excluded(at);
    };
    let (started_at, exit_code) = last_attempt(task);
    let here = Origin { run: *id, started_at, exit_code };
    let origin = (end != TaskEnd::Disabled).then(|| task.origin.unwrap_or(here));
    let (branch, outputs) = (task.branch, task.outputs.clone());
    ReusedTask {
        task: at,
        end,
        branch,
        outputs,
        origin,
        item_ends: task.item_ends.clone(),
        items_with_outputs: task.items_with_outputs,
        received: Since(Received::of_all(task.all_received())),
        keeps_results: Since(false),
        journal: Since(None),
    }
}

pub(super) fn excluded(at: u32) -> ReusedTask {
    ReusedTask::new(at, TaskEnd::Disabled, None)
}

/// The positions of all tasks except hooks.
fn dag(definition: &Definition) -> impl Iterator<Item = u32> + '_ {
    (0..).zip(&definition.tasks).filter(|(_, spec)| spec.hook.is_none()).map(|(at, _)| at)
}

fn needs(definition: &Definition, at: u32) -> &[u32] {
    definition.tasks.get(at as usize).map_or(&[], |spec| &spec.needs)
}

/// Marks some tasks and every task reachable from them.
pub(super) fn reachable<'a>(
    definition: &Definition,
    mut open: Vec<u32>,
    next: impl Fn(u32) -> &'a [u32],
) -> Vec<bool> {
    let mut marks = vec![false; definition.tasks.len()];
    while let Some(at) = open.pop() {
        if let Some(mark) = marks.get_mut(at as usize).filter(|mark| !**mark) {
            *mark = true;
            open.extend(next(at));
        }
    }
    marks
}
