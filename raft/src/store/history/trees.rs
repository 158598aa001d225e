//! The history's trees, and the order of writes that keeps them consistent after a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use quorate_model::workflow::{Definition, DefinitionId};
use quorate_model::{
    Amendment, ArchivedRun, AuditRecord, FormatVersion, LateReport, LogStamp, Run, RunId,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::index::{self, Position, run_key};
use super::recent::RecentRuns;
use super::{MISSING, Record, audit_log, dates};
use crate::codec;
use crate::error::HistoryError;
use crate::platform::damage::{Damage, Findings, TreeSet};
use crate::platform::kv::{ALL, Store, Tree};

#[derive(Debug)]
pub(super) struct Trees {
    pub(super) store: Arc<dyn Store>,
    pub(super) runs: Box<dyn Tree>,
    pub(super) recent: RecentRuns,
    pub(super) definitions: Box<dyn Tree>,
    pub(super) uses: Box<dyn Tree>,
    pub(super) by_end: Box<dyn Tree>,
    pub(super) by_workflow: Box<dyn Tree>,
    pub(super) by_date: Box<dyn Tree>,
    pub(super) expired: Box<dyn Tree>,
    pub(super) reconciled: Mutex<dates::Reconciled>,
    pub(super) deeds: Box<dyn Tree>,
    pub(super) meta: Box<dyn Tree>,
    pub(super) damage: Arc<Damage>,
    /// The damage, if it is only a mark that an earlier release left.
    pub(super) inherited: Option<Findings>,
    /// The number of the newest audit record when the store was opened.
    last_audit_number: u64,
    /// The number of runs written since the store was opened.
    pub(super) runs_added: AtomicU64,
}

/// A run's entry in an index.
pub(super) struct IndexEntry<'a> {
    pub(super) name: &'static str,
    pub(super) tree: &'a dyn Tree,
    pub(super) key: Vec<u8>,
    pub(super) value: Vec<u8>,
}

/// The runs of a prune whose index entries are deleted.
#[derive(Default)]
struct Unlisted {
    ids: BTreeSet<RunId>,
    /// Each run with the size of its value, children before parents.
    runs: Vec<(RunId, usize)>,
    /// The last of these runs for each definition.
    definitions: BTreeMap<DefinitionId, RunId>,
}

impl Trees {
    pub(super) fn open(store: Arc<dyn Store>) -> Result<Self, HistoryError> {
        let deeds = store.tree("deeds")?;
        let last_audit_number = audit_log::newest(&*deeds, None).next().transpose()?;
        let (meta, damage, mut inherited) = (store.tree("meta")?, store.damage(), None);
        if let Some(mark) = meta.get(MISSING)? {
            let is_inherited = mark.is_empty() && !damage.exists();
            damage.report(mark.try_into().map(u16::from_be_bytes).map_or(TreeSet::ALL, TreeSet));
            inherited = is_inherited.then(|| damage.findings());
        }
        Ok(Self {
            runs: store.tree("runs")?,
            recent: RecentRuns::default(),
            definitions: store.tree("definitions")?,
            uses: store.tree("uses")?,
            by_end: store.tree("by_end")?,
            by_workflow: store.tree("by_workflow")?,
            by_date: store.tree("by_date")?,
            expired: store.tree("expired")?,
            reconciled: Mutex::default(),
            deeds,
            meta,
            damage,
            inherited,
            last_audit_number: last_audit_number.map_or(0, |record| record.number),
            runs_added: AtomicU64::new(0),
            store,
        })
    }

    /// Writes a run unless it is already stored, since a restart replays all runs after the last
    /// snapshot. The `by_workflow` key is written last, so its presence implies a complete write.
    pub(super) fn store(&self, retired: &ArchivedRun) -> Result<(), HistoryError> {
        let ArchivedRun { id, run, definition } = retired;
        let definition_key = run.definition.0.to_be_bytes();
        if !self.definitions.contains(&definition_key)? {
            self.definitions.insert(&definition_key, pack(&**definition))?;
        }
        if let Some(position) = Position::of(retired)
            && self.by_workflow.contains(&position.by_workflow(run.workflow.as_str()))?
            // The replay also restores a run from a damaged block.
            && self.runs.contains(&run_key(*id))?
        {
            return Ok(());
        }
        dates::store(&*self.by_date, retired)?;
        self.insert_run(*id, run, pack(&**run))
    }

