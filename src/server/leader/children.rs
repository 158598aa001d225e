//! What the runs of tasks are given, held against what their workflows declare.
//!
//! The plan says what a task gives; this completes it with the defaults before it stands in the
//! log, by the same rules as the edge does for whoever submits a run.

use quorate_api::spec;
use quorate_expression::{RunFacts, Zone};
use quorate_model::command::{ChildWork, FailTask, Given, StartChild};
use quorate_model::plan::{self, Begun, Variables};
use quorate_model::workflow::Action;
use quorate_model::{Command, Json, SettingKind, State, Trigger};
use quorate_raft::{Node, machine};
use serde_json::{Map, Value};
use tracing::warn;

use super::find_run;

/// A command as it is to be proposed. A run that its workflow would refuse fails its task.
pub(super) fn complete(state: &State, command: Command) -> Command {
    let Command::StartChild(mut start) = command else { return command };
    let completed = match &start.work {
        ChildWork::Workflow { version, params, .. } => given(state, &start, *version, params),
        ChildWork::Items(_) | ChildWork::Rest { .. } => None,
    };
    match completed {
        Some(Ok(given)) => {
            if let ChildWork::Workflow { params, concurrency_key, .. } = &mut start.work {
                *params = given.params;
                *concurrency_key = given.concurrency_key;
            }
        }
        Some(Err(wrong)) => {
            let reason = format!("workflow.params: {wrong}");
            return Command::FailTask(FailTask { task: start.task, reason });
        }
        None => {}
    }
    Command::StartChild(start)
}

/// Leaves out what an earlier run has done. If nobody remembers that, all is done.
pub(super) async fn go_on(node: &Node, planned: Vec<Command>) -> Vec<Command> {
    if !planned.iter().any(|command| matches!(command, Command::StartChild(_))) {
        return planned;
    }
    let begun_by = |state: &State, command: &Command| {
        let Command::StartChild(start) = command else { return None };
        plan::begun_by(state, start)
    };
    let earlier: Vec<Option<Begun>> =
        node.with_state(|state| planned.iter().map(|command| begun_by(state, command)).collect());
    if earlier.iter().all(Option::is_none) {
        return planned;
    }
    let node = node.clone();
    let go_on = move |(command, begun): (Command, Option<Begun>)| {
        let (Command::StartChild(mut start), Some(begun)) = (command.clone(), begun) else {
            return command;
        };
        match find_run(&node, begun.run) {
            Ok(Some(earlier)) => start.work = plan::go_on(start.work, begun, &earlier),
            Ok(None) => {}
            Err(error) => {
                warn!(%error, "could not read the previous sub-workflow run; rerunning all its tasks")
            }
        }
        Command::StartChild(start)
    };
    let done = machine::blocking(move || planned.into_iter().zip(earlier).map(go_on).collect());
    done.await.unwrap_or_default()
}

/// What a run is given in the end, or what is wrong with it; `None` if there is no such workflow,
/// which is for apply to say.
fn given(
    state: &State,
    start: &StartChild,
    version: u32,
    params: &Json,
) -> Option<Result<Given, String>> {
    let Action::Workflow(call) = &state.task_definition(start.task).ok()?.action else {
        return None;
    };
    let pinned = state.workflows().get(&call.workflow)?.versions.get(&version)?;
    let definition = state.definition(pinned.definition);
    let mut given: Map<String, Value> = serde_json::from_str(params.as_str()).unwrap_or_default();
    for (name, value) in &mut given {
        // What other tasks put out is text, whatever it stands for.
        let read = value.as_str().map(|text| spec::coerce(definition, name, text));
        if let Some(Ok(read)) = read {
            *value = read;
        }
    }
    let around = state.runs().get(&start.task.run)?;
    let trigger = Trigger::Task { since: around.data_since() };
    let facts = RunFacts {
        id: start.run.to_string(),
        trigger: trigger.to_string(),
        logical_time_ms: around.logical_time.0,
        data_since_ms: around.data_since().0,
        zone: definition.timezone.as_deref().and_then(Zone::named).unwrap_or_default(),
    };
    let of_all = state.settings(SettingKind::Variable);
    // As its tasks will see them.
    let given_around = call.is_awaited.then(|| plan::vars_given(state, around));
    let vars = Variables::new(of_all, definition, &given_around.unwrap_or_default());
    Some(spec::given_to_run(&call.workflow, definition, &given, &facts, vars).map_err(|found| {
        let wrong: Vec<String> = found.into_iter().map(|found| found.message).collect();
        wrong.join("; ")
    }))
}
