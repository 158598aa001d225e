//! Invalid input gets a clear error, loses no data and crashes no node.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::thread;
use std::time::Duration;

use serde_json::json;

use crate::harness::client::Workflow;
use crate::harness::{Cluster, Options, Request, Response, SOON, until};
use crate::judge::SubmitOutcome;
use crate::tasks::SHORT;
use crate::verdict::assert_history_valid;

/// How long a connection may stay open after invalid input. Below the server's 30 s header timeout,
/// which would close it anyway.
const HANG_UP: Duration = Duration::from_secs(25);

/// Sends a request and asserts that it is rejected with an error code and a detail message.
#[track_caller]
fn refused(cluster: &Cluster, request: &Request, status: u16, code: &str) -> Response {
    let response = cluster.nodes[0].send(request).expect("the node answers");
    assert_eq!((response.status, response.code().as_str()), (status, code), "{}", response.text());
    assert_eq!(response.header("content-type"), Some("application/problem+json"));
    let detail = response.json()["detail"].as_str().unwrap_or_default().to_owned();
    assert!(!detail.is_empty(), "{}", response.text());
    response
}

/// Asserts that an earlier run and a new run both succeed.
#[track_caller]
fn assert_unharmed(cluster: &Cluster, before: &str) {
    assert_eq!(cluster.client.await_end(before), "succeeded");
    let after = cluster.client.submit(SHORT);
    assert_eq!(cluster.client.await_end(&after), "succeeded");
    assert_history_valid(cluster, vec![]);
}

fn yaml(text: &str) -> Request {
    Request::post("/v1/runs").yaml(text)
}

#[test]
fn invalid_workflow_is_rejected_with_position_and_fix() {
    let cluster = Cluster::start(1, &Options::default());
    let before = cluster.client.submit(SHORT);

    let broken = refused(&cluster, &yaml("tasks:\n  - id: a\n   run: x\n"), 400, "syntax");
    assert!(broken.json()["errors"][0]["line"].is_u64(), "{}", broken.text());
    let unknown = "name: a\ntasks:\n  - id: a\n    run: x\n    need: b\n";
    let unknown = refused(&cluster, &yaml(unknown), 422, "validation");
    assert_eq!(unknown.json()["errors"][0]["line"], 5, "{}", unknown.text());
    assert!(unknown.text().contains("needs"), "the nearest key is named: {}", unknown.text());
    let cycle =
        "name: a\ntasks:\n  - {id: a, run: x, needs: [b]}\n  - {id: b, run: x, needs: [a]}\n";
    let cycle = refused(&cluster, &yaml(cycle), 422, "validation");
    assert!(cycle.text().contains("a -> b -> a"), "{}", cycle.text());
    let misspelled =
        "name: a\ntasks:\n  - {id: first, run: x}\n  - {id: b, run: x, needs: [frist]}\n";
    let misspelled = refused(&cluster, &yaml(misspelled), 422, "validation");
    assert!(misspelled.text().contains("first"), "{}", misspelled.text());
    let twice = "name: a\ntasks:\n  - {id: a, run: x}\n  - {id: a, run: x}\n";
    refused(&cluster, &yaml(twice), 422, "validation");
    let deep = format!("name: a\ntasks: {}{}", "[".repeat(5_000), "]".repeat(5_000));
    refused(&cluster, &yaml(&deep), 400, "syntax");
    let laughs = "a: &a [x,x,x,x,x,x,x,x,x]\nb: &b [*a,*a,*a,*a,*a,*a,*a,*a]\n\
        c: &c [*b,*b,*b,*b,*b,*b,*b,*b]\nd: &d [*c,*c,*c,*c,*c,*c,*c,*c]\n\
        e: &e [*d,*d,*d,*d,*d,*d,*d,*d]\ntasks: [*e,*e,*e,*e,*e,*e,*e,*e]\n";
    refused(&cluster, &yaml(laughs), 422, "validation");
    for text in ["", "null", "7", "[]", "tasks: []", "name: 'no name at all!'\nrun: x"] {
        refused(&cluster, &yaml(text), 422, "validation");
    }
    assert_unharmed(&cluster, &before);
}

