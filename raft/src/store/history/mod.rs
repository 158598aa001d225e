//! The history: archived runs and audit records, in the ordered maps of a [`tiered`] store.
//!
//! Applying log entries adds and prunes records identically on every node. Writes are idempotent,
//! so replaying the log repairs whatever a crash interrupted. Nothing is durable before a
//! [checkpoint](History::checkpoint), and the log is retained until then.
//!
//! ```text
//! runs         run id                              → format, Run
//! definitions  definition id                       → format, Definition
//! uses         definition id, run id               → the run's checksum, if it changed in the history
//! by_end       end, newest first, run id           → logical date, duration, flags
//! by_workflow  name, 0, end, newest first, run id  → logical date, duration, flags
//! by_date      name, 0, latest date first, run id  → the run's record for the state of its date
//! expired      the same                            → the same, for a run that was pruned
//! deeds        number, newest first                → format, audit record
//! meta         "durable"                           → log index up to which the history is complete
//!              "missing"                           → the trees that have unrepaired damage
//! ```
//!
//! Awaited child runs have their own end byte. A definition is deleted with its last use.

mod audit_log;
mod condition;
#[cfg(test)]
mod damage_tests;
mod dates;
mod index;
mod recent;
mod repair;
#[cfg(test)]
pub(crate) mod tests;
mod tiered;
mod transfer;
mod trees;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{SystemTime, UNIX_EPOCH};

use quorate_model::plan::{Finished, HistoryEntry};
use quorate_model::{
    Amendment, ArchivedRun, AuditRecord, Feature, FormatVersion, LateReport, LogIndex, LogStamp,
    Name, Renames, Run, RunEnd, RunId, RunOutline, RunSummary, UnixMs,
};

use crate::error::HistoryError;
use crate::platform;
use crate::platform::damage::{Damage, Findings, TreeSet};
use condition::Need;
use index::{Position, run_key};
use repair::Refill;
use tiered::TieredStore;
use trees::Trees;

pub(crate) use condition::repairing;
pub use condition::{HistoryCondition, HistoryLoss};
pub(crate) use repair::Ending;
pub(crate) use transfer::{Page, Record, RecordId};

/// The most runs that [`History::list`] returns: the largest API page, plus one to detect a next
/// page.
pub const LIST_RUNS_MAX: usize = 1_001;

/// The most runs that [`History::summaries`] returns.
pub const SUMMARIES_MAX: usize = 10_000;

const DURABLE: &[u8] = b"durable";
const MISSING: &[u8] = b"missing";

/// Which finished runs to list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryQuery {
    /// Pagination cursor: only runs older than this `(created at, id)`.
    pub before: Option<(UnixMs, RunId)>,
    /// Only runs of these workflows, as names or patterns such as `sales-*`. Empty means all.
    pub workflows: Vec<String>,
    /// Only runs with these results. Empty means all.
    pub ends: Vec<RunEnd>,
    /// Whether to include child runs that a task of another run waited for.
    pub children: bool,
    /// The maximum number of runs, capped at [`LIST_RUNS_MAX`].
    pub limit: usize,
}

/// The archive of finished runs that have left the live state.
///
/// A read fails if damage may have changed its result; see [`condition`](Self::condition).
#[derive(Debug)]
pub struct History {
    /// `None` once closed.
    trees: RwLock<Option<Arc<Trees>>>,
    /// Runs that have left the live state but are not stored yet. Keeps them readable in between.
    staged: Mutex<Vec<ArchivedRun>>,
    /// The repair in progress.
    ///
    /// Also the lock for adding or removing runs. A run spans several keys, and cleanup must not
    /// see a partial write.
    refill: Mutex<Option<Refill>>,
    damage: Arc<Damage>,
    /// The result of the last repair that could not restore everything, and the damage it covered.
    loss: Mutex<Option<(Findings, Arc<HistoryLoss>)>>,
    /// Runs are stored under the name that their workflow had, and are read with its current one.
    renames: RwLock<Arc<Renames>>,
}

impl History {
    /// Opens the history in `dir`, creating it if needed.
    pub(crate) fn open(dir: &Path) -> Result<Self, HistoryError> {
        // Sled often panics on corrupt files instead of returning an error.
        let open = || Trees::open(platform::store(dir, TieredStore::open)?);
        let opened = std::panic::catch_unwind(AssertUnwindSafe(open));
        let trees = opened.unwrap_or_else(|_| Err(HistoryError("its files are corrupt".into())))?;
        Ok(Self {
            damage: Arc::clone(&trees.damage),
            loss: Mutex::default(),
            renames: RwLock::default(),
            trees: RwLock::new(Some(Arc::new(trees))),
            staged: Mutex::default(),
            refill: Mutex::default(),
        })
    }

