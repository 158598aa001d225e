//! The chaos test: injects seeded random faults under load, then checks the history.
//!
//! `scripts/chaos` runs it for longer and prints the seed that reproduces its choices.

mod cancel;
mod coverage;
mod evidence;
mod fault_record;
mod nemesis;
mod plan;
mod project;
mod shape;
mod timeline;
mod tools;
mod undo;
mod workload;

use std::net::SocketAddr;
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use serde_json::json;
use tempfile::TempDir;

use crate::harness::cluster::folder;
use crate::harness::disk::Disk;
use crate::harness::network::Network;
use crate::harness::node::Process;
use crate::harness::seed::Seed;
use crate::harness::wait::within;
use crate::harness::{Cluster, Options, Request, short_or_long, skip};
use crate::judge::{ALONE, Coverage, History, Mark, ScheduleHistory, Verdict, judge};
use crate::load::StopOnDrop;
use crate::verify::{VerifyResults, verify};
use coverage::{Measurements, coverage, snapshots_installed};
use evidence::Evidence;
use fault_record::{FaultRecord, tally};
use nemesis::Nemesis;
use plan::{Choice, Kind, Plan};
pub(crate) use tools::{Clocks, Tracer};
use workload::{CLIENTS, Observations, PeriodicSchedule, WATCHERS, fail_held, watch, work};

/// Duration of the fault phase in seconds. Set by `scripts/chaos`.
const SECONDS: &str = "QUORATE_TESTS_CHAOS_SECONDS";

/// Comma-separated fault kinds to choose from. Set by `scripts/chaos`.
const FAULTS: &str = "QUORATE_TESTS_CHAOS_FAULTS";

/// The commit under test, shown in the verdict. Set by `scripts/chaos`.
const COMMIT: &str = "QUORATE_TESTS_CHAOS_COMMIT";

/// A saved history to check instead of running a new test. Set by `scripts/chaos`.
const HISTORY: &str = "QUORATE_TESTS_CHAOS_HISTORY";

/// Voters.
const NODES: usize = 3;

/// Standalone workers.
const WORKERS: usize = 2;

/// Attempts that must start without faults, both before the first fault and after the last.
const CALM_STARTS: usize = 6;

/// How long a cluster without faults may take to start them.
const CALM_MAX: Duration = Duration::from_secs(90);

/// Runs that the test may take to reach its coverage. Every run is checked for violations.
const RUNS_MAX: usize = 6;

/// Half of the test runs take a snapshot after this many entries, so that a lagging node needs one.
/// The others keep the whole log, which can then be replayed from the start.
const SNAPSHOT_AFTER: &str = "100";

/// The injected faults and the result of one chaos run.
#[derive(Debug)]
struct ChaosRun {
    seed: Seed,
    lasted: Duration,
    records: Vec<FaultRecord>,
    /// The time that fault offsets are relative to.
    faults_began: SystemTime,
    history: History,
    verdict: Verdict,
    /// Whether work progressed before the first fault and after the last.
    progressed: bool,
}

/// Parses an optional setting from the environment.
fn env_setting<T>(name: &str, read: impl Fn(&str) -> Option<T>) -> Option<T> {
    let text = std::env::var(name).ok()?;
    Some(read(&text).unwrap_or_else(|| panic!("{name} cannot be {text:?}")))
}

/// Creates a disk per node. If that fails, the faults that need disks are skipped.
fn disks(place: &Path, lasts: Duration) -> Result<Vec<Disk>, String> {
    // The workload keeps about half a MiB a second, and a leader with a low disk refuses new runs.
    let extra_mib = lasts.as_secs();
    (0..NODES).map(|number| Disk::with_room(place, &format!("disk{number}"), extra_mib)).collect()
}

/// The cluster and its environment. The disks are dropped after the cluster that uses them.
struct Testbed {
    cluster: Cluster,
    schedule: PeriodicSchedule,
    clocks: Result<Clocks, String>,
    disks: Vec<Disk>,
    /// Whether lagging nodes are sent snapshots.
    has_snapshots: bool,
    _place: TempDir,
}

impl Testbed {
    #[track_caller]
    fn start(network: Network, has_snapshots: bool, lasts: Duration) -> Self {
        let place = folder();
        let disks = disks(place.path(), lasts).unwrap_or_default();
        let clocks = Clocks::create(place.path());
        let homes = disks.iter().map(|disk| disk.folder().join("data")).collect();
        let mut env = clocks.as_ref().map(Clocks::env).unwrap_or_default();
        if has_snapshots {
            env.push(("QUORATE_SNAPSHOT_AFTER".to_owned(), SNAPSHOT_AFTER.to_owned()));
        }
        let options = Options { slots: 4, homes, env, ..Options::with_short_lease() };
        let network = Some(network);
        let mut cluster = Cluster::start_nodes(folder(), network, NODES, &options);
        for worker in 0..WORKERS {
            cluster.start_worker(&format!("w{worker}"), &["--slots", "4"]);
        }
        let slot = Request::new("PUT", format!("/v1/pools/{ALONE}")).json(&json!({"slots": 1}));
        assert!(cluster.client.request(&slot).is_ok());
        let schedule = PeriodicSchedule::start(&cluster);
        Self { cluster, schedule, clocks, disks, has_snapshots, _place: place }
    }

