//! The evaluation context: the names and values that an expression can refer to.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use minijinja::value::{Enumerator, Object, Serde, Value as Item};
use serde_json::{Value, json};

use crate::time::Zone;
use crate::{ExpressionError, Type, Types};

/// Context keys for our own functions. They are not identifiers, so templates cannot refer to them.
pub(crate) const OUTCOME: &str = "@outcome";
pub(crate) const ZONE: &str = "@zone";
pub(crate) const MARKS_VALUES: &str = "@marks_values";
const LOOP: &str = "@loop";

/// Longer keys are not cached if they have no value: a template can make up any number of them.
const MISSING_KEY_BYTES_MAX: usize = 256;

/// The names that an expression may look up, with their values. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Context {
    names: Arc<Names>,
    types: Option<Arc<dyn Types>>,
    is_converting: bool,
}

/// A map whose values are computed on demand, for data too large to build up front, such as the ten
/// thousand tasks of a large DAG.
pub trait Lookup: fmt::Debug + Send + Sync + 'static {
    /// Returns the value for a key, if there is one. The [`Context`] caches the answer.
    fn get(&self, key: &str) -> Option<Value>;

    /// Like [`get`](Self::get). Override it to reuse a large value that is already converted.
    fn get_shared(&self, key: &str) -> Option<SharedValue> {
        self.get(key).as_ref().map(SharedValue::new)
    }
}

/// An immutable value in the form that the engine reads. Cheap to clone.
#[derive(Clone, Debug)]
pub struct SharedValue(Item);

impl SharedValue {
    /// Converts a JSON value.
    #[must_use]
    pub fn new(value: &Value) -> Self {
        Self(Item::from(Serde(value)))
    }

    /// Builds a map without copying its values.
    #[must_use]
    pub fn map(fields: BTreeMap<&str, Self>) -> Self {
        Self(Item::from_pairs(fields.into_iter().map(|(key, value)| (key, value.0))))
    }

    /// Returns a field of a map, if it is a string.
    #[must_use]
    pub fn string(&self, key: &str) -> Option<String> {
        self.0.get_attr(key).ok()?.as_str().map(str::to_owned)
    }

    /// Converts the value back to JSON.
    #[must_use]
    pub fn to_json(&self) -> Value {
        serde_json::to_value(&self.0).unwrap_or_default()
    }
}

/// The combined result of a task's finished upstream tasks, as tested by `success()` and
/// `failure()`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// No upstream task failed.
    Success,
    /// An upstream task failed, timed out, was lost, or did not start because of an earlier
    /// failure.
    Failure,
}

/// The properties of a run that expressions can read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunFacts {
    /// The run's id.
    pub id: String,
    /// The kind of trigger that started the run.
    pub trigger: String,
    /// The logical date, in Unix milliseconds.
    pub logical_time_ms: u64,
    /// The start of the data interval, which ends at the logical date. Equal to the logical date if
    /// the run has no interval.
    pub data_since_ms: u64,
    /// The run's time zone.
    pub zone: Zone,
}

impl Context {
    /// Sets `run` and the Airflow-compatible names `ds`, `ds_nodash` and `data_interval_*`.
    pub fn set_run(&mut self, facts: &RunFacts) {
        let RunFacts { id, trigger, logical_time_ms, data_since_ms, zone } = facts;
        let time = zone.date_time(*logical_time_ms);
        let since = zone.date_time(*data_since_ms);
        let interval = json!({"start": since, "end": time});
        let run = json!({
            "id": id, "trigger": trigger, "logical_time": time, "data_interval": interval,
        });
        self.set("run", &run);
        self.set("data_interval_start", &since.into());
        self.set("data_interval_end", &time.clone().into());
        let day = time.split('T').next().unwrap_or_default();
        self.set("ds", &day.into());
        self.set("ds_nodash", &day.replace('-', "").into());
        self.insert(ZONE, Item::from_object(zone.clone()));
    }

    /// Makes the start of the data interval undefined, for a run that has no interval.
    pub fn hide_interval_start(&mut self) {
        let run = self.names.0.get("run").and_then(|run| serde_json::to_value(run).ok());
        let mut run = run.unwrap_or_else(|| json!({}));
        run["data_interval"] = json!({"end": run["logical_time"]});
        self.set("run", &run);
        Arc::make_mut(&mut self.names).0.remove("data_interval_start");
    }

    /// Whether there is a run, and the start of its data interval is hidden.
    pub(crate) fn lacks_interval(&self) -> bool {
        self.names.0.contains_key("data_interval_end")
            && !self.names.0.contains_key("data_interval_start")
    }

    /// Sets the workflow's time zone where there is no run. An unknown name changes nothing.
    #[must_use]
    pub fn in_zone(mut self, name: Option<&str>) -> Self {
        if let Some(zone) = name.and_then(Zone::named) {
            self.insert(ZONE, Item::from_object(zone));
        }
        self
    }

