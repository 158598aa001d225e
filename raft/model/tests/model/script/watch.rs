//! The verbs for what the leader observes: overdue dates, conditions, stores and the calls of flows.

use quorate_model::command::{
    CallChange, DeferTask, RecordCalls, RecordCondition, RecordLineage, RecordOverdue, StartStep,
};
use quorate_model::{CallSpec, Condition, DurationMs, Name, Overdue, Reason, State, UnixMs};

use super::propose::{Args, next, required, take};
use super::{Outcome, Script};

/// `overdue WORKFLOW [DATE]`
pub(super) fn overdue(state: &State, args: &mut Args<'_>) -> Outcome<RecordOverdue> {
    let workflow: Name = next(args, "workflow")?;
    let overdue = args.next_pos().map(str::parse).transpose()?.map(|at| Overdue {
        dates: vec![UnixMs(at)],
        count: 1,
        source: workflow.clone(),
        cause: Reason::text("no run".to_owned()),
        newest: Default::default(),
    });
    Ok(RecordOverdue {
        workflow,
        as_of: take(args, "as_of")?.unwrap_or_else(|| state.applied()),
        overdue,
        new_stop: Default::default(),
    })
}

/// `lineage [POSITION]`
pub(super) fn lineage(args: &mut Args<'_>) -> Outcome<RecordLineage> {
    let position = args.next_pos().map(str::parse).transpose()?;
    Ok(RecordLineage { position: position.map(quorate_model::LogIndex) })
}

/// `condition NODE [DETAIL]`, for the node's certificate.
pub(super) fn condition(args: &mut Args<'_>) -> Outcome<RecordCondition> {
    let condition = Condition::Certificate(next(args, "node")?);
    Ok(RecordCondition { condition, detail: args.next_pos().map(str::to_owned) })
}

impl Script {
    /// `defer TASK MILLISECONDS`
    pub(super) fn defer(&self, args: &mut Args<'_>) -> Outcome<DeferTask> {
        let task = self.names.task(required(args, "task")?)?;
        Ok(DeferTask { task, after: DurationMs(next(args, "delay")?), reason: "Vault".to_owned() })
    }

    /// `flowstep TASK POSITION RUN WORKFLOW`, from the worker of the latest attempt.
    pub(super) fn start_step(&self, args: &mut Args<'_>) -> Outcome<StartStep> {
        let task = self.names.task(required(args, "task")?)?;
        let attempt = self.replicas.state.task(task)?.attempts_begun;
        let dispatch = *self.started.get(&(task, attempt)).ok_or("no such attempt")?;
        let (position, run) = (next(args, "position")?, super::names::run(required(args, "run")?)?);
        let definition = Ok(crate::notation::workflow(required(args, "workflow")?)?);
        Ok(StartStep { dispatch, position, run, definition, head_start: Default::default() })
    }

    /// `call TASK POSITION`, from the worker of the latest or the given attempt.
    pub(super) fn record_call(&self, args: &mut Args<'_>) -> Outcome<RecordCalls> {
        let task = self.names.task(required(args, "task")?)?;
        let attempt =
            take(args, "attempt")?.unwrap_or(self.replicas.state.task(task)?.attempts_begun);
        let dispatch = *self.started.get(&(task, attempt)).ok_or("no such attempt")?;
        let position: u32 = next(args, "position")?;
        let spec = CallSpec {
            key: position.to_string(),
            function: "load".to_owned(),
            arguments: String::new(),
            replay: None,
            on_lost: None,
            is_optional: false,
            index: quorate_model::format::Since(None),
        };
        Ok(RecordCalls { dispatch, changes: vec![CallChange::Begin(position, spec)] })
    }
}
