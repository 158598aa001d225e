//! Retention of attempt logs and artifacts, and of their replicas.
//!
//! A worker or node periodically lists its run directories and asks an [`Advisor`] for a
//! [`Verdict`] on each run. Only the cluster knows whether a run is still needed, so nothing is
//! removed without an answer.

mod selection;
mod shares;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime};

use async_trait::async_trait;
use quorate_model::format::Since;
use quorate_model::plan::RetentionPolicy;
use quorate_model::workflow::RetentionSpec;
use quorate_model::{DurationMs, Name, Namespace, RunId};
use quorate_raft::{DiskUsage, platform};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use selection::{Measured, Removal};

/// The most runs in one request for verdicts.
pub const ASKED_RUNS_MAX: usize = 10_000;

/// The most runs that are removed after one confirmation by the cluster.
const CONFIRMED_RUNS_MAX: usize = 500;

/// A sweep walks all files, so the pause after it is this many times as long as the walk took.
const PAUSE_FACTOR: u32 = 100;

/// The same while the disk is full.
const URGENT_PAUSE_FACTOR: u32 = 5;

/// The longest pause that [`PAUSE_FACTOR`] can cause.
const PAUSE_MAX: Duration = Duration::from_secs(15 * 60);

/// The first and the longest delay after a failed sweep.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

/// The cluster's answer about the files of some runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdicts {
    /// One verdict for each run in the request, in order.
    pub runs: Vec<Verdict>,
    /// The maximum total size of the files of finished runs in one store.
    pub bytes_max: u64,
    /// The time between sweeps.
    pub interval: DurationMs,
}

/// The cluster's answer about the files of one run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The run is live, or a live run needs its files.
    InUse,
    /// The cluster no longer has the run.
    Deleted,
    /// The files may stay within these limits.
    Finished(FileLimits),
}

/// The limits on the files of a finished run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileLimits {
    /// The time since the run ended. If unknown, the time since its files changed counts.
    pub age: Option<DurationMs>,
    /// The maximum age of logs.
    pub log_age: DurationMs,
    /// The maximum age of artifacts.
    pub artifact_age: DurationMs,
    /// The run's workflow and the maximum size of its files in one store, which is `u64::MAX` if it
    /// sets none. `None` if the workflow is unknown.
    pub quota: Option<(Name, u64)>,
    /// The maximum size of the files of that workflow's namespace in one store.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub namespace_bytes: Since<3, Option<u64>>,
}

/// The source of verdicts.
#[async_trait]
pub trait Advisor: Send + Sync + 'static {
    /// Returns the verdicts on up to [`ASKED_RUNS_MAX`] runs, or why there are none.
    async fn verdicts(&self, runs: Vec<RunId>) -> Result<Verdicts, String>;
}

/// The limits for runs of which the cluster knows nothing.
#[derive(Clone, Copy, Debug)]
pub struct FixedLimits {
    pub age_max: DurationMs,
    pub bytes_max: u64,
}

impl Default for FixedLimits {
    fn default() -> Self {
        let limits = RetentionPolicy::default().limits(RetentionSpec::default());
        Self { age_max: limits.log_age, bytes_max: limits.disk_bytes }
    }
}

impl FixedLimits {
    /// Returns the verdict on a run of which nothing is known.
    pub fn verdict(self) -> Verdict {
        let (log_age, artifact_age) = (self.age_max, self.age_max);
        Verdict::Finished(FileLimits {
            age: None,
            log_age,
            artifact_age,
            quota: None,
            namespace_bytes: Since(None),
        })
    }
}

#[async_trait]
impl Advisor for FixedLimits {
    async fn verdicts(&self, runs: Vec<RunId>) -> Result<Verdicts, String> {
        let runs = vec![self.verdict(); runs.len()];
        Ok(Verdicts { runs, bytes_max: self.bytes_max, interval: DurationMs(60_000) })
    }
}

/// A kind of files that can expire while the other kind stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Part {
    Logs,
    Artifacts,
}

impl Part {
    pub const ALL: [Self; 2] = [Self::Logs, Self::Artifacts];

    /// Returns the part of an artifact, or of the log for `None`.
    pub fn of(path: Option<&str>) -> Self {
        if path.is_some() { Self::Artifacts } else { Self::Logs }
    }

    /// Returns the empty file that tells readers that this part of a run has expired. Its
    /// modification time is that of the last complete removal.
    pub fn marker(self, run_directory: &Path) -> PathBuf {
        run_directory.join(match self {
            Self::Logs => "logs-expired",
            Self::Artifacts => "artifacts-expired",
        })
    }
}

/// The logs and artifacts of one namespace in a store.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    pub kept_bytes: u64,
    /// Zero unless one sweep has removed more than a tenth of a disk that is filling up.
    pub evicted_bytes: u64,
}

