//! Faults, composed from a seed, under load; and the judge looks at all that came of it.
//!
//! `scripts/chaos` runs the same for longer; the seed it prints repeats its choices.

mod coverage;
mod deed;
mod evidence;
mod nemesis;
mod plan;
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
use crate::harness::{Cluster, Gate, Options, Request, compulsory, skip};
use crate::judge::{ALONE, Beat, Coverage, History, Mark, Verdict, judge};
use crate::load::StopOnDrop;
use crate::verify::{Proofs, verify};
use coverage::{Sights, coverage, snapshots_installed};
use deed::{Deed, tally};
use evidence::Evidence;
use nemesis::Nemesis;
use plan::{Choice, Kind, Plan};
pub(crate) use tools::Clocks;
use workload::{CLIENTS, Metronome, Seen, WATCHERS, watch, work};

/// How long to go on, in seconds; for `scripts/chaos`.
const SECONDS: &str = "QUORATE_TESTS_CHAOS_SECONDS";

/// The kinds of faults to choose from, with commas; for `scripts/chaos`.
const FAULTS: &str = "QUORATE_TESTS_CHAOS_FAULTS";

/// What is tested, for the verdict; for `scripts/chaos`.
const COMMIT: &str = "QUORATE_TESTS_CHAOS_COMMIT";

/// The history of an earlier run, to be judged in place of a new one; for `scripts/chaos`.
const HISTORY: &str = "QUORATE_TESTS_CHAOS_HISTORY";

/// Nodes with a vote.
const NODES: usize = 3;

/// Workers without one.
const WORKERS: usize = 2;

/// Before the first fault and after the last, work goes on undisturbed for so long, and
/// must.
const CALM: Duration = Duration::from_secs(3);

/// In every other test nodes take snapshots so often that one that was away needs one: after so
/// many entries. In the others the log is whole in the end, and can be replayed from the beginning.
const SNAPSHOT_AFTER: &str = "100";

/// What was done, and what is known after it.
#[derive(Debug)]
struct Story {
    seed: Seed,
    lasted: Duration,
    deeds: Vec<Deed>,
    /// From when their times count.
    faults_began: SystemTime,
    history: History,
    verdict: Verdict,
}

/// The choices of a test: those of the environment, or its own.
fn given<T>(name: &str, read: impl Fn(&str) -> Option<T>) -> Option<T> {
    let text = std::env::var(name).ok()?;
    Some(read(&text).unwrap_or_else(|| panic!("{name} cannot be {text:?}")))
}

/// Disks for the nodes, or none and why: the faults that need them are skipped then.
fn disks(place: &Path) -> Result<Vec<Disk>, String> {
    (0..NODES).map(|number| Disk::create(place, &format!("disk{number}"))).collect()
}

/// Where it is played. What is mounted goes after what uses it.
struct Stage {
    cluster: Cluster,
    metronome: Metronome,
    clocks: Result<Clocks, String>,
    disks: Vec<Disk>,
    /// Whether nodes that were away are sent snapshots.
    has_snapshots: bool,
    _place: TempDir,
}

impl Stage {
    #[track_caller]
    fn set(network: Network, has_snapshots: bool) -> Self {
        let place = folder();
        let disks = disks(place.path()).unwrap_or_default();
        let clocks = Clocks::create(place.path());
        let homes = disks.iter().map(|disk| disk.folder().join("data")).collect();
        let mut env = clocks.as_ref().map(Clocks::env).unwrap_or_default();
        if has_snapshots {
            env.push(("QUORATE_SNAPSHOT_AFTER".to_owned(), SNAPSHOT_AFTER.to_owned()));
        }
        let options = Options { slots: 4, homes, env, ..Options::default() };
        let (gate, network) = (Gate::alone(), Some(network));
        let mut cluster = Cluster::start_nodes(gate, folder(), network, NODES, &options);
        for worker in 0..WORKERS {
            cluster.start_worker(&format!("w{worker}"), &["--slots", "4"]);
        }
        let slot = Request::new("PUT", format!("/v1/pools/{ALONE}")).json(&json!({"slots": 1}));
        assert!(cluster.client.ask(&slot).is_ok());
        let metronome = Metronome::start(&cluster);
        Self { cluster, metronome, clocks, disks, has_snapshots, _place: place }
    }

    /// All that is known after the last fault. Stops the cluster.
    #[track_caller]
    fn clear(&mut self, deeds: &[Deed], looks: Seen) -> (History, Proofs) {
        let Self { cluster, metronome, .. } = self;
        let due_to = metronome.stop(cluster);
        // Whatever goes on for ever is for the judge.
        cluster.comes_to_rest();
        let mut history = cluster.history();
        let clocks = deeds.iter().any(Deed::put_a_clock_on);
        history.beat = Some(Beat { may_pass: clocks, ..metronome.told(cluster, due_to) });
        (history.observations, history.accesses) = (looks.tasks, looks.accesses);
        if clocks {
            // Entries bear the time of the leader, and no later one goes back: once a clock was
            // put forward, the log may be ahead of the ledger.
            let tasks = history.runs.iter_mut().flat_map(|run| run.tasks.values_mut());
            tasks.flat_map(|task| &mut task.attempts).for_each(|attempt| attempt.assigned_ms = 0);
        }
        (history, verify(cluster))
    }
}