    /// Sets `run.state`, for hooks that execute after the run's result is known.
    pub fn set_run_state(&mut self, state: &str) {
        let run = self.names.0.get("run").and_then(|run| serde_json::to_value(run).ok());
        let mut run = run.unwrap_or_else(|| json!({}));
        run["state"] = state.into();
        self.set("run", &run);
    }

    /// Sets a name to a value.
    pub fn set(&mut self, name: impl Into<Cow<'static, str>>, value: &Value) {
        self.insert(name, Item::from(Serde(value)));
    }

    /// Sets the item of the `for_each` task with this id.
    #[doc(hidden)]
    pub fn set_loop_item(&mut self, name: &str, value: &Value, task: &str) {
        self.set(name.to_owned(), value);
        self.insert(LOOP, Item::from(vec![Item::from(name), Item::from(task)]));
    }

    /// Sets the types of `params`, `vars`, `env` and `tasks`. Without them, those hold results.
    #[doc(hidden)]
    #[must_use]
    pub fn with_types(self, types: Arc<dyn Types>) -> Self {
        Self { types: Some(types), ..self }
    }

    /// Passes each text through [`convert`](crate::convert) before it is evaluated. A refusal is an
    /// evaluation error.
    #[must_use]
    pub fn converting(self, is_converting: bool) -> Self {
        Self { is_converting, ..self }
    }

    fn types(&self) -> &dyn Types {
        self.types.as_deref().unwrap_or(&())
    }

    /// The text to evaluate in this context.
    pub(crate) fn converted<'t>(
        &self,
        text: &'t str,
        is_condition: bool,
    ) -> Result<Cow<'t, str>, ExpressionError> {
        if !self.is_converting {
            return Ok(text.into());
        }
        let converted = crate::convert(text, is_condition, self);
        converted.map_err(|error| ExpressionError::Failed { reason: error.to_string() })
    }

    /// Sets a name to a value without copying it.
    pub fn set_shared(&mut self, name: &'static str, value: SharedValue) {
        self.insert(name, value.0);
    }

    /// Sets a name to a lazily evaluated map.
    pub fn set_lookup(&mut self, name: &'static str, values: Arc<dyn Lookup>) {
        self.insert(name, Item::from_object(CachedLookup { values, cache: Mutex::default() }));
    }

    /// Sets the upstream result. Without it, `success()` and `failure()` are errors.
    pub fn set_outcome(&mut self, outcome: Outcome) {
        self.insert(OUTCOME, Item::from(outcome == Outcome::Success));
    }

    /// Makes the formatter put [`VALUE_MARKS`](crate::url::VALUE_MARKS) around each value.
    pub(crate) fn with_marked_values(&self) -> Self {
        let mut marked = self.clone();
        marked.insert(MARKS_VALUES, Item::from(true));
        marked
    }

    fn insert(&mut self, name: impl Into<Cow<'static, str>>, value: Item) {
        Arc::make_mut(&mut self.names).0.insert(name.into(), value);
    }

    pub(crate) fn item(&self) -> Item {
        Item::from_dyn_object(Arc::clone(&self.names))
    }
}

impl Types for Context {
    fn entry(&self, root: &str, key: Option<&str>) -> Type {
        self.types().entry(root, key)
    }

    fn item(&self, task: &str) -> Type {
        self.types().item(task)
    }

    fn loop_item(&self) -> Option<(String, String)> {
        let part = |at| Some(self.names.0.get(LOOP)?.get_item_by_index(at).ok()?.to_string());
        part(0).zip(part(1))
    }
}

#[derive(Clone, Debug, Default)]
struct Names(BTreeMap<Cow<'static, str>, Item>);

impl Object for Names {
    fn get_value(self: &Arc<Self>, key: &Item) -> Option<Item> {
        self.0.get(key.as_str()?).cloned()
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::NonEnumerable
    }
}

#[derive(Debug)]
struct CachedLookup {
    values: Arc<dyn Lookup>,
    /// A lookup can parse JSON or render a template, but costs the caller only one step. Without
    /// the cache, a loop would multiply that work and the memory for its results.
    cache: Mutex<BTreeMap<String, Option<Item>>>,
}

impl Object for CachedLookup {
    fn get_value(self: &Arc<Self>, key: &Item) -> Option<Item> {
        let key = key.as_str()?;
        let cache = || self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cached) = cache().get(key) {
            return cached.clone();
        }
        let value = self.values.get_shared(key).map(|value| value.0);
        if value.is_some() || key.len() <= MISSING_KEY_BYTES_MAX {
            cache().insert(key.to_owned(), value.clone());
        }
        value
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::NonEnumerable
    }
}
