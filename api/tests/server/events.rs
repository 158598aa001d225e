//! The event stream.

use axum::body::Body;
use axum::http::Method;
use quorate_api::AuthMode;
use quorate_model::TaskId;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::site::{CHAIN, ONE, SOON, Site, Stream};

/// Returns the ID, name and data of the next event, skipping pings.
async fn next(stream: &mut Stream) -> (Option<u64>, String, Value) {
    loop {
        let text = stream.until("\n\n").await;
        let field = |name: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(name));
            line.map(|value| value.trim().to_owned())
        };
        if let Some(json) = field("data:") {
            let id = field("id:").map(|id| id.parse().unwrap());
            return (id, field("event:").unwrap(), serde_json::from_str(&json).unwrap());
        }
    }
}

#[tokio::test]
async fn streams_the_changes_of_a_watched_run() {
    let site = Site::new();
    let run = site.start(CHAIN).await;
    let mut stream = site.stream(&format!("/v1/events?topics=run:{run}"), &[]).await;
    assert_eq!(stream.headers["content-type"], "text/event-stream");
    assert_eq!(stream.until("\n\n").await, "retry: 2000\n\n");
    site.start(ONE).await;
    let worker = site.bare.worker();
    site.bare.assign(worker, TaskId::new(run, 0));
    let (id, name, change) = next(&mut stream).await;
    assert_eq!((id, name.as_str()), (Some(4), "task.updated"));
    assert_eq!((&change["run"], &change["task"]["id"]), (&json!(run), &json!("first")));
    assert_eq!((&change["type"], &change["index"]), (&json!("task.updated"), &json!(4)));
    assert_eq!(change["task"]["state"], "running");
}

#[tokio::test]
async fn resumes_from_the_last_event_id() {
    let site = Site::new();
    let run = site.start(CHAIN).await;
    let worker = site.bare.worker();
    site.bare.succeed(worker, run, 0, "{}");
    site.bare.succeed(worker, run, 1, "{}");
    let path = format!("/v1/events?topics=run:{run}");
    // The stream resumes with all events of the last entry seen, then those of later entries.
    let mut stream = site.stream(&path, &[("last-event-id", "5")]).await;
    let mut seen = Vec::new();
    loop {
        let (id, name, change) = next(&mut stream).await;
        let state =
            if name == "run.updated" { &change["run"]["state"] } else { &change["task"]["state"] };
        seen.push(format!("{} {name} {}", id.unwrap(), state.as_str().unwrap()));
        if name == "run.updated" {
            break;
        }
    }
    assert_eq!(
        seen,
        ["6 task.updated succeeded", "6 run.updated succeeded"],
        "each object once, in its current state"
    );
    // With `index`, only events after that entry are sent.
    let mut stream = site.stream(&format!("{path}&index=5"), &[]).await;
    assert_eq!(next(&mut stream).await.0, Some(6));
    site.stream("/v1/events?topics=cluster", &[]).await;
    let bad = [("last-event-id", "x")];
    let response = site.send(Method::GET, &path, &bad, Body::empty()).await;
    response.refused(400, "bad-header");
}

#[tokio::test]
async fn sends_reset_when_missed_events_are_gone() {
    let site = Site::new();
    site.start(ONE).await;
    // A node that has just started has no earlier events.
    let site =
        Site { router: quorate_api::router(site.bare.clone(), AuthMode::Open), bare: site.bare };
    let mut stream = site.stream("/v1/events", &[("last-event-id", "1")]).await;
    let reset = loop {
        let (_, name, change) = next(&mut stream).await;
        if name == "reset" {
            break change;
        }
        assert_eq!(name, "cluster.leader");
    };
    assert_eq!(reset, json!({ "type": "reset", "index": 1 }));
    let run = site.start(ONE).await;
    loop {
        let (_, name, change) = next(&mut stream).await;
        if name == "run.updated" {
            assert_eq!(change["run"]["id"], json!(run), "the stream continues after a reset");
            break;
        }
    }
}

