//! Schedules and triggers fire exactly once across leader changes and clock faults.

use std::collections::BTreeSet;
use std::fs;
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_api::time::Time;
use quorate_model::UnixMs;
use serde_json::{Value, json};

use crate::chaos::Clocks;
use crate::harness::cluster::folder;
use crate::harness::{Cluster, Options, Request, SOON, skip, until};
use crate::site::{Site, ok};
use crate::verify::log_of;

const HOUR: Duration = Duration::from_secs(3_600);

/// How many leaders to kill, each at about the time a run is due.
const KILLS: usize = 3;

/// T16: a schedule fires every second while the leader is killed repeatedly.
#[test]
fn each_scheduled_time_starts_one_run_across_failovers() {
    let mut cluster = Cluster::start(3, &Options::with_short_lease());
    let text = "schedule: \"@every 1s\"\ntasks: [{id: nothing, noop: true}]\n";
    let put = Request::new("PUT", "/v1/workflows/beat").yaml(text);
    assert!(cluster.client.request(&put).is_ok());
    let fired = |cluster: &Cluster| cluster.client.get("/v1/schedules/beat")["fired"].as_u64();
    for _ in 0..KILLS {
        let before = fired(&cluster);
        let leader = cluster.await_leader();
        until(SOON, "the schedule fires", || (fired(&cluster) > before).then_some(()));
        cluster.nodes[leader].kill();
        cluster.await_leader_other_than(leader);
        cluster.nodes[leader].restart();
        cluster.await_voters(3);
    }
    let pause = Request::post("/v1/schedules/beat/pause").json(&json!({}));
    assert!(cluster.client.request(&pause).is_ok());

    let schedule = cluster.client.get("/v1/schedules/beat");
    assert_eq!((&schedule["skipped"], &schedule["missed"]), (&json!(0), &json!(0)));
    let runs = cluster.client.list("/v1/runs?workflow=beat");
    let seconds: Vec<u64> = runs
        .iter()
        .map(|run| run["logical_time"].as_str().expect("the run has a logical date"))
        .map(|at| at.parse::<Time>().expect("a timestamp").0.0 / 1_000)
        .collect();
    let once: BTreeSet<u64> = seconds.iter().copied().collect();
    assert_eq!(once.len(), seconds.len(), "duplicate runs: {seconds:?}");
    assert_eq!(schedule["fired"], json!(once.len()));
    let (first, last) = (once.first().expect("a run exists"), once.last().expect("a run exists"));
    assert_eq!(last - first + 1, once.len() as u64, "missing runs: {once:?}");
    assert_eq!(log_of(&mut cluster.nodes[0])["instants"], schedule["fired"]);
}

/// How often nodes poll for files.
const POLL: Duration = Duration::from_secs(1);

/// Files arrive in a directory that all nodes watch, just before and after the leader dies.
#[test]
fn file_seen_by_every_node_starts_one_run() {
    let mut cluster = Cluster::start(3, &Options::default());
    let inbox = cluster.folder().join("inbox");
    fs::create_dir(&inbox).expect("the inbox can be created");
    let text = json!({
        "triggers": [{
            "file": inbox.join("*.csv"), "poll": format!("{}s", POLL.as_secs()),
            "params": {"path": "${{ event.path }}"},
        }],
        "params": {"path": {"type": "string", "default": ""}},
        "tasks": [{"id": "nothing", "noop": true}],
    });
    let put = Request::new("PUT", "/v1/workflows/arrivals").yaml(text.to_string());
    assert!(cluster.client.request(&put).is_ok());
    let mut files = BTreeSet::new();
    let mut arrives = |name: String| {
        let (part, file) = (inbox.join(&name), inbox.join(format!("{name}.csv")));
        fs::write(&part, &name).expect("the file can be written");
        fs::rename(&part, &file).expect("the file can be renamed");
        files.insert(file.to_string_lossy().into_owned());
    };
    for kill in 0..KILLS {
        let leader = cluster.await_leader();
        arrives(format!("before-{kill}"));
        cluster.nodes[leader].kill();
        arrives(format!("after-{kill}"));
        cluster.await_leader_other_than(leader);
        cluster.nodes[leader].restart();
        cluster.await_voters(3);
    }

    until(SOON, "every file has started a run", || {
        let runs = cluster.client.list("/v1/runs?workflow=arrivals");
        (runs.len() >= files.len()).then_some(())
    });
    // Give every node time to poll again, including those that just restarted.
    thread::sleep(3 * POLL);
    let runs = cluster.client.list("/v1/runs?workflow=arrivals");
    let path = |run: &Value| {
        let run = run["id"].as_str().expect("the id is present");
        let run = cluster.client.get(&format!("/v1/runs/{run}"));
        run["params"]["path"].as_str().expect("the run has a path").to_owned()
    };
    assert_eq!(runs.iter().map(path).collect::<BTreeSet<_>>(), files);
    assert_eq!(runs.len(), files.len(), "a file started two runs: {runs:#?}");
}

