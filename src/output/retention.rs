//! Retention of attempt logs and artifacts, and of their replicas.
//!
//! Workers and nodes do not ask the cluster when a run finished. They use the run's directory: it
//! can be removed if nothing of the run is active here and nothing was added for a while.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Weak;
use std::time::{Duration, SystemTime};

use quorate_model::RunId;
use quorate_raft::{DiskUsage, platform};

/// The interval between sweeps. It is long because a sweep walks all files.
const INTERVAL: Duration = Duration::from_secs(15 * 60);

/// When less than two tenths of the disk is free, run files are limited to one tenth. This acts
/// before a node stops accepting new work, at one tenth free.
const DISK_PART: u64 = 10;

/// Retention limits. When any limit is exceeded, the oldest runs are removed first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Retention {
    /// The maximum time since a run's files last changed.
    pub(crate) age_max: Duration,
    /// The maximum total size of all runs' files.
    pub(crate) bytes_max: u64,
    /// The maximum number of runs. Even an empty run costs a directory.
    pub(crate) runs_max: usize,
}

impl Default for Retention {
    /// 70 days, the cluster's default run retention; 10 GiB; and as many runs as a file system can
    /// list in about a second.
    fn default() -> Self {
        let age_max = Duration::from_secs(70 * 24 * 3600);
        Self { age_max, bytes_max: 10 << 30, runs_max: 200_000 }
    }
}

impl Retention {
    /// Lowers the size limit if the disk is nearly full.
    fn on(self, disk: DiskUsage) -> Self {
        let part = disk.bytes_total / DISK_PART;
        if disk.bytes_free < 2 * part {
            Self { bytes_max: self.bytes_max.min(part), ..self }
        } else {
            self
        }
    }
}

/// A directory with one subdirectory per run.
pub(crate) trait RunDirectories: Send + Sync + 'static {
    /// Returns the directory's path.
    fn folder(&self) -> &Path;

    /// Returns whether a run may still get new files and so must be kept.
    fn is_in_use(&self, run: RunId) -> bool;
}

/// Periodically removes old files until `kept` is dropped.
pub(crate) async fn enforce_retention(kept: Weak<impl RunDirectories>, retention: Retention) {
    let mut ticks = tokio::time::interval(INTERVAL);
    loop {
        ticks.tick().await;
        let Some(kept) = kept.upgrade() else { return };
        let swept = platform::blocking(move || {
            let retention =
                DiskUsage::of(kept.folder()).map_or(retention, |disk| retention.on(disk));
            sweep(&*kept, retention, SystemTime::now())
        });
        if let Ok(Err(error)) = swept.await {
            tracing::warn!(%error, "could not clean up old task logs and artifacts");
        }
    }
}

/// A run's directory, ordered by its last change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Measured {
    changed: SystemTime,
    id: RunId,
    path: PathBuf,
    bytes: u64,
}

fn sweep(kept: &impl RunDirectories, retention: Retention, now: SystemTime) -> io::Result<()> {
    let entries = fs::read_dir(kept.folder())?.flatten();
    let idle = entries.filter_map(|entry| {
        let run = entry.file_name().to_str()?.parse().ok().filter(|&run| !kept.is_in_use(run))?;
        measure(run, entry.path()).ok()
    });
    let runs: BTreeSet<Measured> = idle.collect();
    let Retention { age_max, bytes_max, runs_max } = retention;
    let mut bytes: u64 = runs.iter().map(|run| run.bytes).sum();
    let mut left = runs.len();
    for run in runs {
        let age = now.duration_since(run.changed).unwrap_or_default();
        if age <= age_max && bytes <= bytes_max && left <= runs_max {
            break;
        }
        // Check again, because measuring all runs takes a while.
        if kept.is_in_use(run.id) {
            continue;
        }
        tracing::info!(
            path = %run.path.display(), ?age, bytes = run.bytes,
            "removing old task logs and artifacts"
        );
        fs::remove_dir_all(&run.path)?;
        bytes -= run.bytes;
        left -= 1;
    }
    Ok(())
}

fn measure(id: RunId, path: PathBuf) -> io::Result<Measured> {
    let changed = fs::metadata(&path)?.modified()?;
    let mut bytes = 0;
    let changed = walk(&path, &mut bytes)?.max(changed);
    Ok(Measured { changed, id, path, bytes })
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

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const ALL: Retention =
        Retention { age_max: Duration::MAX, bytes_max: u64::MAX, runs_max: usize::MAX };

    struct Runs {
        dir: tempfile::TempDir,
        in_use: Option<RunId>,
    }

    impl RunDirectories for Runs {
        fn folder(&self) -> &Path {
            self.dir.path()
        }

        fn is_in_use(&self, run: RunId) -> bool {
            self.in_use == Some(run)
        }
    }

    fn run(number: u128) -> RunId {
        RunId(Uuid::from_u128(number))
    }

    /// Creates runs 1, 2 and 3 with 100 bytes each, modified an hour apart in that order.
    fn fixture() -> (Runs, SystemTime) {
        let runs = Runs { dir: tempfile::tempdir().unwrap(), in_use: None };
        let now = SystemTime::now();
        for number in 1..=3_u32 {
            let run = runs.folder().join(run(number.into()).to_string());
            let attempt = run.join("0-1");
            fs::create_dir_all(&attempt).unwrap();
            fs::write(attempt.join("log"), [0; 100]).unwrap();
            let changed = now - Duration::from_secs(3600) * (4 - number);
            for path in [attempt.join("log"), attempt, run] {
                fs::File::open(path).unwrap().set_modified(changed).unwrap();
            }
        }
        (runs, now)
    }

    fn left(runs: &Runs, retention: Retention, now: SystemTime) -> Vec<u128> {
        sweep(runs, retention, now).unwrap();
        (1..=3).filter(|n| runs.folder().join(run(*n).to_string()).exists()).collect()
    }

    #[test]
    fn removes_the_oldest_by_age_size_and_number() {
        let age_max = Duration::from_secs(2 * 3600 + 60);
        for (retention, expected) in [
            (Retention { age_max, ..ALL }, &[2, 3][..]),
            (Retention { bytes_max: 150, ..ALL }, &[3]),
            (Retention { bytes_max: 300, ..ALL }, &[1, 2, 3]),
            (Retention { runs_max: 2, ..ALL }, &[2, 3]),
            (Retention { runs_max: 3, ..ALL }, &[1, 2, 3]),
        ] {
            let (runs, now) = fixture();
            assert_eq!(left(&runs, retention, now), expected, "{retention:?}");
        }
    }

    #[test]
    fn lowers_the_size_limit_only_when_disk_space_is_low() {
        let kept = |bytes_total, bytes_free| {
            let (runs, now) = fixture();
            left(&runs, ALL.on(DiskUsage { bytes_total, bytes_free }), now)
        };
        assert_eq!(kept(1_000, 200), [1, 2, 3]);
        assert_eq!(kept(1_000, 199), [3]);
        assert_eq!(kept(0, 0), [1, 2, 3], "some file systems report no size");
    }

    #[test]
    fn keeps_runs_that_are_in_use() {
        let (mut runs, now) = fixture();
        runs.in_use = Some(run(1));
        assert_eq!(left(&runs, Retention { bytes_max: 0, ..ALL }, now), [1]);
    }

    #[test]
    fn ignores_directories_that_are_not_runs() {
        let (runs, now) = fixture();
        fs::create_dir(runs.folder().join("mine")).unwrap();
        assert_eq!(left(&runs, Retention { bytes_max: 0, ..ALL }, now), [0_u128; 0]);
        assert!(runs.folder().join("mine").exists());
    }
}
