//! The parameters that carry an upstream run's results into a triggered run.
//!
//! They are data of the date, like the rows in a table. Runs that differ only in them do the same
//! work, and the newest values are the right ones.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::dates::{DateSource, Dates};
use super::reads::Reads;
use crate::apply::command::StartRun;
use crate::state::writers::values_digest;
use crate::types::date_record::{DATE_RUNS_MAX, hash_vars};
use crate::types::id::{Json, Name, RunId};
use crate::types::run::{ArchivedRun, Trigger};
use crate::types::workflow::Definition;

/// Returns the parameters that a workflow trigger fills from its event, except from `event.params`.
#[must_use]
pub fn event_params(definition: &Definition) -> BTreeSet<String> {
    let triggers = definition.triggers.iter().filter(|it| !it.source.upstreams().is_empty());
    let given = triggers.filter_map(|trigger| trigger.params.value().as_object().cloned());
    let is_data = |(_, value): &(String, Value)| {
        let reads = Reads::of_value(value);
        reads.names("event").next().is_some() && !reads.has("event", "params")
    };
    given.flatten().filter(is_data).map(|(name, _)| name).collect()
}

/// Returns the parameters that a trigger sets to values which only authors and their tasks choose.
/// The others come from a webhook, the name of a file, or the parameters of an upstream run.
#[must_use]
pub fn authored_params(definition: &Definition, trigger: &Name) -> BTreeSet<String> {
    let Some(trigger) = definition.triggers.iter().find(|it| it.name == *trigger) else {
        return BTreeSet::new();
    };
    let is_authored = |(_, value): &(String, Value)| {
        let reads = Reads::of_value(value);
        let follows_runs = !trigger.source.upstreams().is_empty();
        !reads.has("event", "params") && (follows_runs || reads.names("event").next().is_none())
    };
    let given = trigger.params.value().as_object().cloned().unwrap_or_default();
    given.into_iter().filter(is_authored).map(|(name, _)| name).collect()
}

/// Splits parameters into those that are among `names`, and the rest.
fn split(params: &Json, names: &BTreeSet<String>) -> (Map<String, Value>, Map<String, Value>) {
    let all = params.value().as_object().cloned().unwrap_or_default();
    all.into_iter().partition(|(name, _)| names.contains(name))
}

/// Makes a run take turns with the runs of its date whatever their [`event_params`] are. Call this
/// when its parameters are final.
pub fn claim_date(start: &mut StartRun, definition: &Definition) {
    let names = event_params(definition);
    if !names.is_empty() {
        let rest = Json::new(&split(&start.params, &names).1.into());
        let digest = values_digest((definition, &rest), hash_vars(&start.vars), &BTreeMap::new());
        start.options.0.values = Some(digest);
    }
}

/// The [`event_params`] that differ in a later triggered run, and that run.
type Newer = (Map<String, Value>, RunId);

/// Finds the values with which the trigger has fired again for the work of `original`.
///
/// # Errors
///
/// If the history cannot be read.
pub fn newer_event_params(
    source: &dyn DateSource,
    original: &ArchivedRun,
) -> Result<Option<Newer>, String> {
    let names = event_params(&original.definition);
    if names.is_empty() || !original.run.vars.is_empty() {
        return Ok(None);
    }
    let (own, rest) = split(&original.run.params, &names);
    let date = Dates::new(source).get(&original.run.workflow, original.run.logical_time)?;
    let mut first = original.clone();
    for _ in 0..DATE_RUNS_MAX {
        let Trigger::Retry { of, .. } = first.run.trigger else { break };
        let Some(earlier) = source.run(of)? else { break };
        first = earlier;
    }
    if !matches!(first.run.trigger, Trigger::Event { .. }) && !*first.run.is_repair {
        return Ok(None);
    }
    // Upstream runs with other parameters may each produce their own part of the date.
    let cause = |run: &ArchivedRun| {
        let Trigger::Event { event, .. } = &run.run.trigger else { return Ok(None) };
        let upstream = event.parse().ok().map(|id| source.run(id)).transpose()?.flatten();
        Ok::<_, String>(upstream.map(|it| (it.run.workflow.clone(), it.run.params.clone())))
    };
    let own_cause = cause(&first)?;
    let later = date.runs.iter().rev().take_while(|it| it.run != original.id);
    for record in later.filter(|it| it.is_triggered) {
        let Some(other) = source.run(record.run)? else { continue };
        let (mut values, other_rest) = split(&other.run.params, &names);
        if other_rest == rest && own_cause.clone().zip(cause(&other)?).is_none_or(|(a, b)| a == b) {
            values.retain(|name, value| own.get(name) != Some(value));
            return Ok((!values.is_empty()).then_some((values, other.id)));
        }
    }
    Ok(None)
}
