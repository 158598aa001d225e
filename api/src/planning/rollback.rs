//! Plans what takes a change back: a rollback, and the results that a deploy withdraws.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_model::command::{ChangeNamespace, DeletePool, DeleteSetting, Deploy, NamespaceChange};
use quorate_model::plan::withdrawal::{
    edits_back, readers, recreated, reverted, withdrawn_after, withdrawn_with,
};
use quorate_model::workflow::Definition;
use quorate_model::{
    ChangedWorkflow, Command, Content, Declared, DeployId, DeployRecord, LogIndex, Name, Namespace,
    Run, SettingKey, SettingKind, State, VersionTag, Withdrawal, WorkflowChange,
};
use quorate_spec::Warning;
use quorate_wire::error::{Code, ValidationIssue};

use super::conversion;
use super::deploy::{Compiled, Latest, Together, about, check_access, next_definitions};
use super::document::{Document, blocking};
use super::issue::warning;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;

/// How many workflows a message names.
const NAMES_SHOWN: usize = 5;

fn conflict<T>(detail: String) -> Result<T, ApiError> {
    Err(ApiError::new(Code::Conflict, detail))
}

/// Checks that the caller may change a setting.
pub(crate) async fn check_setting(
    context: &RequestContext,
    namespace: &Namespace,
    key: &SettingKey,
) -> Result<(), ApiError> {
    let command = match key.clone() {
        SettingKey::Setting(kind, name) => {
            Command::DeleteSetting(DeleteSetting { kind, name, expected: None })
        }
        SettingKey::Pool(name) => Command::DeletePool(DeletePool { name, expected: None }),
        SettingKey::Schedules => {
            let change = NamespaceChange::SwitchSchedules(true);
            Command::ChangeNamespace(ChangeNamespace { name: namespace.clone(), change })
        }
    };
    context.caller.check_scope(&context.app, &command).await
}

/// Returns an earlier version of a workflow as its next one, with the results that this withdraws.
pub(crate) fn restored(
    app: &AppState,
    name: &Name,
    number: u32,
) -> Result<(Compiled, Option<Withdrawal>), ApiError> {
    let found = app.with_state(|state| {
        let version = state.workflows().get(name)?.versions.get(&number)?.clone();
        Some((version, state.version_definition(name, number)?, Arc::clone(state.renames())))
    });
    let Some((version, definition, renames)) = found else {
        return conflict(format!("version {number} of {name} is no longer kept"));
    };
    let definition = conversion::restored(app, &definition)?;
    let definition = renames.follow(name, &definition).unwrap_or(definition);
    let (latest, withdrawal) = app.with_state(|state| {
        (Latest::of(state, name), withdrawn_after(state, name, number, &definition))
    });
    let document = Document { name: name.clone(), definition, warnings: Vec::new() };
    let (commit, edits) =
        (version.commit.0, app.with_state(|state| edits_back(state, name, number)));
    Ok((Compiled { document, renamed_from: None, latest, commit, edits }, withdrawal))
}

/// Returns the changes that undo a deploy, and the warnings about its workflows.
pub(crate) async fn plan(
    context: &RequestContext,
    id: DeployId,
    record: Arc<DeployRecord>,
) -> Result<(Deploy, Vec<ValidationIssue>), ApiError> {
    if let Some(by) = record.undone_by {
        return conflict(format!("deploy {by} has undone deploy {id} already"));
    }
    for change in &record.workflows {
        check_access(context, &change.name).await?;
    }
    for setting in &record.settings {
        check_setting(context, &record.namespace, &setting.key).await?;
    }
    let (app, undone) = (Arc::clone(&context.app), Arc::clone(&record));
    let (mut deploy, restored) = blocking(move || inverse(&app, id, &undone)).await??;
    let together = Together {
        workflows: record.workflows.iter().map(|it| it.name.clone()).collect(),
        settings: record.settings.iter().map(|it| it.key.clone()).collect(),
    };
    let taken = record.workflows.iter().filter_map(|it| Some((&it.name, it.taken_from.as_ref()?)));
    let (taken, mut warnings) = (BTreeMap::from_iter(taken), Vec::new());
    for mut compiled in restored {
        let name = compiled.stored_name().clone();
        about(&name, compiled.check(context, &together).await)?;
        let is_deleted = compiled.latest.is_none();
        let (change, put) = compiled.into_change();
        warnings.extend(put.warnings);
        let content = if is_deleted { Content::Reinstated } else { change.content };
        let provenance = taken.get(&name).copied().cloned();
        deploy.workflows.push(WorkflowChange { content, provenance, ..change });
    }
    Ok((deploy, warnings))
}

