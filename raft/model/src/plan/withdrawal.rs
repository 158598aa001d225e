//! Finds the results that a deploy withdraws, or that one has made.
//!
//! Only the tasks whose code differs between two versions count, so a rollback of a schedule or of
//! a retry policy makes nothing stale. Quorate does not know which project files a script reads, so
//! a changed file counts for all scripts.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash as _;

use quorate_expression::is_template;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::{Reads, connection_names};
use crate::state::State;
use crate::state::deploy::{ChangedWorkflow, DeployRecord};
use crate::types::deploy::{DeployCause, Edit, Edited, SettingKey, Withdrawal};
use crate::types::id::{LogIndex, Name};
use crate::types::setting::SettingKind;
use crate::types::workflow::{Action, Definition, KindFacts, TaskDefinition, WorkKind};

/// The most tasks, and the most project files, whose edits a version records.
pub const EDITS_MAX: usize = 32;

/// The most versions whose files are compared with a new one.
const UNPACKED_MAX: u32 = 10;

/// Returns the difference that an [`Edit`] records for two texts.
#[must_use]
pub fn difference(old: &[u8], new: &[u8]) -> u64 {
    let sum =
        |text: &[u8]| text.split(|&byte| byte == b'\n').map(xxh3_64).fold(0, u64::wrapping_add);
    sum(new).wrapping_sub(sum(old))
}

/// Returns the edits to a workflow's file, and to the tasks that both versions have.
#[must_use]
pub fn edits(old: &Definition, new: &Definition) -> Vec<Edit> {
    let tasks: BTreeMap<_, _> = new.tasks.iter().map(|task| (&task.id, task)).collect();
    let pairs = old.tasks.iter().filter_map(|it| Some((it, *tasks.get(new.own_id(&it.id))?)));
    let changed = pairs.filter(|(old, new)| old != new);
    let tasks =
        changed.map(|(old, new)| (Edited::Task(new.id.clone()), code(new).wrapping_sub(code(old))));
    let source = (old.source != new.source)
        .then(|| difference(old.source.as_bytes(), new.source.as_bytes()));
    let all = source.map(|it| (Edited::Source, it)).into_iter().chain(tasks);
    all.filter(|(_, difference)| *difference != 0).take(EDITS_MAX).collect()
}

/// Returns the edits that lead from a workflow's latest version back to the version `number`.
#[must_use]
pub fn edits_back(state: &State, name: &Name, number: u32) -> Vec<Edit> {
    let later =
        state.workflows().get(name).into_iter().flat_map(|it| it.versions.range(number..).skip(1));
    let mut all: Vec<Edit> = Vec::new();
    for (part, difference) in later.flat_map(|(_, it)| &it.edits.0) {
        match all.iter_mut().find(|(known, _)| known == part) {
            Some((_, sum)) => *sum = sum.wrapping_sub(*difference),
            None => all.push((part.clone(), difference.wrapping_neg())),
        }
    }
    all.into_iter().filter(|(_, sum)| *sum != 0).take(2 * EDITS_MAX).collect()
}