/// A directory with one subdirectory per run.
pub trait RunDirectories: Send + Sync + 'static {
    /// Returns the directory's path.
    fn folder(&self) -> &Path;

    /// Returns whether a run is being written here, whatever the cluster says.
    fn is_in_use(&self, _run: RunId) -> bool {
        false
    }

    /// Returns the namespaces of the runs that the cluster still needs, as far as they are known.
    /// The implementation may discard the namespaces of all other runs.
    fn owners(&self, _needed: &BTreeSet<RunId>) -> BTreeMap<RunId, Namespace> {
        BTreeMap::new()
    }

    /// Returns the signal that the disk is full, which brings the next sweep forward.
    fn sweep_soon(&self) -> Arc<Notify> {
        Arc::default()
    }

    /// Learns from a sweep how many bytes each namespace keeps, and how many it has lost because
    /// the disk is filling up.
    fn note_usage(&self, _usage: BTreeMap<Namespace, Usage>) {}

    /// Removes the logs or the artifacts of all attempts in a run's directory.
    fn remove_part(&self, run_directory: &Path, part: Part) -> io::Result<()>;
}

/// Periodically removes old files until `store` is dropped.
pub async fn enforce_retention(store: Weak<impl RunDirectories>, advisor: &dyn Advisor) {
    let mut retry = RETRY_MIN;
    while let Some(store) = store.upgrade() {
        let (began, sweep_soon) = (Instant::now(), store.sweep_soon());
        let pause = match sweep(store, advisor).await {
            Ok(pause) => {
                retry = RETRY_MIN;
                pause
            }
            Err(reason) => {
                // Brief failures are normal during a start or an election.
                if retry < RETRY_MAX && 2 * retry >= RETRY_MAX {
                    tracing::warn!(reason, "cannot clean up old task logs and artifacts; retrying");
                }
                let next = (2 * retry).min(RETRY_MAX);
                std::mem::replace(&mut retry, next)
            }
        };
        let took = began.elapsed();
        let early = async {
            sweep_soon.notified().await;
            tokio::time::sleep(RETRY_MIN + took * URGENT_PAUSE_FACTOR).await;
        };
        let _ = tokio::time::timeout(pause, early).await;
    }
}

/// Removes everything that is due. Returns the time until the next sweep.
async fn sweep(store: Arc<impl RunDirectories>, advisor: &dyn Advisor) -> Result<Duration, String> {
    let began = Instant::now();
    let listed = Arc::clone(&store);
    let listed = platform::blocking(move || (list(&*listed), DiskUsage::of(listed.folder()).ok()));
    let (runs, disk) = listed.await.map_err(|error| error.to_string())?;
    let runs = runs.map_err(|error| format!("{}: {error}", store.folder().display()))?;
    let answer = ask(advisor, runs.iter().map(|run| run.id).collect()).await?;
    // With no run to ask about, a new worker has only waited for its session.
    let work = if runs.is_empty() { Duration::ZERO } else { began.elapsed() };
    let pause = (work * PAUSE_FACTOR).min(PAUSE_MAX);
    let bytes_max = disk.map_or(answer.bytes_max, |disk| selection::fit(answer.bytes_max, disk));
    let judged: Vec<_> = runs.into_iter().zip(answer.runs).collect();
    let sizes = owned_sizes(&*store, &judged);
    let due = selection::select(judged, bytes_max, SystemTime::now());
    store.note_usage(usage(sizes, &due, (bytes_max < answer.bytes_max).then_some(bytes_max)));
    for batch in due.chunks(CONFIRMED_RUNS_MAX) {
        // Ask again, because a retry may have started while earlier batches were removed.
        let again = ask(advisor, batch.iter().map(|(run, _)| run.id).collect()).await?;
        let confirmed = batch.iter().zip(again.runs).filter(|((_, removal), verdict)| {
            *verdict == Verdict::Deleted
                || (*verdict != Verdict::InUse && *removal != Removal::Deleted)
        });
        let confirmed: Vec<_> = confirmed.map(|(due, _)| due.clone()).collect();
        let store = Arc::clone(&store);
        let removed = platform::blocking(move || remove_all(&*store, &confirmed));
        removed.await.map_err(|error| error.to_string())?;
    }
    Ok(pause.max(Duration::from_millis(answer.interval.0)))
}

fn owned_sizes(
    store: &impl RunDirectories,
    judged: &[(Measured, Verdict)],
) -> Vec<(RunId, Namespace, u64)> {
    let needed = judged.iter().filter(|(_, verdict)| *verdict == Verdict::InUse);
    let owners = store.owners(&needed.map(|(run, _)| run.id).collect());
    let owned = |(run, verdict): &(Measured, Verdict)| {
        let owner = match verdict {
            Verdict::Finished(limits) => limits.quota.as_ref()?.0.namespace(),
            Verdict::InUse | Verdict::Deleted => owners.get(&run.id)?.clone(),
        };
        Some((run.id, owner, run.bytes))
    };
    judged.iter().filter_map(owned).collect()
}

