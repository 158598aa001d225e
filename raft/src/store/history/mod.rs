//! Finished runs that left the live state, and what people did, in sled.
//!
//! Filled by apply and emptied by apply, the same on every node; writing a run twice is
//! writing it once, so replaying the log repairs what a crash cut short, and leaves the rest. Nothing here is
//! durable before a [checkpoint](History::checkpoint): the log is kept until then.
//!
//! ```text
//! runs         run id                              → format, Run
//! definitions  definition id                       → format, Definition
//! uses         definition id, run id               → (a definition goes with its last use)
//! by_end       end, newest first, run id           → (of a run that a task waited for, another end)
//! by_workflow  name, 0, end, newest first, run id  → what it is about, how long it took
//! deeds        number, newest first                → format, Deed
//! meta         "durable"                           → the entry up to which all this is whole
//!              "missing"                           → runs were lost: to be had from a peer
//! ```

mod deeds;
mod index;
mod store;
mod transfer;
mod trees;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{SystemTime, UNIX_EPOCH};

use quorate_model::plan::Finished;
use quorate_model::{Amendment, Course, Deed, LogIndex, Mark, Retired, RunEnd, RunId, UnixMs};

use crate::error::HistoryError;
use crate::machine;
use index::{Position, run_key};
use trees::Trees;

pub(crate) use store::SledStore;
pub use store::{Pair, Range, Store, Tree};
pub(crate) use transfer::{Page, Record, RecordId};

/// The most runs in one answer of [`History::list`]: the longest page of the API, and the one
/// behind it that tells that there is more.
pub const LIST_RUNS_MAX: usize = 1_001;

const DURABLE: &[u8] = b"durable";
const MISSING: &[u8] = b"missing";

/// Which finished runs to list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryQuery {
    /// Only those before this one in the order of the list, newest first by `(created at,
    /// id)`.
    pub before: Option<(UnixMs, RunId)>,
    /// Only those of these workflows; empty for all.
    pub workflows: Vec<String>,
    /// Only those that ended so; empty for all.
    pub ends: Vec<RunEnd>,
    /// Also those that a task of another run waited for.
    pub children: bool,
    /// At most this many, and at most [`LIST_RUNS_MAX`].
    pub limit: usize,
}

/// Finished runs that left the live state.
#[derive(Debug)]
pub struct History {
    /// `None` once closed.
    trees: RwLock<Option<Arc<Trees>>>,
    /// Runs that the live state has let go of and sled does not have yet, so that none is
    /// nowhere for a moment.
    staged: Mutex<Vec<Retired>>,
    /// While runs come in from another node: those that were pruned here meanwhile. Held by whoever
    /// adds or removes runs: one is several keys, and who tidies up must not meet half of them.
    refill: Mutex<Option<BTreeSet<RunId>>>,
    /// The run that was asked for last, and what it was read from: whoever looks at one asks for
    /// each of its logs, and the largest take long to read.
    latest: Mutex<Option<(Vec<u8>, Retired)>>,
}

impl History {
    /// Opens the history in `dir`, or an empty one.
    pub(crate) fn open(dir: &Path) -> Result<Self, HistoryError> {
        // Damaged files make sled panic as often as fail.
        let open = || Trees::open(machine::store(dir)?);
        let opened = std::panic::catch_unwind(AssertUnwindSafe(open));
        let trees = opened.unwrap_or_else(|_| Err(HistoryError("its files are corrupt".into())))?;
        Ok(Self {
            trees: RwLock::new(Some(Arc::new(trees))),
            staged: Mutex::default(),
            refill: Mutex::default(),
            latest: Mutex::default(),
        })
    }

