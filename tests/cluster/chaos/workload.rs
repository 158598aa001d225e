//! The chaos workload: clients that submit and sometimes cancel runs, a periodic schedule, and
//! watchers that read task states.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_api::time::Time;
use quorate_model::UnixMs;
use serde_json::{Value, json};

use super::cancel::cancel;
use super::project;
use crate::harness::client::{Client, log_index};
use crate::harness::seed::Seed;
use crate::harness::wait::within;
use crate::harness::{Cluster, Request};
use crate::judge::{ALONE, Access, AccessResult, ONCE, Observation, ScheduleHistory};
use crate::load::{SUBMIT_LIMIT, run_until_stopped};
use crate::tasks::{chain, failing, task};

/// Clients that each keep one run active.
pub(super) const CLIENTS: usize = 6;

/// Independent watcher threads.
pub(super) const WATCHERS: usize = 2;

/// How many recent runs the watchers read.
const RECENT: usize = 20;

/// How often a watcher checks which node is leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Timeout of a watcher's request. It is short so that one stuck node does not stall the watcher.
const READ_TIMEOUT: Duration = Duration::from_millis(300);

/// How long a client tries to cancel a run.
const CANCEL_LIMIT: Duration = Duration::from_secs(2);

/// A task that leaves a daemon behind, and its successor.
const LEAVES_A_DAEMON: &str = "
  - id: first
    run: |
      . \"$PROOF/ledger.sh\"
      began; daemon; work 5; ended
  - id: next
    needs: [first]
    run: |
      . \"$PROOF/ledger.sh\"
      began; work 2; ended
";

/// A task that writes a megabyte.
const LARGE_OUTPUT: &str = "
  - id: talks
    run: |
      . \"$PROOF/ledger.sh\"
      began; head -c 1000000 /dev/zero | tr '\\0' x; ended
";

/// A task in the shared single-slot pool.
fn alone(beats: usize) -> String {
    format!("{}    pool: {ALONE}\n", task(ALONE, &[], beats))
}

/// A preemptible task in the same pool.
fn preemptible(beats: usize) -> String {
    format!("{}priority: -1000\n", alone(beats))
}

/// A task that fails instead of restarting when its worker is lost.
fn once(beats: usize) -> String {
    format!("{}    on_lost: fail\n", task(ONCE, &[], beats))
}

/// Fails the held tasks, as an operator would. Returns how many there were.
pub(super) fn fail_held(client: &Client) -> usize {
    let runs = client.list("/v1/runs?state=running");
    let held = runs.iter().filter(|run| run["tasks"]["held"].as_u64() > Some(0));
    let fail = |run: &&Value| {
        let path = format!("/v1/runs/{}/tasks/{ONCE}/mark-failed", run["id"].as_str().unwrap());
        client.request(&Request::new("POST", path).json(&json!({}))).is_ok()
    };
    held.filter(fail).count()
}

/// A task that keeps running without a leader.
fn lasting(beats: usize) -> String {
    format!("{}    on_master_loss: continue\n", task("lasting", &[], beats))
}

/// Two hundred tasks between two others.
fn wide() -> String {
    let names: Vec<String> = (0..200).map(|number| format!("w{number}")).collect();
    let between = names.iter().map(|name| task(name, &["first"], 0)).collect::<String>();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    format!("{}{between}{}", task("first", &[], 0), task("join", &names, 0))
}

/// Picks a workflow. About a third are fan-outs with a join and sometimes a retried task. The rest
/// are chains, long tasks, large outputs and tasks that leave processes behind.
fn workflow(rng: &mut Seed) -> String {
    if rng.below(100) == 0 {
        return wide();
    }
    match rng.below(10) {
        0 | 1 => chain(3 + rng.below(4), rng.below(6)),
        2 => task("long", &[], 50 << rng.below(4)),
        3 => LEAVES_A_DAEMON.to_owned(),
        4 => LARGE_OUTPUT.to_owned(),
        5 if rng.below(2) == 0 => preemptible(20 << rng.below(3)),
        5 => alone(rng.below(6)),
        6 if rng.below(2) == 0 => lasting(50 << rng.below(4)),
        6 => once(50 << rng.below(3)),
        _ => fan_out(rng),
    }
}

