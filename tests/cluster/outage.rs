//! Outages that must not cost a running task: restarts, a lost quorum, and `disconnect_grace`.

use std::thread;
use std::time::{Duration, Instant};

use crate::harness::{Cluster, Options, Request, SOON, until};
use crate::tasks::LONG_THEN_NEXT;
use crate::verdict::{assert_history_valid, assert_history_valid_with_losses};

fn start(cluster: &Cluster, grace: Option<&str>) -> String {
    let key = grace.map(|grace| format!("    disconnect_grace: {grace}\n")).unwrap_or_default();
    let run = cluster.client.submit(&LONG_THEN_NEXT.replacen("    run:", &(key + "    run:"), 1));
    cluster.await_start(&run, "long");
    run
}

/// Lets the runs finish, and checks how often their long task has started.
#[track_caller]
fn assert_starts(cluster: &Cluster, runs: &[(&str, usize)]) {
    cluster.ledger.release("go");
    for &(run, starts) in runs {
        assert_eq!(cluster.client.await_end(run), "succeeded");
        assert_eq!(cluster.ledger.starts(run, "long"), starts, "{}", cluster.client.explain(run));
    }
}

fn await_second_start(cluster: &Cluster, run: &str) {
    until(2 * SOON, "the task restarts", || (cluster.ledger.starts(run, "long") > 1).then_some(()));
}

#[test]
fn server_that_is_down_for_a_whole_lease_keeps_the_tasks_of_all_workers() {
    let mut cluster = Cluster::start(1, &Options { lease: "5s", slots: 1, ..Options::default() });
    cluster.start_worker("far", &["--slots", "1"]);
    let runs = [start(&cluster, None), start(&cluster, None)];
    let stopped = Instant::now();
    cluster.nodes[0].terminate();
    thread::sleep(Duration::from_secs(5).saturating_sub(stopped.elapsed()));
    cluster.nodes[0].restart();
    assert_starts(&cluster, &[(&runs[0], 1), (&runs[1], 1)]);
    assert_history_valid(&cluster, vec![]);
}

#[test]
#[ignore = "long"]
fn default_lease_survives_a_stop_of_ten_seconds_and_a_crash_of_seven() {
    let mut cluster = Cluster::start(3, &Options { lease: "10s", slots: 1, ..Options::default() });
    let runs = [(); 3].map(|()| start(&cluster, None));
    for (is_crash, seconds) in [(false, 10), (true, 7)] {
        let (leader, stopped) = (cluster.await_leader(), Instant::now());
        if is_crash {
            cluster.nodes[leader].kill();
        } else {
            cluster.nodes[leader].terminate();
        }
        thread::sleep(Duration::from_secs(seconds).saturating_sub(stopped.elapsed()));
        cluster.nodes[leader].restart();
        // A lease that was not resumed would end in this time.
        thread::sleep(Duration::from_secs(6));
    }
    assert_starts(&cluster, &runs.each_ref().map(|run| (run.as_str(), 1)));
    assert_history_valid(&cluster, vec![]);
}

#[test]
fn next_leader_waits_for_an_extended_lease() {
    let mut cluster = Cluster::start(3, &Options { workers: false, ..Options::with_short_lease() });
    cluster.start_worker("first", &[]);
    let run = start(&cluster, None);
    cluster.start_worker("second", &[]);
    let leader = cluster.await_leader();
    cluster.workers[0].terminate();
    cluster.nodes[leader].kill();
    await_second_start(&cluster, &run);
    cluster.nodes[leader].restart();
    assert_starts(&cluster, &[(&run, 2)]);
    cluster.await_voters(3);
    assert_history_valid_with_losses(&cluster, vec![], 1);
}

#[test]
fn leader_without_a_quorum_ends_no_lease() {
    // The returning follower must not start an election, because a new leader would wait anyway.
    let options =
        Options { workers: false, election_timeout: "3s", lease: "12s", ..Options::default() };
    let mut cluster = Cluster::start(2, &options);
    cluster.start_worker("far", &[]);
    let run = start(&cluster, None);
    let follower = 1 - cluster.await_leader();
    cluster.nodes[follower].kill();
    // The result arrives after the leader's deadline, and so after any entry that ends the lease.
    cluster.workers[0].freeze();
    cluster.ledger.release("go");
    thread::sleep(Duration::from_secs(15));
    cluster.nodes[follower].restart();
    cluster.await_voters(2);
    thread::sleep(Duration::from_secs(1));
    cluster.workers[0].thaw();
    assert_starts(&cluster, &[(&run, 1)]);
    let log = cluster.client.request(&Request::get("/v1/cluster/log?limit=200")).text();
    assert!(log.contains("ReportTask") && !log.contains("EndLease"), "{log}");
}