    /// Collects the history after the last fault, and stops the cluster.
    #[track_caller]
    fn finish(
        &mut self,
        records: &[FaultRecord],
        observed: Observations,
    ) -> (History, VerifyResults) {
        let Self { cluster, schedule, .. } = self;
        let due_to = schedule.stop(cluster);
        // The judge reports any run that never finishes.
        fail_held(&cluster.client);
        while !cluster.runs_drain() && fail_held(&cluster.client) > 0 {}
        let mut history = cluster.history();
        let clocks = records.iter().any(FaultRecord::moved_clock_forward);
        history.beat =
            Some(ScheduleHistory { may_pass: clocks, ..schedule.history(cluster, due_to) });
        (history.observations, history.accesses) = (observed.tasks, observed.accesses);
        let lead_ms = records.iter().map(FaultRecord::log_lead_ms).fold(0, u64::saturating_add);
        let tasks = history.runs.iter_mut().flat_map(|run| run.tasks.values_mut());
        for attempt in tasks.flat_map(|task| &mut task.attempts) {
            attempt.assigned_ms = attempt.assigned_ms.saturating_sub(lead_ms);
        }
        (history, verify(cluster))
    }
}

/// Injects faults under load, heals the cluster, waits for all runs and checks the history.
#[track_caller]
fn run_chaos(
    network: Network,
    seed: &Seed,
    lasts: Duration,
    kinds: &[Choice],
    evidence: &Evidence,
) -> ChaosRun {
    let (began, mut rng) = (Instant::now(), seed.clone());
    let mut testbed = Testbed::start(network, rng.below(2) == 0, lasts);
    let cluster = &mut testbed.cluster;
    let addresses: Vec<SocketAddr> = cluster.nodes.iter().map(Process::address).collect();
    let (client, stop) = (cluster.client.clone(), AtomicBool::new(false));
    let mut plan = Plan::new(seed.clone(), kinds, NODES, WORKERS);
    let mut results_at_risk = Vec::new();
    let (records, faults_began, mut wrongs, calm, observed) = thread::scope(|scope| {
        let (client, stop) = (&client, &stop);
        let mut another = || Seed::new(rng.below(1 << 30) as u64);
        let workers: Vec<_> = (0..CLIENTS)
            .map(|_| (another(), began))
            .map(|(rng, began)| scope.spawn(move || work(client, rng, began, stop)))
            .collect();
        let nodes = &addresses;
        let watchers: Vec<_> = (0..WATCHERS)
            .map(|_| (another(), began))
            .map(|(rng, began)| scope.spawn(move || watch(client, nodes, rng, began, stop)))
            .collect();
        let stopping = StopOnDrop(stop);
        let before = calm(cluster);
        let faults_began = SystemTime::now();
        let clocks = testbed.clocks.as_ref().map_err(Clone::clone);
        let mut nemesis = Nemesis::new(cluster, &testbed.disks, clocks, rng);
        results_at_risk = run_rounds(&mut nemesis, &mut plan, lasts);
        let (records, wrongs) = nemesis.finish();
        let heals = cluster.heals(NODES);
        evidence.save_logs(cluster);
        if !heals {
            give_up(seed, evidence, "the cluster does not heal");
        }
        let after = calm(cluster);
        drop(stopping);
        let observed =
            watchers.into_iter().map(|one| one.join().expect("a watcher does not panic"));
        let mut observed = observed.fold(Observations::default(), Observations::merge);
        for worker in workers {
            observed.accesses.extend(worker.join().expect("a client does not panic"));
        }
        (records, faults_began, wrongs, [before, after], observed)
    });

    let terms = observed.terms.len();
    // A cluster that heals but cannot report its history is also a violation.
    let finished = panic::catch_unwind(AssertUnwindSafe(|| testbed.finish(&records, observed)));
    evidence.save_logs(&testbed.cluster);
    let Ok((mut history, mut proofs)) = finished else {
        give_up(seed, evidence, "the cluster healed, but its history cannot be read");
    };
    wrongs.append(&mut proofs.failures);
    wrongs.extend(project::wrong_files(&testbed.cluster));
    (history.wrongs, history.results_at_risk) = (wrongs, Some(results_at_risk));
    let snapshots = testbed.has_snapshots.then(|| snapshots_installed(&testbed.cluster));
    let measurements = Measurements { lasted: lasts, calm, terms, snapshots, proofs };
    history.coverage = coverage(&history, &records, &measurements);
    let verdict = judge(&history);
    let progressed = calm.iter().all(|&starts| starts >= CALM_STARTS);
    let (seed, lasted) = (seed.clone(), began.elapsed());
    ChaosRun { seed, lasted, records, faults_began, history, verdict, progressed }
}

