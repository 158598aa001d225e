//! Resolves the parameters of sub-workflow runs against their workflow's declarations.
//!
//! The plan contains the parameters that the parent task passes. This module validates them and
//! adds defaults before they enter the log, by the same rules as the API uses for a submitted run.

use quorate_api::spec;
use quorate_model::command::{
    ChildWork, FailTask, ResolvedParams, StartChild, StartRun, WorkflowSource,
};
use quorate_model::plan::{self, Resumption};
use quorate_model::workflow::Action;
use quorate_model::{Command, Json, SettingKind, State, Trigger};
use quorate_raft::{Node, platform};
use serde_json::{Map, Value};
use tracing::warn;

use crate::dates::NodeDates;
use crate::safeguard::check_foreign_call;

/// Completes a command for proposal. Invalid sub-workflow parameters fail the parent task instead.
pub(super) fn complete(state: &State, command: Command) -> Command {
    let Command::StartChild(mut start) = command else { return command };
    let completed = match &start.work {
        ChildWork::Workflow { version, params, .. } => {
            resolve_params(state, &start, *version, params)
        }
        ChildWork::Items(_) | ChildWork::Rest { .. } => None,
    };
    match completed {
        Some(Ok(given)) => {
            if let ChildWork::Workflow { params, concurrency_key, .. } = &mut start.work {
                *params = given.params;
                *concurrency_key = given.concurrency_key;
            }
        }
        Some(Err(reason)) => {
            return Command::FailTask(FailTask { task: start.task, reason });
        }
        None => {}
    }
    Command::StartChild(start)
}

/// Skips the work that an earlier run completed. If that run is no longer stored, all work reruns.
pub(super) async fn reuse_finished_tasks(node: &Node, planned: Vec<Command>) -> Vec<Command> {
    if !planned.iter().any(|command| matches!(command, Command::StartChild(_))) {
        return planned;
    }
    let begun_by = |state: &State, command: &Command| {
        let Command::StartChild(start) = command else { return None };
        Resumption::find(state, start)
    };
    let earlier: Vec<Option<Resumption>> =
        node.with_state(|state| planned.iter().map(|command| begun_by(state, command)).collect());
    if earlier.iter().all(Option::is_none) {
        return planned;
    }
    let node = node.clone();
    let skip_completed = move |(mut command, begun): (Command, Option<Resumption>)| {
        let (Command::StartChild(start), Some(begun)) = (&mut command, begun) else {
            return Some(command);
        };
        match node.history().decide(|| begun.apply(&mut start.work, &NodeDates(&node)))? {
            Ok(None) => {}
            Ok(Some(reason)) => {
                let reason = reason.to_owned();
                return Some(Command::FailTask(FailTask { task: start.task, reason }));
            }
            // Its finished tasks run again only after an operator has accepted the loss.
            Err(_) if node.history().is_missing_runs() == Ok(true) => return None,
            Err(error) => {
                warn!(
                    %error,
                    "could not read the previous sub-workflow run; rerunning all its tasks"
                )
            }
        }
        Some(command)
    };
    let done = platform::blocking(move || {
        planned.into_iter().zip(earlier).filter_map(skip_completed).collect()
    });
    done.await.unwrap_or_default()
}

/// Returns a run's resolved parameters or the validation error. Returns `None` if the workflow
/// does not exist, which apply reports.
fn resolve_params(
    state: &State,
    start: &StartChild,
    version: u32,
    params: &Json,
) -> Option<Result<ResolvedParams, String>> {
    let Action::Workflow(call) = &state.task_definition(start.task).ok()?.action else {
        return None;
    };
    let definition = &state.version_definition(&call.workflow, version)?;
    let mut given: Map<String, Value> = serde_json::from_str(params.as_str()).unwrap_or_default();
    spec::coerce_passed(definition, &mut given);
    let parent = state.runs().get(&start.task.run)?;
    let is_foreign = !parent.workflow.is_in(&definition.namespace);
    // Use the variables that the child's tasks will see.
    let vars = (call.is_awaited && !is_foreign).then(|| plan::run_overrides(state, parent));
    let run = StartRun {
        trigger: Trigger::Task { since: parent.data_since() },
        logical_time: parent.logical_time,
        vars: vars.unwrap_or_default(),
        ..StartRun::new(start.run, WorkflowSource::Stored { name: call.workflow.clone(), version })
    };
    let in_zone = definition.started_by(state.definition(parent.definition));
    let stored = state.settings(SettingKind::Variable);
    let run = spec::resolve_start(stored, run, in_zone.as_ref().unwrap_or(definition), &given);
    let run = run.map_err(|found| format!("workflow.params: {}", spec::one_line(found)));
    Some(run.and_then(|run| {
        if is_foreign {
            check_foreign_call(state, &run, definition, &given)?;
        }
        Ok(ResolvedParams { params: run.params, concurrency_key: run.concurrency_key })
    }))
}
