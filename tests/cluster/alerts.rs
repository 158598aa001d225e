//! Alert delivery when nodes fail.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde_json::{Value, json};

use crate::harness::client::SOON;
use crate::harness::wait::until;
use crate::harness::{Cluster, Options, Request};
use crate::site::{RecordedRequest, Site, ok};

/// Kills the leader after it sends an alert but before it records the delivery. Then kills enough
/// nodes that the last one cannot write to the log.
#[test]
fn alerts_are_delivered_after_leader_and_quorum_loss() {
    let is_first = AtomicBool::new(true);
    let site = Site::start(move |_| {
        if is_first.swap(false, Ordering::Relaxed) {
            // Receive the first alert, but never respond.
            thread::park();
        }
        ok("")
    });
    let env = vec![("QUORATE_HTTP_ALLOW".to_owned(), "127.0.0.0/8".to_owned())];
    let options = Options { workers: false, election_timeout: "100ms", env, ..Options::default() };
    let mut cluster = Cluster::start(3, &options);
    let channel = json!({"kind": "webhook", "options": {"url": site.url("/")}, "every": "0s"});
    let put = Request::new("PUT", "/v1/channels/ops").json(&channel);
    assert!(cluster.client.request(&put).is_ok());
    let alertmanager = Site::start(|_| ok(""));
    let options = json!({"url": alertmanager.url(""), "resend": "1s"});
    let channel = json!({"kind": "alertmanager", "options": options, "when": ["no_quorum"]});
    assert!(cluster.client.request(&Request::new("PUT", "/v1/channels/am").json(&channel)).is_ok());
    let text = "name: told\nalerts: [{when: success, to: ops}]\ntasks: [{id: a, noop: true}]\n";
    let run = cluster.client.request(&Request::post("/v1/runs").yaml(text)).json()["id"].clone();

    until(SOON, "the alert arrives", || (site.count("POST", "/") == 1).then_some(()));
    let leader = cluster.await_leader();
    cluster.nodes[leader].kill();
    let next = cluster.await_leader_other_than(leader);
    let channel = until(SOON, "the delivery is recorded", || {
        let channel = cluster.client.get("/v1/channels/ops");
        (channel["sent"] == 1).then_some(channel)
    });
    assert_eq!((&channel["pending"], &channel["failed"]), (&json!(0), &json!(0)));
    let run = cluster.client.get(&format!("/v1/runs/{}", run.as_str().expect("an id")));
    assert_eq!(
        (&run["alerts"][0]["event"], &run["alerts"][0]["pending"]),
        (&json!("success"), &json!(false))
    );
    let alerts_of = |event: &str| {
        let mut requests = site.requests();
        requests.retain(|request| body(request)["alerts"][0]["event"] == event);
        requests
    };
    let requests = alerts_of("success");
    assert_eq!(requests.len(), 2, "{requests:?}");
    assert_eq!(key(&requests[0]), key(&requests[1]));
    assert_eq!(body(&requests[0])["alerts"][0]["run"], body(&requests[1])["alerts"][0]["run"]);

    until(SOON, "the node_lost alert arrives", || alerts_of("node_lost").pop());
    cluster.nodes[leader].restart();
    until(SOON, "the node_back alert arrives", || alerts_of("node_back").pop());
    cluster.nodes[leader].kill();
    cluster.nodes[next].kill();
    let last = until(SOON, "the no_quorum alert arrives", || alerts_of("no_quorum").pop());
    assert!(key(&last).contains("no_quorum"), "{last:?}");
    let is_reminder = |request: &RecordedRequest| {
        key(request).contains("firing") && request.body.contains("quorate_no_quorum")
    };
    until(SOON, "the no_quorum alert is sent again", || {
        alertmanager.requests().into_iter().find(is_reminder)
    });
}

/// A paused schedule makes the workflow that it triggers overdue. The leader is killed in between.
#[test]
fn overdue_period_alerts_once_across_a_leader_kill_and_ends_with_a_recovery() {
    let site = Site::start(|_| ok(""));
    let env = vec![("QUORATE_HTTP_ALLOW".to_owned(), "127.0.0.0/8".to_owned())];
    let mut cluster = Cluster::start(3, &Options { workers: false, env, ..Options::default() });
    let when = ["failure", "recovery"];
    let channel =
        json!({"kind": "webhook", "options": {"url": site.url("/")}, "every": "0s", "when": when});
    assert!(
        cluster.client.request(&Request::new("PUT", "/v1/channels/ops").json(&channel)).is_ok()
    );
    let store = |cluster: &Cluster, name: &str, head: &str| {
        let text = format!("{head}\ntasks: [{{id: a, noop: true}}]");
        let put = Request::new("PUT", format!("/v1/workflows/{name}")).yaml(&text);
        assert!(cluster.client.request(&put).is_ok());
    };
    store(&cluster, "sales", "schedule: {every: 2s, paused: true}\ncatchup: all");
    store(&cluster, "report", "triggers: {workflow: sales}\nfresh_within: 4s");
    let texts = |event: &str| {
        let mut requests = site.requests();
        requests.dedup_by(|one, other| key(one) == key(other));
        let alerts = requests.iter().flat_map(|it| body(it)["alerts"].as_array().unwrap().clone());
        Vec::from_iter(alerts.filter(|it| it["event"] == event).map(|it| it["text"].to_string()))
    };
    let alert = until(SOON, "the alert arrives", || texts("overdue").pop());
    assert!(
        alert.contains("report is overdue") && alert.contains("schedule resume sales"),
        "{alert}"
    );

    let leader = cluster.await_leader();
    cluster.nodes[leader].kill();
    cluster.await_leader_other_than(leader);
    let count = || cluster.client.get("/v1/workflows/report")["overdue"]["count"].as_u64();
    let before = count();
    until(SOON, "the new leader finds another date", || (count() > before).then_some(()));
    assert_eq!(cluster.client.get("/v1/workflows?overdue=true")["items"][0]["name"], "report");
    store(&cluster, "sales", "schedule: {every: 2s}\ncatchup: all");
    let recovery = until(SOON, "the recovery arrives", || texts("recovery").pop());
    assert!(recovery.contains("report is no longer overdue"), "{recovery}");
    assert_eq!(texts("overdue").len(), 1);
}

fn key(request: &RecordedRequest) -> &str {
    request.headers["idempotency-key"].as_str()
}

fn body(request: &RecordedRequest) -> Value {
    serde_json::from_str(&request.body).expect("the alert payload is JSON")
}
