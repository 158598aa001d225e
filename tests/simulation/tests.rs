//! Runs many seeds, each in its own process, because some libraries keep process-wide counters.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quorate_test_support::size::short_or_full;

use crate::verdict::{Verdict, judge};

/// Selects the seed that a process runs.
const SEED: &str = "QUORATE_SIMULATION_SEED";

/// The number of seeds to run, and the first seed.
const SEEDS: &str = "QUORATE_SIMULATION_SEEDS";
const FIRST: &str = "QUORATE_SIMULATION_FIRST";

/// The number of seeds from which a run counts as full. Use `scripts/simulate` for such a run.
const SEEDS_FULL: u64 = 60;

/// Events that must each occur at least once in a full run. Otherwise the run proves too little.
const REQUIRED_EVENTS: [&str; 51] = [
    "slow lookups",
    "closed ports",
    "endless fsyncs",
    "restores",
    "clones",
    "leaders",
    "expiries",
    "releases",
    "drains and their ends",
    "held tasks decided",
    "registrations",
    "resumptions",
    "stale reports refused",
    "snapshots taken",
    "snapshots installed",
    "purges",
    "storage failures",
    "lease kills",
    "leases outlived",
    "graces ended",
    "slow agents",
    "hand-overs",
    "tasks disowned",
    "workers forgotten",
    "tasks taken over",
    "retries",
    "saved results found",
    "repeats recorded",
    "preemptions",
    "removals",
    "wipes",
    "stale members removed",
    "full disks",
    "quarantines",
    "pauses",
    "stopped keepers killed",
    "resets",
    "histories refilled",
    "damages refused",
    "instants decided",
    "acknowledged",
    "unknown",
    "repeats answered",
    "cancels",
    "processes",
    "jobs",
    "jobs adopted",
    "jobs cancelled",
    "jobs swept",
    "jobs abandoned",
    "submission replies lost",
];

/// The prefix of each result line that a seed's process prints.
const PREFIX: &str = "simulated:";

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("the variable is a number"))
}

/// Runs one seed in this process: the one in the environment, or seed 1.
#[test]
fn a_seed_keeps_every_promise() {
    let seed = number(SEED).unwrap_or(1);
    let dir = tempfile::tempdir().unwrap();
    let Verdict { violation, hash, lines, simulated, took, counts } = judge(seed, dir.path());
    print_line(format_args!("\n{PREFIX} hash {hash}"));
    print_line(format_args!("{PREFIX} lines {lines}"));
    print_line(format_args!("{PREFIX} simulated {}", simulated.as_millis()));
    print_line(format_args!("{PREFIX} took {}", took.as_millis()));
    counts.iter().for_each(|(name, count)| print_line(format_args!("{PREFIX} {name} {count}")));
    if let Some(violation) = violation {
        panic!("seed {seed}: {violation}");
    }
}

/// Writes directly to standard output, bypassing test capture, so it is also shown on success.
fn print_line(what: std::fmt::Arguments<'_>) {
    let mut stdout = std::io::stdout().lock();
    writeln!(stdout, "{what}").expect("stdout is open");
}

/// The counters that a process reports for its seed.
type Counters = BTreeMap<String, u64>;

/// Runs a seed in a new process.
fn run(seed: u64) -> Result<Counters, String> {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "tests::a_seed_keeps_every_promise"]);
    command.args(["--test-threads=1", "--nocapture"]).env(SEED, seed.to_string());
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        let panics = String::from_utf8_lossy(&output.stderr);
        return Err(format!(
            "{panics}\nto see it again: {SEED}={seed} QUORATE_SIMULATION_SHOW=1 cargo test \
             --test simulator -- --exact tests::a_seed_keeps_every_promise --nocapture"
        ));
    }
    let counters = text.lines().filter_map(|line| line.strip_prefix(PREFIX)?.rsplit_once(' '));
    Ok(counters.map(|(name, count)| (name.trim().to_owned(), count.parse().unwrap())).collect())
}

#[test]
fn same_seed_gives_the_same_trace_in_another_process() {
    for seed in short_or_full(vec![5], vec![1, 5]) {
        let other = std::thread::spawn(move || run(seed).unwrap());
        let (one, other) = (run(seed).unwrap(), other.join().unwrap());
        let same = |name| one[name] == other[name];
        assert!(
            same("hash") && same("lines"),
            "seed {seed} has two traces; does RUSTFLAGS override .cargo/config.toml?"
        );
        assert!(one["lines"] > 10, "the trace is too short for a meaningful comparison");
    }
}

#[test]
fn many_seeds_keep_every_promise() {
    // The other tests already run seeds 1 and 5.
    let (count, first) = short_or_full((1, 2), (12, 1));
    let first = number(FIRST).unwrap_or(first);
    let count = number(SEEDS).unwrap_or(count);
    let (begun, next) = (Instant::now(), AtomicU64::new(first));
    let (counters, failed) = (Mutex::new(Counters::new()), Mutex::new(Vec::new()));
    let take = || Some(next.fetch_add(1, Ordering::Relaxed)).filter(|&seed| seed < first + count);
    let work = || {
        while let Some(seed) = take() {
            match run(seed) {
                Ok(one) => add(&mut counters.lock().unwrap(), one),
                Err(failure) => {
                    print_line(format_args!("seed {seed} failed"));
                    failed.lock().unwrap().push(failure);
                }
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(work);
        }
    });
    let (counters, failed) = (counters.into_inner().unwrap(), failed.into_inner().unwrap());
    report(count, begun.elapsed(), &counters);
    assert!(failed.is_empty(), "{} of {count} seeds failed:\n{}", failed.len(), failed.join("\n"));
    let missed =
        REQUIRED_EVENTS.iter().find(|name| counters.get(**name).is_none_or(|&count| count == 0));
    assert!(missed.is_none() || count < SEEDS_FULL, "no seed covered {missed:?}");
}

fn add(sum: &mut Counters, one: Counters) {
    for (name, count) in one.into_iter().filter(|(name, _)| name != "hash") {
        *sum.entry(name).or_default() += count;
    }
}

fn report(count: u64, took: Duration, counters: &Counters) {
    let seconds =
        |name| counters.get(name).map_or(0.0, |&ms| Duration::from_millis(ms).as_secs_f64());
    print_line(format_args!(
        "\n{count} seeds in {:.0} s, {:.1} a second; {:.0} simulated seconds, {:.1} for each \
         second of a core",
        took.as_secs_f64(),
        count as f64 / took.as_secs_f64(),
        seconds("simulated"),
        seconds("simulated") / seconds("took").max(0.001),
    ));
    let counts = counters.iter().filter(|(name, _)| *name != "simulated" && *name != "took");
    counts.for_each(|(name, count)| print_line(format_args!("{count:>9}  {name}")));
}
