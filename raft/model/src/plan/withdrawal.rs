//! Finds the results that a deploy withdraws, or that one has made.
//!
//! Only the tasks whose code differs between two versions count, so a rollback of a schedule or of
//! a retry policy makes nothing stale. Quorate does not know which project files a script reads, so
//! a changed file counts for all scripts.

use std::collections::{BTreeMap, BTreeSet};

use quorate_expression::is_template;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{Reads, connection_names};
use crate::state::State;
use crate::state::deploy::{ChangedWorkflow, DeployRecord};
use crate::types::deploy::{Fingerprint, SettingKey, Withdrawal};
use crate::types::id::{LogIndex, Name};
use crate::types::setting::SettingKind;
use crate::types::workflow::{Action, Definition, KindFacts, TaskDefinition, WorkKind};

/// Returns the share of one file in a [`Fingerprint`]. The shares of several files add up.
#[must_use]
pub fn line_sum(path: &str, content: &[u8]) -> u64 {
    let (seed, lines) = (xxh3_64(path.as_bytes()), content.split(|&byte| byte == b'\n'));
    lines.fold(0, |sum, line| sum.wrapping_add(xxh3_64_with_seed(line, seed)))
}

/// Returns the version after which the change came that `new` reverts.
#[must_use]
pub fn reverted_to(
    state: &State,
    name: &Name,
    new: &Definition,
    print: Fingerprint,
) -> Option<u32> {
    let versions = Vec::from_iter(state.version_outlines(name));
    let (latest, earlier) = versions.split_first()?;
    let id = std::cell::LazyCell::new(|| new.id());
    let equal = earlier.iter().find(|it| {
        it.bundle == *new.bundle
            && it.version.fingerprint.is_none_or(|known| known == print)
            && it.version.definition == *id
    });
    let opposite = |part: usize| {
        let undone = (*latest.version.fingerprint)?[part].wrapping_sub(print[part]);
        let mut later = BTreeSet::new();
        versions.iter().filter(|_| undone != 0).find(|it| {
            let Some(sum) = it.version.fingerprint.map(|it| it[part]) else { return false };
            later.insert(sum);
            later.contains(&sum.wrapping_add(undone))
        })
    };
    equal.or_else(|| opposite(1)).or_else(|| opposite(0)).map(|it| it.number)
}

/// Returns what a workflow withdraws if `new` takes back the changes after the version `good`.
#[must_use]
pub fn withdrawn_after(
    state: &State,
    name: &Name,
    good: u32,
    new: &Definition,
) -> Option<Withdrawal> {
    let versions = &state.workflows().get(name)?.versions;
    let good_id = versions.get(&good).map(|it| it.definition);
    let faulty =
        versions.iter().filter(|(number, it)| **number > good && Some(it.definition) != good_id);
    let since = faulty.clone().next()?.1.created_index;
    let tasks = changed_tasks(state.latest_definition(name)?, new);
    let versions = Some(faulty.map(|(&number, _)| number).collect());
    Some(Withdrawal { tasks, since, versions, ..Withdrawal::default() })
}

/// Returns the withdrawals for the workflows that have read a setting since an entry.
#[must_use]
pub fn withdrawn_with(state: &State, key: &SettingKey, since: LogIndex) -> Vec<(Name, Withdrawal)> {
    let Some(owner) = key.name().map(Name::namespace) else { return Vec::new() };
    let withdrawal = |(name, _): (&Name, _)| {
        let tasks = readers(state, state.latest_definition(name)?, key);
        (!tasks.is_empty())
            .then(|| (name.clone(), Withdrawal { tasks, since, ..Withdrawal::default() }))
    };
    owner.entries(state.workflows()).filter_map(withdrawal).collect()
}

/// Returns the results of one workflow that come from the code of a deploy: those of its version,
/// and of the later versions that differ from the latest.
#[must_use]
pub fn made_by(
    state: &State,
    deploy: &DeployRecord,
    change: &ChangedWorkflow,
) -> Option<(Name, Withdrawal)> {
    let (name, made) = (state.renames().current(&change.name), change.after?.version);
    let (latest, last) = (state.latest_definition(name)?, state.workflows().get(name)?.latest().0);
    let definition = |number: u32| {
        let stored = state.version_definition(name, number)?;
        Some(state.renames().follow(name, &stored).map_or(stored, Into::into))
    };
    let tasks = match (change.before.and_then(definition), definition(made)) {
        (Some(before), Some(after)) => changed_tasks(&after, &before),
        _ => ids(latest, |_| true),
    };
    let is_faulty = |number: &u32| {
        let differs = |id: &Name| tasks.iter().any(|it| latest.own_id(it) == latest.own_id(id));
        *number == made
            || definition(*number).is_none_or(|it| changed_tasks(&it, latest).iter().any(differs))
    };
    let versions = Some((made..=last).filter(is_faulty).collect());
    let since = deploy.created.index;
    (!tasks.is_empty())
        .then(|| (name.clone(), Withdrawal { tasks, since, versions, ..Withdrawal::default() }))
}

fn ids(definition: &Definition, is_wanted: impl Fn(&TaskDefinition) -> bool) -> Vec<Name> {
    let tasks = definition.tasks.iter().filter(|task| task.hook.is_none() && is_wanted(task));
    tasks.map(|task| task.id.clone()).collect()
}