    /// Writes an audit record unless it is already stored.
    pub(super) fn store_audit_record(&self, record: &AuditRecord) -> Result<(), HistoryError> {
        // An old backup may include records from after its state, whose numbers are used again.
        if record.number <= self.last_audit_number
            && let Some(stored) = self.deeds.get(&audit_log::key(record.number))?
            && unpack::<AuditRecord>(&stored)?.mark == record.mark
        {
            Ok(())
        } else {
            audit_log::store(&*self.deeds, record)
        }
    }

    /// Writes the run before its index entries, so that every listed run can be read.
    fn insert_run(&self, id: RunId, run: &Run, value: Vec<u8>) -> Result<(), HistoryError> {
        let Some(position) = Position::of_run(id, run) else { return Ok(()) };
        self.uses.insert(&index::use_key(run.definition, id), Vec::new())?;
        self.put_run(id, value)?;
        let summary = index::encode_summary(run);
        self.by_end.insert(&position.by_end(), summary.clone())?;
        self.by_workflow.insert(&position.by_workflow(run.workflow.as_str()), summary)?;
        self.runs_added.fetch_add(1, Ordering::Release);
        Ok(())
    }

    fn put_run(&self, id: RunId, value: Vec<u8>) -> Result<(), HistoryError> {
        self.runs.insert(&run_key(id), value).inspect(|()| self.recent.forget(id))
    }

    pub(super) fn indexes(&self) -> [(&'static str, &dyn Tree); 3] {
        [("uses", &*self.uses), ("by_end", &*self.by_end), ("by_workflow", &*self.by_workflow)]
    }

    pub(super) fn index_entries(
        &self,
        id: RunId,
        run: &Run,
    ) -> impl Iterator<Item = IndexEntry<'_>> {
        let entries = Position::of_run(id, run).map(|position| {
            [
                (index::use_key(run.definition, id), Vec::new()),
                (position.by_end(), index::encode_summary(run)),
                (position.by_workflow(run.workflow.as_str()), index::encode_summary(run)),
            ]
        });
        let entries = self.indexes().into_iter().zip(entries.into_iter().flatten());
        entries.map(|((name, tree), (key, value))| IndexEntry { name, tree, key, value })
    }

    /// Replaces a stored run. Its checksum goes to `uses`, because losing the new value would
    /// uncover the old one, which looks valid.
    pub(super) fn update(&self, id: RunId, run: &Run) -> Result<(), HistoryError> {
        let value = pack(run);
        self.uses.insert(&index::use_key(run.definition, id), checksum(&value))?;
        self.put_run(id, value)
    }

    /// Whether `value` has the run's latest change. `None` if no change is recorded.
    pub(super) fn is_latest(
        &self,
        id: RunId,
        run: &Run,
        value: &[u8],
    ) -> Result<Option<bool>, HistoryError> {
        let recorded = self.uses.get(&index::use_key(run.definition, id))?;
        Ok(recorded.filter(|sum| !sum.is_empty()).map(|sum| sum == checksum(value)))
    }

    /// Amends a stored run. Amendments never change indexed fields.
    pub(super) fn amend(
        &self,
        id: RunId,
        amendment: &Amendment,
        mark: LogStamp,
    ) -> Result<(), HistoryError> {
        let Some(value) = self.runs.get(&run_key(id))? else { return Ok(()) };
        let mut run: Run = unpack(&value)?;
        let changed = run.changed;
        run.amend(amendment, mark);
        // A replay skips a later report that the run already has, and must keep its stamp.
        run.changed = std::cmp::max_by_key(changed, mark, |stamp| stamp.index);
        self.update(id, &run)
    }