/// Returns the rollback without the versions that it stores, and those versions. Blocks.
fn inverse(
    app: &AppState,
    id: DeployId,
    record: &DeployRecord,
) -> Result<(Deploy, Vec<Compiled>), ApiError> {
    let (mut deploy, mut versions) =
        (Deploy { namespace: record.namespace.clone(), ..Deploy::default() }, Vec::new());
    let changed = |what: String, is_same: &dyn Fn(&DeployRecord) -> bool| {
        let later = app.with_state(|state| {
            let mut later = state.deploys().range(id..).rev().filter(|(later, _)| **later != id);
            later.find(|(_, it)| it.undone_by.is_none() && is_same(it)).map(|(&id, _)| id)
        });
        conflict(match later {
            Some(later) => format!(
                "deploy {later} has changed {what} since; roll that back first, or revert the commit"
            ),
            None => format!("{what} was changed after deploy {id}; revert the commit instead"),
        })
    };
    for change in &record.workflows {
        let name = &change.name;
        let Some(expected) = app.with_state(|state| unchanged_since(state, change)) else {
            let is_same =
                |it: &ChangedWorkflow| it.name == *name || it.renamed_from.as_ref() == Some(name);
            return changed(format!("workflow {name}"), &|it| it.workflows.iter().any(is_same));
        };
        match (change.before, change.deleted_definition()) {
            (_, Some(definition)) => {
                let definition = Definition::clone(definition);
                let renames = app.with_state(|state| Arc::clone(state.renames()));
                let definition = renames.follow(name, &definition).unwrap_or(definition);
                let document = Document { name: name.clone(), definition, warnings: Vec::new() };
                let (renamed_from, latest, commit, edits) = Default::default();
                versions.push(Compiled { document, renamed_from, latest, commit, edits });
            }
            (None, None) => {
                deploy.workflows.push(WorkflowChange::new(name.clone(), expected, Content::Deleted))
            }
            (Some(before), None) => {
                let (mut compiled, withdrawal) = restored(app, name, before)?;
                if let Some(former) = &change.renamed_from {
                    (compiled.document.name, compiled.renamed_from) =
                        (former.clone(), Some(name.clone()));
                }
                deploy
                    .withdrawals
                    .extend(withdrawal.map(|it| (compiled.document.name.clone(), it)));
                versions.push(compiled);
            }
        }
    }
    for setting in &record.settings {
        let key = &setting.key;
        if app.with_state(|state| state.declared(&record.namespace, key)) != setting.after {
            return changed(key.to_string(), &|it| it.settings.iter().any(|it| it.key == *key));
        }
        let user = setting
            .before
            .is_none()
            .then(|| app.with_state(|state| later_user(state, record, key)));
        if let Some(user) = user.flatten() {
            return conflict(format!(
                "deploy {id} created {key}, which {user} has come to use since"
            ));
        }
        deploy
            .withdrawals
            .extend(app.with_state(|state| withdrawn_with(state, key, record.created.index)));
        deploy.settings.push((key.clone(), setting.before.clone()));
    }
    Ok((deploy, versions))
}

/// Returns the latest version of a workflow, if it has the content that a deploy left.
fn unchanged_since(state: &State, change: &ChangedWorkflow) -> Option<VersionTag> {
    let (name, found) = (&change.name, state.workflows().get(&change.name));
    let (Some(after), Some(found)) = (change.after, found) else {
        return (change.after.is_none() && found.is_none()).then(VersionTag::default);
    };
    let version =
        found.versions.get(&after.version).filter(|it| Some(it.created_index) == after.index)?;
    let is_restated = || {
        let then = state.version_definition(name, after.version)?;
        Some(state.renames().follow(name, &then)? == **state.latest_definition(name)?)
    };
    (version.definition == found.latest().1.definition || is_restated() == Some(true))
        .then(|| found.tag())
}

/// Returns a workflow that was changed after a deploy, and needs one of its settings.
fn later_user(state: &State, record: &DeployRecord, key: &SettingKey) -> Option<Name> {
    let own: BTreeSet<_> = record.workflows.iter().map(|it| &it.name).collect();
    let all = record.namespace.entries(state.workflows());
    let later = all.filter(|(name, it)| {
        !own.contains(name) && it.latest().1.created_index > record.created.index
    });
    later.map(|(name, _)| name.clone()).find(|name| {
        state.latest_definition(name).is_some_and(|it| {
            let mut pools = it.tasks.iter().flat_map(|task| &task.demand.pool);
            pools.any(|pool| *key == SettingKey::Pool(pool.name.clone()))
                || !readers(state, it, key).is_empty()
        })
    })
}

