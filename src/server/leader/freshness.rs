//! Records the overdue dates of the workflows that have `fresh_within`.
//!
//! A workflow is checked at its next deadline, and when a run may have changed one of its earlier
//! dates. A slow sweep finds the rest, such as a deleted run. The plan lives only in memory, and a
//! new leader begins by checking every workflow.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use quorate_model::plan::{Dates, FreshnessCheck};
use quorate_model::workflow::Definition;
use quorate_model::{
    ArchivedRun, Command, DurationMs, LogIndex, Name, Request, RunEnd, State, Trigger, UnixMs,
};
use quorate_raft::{Node, platform};
use tokio::sync::broadcast::error::RecvError;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::propose;
use crate::dates::NodeDates;

/// The longest sleep, so that new versions and a corrected clock are noticed.
const SLEEP_MAX: DurationMs = DurationMs(2_000);

/// The sweep rests at least this long after each workflow.
const SWEEP_REST: DurationMs = DurationMs(2_000);

/// It also rests this long for each record that it has read, which takes some microseconds.
const SWEEP_REST_PER_RECORD_MS: u64 = 20;

/// The delay after a check that could not read the history.
const RETRY_AFTER: DurationMs = DurationMs(10_000);

/// The most workflows checked between two proposals.
const CHECKS_MAX: usize = 100;

/// When to check each workflow, and from which date on.
#[derive(Default)]
struct Agenda {
    entries: BTreeMap<Name, (UnixMs, UnixMs)>,
    queue: BTreeSet<(UnixMs, Name)>,
    /// The watched workflows that read each workflow, directly or not. Each also reads itself.
    readers: BTreeMap<Name, Vec<Name>>,
    /// See [`Watchlist::changed`](quorate_model::Watchlist::changed).
    seen: LogIndex,
    /// The workflow that the sweep took last, and when it takes the next.
    swept: (Option<Name>, UnixMs),
}

impl Agenda {
    fn set(&mut self, name: &Name, at: UnixMs, from: UnixMs) {
        if let Some((before, _)) = self.entries.insert(name.clone(), (at, from)) {
            self.queue.remove(&(before, name.clone()));
        }
        self.queue.insert((at, name.clone()));
    }

    /// Checks all dates of a workflow at once.
    fn recheck(&mut self, name: &Name) {
        self.set(name, UnixMs(0), UnixMs(0));
    }

    /// Plans every workflow again if a definition or a calendar has changed.
    fn follow(&mut self, node: &Node) {
        let changed = node.with_state(|state| {
            let list = state.watchlist();
            let names = || Vec::from_iter(list.workflows.keys().cloned());
            (list.changed != self.seen).then(|| (list.changed, names(), definitions(state)))
        });
        let Some((index, names, definitions)) = changed else { return };
        let before = std::mem::take(&mut self.entries);
        (self.seen, self.queue, self.readers) = (index, BTreeSet::new(), BTreeMap::new());
        for name in &names {
            self.set(name, UnixMs(0), before.get(name).map_or(UnixMs(0), |(_, from)| *from));
            let (mut open, mut read) = (vec![name], BTreeSet::from([name]));
            while let Some(next) = open.pop() {
                self.readers.entry(next.clone()).or_default().push(name.clone());
                let used = definitions.get(next).into_iter().flat_map(|it| it.used_workflows());
                open.extend(used.map(|(_, other)| other).filter(|&other| read.insert(other)));
            }
        }
    }

    /// A first run can only complete a date, which matters once that date is overdue.
    fn note(&mut self, node: &Node, runs: &[ArchivedRun]) {
        for ArchivedRun { run, .. } in runs {
            let is_routine = run.end() == Some(RunEnd::Succeeded)
                && !run.is_preemptible()
                && matches!(
                    run.trigger,
                    Trigger::Schedule { .. } | Trigger::Event { .. } | Trigger::Task { .. }
                );
            let mut readers = self.readers.get(&run.workflow).cloned().unwrap_or_default();
            if is_routine && !readers.is_empty() {
                node.with_state(|state| readers.retain(|name| state.overdue(name).is_some()));
            }
            readers.iter().for_each(|name| self.recheck(name));
        }
    }

