//! Machines that answer, but complete nothing or accept no connection.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use super::relay::Relay;
use super::{LEASE_AND_MORE, LONG, start};
use crate::harness::cluster::folder;
use crate::harness::disk::Disk;
use crate::harness::{Cluster, Request, SOON, skip, until};
use crate::verdict::assert_history_valid;

const SHORT: &str = "
  - id: work
    timeout: 20s
    run: . \"$PROOF/ledger.sh\"; began; work 10; ended
";

const WITH_ARTIFACT: &str = "
  - {id: make, run: echo rows >part, artifacts: [part]}
  - {id: take, needs: make, inputs: [make], run: . \"$PROOF/ledger.sh\"; began; cat part; ended}
";

fn start_behind_relays() -> (Cluster, Vec<Relay>) {
    let mut relays = Vec::new();
    let cluster = start(3, |_, setup| relays.push(Relay::before(setup)));
    (cluster, relays)
}

#[test]
fn leader_that_accepts_no_connection_gives_up_its_office() {
    let (mut cluster, relays) = start_behind_relays();
    cluster.add_worker("worker", |_| ());
    let run = cluster.client.submit(LONG);
    cluster.await_start(&run, "long");
    let closed = cluster.await_leader();
    relays[closed].set_closed(true);
    cluster.await_leader_other_than(closed);
    thread::sleep(LEASE_AND_MORE);
    relays[closed].set_closed(false);
    cluster.finish_undisturbed(&run);
}

#[test]
fn follower_that_cannot_connect_to_its_leader_is_not_ready() {
    // With two voters, the leader has no successor.
    let mut relays = Vec::new();
    let cluster = start(2, |_, setup| relays.push(Relay::before(setup)));
    let leader = cluster.await_leader();
    let await_readiness = |text: &str| {
        until(SOON, text, || {
            let response = cluster.nodes[1 - leader].send(&Request::get("/readyz")).ok()?;
            response.text().contains(text).then_some(())
        });
    };
    relays[leader].set_closed(true);
    await_readiness("cannot connect to the leader");
    cluster.await_problem("cannot connect to the leader");
    relays[leader].set_closed(false);
    await_readiness("ok\n");
}

#[test]
fn stale_follower_starts_no_second_run_for_a_key_in_a_new_namespace() {
    let (mut cluster, relays) = start_behind_relays();
    // Otherwise the namespace has a `/tmp` of its own, without the ledger.
    cluster.add_worker("worker", |setup| setup.flags.push("--isolation=none".to_owned()));
    let leader = cluster.nodes[cluster.await_leader()].address();
    let send = |request: Request| {
        let response = request.send(leader).unwrap();
        assert!(response.is_ok(), "{request:?}: {}", response.text());
        response
    };
    let workflow = cluster.client.workflow(SHORT);
    let path = format!("/v1/workflows/{}", workflow.name);
    let create = || {
        until(SOON, "the name is free", || {
            let post = Request::post("/v1/namespaces").json(&json!({"name": "team"}));
            post.send(leader).ok().filter(|response| response.is_ok())
        });
        send(Request::new("PUT", format!("{path}?namespace=team")).yaml(workflow.text()));
    };
    create();
    cluster.digests();

    let stale = (cluster.await_leader() + 1) % 3;
    relays[stale].set_closed(true);
    cluster.must(&format!("namespace rm team --all --address {leader}"));
    create();
    let request = Request::post(format!("{path}/runs?namespace=team")).json(&json!({}));
    let request = request.header("idempotency-key", "one");
    let first = send(request.clone()).json();
    let again = thread::scope(|scope| {
        let again = scope.spawn(|| cluster.nodes[stale].send(&request).unwrap());
        thread::sleep(Duration::from_millis(500));
        relays[stale].set_closed(false);
        again.join().unwrap()
    });
    let again = if again.status < 500 { again } else { cluster.client.request(&request) };
    assert_eq!(again.json()["id"], first["id"], "{}", again.text());
    cluster.await_start(first["id"].as_str().unwrap(), "work");
    let runs = cluster.ledger.lines().into_iter().map(|line| line.run);
    assert!(runs.into_iter().all(|run| first["id"] == run));
}

fn check_server_with_a_hung_disk(is_leader: bool) {
    let place = folder();
    let disk = match Disk::create(place.path(), "disk") {
        Ok(disk) => disk,
        Err(reason) => return skip(&reason),
    };
    let mut cluster = start(3, |position, setup| {
        if position == 2 {
            setup.home = disk.folder().join("data");
        }
    });
    cluster.add_worker("worker", |_| ());
    let chosen = cluster.view(if is_leader { 2 } else { 0 }).unwrap()["node"].clone();
    until(SOON, "the chosen node leads", || {
        cluster.operate(&format!("cluster leader transfer --to {chosen}"));
        cluster.view(0).filter(|view| view["leader"] == chosen)
    });
    let run = cluster.client.submit(LONG);
    cluster.await_start(&run, "long");

    let stall = disk.stall().unwrap();
    let early = cluster.client.submit(WITH_ARTIFACT);
    // The first report of the stall may fall into the election that it causes.
    until(SOON, "health names the disk, and counts two voters", || {
        let (is_healthy, report) = cluster.health();
        let has_both = ["disk is stalled", "2 of 3 voters available"].map(|it| report.contains(it));
        (!is_healthy && has_both == [true, true]).then_some(())
    });
    cluster.await_leader_other_than(2);
    assert_eq!(cluster.client.await_end(&early), "succeeded");
    for _ in 0..6 {
        let began = Instant::now();
        assert_eq!(cluster.client.await_end(&cluster.client.submit(WITH_ARTIFACT)), "succeeded");
        assert!(began.elapsed() < Duration::from_secs(10), "a copy waited for the hung disk");
    }
    cluster.finish_undisturbed(&run);
    drop(stall);
    until(SOON, "the cluster is healthy again", || cluster.health().0.then_some(()));
}

#[test]
fn follower_with_a_hung_disk_is_unhealthy_and_gets_no_copies() {
    check_server_with_a_hung_disk(false);
}

#[test]
fn leader_with_a_hung_disk_gives_up_its_office() {
    check_server_with_a_hung_disk(true);
}

#[test]
fn worker_with_a_hung_disk_returns_the_tasks_that_have_not_begun() {
    let place = folder();
    let disk = match Disk::create(place.path(), "disk") {
        Ok(disk) => disk,
        Err(reason) => return skip(&reason),
    };
    let mut cluster = start(1, |_, _| ());
    cluster.add_worker("hung", |setup| setup.home = disk.folder().join("data"));
    cluster.add_worker("sound", |_| ());
    let stall = disk.stall().unwrap();
    let runs: Vec<String> = (0..12).map(|_| cluster.client.submit(SHORT)).collect();
    assert!(cluster.live_worker("hung").unwrap()["running"].as_u64() > Some(0));
    for run in &runs {
        assert_eq!(cluster.client.await_end(run), "succeeded");
    }
    assert!(cluster.await_problem("disk is stalled").contains("worker hung"));

    drop(stall);
    until(SOON, "the cluster is healthy again", || cluster.health().0.then_some(()));
    cluster.workers[1].terminate();
    let last = cluster.client.submit(SHORT);
    assert_eq!(cluster.client.await_end(&last), "succeeded");
    assert!(runs.iter().all(|run| cluster.ledger.starts(run, "work") == 1));
    assert_history_valid(&cluster, vec![]);
}
