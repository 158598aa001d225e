//! What the cluster has to do meanwhile: clients that submit all kinds of runs, some of which
//! change their minds, a schedule that comes, and somebody who looks on.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_api::time::Time;
use quorate_model::UnixMs;
use serde_json::{Value, json};

use crate::harness::client::Client;
use crate::harness::seed::Seed;
use crate::harness::wait::within;
use crate::harness::{Cluster, Request, Response};
use crate::judge::{ALONE, Access, Beat, Found, ONCE, Observation};
use crate::load::submit_on;
use crate::tasks::{chain, failing, task};

/// Clients that keep a run going each.
pub(super) const CLIENTS: usize = 6;

/// Those who look on, each for itself.
pub(super) const WATCHERS: usize = 2;

/// Recent runs that are looked at.
const RECENT: usize = 20;

/// How often whoever looks on asks who leads.
const WHO_LEADS_EVERY: Duration = Duration::from_millis(200);

/// How long a request of whoever looks on may take: it has better to do than to wait.
const LOOK: Duration = Duration::from_millis(300);

/// A task that leaves something behind when it ends, and one after it.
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
const TALKATIVE: &str = "
  - id: talks
    run: |
      . \"$PROOF/ledger.sh\"
      began; head -c 1000000 /dev/zero | tr '\\0' x; ended
";

/// A task that shares a slot with all like it.
fn alone(beats: usize) -> String {
    format!("{}    pool: {ALONE}\n", task(ALONE, &[], beats))
}

/// The same, which makes way for it.
fn of_the_past(beats: usize) -> String {
    format!("{}priority: -1000\n", alone(beats))
}

/// A task that has failed, and does not begin again, where nobody knows how it ended.
fn once(beats: usize) -> String {
    format!("{}    on_lost: fail\n", task(ONCE, &[], beats))
}

/// A task that goes on without a leader.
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

/// A workflow: a third of them a fan-out with a join and sometimes a task that fails at first, the
/// rest chains, long tasks, large outputs and tasks that leave processes behind.
fn workflow(chance: &mut Seed) -> String {
    if chance.below(100) == 0 {
        return wide();
    }
    match chance.below(10) {
        0 | 1 => chain(3 + chance.below(4), chance.below(6)),
        2 => task("long", &[], 50 << chance.below(4)),
        3 => LEAVES_A_DAEMON.to_owned(),
        4 => TALKATIVE.to_owned(),
        5 if chance.below(2) == 0 => of_the_past(20 << chance.below(3)),
        5 => alone(chance.below(6)),
        6 if chance.below(2) == 0 => lasting(50 << chance.below(4)),
        6 => once(50 << chance.below(3)),
        _ => fan_out(chance),
    }
}

fn fan_out(chance: &mut Seed) -> String {
    let mut tasks = vec![task("first", &[], chance.below(6))];
    let width = 1 + chance.below(3);
    let branches: Vec<String> = (0..width).map(|branch| format!("branch{branch}")).collect();
    for branch in &branches {
        tasks.push(match chance.below(4) {
            0 => failing(branch, &["first"], 1, 2),
            _ => task(branch, &["first"], chance.below(10)),
        });
    }
    let branches: Vec<&str> = branches.iter().map(String::as_str).collect();
    tasks.push(task("join", &branches, chance.below(6)));
    tasks.concat()
}

/// Keeps a run going until told to stop, and now and then cancels somebody's: those are answered.
pub(super) fn work(
    client: &Client,
    mut chance: Seed,
    began: Instant,
    stop: &AtomicBool,
) -> Vec<Access> {
    let (mut whims, mut cancels) = (chance.clone(), Vec::new());
    let next = || {
        if whims.below(12) == 0
            && let Some(run) = client.acknowledged().last()
        {
            let (request, asked) =
                (Request::post(format!("/v1/runs/{run}/cancel")), began.elapsed());
            let answer = client.try_ask(&request, Duration::from_secs(2));
            let index = answer.ok().filter(Response::is_ok).and_then(|answer| changed_by(&answer));
            let (run, span) = (run.clone(), [asked, began.elapsed()]);
            cancels.push(Access { run, span, found: Found::Cancelled(index) });
        }
        workflow(&mut chance)
    };
    submit_on(client, next, stop);
    cancels
}

/// The entry that an answer is about.
fn changed_by(answer: &Response) -> Option<u64> {
    answer.header("quorate-index")?.parse().ok()
}

/// A schedule that comes every other second, whatever happens.
#[derive(Debug)]
pub(super) struct Metronome {
    workflow: String,
    first: u64,
}

impl Metronome {
    /// From one instant to the next, in seconds.
    const EVERY: u64 = 2;

    /// Until the first, in seconds: the schedule must be there by then.
    const AHEAD: u64 = 20;

    /// How long it may take to make up for what it has missed: a node that began with its clock put
    /// back hears from the others within a minute that it is right now.
    const LATE_MAX: Duration = Duration::from_secs(90);