    /// Returns the workflow whose turn in the sweep has come.
    fn sweep(&mut self, now: UnixMs) -> Option<Name> {
        // The clock may have been set back.
        if now < self.swept.1 && self.swept.1.since(now) < DurationMs(3_600_000) {
            return None;
        }
        let after = self.swept.0.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let next = self.entries.range::<Name, _>((after, Bound::Unbounded)).next();
        let name = next.or_else(|| self.entries.first_key_value())?.0.clone();
        self.swept = (Some(name.clone()), now.after(SWEEP_REST));
        self.recheck(&name);
        Some(name)
    }

    fn due(&self, now: UnixMs) -> Vec<(Name, UnixMs)> {
        let due = self.queue.iter().take_while(|(at, _)| *at <= now).take(CHECKS_MAX);
        due.map(|(_, name)| (name.clone(), self.entries[name].1)).collect()
    }

    /// Plans the next check of a workflow. Returns the command that the last one calls for.
    fn record(&mut self, name: &Name, checked: Checked, now: UnixMs) -> Option<Request> {
        let Ok(Some(FreshnessCheck { change, next, green_until, .. })) = checked else {
            let at = if checked.is_ok() { UnixMs(u64::MAX) } else { now.after(RETRY_AFTER) };
            self.set(name, at, UnixMs(0));
            return None;
        };
        // Apply ignores a result that is out of date, so a change is checked again.
        let next = if change.is_some() { now.after(SLEEP_MAX) } else { next };
        self.set(name, next.max(now.after(DurationMs(100))), green_until);
        Some(Command::RecordOverdue(change?).into())
    }
}

type Checked = Result<Option<FreshnessCheck>, ()>;

fn definitions(state: &State) -> BTreeMap<Name, Arc<Definition>> {
    let all = state.workflows().iter().filter(|_| !state.watchlist().workflows.is_empty());
    all.map(|(name, it)| (name.clone(), Arc::clone(state.definition(it.latest().1.definition))))
        .collect()
}

fn check(node: &Node, (name, from): &(Name, UnixMs), now: UnixMs) -> Checked {
    let source = NodeDates(node);
    let checked = node.history().decide(|| Dates::new(&source).check_freshness(name, *from, now));
    checked.ok_or(())?.map_err(|error| warn!(%error, workflow = %name, "could not check its dates"))
}

/// Checks the watched workflows until the term ends.
pub(super) async fn run(node: Node, term: u64, stop: CancellationToken) {
    let (mut archived, mut agenda) = (node.archived_runs(), Agenda::default());
    node.compare_clocks().await;
    while !stop.is_cancelled() {
        let now = node.wall_time();
        agenda.follow(&node);
        let (swept, due) = (agenda.sweep(now), agenda.due(now));
        if !due.is_empty() {
            let reader = node.clone();
            let work =
                move || Vec::from_iter(due.into_iter().map(|it| (check(&reader, &it, now), it.0)));
            let mut requests = Vec::new();
            for (checked, name) in platform::blocking(work).await.unwrap_or_default() {
                if let Ok(Some(FreshnessCheck { cost, .. })) = &checked
                    && swept.as_ref() == Some(&name)
                {
                    let rest = DurationMs(*cost as u64 * SWEEP_REST_PER_RECORD_MS);
                    agenda.swept.1 = agenda.swept.1.after(rest);
                }
                requests.extend(agenda.record(&name, checked, now));
            }
            if !requests.is_empty() {
                propose(&node, term, &requests).await;
            }
        }
        let next = agenda.queue.first().map_or(SLEEP_MAX, |(at, _)| at.since(now).min(SLEEP_MAX));
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            runs = archived.recv() => match runs {
                Ok(runs) => agenda.note(&node, &runs),
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            },
            () = tokio::time::sleep(Duration::from_millis(next.0.max(1))) => {}
        }
    }
}