#[test]
fn dag_at_the_task_limit_is_accepted_and_larger_is_rejected() {
    let cluster = Cluster::start(1, &Options { workers: false, ..Options::default() });
    let tasks = |count: usize| {
        let lines = (0..count).map(|task| format!("  - {{id: t{task}, run: 'true'}}\n"));
        format!("name: large\ntasks:\n{}", lines.collect::<String>())
    };
    let timeout = Duration::from_secs(30);
    let over = refused(&cluster, &yaml(&tasks(10_001)).timeout(timeout), 422, "validation");
    assert!(over.text().contains("10000") || over.text().contains("10,000"), "{}", over.text());
    let taken =
        cluster.nodes[0].send(&yaml(&tasks(10_000)).timeout(timeout)).expect("the node answers");
    assert_eq!(taken.status, 201, "{}", taken.text());
    let run = taken.json()["id"].as_str().expect("a run has an id").to_owned();
    let cancelled =
        cluster.client.request(&Request::post(format!("/v1/runs/{run}/cancel")).json(&json!({})));
    assert!(cancelled.is_ok(), "{}", cancelled.text());
    assert_eq!(cluster.client.await_end(&run), "cancelled");
}

#[test]
fn oversized_body_is_rejected() {
    let cluster = Cluster::start(1, &Options::default());
    let before = cluster.client.submit(SHORT);
    let large = format!("name: a\ndescription: '{}'\nrun: x\n", "x".repeat(5 * 1024 * 1024));
    let response = refused(&cluster, &yaml(&large), 413, "body-too-large");
    assert!(response.text().contains("4 MiB"), "the limit is named: {}", response.text());
    assert_unharmed(&cluster, &before);
}

#[test]
fn unknown_parameters_routes_and_fields_are_rejected() {
    let cluster = Cluster::start(1, &Options::default());
    let before = cluster.client.submit(SHORT);
    for path in ["/v1/runs?stat=failed", "/v1/cluster?foo=1", "/v1/workflows?limt=3"] {
        refused(&cluster, &Request::get(path), 400, "unknown-parameter");
    }
    refused(&cluster, &Request::get("/v1/runs?limit=0"), 400, "bad-query");
    refused(&cluster, &Request::get("/v1/runs?limit=x"), 400, "bad-query");
    refused(&cluster, &Request::get("/v1/runs?page_token=zzz"), 400, "bad-page-token");
    refused(&cluster, &Request::get("/v1/nothing"), 404, "no-such-route");
    refused(
        &cluster,
        &Request::get("/v1/runs/0192e4a0-0000-7000-8000-000000000000"),
        404,
        "no-such-run",
    );
    refused(&cluster, &Request::get("/v1/runs/not-an-id"), 400, "bad-path");
    refused(&cluster, &Request::new("PATCH", "/v1/runs"), 405, "method-not-allowed");
    let path = format!("/v1/runs/{before}/cancel");
    let body = json!({"reson": "a typing error must not cancel"});
    refused(&cluster, &Request::post(path).json(&body), 400, "unknown-field");
    let odd = Request::post("/v1/runs").header("content-type", "image/png").body("x");
    refused(&cluster, &odd, 415, "unsupported-media-type");
    assert_unharmed(&cluster, &before);
}

#[test]
fn idempotency_key_reused_for_another_request_is_rejected() {
    let cluster = Cluster::start(1, &Options::default());
    let before = cluster.client.submit(SHORT);
    let (one, other) = (cluster.client.workflow(SHORT), cluster.client.workflow(SHORT));
    let key = "the same key";
    let request = |workflow: &Workflow| {
        Request::post("/v1/runs").header("idempotency-key", key).yaml(workflow.text())
    };
    let taken = cluster.nodes[0].send(&request(&one)).expect("the node answers");
    assert_eq!(taken.status, 201, "{}", taken.text());
    let run = taken.json()["id"].as_str().expect("a run has an id").to_owned();
    cluster.client.record_submit(one.name.clone(), SubmitOutcome::Acknowledged(run.clone()));
    let again = cluster.nodes[0].send(&request(&one)).expect("the node answers");
    assert_eq!((again.status, again.json()["id"].as_str()), (201, Some(run.as_str())));
    assert_eq!(again.header("idempotency-replayed"), Some("true"));
    refused(&cluster, &request(&other), 422, "idempotency-key-reused");
    cluster.client.record_submit(other.name, SubmitOutcome::Refused);
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    assert_unharmed(&cluster, &before);
}