#[tokio::test]
async fn streams_workflow_worker_and_leader_changes() {
    let site = Site::new();
    let mut all = site.stream("/v1/events", &[("accept", "application/x-ndjson")]).await;
    let line = |text: String| serde_json::from_str::<Value>(&text).unwrap();
    let leader = line(all.until("\n").await);
    assert_eq!(leader, json!({ "type": "cluster.leader", "leader": 1, "term": 4 }));
    site.put_yaml("/v1/workflows/chain", &[], CHAIN).await.is(201);
    let workflow = line(all.until("\n").await);
    assert_eq!(workflow, json!({ "type": "workflow.updated", "index": 1, "name": "chain" }));
    site.bare.worker();
    let worker = line(all.until("\n").await);
    assert_eq!(
        (&worker["type"], &worker["worker"]["state"]),
        (&json!("worker.updated"), &json!("live"))
    );
    // The event must not reveal the new token to callers who may not list tokens.
    site.post("/v1/tokens", &json!({ "name": "ci", "role": "viewer" })).await.is(201);
    let setting = line(all.until("\n").await);
    assert_eq!(setting, json!({ "type": "settings.updated", "index": 3 }));
    site.bare.cluster_becomes(|cluster| cluster.leader = None);
    assert_eq!(line(all.until("\n").await)["leader"], Value::Null);
    site.bare.cluster_becomes(|cluster| cluster.leader = Some(2));
    assert_eq!(line(all.until("\n").await)["leader"], 2);
}

#[tokio::test]
async fn watches_the_runs_of_a_workflow() {
    let site = Site::new();
    let mut stream = site.stream("/v1/events?topics=workflow:chain", &[]).await;
    site.start(ONE).await;
    let run = site.start(CHAIN).await;
    let (_, name, change) = next(&mut stream).await;
    assert_eq!((name.as_str(), &change["name"]), ("workflow.updated", &json!("chain")));
    let (_, name, change) = next(&mut stream).await;
    assert_eq!((name.as_str(), &change["run"]["id"]), ("run.updated", &json!(run)));
}

#[tokio::test]
async fn slow_client_blocks_nothing() {
    let site = Site::new();
    let mut stream = site.stream("/v1/events?topics=workflow:one", &[]).await;
    for _ in 0..quorate_api::EVENTS_KEPT_MAX / 2 {
        site.bare.worker();
    }
    // A reset replaces all earlier changes, so start the run after it.
    assert_eq!(next(&mut stream).await.1, "reset");
    let run = site.start(ONE).await;
    loop {
        let (_, name, change) = next(&mut stream).await;
        if name == "run.updated" {
            assert_eq!(change["run"]["id"], json!(run));
            break;
        }
    }
}

#[tokio::test]
async fn open_streams_are_limited() {
    let site = Site::new();
    let mut streams = Vec::new();
    for _ in 0..quorate_api::STREAMS_MAX {
        streams.push(site.stream("/v1/events", &[]).await);
    }
    let response = site.get("/v1/events").await;
    assert_eq!(response.refused(429, "too-many-streams")["retryable"], true);
    streams.pop();
    site.stream("/v1/events", &[]).await;
}

#[tokio::test]
async fn blocking_queries_are_limited() {
    crate::site::allow_heavy_requests();
    let site = Site::new();
    let run = site.start(ONE).await;
    let path = format!("/v1/runs/{run}/wait");
    let mut waiting = JoinSet::new();
    for _ in 0..=quorate_api::WAITS_MAX {
        let site = Site { bare: site.bare.clone(), router: site.router.clone() };
        let path = format!("{path}?timeout=300s");
        waiting.spawn(async move { site.open(Method::GET, &path, &[], Body::empty()).await });
    }
    // Starting this many requests takes a long time on a busy machine.
    let first = tokio::time::timeout(SOON * 10, waiting.join_next()).await;
    let first = first.expect("one request is rejected");
    assert_eq!(first.unwrap().unwrap().status(), 429);
    let one_more = async || site.get(&format!("{path}?timeout=1ms")).await;
    assert_eq!(one_more().await.refused(429, "too-many-streams")["retryable"], true);
    site.get("/v1/runs").await.is(200);
    waiting.shutdown().await;
    one_more().await.is(200);
}
