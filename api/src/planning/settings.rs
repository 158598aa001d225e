//! Applies the settings of a request to a copy of a stored definition.
//!
//! This module decides who may make each change. The run then passes the usual check of the
//! safeguards, with the copy.

use std::collections::{BTreeMap, BTreeSet};

use quorate_expression::Zone;
use quorate_model::plan::{secrets_named_by, select_tasks};
use quorate_model::workflow::{Action, Definition, OnFailure, TaskDefinition, WorkKind};
use quorate_model::{
    AlertRule, BackfillRuns, Json, Name, SettingKind, SettingValue, State, Variant,
};
use quorate_spec::safeguard::Analysis;
use quorate_wire::error::Code;
use quorate_wire::request::{DatedParams, RunSettings, TaskSetting};
use serde_json::Value;

use super::params::position;
use super::safeguard::Safeguard;
use crate::server::body::invalid;
use crate::server::error::ApiError;

/// The kinds that start a process in a shell of the worker.
const PROCESSES: [WorkKind; 4] = [WorkKind::Run, WorkKind::Uses, WorkKind::Hooks, WorkKind::Spark];

const NAME_BYTES_MAX: usize = 256;

/// The work that a request selects.
#[derive(Default)]
pub(crate) struct Adjusted {
    pub(crate) runs: BackfillRuns,
    /// Set if `runs` has a variant.
    pub(crate) changed: Option<Definition>,
}

/// The rights that a change requires, lowest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Needs {
    Operator,
    /// The change could steer an approval, so an operator must be able to answer all of them.
    Approver,
    Author,
}

