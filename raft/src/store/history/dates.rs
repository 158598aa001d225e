//! The records from which the state of a date is computed, by workflow and logical date.
//!
//! `by_date` is an index of the stored runs. Older releases and transfers do not maintain it, so it
//! is reconciled with a workflow's runs before that workflow's first query. `expired` holds the
//! records of pruned runs. It cannot be rebuilt, so it is part of every transfer.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};
use std::sync::{Arc, MutexGuard, PoisonError};

use quorate_model::plan::PRUNE_MAX;
use quorate_model::{
    ArchivedRun, DATE_RUNS_MAX, EXPIRED_RECORDS_MAX, Expiry, Name, Namespace, Outline, Run, RunId,
    RunRecord, UnixMs, WorkflowPattern,
};

use super::condition::Need;
use super::index::{self, run_key};
use super::trees::{Trees, pack, unpack};
use super::{History, HistoryQuery};
use crate::error::HistoryError;
use crate::platform::kv::{self, Tree};

/// A key ends with the logical date and the creation index, both inverted, and the run id.
const SUFFIX_BYTES: usize = 32;

/// Counting a workflow's records takes a scan, so only one pruned run in this many causes a count.
/// The last bits of a run id are random.
const COUNTED_EVERY: u128 = 64;

const ALL_DATES: Range<UnixMs> = UnixMs(0)..UnixMs(u64::MAX);

