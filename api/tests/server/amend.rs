//! Amending, deleting, counting and searching.

use axum::body::Body;
use axum::http::Method;
use quorate_model::command::EndLease;
use quorate_model::{Command, DurationMs, LeaseEnd};
use serde_json::{Value, json};

use crate::bare::Holder;
use crate::site::{Answer, CHAIN, ONE, Site};

/// How long a finished run stays in the live state.
const RETIRED: DurationMs = DurationMs(10_000);

impl Site {
    async fn change(&self, path: &str, body: &Value) -> Answer {
        let json = [("content-type", "application/json")];
        self.send(Method::PATCH, path, &json, body.to_string()).await
    }

    async fn delete(&self, path: &str) -> Answer {
        self.send(Method::DELETE, path, &[], Body::empty()).await
    }
}

#[tokio::test]
async fn active_and_archived_runs_can_be_amended() {
    let site = Site::new();
    let run = site.start(CHAIN).await;
    let path = format!("/v1/runs/{run}");
    let change = json!({"note": "the boss waits", "labels": {"team": null, "seen": "yes"},
        "priority": 7, "by": "ann"});
    site.change(&path, &change).await.is(200);
    let view = site.get(&path).await.is(200);
    assert_eq!((&view["labels"], &view["priority"]), (&json!({"seen": "yes"}), &json!(7)));
    let made = &view["interventions"][0];
    assert_eq!((&made["act"], &made["reason"]), (&json!("amend"), &json!("the boss waits")));
    site.change(&path, &json!({"priority": 2_000})).await.refused(422, "validation");
    site.change(&path, &json!({"labls": {}})).await.refused(400, "unknown-field");

    site.post(&format!("{path}/cancel"), &json!({})).await.is(202);
    site.bare.pass(RETIRED);
    assert_eq!(site.bare.live_runs(), 0);
    site.change(&path, &json!({"note": "known", "labels": {"kind": "test"}})).await.is(200);
    let view = site.get(&path).await.is(200);
    assert_eq!(view["labels"], json!({"seen": "yes", "kind": "test"}));
    assert_eq!(view["interventions"][2]["reason"], "known");
    site.change(&path, &json!({"priority": 1})).await.refused(409, "run-ended");
    let none = "/v1/runs/019a0000-0000-7000-8000-000000000000";
    site.change(none, &json!({"note": "x"})).await.refused(404, "no-such-run");
}

#[tokio::test]
async fn only_finished_runs_can_be_deleted() {
    let site = Site::new();
    let running = format!("/v1/runs/{}", site.start(ONE).await);
    site.delete(&running).await.refused(409, "run-goes-on");
    let (live, old) = (site.finish(ONE).await, site.finish(ONE).await);
    site.delete(&format!("/v1/runs/{live}")).await.is(204);
    site.bare.pass(RETIRED);
    site.delete(&format!("/v1/runs/{old}")).await.is(204);
    for run in [live, old] {
        site.get(&format!("/v1/runs/{run}")).await.refused(404, "no-such-run");
        site.delete(&format!("/v1/runs/{run}")).await.refused(404, "no-such-run");
    }
    let left = site.get("/v1/runs?count=true").await.is(200);
    assert_eq!((left["items"].as_array().unwrap().len(), &left["total"]), (1, &json!(1)));
}

#[tokio::test]
async fn list_includes_total_on_request() {
    let site = Site::new();
    for _ in 0..5 {
        site.finish(ONE).await;
    }
    site.bare.pass(RETIRED);
    site.start(ONE).await;
    site.start(CHAIN).await;
    let first = site.get("/v1/runs?workflow=one&limit=2&count=true").await.is(200);
    assert_eq!(first["total"], 6);
    // The page token stays valid without `count`.
    let token = first["next_page_token"].as_str().unwrap();
    let next = format!("/v1/runs?workflow=one&limit=2&page_token={token}");
    let next = site.get(&next).await.is(200);
    assert!(next["total"].is_null() && next["items"].as_array().unwrap().len() == 2, "{next}");
    let total = async |path: &str| site.get(path).await.is(200)["total"].as_u64();
    assert_eq!(total("/v1/runs?state=succeeded&trigger=manual&count=true").await, Some(5));
    assert_eq!(total("/v1/runs?trigger=schedule&count=true").await, Some(0));
    assert_eq!(total("/v1/workflows?limit=1&count=true").await, Some(2));
    assert_eq!(total("/v1/audit?limit=1&verb=start&count=true").await, Some(7));
    site.get("/v1/runs?trigger=hand").await.refused(400, "bad-query");
}