    #[track_caller]
    pub(super) fn start(cluster: &Cluster) -> Self {
        let first = (unix_seconds() + Self::AHEAD).next_multiple_of(Self::EVERY);
        let workflow = cluster.client.workflow(&task("beat", &[], 1));
        let (every, start) = (Self::EVERY, Time(UnixMs(first * 1_000)));
        let schedule = json!({"cron": format!("*/{every} * * * * *"), "start": start});
        let text = format!("{}schedule: {schedule}\ncatchup: all\n", workflow.text());
        let put = Request::new("PUT", format!("/v1/workflows/{}", workflow.name)).yaml(text);
        let put = cluster.client.ask(&put);
        assert!(put.is_ok(), "{}", put.text());
        Self { workflow: workflow.name, first }
    }

    /// Lets it come no more, once it has had time for the instants so far. Answers the last of them.
    #[track_caller]
    pub(super) fn stop(&self, cluster: &Cluster) -> u64 {
        let due_to = unix_seconds() / Self::EVERY * Self::EVERY;
        // If it does not get there, that is for the judge.
        within(Self::LATE_MAX, || {
            let decided_to = seconds(&self.view(cluster)["decided_to"]);
            (due_to < self.first || due_to <= decided_to).then_some(())
        });
        let pause = Request::post(format!("/v1/schedules/{}/pause", self.workflow));
        assert!(cluster.client.ask(&pause.json(&json!({}))).is_ok());
        due_to
    }

    #[track_caller]
    fn view(&self, cluster: &Cluster) -> Value {
        cluster.client.get(&format!("/v1/schedules/{}", self.workflow))
    }

    /// What became of it.
    #[track_caller]
    pub(super) fn told(&self, cluster: &Cluster, due_to: u64) -> Beat {
        let view = self.view(cluster);
        let count = |what: &str| view[what].as_u64().expect("it is counted");
        let runs = cluster.client.list(&format!("/v1/runs?workflow={}", self.workflow));
        let run = |run: &Value| {
            let id = run["id"].as_str().expect("a run has an id").to_owned();
            (id, seconds(&run["logical_time"]))
        };
        Beat {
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
    SystemTime::now().duration_since(UNIX_EPOCH).expect("it is later").as_secs()
}

/// A time of the API, in seconds since the Unix epoch.
fn seconds(time: &Value) -> u64 {
    let time = time.as_str().and_then(|text| text.parse::<Time>().ok());
    time.expect("it is a time").0.0 / 1_000
}

/// What was seen by looking on.
#[derive(Debug, Default)]
pub(super) struct Seen {
    /// Tasks, as some node had them.
    pub(super) tasks: Vec<Observation>,
    /// What those found who asked for no old state, and what they did.
    pub(super) accesses: Vec<Access>,
    /// Terms in which a node said that it leads, each once.
    pub(super) terms: Vec<u64>,
}

impl Seen {
    /// With what another has seen.
    pub(super) fn and(mut self, mut other: Self) -> Self {
        self.tasks.append(&mut other.tasks);
        self.accesses.append(&mut other.accesses);
        self.terms.append(&mut other.terms);
        self.terms.sort_unstable();
        self.terms.dedup();
        self
    }
}

/// Looks at the tasks of recent runs through every node, at whatever it has applied.
pub(super) fn watch(
    client: &Client,
    nodes: &[SocketAddr],
    mut chance: Seed,
    began: Instant,
    stop: &AtomicBool,
) -> Seen {
    let mut seen = Seen::default();
    let mut who_leads = Instant::now();
    while !stop.load(Ordering::Relaxed) {
        thread::sleep(Duration::from_millis(5));
        let node = nodes[chance.below(nodes.len())];
        if who_leads.elapsed() > WHO_LEADS_EVERY {
            who_leads = Instant::now();
            seen.terms.extend(nodes.iter().filter_map(|&node| leads(node)));
        }
        let runs = client.acknowledged();
        let recent = &runs[runs.len().saturating_sub(RECENT)..];
        if recent.is_empty() {
            continue;
        }
        let run = &recent[chance.below(recent.len())];
        let is_old = chance.below(2) == 0;
        let request = Request::get(format!("/v1/runs/{run}/tasks?stale={is_old}&limit=1000"));
        let asked = began.elapsed();
        let Ok(response) = request.patience(LOOK).send(node) else { continue };
        let span = [asked, began.elapsed()];
        let index = changed_by(&response).filter(|_| response.is_ok());
        if !is_old && (response.is_ok() || response.status == 404) {
            let found = index.map_or(Found::Nothing, Found::Read);
            seen.accesses.push(Access { run: run.clone(), span, found });
        }
        if response.is_ok() {
            let index = index.expect("a run was changed by some entry");
            let items = response.json()["items"].take();
            let tasks = items.as_array().into_iter().flatten();
            seen.tasks.extend(tasks.map(|task| observed(index, run, task)));
        }
    }
    seen
}

/// The term in which a node leads, if it says so.
fn leads(node: SocketAddr) -> Option<u64> {
    let answer = Request::get("/v1/cluster").patience(LOOK).send(node).ok()?;
    let view = answer.is_ok().then(|| answer.json())?;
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