    /// Applies a late result to a stored run. The run's own result, which is indexed, stays.
    pub(super) fn accept_late_report(&self, report: &LateReport) -> Result<(), HistoryError> {
        let id = report.task.run;
        let Some(run) = self.run(id)? else { return Ok(()) };
        let key = run.definition.0.to_be_bytes();
        let Some(definition) = self.definitions.get(&key)? else { return Ok(()) };
        let definition = Arc::new(unpack::<Definition>(&definition)?);
        let mut found = ArchivedRun { id, run: Arc::new(run), definition };
        if found.accept_late_report(report) {
            // The run goes last, because a replay changes nothing once the run has the result.
            dates::store(&*self.by_date, &found)?;
            self.update(id, &found.run)?;
        }
        Ok(())
    }

    /// Deletes the runs after their index entries, so that an interrupted prune can be repeated.
    pub(super) fn prune(&self, ids: &[RunId]) -> Result<(), HistoryError> {
        let mut unlisted = Unlisted::default();
        ids.iter().try_for_each(|&id| self.unlist(id, &mut unlisted))?;
        for (definition, last) in unlisted.definitions {
            let key = definition.0.to_be_bytes();
            if !self.is_used(definition, last)?
                && !self.damage.exists()
                && let Some(value) = self.definitions.get(&key)?
            {
                self.definitions.remove_sized(&key, value.len())?;
            }
        }
        unlisted.runs.iter().try_for_each(|&(id, bytes)| {
            self.runs.remove_sized(&run_key(id), bytes).inspect(|()| self.recent.forget(id))
        })
    }

    fn unlist(&self, id: RunId, unlisted: &mut Unlisted) -> Result<(), HistoryError> {
        if !unlisted.ids.insert(id) {
            return Ok(());
        }
        let Some(value) = self.runs.get(&run_key(id))? else { return Ok(()) };
        let run: Run = unpack(&value)?;
        // Awaited child runs are pruned recursively. Retention normally prunes them first, in
        // bounded batches.
        for child in run.tasks.iter().flat_map(|task| &task.children) {
            if !unlisted.ids.contains(&child.run)
                && self.run(child.run)?.is_some_and(|found| found.is_part_of_parent())
            {
                self.unlist(child.run, unlisted)?;
            }
        }
        if let Some(position) = Position::of_run(id, &run) {
            self.by_end.remove(&position.by_end())?;
            self.by_workflow.remove(&position.by_workflow(run.workflow.as_str()))?;
        }
        self.by_date.remove(&dates::key(id, &run))?;
        self.uses.remove(&index::use_key(run.definition, id))?;
        unlisted.runs.push((id, value.len()));
        unlisted.definitions.insert(run.definition, id);
        Ok(())
    }

