//! Idempotency of operations outside the log: of concurrent requests with one key, only one runs.

use std::thread;

use quorate_test_support::ports;
use serde_json::{Value, json};

use crate::harness::{Cluster, Options, Request, Response, SOON, until};
use crate::site::{Site, ok};

/// Sends a request to all nodes at once, retrying while it is in progress elsewhere. Asserts that
/// one response is the original and the others are identical replays.
#[track_caller]
fn send_to_all(cluster: &Cluster, request: &Request) -> Response {
    let request = request.clone().header("idempotency-key", "one").timeout(SOON);
    let responses: Vec<Response> = thread::scope(|scope| {
        let nodes = cluster.nodes.iter().map(|node| node.address());
        let handles: Vec<_> = nodes
            .map(|node| {
                let request = &request;
                scope.spawn(move || {
                    until(SOON, "the original request has finished", || {
                        let response = request.send(node).ok();
                        response.filter(|response| response.header("retry-after").is_none())
                    })
                })
            })
            .collect();
        handles
            .into_iter()
            .map(|handle| handle.join().expect("the request thread does not panic"))
            .collect()
    });
    let summary = |response: &Response| (response.status, response.text());
    assert!(
        responses.iter().all(|response| summary(response) == summary(&responses[0])),
        "{responses:?}"
    );
    let is_first = |response: &&Response| response.header("idempotency-replayed").is_none();
    assert_eq!(responses.iter().filter(is_first).count(), 1, "{responses:?}");
    responses[0].clone()
}

#[test]
fn one_key_sent_to_all_nodes_adds_one_member() {
    let cluster = Cluster::start(3, &Options { workers: false, ..Options::default() });
    let address = ports::closed().to_string();
    let join = Request::post("/v1/cluster/members");
    let joined = send_to_all(&cluster, &join.json(&json!({"address": address, "voter": false})));
    assert_eq!(joined.status, 201, "{}", joined.text());
    let members = cluster.client.get("/v1/cluster/members");
    let members = members["items"].as_array().expect("a list");
    let there = members.iter().filter(|member| member["address"] == address);
    let there: Vec<&Value> = there.map(|member| &member["id"]).collect();
    assert_eq!(there, [&joined.json()["node"]]);
}

#[test]
fn one_key_sent_to_all_nodes_tests_a_channel_once() {
    let site = Site::start(|_| ok(""));
    let env = vec![("QUORATE_HTTP_ALLOW".to_owned(), "127.0.0.0/8".to_owned())];
    let cluster = Cluster::start(3, &Options { workers: false, env, ..Options::default() });
    let channel = json!({"kind": "webhook", "options": {"url": site.url("/")}});
    let put = Request::new("PUT", "/v1/channels/ops").json(&channel);
    assert!(cluster.client.request(&put).is_ok());
    let response = send_to_all(&cluster, &Request::post("/v1/channels/ops/test"));
    assert_eq!((response.status, site.count("POST", "/")), (200, 1), "{}", response.text());
}
