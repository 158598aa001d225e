//! Signals and restarts.

use std::fs;

use serde_json::json;

use super::start;
use crate::harness::node::{descendants, signal};
use crate::harness::{SOON, until};

#[test]
fn signal_to_the_whole_service_loses_the_tasks() {
    let mut cluster = start(1);
    cluster.start_worker("worker", &[]);
    let began = ". $PROOF/ledger.sh; began";
    let run = cluster.client.submit(&format!(
        "  - {{id: tidy, on_lost: hold, run: \"trap 'exit 0' TERM; {began}; sleep 300 & wait $!\"}}
  - {{id: plain, on_lost: hold, run: '{began}; sleep 300'}}
  - {{id: retried, on_lost: hold, retry: 1, run: '{began}; sleep 300'}}\n"
    ));
    let tasks = ["tidy", "plain", "retried"];
    tasks.iter().for_each(|task| cluster.await_start(&run, task));
    let pid = cluster.workers[0].pid().unwrap();
    // Parents come first, as in a service's cgroup. Process ids wrap, so they do not give that order.
    signal("TERM", &[vec![pid], descendants(pid)].concat());
    cluster.workers[0].exited(SOON).unwrap();
    cluster.workers[0].restart();
    for task in tasks {
        cluster.await_task(&run, task, "lost");
        assert_eq!(cluster.ledger.starts(&run, task), 1);
    }
}

#[test]
fn files_outlive_a_worker_whose_folder_is_discarded() {
    for flags in [&["--ephemeral", "--drain-timeout=1s"][..], &["--ephemeral"]] {
        let mut cluster = start(1);
        cluster.start_worker("pod", &[flags, &["--group=batch"]].concat());
        let run = cluster.client.submit(
            "  - {id: report, artifacts: [report], run: seq 500000 >report; echo written}
  - id: send
    needs: report
    group: batch
    on_lost: hold
    run: echo sent 3 of 5; . $PROOF/ledger.sh; began; sleep 300\n",
        );
        cluster.await_start(&run, "send");
        assert!(cluster.workers[0].terminate().success());
        fs::remove_dir_all(&cluster.workers[0].setup.home).unwrap();
        cluster.await_task(&run, "send", "lost");
        assert_eq!(cluster.first_log(&run, "send"), "sent 3 of 5\n");
        assert_eq!(cluster.first_log(&run, "report"), "written\n");
        assert_eq!(cluster.file(&run, "artifacts/report").text().lines().count(), 500_000);
    }
}

#[test]
fn idle_worker_copies_its_files_and_releases_its_lease() {
    let mut cluster = start(1);
    cluster.start_worker("pod", &[]);
    let run = cluster.client.submit("  - {id: a, artifacts: [rows], run: echo 1 | tee rows}\n");
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    assert!(cluster.workers[0].terminate().success());
    fs::remove_dir_all(&cluster.workers[0].setup.home).unwrap();
    assert_eq!(cluster.first_log(&run, "a"), "1\n");
    assert_eq!(cluster.file(&run, "artifacts/rows").text(), "1\n");
    until(SOON, "the lease is released", || {
        (cluster.client.list("/v1/workers")[0]["cause"] == "released").then_some(())
    });
}

#[test]
fn restart_keeps_the_tasks_and_applies_every_setting() {
    let mut cluster = start(1);
    cluster.start_worker("old", &["--group=prod", "--slots=2", "--cpu=1"]);
    let long = "  - {id: long, run: . $PROOF/ledger.sh; began; work_until go; ended}\n";
    let long = cluster.client.submit(long);
    cluster.await_start(&long, "long");
    let worker = &mut cluster.workers[0];
    worker.terminate();
    worker.setup.flags.truncate(2);
    let flags = "--name=new --group=test --slots=8 --cpu=3 --memory=1Ki --containment=pgroup";
    worker.setup.flags.extend(flags.split(' ').map(str::to_owned));
    worker.restart();
    let run = cluster.client.submit(
        "  - {id: old, group: prod, run: 'true'}\n  - {id: new, group: test, run: 'true'}\n",
    );
    cluster.await_task(&run, "new", "succeeded");
    assert_eq!(cluster.client.task(&run, "old")["state"], "queued");
    let view = || cluster.client.list("/v1/workers").remove(0);
    let (found, size) = (view(), json!({"cpu_millis": 3000, "memory_bytes": 1024}));
    assert_eq!(
        [&found["name"], &found["slots"], &found["resources"]],
        [&json!("new"), &json!(8), &size]
    );
    cluster.ledger.release("go");
    assert_eq!(cluster.client.await_end(&long), "succeeded");
    assert_eq!(cluster.ledger.starts(&long, "long"), 1);
    until(SOON, "a new keeper runs", || (view()["containment"] == "pgroup").then_some(()));
}

#[test]
fn artifacts_of_a_success_outlive_an_ephemeral_worker_that_is_killed() {
    let mut cluster = start(1);
    cluster.start_worker("pod", &["--ephemeral"]);
    let run = cluster.client.submit("  - {id: a, artifacts: [rows], run: seq 1000 >rows}\n");
    cluster.client.get(&format!("/v1/runs/{run}/wait"));
    cluster.workers[0].power_off();
    fs::remove_dir_all(&cluster.workers[0].setup.home).unwrap();
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    assert_eq!(cluster.file(&run, "artifacts/rows").text().lines().count(), 1_000);
}
