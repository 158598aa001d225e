//! Start the child run of a flow's step.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::apply::{child, propagate, step};
use crate::format::Since;
use crate::state::State;
use crate::types::child::{Items, NESTING_MAX, Parent};
use crate::types::concurrency::DateOptions;
use crate::types::effect::{Dispatch, Event};
use crate::types::id::RunId;
use crate::types::job::JobError;
use crate::types::journal::{CallEnd, OPEN_STEPS_MAX};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::reuse::ReusedTasks;
use crate::types::run::{Run, Trigger};
use crate::types::task::TaskEnd;
use crate::types::workflow::{Definition, is_preemptible};

/// Starts a run of one task for a call that a flow has begun. Proposed for the flow's worker.
///
/// The same entry links the run to the call, so repeating the command starts no second run. Like
/// the run of a loop's items, the run is a part of its parent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartStep {
    /// Must be the running attempt of a flow, and not be stopping.
    pub dispatch: Dispatch,
    /// The position of the call.
    pub position: u32,
    /// The run id; must be new.
    pub run: RunId,
    /// The definition with the step as its only task, or the reason why the step fails at once.
    pub definition: Result<Definition, String>,
    /// The work of the step's earlier run that is not repeated.
    pub head_start: ReusedTasks,
}

impl StartStep {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { dispatch, position, run: id, definition, head_start } = self;
        let Dispatch { task, attempt, .. } = dispatch;
        let (flow, found, spec) = state.task_in_run(task)?;
        let running = found.running_attempt().filter(|it| Dispatch::of(task, it) == dispatch);
        let stale = Rejection::StaleAttempt { task, attempt, current: found.attempts_begun };
        if running.ok_or(stale)?.stop.is_some() {
            return Err(JobError::Stopping(task).into());
        }
        let journal = found.journal.as_deref().ok_or(JobError::WrongPhase(task))?;
        let call = journal.calls.get(position as usize).ok_or(JobError::WrongPhase(task))?;
        if call.attempt != attempt || call.end.is_some() || journal.is_open_step(call) {
            return Ok(Reply::Done);
        }
        if state.runs.contains_key(&id) {
            return Err(Rejection::RunExists { run: id });
        }
        let depth = flow.parent.as_ref().map_or(0, |parent| parent.depth).saturating_add(1);
        let checked = definition.and_then(|definition| {
            if depth > NESTING_MAX {
                return Err(Rejection::NestedTooDeep { task }.to_string());
            } else if journal.steps.len() >= OPEN_STEPS_MAX {
                return Err(format!("a flow may have {OPEN_STEPS_MAX} unfinished steps"));
            }
            definition.validate().map_err(|error| error.to_string())?;
            state.check_bundle(&definition).map_err(|error| error.to_string())?;
            state.check_boundary(&definition).map_err(|error| error.to_string())?;
            let tasks = head_start.tasks(&definition, state.stamp());
            Ok((tasks.map_err(|error| error.to_string())?, definition))
        });
        let (tasks, definition) = match checked {
            Ok(checked) => checked,
            Err(reason) => {
                let end =
                    CallEnd::of_step(TaskEnd::Failed, None, Some(super::truncate_reason(reason)));
                let end = (state.now(), end);
                state.task_mut(task).journal.0.get_or_insert_default().finish(
                    position,
                    end,
                    |_| true,
                );
                output.events.push(Event::Task(task));
                return Ok(Reply::Done);
            }
        };

        let items = Items { values: Arc::default(), parallel: None, let_in: 0, passed_over: 0 };
        #[rustfmt::skip]
        let parent = Parent {
            task, name: spec.id.clone(), attempt, depth, is_awaited: true, timeout: None,
            deadline: None, items: Some(items), vars_hash: Since(flow.vars_hash()),
            is_foreign: Since(false), has_siblings: Since(false), is_step: Since(true),
        };
        let new =
            Run::new(flow.workflow.clone(), flow.version, definition.id(), tasks, state.stamp());
        let new = Run {
            // A flow holds memory while it waits, so its step goes before flows that have not begun.
            priority: flow.priority.saturating_add((!is_preemptible(flow.priority)).into()),
            trigger: Trigger::Task { since: flow.data_since() },
            logical_time: flow.logical_time,
            labels: flow.labels.clone(),
            parent: Some(Box::new(parent)),
            ..new
        };
        let pause = flow.pause.clone();
        state.hold_definition(new.definition, || definition);
        let journal = state.task_mut(task).journal.0.get_or_insert_default();
        journal.steps.0.insert(id, position);
        journal.calls[position as usize].step.0 = Some(id);
        output.events.push(Event::Task(task));
        step::lend_slot(state, output, task);
        propagate::create_run(state, output, id, new, (DateOptions::default(), None));
        if let Some(pause) = pause {
            child::pause(state, output, task.run, &pause);
        }
        Ok(Reply::Done)
    }
}
