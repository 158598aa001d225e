//! Dry runs: previews a run without creating it.

use axum::Json;
use axum::response::IntoResponse as _;
use quorate_model::command::{
    ChangeNamespace, NamespaceChange, NamespaceUpdate, PutBundle, StartRun, WorkflowSource,
};
use quorate_model::workflow::Definition;
use quorate_model::{Command, Entry, LogIndex, Namespace, State, TaskEnd};
use quorate_spec::Warning;
use quorate_wire::error::ValidationIssue;
use quorate_wire::time::now;
use quorate_wire::view::{Preview, RunView, TaskView};

use super::issue::warning;
use crate::server::context::{AppState, live_run};
use crate::server::error::ApiError;
use crate::server::response::ApiResult;

/// Previews a run by applying the real command to a scratch state.
pub(crate) fn preview(
    app: &AppState,
    start: StartRun,
    mut warnings: Vec<ValidationIssue>,
) -> ApiResult {
    let run = start.run;
    let source = app.with_state(|state| self_contained(state, start.source));
    let upload = app.with_state(|state| upload_of(state, &source));
    let namespaces = app.with_state(|state| namespaces_for(state, &source.name().namespace()));
    let start = StartRun { source, ..start };
    if let WorkflowSource::Executed { definition, .. }
    | WorkflowSource::Unsaved { definition, .. } = &start.source
    {
        // The scratch state has no runs to conflict with.
        let writer = app.with_state(|state| start.date_writer(state, definition));
        warnings
            .extend(writer.filter(|_| !start.options.replaces).map(super::date_check::waits_for));
        // A refusal is the answer of a dry run, and callers act on it, so it always stays.
        super::issue::drop_accepted_from_plan(&mut warnings, &definition.source);
        let refusal = app.with_state(|state| start.admit(state, definition)).err();
        warnings.extend(refusal.map(|refusal| {
            let message =
                format!("the run would not start now: {}", ApiError::from(refusal).detail);
            let help = "start it after an active run has ended".to_owned();
            let code = ValidationIssue::WOULD_NOT_START.to_owned();
            ValidationIssue { code, ..warning(Warning::WouldNotStart, message, help) }
        }));
    }
    let kept = start.head_start.ended.iter();
    let resumed = kept.filter(|task| task.end == TaskEnd::Cancelled && task.origin.is_some());
    let resumed: Vec<usize> = resumed.map(|task| task.task as usize).collect();
    let command = Command::StartRun(Box::new(start));
    let requests = namespaces.into_iter().chain(upload).chain([command]).map(Into::into).collect();
    let mut state = State::default();
    let entry = Entry { proposed_at: now(), requests };
    let applied = state.apply(LogIndex(1), entry);
    for answer in applied.answers {
        answer.reply?;
    }
    let found = live_run(&state, run).ok_or_else(|| ApiError::no_such_run(run))?;
    let tasks = (0..found.run.tasks.len()).filter_map(|at| TaskView::of(&found, at)).collect();
    let resumed = resumed.into_iter().map(|at| found.definition.tasks[at].id.clone()).collect();
    Ok(Json(Preview { run: RunView::full(&found), tasks, resumed, warnings }).into_response())
}

/// Returns the commands that give the scratch state a namespace and the grants that it holds.
fn namespaces_for(state: &State, own: &Namespace) -> Vec<Command> {
    let change = |name: &Namespace, change| {
        Command::ChangeNamespace(ChangeNamespace { name: name.clone(), change })
    };
    let (mut commands, mut grants) = (Vec::new(), Vec::new());
    for (name, record) in state.namespaces() {
        let mut held = record.grants.iter().filter(|grant| grant.to == *own).peekable();
        if !name.is_default() && (name == own || held.peek().is_some()) {
            commands.push(change(name, NamespaceChange::Create(NamespaceUpdate::default())));
        }
        grants.extend(held.map(|grant| change(name, NamespaceChange::Grant(grant.clone()))));
    }
    commands.extend(grants);
    commands
}

/// Returns the command that lists the definition's bundle in the scratch state, if the cluster has
/// that bundle.
fn upload_of(state: &State, source: &WorkflowSource) -> Option<Command> {
    let id = match source {
        WorkflowSource::Stored { .. } => None,
        WorkflowSource::Inline { definition, .. }
        | WorkflowSource::Executed { definition, .. }
        | WorkflowSource::Unsaved { definition, .. } => definition.bundle.0,
    }?;
    let bundle = state.bundles().get(&id)?;
    Some(Command::PutBundle(PutBundle {
        id,
        bytes: bundle.bytes,
        files: bundle.files,
        uploader: bundle.uploader,
    }))
}

/// Embeds the definition in the source, because the scratch state has no workflows.
fn self_contained(state: &State, source: WorkflowSource) -> WorkflowSource {
    match source {
        WorkflowSource::Stored { name, version } => {
            match state.version_definition(&name, version) {
                Some(found) => {
                    let definition = Definition::clone(&found);
                    WorkflowSource::Executed { name, version, definition }
                }
                None => WorkflowSource::Stored { name, version },
            }
        }
        WorkflowSource::Inline { name, definition } => {
            let latest = state.workflows().get(&name).map(|workflow| workflow.latest());
            let version = match latest {
                Some((latest, found)) if found.definition == definition.id() => latest,
                Some((latest, _)) => latest.saturating_add(1),
                None => 1,
            };
            WorkflowSource::Executed { name, version, definition }
        }
        whole @ (WorkflowSource::Executed { .. } | WorkflowSource::Unsaved { .. }) => whole,
    }
}
