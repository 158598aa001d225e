//! Tasks get the artifacts of upstream tasks, across workers, child runs and reruns.

use std::fs;

use serde_json::json;

use crate::harness::{Cluster, Options, Request, SOON, until};

/// A producer and a consumer that need different workers. The file has several parts.
const ACROSS: &str = "
  - id: extract
    runs_on: {side: left}
    run: mkdir out d; seq 400000 > out/rows.csv; touch out/empty.csv d/.a; echo note > note.txt
    artifacts: ['out/*.csv', note.txt, d]
  - id: load
    needs: [extract]
    runs_on: {side: right}
    inputs: [extract]
    run: seq 400000 | cmp - out/rows.csv; test -f out/empty.csv; test -f d/.a; cat note.txt
";

fn three_nodes() -> Cluster {
    Cluster::start(3, &Options { lease: "4s", workers: false, ..Options::default() })
}

fn one_node() -> Cluster {
    Cluster::start(1, &Options::default())
}

#[track_caller]
fn assert_succeeds(cluster: &Cluster, run: &str) {
    assert_eq!(cluster.client.await_end(run), "succeeded", "{}", cluster.client.explain(run));
}

#[track_caller]
fn log(cluster: &Cluster, run: &str, task: &str) -> String {
    let log = Request::get(format!("/v1/runs/{run}/tasks/{task}/attempts/1/log"));
    cluster.client.request(&log).text()
}

#[track_caller]
fn retry_from(cluster: &Cluster, run: &str, task: &str) -> String {
    let retry = Request::post(format!("/v1/runs/{run}/retry")).json(&json!({"from": task}));
    let response = cluster.client.request(&retry);
    assert!(response.is_ok(), "{}", response.text());
    response.json()["id"].as_str().expect("a run has an id").to_owned()
}

/// Runs the producer, and destroys its worker and disk as soon as it counts as succeeded.
#[track_caller]
fn produce_and_wipe(cluster: &mut Cluster) -> String {
    cluster.start_worker("left", &["--label", "side=left"]);
    let run = cluster.client.submit(ACROSS);
    until(SOON, "the producer has succeeded", || {
        (cluster.client.task(&run, "extract")["state"] == "succeeded").then_some(())
    });
    cluster.workers[0].power_off();
    fs::remove_dir_all(&cluster.workers[0].setup.home).expect("the data can be removed");
    run
}

fn remove_copies(cluster: &Cluster, run: &str) {
    for node in &cluster.nodes {
        drop(fs::remove_dir_all(node.setup.home.join("copies").join(run)));
    }
}

#[test]
fn consumer_on_another_worker_gets_the_files_from_a_copy_or_the_producer() {
    let mut cluster = three_nodes();
    cluster.start_worker("left", &["--label", "side=left"]);
    cluster.start_worker("right", &["--label", "side=right"]);
    let run = cluster.client.submit(ACROSS);
    assert_succeeds(&cluster, &run);
    assert_eq!(log(&cluster, &run, "load"), "note\n");
    let worker = |task| cluster.client.task(&run, task)["attempts"][0]["worker"].take();
    assert_ne!(worker("extract"), worker("load"));

    remove_copies(&cluster, &run);
    assert_succeeds(&cluster, &retry_from(&cluster, &run, "load"));
}

#[test]
fn consumer_gets_the_files_after_the_producers_worker_is_wiped() {
    let mut cluster = three_nodes();
    let run = produce_and_wipe(&mut cluster);
    cluster.start_worker("right", &["--label", "side=right"]);
    assert_succeeds(&cluster, &run);
    assert_eq!(log(&cluster, &run, "load"), "note\n");
}

#[test]
fn consumer_of_a_lost_artifact_names_the_task_to_rerun() {
    let mut cluster = three_nodes();
    let run = produce_and_wipe(&mut cluster);
    remove_copies(&cluster, &run);
    cluster.start_worker("right", &["--label", "side=right"]);
    assert_eq!(cluster.client.await_end(&run), "failed");
    let tasks = cluster.client.explain(&run);
    assert!(tasks.contains(&format!("`quorate retry {run} --from extract`")), "{tasks}");

    cluster.start_worker("new-left", &["--label", "side=left"]);
    assert_succeeds(&cluster, &retry_from(&cluster, &run, "extract"));
}

#[test]
fn items_and_sub_workflows_get_one_folder_each_also_in_a_rerun() {
    let cluster = one_node();
    let child = "name: child\ntasks:\n  - {id: make, run: echo made > c.txt, artifacts: [c.txt]}\n";
    let stored = cluster.client.request(&Request::new("PUT", "/v1/workflows/child").yaml(child));
    assert!(stored.is_ok(), "{}", stored.text());
    let run = cluster.client.submit(
        "
  - {id: seed, run: echo seed > s.txt; echo no > s.log, artifacts: [s.txt, s.log]}
  - id: each
    needs: [seed]
    inputs: [seed]
    for_each: [a, b]
    env: {ITEM: '${{ item }}'}
    run: echo $(cat s.txt) $ITEM > i.txt
    artifacts: [i.txt]
  - {id: call, workflow: child}
  - {id: never, if: 'false', run: touch n.txt, artifacts: [n.txt]}
  - id: gather
    needs: [each, call, never]
    trigger_rule: none_failed
    inputs: [each, call, never, {task: seed, path: '*.txt', to: from/seed}]
    run: find . -type f | sort | xargs grep .
",
    );
    let expected = "./call/make/c.txt:made\n./each/0/i.txt:seed a\n./each/1/i.txt:seed b\n\
                    ./from/seed/s.txt:seed\n";
    assert_succeeds(&cluster, &run);
    assert_eq!(log(&cluster, &run, "gather"), expected);
    // The second rerun reuses tasks that the first one only reused.
    let rerun = (0..2).fold(run, |run, _| {
        let rerun = retry_from(&cluster, &run, "gather");
        assert_succeeds(&cluster, &rerun);
        rerun
    });
    assert_eq!(log(&cluster, &rerun, "gather"), expected);
}

#[test]
fn input_that_matches_nothing_or_collides_fails_before_the_script_runs() {
    let cluster = one_node();
    let run = cluster.client.submit(
        "
  - {id: one, run: echo 1 > a.txt, artifacts: ['*.txt']}
  - {id: two, run: echo 2 > a.txt, artifacts: ['*.txt']}
  - {id: unmatched, needs: [one], inputs: [{task: one, path: b.txt}], run: touch $PROOF/ran}
  - {id: collides, needs: [one, two], inputs: [one, two], run: touch $PROOF/ran}
",
    );
    assert_eq!(cluster.client.await_end(&run), "failed");
    for (task, reason) in [
        ("unmatched", "matches no artifact of task one"),
        ("collides", "inputs from tasks one and two both use the path"),
    ] {
        let task = cluster.client.task(&run, task).to_string();
        assert!(task.contains(reason), "{task}");
    }
    assert!(!cluster.ledger.folder().join("ran").exists());
}
