//! Wrong wall clocks: one node's is never followed, and an accepted one can be reset.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_api::time::Time;
use serde_json::json;

use crate::chaos::Clocks;
use crate::harness::cluster::folder;
use crate::harness::{Cluster, Options, Request, SOON, skip, until};
use crate::schedules::Timers;

const HOURS_8: i64 = 8 * 3_600;
const DAYS_2: i64 = 2 * 86_400;

/// Starts servers whose clocks are right at first. Runs are kept for a day.
pub(crate) fn start(count: usize) -> Result<(Cluster, Clocks), String> {
    let place = folder();
    let clocks = Clocks::create(place.path())?;
    for position in 0..count {
        clocks.set(&format!("node{position}"), 0).expect("the clock can be set");
    }
    let mut env = clocks.env();
    env.push(("QUORATE_RETENTION_INTERVAL".to_owned(), "200ms".to_owned()));
    env.push(("QUORATE_RETENTION_AGE".to_owned(), "1d".to_owned()));
    let options = Options { workers: false, env, ..Options::default() };
    Ok((Cluster::start_in(place, count, &options), clocks))
}

pub(crate) fn reboot(cluster: &mut Cluster, clocks: &Clocks, position: usize, ahead: i64) {
    cluster.nodes[position].kill();
    clocks.set(&format!("node{position}"), ahead).expect("the clock can be set");
    cluster.nodes[position].restart();
}

/// How many seconds a time of the API is ahead of this machine's clock.
fn seconds_ahead(time: &serde_json::Value) -> i64 {
    let Time(time) = serde_json::from_value(time.clone()).expect("the value is a time");
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is past the epoch");
    (time.0 / 1_000).cast_signed() - now.as_secs().cast_signed()
}

#[test]
fn leader_that_boots_with_a_wrong_clock_follows_its_only_peer() {
    let (mut cluster, clocks) = match start(3) {
        Ok(started) => started,
        Err(reason) => return skip(&reason),
    };
    let wait_run = Timers::put(&cluster).wait_run;
    cluster.nodes[0].kill();
    for ahead in [HOURS_8, -HOURS_8] {
        reboot(&mut cluster, &clocks, 1, ahead);
        let wrong = until(SOON, "the node answers", || cluster.view(1))["node"].clone();
        let lead = Request::post("/v1/cluster/leader").json(&json!({"to": wrong}));
        until(SOON, "the node with the wrong clock leads", || {
            let _ = cluster.client.request(&lead);
            (cluster.leader() == Some(1)).then_some(())
        });
        Timers { cluster: &cluster, wait_run: wait_run.clone() }.assert_on_time();

        let submitted =
            cluster.client.submit_once(cluster.nodes[1].address(), "  - {id: a, noop: true}\n");
        let run = submitted.expect("the node answers").json();
        let run = cluster.client.run(run["id"].as_str().expect("the answer names the run"));
        assert!(seconds_ahead(&run["logical_time"]).abs() < 60, "{run}");
        let view = cluster.view(1).expect("the node answers");
        let offset = view["members"][1]["measured"]["clock_offset_ms"].as_i64();
        assert!(offset.is_some_and(|ms| (ms / 1_000 - ahead).abs() < 5), "{view}");
    }
}

#[test]
fn single_node_keeps_its_history_and_recovers_from_an_accepted_time() {
    let (mut cluster, clocks) = match start(1) {
        Ok(started) => started,
        Err(reason) => return skip(&reason),
    };
    let finished = cluster.client.submit("  - {id: a, noop: true}\n");
    assert_eq!(cluster.client.await_end(&finished), "succeeded");
    let beat = json!({"schedule": "@every 1s", "tasks": [{"id": "nothing", "noop": true}]});
    let put = Request::new("PUT", "/v1/workflows/beat").yaml(beat.to_string());
    assert!(cluster.client.request(&put).is_ok());
    let last = |cluster: &Cluster| {
        let runs = cluster.client.list("/v1/runs?workflow=beat");
        runs.iter().map(|run| seconds_ahead(&run["logical_time"])).collect::<Vec<_>>()
    };

    reboot(&mut cluster, &clocks, 0, DAYS_2);
    until(SOON, "the schedule follows the wrong clock", || {
        last(&cluster).iter().any(|&ahead| ahead > DAYS_2 - 60).then_some(())
    });
    // The run moves to the history at once, and retention gets several turns.
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(cluster.client.run(&finished)["state"], "succeeded", "the history was deleted");

    reboot(&mut cluster, &clocks, 0, 0);
    until(SOON, "the status reports the log's time", || {
        cluster.view(0)?["log_ahead_ms"].as_i64().filter(|ms| ms / 1_000 > DAYS_2 - 60)
    });
    let near = |cluster: &Cluster| last(cluster).iter().filter(|ahead| ahead.abs() < 600).count();
    let before = near(&cluster);
    let reset = Request::post("/v1/cluster/reset-clock").json(&json!({}));
    assert!(cluster.client.request(&reset).is_ok());
    until(SOON, "the schedule fires again", || (near(&cluster) >= before + 2).then_some(()));
    let view = cluster.view(0).expect("the node answers");
    assert!(view["log_ahead_ms"].is_null() && view["retention_waits_until"].is_null(), "{view}");
    assert_eq!(cluster.client.run(&finished)["state"], "succeeded");
}

#[test]
fn reset_to_a_clock_that_went_back_needs_force() {
    let (mut cluster, clocks) = match start(1) {
        Ok(started) => started,
        Err(reason) => return skip(&reason),
    };
    cluster.client.await_end(&cluster.client.submit("  - {id: a, noop: true}\n"));
    reboot(&mut cluster, &clocks, 0, -3_600);
    until(SOON, "the status reports the log's time", || cluster.view(0)?["log_ahead_ms"].as_i64());
    let reset = |query: &str| {
        let request = Request::post(format!("/v1/cluster/reset-clock{query}"));
        cluster.client.request(&request.json(&json!({})))
    };
    assert!(reset("").text().contains("the clocks may be behind"));
    assert!(reset("?force=true").is_ok());
}
