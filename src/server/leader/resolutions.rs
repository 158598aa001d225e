//! Resolves the alerts about a date once the date has succeeded.
//!
//! Apply does this for a whole run. Several partial runs can complete a date too, and only the
//! history shows that.

use std::collections::BTreeSet;

use quorate_model::command::ResolveDate;
use quorate_model::plan::Dates;
use quorate_model::{
    AlertOutbox, Command, DateState, Name, Notification, Request, RunEnd, State, UnixMs,
};
use quorate_raft::{Node, platform};
use tokio::sync::broadcast::error::RecvError;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::propose;
use crate::dates::NodeDates;

type DateKey = (Name, UnixMs);

/// Checks all open problems when the term starts, and then the date of each archived run.
pub(super) async fn run(node: Node, term: u64, stop: CancellationToken) {
    let mut archived = node.archived_runs();
    let mut changed: Option<BTreeSet<DateKey>> = None;
    loop {
        let mut open: BTreeSet<DateKey> = node.with_state(|state| {
            let date = |one: &Notification| {
                Some((one.workflow()?.clone(), one.facts.as_ref()?.logical_time))
            };
            firing(state).filter_map(date).collect()
        });
        open.retain(|date| changed.as_ref().is_none_or(|changed| changed.contains(date)));
        let was_readable = node.history().decide(|| ()).is_some();
        if !open.is_empty() {
            let reader = node.clone();
            let plan = move || open.into_iter().filter_map(|date| resolve(&reader, date)).collect();
            let requests: Vec<Request> = platform::blocking(plan).await.unwrap_or_default();
            if !requests.is_empty() {
                propose(&node, term, &requests).await;
            }
        }
        let runs = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            runs = archived.recv() => runs,
        };
        changed = match runs {
            Ok(_) if !was_readable => None,
            Ok(runs) => Some(
                runs.iter().map(|one| (one.run.workflow.clone(), one.run.logical_time)).collect(),
            ),
            Err(RecvError::Lagged(_)) => None,
            Err(RecvError::Closed) => return,
        };
    }
}

fn firing(state: &State) -> impl Iterator<Item = &Notification> {
    state.outboxes().values().flat_map(AlertOutbox::firing)
}

fn resolve(node: &Node, (workflow, logical_time): DateKey) -> Option<Request> {
    let date = Dates::new(&NodeDates(node)).get(&workflow, logical_time);
    let date = date.inspect_err(|error| warn!(%error, "could not read the date of an alert"));
    let date = date.ok().filter(|date| date.state == DateState::Succeeded)?;
    let ends = date.runs.iter().filter_map(|run| run.ended);
    let succeeded_at =
        ends.filter(|(end, _)| *end == RunEnd::Succeeded).map(|(_, mark)| mark.at).max()?;
    let command = ResolveDate { workflow, logical_time, succeeded_at };
    let is_needed = node.with_state(|state| firing(state).any(|notice| command.covers(notice)));
    is_needed.then(|| Command::ResolveDate(command).into())
}