/// Returns the results that a version withdraws because it reverts a change. If that change was a
/// withdrawal itself, the version gets a warning instead.
pub(crate) fn reverted_by(app: &AppState, compiled: &mut Compiled) -> Vec<(Name, Withdrawal)> {
    let stored = compiled.stored_name().clone();
    let Compiled { document: Document { name, definition, warnings }, latest, edits, .. } =
        compiled;
    let (found, brings_back) = app.with_state(|state| {
        let mut found = match latest {
            None => recreated(state, name, definition).into_iter().collect(),
            Some(latest) if *latest.definition == *definition => Vec::new(),
            Some(_) => reverted(state, &stored, definition, edits),
        };
        let (earlier, mut brings_back) = (state.workflows().get(&stored), false);
        found.retain(|new| {
            let mut earlier = earlier.into_iter().flat_map(|it| &it.withdrawals.0);
            let undone = earlier.find(|it| it.until == new.since && it.versions.is_some());
            brings_back |= undone.is_some_and(|it| !it.tasks.is_empty());
            undone.is_none()
        });
        (found, brings_back)
    });
    if brings_back {
        let message = format!("this version of {name} brings back a change that was withdrawn");
        let help =
            "if it is still faulty, run `quorate rollback`, and revert its commit".to_owned();
        warnings.push(warning(Warning::WithdrawnCode, message, help));
    }
    found.into_iter().map(|it| (name.clone(), it)).collect()
}

/// Returns the results that a setting withdraws, because it returns to the value before its last deploy.
pub(crate) fn reverted_with(
    state: &State,
    namespace: &Namespace,
    key: &SettingKey,
    new: &Declared,
) -> Vec<(Name, Withdrawal)> {
    let mut changes = state.deploys().values().rev().filter_map(|deploy| {
        Some((deploy.created.index, deploy.settings.iter().find(|it| it.key == *key)?))
    });
    let Some((since, last)) = changes.next() else { return Vec::new() };
    // A value that was taken back and now returns is an ordinary change.
    let reverts = |later: &quorate_model::ChangedSetting,
                   earlier: &quorate_model::ChangedSetting| {
        (&later.before, &later.after) == (&earlier.after, &earlier.before)
    };
    let chain = changes.scan(last, |later, (_, earlier)| {
        reverts(std::mem::replace(later, earlier), earlier).then_some(())
    });
    let is_back = last.before.as_ref() == Some(new) && last.after == state.declared(namespace, key);
    if is_back && chain.count() % 2 == 0 { withdrawn_with(state, key, since) } else { Vec::new() }
}

/// Deletes the variables that the project files of a deploy have created and no longer declare, if
/// tasks still read them. Otherwise a reverted commit would stay in effect. Needs `prunes`.
pub(crate) async fn drop_variables(
    context: &RequestContext,
    part: &mut Deploy,
    declared: &[Name],
    prunes: bool,
) -> Result<(), ApiError> {
    let declared = BTreeSet::from_iter(declared.iter().map(Name::local_str));
    let dropped = context.app.with_state(|state| {
        let own = state.deploys().values().filter(|it| {
            (&it.namespace, &it.head.project) == (&part.namespace, &part.head.project)
                && !it.head.project_files.is_empty()
                && it.head.project_files.iter().all(|file| part.head.project_files.contains(file))
        });
        let changes = own.flat_map(|it| it.settings.iter().map(|one| (it.created.index, one)));
        let dropped = changes.filter_map(|(since, change)| {
            let SettingKey::Setting(SettingKind::Variable, name) = &change.key else { return None };
            let is_dropped = change.before.is_none()
                && !declared.contains(name.local_str())
                && state.settings(SettingKind::Variable).get(name)?.changed.index == since;
            let reader = || {
                let mut all = next_definitions(state, part).into_iter();
                all.find(|(_, it)| !readers(state, it, &change.key).is_empty())
            };
            let reader = is_dropped.then(reader)??.0.clone();
            Some((change.key.clone(), reader, withdrawn_with(state, &change.key, since)))
        });
        dropped.collect::<Vec<_>>()
    });
    for (key, reader, withdrawals) in dropped {
        if !prunes {
            let reader =
                if context.caller.may_read(&reader) { reader.as_str() } else { "a workflow" };
            return conflict(format!(
                "the project file no longer declares {key}, which {reader} still reads; pass --prune \
                 to delete it, or declare it again; if it belongs to another project, give each a `name`"
            ));
        }
        check_setting(context, &part.namespace, &key).await?;
        part.withdrawals.extend(withdrawals);
        part.settings.push((key, None));
    }
    Ok(())
}

