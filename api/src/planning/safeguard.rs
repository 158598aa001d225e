//! Limits what a caller's overrides can do: they must not avoid an approval or redirect a secret.
//!
//! These checks run before a command is proposed, so apply treats old and new entries alike. They
//! need no lock, because they allow an action only on facts that never change again: the
//! definition of a run, a finished run, a task that has succeeded, or a task that has started.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_model::command::{StartRun, WorkflowSource};
use quorate_model::workflow::{Action, Definition};
use quorate_model::{ArchivedRun, Json, ManualAction, Name, Task, TaskEnd, TaskId};
use quorate_spec::Diagnostic;
use quorate_spec::safeguard::{
    Analysis, Sensitive, Surroundings as _, allowed, pasted_value, tasks_read_by,
};

use super::guard::{Guard, Reader, injection_error, refuses_injection};
use super::{approver, bypass, issue};
use crate::resource::run;
use crate::server::caller::Caller;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;

/// The positions of the tasks that a rerun counts as succeeded, with their outputs.
pub(crate) type Marks = BTreeMap<u32, Option<Json>>;

/// A caller and the cluster that it acts on.
#[derive(Clone, Copy)]
pub(crate) struct Safeguard<'a> {
    pub(crate) app: &'a AppState,
    pub(crate) caller: &'a Caller,
}

impl<'a> Safeguard<'a> {
    pub(crate) fn of(context: &'a RequestContext) -> Self {
        Self { app: &context.app, caller: &context.caller }
    }

    pub(crate) fn guard(&self) -> Guard<'a> {
        Guard { cluster: Reader::Api(self.app), caller: self.caller, is_outsider: false }
    }

    /// Returns the tasks whose approval the caller may not give, and so may not reuse for other work.
    pub(crate) fn gates(&self, workflow: &Name, of: &Definition) -> Vec<u32> {
        if self.caller.is_admin_of(workflow) {
            Vec::new()
        } else {
            Analysis::new(&self.guard()).gates(of)
        }
    }

    /// Checks a new run. `earlier` is the run that it repeats, if any.
    pub(crate) fn check_start(
        &self,
        start: &StartRun,
        definition: &Definition,
        earlier: Option<&ArchivedRun>,
    ) -> Result<(), ApiError> {
        self.guard().check_start(start, definition, earlier)
    }

    /// Checks a manual action on a task.
    pub(crate) fn check_action(
        &self,
        task: TaskId,
        verdict: ManualAction,
        has_outputs: bool,
    ) -> Result<(), ApiError> {
        let found = run::find(self.app, task.run)?;
        if self.caller.is_admin_of(&found.run.workflow) {
            return Ok(());
        }
        self.check_action_in(found, task, verdict, has_outputs)
    }

    /// Checks the tasks that a rerun counts as succeeded, like the same actions in an active run.
    pub(crate) fn check_marks(
        &self,
        marks: &Marks,
        earlier: &ArchivedRun,
        start: &StartRun,
    ) -> Result<(), ApiError> {
        if marks.is_empty() || self.caller.is_admin_of(&earlier.run.workflow) {
            return Ok(());
        }
        // An approval that the rerun asks for again has not been given yet.
        let ended = start.head_start.ended.iter().filter(|task| task.end != TaskEnd::Cancelled);
        let kept: BTreeSet<u32> = ended.map(|task| task.task).collect();
        let mut assumed = earlier.clone();
        let tasks = (0..).zip(&mut Arc::make_mut(&mut assumed.run).tasks);
        tasks.filter(|(at, _)| !kept.contains(at)).for_each(|(_, task)| *task = Task::waiting());
        for (&index, outputs) in marks {
            if let Action::Approval(approval) = &earlier.definition.tasks[index as usize].action {
                approver::check_approver(approval, self.caller, &earlier.run.workflow)?;
            }
            let (task, verdict) = (TaskId { run: earlier.id, index }, ManualAction::Succeeded);
            self.check_action_in(assumed.clone(), task, verdict, outputs.is_some())?;
        }
        Ok(())
    }

    fn check_action_in(
        &self,
        mut found: ArchivedRun,
        task: TaskId,
        verdict: ManualAction,
        has_outputs: bool,
    ) -> Result<(), ApiError> {
        let guard = &self.guard();
        let analysis = Analysis::new(guard);
        bypass::check_action(guard, &analysis, &found, task.index, verdict)?;
        while verdict != ManualAction::Retry
            && let Some(parent) = found.run.parent.as_ref().filter(|parent| parent.is_awaited)
        {
            let calling = parent.task;
            found = run::find(self.app, calling.run)?;
            bypass::check_action_in_child(guard, &analysis, &found, calling.index)?;
        }
        if has_outputs { self.check_outputs(task) } else { Ok(()) }
    }

    /// Refuses outputs from the caller if they would choose where a secret goes, in the task's run
    /// or in a run that waits for it.
    pub(crate) fn check_outputs(&self, mut task: TaskId) -> Result<(), ApiError> {
        let guard = &self.guard();
        let analysis = Analysis::new(guard);
        loop {
            let ArchivedRun { run, definition, .. } = run::find(self.app, task.run)?;
            let id = definition.tasks[task.position()].id.as_str();
            let input = format!("tasks.{id}");
            let uses = analysis.destinations(&definition, guard.may_edit(&run.workflow));
            let reads = |one: &&Sensitive| one.input == input || one.input == "tasks";
            if allowed(&definition).contains(&input) {
                return Ok(());
            } else if let Some(found) = uses.iter().find(reads) {
                return Err(guard.redirects(&input, &definition, found));
            }
            let mut passed_on = definition.outputs.values().flat_map(|text| tasks_read_by(text));
            let is_passed_on = run.items().is_some()
                || passed_on.any(|other| other.is_none_or(|other| other == id));
            match run.parent.as_ref().filter(|parent| parent.is_awaited && is_passed_on) {
                Some(parent) => task = parent.task,
                None => return Ok(()),
            }
        }
    }

    /// Refuses a run whose scripts could be injected into, if the cluster is set to do so, or whose
    /// expressions cannot be converted.
    pub(crate) fn check_scripts(&self, source: &WorkflowSource) -> Result<(), ApiError> {
        super::conversion::check_start(self.app, source)?;
        let guard = &self.guard();
        let checked = match source {
            WorkflowSource::Stored { .. } if !refuses_injection(guard.cluster) => Ok(()),
            WorkflowSource::Stored { name, version } => {
                guard.stored(name, Some(*version)).map_or(Ok(()), |it| guard.check_scripts(&it))
            }
            WorkflowSource::Inline { definition, .. }
            | WorkflowSource::Executed { definition, .. }
            | WorkflowSource::Unsaved { definition, .. } => guard.check_scripts(definition),
        };
        checked.map_err(|found| issue::refused(vec![*found]))
    }
}

/// Returns the error for a workflow that pastes a value into a script, if the cluster refuses that.
pub(crate) fn script_error(app: &AppState, definition: &Definition) -> Option<Diagnostic> {
    let found = refuses_injection(Reader::Api(app)).then(|| pasted_value(definition)).flatten();
    found.map(|found| injection_error(&found))
}
