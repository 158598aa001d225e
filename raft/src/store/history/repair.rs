//! Repairs a damaged history while apply continues.
//!
//! A lost block hides records, and uncovers those that it had replaced or deleted. A peer with a
//! complete history corrects both. Without one, the node takes its missing records from all peers,
//! and compares the result with a *roster*: an undamaged tree that lists every run. The comparison
//! either proves the history complete or names the loss.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError};

use quorate_model::workflow::DefinitionId;
use quorate_model::{Run, RunId};

use super::condition::repairing;
use super::index::{self, run_key};
use super::trees::{Trees, unpack};
use super::{History, HistoryLoss, MISSING, Record, audit_log, dates};
use crate::error::HistoryError;
use crate::platform::damage::Findings;
use crate::platform::kv::ALL;

/// The trees that list every run.
const ROSTERS: [&str; 4] = ["runs", "uses", "by_end", "by_workflow"];

/// A repair in progress.
#[derive(Debug, Default)]
pub(super) struct Refill {
    /// The damage that the repair covers.
    findings: Findings,
    /// The runs that were pruned here since the repair began.
    pub(super) pruned: BTreeSet<RunId>,
    /// The runs that a complete peer sent, or that were archived here since the repair began.
    pub(super) confirmed: BTreeSet<RunId>,
}

impl Refill {
    fn roster(&self) -> Option<&'static str> {
        ROSTERS.into_iter().find(|name| !self.findings.trees.has(name))
    }

    /// Whether the roster lists a run. Without a roster, every run counts.
    fn lists(&self, trees: &Trees, id: RunId, run: &Run) -> Result<bool, HistoryError> {
        let Some(roster) = self.roster() else { return Ok(true) };
        match trees.index_entries(id, run).find(|entry| entry.name == roster) {
            Some(entry) => entry.tree.contains(&entry.key),
            None => trees.runs.contains(&run_key(id)),
        }
    }
}

/// The reason why a repair ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// A peer has sent a complete history.
    Copied,
    /// Every peer has sent an incomplete history. The cluster has made this many audit records.
    Exhausted { audit_records: u64 },
    /// An operator has accepted the loss. The dates of lost runs may keep their state.
    Accepted { keeps_dates: bool },
}

impl History {
    /// Starts a repair if the history is damaged, and returns whether it did. Peers must have applied
    /// at least as much as this node. All three repair methods block while a snapshot is being
    /// installed.
    pub(crate) fn begin_repair(&self) -> bool {
        let mut refill = self.pruned();
        let findings = self.damage.findings();
        *refill = (!findings.trees.is_empty()).then(|| Refill { findings, ..Refill::default() });
        refill.is_some()
    }

    /// Imports a peer's records, except runs that are `live` here or were pruned since the repair
    /// began. Only a peer that `is_complete` overrules local records.
    pub(crate) fn repair(
        &self,
        records: Vec<Record>,
        live: &BTreeSet<RunId>,
        is_complete: bool,
    ) -> Result<(), HistoryError> {
        let import = |record: Record, trees: &Trees, refill: &mut Refill| {
            let local = trees.value_of(&record)?;
            let mut is_wanted = is_complete || local.is_none();
            if let Record::Run { id, value } = &record {
                refill.confirmed.extend(is_complete.then_some(*id));
                if refill.pruned.contains(id) || value.is_empty() {
                    return Ok(());
                }
                if !is_complete && local.as_ref() != Some(value) {
                    let run: Run = unpack(value)?;
                    is_wanted = refill.lists(trees, *id, &run)?
                        && refill.findings.trees.has("runs")
                        && trees.is_latest(*id, &run, value)?.unwrap_or(is_wanted);
                }
            }
            let is_new = local.as_deref() != Some(record.value());
            if is_wanted && is_new { trees.import(record, live) } else { Ok(()) }
        };
        records
            .into_iter()
            .try_for_each(|record| self.step(|trees, refill| import(record, trees, refill)))
    }

