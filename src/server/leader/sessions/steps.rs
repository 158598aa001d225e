//! Compiles the step of a flow to a workflow of one task.

use std::collections::BTreeSet;

use quorate_api::spec;
use quorate_model::command::{CallChange, RecordCalls, StartStep};
use quorate_model::plan::{connections_named_by, resumable, secrets_named_by};
use quorate_model::workflow::{Action, Definition, TaskDefinition};
use quorate_model::{CallSpec, Dispatch, Replay, ReusedTasks, RunId, SettingKind, State, Task};
use quorate_raft::{Node, platform};
use serde_json::{Value, json};
use uuid::Uuid;

/// Returns the command that starts a step, or `None` if its earlier run cannot be read now.
pub(super) async fn plan(
    node: &Node,
    record: &RecordCalls,
    position: u32,
    task: String,
) -> Option<StartStep> {
    let (node, dispatch) = (node.clone(), record.dispatch);
    let begun = record.changes.iter().find_map(|change| {
        let CallChange::Begin(at, spec) = change else { return None };
        (*at == position).then(|| spec.clone())
    });
    let planned = platform::blocking(move || {
        let parsed = parse(&task);
        let (definition, earlier, live) = node.with_state(|state| {
            let calls = state.task(dispatch.task).map(Task::calls).unwrap_or_default();
            // Each further try of a step has the same key, with a suffix.
            let stem = |spec: &CallSpec| spec.key.split('+').next().map(str::to_owned);
            let own = begun.as_ref().or_else(|| Some(&calls.get(position as usize)?.spec));
            let own = own.and_then(stem);
            let earlier = calls.iter().filter(|it| it.step.is_some() && stem(&it.spec) == own);
            let earlier = earlier.filter(|it| it.spec.replay == Some(Replay::Reuse));
            let earlier = earlier.filter_map(|it| *it.step).max();
            let definition = parsed.and_then(|step| within_flow(state, dispatch, step));
            (definition, earlier, earlier.and_then(|id| state.live_run(id)))
        });
        let stored = earlier.filter(|_| live.is_none()).map(|id| node.history().get(id));
        let earlier = live.or(stored.transpose().ok()?.flatten());
        let mut ended = Vec::from_iter(earlier.and_then(|run| resumable(&run, 0)));
        // A fix of the called workflow must not make its successful tasks run again.
        ended.iter_mut().for_each(|task| task.keeps_results.0 = true);
        let (run, head_start) = (RunId(Uuid::now_v7()), ReusedTasks { ended, first: None });
        Some(StartStep { dispatch, position, run, definition, head_start })
    });
    planned.await.ok()?
}

fn parse(task: &str) -> Result<Definition, String> {
    let task: Value = serde_json::from_str(task).map_err(|error| error.to_string())?;
    let text = json!({"tasks": [task]}).to_string();
    Ok(spec::parse(&text, Some("step")).map_err(spec::one_line)?.definition)
}

/// Gives a step the files and settings of its flow, unless it reaches further than the flow does.
fn within_flow(
    state: &State,
    dispatch: Dispatch,
    mut step: Definition,
) -> Result<Definition, String> {
    let run = state.runs().get(&dispatch.task.run).ok_or("the flow has ended")?;
    let flow = state.definition(run.definition);
    step.place_in(&flow.namespace);
    let step = Definition {
        env: flow.env.clone(),
        environment: flow.environment.clone(),
        timezone: flow.timezone.clone(),
        bundle: flow.bundle,
        folder: flow.folder.clone(),
        alerts: flow.alerts.clone(),
        ..step
    };
    let environments = state.settings(SettingKind::Environment);
    let needs = |definition: &Definition| -> BTreeSet<String> {
        let secrets = secrets_named_by(state, definition).into_iter();
        let connections = connections_named_by(definition, &environments).into_iter();
        let named = definition.tasks.iter().filter_map(|task| task.environment.as_ref());
        let computed = named.filter(|name| quorate_expression::is_template(name));
        (secrets.map(|name| format!("secrets=[{name:?}]")))
            .chain(connections.map(|name| format!("connections=[{name:?}]")))
            .chain(computed.map(|name| format!("environment={name:?}")))
            .chain(definition.has_api_access().then(|| "api_access=True".to_owned()))
            .collect()
    };
    if let Some(missing) = needs(&step).difference(&needs(flow)).next() {
        return Err(format!("a step may use only what its flow declares; add {missing} to @flow"));
    }
    let pool = |task: &TaskDefinition| task.demand.pool.as_ref().map(|it| it.name.clone());
    let held = state.task_definition(dispatch.task).ok().and_then(pool);
    if let Some(name) = held.filter(|it| step.tasks.iter().filter_map(pool).any(|own| own == *it)) {
        let advice = "set `pool` on only one of them";
        return Err(format!("the step could wait for ever: its flow holds pool {name}; {advice}"));
    }
    let is_alone = |task: &TaskDefinition| {
        task.hook.is_none() && task.past.is_none() && !matches!(task.action, Action::Switch(_))
    };
    match &step.tasks[..] {
        [task] if is_alone(task) => Ok(step),
        _ => Err("a step of a flow is one task, without `switch` or `depends_on_past`".to_owned()),
    }
}
