//! A node that lost its disk rejoins under a new id, and the leader removes the old one.

use std::fs;
use std::process::{Command, Output};

use quorate_test_support::environment::isolate;
use serde_json::{Value, json};

use crate::harness::bundle::Bundle;
use crate::harness::{Cluster, Options, Request, SOON, until};
use crate::tasks::{LONG_THEN_NEXT, SHORT};
use crate::verdict::assert_history_valid_with_losses;

/// Starts three voters. Each lists the other two in `--join`, so any of them can rejoin.
fn three(options: &Options) -> Cluster {
    let mut cluster = Cluster::start(3, options);
    for node in 0..3 {
        let others = [1, 2].map(|step| cluster.nodes[(node + step) % 3].address().to_string());
        cluster.nodes[node].setup.join(others.join(","));
    }
    cluster
}

fn without_workers() -> Options {
    Options { workers: false, ..Options::default() }
}

#[track_caller]
fn id_of(cluster: &Cluster, node: usize) -> u64 {
    until(SOON, "the node reports its id", || cluster.view(node)?["node"].as_u64())
}

/// Stops a node and gives it an empty data directory. The old one stays beside it as `name`.
fn swap_disk(cluster: &mut Cluster, node: usize, name: &str) {
    cluster.nodes[node].power_off();
    let home = &cluster.nodes[node].setup.home;
    fs::rename(home, home.with_file_name(name)).expect("the data can be moved");
}

/// Waits until every running node lists exactly the running nodes as members, all of them voters.
#[track_caller]
fn await_repair(cluster: &Cluster) {
    let mut expected: Vec<_> =
        cluster.serving().into_iter().map(|node| (Some(id_of(cluster, node)), true)).collect();
    expected.sort_unstable();
    for node in cluster.serving() {
        until(SOON, &format!("node{node} lists the members {expected:?}"), || {
            let view = cluster.view(node)?;
            let members = view["members"].as_array()?.iter();
            let members = members.map(|member| (member["id"].as_u64(), member["voter"] == true));
            members.eq(expected.iter().copied()).then_some(())
        });
    }
}

/// Runs `quorate cluster health` against one node.
fn health(cluster: &Cluster, node: usize, format: &str) -> Output {
    let mut command = Command::new(quorate_test_support::environment::binary());
    isolate(&mut command, cluster.folder());
    command.args(["cluster", "health", "-o", format]).env("NO_COLOR", "1");
    command.env("QUORATE_ADDR", cluster.nodes[node].address().to_string());
    command.output().expect("quorate runs")
}

/// Waits until `cluster health` exits with `code` and prints all of `texts`.
#[track_caller]
fn await_health(cluster: &Cluster, node: usize, code: i32, texts: &[&str]) {
    until(SOON, &format!("cluster health exits with {code} and prints {texts:?}"), || {
        let Output { status, stdout, stderr } = health(cluster, node, "table");
        let printed = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
        (status.code() == Some(code) && texts.iter().all(|text| printed.contains(text)))
            .then_some(())
    });
}

#[track_caller]
fn await_tolerance_metric(cluster: &Cluster, tolerance: u64) {
    let line = format!("\nquorate_raft_failure_tolerance {tolerance}.0\n");
    until(SOON, &format!("the leader reports {line:?}"), || {
        let metrics = cluster.nodes[cluster.leader()?].send(&Request::get("/metrics")).ok()?;
        metrics.text().contains(&line).then_some(())
    });
}

#[track_caller]
fn assert_run_succeeds(cluster: &Cluster) {
    let run = cluster.client.submit(SHORT);
    assert_eq!(cluster.client.await_end(&run), "succeeded");
}

#[test]
fn wiped_leader_is_replaced_and_its_task_runs_again() {
    let mut cluster = three(&Options { lease: "5s", ..Options::default() });
    let bundle = Bundle::pack(&[("data.txt", "a row of data\n")]);
    let uploaded = cluster.client.request(&bundle.upload());
    assert!(uploaded.is_ok(), "{}", uploaded.text());
    let runs: Vec<_> = (0..3).map(|_| cluster.client.submit(LONG_THEN_NEXT)).collect();
    runs.iter().for_each(|run| cluster.await_start(run, "long"));
    let wiped = cluster.worker_of(&runs[0], "long");
    let old = id_of(&cluster, wiped);
    until(SOON, "the node that runs the task leads", || {
        let transfer = Request::post("/v1/cluster/leader").json(&json!({ "to": old }));
        drop(cluster.nodes[wiped].send(&transfer));
        (cluster.leader() == Some(wiped)).then_some(())
    });

    swap_disk(&mut cluster, wiped, "first");
    cluster.nodes[wiped].restart();
    await_repair(&cluster);
    assert!(id_of(&cluster, wiped) > old);
    assert!(bundle.is_on(&cluster.nodes[wiped]), "a voter has every bundle");
    let subject = format!("member/{old}");
    let mut records = cluster.client.list("/v1/audit");
    records.retain(|record| record["subject"] == *subject && record["verb"] == "remove");
    assert!(matches!(&records[..], [only] if only["who"] == "(leader)"), "{records:?}");
    await_health(&cluster, wiped, 0, &["3 of 3 voters", "tolerates 1 more failure"]);
    await_tolerance_metric(&cluster, 1);

    // The worker has a new id too, so the old one's lease expires.
    until(SOON, "the lost task starts again", || {
        (cluster.ledger.starts(&runs[0], "long") > 1).then_some(())
    });
    cluster.ledger.release("go");
    runs.iter().for_each(|run| assert_eq!(cluster.client.await_end(run), "succeeded"));
    assert_history_valid_with_losses(&cluster, vec![], 1);
}