/// A copy of a definition, and the settings that have changed it.
struct Draft {
    definition: Definition,
    changes: Vec<(&'static str, Needs)>,
}

pub(crate) fn apply(
    safeguard: Safeguard<'_>,
    name: &Name,
    stored: &Definition,
    settings: &RunSettings,
) -> Result<Adjusted, ApiError> {
    if *settings == RunSettings::default() {
        return Ok(Adjusted::default());
    }
    let (mut runs, is_range) = select(stored, &settings.tasks)?;
    if settings.simulate {
        runs.variant = Some(Variant::Simulated);
        let mut draft = Draft { definition: simulated(stored), changes: Vec::new() };
        draft.set_dated_params(safeguard, &settings.dated_params)?;
        return Ok(Adjusted { runs, changed: Some(draft.definition) });
    }
    let mut draft = Draft { definition: stored.clone(), changes: Vec::new() };
    draft.set_on_failure(settings.on_failure);
    draft.set_placement(settings)?;
    draft.set_placeholders(&settings.placeholders)?;
    draft.set_dated_params(safeguard, &settings.dated_params)?;
    safeguard.app.with_state(|state| {
        draft.set_environment(state, settings.environment.as_ref())?;
        draft.add_alerts(state, &settings.alerts)
    })?;
    let Draft { definition, changes } = draft;

    let (guard, caller) = (safeguard.guard(), safeguard.caller);
    let is_admin = caller.is_admin_of(name);
    // `api_access` reaches the whole namespace, which an author's token may not.
    let is_author = is_admin || (caller.may_edit(name) && !stored.has_api_access());
    let has_gate = !is_admin && !Analysis::new(&guard).gates(stored).is_empty();
    let refuse = |field: &str, why: &str| {
        let detail = format!("{} may not set {field} for this run, {why}", caller.asker.who);
        Err(ApiError::new(Code::Forbidden, detail))
    };
    // A left-out task counts as done, so a gap would let a task start ahead of its approval.
    if has_gate && !is_range {
        return refuse("tasks", "because that could bypass an approval; select one range of tasks");
    }
    for &(field, needs) in changes.iter().filter(|_| !is_author) {
        if needs == Needs::Author {
            return refuse(field, "because only an author may; change the workflow instead");
        } else if needs == Needs::Approver && has_gate {
            return refuse(field, "because that could bypass an approval; ask an author");
        }
    }
    runs.variant = (!changes.is_empty()).then_some(Variant::Changed);
    Ok(Adjusted { changed: runs.variant.map(|_| definition), runs })
}

/// Also returns whether `from` and `until` could select the same tasks.
fn select(definition: &Definition, ids: &[String]) -> Result<(BackfillRuns, bool), ApiError> {
    let chosen = ids.iter().map(|id| position(definition, "tasks", id));
    let chosen = chosen.collect::<Result<BTreeSet<u32>, _>>()?;
    if chosen.is_empty() {
        return Ok((BackfillRuns::default(), true));
    }
    let needs = |at: &u32| definition.tasks[*at as usize].needs.iter();
    let needed: BTreeSet<u32> = chosen.iter().flat_map(needs).copied().collect();
    let single = |all: Vec<&u32>| (all.len() == 1).then(|| *all[0]);
    let first =
        single(chosen.iter().filter(|at| !needs(at).any(|it| chosen.contains(it))).collect());
    let last = single(chosen.difference(&needed).collect());
    let others = (0..).zip(&definition.tasks).filter(|(_, task)| task.hook.is_none());
    let excluded: Vec<u32> = others.map(|(at, _)| at).filter(|at| !chosen.contains(at)).collect();
    let is_range = select_tasks(definition, first, last)
        .is_some_and(|range| range.ended.iter().map(|task| &task.task).eq(&excluded));
    Ok((BackfillRuns { excluded, first, ..BackfillRuns::default() }, is_range))
}

/// Keeps only the graph and the parameters.
fn simulated(stored: &Definition) -> Definition {
    let noop = |task: &TaskDefinition| TaskDefinition {
        title: task.title.clone(),
        hook: task.hook,
        needs: task.needs.clone(),
        disabled: task.disabled,
        ..TaskDefinition::new(task.id.clone(), Action::Noop)
    };
    let mut definition = Definition {
        labels: stored.labels.clone(),
        params: stored.params.clone(),
        vars: stored.vars.clone(),
        timezone: stored.timezone.clone(),
        alerts: Some(Vec::new()),
        tasks: stored.tasks.iter().map(noop).collect(),
        source: stored.source.clone(),
        namespace: stored.namespace.clone(),
        ..Definition::default()
    };
    label(&mut definition, "simulate", "true");
    definition
}

/// The source of a changed definition is still the stored file, so labels show the changes.
fn label(definition: &mut Definition, field: &str, value: &str) {
    let name = format!("set-{field}").parse().expect("a field is a valid name");
    let end = value.floor_char_boundary(NAME_BYTES_MAX);
    definition.labels.insert(name, value[..end].to_owned());
}

fn has_kind(task: &TaskDefinition, kinds: &[WorkKind]) -> bool {
    kinds.iter().any(|kind| kind.is(task.action.kind()))
}

impl Draft {
    fn note(&mut self, field: &'static str, value: &str, needs: Needs) {
        label(&mut self.definition, field, value);
        self.changes.push((field, needs));
    }

    fn set_on_failure(&mut self, wanted: Option<OnFailure>) {
        let Some(wanted) = wanted.filter(|it| *it != self.definition.on_failure) else { return };
        self.definition.on_failure = wanted;
        match wanted {
            OnFailure::Stop => self.note("on_failure", "stop", Needs::Operator),
            OnFailure::Continue => self.note("on_failure", "continue", Needs::Approver),
        }
    }

