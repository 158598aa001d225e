//! Applies the cap on unfinished runs to sub-workflow and `for_each` tasks.
//!
//! A parent cannot finish before its children. If children simply waited for room, parents that
//! fill the cap would wait forever. At the cap, each run may therefore still have one child at a
//! time. This bounds the excess by the nesting depth, and lets the parent finish unless its
//! children need to run at the same time.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::command::FailTask;
use quorate_model::workflow::Action;
use quorate_model::{Command, RunId, State, TaskId};

use crate::caps::Caps;

/// Selects the tasks that one planning pass may decide.
#[derive(Debug)]
pub(super) struct ChildCap<'a> {
    caps: &'a Caps,
    /// The room when the pass met its first child, and the children admitted since.
    room: Option<(u64, u64)>,
    /// Whether a run has an unfinished child or gets one in this pass. Used only at the cap.
    is_busy: BTreeMap<RunId, bool>,
    /// Tasks that would start a run at the cap without waiting for it.
    refused: BTreeSet<TaskId>,
}

impl<'a> ChildCap<'a> {
    pub(super) fn new(caps: &'a Caps) -> Self {
        Self { caps, room: None, is_busy: BTreeMap::new(), refused: BTreeSet::new() }
    }

    /// Whether the pass may decide `task`. Otherwise the task waits.
    pub(super) fn admits(&mut self, state: &State, task: TaskId) -> bool {
        let Ok(definition) = state.task_definition(task) else { return true };
        let is_awaited = if definition.for_each.is_some() {
            true
        } else if let Action::Workflow(call) = &definition.action {
            call.is_awaited
        } else {
            return true;
        };
        // The child has run, and only its outputs remain to be collected.
        if state.task(task).is_ok_and(|found| found.child().is_some()) {
            return true;
        }
        let (room, admitted) = self.room.get_or_insert_with(|| (self.caps.room(state), 0));
        if *room > 0 {
            *admitted += 1;
            return *admitted <= *room;
        }
        if !is_awaited {
            self.refused.insert(task);
            return true;
        }
        let is_busy = self.is_busy.entry(task.run).or_insert_with(|| has_child(state, task.run));
        !std::mem::replace(is_busy, true)
    }

    /// Fails a task instead of starting an independent run at the cap. Such a run outlives its
    /// task, so one at a time would be no bound.
    pub(super) fn refuse(&self, command: Command) -> Command {
        if let Command::StartChild(start) = &command
            && self.refused.contains(&start.task)
        {
            return Command::FailTask(FailTask {
                task: start.task,
                reason: self.caps.run_refusal(),
            });
        }
        command
    }
}

/// Whether a run waits for an unfinished child run.
fn has_child(state: &State, run: RunId) -> bool {
    let mut tasks = state.runs().get(&run).into_iter().flat_map(|run| run.tasks.iter());
    tasks.any(|task| task.child().is_some_and(|child| child.ended.is_none()))
}