fn fan_out(rng: &mut Seed) -> String {
    let mut tasks = vec![task("first", &[], rng.below(6))];
    let width = 1 + rng.below(3);
    let branches: Vec<String> = (0..width).map(|branch| format!("branch{branch}")).collect();
    for branch in &branches {
        tasks.push(match rng.below(4) {
            0 => failing(branch, &["first"], 1, 2),
            _ => task(branch, &["first"], rng.below(10)),
        });
    }
    let branches: Vec<&str> = branches.iter().map(String::as_str).collect();
    tasks.push(task("join", &branches, rng.below(6)));
    tasks.concat()
}

/// Keeps one run active until stopped, and sometimes cancels the latest run. Returns the cancels.
pub(super) fn work(
    client: &Client,
    mut rng: Seed,
    began: Instant,
    stop: &AtomicBool,
) -> Vec<Access> {
    let (mut cancel_rng, mut cancels) = (rng.clone(), Vec::new());
    let next = || {
        if cancel_rng.below(12) == 0
            && let Some(run) = client.acknowledged().last()
        {
            cancels.push(cancel(client, run, began, CANCEL_LIMIT));
        }
        // It may be held until the faults are over, so the client does not wait for it.
        if rng.below(12) == 0 {
            client.plain().submit_within(&task(ONCE, &[], 25 << rng.below(3)), SUBMIT_LIMIT);
        }
        if rng.below(6) == 0 {
            return project::submit(client, rng.below(1 << 30));
        }
        client.submit_within(&workflow(&mut rng), SUBMIT_LIMIT)
    };
    run_until_stopped(client, next, stop);
    cancels
}

/// A schedule that fires every two seconds throughout the test.
#[derive(Debug)]
pub(super) struct PeriodicSchedule {
    workflow: String,
    first: u64,
}

impl PeriodicSchedule {
    /// The interval in seconds.
    const EVERY: u64 = 2;

    /// Seconds until the first scheduled time. The schedule must exist by then.
    const AHEAD: u64 = 20;

    /// How long catch-up may take. A node that started with its clock set back learns from its
    /// peers within a minute that the clock is correct again.
    const LATE_MAX: Duration = Duration::from_secs(90);

    #[track_caller]
    pub(super) fn start(cluster: &Cluster) -> Self {
        let first = (unix_seconds() + Self::AHEAD).next_multiple_of(Self::EVERY);
        let workflow = cluster.client.workflow(&task("beat", &[], 1));
        let (every, start) = (Self::EVERY, Time(UnixMs(first * 1_000)));
        let schedule = json!({"cron": format!("*/{every} * * * * *"), "start": start});
        let text = format!("{}schedule: {schedule}\ncatchup: all\n", workflow.text());
        let put = Request::new("PUT", format!("/v1/workflows/{}", workflow.name)).yaml(text);
        let put = cluster.client.request(&put);
        assert!(put.is_ok(), "{}", put.text());
        Self { workflow: workflow.name, first }
    }

    /// Waits for catch-up, pauses the schedule, and returns the last scheduled time that was due.
    #[track_caller]
    pub(super) fn stop(&self, cluster: &Cluster) -> u64 {
        let due_to = unix_seconds() / Self::EVERY * Self::EVERY;
        // The judge reports a schedule that does not catch up.
        within(Self::LATE_MAX, || {
            let decided_to = seconds(&self.view(cluster)["decided_to"]);
            (due_to < self.first || due_to <= decided_to).then_some(())
        });
        let pause = Request::post(format!("/v1/schedules/{}/pause", self.workflow));
        assert!(cluster.client.request(&pause.json(&json!({}))).is_ok());
        due_to
    }

    #[track_caller]
    fn view(&self, cluster: &Cluster) -> Value {
        cluster.client.get(&format!("/v1/schedules/{}", self.workflow))
    }

