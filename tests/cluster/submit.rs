//! Submitting runs: idempotency, concurrency limits, failure propagation and retries.

use std::thread;

use serde_json::json;

use crate::harness::{Cluster, Options, Request};
use crate::judge::SubmitOutcome;
use crate::tasks::{SHORT, failing, task};
use crate::verdict::assert_history_valid;

/// T18: the same request, under one key, to three nodes at once.
#[test]
fn one_key_sent_to_three_nodes_at_once_starts_one_run() {
    let cluster = Cluster::start(3, &Options::default());
    for _ in 0..10 {
        let workflow = cluster.client.workflow(SHORT);
        let request = workflow.request();
        let ids: Vec<String> = thread::scope(|scope| {
            let handles: Vec<_> =
                cluster.nodes.iter().map(|node| scope.spawn(|| node.send(&request))).collect();
            let responses =
                handles.into_iter().map(|handle| handle.join().expect("the thread does not panic"));
            responses
                .map(|answer| {
                    let response = answer.expect("a node answers");
                    assert!(response.is_ok(), "{} {}", response.status, response.text());
                    response.json()["id"].as_str().expect("a run has an id").to_owned()
                })
                .collect()
        });
        assert!(ids.iter().all(|id| *id == ids[0]), "{ids:?}");
        cluster.client.record_submit(workflow.name, SubmitOutcome::Acknowledged(ids[0].clone()));
    }
    for run in cluster.client.acknowledged() {
        assert_eq!(cluster.client.await_end(&run), "succeeded");
    }
    assert_history_valid(&cluster, vec![]);
}

/// T19: with a concurrency limit of 1, runs started through three nodes at once do not overlap.
#[test]
fn concurrency_limit_holds_for_runs_started_on_three_nodes() {
    let cluster = Cluster::start(3, &Options::default());
    let lock = cluster.folder().join("lock");
    let alone = format!("exec 9> {}; flock -n 9; sleep 0.05", lock.display());
    let text = format!("concurrency: 1\ntasks: [{{id: alone, run: '{alone}'}}]\n");
    let put = cluster.client.request(&Request::new("PUT", "/v1/workflows/turns").yaml(text));
    assert!(put.is_ok(), "{}", put.text());
    let start = Request::post("/v1/workflows/turns/runs").json(&json!({}));
    let runs: Vec<String> = thread::scope(|scope| {
        let handles: Vec<_> = (0..12)
            .map(|at| &cluster.nodes[at % 3])
            .map(|node| scope.spawn(|| node.send(&start).expect("a node answers")))
            .collect();
        let responses =
            handles.into_iter().map(|handle| handle.join().expect("the thread does not panic"));
        responses
            .map(|response| response.json()["id"].as_str().expect("a run has an id").to_owned())
            .collect()
    });
    for run in &runs {
        assert_eq!(cluster.client.await_end(run), "succeeded", "{}", cluster.client.explain(run));
    }
}

/// T24: one branch of a diamond fails, before or after the other finishes. A blocked task sits
/// between the failure and the join.
#[test]
fn diamond_with_failed_branch_fails_without_running_its_join() {
    let cluster = Cluster::start(1, &Options::default());
    for (left, right) in [(0, 30), (30, 0)] {
        let fails = "
  - id: fails
    needs: [top]
    run: |
      . \"$PROOF/ledger.sh\"
      began; work LEFT; exit 3
"
        .replace("LEFT", &left.to_string());
        let tasks = [
            task("top", &[], 0),
            fails,
            task("blocked", &["fails"], 0),
            task("works", &["top"], right),
            task("join", &["blocked", "works"], 0),
        ];
        let run = cluster.client.submit(&tasks.concat());
        assert_eq!(cluster.client.await_end(&run), "failed");
        let found = cluster.client.run(&run);
        assert!(found["ended_at"].is_string(), "{found:#}");
        let state = |task: &str| cluster.client.task(&run, task)["state"].clone();
        assert_eq!(state("fails"), "failed");
        assert_eq!(state("works"), "succeeded", "the other branch still finishes");
        assert_eq!(state("blocked"), "upstream_failed");
        assert_eq!(state("join"), "upstream_failed");
        assert_eq!(cluster.ledger.starts(&run, "join"), 0);
    }
    assert_history_valid(&cluster, vec![]);
}

#[test]
fn failed_task_is_retried_up_to_its_limit() {
    let cluster = Cluster::start(1, &Options::default());
    let enough = cluster.client.submit(&failing("flaky", &[], 2, 2));
    let too_few = cluster.client.submit(&failing("flaky", &[], 2, 1));
    assert_eq!(cluster.client.await_end(&enough), "succeeded");
    assert_eq!(cluster.client.await_end(&too_few), "failed");
    assert_eq!(cluster.ledger.starts(&enough, "flaky"), 3);
    assert_eq!(cluster.ledger.starts(&too_few, "flaky"), 2);
    assert_history_valid(&cluster, vec![]);
}
