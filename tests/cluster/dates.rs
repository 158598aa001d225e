//! The state of a date decides what runs downstream, and outlives its runs and its leader.

use std::fs;

use serde_json::{Value, json};

use crate::harness::{Cluster, Options, Request, SOON, until};

pub(crate) const DATE: &str = "2024-01-05T00:00:00Z";

#[track_caller]
pub(crate) fn put(cluster: &Cluster, name: &str, text: &str) {
    let text = text.replace("FOLDER", &cluster.folder().display().to_string());
    let request = Request::new("PUT", format!("/v1/workflows/{name}")).yaml(text);
    let stored = cluster.client.request(&request);
    assert!(stored.is_ok(), "{}", stored.text());
}

#[track_caller]
pub(crate) fn post(cluster: &Cluster, path: &str, body: &Value) -> String {
    let key = uuid::Uuid::now_v7().to_string();
    let reply =
        cluster.client.request(&Request::post(path).json(body).header("Idempotency-Key", key));
    reply.json()["id"].as_str().unwrap_or_else(|| panic!("{}", reply.text())).to_owned()
}

pub(crate) fn start(cluster: &Cluster, name: &str, date: &str) -> String {
    post(cluster, &format!("/v1/workflows/{name}/runs"), &json!({"logical_time": date}))
}

#[track_caller]
fn rerun(cluster: &Cluster, run: &str, task: &str) {
    let rerun = post(cluster, &format!("/v1/runs/{run}/retry"), &json!({"only": task}));
    assert_eq!(cluster.client.await_end(&rerun), "succeeded");
}

pub(crate) fn date(cluster: &Cluster, name: &str) -> Value {
    cluster.client.get(&format!("/v1/workflows/{name}/dates?from={DATE}&to={DATE}"))["items"][0]
        .clone()
}

#[test]
fn downstream_work_starts_once_when_partial_reruns_complete_the_date() {
    let cluster = Cluster::start(1, &Options::default());
    let task =
        |id| format!("{{id: {id}, run: 'test -e FOLDER/fixed && echo {id} >> FOLDER/rows'}}");
    put(&cluster, "regions", &format!("tasks: [{}, {}]", task("eu"), task("us")));
    let copy = |to| format!("run: cat FOLDER/rows >> FOLDER/{to}");
    put(&cluster, "mail", &format!("triggers: [{{workflow: regions}}]\n{}", copy("mail")));
    let wait = "{id: w, wait: {workflow: regions, on_failure: wait}}";
    put(&cluster, "sum", &format!("tasks: [{wait}, {{id: s, needs: w, {}}}]", copy("sum")));
    let (first, sum) = (start(&cluster, "regions", DATE), start(&cluster, "sum", DATE));
    assert_eq!(cluster.client.await_end(&first), "failed");

    fs::write(cluster.folder().join("fixed"), "").unwrap();
    rerun(&cluster, &first, "eu");
    assert_eq!(cluster.client.task(&sum, "w")["state"], "waiting");
    assert_eq!(date(&cluster, "regions")["state"], "failed");
    rerun(&cluster, &first, "us");
    until(SOON, "the trigger fires", || date(&cluster, "mail").as_object().map(drop));
    cluster.await_all_runs();
    for name in ["mail", "sum"] {
        assert_eq!(fs::read_to_string(cluster.folder().join(name)).unwrap(), "eu\nus\n", "{name}");
    }
}

#[test]
fn state_and_staleness_survive_retention_and_a_failover() {
    let env = [("QUORATE_RETENTION_INTERVAL".to_owned(), "200ms".to_owned())].into();
    let options = Options { workers: false, env, ..Options::default() };
    let mut cluster = Cluster::start(3, &options);
    put(&cluster, "up", "retention: {runs: 1}\ntasks: [{id: a, noop: true}]");
    put(&cluster, "down", "tasks: [{id: w, wait: {workflow: up}}]");
    for (name, at) in [("up", DATE), ("down", DATE), ("up", DATE), ("up", "2024-02-01T00:00:00Z")] {
        assert_eq!(cluster.client.await_end(&start(&cluster, name, at)), "succeeded");
    }
    until(SOON, "both runs of the date have expired", || {
        let runs = date(&cluster, "up")["runs"].take();
        (runs[0]["expired"] == true && runs[1]["expired"] == true).then_some(())
    });
    let leader = cluster.await_leader();
    cluster.nodes[leader].kill();
    cluster.await_leader_other_than(leader);

    assert_eq!(date(&cluster, "up")["state"], "succeeded");
    assert_eq!(date(&cluster, "down")["stale"], true);
    assert_eq!(cluster.client.await_end(&start(&cluster, "down", DATE)), "succeeded");
    assert_eq!(date(&cluster, "down")["stale"], false);
}