    /// Opens the history in `dir`; if it cannot be read or does not reach `index`, sets it
    /// aside and begins an empty one, to be refilled.
    pub(crate) fn open_or_set_aside(dir: &Path, index: LogIndex) -> Result<Self, HistoryError> {
        let trouble = match Self::open(dir) {
            Ok(history) => match history.durable()? {
                durable if durable >= index => return Ok(history),
                durable => format!("it is complete only up to {durable}, expected {index}"),
            },
            Err(error) => error.0,
        };
        if dir.exists() {
            let aside = set_aside(dir).map_err(|error| HistoryError(error.to_string()))?;
            tracing::error!(
                "the history of finished runs is unusable: {trouble}; moved it to {} and \
                 rebuilding it from the log and from another node, if there is one",
                aside.display()
            );
        }
        let history = Self::open(dir)?;
        history.trees()?.meta.insert(MISSING, Vec::new())?;
        Ok(history)
    }

    /// A finished run; `None` if it is live still, pruned, or never was.
    ///
    /// # Errors
    ///
    /// If sled cannot be read.
    pub fn get(&self, run: RunId) -> Result<Option<Retired>, HistoryError> {
        let staged = self.staged().iter().find(|retired| retired.id == run).cloned();
        if staged.is_some() {
            return Ok(staged);
        }
        let trees = self.trees()?;
        let Some(value) = trees.runs.get(&run_key(run))? else { return Ok(None) };
        let latest = || self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((from, retired)) = &*latest()
            && retired.id == run
            && *from == value
        {
            return Ok(Some(retired.clone()));
        }
        let retired = trees.retired(run, &value, &mut BTreeMap::new())?;
        *latest() = retired.clone().map(|retired| (value, retired));
        Ok(retired)
    }

    /// Finished runs, newest first.
    ///
    /// # Errors
    ///
    /// If sled cannot be read.
    pub fn list(&self, query: &HistoryQuery) -> Result<Vec<Retired>, HistoryError> {
        let limit = query.limit.min(LIST_RUNS_MAX);
        let staged: Vec<Retired> = self
            .staged()
            .iter()
            .filter(|retired| index::matches(query, retired))
            .cloned()
            .collect();
        let trees = self.trees()?;
        let (mut found, mut definitions) = (Vec::new(), BTreeMap::new());
        for id in index::newest(&trees, query)?.take(limit) {
            let id = id?;
            let Some(value) = trees.runs.get(&run_key(id))? else { continue };
            found.extend(trees.retired(id, &value, &mut definitions)?);
        }
        found.extend(staged);
        found.sort_by_key(Position::of);
        found.dedup_by_key(|retired| retired.id);
        found.truncate(limit);
        Ok(found)
    }

    /// How the runs of a workflow went that were created since an instant, in no order; without
    /// those that a task of another run waited for. Reads an index only.
    ///
    /// # Errors
    ///
    /// If sled cannot be read.
    pub fn courses(&self, workflow: &str, since: UnixMs) -> Result<Vec<Course>, HistoryError> {
        let query =
            HistoryQuery { workflows: vec![workflow.to_owned()], ..HistoryQuery::default() };
        let staged: Vec<Course> = self
            .staged()
            .iter()
            .filter(|retired| index::matches(&query, retired) && retired.run.created.at >= since)
            .filter_map(|retired| Course::of(retired.id, &retired.run))
            .collect();
        let mut courses = index::courses(&*self.trees()?, workflow, since)?;
        courses.retain(|course| staged.iter().all(|staged| staged.run != course.run));
        courses.extend(staged);
        Ok(courses)
    }

    /// What people did, newest first: at most `limit`, before the deed of that number if one is
    /// given.
    ///
    /// # Errors
    ///
    /// If sled cannot be read.
    pub fn deeds(&self, before: Option<u64>, limit: usize) -> Result<Vec<Deed>, HistoryError> {
        deeds::newest(&*self.trees()?.deeds, before).take(limit).collect()
    }

    /// Every finished run, for retention. Reads keys only, all of them: off the hot path.
    ///
    /// # Errors
    ///
    /// If sled cannot be read.
    pub fn finished(&self) -> Result<Vec<Finished>, HistoryError> {
        index::finished(&*self.trees()?).collect()
    }