/// Returns what a workflow withdraws because its version `new`, with these edits, reverts changes.
#[must_use]
pub fn reverted(state: &State, name: &Name, new: &Definition, edits: &[Edit]) -> Vec<Withdrawal> {
    let versions = Vec::from_iter(state.version_outlines(name));
    let id = std::cell::LazyCell::new(|| new.id());
    let mut earlier = versions.iter().skip(1);
    // An earlier release has recorded no edits, and has compiled the same file differently.
    let is_blind = versions.first().is_some_and(|it| it.version.edits.is_empty());
    let has_source = |number: u32| {
        is_blind
            && versions[0].number - number <= UNPACKED_MAX
            && state.version_definition(name, number).is_some_and(|it| it.source == new.source)
    };
    let is_changed = edits.iter().any(|(part, _)| *part == Edited::Source)
        || versions.first().is_some_and(|it| it.bundle != *new.bundle);
    if let Some(equal) = earlier.find(|it| {
        it.bundle == *new.bundle
            && (it.version.definition == *id || is_changed && has_source(it.number))
    }) {
        return withdrawn_after(state, name, equal.number, new).into_iter().collect();
    }
    // For each version after which a reverted change came, the parts of those changes.
    let mut goods = BTreeMap::<u32, Vec<&Edited>>::new();
    for (part, difference) in edits {
        let is_part = |other: &Edited| match (other, part) {
            (Edited::Task(other), Edited::Task(id)) => new.own_id(other) == id,
            _ => other == part,
        };
        let (mut sum, mut later) = (0_u64, BTreeSet::new());
        let found = versions.array_windows().find(|[version, _]| {
            later.insert(sum);
            let edit = version.version.edits.iter().find(|(other, _)| is_part(other));
            sum = sum.wrapping_sub(edit.map_or(0, |it| it.1));
            later.contains(&sum.wrapping_sub(*difference))
        });
        found.into_iter().for_each(|[_, good]| goods.entry(good.number).or_default().push(part));
    }
    let withdrawal = |(good, parts): (u32, Vec<&Edited>)| {
        let mut found = withdrawn_after(state, name, good, new)?;
        found.tasks.retain(|id| {
            parts.iter().any(|part| !matches!(part, Edited::Task(other) if other != new.own_id(id)))
        });
        Some(found)
    };
    goods.into_iter().filter_map(withdrawal).collect()
}

/// Returns what a workflow withdraws if it is created again after a rollback has deleted it.
#[must_use]
pub fn recreated(state: &State, name: &Name, new: &Definition) -> Option<Withdrawal> {
    let mut changes = state.deploys().values().rev().filter_map(|deploy| {
        let at = deploy.workflows.binary_search_by(|it| it.name.cmp(name)).ok()?;
        Some((deploy.head.cause, &deploy.workflows[at]))
    });
    let (DeployCause::Rollback(undone), change) = changes.next()? else { return None };
    let tasks = changed_tasks(change.deleted_definition()?, new);
    Some(Withdrawal {
        tasks,
        since: state.deploys().get(&undone)?.created.index,
        ..Withdrawal::default()
    })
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

/// Returns the results of one workflow that may come from the code of a deploy. The version that fixed
/// it is unknown, so these are the results of all that differ from the latest.
#[must_use]
pub fn made_by(
    state: &State,
    deploy: &DeployRecord,
    change: &ChangedWorkflow,
) -> Option<(Name, Withdrawal)> {
    let (name, made) = (state.renames().current(&change.name), change.after?.version);
    let (latest, found) = (state.latest_definition(name)?, state.workflows().get(name)?);
    // The numbers start again if a workflow is deleted and created.
    if found.versions.get(&made).is_some_and(|it| it.created_index != deploy.created.index) {
        return None;
    }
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
        definition(*number).is_none_or(|it| changed_tasks(&it, latest).iter().any(differs))
    };
    let versions = Vec::from_iter((made..found.latest().0).filter(is_faulty));
    let (is_replaced, versions, since) =
        (versions.contains(&made), Some(versions), deploy.created.index);
    is_replaced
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
            || code(task) != code(other)
            || needs(old, task) != needs(new, other)
            || before_lacking.contains(&Some(other.id.clone()))
            || !values.is_empty() && reads_value()
    })
}

/// Returns a hash of what decides a task's result.
fn code(task: &TaskDefinition) -> u64 {
    let mut hasher = Xxh3::new();
    match task.action.wait() {
        Some(wait) => wait.condition.hash(&mut hasher),
        None => task.action.hash(&mut hasher),
    }
    (&task.env, &task.environment, &task.workspace, &task.connections, &task.artifacts)
        .hash(&mut hasher);
    (task.for_each.as_ref().map(|it| &it.items), &task.when, task.trigger_rule, task.disabled)
        .hash(&mut hasher);
    hasher.digest()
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
