//! Notification channels: creation, test notifications and workflow alerts.

use axum::body::Body;
use axum::http::Method;
use quorate_api::backend::Backend as _;
use quorate_model::command::{DropMessage, RecordDelivery};
use quorate_model::{Command, DurationMs, KeyId, MessageId};
use serde_json::json;

use crate::settings::put;
use crate::site::Site;

const ALERTS: &str =
    "{name: told, alerts: [{when: success, to: ops}], tasks: [{id: a, noop: true}]}";

#[tokio::test]
async fn channel_options_are_validated_by_kind() {
    let site = Site::new();
    let path = "/v1/channels/ops";
    for (body, word) in [
        (json!({}), "kind"),
        (json!({"kind": "slak"}), "slack"),
        (json!({"kind": "slack"}), "url="),
        (json!({"kind": "log", "options": {"url": "x"}}), "no option \"url\""),
        (json!({"kind": "alertmanager", "options": {"url": "http://x", "resend": "1h"}}), "15m"),
        (json!({"kind": "log", "when": ["failed"]}), "failed"),
        (json!({"kind": "log", "every": "5"}), "unit"),
        (json!({"kind": "log", "every": "25h"}), "24h"),
        (json!({"kind": "slack", "options": {"url": "${{ secrets.URL }}"}}), "secret set URL"),
    ] {
        let problem = put(&site, path, &[], body).await.refused(422, "validation");
        assert!(problem["detail"].as_str().unwrap().contains(word), "{problem}");
    }
    site.bare.has_secret_key(KeyId(1));
    put(&site, "/v1/secrets/URL", &[], json!({"value": "https://x"})).await.is(201);
    let slack = json!({"kind": "slack", "options": {"url": "${{ secrets.URL }}"}, "every": "24h"});
    put(&site, path, &[], slack).await.is(201);
    let found = site.get(path).await.is(200);
    assert_eq!((&found["kind"], &found["every"]), (&json!("slack"), &json!("24h")));
    assert_eq!(found["options"]["url"], "${{ secrets.URL }}");
    let when = found["when"].as_array().unwrap();
    assert!(when.contains(&json!("no_quorum")) && !when.contains(&json!("success")), "{found}");
    assert_eq!(site.get("/v1/channels?limit=1").await.is(200)["items"][0], found);
}

#[tokio::test]
async fn receiving_node_sends_the_test_notification() {
    let site = Site::new();
    for name in ["ops", "dead"] {
        put(&site, &format!("/v1/channels/{name}"), &[], json!({"kind": "log"})).await.is(201);
    }
    let test = async |name: &str| {
        site.send(Method::POST, &format!("/v1/channels/{name}/test"), &[], Body::empty()).await
    };
    assert_eq!(test("ops").await.is(200), json!({"channel": "ops"}));
    let problem = test("dead").await.refused(502, "channel-failed");
    assert_eq!(problem["detail"], "dead: nobody answers");
    test("nobody").await.refused(404, "no-such-setting");
}

#[tokio::test]
async fn channel_test_runs_once_per_idempotency_key() {
    let site = Site::new();
    for name in ["ops", "dead"] {
        put(&site, &format!("/v1/channels/{name}"), &[], json!({"kind": "log"})).await.is(201);
    }
    for replayed in [None, Some("true")] {
        let test = async |name: &str| {
            let (path, key) = (format!("/v1/channels/{name}/test"), [("idempotency-key", name)]);
            site.send(Method::POST, &path, &key, Body::empty()).await
        };
        let (taken, refused) = (test("ops").await, test("dead").await);
        taken.is(200);
        assert_eq!(refused.refused(502, "channel-failed")["detail"], "dead: nobody answers");
        for response in [taken, refused] {
            assert_eq!(response.header("idempotency-replayed"), replayed);
        }
    }
    let audit = site.get("/v1/audit?verb=test").await.is(200);
    assert_eq!(audit["items"].as_array().unwrap().len(), 2, "{audit}");
}

#[tokio::test]
async fn run_shows_its_alerts_and_their_delivery() {
    let site = Site::new();
    let yaml = [("content-type", "application/yaml")];
    let submit = async || site.send(Method::POST, "/v1/runs", &yaml, ALERTS).await;
    let problem = submit().await.refused(422, "validation");
    assert!(problem["detail"].as_str().unwrap().contains("quorate channel set ops"), "{problem}");
    site.put_yaml("/v1/workflows/told", &[], ALERTS).await.refused(422, "validation");
    put(&site, "/v1/channels/ops", &[], json!({"kind": "log", "every": "0s"})).await.is(201);
    let run = submit().await.is(201)["id"].as_str().unwrap().to_owned();
    let alert = async || site.get(&format!("/v1/runs/{run}")).await.is(200)["alerts"][0].clone();
    let first = alert().await;
    assert_eq!((&first["event"], &first["channel"]), (&json!("success"), &json!("ops")));
    assert_eq!(first["pending"], true);
    assert_eq!(site.get("/v1/channels/ops").await.is(200)["pending"], 1);
    assert!(site.get(&format!("/runs/{run}")).await.text.contains("</a> (pending)"));

    site.bare.pass(DurationMs(1_000));
    let message = outgoing(&site);
    let record = |failure: Option<&str>| {
        let (channel, failure) = ("ops".parse().unwrap(), failure.map(str::to_owned));
        Command::RecordDelivery(RecordDelivery { channel, message, failure })
    };
    site.bare.commit(record(Some("no answer")));
    assert!(site.get("/channels").await.text.contains("no answer"));
    site.bare.commit(record(None));
    assert_eq!(alert().await["pending"], false);
    site.put_yaml("/v1/workflows/told", &[], ALERTS).await.is(200);
    let remove = site.send(Method::DELETE, "/v1/channels/ops", &[], Body::empty()).await;
    remove.refused(409, "setting-in-use");
}

#[tokio::test]
async fn dropped_message_shows_on_its_channel_and_its_run() {
    let site = Site::new();
    put(&site, "/v1/channels/ops", &[], json!({"kind": "log", "every": "0s"})).await.is(201);
    let yaml = [("content-type", "application/yaml")];
    let run = site.send(Method::POST, "/v1/runs", &yaml, ALERTS).await.is(201)["id"].take();
    let run = run.as_str().unwrap();
    site.bare.pass(DurationMs(1_000));
    let (channel, message) = ("ops".parse().unwrap(), outgoing(&site));
    site.bare.commit(Command::DropMessage(DropMessage {
        channel,
        message,
        reason: "too long".into(),
    }));

    let found = site.get("/v1/channels/ops").await.is(200);
    assert_eq!([&found["pending"], &found["sent"], &found["dropped"]], [0, 0, 1]);
    assert_eq!(found["drop_reason"], "too long");
    assert!(site.get("/channels").await.text.contains("1 dropped"));
    assert_eq!(site.get(&format!("/v1/runs/{run}")).await.is(200)["alerts"][0]["dropped"], true);
    assert!(site.get(&format!("/runs/{run}")).await.text.contains("</a> (dropped)"));
}

/// Returns the first message that waits for delivery.
fn outgoing(site: &Site) -> MessageId {
    let mut first = None;
    site.bare.with_state(&mut |state| first = state.outgoing().next().map(|(_, it)| it.id));
    first.unwrap()
}
