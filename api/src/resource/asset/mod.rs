//! Assets: what the latest versions of the workflows read and write, and the state of its dates.
//!
//! Nothing is stored for an asset. The [`catalog`] comes from the definitions and from the newest
//! results of dbt, and the dates are those of the producing tasks.

mod catalog;
mod dbt;
mod details;
mod missing;
mod summary;

use std::sync::Arc;

use quorate_model::plan::Dates;
use quorate_model::{Name, Namespace};
use quorate_wire::error::Code;
use quorate_wire::suggest::nearest;
use quorate_wire::time::Time;
use quorate_wire::view::{AssetTask, AssetView, OpenDates, WorkflowSummary};

use super::date;
use crate::server::caller::Caller;
use crate::server::context::AppState;
use crate::server::error::ApiError;
pub(crate) use catalog::{Asset, Catalog};
pub(crate) use details::details;
pub(crate) use missing::missing_waits;
pub(crate) use summary::{Summaries, state_on};

/// The states of an asset.
pub(crate) const STATES: [&str; 9] =
    ["overdue", "failed", "stale", "missing", "running", "fresh", "empty", "source", "unknown"];

impl Asset {
    /// Whether a task that the caller may read uses the asset in its own namespace.
    pub(crate) fn is_visible(&self, caller: &Caller) -> bool {
        let mut tasks = self.producers.iter().chain(&self.readers);
        tasks.any(|it| it.workflow.is_in(&self.namespace) && caller.may_read(&it.workflow))
    }

    /// Returns the producers that the caller may read.
    pub(crate) fn producers_for<'a>(
        &'a self,
        caller: &Caller,
    ) -> impl Iterator<Item = &'a AssetTask> {
        self.producers.iter().filter(|it| caller.may_read(&it.workflow))
    }

    pub(crate) fn view(
        &self,
        caller: &Caller,
        summaries: &mut Summaries<'_>,
    ) -> Result<AssetView, String> {
        let (mut dates, mut latest, mut updated_at) = (OpenDates::default(), None, None);
        let (mut producers, mut is_overdue) =
            (Vec::from_iter(self.producers_for(caller).cloned()), false);
        let (mut first_open, mut is_running) = (None, false);
        for (at, AssetTask { workflow, task, .. }) in producers.iter().enumerate() {
            let summary = summaries.of(workflow)?;
            let Some(own) = task.as_ref().and_then(|id| summary.tasks.get(id)) else { continue };
            let OpenDates { failed, stale, missing, oldest, newest } = own.open.clone();
            is_running |= own.is_running;
            first_open = first_open.or_else(|| oldest.is_some().then_some(at));
            let oldest = dates.oldest.into_iter().chain(oldest).min();
            dates = OpenDates {
                failed: dates.failed + failed,
                stale: dates.stale + stale,
                missing: dates.missing + missing,
                oldest,
                newest: dates.newest.max(newest),
            };
            (latest, updated_at) = (latest.max(own.latest.clone()), updated_at.max(own.updated_at));
            is_overdue |= summary.overdue.is_some_and(|at| {
                own.newest_open >= Some(at)
                    || own
                        .latest
                        .as_ref()
                        .is_none_or(|it| it.0 < at || it.0 == at && summary.open.oldest.is_none())
            });
        }
        // The calendar and the repair of an asset are those of its first producer.
        producers[..first_open.map_or(0, |at| at + 1)].reverse();
        let state = match dates.counts().next() {
            _ if self.unknown.is_some() => "unknown",
            _ if producers.is_empty() => "source",
            _ if is_overdue => "overdue",
            Some((state, _)) => state,
            None if is_running => "running",
            None if latest.is_some() => "fresh",
            None => "empty",
        };
        Ok(AssetView {
            name: self.name.clone(),
            namespace: self.namespace.clone(),
            state: state.to_owned(),
            address: self.dataset.as_ref().map(|it| format!("{} {}", it.server, it.name)),
            unknown: self.unknown.map(str::to_owned),
            producers,
            latest_date: latest.map(|it| it.1),
            updated_at: updated_at.map(Time),
            dates,
        })
    }
}

impl Catalog {
    /// Returns the position of an asset. A table may also be named by its address or its last parts.
    pub(crate) fn find(&self, caller: &Caller, text: &str) -> Result<usize, ApiError> {
        let split = text
            .split_once("::")
            .and_then(|(it, rest)| Some((it.parse::<Namespace>().ok()?, rest)));
        let (namespace, name) = split.unwrap_or_else(|| (caller.namespace().clone(), text));
        let all = self
            .assets
            .iter()
            .enumerate()
            .filter(|(_, it)| it.namespace == namespace && it.is_visible(caller));
        if let Some((at, _)) = all.clone().find(|(_, it)| it.name == name) {
            return Ok(at);
        }
        let is_table = |it: &Asset| {
            let rest = it.dataset.as_ref().and_then(|it| it.name.strip_suffix(name));
            rest.is_some_and(|it| it.is_empty() || it.ends_with('.'))
        };
        let detail = match &Vec::from_iter(all.clone().filter(|(_, it)| is_table(it)).take(5))[..] {
            [(at, _)] => return Ok(*at),
            [] => {
                let known = Vec::from_iter(all.map(|(_, it)| it.name.as_str()));
                let near = nearest(name, &known);
                let near = Some(near).filter(|it| it.contains("did you mean")).unwrap_or_default();
                format!("asset {text} not found{near}")
            }
            several => {
                let names = Vec::from_iter(several.iter().map(|(_, it)| it.name.as_str()));
                format!("several assets end in {text}; choose one of {}", names.join(", "))
            }
        };
        Err(ApiError::new(Code::NoSuchAsset, detail))
    }
}

/// Runs queries of dates and their summaries on a thread that may block.
pub(crate) async fn read<T: Send + 'static>(
    app: &Arc<AppState>,
    read: impl FnOnce(&Dates<'_>, &mut Summaries<'_>) -> Result<T, String> + Send + 'static,
) -> Result<T, ApiError> {
    let own = Arc::clone(app);
    date::read(app, move |dates| read(dates, &mut Summaries::new(&own))).await
}

/// Adds to each workflow its dates that need a repair.
pub(crate) async fn with_dates(
    app: &Arc<AppState>,
    mut workflows: Vec<WorkflowSummary>,
) -> Result<Vec<WorkflowSummary>, ApiError> {
    read(app, move |_, summaries| {
        // The list is also useful while the history is under repair.
        let mut open = |name: &Name| Some(summaries.of(name).ok()?.open.clone());
        workflows.iter_mut().for_each(|it| it.dates = open(&it.name));
        Ok(workflows)
    })
    .await
}