#[test]
fn grace_of_the_cluster_carries_a_task_through_an_outage() {
    let env = vec![("QUORATE_DISCONNECT_GRACE".to_owned(), "10m".to_owned())];
    let mut cluster = Cluster::start(1, &Options { env, ..Options::with_short_lease() });
    let [kept, cancelled, leased] = [None, None, Some("0s")].map(|grace| start(&cluster, grace));
    cluster.nodes[0].kill();
    thread::sleep(Duration::from_secs(4));
    cluster.nodes[0].restart();
    await_second_start(&cluster, &leased);
    assert!(cluster.client.request(&Request::post(format!("/v1/runs/{cancelled}/cancel"))).is_ok());
    assert_eq!(cluster.client.await_end(&cancelled), "cancelled");
    assert_starts(&cluster, &[(&kept, 1), (&leased, 2)]);
    assert_history_valid_with_losses(&cluster, vec![], 1);
}

#[test]
#[ignore = "long"]
fn task_restarts_elsewhere_only_after_its_grace_under_any_leader() {
    let mut cluster = Cluster::start(3, &Options { workers: false, ..Options::with_short_lease() });
    cluster.start_worker("first", &["--slots", "3"]);
    let [leased, short, long] = [None, Some("8s"), Some("10m")].map(|grace| start(&cluster, grace));
    cluster.start_worker("second", &["--slots", "3"]);
    cluster.workers[0].freeze();
    await_second_start(&cluster, &leased);
    let leader = cluster.await_leader();
    cluster.nodes[leader].kill();
    cluster.nodes[leader].restart();
    await_second_start(&cluster, &short);
    let task = cluster.client.task(&long, "long");
    assert!(task["waits_for"].to_string().contains("until its `disconnect_grace` ends"), "{task}");
    cluster.workers[0].thaw();
    assert_starts(&cluster, &[(&leased, 2), (&short, 2), (&long, 1)]);
    cluster.await_voters(3);
    assert_history_valid_with_losses(&cluster, vec![], 2);
}

#[test]
#[ignore = "long"]
fn every_registration_restarts_the_grace() {
    let mut cluster = Cluster::start(1, &Options { workers: false, ..Options::with_short_lease() });
    cluster.start_worker("far", &[]);
    let run = start(&cluster, Some("8s"));
    for _ in 0..3 {
        cluster.workers[0].kill();
        thread::sleep(Duration::from_secs(4));
        cluster.workers[0].restart();
        thread::sleep(Duration::from_secs(3));
    }
    assert_starts(&cluster, &[(&run, 1)]);
    assert_history_valid(&cluster, vec![]);
}

#[test]
fn task_without_retry_runs_through_a_long_restart_of_the_only_server() {
    let mut cluster = Cluster::start(1, &Options { slots: 1, ..Options::with_short_lease() });
    cluster.start_worker("far", &["--slots", "1"]);
    let runs = [(); 2].map(|()| cluster.client.plain().submit(LONG_THEN_NEXT));
    for run in &runs {
        cluster.await_start(run, "long");
    }
    cluster.nodes[0].terminate();
    thread::sleep(Duration::from_secs(10));
    cluster.nodes[0].restart();
    assert_starts(&cluster, &[(&runs[0], 1), (&runs[1], 1)]);
    assert_history_valid(&cluster, vec![]);
}

#[test]
fn task_without_retry_is_unreachable_and_then_held() {
    let mut cluster = Cluster::start(1, &Options { workers: false, ..Options::with_short_lease() });
    cluster.start_worker("first", &[]);
    let run = cluster.client.plain().submit(LONG_THEN_NEXT);
    cluster.await_start(&run, "long");
    cluster.start_worker("second", &[]);
    let client = cluster.client.clone();
    let await_flag = |flag: &str| {
        let task = || client.list(&format!("/v1/runs/{run}/tasks")).remove(0);
        until(2 * SOON, flag, || (task()[flag] == true).then_some(()));
    };
    cluster.workers[0].power_off();
    await_flag("unreachable");
    cluster.workers[0].restart();
    await_flag("held");
    assert_eq!(cluster.ledger.starts(&run, "long"), 1);
}