#[tokio::test]
async fn search_matches_part_of_a_name() {
    let site = Site::new();
    let run = site.start(CHAIN).await;
    site.send(Method::PUT, "/v1/pools/chains", &[], r#"{"slots": 1}"#).await.is(200);
    let kinds = async |q: &str| -> Vec<String> {
        let page = site.get(&format!("/v1/search?q={q}")).await.is(200);
        let hits = page["items"].as_array().unwrap().iter();
        hits.map(|hit| format!("{} {}", hit["kind"].as_str().unwrap(), hit["id"])).collect()
    };
    assert_eq!(kinds("CHAIN").await, ["workflow \"chain\"", "pool \"chains\""]);
    let id = run.to_string();
    assert_eq!(kinds(&id[id.len() - 8..]).await, [format!("run \"{id}\"")]);
    assert_eq!(kinds("nothing").await, [""; 0]);
    site.get("/v1/search").await.refused(400, "bad-query");
}

#[tokio::test]
async fn concurrent_retry_waits_then_gets_retry_after() {
    let site = Site::new();
    let key = [("idempotency-key", "k"), ("content-type", "application/yaml")];
    let send = || site.send(Method::POST, "/v1/runs", &key, ONE);
    site.bare.hold(true);
    let first = async {
        let response = send().await;
        response.is(201)["id"].clone()
    };
    let repeat = async {
        // The first request has started, because `join!` polls the futures in order.
        let problem = send().await;
        assert_eq!(problem.header("retry-after"), Some("1"));
        assert_eq!(problem.refused(409, "under-way")["retryable"], true);
        site.bare.hold(false);
    };
    let (id, ()) = tokio::join!(first, repeat);
    let again = send().await;
    assert_eq!(again.header("idempotency-replayed"), Some("true"));
    assert_eq!(again.is(201)["id"], id);

    // A retry waits for a first request that finishes in time.
    let (one, other) = tokio::join!(send(), send());
    assert_eq!((&one.is(201)["id"], &other.is(201)["id"]), (&id, &id));
}

#[tokio::test]
async fn concurrently_changed_pool_is_not_overwritten() {
    let site = Site::new();
    let put = async |header: (&str, &str)| {
        site.send(Method::PUT, "/v1/pools/p", &[header], r#"{"slots": 1}"#).await
    };
    let first = put(("if-none-match", "*")).await;
    first.is(200);
    assert_eq!(first.header("etag"), Some("\"v1-1\""));
    put(("if-none-match", "*")).await.refused(412, "version-mismatch");
    put(("if-match", "\"v1\"")).await.is(200);
    put(("if-match", "\"v1\"")).await.refused(412, "version-mismatch");
    put(("if-match", "*")).await.is(200);
    let known = [("if-none-match", "\"v3-5\"")];
    site.send(Method::GET, "/v1/pools/p", &known, Body::empty()).await.is(304);
    let old = [("if-match", "\"v2\"")];
    let refused = site.send(Method::DELETE, "/v1/pools/p", &old, Body::empty()).await;
    refused.refused(412, "version-mismatch");
    site.delete("/v1/pools/p").await.is(204);
}

#[tokio::test]
async fn etag_of_deleted_object_does_not_match_its_successor() {
    let site = Site::new();
    for (path, body) in [
        ("/v1/workflows/one", ONE),
        ("/v1/variables/day", r#"{"value": 1}"#),
        ("/v1/pools/p", r#"{"slots": 1}"#),
    ] {
        let put = async |headers: &[(&str, &str)]| site.put_yaml(path, headers, body).await;
        let old = put(&[]).await.header("etag").unwrap().to_owned();
        site.delete(path).await.is(204);
        let new = put(&[]).await.header("etag").unwrap().to_owned();
        let refused = put(&[("if-match", &old)]).await.refused(412, "version-mismatch");
        assert!(refused["detail"].to_string().contains("of a deleted object"), "{refused}");
        let delete =
            async |tag| site.send(Method::DELETE, path, &[("if-match", tag)], Body::empty()).await;
        delete(&old).await.refused(412, "version-mismatch");
        delete(&new).await.is(204);
    }
}

#[tokio::test]
async fn only_a_gone_worker_can_be_deleted() {
    let site = Site::new();
    let Holder(worker, epoch) = site.bare.worker();
    let path = format!("/v1/workers/{}", worker.0);
    site.delete(&path).await.refused(409, "conflict");
    site.bare.commit(Command::EndLease(EndLease { worker, epoch, cause: LeaseEnd::Released }));
    site.delete(&path).await.is(204);
    site.get(&path).await.refused(404, "no-such-worker");
}
