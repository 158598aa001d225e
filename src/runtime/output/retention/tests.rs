//! Tests of sweeps, on real directories and with scripted verdicts.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use uuid::Uuid;

use super::*;

const HOUR_MS: u64 = 3_600_000;

struct Runs {
    dir: tempfile::TempDir,
    in_use: Option<RunId>,
    parts_removed: AtomicUsize,
}

impl RunDirectories for Runs {
    fn folder(&self) -> &Path {
        self.dir.path()
    }

    fn is_in_use(&self, run: RunId) -> bool {
        self.in_use == Some(run)
    }

    fn remove_part(&self, run_directory: &Path, part: Part) -> io::Result<()> {
        self.parts_removed.fetch_add(1, Ordering::Relaxed);
        fs::remove_file(run_directory.join(format!("{part:?}")))
    }
}

/// Gives runs 1, 2 and 3 the verdicts of the first round, and moves on while more rounds are left.
struct Scripted {
    rounds: Mutex<VecDeque<Result<[Verdict; 3], String>>>,
    bytes_max: u64,
}

#[async_trait]
impl Advisor for Scripted {
    async fn verdicts(&self, runs: Vec<RunId>) -> Result<Verdicts, String> {
        let mut rounds = self.rounds.lock().unwrap();
        let round = if rounds.len() > 1 { rounds.pop_front().unwrap() } else { rounds[0].clone() }?;
        let of = |id: &RunId| round[(1..=3).position(|at| run(at) == *id).unwrap()].clone();
        let runs = runs.iter().map(of).collect();
        Ok(Verdicts { runs, bytes_max: self.bytes_max, interval: DurationMs(1) })
    }
}

fn scripted(verdicts: [Verdict; 3], bytes_max: u64) -> Scripted {
    Scripted { rounds: Mutex::new([Ok(verdicts)].into()), bytes_max }
}

fn run(number: u128) -> RunId {
    RunId(Uuid::from_u128(number))
}

/// Limits that keep a run that ended some hours ago.
fn ended(hours: u64) -> FileLimits {
    let (age, forever) = (Some(DurationMs(hours * HOUR_MS)), DurationMs(u64::MAX));
    FileLimits {
        age,
        log_age: forever,
        artifact_age: forever,
        quota: None,
        namespace_bytes: Default::default(),
    }
}

/// Creates runs 1, 2 and 3 with 100 bytes each, last modified 3, 2 and 1 hours ago.
fn fixture(in_use: Option<RunId>) -> Arc<Runs> {
    let runs = Runs { dir: tempfile::tempdir().unwrap(), in_use, parts_removed: 0.into() };
    for number in 1..=3_u32 {
        let run = runs.folder().join(run(number.into()).to_string());
        fs::create_dir_all(&run).unwrap();
        let (logs, artifacts) = (run.join("Logs"), run.join("Artifacts"));
        fs::write(&logs, [0; 10]).unwrap();
        fs::write(&artifacts, [0; 90]).unwrap();
        let changed = SystemTime::now() - Duration::from_secs(3600) * (4 - number);
        for path in [logs, artifacts, run] {
            File::open(path).unwrap().set_modified(changed).unwrap();
        }
    }
    Arc::new(runs)
}

fn present(runs: &Runs, file: &str) -> Vec<u128> {
    (1..=3).filter(|at| runs.folder().join(run(*at).to_string()).join(file).exists()).collect()
}

async fn left(runs: &Arc<Runs>, advisor: &dyn Advisor) -> Vec<u128> {
    sweep(Arc::clone(runs), advisor).await.unwrap();
    present(runs, "")
}

#[tokio::test]
async fn fixed_limits_remove_the_oldest_by_file_age_and_size() {
    let all = FixedLimits::default();
    for (limits, expected) in [
        (FixedLimits { age_max: DurationMs(5 * HOUR_MS / 2), ..all }, &[2, 3][..]),
        (FixedLimits { bytes_max: 150, ..all }, &[3]),
        (FixedLimits { bytes_max: 300, ..all }, &[1, 2, 3]),
    ] {
        assert_eq!(left(&fixture(None), &limits).await, expected, "{limits:?}");
    }
}

#[tokio::test]
async fn keeps_runs_that_are_in_use_here_or_in_the_cluster() {
    let verdicts = [Verdict::Deleted, Verdict::InUse, Verdict::Finished(ended(1))];
    assert_eq!(left(&fixture(Some(run(1))), &scripted(verdicts, 0)).await, [1, 2]);
}

#[tokio::test]
async fn run_that_is_too_large_displaces_no_older_run() {
    for (quota, bytes_max) in [(None, 500), (Some(("etl".parse().unwrap(), 500)), u64::MAX)] {
        let runs = fixture(None);
        fs::write(runs.folder().join(run(3).to_string()).join("Artifacts"), [0; 1000]).unwrap();
        let verdict =
            |hours| Verdict::Finished(FileLimits { quota: quota.clone(), ..ended(hours) });
        assert_eq!(left(&runs, &scripted([3, 2, 1].map(verdict), bytes_max)).await, [1, 2]);
    }
}

