//! Webhook and file triggers.

use std::time::{SystemTime, UNIX_EPOCH};

use axum::http::Method;
use quorate_model::DurationMs;
use serde_json::{Value, json};

use crate::site::{Answer, Site};

const ORDERS: &str = "\
name: orders
params: {id: {type: int}}
triggers:
  - {webhook: HOOK, params: {id: \"${{ event.body.id }}\"}}
  - {name: after, workflow: etl, params: {id: 1}}
run: echo
";

const PATH: &str = "/v1/workflows/orders/triggers/main";

/// The fake signature for the secret `HOOK` (its reversed name, `KOOH`), in base64 and in hex.
const SIGNED: &str = "v1,eA== v1,S09PSA==";
pub(crate) const SIGNED_HUB: &str = "sha256=4b4f4f48";

async fn site() -> Site {
    let site = Site::new();
    site.put_yaml("/v1/workflows/orders", &[], ORDERS).await.is(201);
    site
}

async fn send(site: &Site, headers: &[(&str, &str)], body: &str) -> Answer {
    site.send(Method::POST, PATH, headers, body.to_owned()).await
}

fn seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

#[tokio::test]
async fn each_event_starts_one_run() {
    let site = site().await;
    let now = seconds().to_string();
    let headers =
        [("webhook-id", "e1"), ("webhook-timestamp", &now), ("webhook-signature", SIGNED)];
    let first = send(&site, &headers, "{\"id\": \"7\"}").await.is(201);
    let run = site.get(&format!("/v1/runs/{}", first["id"].as_str().unwrap())).await.is(200);
    assert_eq!((&run["params"]["id"], &run["trigger"]), (&json!(7), &json!("event")), "{run}");

    let audit = site.get("/v1/audit").await.is(200);
    let record = &audit["items"][0];
    assert_eq!((&record["verb"], &record["who"]), (&json!("start"), &json!("HOOK")), "{audit}");

    // A redelivery of the same event has a new timestamp and signature.
    let later = (seconds() + 1).to_string();
    let headers =
        [("webhook-id", "e1"), ("webhook-timestamp", &later), ("webhook-signature", SIGNED)];
    assert_eq!(send(&site, &headers, "{\"id\": \"7\"}").await.is(201)["id"], first["id"]);
    let hub = [("x-hub-signature-256", SIGNED_HUB)];
    let other = send(&site, &hub, "{\"id\": 8}").await.is(201);
    assert_ne!(other["id"], first["id"]);
    assert_eq!(send(&site, &hub, "{\"id\": 8}").await.is(201)["id"], other["id"]);
    assert_eq!(site.bare.live_runs(), 2);

    let as_text = ORDERS.replace("type: int", "type: string").replace("id: 1}", "id: one}");
    site.put_yaml("/v1/workflows/orders", &[], &as_text).await.is(200);
    let third = send(&site, &hub, "{\"id\": 9}").await.is(201);
    let run = site.get(&format!("/v1/runs/{}", third["id"].as_str().unwrap())).await.is(200);
    assert_eq!(run["params"]["id"], "9", "{run}");
}

#[tokio::test]
async fn second_event_with_an_equal_body_is_not_taken_for_a_redelivery() {
    let site = site().await;
    let deliver = async |id| send(&site, &[HUB, ("x-github-delivery", id)], "{\"id\": 1}").await;
    let first = deliver("a").await.is(201);
    assert_eq!(deliver("a").await.is(201)["id"], first["id"]);
    deliver("b").await.refused(409, "conflict");
    let trigger = site.get("/v1/workflows/orders").await.is(200)["triggers"][0].clone();
    assert!(trigger["refusal"].as_str().unwrap().contains("the same body"), "{trigger}");
    assert_eq!(site.bare.live_runs(), 1);
}

#[tokio::test]
async fn unsigned_request_starts_nothing() {
    let site = site().await;
    let now = seconds().to_string();
    let (old, early) = ((seconds() - 400).to_string(), (seconds() + 400).to_string());
    let body = "{\"id\": 7}";
    send(&site, &[], body).await.refused(401, "bad-signature");
    for (at, signature) in [(&old, SIGNED), (&early, SIGNED), (&now, "v1,eA=="), (&now, "")] {
        let headers =
            [("webhook-id", "e"), ("webhook-timestamp", at), ("webhook-signature", signature)];
        send(&site, &headers, body).await.refused(401, "bad-signature");
    }
    send(&site, &[("webhook-id", "e")], body).await.refused(400, "bad-header");
    send(&site, &[("x-hub-signature-256", "sha256=00")], body).await.refused(401, "bad-signature");
    send(&site, &[("x-hub-signature-256", "4b4f4f48")], body).await.refused(400, "bad-header");
    let signed = [("x-hub-signature-256", SIGNED_HUB)];
    send(&site, &signed, "{\"id\": \"seven\"}").await.refused(422, "validation");
    // A captured timestamped message must not be replayable under the scheme without timestamps.
    let recorded = format!("e.{old}.{body}");
    send(&site, &signed, &recorded).await.refused(401, "bad-signature");
    for path in ["/v1/workflows/orders/triggers/after", "/v1/workflows/none/triggers/main"] {
        let response = site.send(Method::POST, path, &signed, body.to_owned()).await;
        response.refused(404, "no-such-trigger");
    }
    assert_eq!(site.bare.live_runs(), 0);
}

#[tokio::test]
async fn skipped_event_starts_a_run_when_redelivered() {
    let site = Site::new();
    let one = format!("concurrency: {{limit: 1, on_conflict: skip}}\n{ORDERS}");
    site.put_yaml("/v1/workflows/orders", &[], &one).await.is(201);
    let hub = [("x-hub-signature-256", SIGNED_HUB)];
    let first = send(&site, &hub, "{\"id\": 1}").await.is(201);
    send(&site, &hub, "{\"id\": 2}").await.refused(409, "run-skipped");
    let trigger = site.get("/v1/workflows/orders").await.is(200)["triggers"][0].clone();
    assert!(trigger["refusal"].as_str().unwrap().contains("concurrency limit"), "{trigger}");
    let cancel = format!("/v1/runs/{}/cancel", first["id"].as_str().unwrap());
    site.post(&cancel, &json!({})).await.is(202);
    let second = send(&site, &hub, "{\"id\": 2}").await.is(201);
    assert_eq!(send(&site, &hub, "{\"id\": 2}").await.is(201)["id"], second["id"]);
    // The cancelled run and the active one.
    assert_eq!(site.bare.live_runs(), 2);
}

/// Otherwise every existing file under the new path, however old, would start a run.
#[tokio::test]
async fn changing_the_path_of_a_file_trigger_ignores_older_files() {
    let site = Site::new();
    let mut seen = Vec::new();
    for (path, poll) in [("/in/*.csv", "30s"), ("/in/*.csv", "10s"), ("/in/*", "10s")] {
        let text =
            format!("triggers: [{{file: '{path}', poll: {poll}}}]\ntasks: [{{id: a, run: x}}]");
        site.put_yaml("/v1/workflows/inbox", &[], &text).await;
        let workflow = site.get("/v1/workflows/inbox").await.is(200);
        seen.push(workflow["triggers"][0]["since"].clone());
        site.bare.pass(DurationMs(1_000));
    }
    assert!(seen[0].is_string() && seen[0] == seen[1] && seen[1] != seen[2], "{seen:?}");
}

/// Otherwise the files that the old condition filtered out would start runs after a restart.
#[tokio::test]
async fn changing_the_condition_of_a_file_trigger_ignores_older_files() {
    let site = Site::new();
    let mut seen = Vec::new();
    for size in [10, 0] {
        let text = format!("triggers: [{{file: /in/*, when: event.size > {size}}}]\nrun: echo");
        site.put_yaml("/v1/workflows/inbox", &[], &text).await;
        seen.push(site.get("/v1/workflows/inbox").await.is(200)["triggers"][0]["since"].clone());
        site.bare.pass(DurationMs(1_000));
    }
    assert!(seen[0].is_string() && seen[0] != seen[1], "{seen:?}");
}

/// A captured request without a timestamp can be replayed at any time.
#[tokio::test]
async fn event_replayed_after_days_is_rejected() {
    let site = site().await;
    let hub = [("x-hub-signature-256", SIGNED_HUB)];
    send(&site, &hub, "{\"id\": 1}").await.is(201);
    site.bare.pass(DurationMs(3 * 24 * 3_600_000));
    send(&site, &hub, "{\"id\": 1}").await.refused(409, "event-repeated");
    send(&site, &hub, "{\"id\": 2}").await.is(201);
}

const GITHUB: &str = "\
name: orders
params: {seen: {type: map, default: {}}}
triggers:
  - {webhook: HOOK, params: {seen: \"${{ event }}\"}}
run: echo
";

const FORM: (&str, &str) = ("content-type", "application/x-www-form-urlencoded");
const HUB: (&str, &str) = ("x-hub-signature-256", SIGNED_HUB);

async fn site_of(workflow: &str) -> Site {
    let site = Site::new();
    site.put_yaml("/v1/workflows/orders", &[], workflow).await.is(201);
    site
}

/// Sends a request that starts a run, and returns the run's parameter `seen`.
async fn seen(site: &Site, headers: &[(&str, &str)], body: &str) -> Value {
    let started = send(site, headers, body).await.is(201);
    let run = site.get(&format!("/v1/runs/{}", started["id"].as_str().unwrap())).await.is(200);
    run["params"]["seen"].clone()
}

#[tokio::test]
async fn github_ping_is_acknowledged_without_a_run() {
    let site = site_of(GITHUB).await;
    let (ping, push) = (("x-github-event", "ping"), ("x-github-event", "push"));
    let body = r#"{"zen":"Hello.","hook_id":1,"hook":{}}"#;
    let form = format!("payload={}", body.replace('"', "%22"));
    for (kind, body) in [(ping, body), (ping, &form), (ping, "{}"), (push, body)] {
        let answer = send(&site, &[HUB, kind], body).await.is(200);
        assert!(answer["ignored"].as_str().unwrap().contains("ping"), "{answer}");
    }
    // A ping with the wrong secret must fail, or the setup would look correct.
    let wrong = ("x-hub-signature-256", "sha256=00");
    send(&site, &[wrong, ping], body).await.refused(401, "bad-signature");
    assert_eq!(site.bare.live_runs(), 0);
}

#[tokio::test]
async fn form_is_decoded() {
    let site = site_of(GITHUB).await;
    let form = "payload=%7B%22title%22%3A%22caf%C3%A9+a%2Bb+%26+c%22%7D";
    assert_eq!(seen(&site, &[HUB, FORM], form).await["body"], json!({"title": "café a+b & c"}));
    // `curl --data` declares JSON and plain text as a form too.
    assert_eq!(seen(&site, &[HUB, FORM], r#"{"a":"b=c+d"}"#).await["body"], json!({"a": "b=c+d"}));
    let now = seconds().to_string();
    for (id, body, expected) in [
        ("e1", "to=a+b&tag=01&tag=2", json!({"to": "a b", "tag": ["01", "2"]})),
        ("e2", "plain text", json!("plain text")),
        ("e3", &["a="; 1_001].join("&"), json!(["a="; 1_001].join("&"))),
    ] {
        let headers =
            [("webhook-id", id), ("webhook-timestamp", &now), ("webhook-signature", SIGNED), FORM];
        assert_eq!(seen(&site, &headers, body).await["body"], expected);
    }
}

#[tokio::test]
async fn event_has_headers_but_no_credentials() {
    let site = site_of(GITHUB).await;
    let headers = [
        HUB,
        ("X-GitHub-Event", "push"),
        ("x-event-key", "repo:push"),
        ("x-hub-signature", "sha1=00"),
        ("proxy-authorization", "Basic eDp5"),
        ("cookie", "a=b"),
        ("x-api-key", "k"),
        ("x-gitlab-token", "t"),
    ];
    let event = seen(&site, &headers, "{}").await;
    let shown = &event["headers"];
    assert_eq!(shown["x-github-event"], "push");
    assert_eq!(shown["x-event-key"], "repo:push");
    for (name, _) in [&headers[..1], &headers[3..]].concat() {
        assert!(shown.get(name).is_none(), "{shown}");
    }
}

const MAIN_ONLY: &str = "\
name: orders
params: {seen: none}
triggers:
  - webhook: HOOK
    when: event.headers['x-github-event'] == 'push' and event.body.ref == 'main'
    params: {seen: \"${{ event.body.after }}\"}
run: echo
";

#[tokio::test]
async fn condition_selects_the_events_that_start_runs() {
    let site = site_of(MAIN_ONLY).await;
    let trigger = async || site.get("/v1/workflows/orders").await.is(200)["triggers"][0].clone();
    let (push, issue) = (("x-github-event", "push"), ("x-github-event", "issues"));
    // Neither has the field that `params` reads.
    for (kind, body) in [(issue, "{}"), (push, r#"{"ref": "topic"}"#)] {
        let answer = send(&site, &[HUB, kind], body).await.is(200);
        assert_eq!(answer["ignored"], "the trigger's `when` condition is false");
    }
    assert_eq!((site.bare.live_runs(), &trigger().await["refusal"]), (0, &Value::Null));
    assert_eq!(seen(&site, &[HUB, push], r#"{"ref": "main", "after": "abc"}"#).await, "abc");

    // A condition that cannot be evaluated is reported, not taken as false.
    send(&site, &[HUB, push], r#"{"other": 1}"#).await.refused(422, "validation");
    let trigger = trigger().await;
    assert!(trigger["refusal"].as_str().unwrap().contains("when: "), "{trigger}");
    assert!(trigger["when"].as_str().unwrap().ends_with("event.body.ref == 'main'"), "{trigger}");
}

#[tokio::test]
async fn body_may_be_as_large_as_the_stated_limit() {
    let site = site_of(MAIN_ONLY).await;
    let body = |bytes: usize| {
        let start = r#"{"ref": "main", "after": "abc", "rest": ""#;
        format!("{start}{}\"}}", "x".repeat(bytes - start.len() - 2))
    };
    let (headers, limit) = ([HUB, ("x-github-event", "push")], quorate_api::BODY_BYTES_MAX);
    assert_eq!(seen(&site, &headers, &body(limit)).await, "abc");
    let answer = send(&site, &headers, &body(limit + 1)).await.is(413);
    assert_eq!(answer["detail"], "the request body exceeds the limit of 4 MiB");
}
