//! Checks that the channels, calendars, pools and features that a workflow refers to exist.

use std::collections::BTreeSet;

use quorate_model::workflow::Definition;
use quorate_model::{Name, Namespace, SettingKey, SettingKind, State};
use quorate_spec::{Code, Diagnostic};

use super::issue::refused;
use super::safeguard;
use crate::server::context::AppState;
use crate::server::error::ApiError;

/// A reference from a workflow to a cluster resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reference<'a> {
    /// A notification channel.
    Channel(&'a Name),
    /// A calendar used by a schedule.
    Calendar(&'a Name),
    /// A pool used by a task.
    Pool(&'a Name),
}

impl Reference<'_> {
    fn is_in(self, state: &State, namespace: &Namespace) -> bool {
        let sees = |kind, name: &Name| state.find_setting(kind, namespace, name.as_str()).is_some();
        match self {
            Self::Channel(name) => sees(SettingKind::Channel, name),
            Self::Calendar(name) => sees(SettingKind::Calendar, name),
            Self::Pool(name) => state.pools().contains_key(name),
        }
    }

    fn is_missing(self, namespace: &Namespace) -> Diagnostic {
        let (kind, name, options) = match self {
            Self::Channel(name) => ("channel", name, "KIND"),
            Self::Calendar(name) => ("calendar", name, "--include MON-FRI"),
            Self::Pool(name) => ("pool", name, "SLOTS"),
        };
        let name = namespace.resolve(name);
        let help = format!("create it with `quorate {kind} set {name} {options}`");
        let message = format!("{kind} {name} not found; {help}");
        Diagnostic::error(Code::UnknownName, message)
    }
}

/// Returns the channels used by the workflow's alerts.
pub(crate) fn channels(definition: &Definition) -> BTreeSet<Reference<'_>> {
    let rules = definition.alerts.iter().flatten();
    rules.flat_map(|rule| &rule.to).map(Reference::Channel).collect()
}

/// Returns the calendars used by the workflow's schedules.
pub(crate) fn calendars(definition: &Definition) -> BTreeSet<Reference<'_>> {
    let named = definition.schedules.iter().filter_map(|spec| spec.calendar.as_ref());
    named.map(Reference::Calendar).collect()
}

/// Returns the pools used by the workflow's tasks.
pub(crate) fn pools(definition: &Definition) -> BTreeSet<Reference<'_>> {
    let shares = definition.tasks.iter().filter_map(|task| task.demand.pool.as_ref());
    shares.map(|share| Reference::Pool(&share.name)).collect()
}

/// Returns a diagnostic for each missing resource.
pub(crate) async fn missing(
    app: &AppState,
    namespace: &Namespace,
    named: &BTreeSet<Reference<'_>>,
) -> Result<Vec<Diagnostic>, ApiError> {
    let missing = |state: &State| {
        let missing = named.iter().filter(|one| !one.is_in(state, namespace));
        missing.map(|one| one.is_missing(namespace)).collect::<Vec<_>>()
    };
    if app.with_state(missing).is_empty() {
        return Ok(Vec::new());
    }
    // The resource may exist but not be applied on this node yet.
    app.backend.catch_up().await?;
    Ok(app.with_state(missing))
}

/// Reports tasks that an earlier release stored in a form that no worker can run, so that the run
/// is rejected at submission and does not fail later.
pub(crate) fn ahead_of_workers(definition: &Definition) -> impl Iterator<Item = Diagnostic> {
    quorate_spec::ahead_of_workers(definition).map(|task| {
        let (id, kind) = (&task.id, task.action.kind());
        let message = format!(
            "task {id} was stored by a release that could not run `{kind}` tasks; apply the \
             workflow again"
        );
        Diagnostic::error(Code::NotSupportedYet, message)
    })
}

/// Checks that the cluster has the workflow's channels and calendars, or gets them as `declared`.
pub(crate) async fn check(
    app: &AppState,
    definition: &Definition,
    declared: &BTreeSet<SettingKey>,
) -> Result<(), ApiError> {
    let lacks = |kind, name| {
        !declared.contains(&SettingKey::Setting(kind, definition.namespace.resolve(name)))
    };
    let mut named = channels(definition);
    named.append(&mut calendars(definition));
    named.retain(|it| match *it {
        Reference::Channel(name) => lacks(SettingKind::Channel, name),
        Reference::Calendar(name) => lacks(SettingKind::Calendar, name),
        Reference::Pool(_) => true,
    });
    let mut missing = missing(app, &definition.namespace, &named).await?;
    missing.extend(safeguard::script_error(app, definition));
    if missing.is_empty() { Ok(()) } else { Err(refused(missing)) }
}