    /// Gives a value to the tasks that `applies` to. `swap` stores it and returns the old value.
    /// Returns whether a task has changed.
    fn set_each(
        &mut self,
        (field, setting): (&'static str, Option<&TaskSetting>),
        applies: impl Fn(&TaskDefinition) -> bool,
        swap: impl Fn(&mut TaskDefinition, String) -> Option<String>,
    ) -> Result<bool, ApiError> {
        let Some(TaskSetting { name, except, .. }) = setting else { return Ok(false) };
        let is_plain = !name.contains(char::is_control) && !quorate_expression::is_template(name);
        if !is_plain || !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            return Err(invalid(field, format!("must be a name of 1 to {NAME_BYTES_MAX} bytes")));
        }
        let except: BTreeSet<&Name> = except.iter().collect();
        let tasks = self.definition.tasks.iter_mut();
        let tasks = tasks.filter(|task| applies(task) && !except.contains(&task.id));
        let old = tasks.map(|task| swap(task, name.clone()));
        let old = old.filter(|old| old.as_ref() != Some(name));
        // An operator may fill in a value, but not replace the author's.
        let needs = old.map(|old| if old.is_some() { Needs::Author } else { Needs::Approver });
        Ok(needs.max().inspect(|needs| self.note(field, name, *needs)).is_some())
    }

    fn set_placement(&mut self, settings: &RunSettings) -> Result<(), ApiError> {
        self.set_each(
            ("user", settings.user.as_ref()),
            |task| has_kind(task, &PROCESSES) || has_kind(task, &[WorkKind::Ssh]),
            |task, user| task.workspace.0.get_or_insert_default().user.replace(user),
        )?;
        let key: Name = "group".parse().expect("a valid name");
        self.set_each(
            ("group", settings.group.as_ref()),
            |task| matches!(task.action, Action::Work { .. } | Action::Workflow(_)),
            |task, group| task.demand.labels.insert(key.clone(), group),
        )
        .map(drop)
    }

    fn set_environment(
        &mut self,
        state: &State,
        setting: Option<&TaskSetting>,
    ) -> Result<(), ApiError> {
        let is_changed = self.set_each(
            ("environment", setting),
            |task| has_kind(task, &PROCESSES),
            |task, name| task.environment.replace(name),
        )?;
        let Some(TaskSetting { name, .. }) = setting.filter(|_| is_changed) else { return Ok(()) };
        let definition = &self.definition;
        if state.find_setting(SettingKind::Environment, &definition.namespace, name).is_none() {
            return Err(invalid("environment", format!("environment {name:?} not found")));
        }
        // An environment can send a secret elsewhere, or bring one of its own.
        let has_credentials = definition.has_api_access()
            || definition
                .tasks
                .iter()
                .any(|it| has_kind(it, &PROCESSES) && it.connections.is_some())
            || !secrets_named_by(state, definition).is_empty();
        if has_credentials || definition.environment.is_some() {
            self.changes.push(("environment", Needs::Author));
        }
        Ok(())
    }

    fn add_alerts(&mut self, state: &State, rules: &[AlertRule]) -> Result<(), ApiError> {
        let (namespace, channels) =
            (&self.definition.namespace, state.settings(SettingKind::Channel));
        let named: BTreeSet<&str> = rules.iter().flat_map(|it| &it.to).map(Name::as_str).collect();
        if let Some(name) = named.iter().find(|it| namespace.setting(&channels, it).is_none()) {
            return Err(invalid("alerts", format!("channel {name:?} not found")));
        }
        // A workflow without rules alerts the channels that have subscribed.
        let subscribed = namespace.entries(&channels).filter_map(|(name, setting)| {
            let SettingValue::Channel(channel) = &setting.value else { return None };
            let when = channel.when.iter().copied().filter(|kind| !kind.is_cluster_alert());
            Some(AlertRule { when: when.collect(), to: [name.local()].into() })
        });
        let subscribed = subscribed.filter(|rule| !rule.when.is_empty());
        let mut all = self.definition.alerts.clone().unwrap_or_else(|| subscribed.collect());
        let is_covered = |new: &AlertRule| {
            all.iter().any(|old| old.when.is_superset(&new.when) && old.to.is_superset(&new.to))
        };
        if !rules.iter().all(is_covered) {
            all.extend_from_slice(rules);
            self.definition.alerts = Some(all);
            self.note("alerts", &Vec::from_iter(named).join(","), Needs::Operator);
        }
        Ok(())
    }