    /// At most `max` of these runs and of those that their tasks waited for, each behind what is
    /// within it: one run may have many thousands.
    ///
    /// # Errors
    ///
    /// If sled cannot be read.
    pub fn from_within(&self, runs: &[RunId], max: usize) -> Result<Vec<RunId>, HistoryError> {
        let (trees, mut all) = (self.trees()?, Vec::new());
        for &run in runs {
            if all.len() >= max {
                break;
            }
            trees.gather(run, max, &mut all)?;
        }
        Ok(all)
    }

    /// Takes over runs that the live state lets go of. Quick, as the state is locked.
    pub(crate) fn stage(&self, retired: &[Retired]) {
        if !retired.is_empty() {
            self.staged().extend_from_slice(retired);
        }
    }

    /// Writes what was staged.
    pub(crate) fn store_staged(&self) -> Result<(), HistoryError> {
        let staged = self.staged().clone();
        if staged.is_empty() {
            return Ok(());
        }
        let (trees, _alone) = (self.trees()?, self.pruned());
        for retired in &staged {
            trees.store(retired)?;
        }
        self.staged().drain(..staged.len());
        Ok(())
    }

    /// Keeps what people did, and forgets what is too long ago.
    pub(crate) fn record(&self, deeds: &[Deed]) -> Result<(), HistoryError> {
        let trees = self.trees()?;
        deeds.iter().try_for_each(|deed| trees.store_deed(deed))
    }

    /// Changes runs as somebody wants it; those that are not here are passed over.
    pub(crate) fn amend(&self, amended: &[(RunId, Amendment, Mark)]) -> Result<(), HistoryError> {
        let trees = self.trees()?;
        amended.iter().try_for_each(|(run, amendment, mark)| trees.amend(*run, amendment, *mark))
    }

    /// Forgets runs.
    pub(crate) fn prune(&self, runs: &[RunId]) -> Result<(), HistoryError> {
        let trees = self.trees()?;
        let mut refill = self.pruned();
        refill.iter_mut().for_each(|pruned| pruned.extend(runs));
        runs.iter().try_for_each(|&run| trees.prune(run))
    }

    /// Makes everything durable, and records that it is whole up to `index`.
    pub(crate) fn checkpoint(&self, index: LogIndex) -> Result<(), HistoryError> {
        let trees = self.trees()?;
        let upto = index.max(self.durable()?);
        trees.meta.insert(DURABLE, upto.0.to_be_bytes().to_vec())?;
        trees.sync()
    }

    /// Has the file system set some room aside for what is written next.
    pub(crate) fn secure_room(&self) {
        // A history that is closed needs none.
        if let Ok(trees) = self.trees() {
            trees.secure_room();
        }
    }

    /// The entry up to which all is whole and durable.
    pub(crate) fn durable(&self) -> Result<LogIndex, HistoryError> {
        let value = self.trees()?.meta.get(DURABLE)?;
        let bytes = value.and_then(|value| value.try_into().ok()).map(u64::from_be_bytes);
        Ok(LogIndex(bytes.unwrap_or(0)))
    }

    /// Whether runs were lost that another node may have.
    pub(crate) fn is_missing_runs(&self) -> Result<bool, HistoryError> {
        self.trees()?.meta.contains(MISSING)
    }

    /// Lets go of the files. Every later call fails.
    pub(crate) fn close(&self) {
        *self.trees.write().unwrap_or_else(PoisonError::into_inner) = None;
    }

    fn trees(&self) -> Result<Arc<Trees>, HistoryError> {
        let trees = self.trees.read().unwrap_or_else(PoisonError::into_inner);
        trees.clone().ok_or_else(|| HistoryError("the node has stopped".into()))
    }

    fn pruned(&self) -> MutexGuard<'_, Option<BTreeSet<RunId>>> {
        self.refill.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn staged(&self) -> MutexGuard<'_, Vec<Retired>> {
        self.staged.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Moves a directory out of the way, and answers where to.
fn set_aside(dir: &Path) -> io::Result<PathBuf> {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut aside = dir.as_os_str().to_owned();
    aside.push(format!(".broken-{}", since.as_millis()));
    let aside = PathBuf::from(aside);
    std::fs::rename(dir, &aside)?;
    Ok(aside)
}