/// Sums the sizes by namespace. `lowered` is the size limit, if the disk's state has lowered it.
fn usage(
    sizes: Vec<(RunId, Namespace, u64)>,
    due: &[(Measured, Removal)],
    lowered: Option<u64>,
) -> BTreeMap<Namespace, Usage> {
    let whole = due.iter().filter(|(_, removal)| removal.part().is_none());
    let removed: BTreeSet<RunId> = whole.map(|(run, _)| run.id).collect();
    let mut all = BTreeMap::<_, Usage>::new();
    for (run, namespace, bytes) in sizes {
        let Usage { kept_bytes, evicted_bytes } = all.entry(namespace).or_default();
        *(if removed.contains(&run) { evicted_bytes } else { kept_bytes }) += bytes;
    }
    for usage in all.values_mut().filter(|it| lowered.is_none_or(|max| it.evicted_bytes <= max)) {
        usage.evicted_bytes = 0;
    }
    all
}

/// Gets the verdicts on any number of runs.
async fn ask(advisor: &dyn Advisor, runs: Vec<RunId>) -> Result<Verdicts, String> {
    let mut batches = runs.chunks(ASKED_RUNS_MAX);
    let mut all = advisor.verdicts(batches.next().unwrap_or_default().to_vec()).await?;
    for batch in batches {
        all.runs.extend(advisor.verdicts(batch.to_vec()).await?.runs);
    }
    if all.runs.len() != runs.len() {
        return Err(format!("got {} verdicts on {} runs", all.runs.len(), runs.len()));
    }
    Ok(all)
}

fn remove_all(store: &impl RunDirectories, due: &[(Measured, Removal)]) {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for (run, removal) in due.iter().filter(|(run, _)| !store.is_in_use(run.id)) {
        let removed = match removal.part() {
            Some(part) => remove_part(store, &run.path, part),
            None if *removal == Removal::Deleted => fs::remove_dir_all(&run.path),
            None => remove_run(store, run),
        };
        match removed {
            Ok(()) => *counts.entry(removal.reason()).or_default() += 1,
            Err(error) => {
                let path = run.path.display();
                tracing::warn!(%path, %error, "cannot remove old task logs and artifacts");
            }
        }
    }
    for (reason, runs) in counts {
        let folder = store.folder().display();
        tracing::info!(%folder, runs, reason, "removed old task logs or artifacts");
    }
}

/// Returns the folder that has an empty file for each run that was removed from the store in
/// `folder`. The tombstone tells repair that the files are not lost. Only a node creates the folder.
pub(super) fn tombstones(folder: &Path) -> PathBuf {
    folder.with_extension("removed")
}

fn remove_run(store: &impl RunDirectories, run: &Measured) -> io::Result<()> {
    let mark = || File::create(tombstones(store.folder()).join(run.id.to_string()));
    let marked = mark();
    fs::remove_dir_all(&run.path)?;
    // A full disk has room only now.
    let _ = marked.or_else(|_| mark());
    Ok(())
}

/// The marker comes first, so that no reader mistakes a removed log for an empty one. It is dated
/// last, so that an interrupted removal is repeated.
fn remove_part(store: &impl RunDirectories, run_directory: &Path, part: Part) -> io::Result<()> {
    let marker = File::create(part.marker(run_directory))?;
    marker.set_modified(SystemTime::UNIX_EPOCH)?;
    store.remove_part(run_directory, part)?;
    marker.set_modified(SystemTime::now())
}

/// Measures the directory of every run that is not being written.
fn list(store: &impl RunDirectories) -> io::Result<Vec<Measured>> {
    let entries = match fs::read_dir(store.folder()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let idle = entries.flatten().filter_map(|entry| {
        let run = entry.file_name().to_str()?.parse().ok().filter(|&run| !store.is_in_use(run))?;
        measure(run, entry.path()).ok()
    });
    Ok(idle.collect())
}

fn measure(id: RunId, path: PathBuf) -> io::Result<Measured> {
    let changed = fs::metadata(&path)?.modified()?;
    let mut bytes = 0;
    let changed = walk(&path, &mut bytes)?.max(changed);
    let is_removed = |part: &Part| {
        let marked = fs::metadata(part.marker(&path)).and_then(|marker| marker.modified());
        marked.is_ok_and(|at| at >= changed)
    };
    let removed = [Part::Logs, Part::Artifacts].into_iter().find(is_removed);
    Ok(Measured { id, path, changed, bytes, removed })
}

/// Adds the sizes of all files under `directory` to `bytes`. Returns the latest modification time.
fn walk(directory: &Path, bytes: &mut u64) -> io::Result<SystemTime> {
    let mut changed = SystemTime::UNIX_EPOCH;
    for entry in fs::read_dir(directory)?.flatten() {
        let metadata = entry.metadata()?;
        changed = changed.max(metadata.modified()?);
        if metadata.is_dir() {
            changed = changed.max(walk(&entry.path(), bytes)?);
        } else {
            *bytes += metadata.len();
        }
    }
    Ok(changed)
}