/// Injects the planned faults. Returns the periods in which they could destroy a result.
fn run_rounds(nemesis: &mut Nemesis<'_>, plan: &mut Plan, lasts: Duration) -> Vec<[u64; 2]> {
    let now_us = || jiff::Timestamp::now().as_microsecond().unsigned_abs();
    if let Some(round) = plan.opening() {
        nemesis.run_round(&round);
    }
    let (until, mut periods) = (Instant::now() + lasts, Vec::new());
    while Instant::now() < until {
        let (round, from) = (plan.next(), now_us());
        nemesis.run_round(&round);
        if round.faults.iter().any(|planned| planned.fault.puts_results_at_risk()) {
            periods.push([from, now_us()]);
        }
    }
    periods
}

/// Fails with a violation that needs no history check.
#[track_caller]
fn give_up(seed: &Seed, evidence: &Evidence, what: &str) -> ! {
    let line = format!("VIOLATION (1): {}: {what}", seed.repeat());
    evidence.save_verdict(&line);
    panic!("{line}");
}

/// Lets the cluster work without faults until enough attempts have started. Returns how many did.
fn calm(cluster: &Cluster) -> usize {
    let starts = || cluster.ledger.lines().iter().filter(|line| line.mark == Mark::Began).count();
    let before = starts();
    within(CALM_MAX, || (starts() - before >= CALM_STARTS).then_some(()));
    starts() - before
}

impl ChaosRun {
    /// The full report, with the one-line verdict last.
    fn report(&self) -> String {
        let mut lines: Vec<String> = self.records.iter().map(ToString::to_string).collect();
        for (kind, [installed, skipped, indeterminate]) in tally(&self.records) {
            lines.push(format!(
                "{:<12} {installed:>3} installed {skipped:>3} skipped {indeterminate:>3} \
                 indeterminate",
                kind.word()
            ));
        }
        for Coverage { what, seen, needed } in &self.history.coverage {
            lines.push(format!("{seen:>6} {what} (of {needed} needed)"));
        }
        if self.verdict != Verdict::Pass {
            lines.push(self.verdict.to_string());
        }
        lines.push(self.line());
        lines.join("\n") + "\n"
    }

    /// The verdict with its counts.
    fn line(&self) -> String {
        let installed: Vec<String> = tally(&self.records)
            .into_iter()
            .map(|(kind, [installed, ..])| format!("{installed} {}", kind.word()))
            .collect();
        let run = format!(
            "{}{}, {:.0} s",
            self.seed.repeat(),
            std::env::var(COMMIT).map(|commit| format!(" at {commit}")).unwrap_or_default(),
            self.lasted.as_secs_f64(),
        );
        format!("{}; faults: {}", summary(&self.verdict, &run, &self.history), installed.join(", "))
    }
}

/// One line with the verdict on `what` and the size of the history.
fn summary(verdict: &Verdict, what: &str, history: &History) -> String {
    let word = match verdict {
        Verdict::Pass => "pass".to_owned(),
        Verdict::Fail(reasons) => format!("VIOLATION ({})", reasons.len()),
        Verdict::Unknown(reasons) => format!("unknown ({})", reasons.len()),
    };
    let starts = history.ledger.iter().filter(|line| line.mark == Mark::Began).count();
    let (runs, losses) = (history.runs.len(), history.losses());
    format!("{word}: {what}, {runs} runs, {starts} starts, {losses} lost attempts")
}

#[test]
fn random_faults_lose_and_duplicate_nothing() {
    let evidence = Evidence::create();
    if let Ok(file) = std::env::var(HISTORY) {
        let history = evidence::read_history(file.as_ref());
        let verdict = judge(&history);
        evidence.save_verdict(&summary(&verdict, &file, &history));
        return assert!(verdict == Verdict::Pass, "{verdict}");
    }
    let seconds: Option<u64> = env_setting(SECONDS, |text| text.parse().ok());
    // `scripts/chaos` runs exactly one seed and reports an inconclusive verdict as such.
    let runs_max = if seconds.is_some() { 1 } else { RUNS_MAX };
    let lasts = Duration::from_secs(seconds.unwrap_or_else(|| short_or_long(25, 90)));
    let kinds = env_setting(FAULTS, Kind::list).unwrap_or_else(Kind::all);
    let hosts = u8::try_from(NODES + WORKERS).expect("the host count fits in u8");
    for run in 1..=runs_max {
        let network = match Network::create(hosts) {
            Ok(network) => network,
            Err(reason) => return skip(&reason),
        };
        let result = run_chaos(network, &Seed::choose(), lasts, &kinds, &evidence);
        drop(std::io::Write::write_all(&mut std::io::stderr(), result.report().as_bytes()));
        evidence.save_result(&result);
        // Random faults can miss what coverage needs. A cluster that stalls is not bad luck.
        let was_unlucky = matches!(result.verdict, Verdict::Unknown(_)) && result.progressed;
        if !was_unlucky || run == runs_max {
            return assert_eq!(result.verdict, Verdict::Pass, "{}\n{evidence}", result.line());
        }
    }
}
