//! Retention deletes old runs with their logs and artifacts, and nothing that is still needed.

use serde_json::json;

use crate::harness::{Cluster, Options, Request, Response, SOON, until};

fn options(workers: bool, settings: &[(&str, &str)]) -> Options {
    let settings = settings.iter().chain(&[("QUORATE_RETENTION_INTERVAL", "200ms")]);
    let env = settings.map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    Options { workers, env, ..Options::default() }
}

/// Stores a workflow and starts a run of it.
#[track_caller]
fn start(cluster: &Cluster, name: &str, keys: &str) -> String {
    let text = format!("name: {name}\n{keys}\n");
    let stored =
        cluster.client.request(&Request::new("PUT", format!("/v1/workflows/{name}")).yaml(text));
    assert!(stored.is_ok(), "{}", stored.text());
    let start = Request::post(format!("/v1/workflows/{name}/runs")).json(&json!({}));
    let key = uuid::Uuid::now_v7().to_string();
    let started = cluster.client.request(&start.header("Idempotency-Key", key));
    started.json()["id"].as_str().unwrap_or_else(|| panic!("{}", started.text())).to_owned()
}

#[track_caller]
fn finish(cluster: &Cluster, name: &str, keys: &str) -> String {
    let run = start(cluster, name, keys);
    assert_eq!(cluster.client.await_end(&run), "succeeded", "{}", cluster.client.explain(&run));
    run
}

#[track_caller]
fn get(cluster: &Cluster, run: &str, rest: &str) -> Response {
    cluster.client.request(&Request::get(format!("/v1/runs/{run}{rest}")))
}

const LOG: &str = "/tasks/main/attempts/1/log";

#[test]
fn highest_setting_applies_while_its_node_is_down_and_files_follow_their_runs() {
    let options = options(false, &[("QUORATE_RETENTION_RUNS", "1")]);
    let mut cluster = Cluster::start(2, &options);
    cluster.add_node(&options, &["--retention-runs", "2"]);
    cluster.await_voters(3);
    until(SOON, "every node has recorded its settings", || {
        (cluster.client.get("/v1/cluster/retention")["runs"] == 2).then_some(())
    });
    until(SOON, "a node warns about the difference", || {
        cluster.nodes[0].log().contains("retention_runs=2").then_some(())
    });
    cluster.nodes[2].kill();
    cluster.start_worker("apart", &[]);

    let runs = |name, keys| [(); 4].map(|()| finish(&cluster, name, keys));
    let (plain, longer) =
        (runs("plain", "run: echo a"), runs("longer", "retention: {runs: 3}\nrun: echo b"));
    assert_eq!(cluster.client.get("/v1/workflows/longer/retention")["runs"], 3);
    let has_copy = |run: &str| {
        cluster.nodes.iter().any(|node| node.setup.home.join("copies").join(run).exists())
    };
    let has_original =
        |run: &str| cluster.workers[0].setup.home.join("attempts").join(run).exists();
    until(SOON, "the last run is copied", || has_copy(&longer[3]).then_some(()));
    for run in [&plain[0], &plain[1], &longer[0]] {
        until(SOON, "an old run is deleted", || {
            (get(&cluster, run, "").status == 404).then_some(())
        });
        until(SOON, "its files follow", || (!has_original(run) && !has_copy(run)).then_some(()));
    }
    for (kept, text) in [(&plain[2..], "a\n"), (&longer[1..], "b\n")] {
        for run in kept {
            assert_eq!(get(&cluster, run, LOG).text(), text);
            assert!(has_original(run));
        }
    }
}

#[test]
fn limits_on_files_spare_live_runs_and_are_explained_to_readers() {
    const PAUSED: &str = "tasks:
  - {id: make, run: seq 100000 > rows, artifacts: [rows]}
  - {id: gate, needs: [make], approval: Load the rows?}
  - {id: load, needs: [gate], inputs: [make], run: seq 100000 | cmp - rows}";
    let settings = [("QUORATE_RETENTION_SIZE", "300k"), ("QUORATE_TASK_LOG_MAX_SIZE", "64Ki")];
    let cluster = Cluster::start(1, &options(true, &settings));
    let live = start(&cluster, "paused", PAUSED);
    until(SOON, "the producer has succeeded", || {
        (cluster.client.task(&live, "make")["state"] == "succeeded").then_some(())
    });
    let large = finish(&cluster, "large", "run: seq 100000 > rows; echo done\nartifacts: [rows]");
    let brief =
        "retention: {artifact_age: 1s}\nrun: seq 20000; echo 1 > a.csv\nartifacts: ['*.csv']";
    let brief = finish(&cluster, "brief", brief);

    let gone = |run: &str, rest: &str| {
        until(SOON, &format!("{rest} is gone"), || {
            Some(get(&cluster, run, rest)).filter(|it| it.status == 404).map(|it| it.text())
        })
    };
    for (run, rest, reason) in [
        (&large, LOG, "no longer has the logs"),
        (&large, "/artifacts/rows", "no longer has the artifacts"),
        (&brief, "/artifacts/a.csv", "have expired"),
    ] {
        let text = gone(run, rest);
        assert!(text.contains(reason) && text.contains("quorate retention"), "{text}");
    }
    let log = get(&cluster, &brief, LOG).text();
    assert!(log.contains("quorate: output beyond 64 KiB is dropped"), "{log}");
    assert!(log.starts_with("1\n") && log.ends_with("20000\n") && !log.contains("\n10000\n"));

    let approve = Request::post(format!("/v1/runs/{live}/tasks/gate/approve")).json(&json!({}));
    let approved = cluster.client.request(&approve);
    assert!(approved.is_ok(), "{}", approved.text());
    assert_eq!(cluster.client.await_end(&live), "succeeded", "{}", cluster.client.explain(&live));
}
