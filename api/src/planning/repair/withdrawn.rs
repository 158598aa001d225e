//! The parts of a repair that concern withdrawn results: `made_by` and `keep_results`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use quorate_model::command::KeepResults;
use quorate_model::plan::Dates;
use quorate_model::plan::withdrawal::{made_by, withdrawn_with};
use quorate_model::workflow::Definition;
use quorate_model::{
    Command, Date, DeployId, DeployRecord, LogIndex, Name, Namespace, SettingKey, State, UnixMs,
    Withdrawal,
};
use quorate_spec::Warning;
use quorate_wire::error::Code;
use quorate_wire::request::RepairRequest;

use super::{Remark, unreadable};
use crate::planning::rollback::still_active;
use crate::resource::deploy;
use crate::server::body::invalid;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;

/// How many dates are read at a time.
const PAGE_DATES: usize = 1_000;

/// The withdrawals with which a repair plans, where they differ from the stored ones.
pub(super) struct Assumed {
    pub(super) namespace: Namespace,
    pub(super) withdrawals: BTreeMap<Name, Vec<Withdrawal>>,
    /// The entry of the deploy whose results the request selects.
    pub(super) since: Option<LogIndex>,
    /// The workflows with later versions that are only assumed to have that deploy's fault.
    pub(super) uncertain: BTreeSet<Name>,
    /// The workflows of a repair that `repair_stale` starts.
    pub(super) automatic: BTreeSet<Name>,
}

fn stored(state: &State, name: &Name) -> Vec<Withdrawal> {
    state.workflows().get(name).map(|it| it.withdrawals.to_vec()).unwrap_or_default()
}

impl Assumed {
    pub(super) fn of(
        context: &RequestContext,
        name: Option<&Name>,
        request: &RepairRequest,
    ) -> Result<Self, ApiError> {
        let Some(id) = request.made_by else {
            if name.is_none() && !request.stale {
                return Err(invalid("made_by", "set made_by, asset or stale"));
            }
            return Ok(Self {
                namespace: name.map_or_else(|| context.caller.namespace().clone(), Name::namespace),
                withdrawals: BTreeMap::new(),
                since: None,
                uncertain: BTreeSet::new(),
                automatic: BTreeSet::new(),
            });
        };
        if !request.cells.is_empty() || !request.tasks.is_empty() {
            let detail = "a deploy selects its own tasks; leave out tasks and cells";
            return Err(invalid("made_by", detail));
        }
        let (app, record) = (&context.app, deploy::find_selected(context, DeployId(id))?);
        let code = record
            .workflows
            .iter()
            .filter_map(|it| app.with_state(|state| made_by(state, &record, it)));
        let values = record
            .settings
            .iter()
            .flat_map(|it| app.with_state(|state| with_setting(state, &record, &it.key)));
        let is_own = |it: &Withdrawal| it.since == record.created.index;
        let mut withdrawals: BTreeMap<_, _> = app.with_state(|state| {
            let all = record.namespace.entries(state.workflows());
            let own = all.filter(|(_, it)| it.withdrawals.iter().any(is_own));
            own.map(|(name, it)| (name.clone(), it.withdrawals.to_vec())).collect()
        });
        let (known, mut uncertain) = (withdrawals.clone(), BTreeSet::new());
        for (workflow, mut made) in code.chain(values) {
            // A rollback or a revert has said which versions were faulty.
            let is_code = |it: &Withdrawal| is_own(it) && it.versions.is_some();
            if is_code(&made) && known.get(&workflow).is_some_and(|all| all.iter().any(is_code)) {
                continue;
            }
            uncertain
                .extend(made.versions.as_ref().filter(|it| it.len() > 1).map(|_| workflow.clone()));
            let all = withdrawals
                .entry(workflow)
                .or_insert_with_key(|it| app.with_state(|state| stored(state, it)));
            made.kept
                .extend(all.iter().filter(|it| it.since == made.since).flat_map(|it| &it.kept));
            all.push(made);
        }
        if withdrawals.is_empty() {
            let detail = format!(
                "deploy {id} has no code or setting that was replaced since; first roll it back, or deploy a fix"
            );
            return Err(ApiError::new(Code::Conflict, detail));
        }
        let selected = withdrawals
            .iter()
            .filter(|(it, _)| name.is_none_or(|name| name == *it) && !request.keep_results);
        let own = selected
            .flat_map(|(name, all)| all.iter().filter(|it| is_own(it)).map(move |it| (name, it)));
        if let Some(active) = app.with_state(|state| still_active(state, own.clone())) {
            let detail = format!("{active}; cancel them, or wait until they end");
            return Err(ApiError::new(Code::Conflict, detail));
        }
        let namespace = name.map_or_else(|| record.namespace.clone(), Name::namespace);
        Ok(Self {
            namespace,
            withdrawals,
            since: Some(record.created.index),
            uncertain,
            automatic: BTreeSet::new(),
        })
    }