    /// Opens the history in `dir`, and marks it for repair unless it is complete up to `index`. A
    /// damaged store of format 1 cannot take writes, so it is moved aside.
    pub(crate) fn open_or_set_aside(dir: &Path, index: LogIndex) -> Result<Self, HistoryError> {
        let problem = match Self::open(dir) {
            Ok(history) => match history.durable()? {
                durable if durable >= index => return history.with_damage_saved(),
                durable if TieredStore::is_tiered(dir) => {
                    tracing::error!(%durable, expected = %index, "the history has lost recent changes");
                    history.damage.report(TreeSet::ALL);
                    return history.with_damage_saved();
                }
                durable => format!("it is complete only up to {durable}, expected {index}"),
            },
            Err(error) => error.0,
        };
        if dir.exists() {
            let aside = set_aside(dir).map_err(|error| HistoryError(error.to_string()))?;
            tracing::error!(
                "the history of finished runs is unusable: {problem}; moved it to {} and \
                 rebuilding it from the log and from another node, if there is one",
                aside.display()
            );
        }
        let history = Self::open(dir)?;
        history.damage.report(TreeSet::ALL);
        history.with_damage_saved()
    }

    fn with_damage_saved(self) -> Result<Self, HistoryError> {
        if self.damage.exists() {
            self.checkpoint(LogIndex(0))?;
        }
        Ok(self)
    }