    fn set_dated_params(
        &mut self,
        safeguard: Safeguard<'_>,
        DatedParams { templates, timezone, .. }: &DatedParams,
    ) -> Result<(), ApiError> {
        const FIELD: &str = "dated_params";
        if templates.is_empty() {
            return Ok(());
        }
        let definition = &mut self.definition;
        for (name, template) in templates {
            let unknown = || invalid(FIELD, format!("unknown parameter {name:?}"));
            let param = definition.params.get_mut(name.as_str()).ok_or_else(unknown)?;
            if !reads_only_the_run(template) {
                let why = format!("{name} must be a template over `run`, `ds` and `ds_nodash`");
                return Err(invalid(FIELD, why));
            }
            param.default = Some(Json::new(&Value::from(template.as_str())));
        }
        if let Some(zone) = timezone.as_ref().filter(|zone| Zone::named(zone).is_none()) {
            return Err(invalid(FIELD, format!("unknown time zone {zone:?}")));
        }
        if definition.timezone.is_none() && definition.schedules.is_empty() {
            definition.timezone.clone_from(timezone);
        }
        // The safeguards trust a default, so they would not see where these values lead.
        let guard = safeguard.guard();
        let is_sensitive = !Analysis::new(&guard).destinations(definition, false).is_empty();
        let names = Vec::from_iter(templates.keys().map(String::as_str)).join(",");
        self.note(FIELD, &names, if is_sensitive { Needs::Author } else { Needs::Approver });
        Ok(())
    }

    fn set_placeholders(&mut self, all: &BTreeMap<String, Name>) -> Result<(), ApiError> {
        let mut found = Vec::new();
        for (name, variable) in all {
            if !variable.as_str().chars().all(|c| c.is_alphanumeric() || c == '_') {
                let why = format!("variable {variable} must have only letters, digits and `_`");
                return Err(invalid("placeholders", why));
            }
            let (old, new) = (format!("${{{name}}}"), format!("${{{{ vars.{variable} }}}}"));
            if replace_in_definition(&mut self.definition, &old, &new) {
                found.push(name.as_str());
            }
        }
        if !found.is_empty() {
            self.note("placeholders", &found.join(","), Needs::Author);
        }
        Ok(())
    }
}

fn reads_only_the_run(template: &str) -> bool {
    let is_of_run =
        |path: &String| matches!(path.split('.').next(), Some("run" | "ds" | "ds_nodash"));
    quorate_expression::secrets(template).next().is_none()
        && quorate_expression::references(template).is_ok_and(|paths| paths.iter().all(is_of_run))
}

/// Returns whether the text was found.
fn replace_in_definition(definition: &mut Definition, old: &str, new: &str) -> bool {
    let mut is_found = false;
    let mut documents: Vec<&mut Json> =
        definition.params.values_mut().filter_map(|param| param.default.as_mut()).collect();
    for TaskDefinition { action, env, .. } in &mut definition.tasks {
        for text in env.values_mut().filter(|text| text.contains(old)) {
            (*text, is_found) = (text.replace(old, new), true);
        }
        match action {
            Action::Work { params, .. } => documents.push(params),
            Action::Workflow(call) => documents.push(&mut call.params),
            Action::Noop | Action::Switch(_) | Action::Approval(_) | Action::Wait(_) => {}
        }
    }
    for document in documents.into_iter().filter(|it| it.as_str().contains(old)) {
        let mut value = document.value();
        if replace(&mut value, old, new) {
            (*document, is_found) = (Json::new(&value), true);
        }
    }
    is_found
}

fn replace(value: &mut Value, old: &str, new: &str) -> bool {
    let inner: Vec<&mut Value> = match value {
        Value::String(text) if text.contains(old) => {
            *text = text.replace(old, new);
            return true;
        }
        Value::Array(items) => items.iter_mut().collect(),
        // The command that starts a script has variables of its own.
        Value::Object(all) => all.iter_mut().filter(|it| it.0 != "shell").map(|it| it.1).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Vec::new(),
    };
    inner.into_iter().map(|item| usize::from(replace(item, old, new))).sum::<usize>() > 0
}