/// Harms a cluster at work, heals it, waits until all is done, and judges.
#[track_caller]
fn play(
    network: Network,
    seed: &Seed,
    lasts: Duration,
    kinds: &[Choice],
    evidence: &Evidence,
) -> Story {
    let (began, mut chance) = (Instant::now(), seed.clone());
    let mut stage = Stage::set(network, chance.below(2) == 0);
    let cluster = &mut stage.cluster;
    let addresses: Vec<SocketAddr> = cluster.nodes.iter().map(Process::address).collect();
    let (client, stop) = (cluster.client.clone(), AtomicBool::new(false));
    let mut plan = Plan::new(seed.clone(), kinds, NODES, WORKERS);
    let (deeds, faults_began, mut wrongs, calm, looks) = thread::scope(|scope| {
        let (client, stop) = (&client, &stop);
        let mut another = || Seed::new(chance.below(1 << 30) as u64);
        let workers: Vec<_> = (0..CLIENTS)
            .map(|_| (another(), began))
            .map(|(chance, began)| scope.spawn(move || work(client, chance, began, stop)))
            .collect();
        let nodes = &addresses;
        let watchers: Vec<_> = (0..WATCHERS)
            .map(|_| (another(), began))
            .map(|(chance, began)| scope.spawn(move || watch(client, nodes, chance, began, stop)))
            .collect();
        let stopping = StopOnDrop(stop);
        let before = calm(cluster);
        let (faults_began, until) = (SystemTime::now(), Instant::now() + lasts);
        let clocks = stage.clocks.as_ref().map_err(Clone::clone);
        let mut nemesis = Nemesis::new(cluster, &stage.disks, clocks, chance);
        while Instant::now() < until {
            nemesis.play(&plan.next());
        }
        let (deeds, wrongs) = nemesis.finish();
        let heals = cluster.heals(NODES);
        evidence.keep_logs(cluster);
        if !heals {
            give_up(seed, evidence, "the cluster does not heal");
        }
        let after = calm(cluster);
        drop(stopping);
        let looks = watchers.into_iter().map(|one| one.join().expect("a watcher does not panic"));
        let mut looks = looks.fold(Seen::default(), Seen::and);
        for worker in workers {
            looks.accesses.extend(worker.join().expect("a client does not panic"));
        }
        (deeds, faults_began, wrongs, [before, after], looks)
    });

    let terms = looks.terms.len();
    // Who heals and then does not tell what it did is no better than who does not heal.
    let cleared = panic::catch_unwind(AssertUnwindSafe(|| stage.clear(&deeds, looks)));
    evidence.keep_logs(&stage.cluster);
    let Ok((mut history, mut proofs)) = cleared else {
        give_up(seed, evidence, "the cluster has healed, and does not tell what it did");
    };
    wrongs.append(&mut proofs.refuted);
    history.wrongs = wrongs;
    let snapshots = stage.has_snapshots.then(|| snapshots_installed(&stage.cluster));
    let sights = Sights { lasted: lasts, calm, terms, snapshots, proofs };
    history.coverage = coverage(&history, &deeds, &sights);
    let verdict = judge(&history);
    Story { seed: seed.clone(), lasted: began.elapsed(), deeds, faults_began, history, verdict }
}

/// Ends with a violation that no judge has to look for.
#[track_caller]
fn give_up(seed: &Seed, evidence: &Evidence, what: &str) -> ! {
    let line = format!("VIOLATION (1): {}: {what}", seed.repeat());
    evidence.keep_verdict(&line);
    panic!("{line}");
}

/// Lets the cluster work in peace; answers how many attempts began.
fn calm(cluster: &Cluster) -> usize {
    let starts = || cluster.ledger.lines().iter().filter(|line| line.mark == Mark::Began).count();
    let before = starts();
    thread::sleep(CALM);
    starts() - before
}

impl Story {
    /// Everything that a person wants to know, the verdict last and on one line.
    fn tell(&self) -> String {
        let mut lines: Vec<String> = self.deeds.iter().map(ToString::to_string).collect();
        for (kind, [installed, skipped, unclear]) in tally(&self.deeds) {
            lines.push(format!(
                "{:<12} {installed:>3} installed {skipped:>3} skipped {unclear:>3} indeterminate",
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
        let installed: Vec<String> = tally(&self.deeds)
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

/// The verdict on `what` in a word, and how much there was to judge.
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
fn faults_composed_at_random_lose_and_double_nothing() {
    let evidence = Evidence::create();
    if let Ok(file) = std::env::var(HISTORY) {
        let history = evidence::read_history(file.as_ref());
        let verdict = judge(&history);
        evidence.keep_verdict(&summary(&verdict, &file, &history));
        return assert!(verdict == Verdict::Pass, "{verdict}");
    }
    let network = match Network::create(u8::try_from(NODES + WORKERS).expect("they are few")) {
        Ok(network) => network,
        Err(reason) => return skip(&reason),
    };
    let seed = Seed::choose();
    let seconds = given(SECONDS, |text| text.parse().ok());
    let seconds = seconds.unwrap_or_else(|| if compulsory() { 90 } else { 25 });
    let kinds = given(FAULTS, Kind::list).unwrap_or_else(Kind::all);
    let story = play(network, &seed, Duration::from_secs(seconds), &kinds, &evidence);
    drop(std::io::Write::write_all(&mut std::io::stderr(), story.tell().as_bytes()));
    evidence.keep_story(&story);
    assert_eq!(story.verdict, Verdict::Pass, "{}\n{evidence}", story.line());
}