#[test]
fn garbage_on_the_port_closes_only_that_connection() {
    let cluster = Cluster::start(3, &Options::default());
    let before = cluster.client.submit(SHORT);
    let magic = b"QUORATE1";
    let mut noise = vec![0_u8; 100_000];
    noise
        .iter_mut()
        .enumerate()
        .for_each(|(at, byte)| *byte = u8::try_from(at * at % 251).unwrap_or(0));
    let huge = [magic.as_slice(), &u32::MAX.to_le_bytes(), &[0; 4], &noise].concat();
    let wrong_sum = [magic.as_slice(), &4_u32.to_le_bytes(), &[1; 4], &[2; 4]].concat();
    let nonsense = {
        let payload = [0xff_u8; 64];
        let sum = crc32c::crc32c(&payload).to_le_bytes();
        [magic.as_slice(), &64_u32.to_le_bytes(), &sum, &payload].concat()
    };
    let half = [magic.as_slice(), &100_u32.to_le_bytes(), &[0; 4]].concat();
    let http = b"GET /v1/cluster HTTP/9.9\r\n\r\n".to_vec();
    let part = magic[..5].to_vec();
    let all = [&noise, &huge, &wrong_sum, &nonsense, &half, &http, &part];
    // Send in parallel, because a node waits several seconds for the rest of a partial message.
    thread::scope(|scope| {
        for node in &cluster.nodes {
            all.iter().for_each(|bytes| drop(scope.spawn(|| hangs_up(node.address(), bytes))));
        }
    });
    for node in 0..3 {
        assert!(cluster.view(node).is_some(), "node{node} does not respond");
    }
    assert_unharmed(&cluster, &before);
}

/// Sends bytes and closes the write side. The node must close the connection in time.
#[track_caller]
fn hangs_up(address: std::net::SocketAddr, bytes: &[u8]) {
    let mut stream = TcpStream::connect(address).expect("the node accepts");
    stream.set_read_timeout(Some(HANG_UP)).expect("a socket has timeouts");
    // The node may close the connection before it has read everything.
    drop(stream.write_all(bytes));
    drop(stream.shutdown(Shutdown::Write));
    let mut response = Vec::new();
    match stream.read_to_end(&mut response) {
        Ok(_) => {}
        Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset, "{error}"),
    }
}

/// A node of another cluster takes over the address of one of ours.
#[test]
fn node_of_another_cluster_is_ignored_and_unharmed() {
    let mut ours = Cluster::start(3, &Options::default());
    let theirs = Cluster::start(1, &Options::default());
    let (mine, their) = (ours.client.submit(SHORT), theirs.client.submit(SHORT));
    assert_eq!(theirs.client.await_end(&their), "succeeded");
    let cluster_id = |cluster: &Cluster, node| cluster.view(node).map(|view| view["id"].clone());
    assert_ne!(cluster_id(&ours, 0), cluster_id(&theirs, 0));

    let place = ours.nodes[2].address();
    ours.nodes[2].kill();
    let mut theirs = theirs;
    theirs.nodes[0].kill();
    theirs.nodes[0].setup.listen = place;
    theirs.nodes[0].restart();
    theirs.client.add_address(place);
    // Our cluster continues with two of three nodes, and the foreign node accepts nothing from it.
    let more = ours.client.workflow(SHORT);
    let response = ours.nodes[0].send(&more.request()).expect("the node answers");
    assert!(response.is_ok(), "{}", response.text());
    let view = until(SOON, "the foreign node leads its own cluster", || {
        theirs.view(0).filter(|view| view["leader"] == view["node"])
    });
    assert_eq!(view["members"].as_array().map(Vec::len), Some(1), "{view:#}");
    let kept =
        theirs.nodes[0].send(&Request::get(format!("/v1/runs/{their}"))).expect("the node answers");
    assert!(kept.is_ok(), "{}", kept.text());
    drop(theirs);
    ours.nodes[2].restart();
    ours.await_voters(3);
    assert_eq!(ours.client.await_end(&mine), "succeeded");
}
