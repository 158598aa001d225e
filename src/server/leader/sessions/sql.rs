//! Fits the SQL in a start order to the worker's release.

use std::collections::BTreeMap;

use quorate_api::spec::sql::{Dialect, Scanner};
use quorate_model::workflow::{KindFacts, WorkKind};
use quorate_model::{COLLECTED_BYTES_MAX, Feature, FormatVersion, Json, State, TaskId};
use quorate_runtime::protocol::messages::StartTask;
use quorate_runtime::protocol::sql::{FACTS, Facts};
use serde::Deserialize as _;
use serde_json::{Value, json};

/// Returns the facts about a task of a live run.
pub(super) fn facts(state: &State, task: TaskId) -> Option<Facts> {
    let owner = state.runs().get(&state.task_project(task).ok()?.owner.run)?;
    let items = state.runs().get(&task.run)?.items();
    Some(Facts {
        is_poll: state.task_definition(task).ok()?.poll.is_some(),
        keeps_types: *state.definition(owner.definition).keeps_types,
        has_strict_names: state.definition(owner.definition).conventions.checks_types,
        // The list adds a comma for each item, and its brackets.
        share_bytes: items
            .map(|it| (COLLECTED_BYTES_MAX / it.values.len().max(1)).saturating_sub(2)),
    })
}

/// Adds the facts for a worker that knows them. Fails if an older worker would misread a list.
pub(super) fn fit(task: &mut StartTask, facts: Facts, format: FormatVersion) -> Result<(), String> {
    let is_tracked = KindFacts::of(task.kind.as_str()).has_session;
    if !is_tracked && !WorkKind::Look.is(task.kind.as_str()) {
        return Ok(());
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
    if format.has(Feature::SqlFacts) {
        for query in queries.into_iter().filter_map(Value::as_object_mut) {
            query.insert(FACTS.to_owned(), json!(facts));
        }
        task.params = Json::new(&params);
    } else if queries.iter().any(|query| needs_expansion(query)) {
        let reason = "the worker is too old to expand a list in SQL's IN, so no statement was run; \
                      upgrade the worker to 0.3.0 or later";
        return Err(reason.to_owned());
    }
    Ok(())
}

/// Returns whether `IN` gets a list, in any dialect that can read the statements.
fn needs_expansion(query: &Value) -> bool {
    let Ok(values) = BTreeMap::<String, Value>::deserialize(&query["params"]) else { return false };
    let bound: Vec<&str> = values.keys().map(String::as_str).collect();
    [Dialect::Postgres, Dialect::MySql, Dialect::Sqlite].into_iter().any(|dialect| {
        let scanner = Scanner { dialect, bound: &bound };
        let statements = if let Some(text) = query["query"].as_str() {
            scanner.script(text).map(|read| read.statements)
        } else if let Ok(items) = Vec::<String>::deserialize(&query["query"]) {
            scanner.list(&items).map(|read| read.statements)
        } else {
            scanner.stored(&Vec::deserialize(&query["statements"]).unwrap_or_default())
        };
        let mut values = values.clone();
        statements
            .into_iter()
            .flatten()
            .any(|mut it| it.expand_lists(dialect, &mut values) != Ok(false))
    })
}