impl History {
    /// Returns the records of at least the newest `dates_max` dates of a workflow in a range, in no
    /// particular order. A run may appear twice. Blocks.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn date_records(
        &self,
        workflow: &Name,
        range: Range<UnixMs>,
        dates_max: usize,
    ) -> Result<Vec<RunRecord>, HistoryError> {
        let verify = self.begin_read(Need::Dates)?;
        // A run moves through these three places in this order, so no read can miss it.
        let is_wanted = |it: &&ArchivedRun| {
            it.run.workflow == *workflow && range.contains(&it.run.logical_time)
        };
        let staged: Vec<_> = self.staged().iter().filter(is_wanted).cloned().collect();
        let trees = self.trees()?;
        self.reconcile(&trees, workflow)?;
        let mut found = newest(&*trees.by_date, workflow, range.clone(), dates_max)?;
        let expired = newest(&*trees.expired, workflow, range, dates_max)?;
        found.extend(expired.into_iter().map(|mut record| {
            record.is_expired = true;
            record
        }));
        found.extend(staged.iter().filter_map(|it| RunRecord::of(it.id, &it.run, &it.definition)));
        verify().map(|()| found)
    }

    /// Plans the pruning of runs, so that each workflow keeps about [`EXPIRED_RECORDS_MAX`]
    /// records of pruned runs, and none unless it `exists`. Blocks.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn plan_expiry(
        &self,
        runs: Vec<RunId>,
        exists: impl Fn(&Name) -> bool,
    ) -> Result<Expiry, HistoryError> {
        let verify = self.begin_read(Need::Everything)?;
        let (trees, mut added) = (self.trees()?, BTreeMap::<Name, Vec<_>>::new());
        for &id in &runs {
            if let Some(run) = self.run(id)? {
                added.entry(run.workflow.clone()).or_default().push((id, run.logical_time));
            }
        }
        let mut kept_from = BTreeMap::new();
        for (workflow, added) in added {
            if !exists(&workflow) {
                kept_from.insert(workflow, ALL_DATES.end);
                continue;
            }
            if added.iter().all(|(id, _)| id.0.as_u128() % COUNTED_EVERY != 1) {
                continue;
            }
            let mut dates: Vec<_> = added.into_iter().map(|(_, at)| at).collect();
            for pair in trees.expired.range(keys(&workflow, &ALL_DATES)) {
                dates.extend(parse_key(&pair?.0).map(|(at, _)| at));
            }
            dates.sort_unstable();
            if let Some(dropped) = dates.iter().rev().nth(EXPIRED_RECORDS_MAX) {
                kept_from.insert(workflow, UnixMs(dropped.0.saturating_add(1)));
            }
        }
        verify().map(|()| Expiry { runs, kept_from })
    }

    /// Plans the next batch that removes the runs and records of a deleted namespace, or returns
    /// `None` if none is left. Blocks.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn plan_purge(&self, namespace: &Namespace) -> Result<Option<Expiry>, HistoryError> {
        let verify = self.begin_read(Need::Everything)?;
        let is_own = |it: &&ArchivedRun| it.run.workflow.is_in(namespace);
        let mut runs: Vec<_> = self.staged().iter().filter(is_own).map(|it| it.id).collect();
        let (trees, workflows) = (self.trees()?, vec![WorkflowPattern::all(namespace).into()]);
        let query = HistoryQuery { workflows, children: true, ..HistoryQuery::default() };
        for listed in index::newest(&trees, &query)?.take(PRUNE_MAX) {
            runs.push(listed?.run());
        }
        let mut expiry = self.plan_expiry(runs, |_| false)?;
        if let Some(pair) = trees.expired.range(index::after(format!("{namespace}::"))).next() {
            let workflow = pair?.0.split(|&byte| byte == 0).next().and_then(index::parse_name);
            let workflow = workflow.filter(|it| it.is_in(namespace));
            expiry.kept_from.extend(workflow.map(|it| (it, ALL_DATES.end)));
        }
        verify().map(|()| Some(expiry).filter(|it| !it.kept_from.is_empty()))
    }

    /// Keeps the records of runs that are about to be pruned.
    pub(crate) fn expire(&self, expiry: &Expiry) -> Result<(), HistoryError> {
        let (trees, _guard, mut definitions) = (self.trees()?, self.pruned(), BTreeMap::new());
        for &id in &expiry.runs {
            let Some(value) = trees.runs.get(&run_key(id))? else { continue };
            if let Some(retired) = trees.retired(id, &value, &mut definitions)? {
                store(&*trees.expired, &retired)?;
                continue;
            }
            // The definition is in a damaged block.
            let key = key(id, &unpack(&value)?);
            if let Some(record) = trees.by_date.get(&key)? {
                trees.expired.insert(&key, record)?;
            }
        }
        for (workflow, &from) in expiry.kept_from.iter().filter(|(_, from)| from.0 > 0) {
            for pair in trees.expired.range(keys(workflow, &(UnixMs(0)..from))) {
                let (key, value) = pair?;
                trees.expired.remove_sized(&key, value.len())?;
            }
        }
        Ok(())
    }

    /// Makes a workflow's entries in `by_date` match its runs, unless they are known to.
    fn reconcile(&self, trees: &Trees, workflow: &Name) -> Result<(), HistoryError> {
        if trees.reconciled().workflows.contains(workflow) {
            return Ok(());
        }
        let imports = trees.reconciled().imports;
        let mut unmatched = BTreeMap::new();
        for pair in trees.by_date.range(keys(workflow, &ALL_DATES)) {
            let (key, _) = pair?;
            unmatched.extend(parse_key(&key).map(|(_, run)| (run, key)));
        }
        let workflows = vec![workflow.to_string()];
        let query = HistoryQuery { workflows, children: true, ..HistoryQuery::default() };
        let mut definitions = BTreeMap::new();
        for listed in index::newest(trees, &query)? {
            let listed = listed?;
            if unmatched.remove(&listed.run()).is_some() || listed.is_for_each() {
                continue;
            }
            // Locking for one run at a time excludes a prune without stalling apply.
            let _guard = self.pruned();
            let Some(value) = trees.runs.get(&run_key(listed.run()))? else { continue };
            if let Some(retired) = trees.retired(listed.run(), &value, &mut definitions)? {
                store(&*trees.by_date, &retired)?;
            }
        }
        for (run, key) in unmatched {
            let _guard = self.pruned();
            if !trees.runs.contains(&run_key(run))? && !self.damage.exists() {
                trees.by_date.remove(&key)?;
            }
        }
        let mut reconciled = trees.reconciled();
        if reconciled.imports == imports {
            reconciled.workflows.insert(workflow.clone());
        }
        Ok(())
    }
}