#[tokio::test]
async fn namespace_over_its_quota_loses_only_its_own_files() {
    for (limit, expected) in [(200, 3), (150, 2), (50, 1)] {
        let verdict = |(hours, workflow, limit)| {
            let quota = Some((quorate_model::Name::parse_full(workflow).unwrap(), u64::MAX));
            let namespace_bytes = quorate_model::format::Since(Some(limit));
            Verdict::Finished(FileLimits { quota, namespace_bytes, ..ended(hours) })
        };
        let verdicts = [(3, "b::x", 100), (2, "a::x", limit), (1, "a::y", limit)].map(verdict);
        let kept = left(&fixture(None), &scripted(verdicts, u64::MAX)).await;
        assert_eq!((kept[0], kept.len()), (1, expected));
    }
}

#[tokio::test]
async fn files_follow_their_deleted_run() {
    let verdicts = [Verdict::Finished(ended(3)), Verdict::Deleted, Verdict::Finished(ended(1))];
    assert_eq!(left(&fixture(None), &scripted(verdicts, 200)).await, [1, 3]);
}

#[tokio::test]
async fn removes_nothing_without_a_confirmation() {
    let first = [Verdict::Deleted, Verdict::Finished(ended(2)), Verdict::Finished(ended(1))];
    let then = [Verdict::Finished(ended(3)), Verdict::InUse, Verdict::Finished(ended(1))];
    let advisor = scripted(first.clone(), 0);
    advisor.rounds.lock().unwrap().push_back(Ok(then));
    assert_eq!(left(&fixture(None), &advisor).await, [1, 2]);

    let (runs, advisor) = (fixture(None), scripted(first, 0));
    advisor.rounds.lock().unwrap().push_back(Err("no leader".to_owned()));
    assert_eq!(sweep(Arc::clone(&runs), &advisor).await, Err("no leader".to_owned()));
    assert_eq!(present(&runs, ""), [1, 2, 3]);
}

#[tokio::test]
async fn workflow_size_limit_removes_only_that_workflow() {
    let limited = |hours| FileLimits { quota: Some(("etl".parse().unwrap(), 150)), ..ended(hours) };
    let verdicts = [ended(3), limited(2), limited(1)].map(Verdict::Finished);
    assert_eq!(left(&fixture(None), &scripted(verdicts, 200)).await, [1, 3]);
}

#[tokio::test]
async fn logs_and_artifacts_expire_separately_and_once() {
    let short = DurationMs(1);
    let verdicts = [
        FileLimits { log_age: short, artifact_age: short, ..ended(3) },
        FileLimits { log_age: short, ..ended(2) },
        FileLimits { artifact_age: short, ..ended(1) },
    ];
    // The remains fit exactly, although the runs were larger before the first sweep.
    let (runs, advisor) = (fixture(None), scripted(verdicts.map(Verdict::Finished), 100));
    for _ in 0..2 {
        assert_eq!(left(&runs, &advisor).await, [2, 3]);
        assert_eq!((present(&runs, "Logs"), present(&runs, "Artifacts")), (vec![3], vec![2]));
        assert_eq!(present(&runs, "logs-expired"), [2]);
        assert_eq!(runs.parts_removed.load(Ordering::Relaxed), 2);
    }
}

#[test]
fn number_of_runs_in_a_store_is_limited() {
    let (changed, count) = (SystemTime::UNIX_EPOCH, selection::RUNS_MAX as u64);
    let runs = (0..=count).map(|at| {
        let id = run(at.into());
        let measured = Measured { id, path: PathBuf::new(), changed, bytes: 0, removed: None };
        (measured, Verdict::Finished(ended(at)))
    });
    let due = selection::select(runs.collect(), 0, changed);
    let due: Vec<_> = due.into_iter().map(|(run, removal)| (run.id, removal)).collect();
    assert_eq!(due, [(run(count.into()), Removal::StoreFull)]);
}

#[test]
fn lowers_the_size_limit_only_when_disk_space_is_low() {
    let fit = |bytes_total, bytes_free| selection::fit(500, DiskUsage { bytes_total, bytes_free });
    assert_eq!(fit(1_000, 200), 500);
    assert_eq!(fit(1_000, 199), 100);
    assert_eq!(fit(0, 0), 500, "some file systems report no size");
}

#[tokio::test]
async fn ignores_directories_that_are_not_runs() {
    let runs = fixture(None);
    fs::create_dir(runs.folder().join("mine")).unwrap();
    let nothing = FixedLimits { bytes_max: 0, ..FixedLimits::default() };
    assert_eq!(left(&runs, &nothing).await, [0_u128; 0]);
    assert!(runs.folder().join("mine").exists());
}
