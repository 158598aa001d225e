//! Concurrency limits of workflows.

use quorate_model::TaskId;
use serde_json::{Value, json};

use crate::site::Site;

const BY_REGION: &str = "\
name: load
params: {region: eu}
concurrency: {key: \"${{ params.region }}\"}
tasks: [{id: only, run: ./load}]
";

#[tokio::test]
async fn run_queues_behind_runs_with_the_same_key() {
    let site = Site::new();
    let first = site.start(BY_REGION).await;
    let second = site.start(BY_REGION).await;
    let path = format!("/v1/runs/{second}");
    let view = site.get(&path).await.is(200);
    assert_eq!((&view["state"], &view["started_at"]), (&json!("queued"), &Value::Null));
    assert_eq!(view["waits_for"], format!("run {first} to finish"));
    let task = site.get(&format!("{path}/tasks/only")).await.is(200);
    assert_eq!(
        (&task["state"], &task["waits_for"]),
        (&json!("waiting"), &json!("its run to start"))
    );
    let listed = site.get("/v1/runs?state=queued").await.is(200);
    assert_eq!(listed["items"][0]["id"], json!(second));

    let us = site.post("/v1/workflows/load/runs", &json!({ "params": { "region": "us" } })).await;
    let us = site.get(us.header("location").unwrap()).await.is(200);
    assert_eq!(us["state"], "running", "it has a different key");

    let worker = site.bare.worker();
    assert_eq!(site.bare.live_runs(), 3);
    site.bare.succeed(worker, first, 0, "{}");
    let view = site.get(&path).await.is(200);
    assert_eq!((&view["state"], &view["waits_for"]), (&json!("running"), &Value::Null));
    site.bare.assign(worker, TaskId::new(second, 0));
}

#[tokio::test]
async fn run_over_the_limit_is_rejected_with_on_conflict_skip() {
    let site = Site::new();
    let text = "{name: one, concurrency: {limit: 1, on_conflict: skip}, run: sleep 9}";
    let first = site.start(text).await;
    let refused = site.post("/v1/runs", &json!({ "workflow": text })).await;
    let problem = refused.refused(409, "run-skipped");
    assert_eq!(problem["run"], json!(first));
    let shown = site.get("/v1/workflows/one").await.is(200);
    assert_eq!(shown["concurrency"], json!({ "limit": 1, "on_conflict": "skip" }));
}

#[tokio::test]
async fn replaced_run_names_its_replacement() {
    let site = Site::new();
    let text = "{name: one, concurrency: {on_conflict: replace}, run: sleep 9}";
    let (old, new) = (site.start(text).await, site.start(text).await);
    let view = site.get(&format!("/v1/runs/{old}")).await.is(200);
    assert_eq!(view["state"], "cancelled");
    assert_eq!(view["reason"], format!("replaced by run {new}"));
    assert_eq!(site.get(&format!("/v1/runs/{new}")).await.is(200)["state"], "running");
}

#[tokio::test]
async fn key_that_fails_to_evaluate_is_rejected() {
    let site = Site::new();
    let text = "{name: one, params: {n: 0}, concurrency: {key: '${{ 1 // params.n }}'}, run: ls}";
    let refused = site.post("/v1/runs", &json!({ "workflow": text })).await;
    let detail = refused.refused(422, "validation")["detail"].to_string();
    assert!(detail.contains("concurrency.key"), "{detail}");
}