    /// Returns an archived run, or `None` if the run is still live, pruned or unknown.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn get(&self, run: RunId) -> Result<Option<ArchivedRun>, HistoryError> {
        let staged = self.staged().iter().find(|retired| retired.id == run).cloned();
        let found = if staged.is_some() {
            staged
        } else {
            self.checked(Need::Run(run), || match self.stored(run)? {
                None => self.checked(Need::Absence, || Ok(None)),
                found => Ok(found),
            })?
        };
        Ok(found.map(|found| self.renames().follow_run(found)))
    }

    fn stored(&self, run: RunId) -> Result<Option<ArchivedRun>, HistoryError> {
        let trees = self.trees()?;
        let slot = trees.recent.slot(run);
        if let Some(retired) = slot.get() {
            return Ok(Some(retired.clone()));
        }
        let Some(value) = trees.runs.get(&run_key(run))? else { return Ok(None) };
        let retired = trees.retired(run, &value, &mut BTreeMap::new())?;
        Ok(retired.map(|retired| slot.get_or_init(|| retired).clone()))
    }

    /// Finished runs, newest first.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn list(&self, query: &HistoryQuery) -> Result<Vec<ArchivedRun>, HistoryError> {
        self.checked(Need::Remains, || self.list_runs(query, false))
    }

    /// Like [`list`](Self::list), but skips the child runs of `for_each` tasks without reading
    /// them. This uses an index flag, so it cannot skip runs stored by release 0.1.0.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn list_skipping_for_each(
        &self,
        query: &HistoryQuery,
    ) -> Result<Vec<ArchivedRun>, HistoryError> {
        self.checked(Need::Remains, || self.list_runs(query, true))
    }

    fn list_runs(
        &self,
        query: &HistoryQuery,
        skip_for_each: bool,
    ) -> Result<Vec<ArchivedRun>, HistoryError> {
        let (limit, asked, renames) = (query.limit.min(LIST_RUNS_MAX), query, self.renames());
        let query = &self.with_former_names(query);
        // A pattern may match only the former name.
        let followed = |it| Some(renames.follow_run(it)).filter(|it| index::matches(asked, it));
        let staged: Vec<ArchivedRun> = self
            .staged()
            .iter()
            .filter(|retired| index::matches(query, retired))
            .filter(|retired| !(skip_for_each && retired.run.items().is_some()))
            .cloned()
            .filter_map(followed)
            .collect();
        let trees = self.trees()?;
        let (mut found, mut definitions) = (Vec::new(), BTreeMap::new());
        let wanted = index::newest(&trees, query)?.filter(|listed| {
            !(skip_for_each && listed.as_ref().is_ok_and(index::Listed::is_for_each))
        });
        for listed in wanted {
            // A lost run is listed but not found, and must not shorten the page.
            if found.len() >= limit {
                break;
            }
            let id = listed?.run();
            let Some(value) = trees.runs.get(&run_key(id))? else { continue };
            found.extend(trees.retired(id, &value, &mut definitions)?.and_then(followed));
        }
        found.extend(staged);
        found.sort_by_key(Position::of);
        found.dedup_by_key(|retired| retired.id);
        found.truncate(limit);
        Ok(found)
    }

    /// Like [`list`](Self::list), but reads only an index, and caps the limit at [`SUMMARIES_MAX`].
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn summaries(&self, query: &HistoryQuery) -> Result<Vec<RunSummary>, HistoryError> {
        self.read_index(query, RunSummary::of, index::Listed::summary, |summary| summary)
    }

    /// Like [`list_skipping_for_each`](Self::list_skipping_for_each), but decodes only child runs.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn outlines(&self, query: &HistoryQuery) -> Result<Vec<RunOutline>, HistoryError> {
        self.read_index(
            query,
            |id, run| RunOutline::of(id, run).filter(|outline| !outline.is_for_each),
            |listed, trees| if listed.is_for_each() { Ok(None) } else { listed.outline(trees) },
            |outline| &outline.summary,
        )
    }

    /// Merges the staged runs with the index, newest first. A run that maps to `None` is skipped.
    fn read_index<T>(
        &self,
        query: &HistoryQuery,
        of_staged: fn(RunId, &Run) -> Option<T>,
        of_listed: fn(&index::Listed, &Trees) -> Result<Option<T>, HistoryError>,
        summary: fn(&T) -> &RunSummary,
    ) -> Result<Vec<T>, HistoryError> {
        let verify = self.begin_read(Need::Remains)?;
        let (limit, query) = (query.limit.min(SUMMARIES_MAX), &self.with_former_names(query));
        let mut found: Vec<T> = self
            .staged()
            .iter()
            .filter(|retired| index::matches(query, retired))
            .filter_map(|retired| of_staged(retired.id, &retired.run))
            .collect();
        let trees = self.trees()?;
        let stored = index::newest(&trees, query)?;
        let stored = stored.filter_map(|it| it.and_then(|it| of_listed(&it, &trees)).transpose());
        for item in stored.take(limit) {
            found.push(item?);
        }
        found.sort_by_key(|item| Reverse((summary(item).created_at, summary(item).run)));
        found.dedup_by_key(|item| summary(item).run);
        found.truncate(limit);
        verify().map(|()| found)
    }

    /// Summarizes a workflow's runs created at or after `since`, in no particular order. Excludes
    /// awaited child runs. Reads only an index.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn run_summaries(
        &self,
        workflow: &str,
        since: UnixMs,
    ) -> Result<Vec<RunSummary>, HistoryError> {
        let query =
            HistoryQuery { workflows: vec![workflow.to_owned()], ..HistoryQuery::default() };
        let query = self.with_former_names(&query);
        let staged: Vec<RunSummary> = self
            .staged()
            .iter()
            .filter(|retired| index::matches(&query, retired) && retired.run.created.at >= since)
            .filter_map(|retired| RunSummary::of(retired.id, &retired.run))
            .collect();
        let mut summaries = Vec::new();
        for name in &query.workflows {
            let read = || index::run_summaries(&*self.trees()?, name, since);
            summaries.append(&mut self.checked(Need::Remains, read)?);
        }
        summaries.retain(|summary| staged.iter().all(|staged| staged.run != summary.run));
        summaries.extend(staged);
        Ok(summaries)
    }

    /// Returns up to `limit` audit records, newest first, with numbers below `before` if given.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn audit_records(
        &self,
        before: Option<u64>,
        limit: usize,
    ) -> Result<Vec<AuditRecord>, HistoryError> {
        self.checked(Need::Remains, || {
            audit_log::newest(&*self.trees()?.deeds, before).take(limit).collect()
        })
    }

    /// Lists every finished run that this node has, even during a repair. Loads a whole index, so
    /// prefer [`entries_of`](Self::entries_of).
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn finished(&self) -> Result<Vec<Finished>, HistoryError> {
        index::finished(&*self.trees()?).collect()
    }

    /// Like [`finished`](Self::finished), with more facts about each run.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn entries(&self) -> Result<Vec<HistoryEntry>, HistoryError> {
        self.checked(Need::Remains, || index::entries(&*self.trees()?))
    }

    /// Lists the workflows that have finished runs, with one index lookup for each.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn workflows(&self) -> Result<Vec<Name>, HistoryError> {
        let (stored, renames) =
            (self.checked(Need::Remains, || index::workflows(&*self.trees()?))?, self.renames());
        let current: BTreeSet<_> = stored.iter().map(|name| renames.current(name)).collect();
        Ok(current.into_iter().cloned().collect())
    }

    /// Streams the [`entries`](Self::entries) of one workflow, newest first.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn entries_of(
        &self,
        workflow: &Name,
    ) -> Result<impl Iterator<Item = Result<HistoryEntry, HistoryError>> + use<>, HistoryError>
    {
        let query = HistoryQuery { workflows: vec![workflow.to_string()], ..Default::default() };
        let verify = self.begin_read(Need::Everything)?;
        let (listed, workflow) =
            (index::newest(&*self.trees()?, &self.with_former_names(&query))?, workflow.clone());
        // The end is verified too, because the last block may have been skipped.
        Ok(listed.map(Some).chain([None]).filter_map(move |listed| {
            let listed = verify().and_then(|()| listed.transpose()).transpose()?;
            Some(listed.map(|listed| listed.entry(workflow.clone())))
        }))
    }

    /// Counts the runs that were added since the history was opened.
    ///
    /// # Errors
    ///
    /// If the node has stopped.
    pub fn runs_added(&self) -> Result<u64, HistoryError> {
        Ok(self.trees()?.runs_added.load(Ordering::Acquire))
    }

    /// Like [`get`](Self::get), but faster because it does not read the run's definition. Returns
    /// `None` for a lost run too.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn run(&self, id: RunId) -> Result<Option<Arc<Run>>, HistoryError> {
        let followed = |mut run: Arc<Run>| {
            let current = self.renames().current(&run.workflow).clone();
            if current != run.workflow {
                Arc::make_mut(&mut run).workflow = current;
            }
            run
        };
        if let Some(staged) = self.staged().iter().find(|retired| retired.id == id) {
            return Ok(Some(followed(Arc::clone(&staged.run))));
        }
        let value = self.checked(Need::Remains, || self.trees()?.runs.get(&run_key(id)))?;
        value.map(|value| trees::unpack(&value).map(Arc::new).map(followed)).transpose()
    }

    /// Expands `runs` with their awaited child runs, children before parents. Returns at most
    /// `max`, because one run can have thousands of children.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn with_descendants(&self, runs: &[RunId], max: usize) -> Result<Vec<RunId>, HistoryError> {
        let verify = self.begin_read(Need::Everything)?;
        let (trees, mut all) = (self.trees()?, Vec::new());
        for &run in runs {
            if all.len() >= max {
                break;
            }
            trees.gather(run, max, &mut all)?;
        }
        verify().map(|()| all)
    }

    /// Takes the former names from the state. Call this while the state is locked.
    pub(crate) fn follow(&self, renames: &Arc<Renames>) {
        self.renames.write().unwrap_or_else(PoisonError::into_inner).clone_from(renames);
    }

    fn renames(&self) -> Arc<Renames> {
        Arc::clone(&self.renames.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn with_former_names(&self, query: &HistoryQuery) -> HistoryQuery {
        let (mut wider, renames) = (query.clone(), self.renames());
        let is_named =
            |name: &Name| query.workflows.iter().any(|it| index::covers(it, name.as_str()));
        let former = renames.all().filter(|(_, current)| is_named(current));
        wider.workflows.extend(former.map(|(name, _)| name.to_string()));
        wider
    }

    /// Buffers runs that leave the live state. Must be fast, because the state lock is held.
    pub(crate) fn stage(&self, retired: &[ArchivedRun]) {
        if !retired.is_empty() {
            self.staged().extend_from_slice(retired);
        }
    }

    /// Writes the staged runs to the store.
    pub(crate) fn store_staged(&self) -> Result<(), HistoryError> {
        let staged = self.staged().clone();
        if staged.is_empty() {
            return Ok(());
        }
        let (trees, mut refill) = (self.trees()?, self.pruned());
        refill.iter_mut().for_each(|it| it.confirmed.extend(staged.iter().map(|run| run.id)));
        for retired in &staged {
            trees.store(retired)?;
        }
        self.staged().drain(..staged.len());
        Ok(())
    }

    /// Stores audit records and drops those beyond the retention limit.
    pub(crate) fn record(&self, deeds: &[AuditRecord]) -> Result<(), HistoryError> {
        let trees = self.trees()?;
        deeds.iter().try_for_each(|record| trees.store_audit_record(record))
    }

    /// Applies amendments to archived runs. Unknown runs are ignored.
    pub(crate) fn amend(
        &self,
        amended: &[(RunId, Amendment, LogStamp)],
    ) -> Result<(), HistoryError> {
        let (trees, _guard) = (self.trees()?, self.restart_repair());
        amended.iter().try_for_each(|(run, amendment, mark)| trees.amend(*run, amendment, *mark))
    }

    /// Applies the late result of an attempt to its archived run. An unknown run is ignored.
    pub(crate) fn accept_late_report(&self, report: &LateReport) -> Result<(), HistoryError> {
        self.store_staged()?;
        let (trees, _guard) = (self.trees()?, self.restart_repair());
        trees.accept_late_report(report)
    }

    /// Deletes runs.
    pub(crate) fn prune(&self, runs: &[RunId]) -> Result<(), HistoryError> {
        let trees = self.trees()?;
        let mut refill = self.pruned();
        refill.iter_mut().for_each(|refill| refill.pruned.extend(runs));
        trees.prune(runs)
    }

    /// Syncs the store and records that the history is complete up to `index`.
    pub(crate) fn checkpoint(&self, index: LogIndex) -> Result<(), HistoryError> {
        let trees = self.trees()?;
        let upto = index.max(self.durable()?);
        let guard = self.pruned();
        trees.save_damage()?;
        drop(guard);
        trees.meta.insert(DURABLE, upto.0.to_be_bytes().to_vec())?;
        trees.sync()
    }

    /// From format 2, moves the history to compressed segments in the background. Older releases
    /// must already be locked out of the data directory. Blocks.
    pub(crate) fn use_format(&self, format: FormatVersion) -> Result<(), HistoryError> {
        if format.has(Feature::HistorySegments) { self.trees()?.store.upgrade() } else { Ok(()) }
    }

    /// Verifies the checksum of every segment. Blocks.
    pub(crate) fn check(&self) -> Result<(), HistoryError> {
        self.trees()?.store.check()
    }

    /// Reads every file to find damage, until `pace` returns `false`. Blocks.
    pub(crate) fn scrub(&self, pace: &mut dyn FnMut(u64) -> bool) {
        if let Ok(trees) = self.trees() {
            trees.store.scrub(&mut |bytes| pace(bytes) && self.trees().is_ok());
        }
    }

    /// Preallocates disk space for upcoming writes.
    pub(crate) fn secure_room(&self) {
        // A closed history needs no space.
        if let Ok(trees) = self.trees() {
            trees.secure_room();
        }
    }

    /// The log index up to which the history is complete and durable.
    pub(crate) fn durable(&self) -> Result<LogIndex, HistoryError> {
        let value = self.trees()?.meta.get(DURABLE)?;
        let bytes = value.and_then(|value| value.try_into().ok()).map(u64::from_be_bytes);
        Ok(LogIndex(bytes.unwrap_or(0)))
    }

    /// Whether records may be missing, during a repair or after a loss that is not accepted yet.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn is_missing_runs(&self) -> Result<bool, HistoryError> {
        self.trees().map(|_| self.damage.exists())
    }

    /// Closes the store. Every later call fails.
    pub(crate) fn close(&self) {
        *self.trees.write().unwrap_or_else(PoisonError::into_inner) = None;
    }

    fn trees(&self) -> Result<Arc<Trees>, HistoryError> {
        let trees = self.trees.read().unwrap_or_else(PoisonError::into_inner);
        trees.clone().ok_or_else(|| HistoryError("the node has stopped".into()))
    }

    fn pruned(&self) -> MutexGuard<'_, Option<Refill>> {
        self.refill.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks for a change to a stored run. A page from a peer could undo it, so a repair restarts.
    fn restart_repair(&self) -> MutexGuard<'_, Option<Refill>> {
        let mut refill = self.pruned();
        *refill = None;
        refill
    }

    fn staged(&self) -> MutexGuard<'_, Vec<ArchivedRun>> {
        self.staged.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Renames a directory out of the way and returns its new path.
fn set_aside(dir: &Path) -> io::Result<PathBuf> {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut aside = dir.as_os_str().to_owned();
    aside.push(format!(".broken-{}", since.as_millis()));
    let aside = PathBuf::from(aside);
    std::fs::rename(dir, &aside)?;
    Ok(aside)
}
