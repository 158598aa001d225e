//! Removing what old attempts wrote, and the copies of it.
//!
//! Neither a worker nor a node with copies asks when a run has ended. They go by the run's
//! directory: nothing of it runs here, and nothing was added for a while.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Weak;
use std::time::{Duration, SystemTime};

use quorate_model::RunId;
use quorate_raft::{Usage, machine};

/// How often old files are looked for: rarely, as that walks over all of them.
const INTERVAL: Duration = Duration::from_secs(15 * 60);

/// What part of a disk the files of all runs may take once twice as much is all that is free: a
/// node begins nothing new when a tenth is left.
const DISK_PART: u64 = 10;

/// How much is kept. What is beyond any of it goes, the oldest run first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Retention {
    /// How long after something was last added to a run.
    pub(crate) age_max: Duration,
    /// The files of all runs.
    pub(crate) bytes_max: u64,
    /// Also of runs that take next to no room: each has a directory.
    pub(crate) runs_max: usize,
}

impl Default for Retention {
    /// As long as the cluster keeps runs unless it is told otherwise, 70 days; 10 GiB; and as many
    /// runs as a file system lists within a second or so.
    fn default() -> Self {
        let age_max = Duration::from_secs(70 * 24 * 3600);
        Self { age_max, bytes_max: 10 << 30, runs_max: 200_000 }
    }
}

impl Retention {
    /// Less, on a disk that is getting full.
    fn on(self, disk: Usage) -> Self {
        let part = disk.bytes_total / DISK_PART;
        if disk.bytes_free < 2 * part {
            Self { bytes_max: self.bytes_max.min(part), ..self }
        } else {
            self
        }
    }
}

/// A directory with a directory for each run.
pub(crate) trait Kept: Send + Sync + 'static {
    /// Where it is.
    fn folder(&self) -> &Path;

    /// Whether more may be added to a run, so that it stays.
    fn is_in_use(&self, run: RunId) -> bool;
}

/// Removes old files now and then, for as long as `kept` is in use.
pub(crate) async fn keep_tidy(kept: Weak<impl Kept>, retention: Retention) {
    let mut ticks = tokio::time::interval(INTERVAL);
    loop {
        ticks.tick().await;
        let Some(kept) = kept.upgrade() else { return };
        let swept = machine::blocking(move || {
            let retention = Usage::of(kept.folder()).map_or(retention, |disk| retention.on(disk));
            sweep(&*kept, retention, SystemTime::now())
        });
        if let Ok(Err(error)) = swept.await {
            tracing::warn!(%error, "old output cannot be looked for");
        }
    }
}

/// The directory of a run, ordered by when something was last added.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Measured {
    changed: SystemTime,
    id: RunId,
    path: PathBuf,
    bytes: u64,
}

fn sweep(kept: &impl Kept, retention: Retention, now: SystemTime) -> io::Result<()> {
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
        // To measure all of them has taken a while.
        if kept.is_in_use(run.id) {
            continue;
        }
        tracing::info!(path = %run.path.display(), ?age, bytes = run.bytes, "removing old output");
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

/// Adds up the sizes of all files below, and finds when the youngest was changed.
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

    impl Kept for Runs {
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

    /// Runs 1, 2, 3 with 100 bytes each; changed an hour after one another, 3 last.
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
    fn keeps_less_only_where_room_is_short() {
        let kept = |bytes_total, bytes_free| {
            let (runs, now) = fixture();
            left(&runs, ALL.on(Usage { bytes_total, bytes_free }), now)
        };
        assert_eq!(kept(1_000, 200), [1, 2, 3]);
        assert_eq!(kept(1_000, 199), [3]);
        assert_eq!(kept(0, 0), [1, 2, 3], "some file systems tell no size");
    }

    #[test]
    fn leaves_what_runs() {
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
