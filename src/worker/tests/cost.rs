//! Measures the CPU overhead of task containment.

use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_model::{Containment, DurationMs};

use super::fixture::*;
use super::keeper::{lend, note, spawn};
use crate::worker::keeper::{Keeper, KeeperEvent, KeeperRequest};
use crate::worker::sys;

/// Task starts per round.
const STARTS: u64 = 400;

/// Rounds of each kind. They alternate, so that machine load affects both equally.
const ROUNDS: usize = 5;

/// Maximum overhead over a plain start of the same program, in microseconds of CPU time.
const EXTRA_US_MAX: u64 = 500;

/// The cost of a plain start on the reference machine. On a machine that starts processes more
/// slowly, the overhead limit scales by the same factor.
const PLAIN_US: u64 = 630;

/// The median of five tries counts, so three on the same side of the limit decide the result.
const MAJORITY: usize = 3;

/// A contained `true` needs little more CPU time than a plain one. It is measured in a separate
/// process, so that other tests do not add to it.
#[test]
fn containment_overhead_is_small() {
    if lacks_namespaces() {
        return;
    }
    let (mut little, mut much) = (0, Vec::new());
    while little < MAJORITY {
        let (plain, contained) = measured();
        writeln!(std::io::stderr(), "{plain} µs for a start, {contained} µs contained").unwrap();
        assert!(plain > 0 && contained > 0);
        match contained.saturating_sub(plain) * PLAIN_US / plain.max(PLAIN_US) {
            0..=EXTRA_US_MAX => little += 1,
            extra => much.push(extra),
        }
        assert!(much.len() < MAJORITY, "containment adds {much:?} µs per task");
    }
}

/// Returns the CPU time of a plain and of a contained start, in microseconds.
fn measured() -> (u64, u64) {
    let program = this_program("worker::tests::cost_process");
    let mut command = Command::new(program.path);
    let output = command.args(program.arguments).arg("--measure").arg("cpu").output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let figures = text.lines().find_map(|line| line.split_once("costs ")).map(|(_, it)| it);
    let figures = figures.and_then(|figures| figures.split_once(' '));
    let (plain, contained) = figures.unwrap_or_else(|| panic!("{output:?}"));
    (plain.parse().unwrap(), contained.parse().unwrap())
}

/// Prints the medians of all rounds.
pub(super) fn measure() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (mut plain, mut contained) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        plain.push(cpu_of(|| (0..STARTS).for_each(|_| start_plainly())));
        contained.push(cpu_of(|| runtime.block_on(start_contained())));
    }
    let median = |mut rounds: Vec<Duration>| {
        rounds.sort_unstable();
        rounds[ROUNDS / 2].as_micros() / u128::from(STARTS)
    };
    let (plain, contained) = (median(plain), median(contained));
    writeln!(std::io::stdout(), "costs {plain} {contained}").unwrap();
}

/// Returns the CPU time that this process and its reaped children spend on `work`.
fn cpu_of(work: impl FnOnce()) -> Duration {
    let before = cpu_spent();
    work();
    cpu_spent() - before
}

fn cpu_spent() -> Duration {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let fields = stat.rsplit_once(')').unwrap().1.split_ascii_whitespace();
    // User and system time of this process, then of its children, in hundredths of a second.
    let ticks: u64 = fields.skip(11).take(4).map(|ticks| ticks.parse::<u64>().unwrap()).sum();
    Duration::from_millis(10 * ticks)
}

fn start_plainly() {
    let ((_out, stdout), (_err, stderr)) = (std::io::pipe().unwrap(), std::io::pipe().unwrap());
    let mut command = Command::new("/bin/true");
    command.env_clear().stdin(Stdio::null()).stdout(stdout).stderr(stderr).process_group(0);
    assert!(command.status().unwrap().success());
}

async fn start_contained() {
    let dir = tempfile::tempdir().unwrap();
    let mut keeper = Keeper::start(&keeper_program(), dir.path()).unwrap();
    let welcome = note(&mut keeper).await;
    assert!(matches!(welcome, KeeperEvent::Welcome { containment: Containment::Pidns, .. }));
    assert_eq!(note(&mut keeper).await, KeeperEvent::Ready);
    lend(&keeper, 10, sys::boottime().after(DurationMs(600_000))).await;
    for key in 0..STARTS {
        spawn(&keeper, key, 10).await;
        let KeeperEvent::Exited(exit) = note(&mut keeper).await else { panic!() };
        keeper.send(&KeeperRequest::Forget(vec![exit.key]), &[]).await.unwrap();
    }
    keeper.end().await;
    // A thread reaps the keeper, and its CPU time counts only after that.
    let keeper = dir.path().to_str().unwrap();
    until("it is reaped", || children_of_this().is_empty()).await;
    assert!(processes_with(keeper).is_empty());
}

fn children_of_this() -> String {
    let threads = std::fs::read_dir("/proc/self/task").unwrap().flatten();
    let children = |thread: std::fs::DirEntry| {
        std::fs::read_to_string(thread.path().join("children")).unwrap_or_default()
    };
    threads.map(children).collect()
}
