//! Moves the values of an earlier run to the latest version of its workflow.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_model::command::{StartRun, WorkflowSource};
use quorate_model::workflow::Definition;
use quorate_model::{ArchivedRun, Name, Run, RunId, State, Trigger};
use serde_json::{Map, Value};

use super::params::with_params;
use crate::resource::schedule::workflow_zone;
use crate::server::context::AppState;

/// Returns the latest version of a workflow.
pub(crate) fn find(state: &State, workflow: &Name) -> Option<(u32, Arc<Definition>)> {
    let (number, version) = state.workflows().get(workflow)?.latest();
    Some((number, Arc::clone(state.definition(version.definition))))
}

/// Returns the latest version, if it differs from the one of `run` and a rerun can use it.
pub(crate) fn newer_than(app: &AppState, run: &Run) -> Option<u32> {
    app.with_state(|state| {
        let (number, version) = state.workflows().get(&run.workflow)?.latest();
        let is_usable = !run.is_unsaved() && run.parent.is_none();
        let is_restated = || {
            let own = state.version_definition(&run.workflow, run.version);
            own.is_some_and(|it| {
                it.is_from_older_edition() && state.definition(version.definition).restates(&it)
            })
        };
        (is_usable && version.definition != run.definition && !is_restated()).then_some(number)
    })
}

/// Returns the parameters that a schedule sets, if the version has that schedule.
pub(crate) fn schedule_params(definition: &Definition, name: &Name) -> Option<Map<String, Value>> {
    let schedule = definition.schedules.iter().find(|schedule| schedule.name == *name)?;
    schedule.params.value().as_object().cloned()
}

/// Returns the parameters to give to a run of `latest` that continues `earlier`. A value from the
/// old file follows the new file. Any other value stays, including a default that would differ
/// now, such as the run id.
pub(crate) fn params(
    app: &AppState,
    earlier: &ArchivedRun,
    latest: &Definition,
    schedule: Option<&Name>,
) -> Map<String, Value> {
    let ArchivedRun { id, run, definition: old } = earlier;
    let scheduled =
        schedule.and_then(|name| schedule_params(old, name).zip(schedule_params(latest, name)));
    let (scheduled, mut given) = scheduled.unwrap_or_default();
    let used = run.params.value().as_object().cloned().unwrap_or_default();
    let source = WorkflowSource::Stored { name: run.workflow.clone(), version: run.version };
    let (by, reason, since) = (String::new(), String::new(), run.data_since());
    let start = StartRun {
        vars: run.vars.clone(),
        trigger: Trigger::Retry { of: *id, by, reason, since },
        logical_time: run.logical_time,
        ..StartRun::new(RunId::default(), source)
    };
    for (name, value) in &used {
        let Some(param) = latest.params.get(name.as_str()) else { continue };
        let mut others = used.clone();
        others.remove(name);
        others.extend(scheduled.get(name).map(|value| (name.clone(), value.clone())));
        let written = with_params(app, start.clone(), old, &others);
        let was_written = written.is_ok_and(|found| found.params.value().get(name) == Some(value));
        let is_explicit = run.explicit_defaults.iter().any(|it| it.as_str() == name);
        if !was_written || is_explicit || (param.default.is_none() && !given.contains_key(name)) {
            given.insert(name.clone(), value.clone());
        }
    }
    given
}

/// Returns the labels that a run has in addition to those of its workflow.
pub(crate) fn own_labels(earlier: &ArchivedRun) -> BTreeMap<Name, String> {
    let mut labels = earlier.run.labels.clone();
    labels.retain(|name, value| earlier.definition.labels.get(name) != Some(value));
    labels
}

/// Describes how the latest version changes the local date of a run that it continues.
pub(crate) fn changed_date(earlier: &ArchivedRun, latest: &Definition) -> Option<String> {
    let (name, at) = (&earlier.run.workflow, earlier.run.logical_time.0);
    let [then, now] = [&*earlier.definition, latest].map(|it| workflow_zone(it).date_time(at));
    (then != now)
        .then(|| format!("the time zone of {name} has changed, so its date {then} is now {now}"))
}