    /// Collects the schedule's decisions and runs.
    #[track_caller]
    pub(super) fn history(&self, cluster: &Cluster, due_to: u64) -> ScheduleHistory {
        let view = self.view(cluster);
        let count = |what: &str| view[what].as_u64().expect("the counter is a number");
        let runs = cluster.client.list(&format!("/v1/runs?workflow={}", self.workflow));
        let run = |run: &Value| {
            let id = run["id"].as_str().expect("a run has an id").to_owned();
            (id, seconds(&run["logical_time"]))
        };
        ScheduleHistory {
            every: Self::EVERY,
            first: self.first,
            due_to,
            decided_to: seconds(&view["decided_to"]),
            fired: count("fired"),
            passed: count("skipped") + count("missed"),
            may_pass: false,
            runs: runs.iter().map(run).collect(),
        }
    }
}

fn unix_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is past the epoch").as_secs()
}

/// Converts an API timestamp to seconds since the Unix epoch.
fn seconds(time: &Value) -> u64 {
    let time = time.as_str().and_then(|text| text.parse::<Time>().ok());
    time.expect("a timestamp").0.0 / 1_000
}

/// The observations of watchers.
#[derive(Debug, Default)]
pub(super) struct Observations {
    /// Task states, as read from any node.
    pub(super) tasks: Vec<Observation>,
    /// Linearizable reads and cancels.
    pub(super) accesses: Vec<Access>,
    /// The distinct terms in which a node reported itself as leader.
    pub(super) terms: Vec<u64>,
}

impl Observations {
    /// Merges another watcher's observations.
    pub(super) fn merge(mut self, mut other: Self) -> Self {
        self.tasks.append(&mut other.tasks);
        self.accesses.append(&mut other.accesses);
        self.terms.append(&mut other.terms);
        self.terms.sort_unstable();
        self.terms.dedup();
        self
    }
}

/// Reads the tasks of recent runs from random nodes, with both stale and linearizable reads.
pub(super) fn watch(
    client: &Client,
    nodes: &[SocketAddr],
    mut rng: Seed,
    began: Instant,
    stop: &AtomicBool,
) -> Observations {
    let mut seen = Observations::default();
    let mut last_leader_poll = Instant::now();
    while !stop.load(Ordering::Relaxed) {
        thread::sleep(Duration::from_millis(5));
        let node = nodes[rng.below(nodes.len())];
        if last_leader_poll.elapsed() > LEADER_POLL_INTERVAL {
            last_leader_poll = Instant::now();
            seen.terms.extend(nodes.iter().filter_map(|&node| leader_term(node)));
        }
        let runs = client.acknowledged();
        let recent = &runs[runs.len().saturating_sub(RECENT)..];
        if recent.is_empty() {
            continue;
        }
        let run = &recent[rng.below(recent.len())];
        let is_stale = rng.below(2) == 0;
        let request = Request::get(format!("/v1/runs/{run}/tasks?stale={is_stale}&limit=1000"));
        let sent_at = began.elapsed();
        let Ok(response) = request.timeout(READ_TIMEOUT).send(node) else { continue };
        let span = [sent_at, began.elapsed()];
        let index = log_index(&response).filter(|_| response.is_ok());
        if !is_stale && (response.is_ok() || response.status == 404) {
            let found = index.map_or(AccessResult::Nothing, AccessResult::Read);
            seen.accesses.push(Access { run: run.clone(), span, found });
        }
        if response.is_ok() {
            let index = index.expect("the response has a log index");
            let items = response.json()["items"].take();
            let tasks = items.as_array().into_iter().flatten();
            seen.tasks.extend(tasks.map(|task| observed(index, run, task)));
        }
    }
    seen
}

/// The node's term, if it reports itself as leader.
fn leader_term(node: SocketAddr) -> Option<u64> {
    let response = Request::get("/v1/cluster").timeout(READ_TIMEOUT).send(node).ok()?;
    let view = response.is_ok().then(|| response.json())?;
    (view["leader"].is_u64() && view["leader"] == view["node"]).then(|| view["term"].as_u64())?
}

fn observed(index: u64, run: &str, task: &Value) -> Observation {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    Observation {
        index,
        run: run.to_owned(),
        task: text(&task["id"]),
        state: text(&task["state"]),
        attempts: task["attempts_begun"].as_u64().and_then(|n| u32::try_from(n).ok()).unwrap_or(0),
    }
}