    /// Whether any run uses a definition. Looks after `pruned` first: ids mostly grow with time, so
    /// a scan from the start would pass the tombstones of all earlier prunes.
    pub(super) fn is_used(
        &self,
        definition: DefinitionId,
        pruned: RunId,
    ) -> Result<bool, HistoryError> {
        let key = |run| Bound::Included(index::use_key(definition, run));
        for (from, to) in [(pruned, RunId(Uuid::max())), (RunId(Uuid::nil()), pruned)] {
            if self.uses.range((key(from), key(to))).next().transpose()?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn run(&self, id: RunId) -> Result<Option<Run>, HistoryError> {
        self.runs.get(&run_key(id))?.map(|value| unpack(&value)).transpose()
    }

    /// Appends a run after its awaited child runs, until `all` holds `max` ids.
    pub(super) fn gather(
        &self,
        id: RunId,
        max: usize,
        all: &mut Vec<RunId>,
    ) -> Result<(), HistoryError> {
        let Some(run) = self.run(id)? else { return Ok(()) };
        for child in run.tasks.iter().flat_map(|task| &task.children) {
            if all.len() >= max {
                return Ok(());
            }
            if self.run(child.run)?.is_some_and(|found| found.is_part_of_parent()) {
                self.gather(child.run, max, all)?;
            }
        }
        if all.len() < max {
            all.push(id);
        }
        Ok(())
    }

    pub(super) fn import(
        &self,
        record: Record,
        live: &BTreeSet<RunId>,
    ) -> Result<(), HistoryError> {
        match record {
            Record::Run { id, value } if live.contains(&id) || value.is_empty() => Ok(()),
            Record::Run { id, value } => {
                let run: Run = unpack(&value)?;
                let is_replaced = self.runs.contains(&run_key(id))?;
                self.insert_run(id, &run, value)?;
                if is_replaced {
                    self.update(id, &run)?;
                    self.by_date.remove(&dates::key(id, &run))?;
                }
                self.distrust_dates();
                Ok(())
            }
            Record::Definition { id, value } => {
                unpack::<Definition>(&value)?;
                self.definitions.insert(&id.0.to_be_bytes(), value)?;
                self.distrust_dates();
                Ok(())
            }
            Record::Expired { key, value } => {
                // The log will archive a live run, and then expire it again.
                let run = dates::Decoder::default().decode(&value)?.run;
                if live.contains(&run) { Ok(()) } else { self.expired.insert(&key, value) }
            }
            Record::Deed { number, value } => {
                unpack::<AuditRecord>(&value)?;
                self.deeds.insert(&audit_log::key(number), value)
            }
        }
    }

    /// Drops runs without a definition, which were pruned during the export. Also drops definitions
    /// that no archived run uses.
    pub(super) fn drop_undefined_runs(&self) -> Result<(), HistoryError> {
        let mut used = BTreeSet::new();
        for item in self.uses.range(ALL) {
            let (key, _) = item?;
            let Some((definition, run)) = index::parse_use_key(&key) else { continue };
            if used.contains(&definition)
                || self.definitions.contains(&definition.0.to_be_bytes())?
            {
                used.insert(definition);
            } else {
                self.prune(&[run])?;
            }
        }
        for item in self.definitions.range(ALL) {
            let (key, _) = item?;
            let id = key.as_slice().try_into().map(|id| DefinitionId(u128::from_be_bytes(id)));
            if !id.is_ok_and(|id| used.contains(&id)) {
                self.definitions.remove(&key)?;
            }
        }
        Ok(())
    }

    pub(super) fn secure_room(&self) {
        self.store.secure_room();
    }

    pub(super) fn sync(&self) -> Result<(), HistoryError> {
        self.store.sync()
    }

    pub(super) fn clear(&self) -> Result<(), HistoryError> {
        let lists = [&self.by_end, &self.by_workflow, &self.by_date, &self.uses];
        let values = [&self.runs, &self.definitions, &self.deeds, &self.expired];
        lists
            .into_iter()
            .chain(values)
            .try_for_each(|tree| tree.clear())
            .inspect(|()| self.recent.clear())
    }

    /// Decodes a run and loads its definition. `known` caches definitions across calls.
    pub(super) fn retired(
        &self,
        id: RunId,
        value: &[u8],
        known: &mut BTreeMap<DefinitionId, Arc<Definition>>,
    ) -> Result<Option<ArchivedRun>, HistoryError> {
        let run: Run = unpack(value)?;
        let definition = if let Some(found) = known.get(&run.definition) {
            Arc::clone(found)
        } else {
            let found = self.definitions.get(&run.definition.0.to_be_bytes())?;
            // The definition is missing only while the run is being pruned.
            let Some(found) = found else { return Ok(None) };
            let found = Arc::new(unpack(&found)?);
            known.insert(run.definition, Arc::clone(&found));
            found
        };
        Ok(Some(ArchivedRun { id, run: Arc::new(run), definition }))
    }
}

fn checksum(value: &[u8]) -> Vec<u8> {
    crc32c::crc32c(value).to_le_bytes().to_vec()
}

/// Encodes a value after a format byte. The format is the oldest that can hold the value, so the
/// history stays readable for the previous release until the cluster uses something new.
pub(super) fn pack<T: Serialize>(value: &T) -> Vec<u8> {
    let (format, mut bytes) = codec::encode_oldest(FormatVersion::V1, value);
    bytes.insert(0, format.0);
    bytes
}

pub(super) fn unpack<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, HistoryError> {
    let Some((&format, mut body)) = bytes.split_first() else {
        return Err(HistoryError("empty value".into()));
    };
    let format = FormatVersion(format);
    if !format.is_supported() {
        return Err(HistoryError(format!(
            "unsupported value format {format}: written by a newer version"
        )));
    }
    let length = body.len() as u64;
    format
        .scope(|| codec::decode_from(&mut body, length))
        .map_err(|error| HistoryError(error.to_string()))
}