/// Warns that results become stale. If they are to be kept, empties the withdrawals instead, which
/// then only record that a change was taken back.
pub(crate) fn announce(
    app: &AppState,
    withdrawals: &mut [(Name, Withdrawal)],
    keeps: bool,
) -> Vec<ValidationIssue> {
    withdrawals.iter_mut().filter(|_| keeps).for_each(|(_, it)| it.tasks.clear());
    let all = Vec::from_iter(withdrawals.iter().filter(|(_, it)| !it.tasks.is_empty()));
    let Some((first, Withdrawal { since, .. })) = all.first() else { return Vec::new() };
    let (deploy, active) = app.with_state(|state| {
        let deploy =
            state.deploys().iter().find(|(_, it)| it.created.index == *since).map(|it| *it.0);
        (deploy, still_active(state, all.iter().map(|(name, it)| (name, it))))
    });
    let names = Vec::from_iter(BTreeSet::from_iter(all.iter().map(|(name, _)| name.as_str())));
    let (shown, rest) = names.split_at(names.len().min(NAMES_SHOWN));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    let message =
        format!("this takes a change back, so its results in {}{more} are stale", shown.join(", "));
    let selection =
        deploy.map_or_else(|| format!("{first} --from DATE"), |id| format!("--made-by {id}"));
    let namespace =
        if first.is_full() { format!(" --namespace {}", first.namespace()) } else { String::new() };
    let help = format!(
        "run `quorate repair {selection}{namespace}`, with --keep-results if they are fine"
    );
    let mut issues = vec![warning(Warning::WithdrawnResults, message, help)];
    issues
        .extend(active.map(|it| warning(Warning::WithdrawnResults, it, "cancel them".to_owned())));
    issues
}

/// Describes the runs and backfills that still make faulty results, if there are any.
pub(crate) fn still_active<'a>(
    state: &State,
    faulty: impl Iterator<Item = (&'a Name, &'a Withdrawal)>,
) -> Option<String> {
    let mut ids = BTreeSet::new();
    for (name, Withdrawal { versions, until, .. }) in faulty.filter(|(_, it)| !it.tasks.is_empty())
    {
        let is_faulty = |version: u32| versions.as_ref().map(|it| it.contains(&version));
        let has_old_settings = |run: &Run| *until == LogIndex(0) || run.created.index < *until;
        let runs = state.runs_of(name.as_str()).filter(|(_, run)| {
            run.end().is_none() && is_faulty(run.version).unwrap_or_else(|| has_old_settings(run))
        });
        ids.extend(runs.map(|(id, _)| format!("run {id}")));
        let backfills = state.backfills().iter().filter(|(_, it)| {
            it.schedule.workflow == *name
                && !it.is_finished()
                && is_faulty(it.version) == Some(true)
        });
        ids.extend(backfills.map(|(id, _)| format!("backfill {id}")));
    }
    let more = ids.len().checked_sub(NAMES_SHOWN + 1).map(|it| format!(" and {} more", it + 1));
    let shown = Vec::from_iter(ids.into_iter().take(NAMES_SHOWN)).join(", ");
    (!shown.is_empty()).then(|| {
        format!(
            "the faulty code or settings are still in use by {shown}{}",
            more.unwrap_or_default()
        )
    })
}

/// Refuses to execute the version of a run again if it was withdrawn.
pub(crate) fn check_not_withdrawn(app: &AppState, run: &Run) -> Result<(), ApiError> {
    let is_withdrawn = app.with_state(|state| {
        let mut all =
            state.workflows().get(&run.workflow).into_iter().flat_map(|it| &it.withdrawals.0);
        all.any(|it| it.covers_version(run.version, run.created.index, run.logical_time))
    });
    if !is_withdrawn {
        return Ok(());
    }
    let (name, version) = (&run.workflow, run.version);
    conflict(format!("version {version} of {name} was withdrawn; retry with --version latest"))
}
