//! Workers that connect with a worker credential instead of the cluster key.
//!
//! `src/daemon/tests/credential.rs` has the requests that a real worker never sends.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use quorate_api::worker_credential::WorkerKeys;
use serde_json::{Value, json};

use crate::harness::bundle::Bundle;
use crate::harness::cluster::folder;
use crate::harness::node::{Process, Role, Setup};
use crate::harness::{Cluster, LONG_LEASE, Options, Request, SOON, until};
use crate::tasks::LONG_THEN_NEXT;

const REFUSED: &str = "create one with `quorate worker credential create NAME`";

fn write_private(file: &Path, text: &str) -> String {
    fs::write(file, format!("{text}\n")).expect("the file can be written");
    fs::set_permissions(file, fs::Permissions::from_mode(0o600)).expect("the file is ours");
    file.display().to_string()
}

/// Starts nodes that have a cluster key and run no tasks.
fn cluster(count: usize, lease: &'static str) -> Cluster {
    let folder = folder();
    let key = write_private(&folder.path().join("cluster.key"), &"5a".repeat(32));
    let env = vec![("QUORATE_CLUSTER_KEY".to_owned(), key)];
    let options = Options { lease, workers: false, env, ..Options::default() };
    Cluster::start_in(folder, count, &options)
}

#[track_caller]
fn create(cluster: &Cluster, request: &Value) -> String {
    let request = Request::post("/v1/worker-credentials").json(request);
    let response = cluster.client.request(&request);
    assert!(response.is_ok(), "{}", response.text());
    response.json()["credential"].as_str().expect("the value is shown").to_owned()
}

/// Starts a worker that has the label `side=NAME`, and no cluster key.
fn start_worker(cluster: &mut Cluster, name: &str, credential: &str) {
    let folder = cluster.folder().join(name);
    fs::create_dir_all(&folder).expect("the folder can be made");
    let file = write_private(&folder.join("credential"), credential);
    let (server, label) = (cluster.nodes[0].address().to_string(), format!("side={name}"));
    let flags = ["--server", &server, "--credential", &file, "--name", name, "--label", &label];
    cluster.workers.push(Process::start(Setup {
        name: name.to_owned(),
        role: Role::Worker,
        home: folder.join("data"),
        folder,
        flags: flags.map(str::to_owned).into(),
        env: Vec::new(),
        ..cluster.nodes[0].setup.clone()
    }));
}

#[track_caller]
fn await_log(worker: &Process, text: &str) {
    until(SOON, &format!("the worker logs {text:?}"), || worker.log().contains(text).then_some(()));
}

#[test]
fn workers_with_credentials_use_files_and_inputs_and_replicate_logs() {
    let mut cluster = cluster(3, LONG_LEASE);
    for name in ["left", "right"] {
        let credential = create(&cluster, &json!({"name": name, "labels": {"side": name}}));
        start_worker(&mut cluster, name, &credential);
    }
    let bundle = Bundle::pack(&[("make.sh", "#!/bin/sh\nseq 400000 > rows.csv\n")]);
    assert!(cluster.client.request(&bundle.upload()).is_ok());
    let run = cluster.client.with_bundle(&bundle).submit(
        "
  - {id: extract, runs_on: {side: left}, run: ./make.sh, artifacts: ['*.csv']}
  - id: load
    needs: [extract]
    runs_on: {side: right}
    inputs: [extract]
    run: test -x make.sh; tail -n 1 rows.csv
files: [make.sh]
",
    );
    assert_eq!(cluster.client.await_end(&run), "succeeded", "{}", cluster.client.explain(&run));
    let listed = cluster.client.list("/v1/worker-credentials");
    let workers = listed.iter().map(|one| one["workers"].as_array().map(Vec::len));
    assert_eq!(workers.collect::<Vec<_>>(), [Some(1), Some(1)]);

    until(SOON, "a node has a copy of the log", || {
        let copy = |node: &Process| node.setup.home.join(format!("copies/{run}/1-1")).exists();
        cluster.nodes.iter().any(copy).then_some(())
    });
    cluster.workers[1].power_off();
    let log = Request::get(format!("/v1/runs/{run}/tasks/load/attempts/1/log"));
    assert_eq!(cluster.client.request(&log).text(), "400000\n");
}

#[test]
fn revocation_ends_the_lease_and_the_tasks_of_a_worker() {
    let mut cluster = cluster(1, "3s");
    let credential = create(&cluster, &json!({"name": "edge"}));
    start_worker(&mut cluster, "edge", &credential);
    let run = cluster.client.submit(LONG_THEN_NEXT);
    cluster.await_start(&run, "long");

    let revoke = Request::new("DELETE", "/v1/worker-credentials/edge");
    assert_eq!(cluster.client.request(&revoke).status, 204);
    await_log(&cluster.workers[0], REFUSED);
    until(SOON, "the lease has ended", || {
        (cluster.client.list("/v1/workers")[0]["state"] == "gone").then_some(())
    });
    until(SOON, "the task is dead", || cluster.ledger.processes_left().is_empty().then_some(()));

    let audit = cluster.client.list("/v1/audit?subject=worker-credential/edge");
    let verbs: Vec<_> = audit.iter().map(|record| &record["verb"]).collect();
    assert_eq!(verbs, ["revoke", "create"]);
    let log = cluster.client.get("/v1/cluster/log?from=1&limit=1000").to_string();
    for text in [log, cluster.nodes[0].log(), cluster.workers[0].log()] {
        assert!(!text.contains(&credential[3..67]), "{text}");
    }
}

#[test]
fn wrong_credential_is_refused_with_the_fix() {
    let mut cluster = cluster(1, LONG_LEASE);
    let limited = create(&cluster, &json!({"name": "edge", "labels": {"side": "edge"}}));
    start_worker(&mut cluster, "unknown", &WorkerKeys::mint().0);
    start_worker(&mut cluster, "truncated", &limited[..60]);
    start_worker(&mut cluster, "core", &limited);
    await_log(&cluster.workers[0], REFUSED);
    await_log(&cluster.workers[1], "does not hold a worker credential");
    assert!(cluster.workers[1].exited(SOON).is_some_and(|status| !status.success()));
    await_log(&cluster.workers[2], "does not allow the worker's label side");
    assert_eq!(cluster.client.list("/v1/workers"), [] as [Value; 0]);
}