#[test]
fn replacement_survives_a_second_wipe_and_a_new_leader() {
    let mut cluster = three(&without_workers());
    let wiped = (cluster.await_leader() + 1) % 3;
    swap_disk(&mut cluster, wiped, "first");
    cluster.nodes[wiped].restart();
    swap_disk(&mut cluster, wiped, "second");
    cluster.nodes[wiped].restart();
    let leader = cluster.await_leader();
    cluster.nodes[leader].restart();
    await_repair(&cluster);

    // The first disk is mounted again, too late.
    swap_disk(&mut cluster, wiped, "third");
    let home = cluster.nodes[wiped].setup.home.clone();
    fs::rename(home.with_file_name("first"), &home).expect("the data can be moved");
    // The node may stop before it reports that it listens.
    if cluster.nodes[wiped].try_restart().is_ok() {
        let status = cluster.nodes[wiped].exited(SOON).expect("the old identity stops");
        assert!(!status.success(), "{status}");
    }
    let log = cluster.nodes[wiped].log();
    assert!(log.contains("was permanently removed"), "{log}");
    let other = (wiped + 1) % 3;
    await_health(&cluster, other, 1, &["2 of 3 voters", "tolerates 0 more failures"]);
}

/// The new member stays a learner, so the leader must leave the stale voter in place.
#[test]
fn health_reports_a_stale_voter_until_its_disk_returns() {
    let mut cluster = three(&without_workers());
    let (old, setup) = (id_of(&cluster, 2), cluster.nodes[2].setup.clone());
    swap_disk(&mut cluster, 2, "first");
    cluster.nodes[2].setup.flags.push("--learner".to_owned());
    cluster.nodes[2].restart();
    let new = id_of(&cluster, 2);
    let stale = format!("stale: node {new} answers at this address");
    await_health(&cluster, 0, 1, &[&stale, "2 of 3 voters", "tolerates 0 more failures"]);
    await_tolerance_metric(&cluster, 0);
    let row = until(SOON, "the JSON output names the node that answers", || {
        let rows: Vec<Value> = serde_json::from_slice(&health(&cluster, 0, "json").stdout).ok()?;
        rows.into_iter().find(|row| row["node"] == old && row["answered_by"] == new)
    });
    assert_eq!((&row["healthy"], &row["trouble"]), (&json!(false), &json!(stale)));
    assert_eq!(row["failure_tolerance"], 0);
    for node in &cluster.nodes[..2] {
        until(SOON, "the API and the console show the stale member", || {
            let get = |path: &str| node.send(&Request::get(path)).ok();
            let members = get("/v1/cluster/members")?.json();
            let is_stale = |member: &Value| member["id"] == old && member["answered_by"] == new;
            let is_shown = get("/cluster")?.text().contains(&format!("node {new} answers at"));
            (members["items"].as_array()?.iter().any(is_stale) && is_shown).then_some(())
        });
    }

    // The new process must not acknowledge a bundle in the name of the stale voter.
    let in_the_way = cluster.nodes[1].setup.home.join("bundles");
    fs::write(in_the_way, "").expect("a file can take the place of the bundle folder");
    let refused = format!("node {old}: node {new} answers at its address");
    let bundle = Bundle::pack(&[("data.txt", "a row of data\n")]);
    until(SOON, "the upload finds no quorum", || {
        let response = cluster.nodes[0].send(&bundle.upload()).ok()?;
        assert!(!response.is_ok(), "{}", response.text());
        response.text().contains(&refused).then_some(())
    });

    swap_disk(&mut cluster, 2, "second");
    fs::rename(setup.home.with_file_name("first"), &setup.home).expect("the data can be moved");
    cluster.nodes[2].setup = setup;
    cluster.nodes[2].restart();
    await_repair(&cluster);
    assert_eq!(id_of(&cluster, 2), old);
}

/// Release 0.1.0 promoted a wiped node beside its old identity. A fourth voter that moves to the
/// address of a dead one produces the same membership.
#[test]
fn four_voters_on_three_processes_are_repaired() {
    let mut cluster = Cluster::start(4, &Options::with_short_lease());
    let (moved, address) = (id_of(&cluster, 3), cluster.nodes[2].address());
    // The move is recorded while the other three voters still form a quorum.
    cluster.nodes[3].setup.flags.extend(["--advertise".to_owned(), address.to_string()]);
    cluster.nodes[3].restart();
    for node in 0..3 {
        until(SOON, "the other nodes know the new address", || {
            let view = cluster.view(node)?;
            let mut members = view["members"].as_array()?.iter();
            let member = members.find(|member| member["id"] == moved)?;
            (member["address"] == address.to_string()).then_some(())
        });
    }
    assert_run_succeeds(&cluster);
    cluster.nodes.remove(2).power_off();
    cluster.nodes[2].setup.listen = address;
    cluster.nodes[2].restart();
    assert_run_succeeds(&cluster);
    // A rolling upgrade restarts every node.
    for node in &mut cluster.nodes[..3] {
        node.restart();
    }
    await_repair(&cluster);
    await_health(&cluster, 0, 0, &["3 of 3 voters", "tolerates 1 more failure"]);
    assert_run_succeeds(&cluster);
}
