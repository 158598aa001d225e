//! Extracts the numbers from the results of a run, and caches those of finished runs.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_model::{ArchivedRun, Name, RunId, Task};
use serde_json::{Number, Value};

/// Maximum numbers taken from the outputs of a task.
const TASK_NUMBERS_MAX: usize = 50;

/// The cache starts afresh when it holds this many runs and numbers.
const CACHED_MAX: usize = 50_000;

/// The numbers of each task that has any. The row count has no output name.
pub(crate) type RunNumbers = BTreeMap<Name, Vec<(Option<String>, Number)>>;

/// Saves a plot from decoding a year of runs at each view.
#[derive(Debug, Default)]
pub(crate) struct NumberCache(Mutex<Cached>);

#[derive(Debug, Default)]
struct Cached {
    runs: HashMap<RunId, Arc<RunNumbers>>,
    count: usize,
}

impl NumberCache {
    pub(crate) fn get(&self, run: RunId) -> Option<Arc<RunNumbers>> {
        self.lock().runs.get(&run).cloned()
    }

    /// Returns the numbers of a run, and keeps them if the run has finished.
    pub(crate) fn add(&self, run: &ArchivedRun) -> Arc<RunNumbers> {
        let tasks = run.definition.tasks.iter().zip(&run.run.tasks);
        let tasks = tasks.map(|(spec, task)| (spec.id.clone(), of_task(task)));
        let numbers: Arc<RunNumbers> = Arc::new(tasks.filter(|it| !it.1.is_empty()).collect());
        let count = 1 + numbers.values().map(Vec::len).sum::<usize>();
        if run.run.end().is_some() && count <= CACHED_MAX {
            let mut cached = self.lock();
            if cached.count + count > CACHED_MAX {
                *cached = Cached::default();
            }
            cached.count += count;
            cached.runs.insert(run.id, Arc::clone(&numbers));
        }
        numbers
    }

    fn lock(&self) -> MutexGuard<'_, Cached> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn of_task(task: &Task) -> Vec<(Option<String>, Number)> {
    let rows = task.attempts.last().and_then(|attempt| *attempt.files.0?.rows);
    let outputs = task.outputs.as_ref().map(|json| of_outputs(&json.value())).unwrap_or_default();
    let outputs = outputs.into_iter().map(|(name, number)| (Some(name), number));
    rows.map(|rows| (None, rows.into())).into_iter().chain(outputs).collect()
}

/// A Python task has one output, so the fields of an object count too.
fn of_outputs(outputs: &Value) -> Vec<(String, Number)> {
    let numbers = outputs.as_object().into_iter().flatten().flat_map(|(name, value)| {
        let fields = value.as_object().into_iter().flatten();
        let fields =
            fields.filter_map(move |(key, it)| Some((format!("{name}.{key}"), number(it)?)));
        number(value).map(|number| (name.clone(), number)).into_iter().chain(fields)
    });
    numbers.take(TASK_NUMBERS_MAX).collect()
}

/// The outputs of a script are always strings, and so are exact decimals. They count if they are
/// JSON numbers, which `007` is not.
fn number(value: &Value) -> Option<Number> {
    match value {
        Value::Number(number) => Some(number.clone()),
        Value::String(text) => text.trim().parse().ok(),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn outputs_count_if_they_are_json_numbers() {
        let outputs = json!({
            "a": 3, "b": " 12", "c": "-0.5", "code": "007", "day": "2026-01-01", "huge": "1e999",
            "nan": "NaN", "ok": true, "result": {"total": 9, "deep": {"x": 1}}, "rows": [1],
        });
        let found = of_outputs(&outputs).into_iter().map(|(name, it)| format!("{name}={it}"));
        assert_eq!(found.collect::<Vec<_>>(), ["a=3", "b=12", "c=-0.5", "result.total=9"]);
    }
}