    /// Assumes that the results of some dates are fine. Returns the commands that say so.
    pub(super) fn keep(
        &mut self,
        app: &AppState,
        dates: BTreeMap<Name, Vec<UnixMs>>,
    ) -> Vec<Command> {
        let keep = |(workflow, dates): (Name, Vec<UnixMs>)| {
            let dates = Vec::from_iter(dates.into_iter().map(|at| (at, at)));
            let all = self.withdrawals.entry(workflow.clone());
            let all = all.or_insert_with_key(|it| app.with_state(|state| stored(state, it)));
            all.iter_mut().for_each(|it| it.kept.extend(&dates));
            Command::KeepResults(KeepResults { workflow, dates })
        };
        dates.into_iter().map(keep).collect()
    }
}

/// Returns the results that were made with the value which a deploy gave to a setting.
fn with_setting(state: &State, record: &DeployRecord, key: &SettingKey) -> Vec<(Name, Withdrawal)> {
    let (SettingKey::Setting(kind, name), since) = (key, record.created.index) else {
        return Vec::new();
    };
    let later = state.deploys().values().filter(|it| it.settings.iter().any(|it| it.key == *key));
    let changes = later
        .map(|it| it.created.index)
        .chain(state.settings(*kind).get(name).map(|it| it.changed.index));
    let Some(until) = changes.filter(|&index| index > since).min() else { return Vec::new() };
    let all = withdrawn_with(state, key, since).into_iter();
    all.map(|(name, it)| (name, Withdrawal { until, ..it })).collect()
}

/// Returns the dates in a range that have run since an entry, and that are withdrawn or stale.
pub(super) fn affected(
    app: &AppState,
    dates: &Dates<'_>,
    (name, since): (&Name, LogIndex),
    mut range: Range<UnixMs>,
) -> Result<Vec<Date>, ApiError> {
    let mut found = Vec::new();
    loop {
        let mut page = dates.with_runs(name, range.clone(), PAGE_DATES).map_err(unreadable)?;
        let next = page.get(PAGE_DATES - 1).map(|last| last.at);
        page.retain(|date| {
            date.runs.iter().any(|run| run.ended.is_none_or(|it| it.1.index > since))
        });
        for date in super::scope::with_staleness(dates, name, page)? {
            if !date.is_stale() && dates.withdrawn_tasks(name, &date).is_empty() {
                continue;
            }
            // The date of a sub-workflow is repaired through its caller.
            let newest = date.newest().map(|it| app.run(it.run)).transpose()?.flatten();
            found.extend(newest.is_none_or(|it| it.run.owning_parent().is_none()).then_some(date));
        }
        super::scope::check_count(found.len())?;
        let Some(end) = next else { return Ok(found) };
        range.end = end;
    }
}

/// Names the effects of withdrawn code on a date that its repair does not undo.
pub(super) fn left_behind(
    dates: &Dates<'_>,
    (name, latest): (&Name, &Definition),
    date: &Date,
) -> Vec<Remark> {
    let withdrawn = dates.withdrawn_tasks(name, date).into_iter();
    let removed = withdrawn.filter(|id| latest.position(id.as_str()).is_none());
    let messages = removed.map(|id| {
        format!("task {id} of {name} no longer exists, so nothing undoes its work; if it changed the data of another task, also repair that one with --task")
    });
    messages.map(|it| (it, Some(Warning::WithdrawnResults))).collect()
}

/// Adds the workflows that use one of `names`, directly or not. `uses` has each user and what it uses.
pub(super) fn with_users<'a>(
    mut names: BTreeSet<&'a Name>,
    uses: &[(&'a Name, &'a Name)],
) -> BTreeSet<&'a Name> {
    loop {
        let users =
            uses.iter().filter(|(user, used)| names.contains(used) && !names.contains(user));
        let users = Vec::from_iter(users.map(|(user, _)| *user));
        if users.is_empty() {
            return names;
        }
        names.extend(users);
    }
}
