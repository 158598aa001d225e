//! Reduces a run to its [`RunRecord`].

use std::cell::LazyCell;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use crate::format::Since;
use crate::state::trigger_rule;
use crate::types::date_record::{DateInput, Outline, Part, RunRecord, TaskOutline, TaskRecord};
use crate::types::id::RunId;
use crate::types::run::{Run, RunEnd, RunStatus, Trigger};
use crate::types::task::{Task, TaskEnd};
use crate::types::workflow::{
    Action, Definition, ExpectedResult, Graph, Node, TaskDefinition, Term,
};

impl RunRecord {
    /// Reduces a run. Returns `None` for an unsaved run and for the items of a `for_each` task,
    /// which belong to no date.
    #[must_use]
    pub fn of(id: RunId, run: &Run, definition: &Definition) -> Option<Self> {
        if !run.standing().has_date() {
            return None;
        }
        let ended = if let RunStatus::Ended { end, mark, .. } = run.status {
            Some((end, mark))
        } else {
            None
        };
        Some(Self {
            run: id,
            version: run.version,
            logical_time: run.logical_time,
            since: run.data_since(),
            created: run.created,
            ended,
            is_expired: false,
            outline: Arc::new(outline(definition)),
            is_ignored: false,
            schedule: (definition.schedule_with(&run.params).cloned())
                .or_else(|| run.schedule().map(|schedule| schedule.name)),
            rerun_of: if let Trigger::Retry { of, .. } = run.trigger { Some(of) } else { None },
            params_hash: xxh3_64(run.params.as_str().as_bytes()),
            vars_hash: run.vars_hash(),
            is_imported: run.is_imported(),
            is_triggered: matches!(run.trigger, Trigger::Event { .. }),
            was_withdrawn: run.was_withdrawn(definition),
            triggers: triggers_read(run, definition),
            tasks: tasks(id, run, definition),
            is_foreign_call: run.is_foreign_call,
            sibling_call: Since(
                run.parent.as_ref().filter(|it| *it.has_siblings).map(|it| it.task),
            ),
            is_requested: Since(is_requested(run)),
            is_idle: ended.is_none() && run.is_untouched(definition),
        })
    }
}

/// Only a run from format 4 has a claim, so an older record keeps its format.
fn is_requested(run: &Run) -> bool {
    let is_automatic = matches!(
        run.trigger,
        Trigger::Schedule { .. } | Trigger::Event { .. } | Trigger::Task { .. }
    );
    !is_automatic && run.turn.as_ref().is_some_and(|turn| turn.date_claim.is_some())
}

fn tasks(id: RunId, run: &Run, definition: &Definition) -> Vec<TaskRecord> {
    let graph = LazyCell::new(|| Graph::new(&definition.tasks));
    let is_failure = |at: u32, end: TaskEnd| {
        end.is_failure()
            && run.end() != Some(RunEnd::Succeeded)
            && (run.tasks[at as usize].was_cut_short()
                || !trigger_rule::is_handled(definition, &graph, run, at, end))
    };
    // A workflow that waits for its own earlier dates can begin only by leaving that wait out. Like
    // a reused result, this counts only if no run of the date executes the wait.
    let waits_for_itself = |spec: &TaskDefinition| {
        let is_own = |term: &Term| matches!(term, Term::Runs(of) if of.workflow == run.workflow);
        spec.action.wait().is_some_and(|wait| wait.terms().all(is_own))
    };
    let all = (0..).zip(run.tasks.iter().zip(&definition.tasks));
    let record = |(at, (task, spec)): (u32, (&Task, &TaskDefinition))| {
        let is_unstarted =
            task.attempts_begun.0 == 0 && task.end().is_some_and(TaskEnd::is_failure);
        let ended = task.ended.filter(|_| !is_unstarted).map(|mark| mark.index.0);
        TaskRecord {
            part: if Part::of(task, spec) == Part::LeftOut && waits_for_itself(spec) {
                Part::Reused(id)
            } else {
                Part::of(task, spec)
            },
            end: task.end(),
            is_failure: task.end().is_some_and(|end| is_failure(at, end)),
            ended_after: ended.map_or(0, |end| end.saturating_sub(run.created.index.0)),
            worked_for: ended.zip(*task.past_met).map_or(0, |(end, met)| end.saturating_sub(met.0)),
        }
    };
    all.map(record).collect()
}

fn outline(definition: &Definition) -> Outline {
    let is_task = |at: &u32| definition.tasks.get(*at as usize).is_some_and(|it| it.hook.is_none());
    let task = |spec: &TaskDefinition| TaskOutline {
        id: spec.id.clone(),
        is_hook: spec.hook.is_some(),
        needs: spec.needs.iter().copied().filter(is_task).collect(),
        inputs: wait_inputs(spec).into_iter().chain(call(spec)).chain(links(spec)).collect(),
        aliases: Vec::new(),
    };
    let tasks = definition.tasks.iter().map(task).collect();
    let separate =
        if definition.has_separate_schedules() { &definition.schedules[..] } else { &[] };
    let schedules = separate.iter().map(|spec| spec.name.clone()).collect();
    Outline { timezone: definition.timezone.clone(), schedules, tasks }
}

/// A wait for a failure reads no data, so it has no input.
pub(crate) fn wait_inputs(spec: &TaskDefinition) -> Vec<DateInput> {
    let Some(wait) = spec.wait() else { return Vec::new() };
    let is_optional = wait.condition.iter().any(|node| matches!(node, Node::Any(2..)));
    let read = wait.dependencies().filter(|found| found.wanted != ExpectedResult::Failed);
    read.map(|found| DateInput {
        workflow: found.workflow.clone(),
        task: found.task.clone(),
        window: found.window.clone(),
        is_optional,
        is_call: false,
    })
    .collect()
}

/// The task's code decides what it does about a missing date, so these inputs are optional.
fn links(spec: &TaskDefinition) -> impl Iterator<Item = DateInput> {
    spec.linked_reads().map(|(workflow, task, window)| {
        let (workflow, task) = (workflow.clone(), task.cloned());
        DateInput { workflow, task, window, is_optional: true, is_call: false }
    })
}

fn call(spec: &TaskDefinition) -> Option<DateInput> {
    let Action::Workflow(call) = &spec.action else { return None };
    let (workflow, window) = (call.workflow.clone(), "same".to_owned());
    let input = DateInput { workflow, task: None, window, is_optional: true, is_call: true };
    call.is_awaited.then_some(input)
}

/// A rerun or a repair replaces a triggered run, so it reads what any trigger would supply.
fn triggers_read(run: &Run, definition: &Definition) -> Vec<DateInput> {
    let mut inputs = Vec::new();
    for spec in &definition.triggers {
        let is_other = matches!(&run.trigger, Trigger::Schedule { .. })
            || matches!(&run.trigger, Trigger::Event { trigger, .. } if *trigger != spec.name);
        let Some((window, _)) = spec.reads() else { continue };
        for workflow in spec.source.upstreams().iter().filter(|_| !is_other) {
            let windows = [window].into_iter().chain(definition.interval_window(spec));
            inputs.extend(windows.map(|window| DateInput {
                workflow: workflow.clone(),
                task: spec.task.0.clone(),
                window: window.to_owned(),
                is_optional: true,
                is_call: false,
            }));
        }
    }
    inputs
}