/// The workflows whose entries in `by_date` are complete.
#[derive(Debug, Default)]
pub(super) struct Reconciled {
    workflows: BTreeSet<Name>,
    /// Lets a reconciliation detect that an import overlapped it.
    imports: u64,
}

impl Trees {
    /// Call this after each imported record.
    pub(super) fn distrust_dates(&self) {
        let mut reconciled = self.reconciled();
        reconciled.workflows.clear();
        reconciled.imports += 1;
    }

    fn reconciled(&self) -> MutexGuard<'_, Reconciled> {
        self.reconciled.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn key(id: RunId, run: &Run) -> Vec<u8> {
    let (at, index) = ((!run.logical_time.0).to_be_bytes(), (!run.created.index.0).to_be_bytes());
    [run.workflow.as_str().as_bytes(), &[0], &at, &index, &run_key(id)].concat()
}

pub(super) fn parse_key(key: &[u8]) -> Option<(UnixMs, RunId)> {
    let suffix = key.last_chunk::<SUFFIX_BYTES>()?;
    let at = UnixMs(!u64::from_be_bytes(*suffix.first_chunk()?));
    Some((at, index::parse_run_key(suffix.last_chunk::<16>()?)?))
}

/// The keys of a range of dates, which must not be empty.
fn keys(workflow: &Name, range: &Range<UnixMs>) -> kv::Range {
    let last_of = |at: UnixMs| {
        let name = workflow.as_str().as_bytes();
        [name, &[0], &(!at.0).to_be_bytes(), &[u8::MAX; SUFFIX_BYTES]].concat()
    };
    (Bound::Excluded(last_of(range.end)), Bound::Included(last_of(range.start)))
}

/// Writes the length of the outline, the outline and the record. Segments compress the repetition.
pub(super) fn store(tree: &dyn Tree, retired: &ArchivedRun) -> Result<(), HistoryError> {
    let ArchivedRun { id, run, definition } = retired;
    let Some(record) = RunRecord::of(*id, run, definition) else { return Ok(()) };
    let outline = pack(&*record.outline);
    let length = (outline.len() as u64).to_be_bytes();
    tree.insert(&key(*id, run), [&length[..], &outline, &pack(&record)].concat())
}

/// Decodes records, and shares the outline between neighbors that have the same one.
#[derive(Default)]
pub(super) struct Decoder {
    encoded: Vec<u8>,
    outline: Arc<Outline>,
}

impl Decoder {
    pub(super) fn decode(&mut self, value: &[u8]) -> Result<RunRecord, HistoryError> {
        let parts = value.split_first_chunk().and_then(|(length, rest)| {
            rest.split_at_checked(usize::try_from(u64::from_be_bytes(*length)).ok()?)
        });
        let (outline, rest) = parts.ok_or_else(|| HistoryError("truncated date record".into()))?;
        if self.encoded != outline {
            (self.outline, self.encoded) = (Arc::new(unpack(outline)?), outline.to_vec());
        }
        let mut record: RunRecord = unpack(rest)?;
        record.outline = Arc::clone(&self.outline);
        Ok(record)
    }
}

/// Reads the newest dates of one tree, each with at most [`DATE_RUNS_MAX`] runs.
fn newest(
    tree: &dyn Tree,
    workflow: &Name,
    mut range: Range<UnixMs>,
    dates_max: usize,
) -> Result<Vec<RunRecord>, HistoryError> {
    let (mut found, mut decoder) = (Vec::new(), Decoder::default());
    let (mut dates, mut runs) = (0, 0);
    'seek: while !range.is_empty() {
        for pair in tree.range(keys(workflow, &range)) {
            let record = decoder.decode(&pair?.1)?;
            if record.logical_time < range.end {
                (range.end, dates, runs) = (record.logical_time, dates + 1, 0);
            }
            if dates > dates_max {
                break;
            }
            found.push(record);
            runs += 1;
            if runs == DATE_RUNS_MAX {
                continue 'seek;
            }
        }
        break;
    }
    Ok(found)
}
