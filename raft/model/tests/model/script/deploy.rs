//! The verbs for deploys, withdrawn results and cursors.

use std::sync::Arc;

use quorate_model::command::{Deploy, KeepResults, PutWorkflow, ResetCursor};
use quorate_model::plan::withdrawal::withdrawn_after;
use quorate_model::workflow::Definition;
use quorate_model::{Content, CursorSpec, Json, Name, UnixMs, WorkflowChange};
use uuid::Uuid;

use super::propose::{Args, next, put, take};
use super::{Outcome, Script};

impl Script {
    /// Parses `deploy NAME TASKS [from=FORMER_NAME] [good=VERSION]`, with the options of `put`.
    pub(super) fn deploy(&self, args: &mut Args<'_>) -> Outcome<Deploy> {
        let (renamed_from, good) = (take::<Name>(args, "from")?, take(args, "good")?);
        let (PutWorkflow { name, definition, .. }, state) = (put(args)?, &self.replicas.state);
        let stored = state.workflows().get(renamed_from.as_ref().unwrap_or(&name));
        let withdrawal = good.and_then(|good| withdrawn_after(state, &name, good, &definition));
        let (expected, content) =
            (stored.map(|it| it.tag()).unwrap_or_default(), Content::Whole(Arc::new(definition)));
        Ok(Deploy {
            draft: Uuid::from_u128(state.applied().0.into()),
            withdrawals: withdrawal.map(|it| (name.clone(), it)).into_iter().collect(),
            workflows: vec![WorkflowChange {
                renamed_from,
                ..WorkflowChange::new(name, expected, content)
            }],
            part: Some(0),
            is_last: true,
            ..Deploy::default()
        })
    }
}

/// Parses `keep NAME DATE`.
pub(super) fn keep(args: &mut Args<'_>) -> Outcome<KeepResults> {
    let (workflow, at) = (next(args, "workflow")?, UnixMs(next(args, "date")?));
    Ok(KeepResults { workflow, dates: vec![(at, at)] })
}

/// Parses `reset_cursor NAME TASK [to=NUMBER]`.
pub(super) fn reset_cursor(args: &mut Args<'_>) -> Outcome<ResetCursor> {
    let (workflow, task) = (next(args, "workflow")?, next(args, "task")?);
    Ok(ResetCursor { workflow, task, value: Json::new(&take::<u64>(args, "to")?.into()) })
}

/// Parses `cursor=OUTPUT`, for the first task.
pub(super) fn cursor(args: &mut Args<'_>, definition: &mut Definition) -> Outcome<()> {
    if let Some(output) = take(args, "cursor")? {
        let cursor = CursorSpec { output, params: Vec::new(), is_in_target: false };
        definition.tasks[0].cursor.0 = Some(Box::new(cursor));
    }
    Ok(())
}
