//! Keeps older workflows from running, or from being replaced, with another meaning.

use quorate_model::command::WorkflowSource;
use quorate_model::workflow::{Action, Definition};
use quorate_model::{Feature, Name, RunId, SettingKind, State};
use quorate_spec::migrate::{self, Obstacle, Pinned, Surroundings};
use quorate_spec::{Code, Diagnostic};
use quorate_wire::time::host_zone;

use super::issue::refused;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;

/// Returns the errors of a file that would change the meaning of its stored workflow unasked.
pub(super) fn differences(app: &AppState, name: &Name, new: &Definition) -> Vec<Diagnostic> {
    let stored = app.with_state(|state| state.latest_definition(name).cloned());
    let Some(stored) = stored.filter(|it| it.is_from_older_edition()) else { return Vec::new() };
    let around = Surroundings {
        // Workers do not report their zone. The server's is that of its own worker.
        has_local_zone: !is_utc(&host_zone()),
        has_starter_with_zone: new.takes_zone()
            && app.with_state(|state| has_starter_with_zone(state, name, new)),
        connections: app.with_state(|state| state.settings(SettingKind::Connection)),
    };
    migrate::differences(&stored, new, &around)
}

/// Gives an unchanged file its stored definition, so that it makes no new version. 0.5.0 set
/// `keeps_types` only where a value needed it.
pub(super) fn keep_unchanged(app: &AppState, name: &Name, new: &mut Definition) {
    let stored = app.with_state(|state| state.latest_definition(name).cloned());
    if let Some(stored) = stored.filter(|it| it.source == new.source && !it.is_from_older_edition())
    {
        new.keeps_types = stored.keeps_types;
    }
}

/// Compares a winter and a summer time, because one of them may be at UTC.
fn is_utc(zone: &jiff::tz::TimeZone) -> bool {
    let times = [1_800_000_000, 1_815_000_000].map(jiff::Timestamp::from_second);
    times.into_iter().flatten().all(|at| zone.to_offset(at).is_zero())
}

fn has_starter_with_zone(state: &State, name: &Name, new: &Definition) -> bool {
    state.workflows().keys().any(|other| {
        let found = state.latest_definition(other);
        found.filter(|it| it.timezone.as_deref().is_some_and(|zone| zone != "UTC")).is_some_and(|it| {
            let calls = |action: &Action| matches!(action, Action::Workflow(call) if call.workflow == *name);
            new.triggers.iter().any(|trigger| trigger.source.upstreams().contains(other))
                || it.tasks.iter().any(|task| calls(&task.action))
        })
    })
}

/// Returns what to store for an earlier version that is restored.
pub(crate) fn restored(app: &AppState, stored: &Definition) -> Result<Definition, ApiError> {
    check(app, Some(stored), Obstacle::stops_workflow)?;
    let may_convert =
        stored.is_older() && app.with_state(State::cluster_version).has(Feature::OneLanguage);
    let converted = may_convert.then(|| migrate::convert(stored).ok()).flatten();
    Ok(converted.unwrap_or_else(|| stored.clone()))
}

/// Refuses a new run of a definition that cannot be converted.
pub(crate) fn check_start(app: &AppState, source: &WorkflowSource) -> Result<(), ApiError> {
    match source {
        WorkflowSource::Stored { name, version } => {
            let stored = app.with_state(|state| state.version_definition(name, *version));
            check(app, stored.as_deref(), Obstacle::stops_workflow)
        }
        WorkflowSource::Executed { definition, .. } => check(app, Some(definition), |obstacle| {
            format!("{}; then retry with `--version latest`", obstacle.stops_workflow())
        }),
        WorkflowSource::Inline { definition, .. } | WorkflowSource::Unsaved { definition, .. } => {
            check(app, Some(definition), Obstacle::stops_workflow)
        }
    }
}

/// Refuses to resume a workflow that cannot be converted.
pub(crate) fn check_workflow(context: &RequestContext, name: &Name) -> Result<(), ApiError> {
    let RequestContext { app, caller, .. } = context;
    let latest = app.with_state(|state| state.latest_definition(name).cloned());
    let latest = latest.filter(|_| caller.check_readable(name).is_ok());
    check(app, latest.as_deref(), Obstacle::stops_workflow)
}

/// Refuses to resume a run that cannot be converted.
pub(crate) fn check_run(context: &RequestContext, run: RunId) -> Result<(), ApiError> {
    let RequestContext { app, caller, .. } = context;
    let live = app.with_state(|state| state.live_run(run));
    let live = live.filter(|it| caller.check_readable(&it.run.workflow).is_ok());
    check(app, live.as_ref().map(|it| &*it.definition), Obstacle::stops_run)
}

fn check(
    app: &AppState,
    definition: Option<&Definition>,
    explain: fn(&Obstacle) -> String,
) -> Result<(), ApiError> {
    let environments = app.with_state(|state| state.settings(SettingKind::Environment));
    let found = definition.into_iter().flat_map(|it| {
        migrate::obstacles(it, &app.with_state(|state| Pinned::of(state, it)), &environments)
    });
    let errors: Vec<_> = found.map(|it| Diagnostic::error(Code::Edition, explain(&it))).collect();
    if errors.is_empty() { Ok(()) } else { Err(refused(errors)) }
}
