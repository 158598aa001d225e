//! Adds the facts about its workflow and run to the SQL in a start order.

use quorate_model::workflow::{KindFacts, WorkKind};
use quorate_model::{COLLECTED_BYTES_MAX, Json, State, TaskId};
use quorate_runtime::protocol::messages::StartTask;
use quorate_runtime::protocol::sql::{ARTIFACTS_VARIABLE, FACTS, Facts};
use serde_json::{Value, json};

/// Returns the facts about a task of a live run.
pub(super) fn facts(state: &State, task: TaskId) -> Option<Facts> {
    let owner = state.runs().get(&state.task_project(task).ok()?.owner.run)?;
    let items = state.runs().get(&task.run)?.items();
    let spec = state.task_definition(task).ok()?;
    Some(Facts {
        is_poll: spec.poll.is_some(),
        refuses_scratch: *state.definition(owner.definition).has_safe_defaults,
        keeps_types: *state.definition(owner.definition).keeps_types,
        has_strict_names: !state.definition(owner.definition).is_from_older_edition(),
        // The list adds a comma for each item, and its brackets.
        share_bytes: items
            .map(|it| (COLLECTED_BYTES_MAX / it.values.len().max(1)).saturating_sub(2)),
    })
}

/// Adds the facts to each query of a task.
pub(super) fn add(task: &mut StartTask, facts: Facts) {
    let is_tracked = KindFacts::of(task.kind.as_str()).has_session;
    if !is_tracked && !WorkKind::Look.is(task.kind.as_str()) {
        return;
    }
    if !task.artifacts.is_empty() {
        task.env.insert(ARTIFACTS_VARIABLE.to_owned(), json!(task.artifacts).to_string());
    }
    let mut params = task.params.value();
    let queries: Vec<&mut Value> = if is_tracked {
        vec![&mut params]
    } else {
        let checks = params.get_mut("looks").and_then(Value::as_array_mut).into_iter().flatten();
        checks
            .filter(|it| it["kind"].as_str().is_some_and(|kind| KindFacts::of(kind).has_session))
            .filter_map(|it| it.get_mut("params"))
            .collect()
    };
    for query in queries.into_iter().filter_map(Value::as_object_mut) {
        query.insert(FACTS.to_owned(), json!(facts));
    }
    task.params = Json::new(&params);
}
