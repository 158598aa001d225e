//! Sub-workflow runs: how they are listed, and how `for_each` items are named.

use quorate_model::{DurationMs, Outcome, RunId, TaskId};
use serde_json::{Value, json};

use crate::site::{ONE, Site};

/// A `for_each` task with two items, followed by a sub-workflow.
const AROUND: &str = "\
name: around
tasks:
  - {id: load, for_each: [a, {b: 1}], run: echo}
  - {id: call, needs: load, workflow: one}
";

fn ids(page: &Value) -> Vec<String> {
    let items = page["items"].as_array().unwrap();
    items.iter().map(|item| item["id"].as_str().unwrap().to_owned()).collect()
}

fn id(value: &Value) -> RunId {
    value.as_str().unwrap().parse().unwrap()
}

#[tokio::test]
async fn parent_and_child_runs_link_to_each_other() {
    let site = Site::new();
    site.put_yaml("/v1/workflows/one", &[], ONE).await.is(201);
    let (worker, run) = (site.bare.worker(), site.start(AROUND).await);
    site.bare.decide();
    let path = format!("/v1/runs/{run}");
    let load = site.get(&format!("{path}/tasks/load")).await.is(200);
    assert_eq!((&load["state"], &load["runs"][0]["attempt"]), (&json!("running"), &json!(1)));
    let part = id(&load["runs"][0]["run"]);
    let view = site.get(&format!("/v1/runs/{part}")).await.is(200);
    let parent = json!({"run": run, "task": "load", "attempt": 1, "wait": true});
    assert_eq!((&view["parent"], &view["trigger"]), (&parent, &json!("task")));

    let item = site.get(&format!("{path}/tasks/load[1]")).await.is(200);
    assert_eq!((&item["id"], &item["item"]), (&json!("load.1"), &json!({"b": 1})));
    for missing in ["load[2]", "load[x]", "load.2", "call[0]", "last[0]"] {
        site.get(&format!("{path}/tasks/{missing}")).await.refused(404, "no-such-task");
    }
    site.bare.succeed(worker, part, 0, r#"{"n": 1}"#);
    let attempt = site.get(&format!("{path}/tasks/load[0]/attempts/latest")).await.is(200);
    assert_eq!(attempt["state"], "succeeded");
    site.bare.succeed(worker, part, 1, r#"{"n": 2}"#);
    let load = site.get(&format!("{path}/tasks/load")).await.is(200);
    assert_eq!(load["outputs"], json!([{"n": 1}, {"n": 2}]));

    site.bare.decide();
    let call = site.get(&format!("{path}/tasks/call")).await.is(200);
    let inner = id(&call["runs"][0]["run"]);
    assert_eq!(call["waits_for"], format!("child run {inner}"));
    site.bare.succeed(worker, inner, 0, "{}");
    let events = site.get(&format!("{path}/events")).await.is(200);
    let of = |event: &str| {
        let found = events["items"].as_array().unwrap().iter();
        found
            .filter(|item| item["event"] == event)
            .map(|item| id(&item["child"]))
            .collect::<Vec<_>>()
    };
    assert_eq!((of("child.started"), of("child.ended")), (vec![part, inner], vec![part, inner]));

    let (run, part, inner) = (run.to_string(), part.to_string(), inner.to_string());
    // Check the runs while they are live, and again after they move to the history.
    for _ in 0..2 {
        let list = async |query: &str| ids(&site.get(&format!("/v1/runs?{query}")).await.is(200));
        assert_eq!(list("").await, [run.as_str()]);
        assert_eq!(list("workflow=one").await, [""; 0]);
        assert_eq!(list("children=true").await.len(), 3);
        assert_eq!(list(&format!("id={}", &part[24..])).await, [part.as_str()]);
        let parent = format!("parent={run}");
        let mut children = list(&parent).await;
        children.sort();
        let mut expected = vec![part.clone(), inner.clone()];
        expected.sort();
        assert_eq!(children, expected);
        let first = site.get(&format!("/v1/runs?{parent}&limit=1")).await.is(200);
        let token = first["next_page_token"].as_str().unwrap();
        let second = list(&format!("{parent}&limit=1&page_token={token}")).await;
        assert_eq!([ids(&first), second].concat().len(), 2);
        site.get("/v1/runs?parent=x").await.refused(400, "bad-query");
        site.bare.pass(DurationMs(24 * 3_600_000));
    }
    assert_eq!(site.bare.live_runs(), 0);
    assert_eq!(site.get(&format!("{path}/tasks/load[1]")).await.is(200)["item"], json!({"b": 1}));
}

/// The rerun has no parent, but the original run could read its parent's variables.
#[tokio::test]
async fn rerun_of_a_child_run_keeps_the_parent_variables() {
    let site = Site::new();
    site.put_yaml("/v1/workflows/one", &[], ONE).await.is(201);
    let around = "{name: around, tasks: [{id: call, workflow: one}]}";
    site.put_yaml("/v1/workflows/around", &[], around).await.is(201);
    let vars = json!({"vars": {"region": "eu"}});
    let run = site.post("/v1/workflows/around/runs", &vars).await.is(201)["id"].clone();
    site.bare.decide();
    let path = format!("/v1/runs/{}/tasks/call", run.as_str().unwrap());
    let inner = id(&site.get(&path).await.is(200)["runs"][0]["run"]);
    let (worker, only) = (site.bare.worker(), TaskId::new(inner, 0));
    let attempt = site.bare.assign(worker, only);
    site.bare.report(worker, only, attempt, Outcome::Exited { code: 1 });
    let again = site.post(&format!("/v1/runs/{inner}/retry"), &json!({})).await.is(201);
    let again = site.get(&format!("/v1/runs/{}", id(&again["id"]))).await.is(200);
    assert_eq!(again["vars"], vars["vars"]);
}