    /// Rebuilds the indexes, and marks the history as complete or records its loss.
    pub(crate) fn end_repair(&self, mut ending: Ending) -> Result<(), HistoryError> {
        let (findings, roster) = self.step(|_, refill| Ok((refill.findings, refill.roster())))?;
        let trees = self.trees()?;
        // Earlier releases ignore a loss, and an upgrade must not suspend their workflows.
        if matches!(ending, Ending::Exhausted { .. }) && trees.inherited == Some(findings) {
            tracing::error!("the history lost finished runs before the upgrade");
            ending = Ending::Accepted { keeps_dates: false };
        }
        let mut lost = BTreeSet::new();
        for pair in trees.runs.range(ALL) {
            let Some(id) = index::parse_run_key(&pair?.0) else { continue };
            if !self.step(|trees, refill| self.check_run(trees, refill, id, ending))? {
                lost.insert(id);
            }
        }
        self.check_indexes(roster, ending, &mut lost)?;
        let has_dates = self.check_dates(&lost, ending)?;
        trees.distrust_dates();
        if let Ending::Exhausted { audit_records } = ending {
            let expected = if findings.trees.has("deeds") { audit_records } else { 0 };
            let loss = HistoryLoss {
                runs: lost.clone(),
                audit_records: audit_log::count_missing(&*trees.deeds, expected)?,
                has_unknown_runs: roster.is_none(),
                affects_dates: roster.is_none() || findings.trees.has("expired") || !has_dates,
            };
            if loss != HistoryLoss::default() {
                self.step(|trees, _| trees.save_damage())?;
                trees.sync()?;
                let loss = Some((findings, Arc::new(loss)));
                *self.loss.lock().unwrap_or_else(PoisonError::into_inner) = loss;
                return Ok(());
            }
        }
        self.drop_unusable(&lost)?;
        // The damaged files may go as soon as the damage is cleared.
        trees.sync()?;
        self.step(|trees, _| trees.clear_damage(findings))?;
        trees.sync()
    }

    /// Frees the memory of a repair, whether it succeeded or not.
    pub(crate) fn abandon_repair(&self) {
        *self.pruned() = None;
    }

    /// Runs one short step while apply is excluded. Fails if the repair must start again.
    fn step<T>(
        &self,
        take: impl FnOnce(&Trees, &mut Refill) -> Result<T, HistoryError>,
    ) -> Result<T, HistoryError> {
        let (trees, mut refill) = (self.trees()?, self.pruned());
        let refill = refill.as_mut().ok_or_else(repairing)?;
        self.covers(refill)?;
        take(&trees, refill)
    }

    /// Fails if there is new damage. Call this between finding a record absent and acting on that.
    fn covers(&self, refill: &Refill) -> Result<(), HistoryError> {
        if self.damage.findings() == refill.findings { Ok(()) } else { Err(repairing()) }
    }

    /// Indexes a stored run, or deletes it again. Returns `false` if a part of it is lost.
    fn check_run(
        &self,
        trees: &Trees,
        refill: &Refill,
        id: RunId,
        ending: Ending,
    ) -> Result<bool, HistoryError> {
        let Some(value) = trees.runs.get(&run_key(id))? else { return Ok(true) };
        let (run, is_suspect): (Run, _) = (unpack(&value)?, refill.findings.trees.has("runs"));
        let belongs = refill.confirmed.contains(&id)
            || if ending == Ending::Copied {
                !is_suspect
            } else {
                refill.lists(trees, id, &run)?
            };
        self.covers(refill)?;
        if !belongs {
            return trees.prune(&[id]).map(|()| true);
        }
        for entry in trees.index_entries(id, &run) {
            if !entry.tree.contains(&entry.key)? {
                entry.tree.insert(&entry.key, entry.value)?;
            }
        }
        let is_usable = trees.definitions.contains(&run.definition.0.to_be_bytes())?
            && !(is_suspect && trees.is_latest(id, &run, &value)? == Some(false));
        if is_usable && refill.findings.trees.has("by_date") {
            // The entry may be outdated. The next query writes it again.
            trees.by_date.remove(&dates::key(id, &run))?;
        }
        Ok(is_usable)
    }

