//! Pools, priorities and worker requirements.

use axum::body::Body;
use axum::http::Method;
use quorate_model::TaskId;
use serde_json::{Value, json};

use crate::site::Site;

const PRINT: &str = "\
name: print
priority: 7
tasks:
  - {id: one, run: lp 1, pool: printer}
  - {id: two, run: lp 2, pool: {name: printer, slots: 2}, dispatch_timeout: 5m}
";

async fn set(site: &Site, name: &str, slots: Value) -> crate::site::Answer {
    let json = [("content-type", "application/json")];
    let body = json!({ "slots": slots }).to_string();
    site.send(Method::PUT, &format!("/v1/pools/{name}"), &json, body).await
}

#[tokio::test]
async fn pool_limits_tasks_and_cannot_be_deleted_in_use() {
    let site = Site::new();
    let refused = site.post("/v1/runs", &json!({ "workflow": PRINT })).await;
    let detail = refused.refused(422, "validation")["detail"].to_string();
    assert!(detail.contains("quorate pool set printer"), "{detail}");
    assert_eq!(set(&site, "printer", json!(2)).await.is(200)["slots"], 2);
    let run = site.start(PRINT).await;
    let worker = site.bare.worker();
    site.bare.assign(worker, TaskId::new(run, 0));

    let pool = site.get("/v1/pools/printer").await.is(200);
    assert_eq!((&pool["slots"], &pool["taken"]), (&json!(2), &json!(1)));
    assert_eq!(pool["held_by"], json!([{ "run": run, "task": "one", "slots": 1 }]));
    assert_eq!(site.get("/v1/pools").await.is(200)["items"][0]["name"], "printer");
    let two = site.get(&format!("/v1/runs/{run}/tasks/two")).await.is(200);
    assert_eq!(two["waits_for"], "a slot in pool printer (1 of 2 in use)");
    assert_eq!(two["stuck"], Value::Null, "it starts once a slot is free");
    let queue = site.get("/v1/queue").await.is(200);
    let [queued] = &queue["items"].as_array().unwrap()[..] else { panic!("{queue}") };
    assert_eq!((&queued["task"], &queued["workflow"]), (&json!("two"), &json!("print")));
    assert_eq!((&queued["waits_for"], &queued["stuck"]), (&two["waits_for"], &json!(false)));
    assert_eq!(site.get("/v1/queue?stuck=true").await.is(200)["items"], json!([]));
    for _ in 0..2 {
        site.start("{name: odd, tasks: [{id: far, run: x, runs_on: {os: plan9}}]}").await;
    }
    let stuck = site.get("/v1/queue?stuck=true&count=true").await.is(200);
    assert_eq!((&stuck["total"], &stuck["items"][0]["task"]), (&json!(1), &json!("far")));
    assert!(site.page("/").await.contains("Blocked tasks"));
    assert!(site.page("/pools").await.contains("for a slot in pool printer (1 of 2 in use)"));

    let delete = || site.send(Method::DELETE, "/v1/pools/printer", &[], Body::empty());
    delete().await.refused(409, "pool-in-use");
    site.post(&format!("/v1/runs/{run}/cancel"), &json!({})).await.is(202);
    delete().await.refused(409, "pool-in-use");
}

#[tokio::test]
async fn idle_pool_can_be_deleted() {
    let site = Site::new();
    set(&site, "printer", json!(0)).await.is(200);
    site.send(Method::DELETE, "/v1/pools/printer", &[], Body::empty()).await.is(204);
    site.send(Method::DELETE, "/v1/pools/printer", &[], Body::empty())
        .await
        .refused(404, "no-such-pool");
    site.get("/v1/pools/printer").await.refused(404, "no-such-pool");
    set(&site, "printer", json!(1_000_001)).await.refused(422, "validation");
    set(&site, "printer", json!(-1)).await.refused(422, "validation");
    set(&site, "a%20b", json!(1)).await.refused(400, "bad-path");
}

#[tokio::test]
async fn unplaceable_task_names_the_missing_requirement() {
    let site = Site::new();
    let text = "{name: far, tasks: [{id: a, run: ls, group: etl}, \
                {id: b, run: ls, resources: {cpu: 3}}, {id: c, run: ls}]}";
    let run = site.start(text).await;
    let waits = async |task: &str| {
        let view = site.get(&format!("/v1/runs/{run}/tasks/{task}")).await.is(200);
        (view["waits_for"].as_str().unwrap().to_owned(), view["stuck"] == true)
    };
    assert_eq!(waits("c").await, ("a worker; no worker is live".to_owned(), false));
    site.bare.worker();
    let group = "a worker with group=etl; no live worker matches".to_owned();
    assert_eq!(waits("a").await, (group, true));
    assert_eq!(
        waits("b").await,
        ("a worker with 3 cores; no live worker is large enough".to_owned(), true)
    );
    assert_eq!(waits("c").await, ("a free slot".to_owned(), false));
    let listed = site.get(&format!("/v1/runs/{run}/tasks")).await.is(200);
    assert_eq!(
        listed["items"][1]["waits_for"],
        "a worker with 3 cores; no live worker is large enough"
    );
    // The queue page shows all reasons. The home page shows only tasks that waiting cannot unblock.
    let (queue, home) = (site.page("/pools").await, site.page("/").await);
    for lack in [
        "a worker with group=etl; no live worker matches",
        "a worker with 3 cores; no live worker is large enough",
    ] {
        assert!(queue.contains(lack) && home.contains(lack), "{lack}: {queue}\n{home}");
    }
    assert!(queue.contains("for a free slot") && !home.contains("for a free slot"), "{queue}");
}

#[tokio::test]
async fn a_run_has_the_priority_of_its_workflow_or_its_own() {
    let site = Site::new();
    let text = "{name: soon, priority: 7, run: ls}";
    let run = site.start(text).await;
    assert_eq!(site.get(&format!("/v1/runs/{run}")).await.is(200)["priority"], 7);
    let own = site.post("/v1/workflows/soon/runs", &json!({ "priority": -3 })).await;
    let path = own.header("location").unwrap().to_owned();
    assert_eq!(site.get(&path).await.is(200)["priority"], -3);
    let far = json!({ "priority": 1_001 });
    site.post("/v1/workflows/soon/runs", &far).await.refused(422, "validation");
}