/// A schedule that fires every second, one that fires in an hour, and a one-hour wait task.
pub(crate) struct Timers<'c> {
    pub(crate) cluster: &'c Cluster,
    pub(crate) wait_run: String,
}

impl<'c> Timers<'c> {
    pub(crate) fn put(cluster: &'c Cluster) -> Self {
        let in_an_hour =
            SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is past the epoch")
                + HOUR;
        let in_an_hour = Time(UnixMs(u64::try_from(in_an_hour.as_millis()).expect("a time")));
        for (name, schedule) in [("beat", json!("@every 1s")), ("later", json!({"at": in_an_hour}))]
        {
            let text = json!({"schedule": schedule, "tasks": [{"id": "nothing", "noop": true}]});
            let put = Request::new("PUT", format!("/v1/workflows/{name}")).yaml(text.to_string());
            assert!(cluster.client.request(&put).is_ok());
        }
        let wait_run = cluster.client.submit("  - {id: nap, wait: 1h}\n");
        let timers = Self { cluster, wait_run };
        until(SOON, "the task is waiting", || timers.is_waiting().then_some(()));
        timers
    }

    fn fired(&self, name: &str) -> u64 {
        let view = self.cluster.client.get(&format!("/v1/schedules/{name}"));
        view["fired"].as_u64().expect("the counter is a number")
    }

    fn is_waiting(&self) -> bool {
        self.cluster.client.task(&self.wait_run, "nap")["state"] == "waiting"
    }

    /// Asserts that the frequent schedule keeps firing and that nothing happens early.
    pub(crate) fn assert_on_time(&self) {
        let before = self.fired("beat");
        until(SOON, "the schedule keeps firing", || {
            (self.fired("beat") > before + 2).then_some(())
        });
        assert_eq!(self.fired("later"), 0, "the schedule fired early");
        assert!(self.is_waiting(), "the wait ended early");
    }
}

/// The leader's clock jumps two hours forward. Nothing fires early, the frequent schedule keeps
/// firing, and the only alert is about the clock.
#[test]
fn clock_jump_fires_nothing_early_and_raises_an_alert() {
    let place = folder();
    let clocks = match Clocks::create(place.path()) {
        Ok(clocks) => clocks,
        Err(reason) => return skip(&reason),
    };
    clocks.set("node0", 0).expect("the clock can be set");
    let site = Site::start(|_| ok(""));
    let mut env = clocks.env();
    env.push(("QUORATE_HTTP_ALLOW".to_owned(), "127.0.0.0/8".to_owned()));
    let options = Options { workers: false, env, ..Options::default() };
    let cluster = Cluster::start_in(place, 1, &options);
    let channel = json!({"kind": "webhook", "options": {"url": site.url("/")}, "every": "0s"});
    assert!(
        cluster.client.request(&Request::new("PUT", "/v1/channels/ops").json(&channel)).is_ok()
    );
    let timers = Timers::put(&cluster);
    timers.assert_on_time();

    clocks.set("node0", 2 * 3_600).expect("the clock can be set");
    until(SOON, "the alert arrives", || (!site.requests().is_empty()).then_some(()));
    timers.assert_on_time();
    for request in site.requests() {
        let payload: Value =
            serde_json::from_str(&request.body).expect("the alert payload is JSON");
        let alerts = payload["alerts"].as_array().expect("the payload has alerts");
        assert!(alerts.iter().all(|alert| alert["event"] == "clock"), "{payload}");
    }
}

/// A node whose clock was wrong from the start cannot detect a jump. It then becomes leader.
#[test]
fn leader_with_always_wrong_clock_fires_nothing_early() {
    let place = folder();
    let clocks = match Clocks::create(place.path()) {
        Ok(clocks) => clocks,
        Err(reason) => return skip(&reason),
    };
    for (node, ahead) in [("node0", 0), ("node1", 0), ("node2", 2 * 3_600)] {
        clocks.set(node, ahead).expect("the clock can be set");
    }
    let options = Options { workers: false, env: clocks.env(), ..Options::default() };
    let cluster = Cluster::start_in(place, 3, &options);
    let timers = Timers::put(&cluster);
    let wrong = cluster.view(2).expect("the node answers")["node"].clone();
    let lead = Request::post("/v1/cluster/leader").json(&json!({"to": wrong}));
    until(SOON, "the node with the wrong clock leads", || {
        let _ = cluster.client.request(&lead);
        (cluster.leader() == Some(2)).then_some(())
    });
    timers.assert_on_time();
    assert_eq!(cluster.leader(), Some(2), "the leader changed during the check");
}