    /// Finds index entries without a run. Entries of lost runs stay until the loss is accepted.
    fn check_indexes(
        &self,
        roster: Option<&str>,
        ending: Ending,
        lost: &mut BTreeSet<RunId>,
    ) -> Result<(), HistoryError> {
        let trees = self.trees()?;
        let mut indexes = trees.indexes();
        indexes.sort_by_key(|&(name, _)| Some(name) != roster);
        for (name, tree) in indexes {
            let mut check = |key: &[u8], refill: &Refill| {
                let used = || index::parse_use_key(key).map(|(_, run)| run);
                let id = if name == "uses" { used() } else { index::listed_run(key) };
                let Some(id) = id else { return Ok(()) };
                if trees.runs.contains(&run_key(id))? || !tree.contains(key)? {
                    return Ok(());
                }
                self.covers(refill)?;
                if roster.is_none_or(|roster| roster == name) {
                    lost.insert(id);
                }
                let is_kept = lost.contains(&id) && matches!(ending, Ending::Exhausted { .. });
                if is_kept { Ok(()) } else { tree.remove(key) }
            };
            tree.range(ALL).try_for_each(|pair| self.step(|_, refill| check(&pair?.0, refill)))?;
        }
        Ok(())
    }

    /// Returns whether every lost run still has the record for its date.
    fn check_dates(&self, lost: &BTreeSet<RunId>, ending: Ending) -> Result<bool, HistoryError> {
        let mut found = 0;
        for pair in self.trees()?.by_date.range(ALL).take_while(|_| !lost.is_empty()) {
            let (key, value) = pair?;
            if dates::parse_key(&key).is_some_and(|(_, run)| lost.contains(&run)) {
                found += 1;
                if ending == (Ending::Accepted { keeps_dates: true }) {
                    self.step(|trees, _| trees.expired.insert(&key, value))?;
                }
            }
        }
        Ok(found == lost.len())
    }

    /// Deletes the `lost` runs that lack their definition, and the definitions without a run.
    fn drop_unusable(&self, lost: &BTreeSet<RunId>) -> Result<(), HistoryError> {
        for &id in lost {
            self.step(|trees, refill| {
                let Some(run) = trees.run(id)? else { return Ok(()) };
                let is_defined = trees.definitions.contains(&run.definition.0.to_be_bytes())?;
                self.covers(refill)?;
                if is_defined { trees.update(id, &run) } else { trees.prune(&[id]) }
            })?;
        }
        for pair in self.trees()?.definitions.range(ALL) {
            let Ok(key) = <[u8; 16]>::try_from(pair?.0) else { continue };
            self.step(|trees, refill| {
                let definition = DefinitionId(u128::from_be_bytes(key));
                let is_used = trees.is_used(definition, RunId(uuid::Uuid::nil()))?;
                self.covers(refill)?;
                if is_used { Ok(()) } else { trees.definitions.remove(&key) }
            })?;
        }
        Ok(())
    }
}

impl Trees {
    /// Records unrepaired damage for the next start. The caller holds the lock of the repair.
    pub(super) fn save_damage(&self) -> Result<(), HistoryError> {
        let findings = self.damage.findings();
        if findings.trees.is_empty() || self.inherited == Some(findings) {
            return Ok(());
        }
        self.meta.insert(MISSING, findings.trees.0.to_be_bytes().to_vec())
    }

    /// Marks the history as complete, unless more than `repaired` has been found.
    pub(super) fn clear_damage(&self, repaired: Findings) -> Result<(), HistoryError> {
        self.recent.clear();
        if self.damage.clear(repaired) {
            self.meta.remove(MISSING)?;
            self.store.rewrite_damaged();
        }
        Ok(())
    }

    fn value_of(&self, record: &Record) -> Result<Option<Vec<u8>>, HistoryError> {
        match record {
            Record::Run { id, .. } => self.runs.get(&run_key(*id)),
            Record::Definition { id, .. } => self.definitions.get(&id.0.to_be_bytes()),
            Record::Deed { number, .. } => self.deeds.get(&audit_log::key(*number)),
            Record::Expired { key, .. } => self.expired.get(key),
        }
    }
}