/// Returns the tasks whose results may depend on a setting.
#[must_use]
pub fn readers(state: &State, definition: &Definition, key: &SettingKey) -> Vec<Name> {
    let SettingKey::Setting(kind, name) = key else { return Vec::new() };
    let (name, environments) = (name.local_str(), state.settings(SettingKind::Environment));
    let may_mean = |text: &str| text == name || is_template(text);
    ids(definition, |task| {
        let is_work = matches!(task.action, Action::Work { .. });
        let mut selected =
            definition.environment.iter().chain(&task.environment).filter(|_| is_work);
        match kind {
            SettingKind::Variable if !definition.vars.contains_key(name) => {
                let stored =
                    selected.filter_map(|it| definition.namespace.setting(&environments, it));
                let texts =
                    stored.flat_map(|(_, it)| it.value.templates()).map(|(_, text)| text.as_str());
                let defaults = definition.params.values().flat_map(|it| &it.default);
                let own = Reads::without_environments(definition, task);
                let defaults = defaults.filter(|_| own.names("params").next().is_some());
                let all = texts
                    .map(Reads::of_template)
                    .chain(defaults.map(|it| Reads::of_value(&it.value())));
                all.collect::<Vec<_>>().iter().chain([&own]).any(|it| it.has("vars", name))
            }
            SettingKind::Environment => selected.any(|it| may_mean(it)),
            SettingKind::Connection => connection_names(task).any(|it| may_mean(&it)),
            SettingKind::Variable
            | SettingKind::Secret
            | SettingKind::Channel
            | SettingKind::Calendar => false,
        }
    })
}

/// Returns the tasks of `old` that may give another result in `new`.
fn changed_tasks(old: &Definition, new: &Definition) -> Vec<Name> {
    let id =
        |of: &Definition, at: u32| of.tasks.get(at as usize).map(|it| new.own_id(&it.id).clone());
    let needs = |of: &Definition, task: &TaskDefinition| {
        BTreeSet::from_iter(task.needs.iter().map(|&at| id(of, at)))
    };
    let mut others: BTreeMap<_, _> = new.tasks.iter().map(|task| (&task.id, task)).collect();
    let pairs: BTreeMap<_, _> =
        old.tasks.iter().map(|it| (&it.id, others.remove(new.own_id(&it.id)))).collect();
    // A date has no place for a task that its version lacked, so the tasks before that one stand for it.
    let lacking = Vec::from_iter(others.into_values().filter(|task| task.hook.is_none()));
    let is_whole = old.timezone != new.timezone || lacking.iter().any(|task| task.needs.is_empty());
    let before_lacking: BTreeSet<_> = lacking.iter().flat_map(|task| needs(new, task)).collect();
    let values = changed_values(old, new);
    let has_other_env = (&old.env, &old.environment) != (&new.env, &new.environment);
    let has_other_files = (old.bundle, &old.folder) != (new.bundle, &new.folder);
    ids(old, |task| {
        let Some(other) = pairs[&task.id].filter(|_| !is_whole) else { return true };
        let reads_value = || {
            let reads = Reads::of_task(old, task);
            values.iter().any(|(root, name)| reads.has(root, name))
        };
        let is_affected = match &task.action {
            Action::Work { kind, .. } => {
                // The text of a SQL file is part of its task.
                let reads_files =
                    KindFacts::of(kind.as_str()).reads_files && !WorkKind::Sql.is(kind.as_str());
                has_other_env || has_other_files && reads_files
            }
            Action::Noop
            | Action::Switch(_)
            | Action::Approval(_)
            | Action::Wait(_)
            | Action::Workflow(_) => false,
        };
        is_affected
            || !has_same_code(task, other)
            || needs(old, task) != needs(new, other)
            || before_lacking.contains(&Some(other.id.clone()))
            || !values.is_empty() && reads_value()
    })
}

fn has_same_code(old: &TaskDefinition, new: &TaskDefinition) -> bool {
    let is_same_action = match (old.action.wait(), new.action.wait()) {
        (Some(old), Some(new)) => old.condition == new.condition,
        _ => old.action == new.action,
    };
    let items = |task: &TaskDefinition| task.for_each.as_ref().map(|it| it.items.clone());
    is_same_action
        && items(old) == items(new)
        && (&old.env, &old.environment, &old.workspace)
            == (&new.env, &new.environment, &new.workspace)
        && (&old.when, old.trigger_rule, old.disabled)
            == (&new.when, new.trigger_rule, new.disabled)
        && (&old.connections, &old.artifacts) == (&new.connections, &new.artifacts)
}

/// Returns the parameters and variables to which two versions give other values.
fn changed_values(old: &Definition, new: &Definition) -> Vec<(&'static str, String)> {
    let given = |of: &Definition, name: &Name| {
        let of_schedules = of.schedules.iter().map(|it| &it.params);
        let all = of_schedules.chain(of.triggers.iter().map(|it| &it.params));
        let values = all.filter_map(|it| Some(it.value().get(name.as_str())?.to_string()));
        (of.params.get(name).and_then(|it| it.default.clone()), BTreeSet::from_iter(values))
    };
    let params = old.params.keys().filter(|name| given(old, name) != given(new, name));
    let vars =
        old.vars.keys().chain(new.vars.keys()).filter(|it| old.vars.get(*it) != new.vars.get(*it));
    let params = params.map(|name| ("params", name.to_string()));
    params.chain(vars.map(|name| ("vars", name.to_string()))).collect()
}
