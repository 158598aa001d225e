//! Checks the response of every API route on a real node.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use quorate::internal::protocol::{FromWorker, ToWorker, from_connection};
use quorate_api::STREAMS_MAX;
use quorate_model::command::{JobChange, UpdateJob};
use quorate_model::format::Since;
use quorate_model::workflow::Resources;
use quorate_model::{Containment, WorkerKinds};
use quorate_raft::ClusterId;
use quorate_raft::codec::{self, Service};
use quorate_test_exchange::{Answer, Ask, Play, Step};
use quorate_test_support::environment::isolate;
use quorate_test_support::issuer::Issuer;
use quorate_test_support::ports;
use serde_json::Value;
use tempfile::TempDir;

use crate::harness::{Cluster, Options, Request, SOON, skip, until};
use crate::tasks::SHORT;

/// HMAC-SHA256 of the only signed body, `{"id": 7}`, keyed with the secret `HOOK`.
const SIGNATURE: &str = "sha256=4e0c1698f03003b2d6a7f5fda3271ba990f4c9a431d9a8e5b904992e21ee1578";

/// Routes that do not replay a response for an idempotency key: the request is rejected before the
/// log, changes nothing, or returns a secret that is not stored.
const NOT_KEPT: [&str; 8] = [
    "/v1/secrets/PG_URL/test",
    "/v1/tokens/job/exchange",
    "/v1/bulk/workflows/get",
    "/v1/worker-credentials",
    "/v1/workflows/one/triggers/main",
    "/v1/workflows/validate",
    "/v1/sessions",
    "/v1/tokens",
];

/// Puts a real issuer and its ID token in place of those in a request.
fn with_issuer(node: SocketAddr, body: &str) -> String {
    static ISSUER: LazyLock<Issuer> = LazyLock::new(Issuer::start);
    if body.contains("id_token") {
        let status = Request::new("GET", "/v1/cluster").timeout(SOON).send(node).expect("it is up");
        let status: Value = serde_json::from_slice(&status.body).expect("the status is JSON");
        let audience = format!("quorate:{}", status["id"].as_str().expect("it has an id"));
        let token = ISSUER.token(&serde_json::json!({"sub": "etl", "aud": audience}));
        return serde_json::json!({"id_token": token}).to_string();
    }
    body.replace(r#""issuer": "http://127.0.0.1:1""#, &format!(r#""issuer": "{}""#, ISSUER.url))
}

fn send(node: SocketAddr, ask: &Ask, key: Option<&str>) -> Answer {
    if ask.target == "/v1/events" {
        return first_event(node);
    }
    let method = ["GET", "POST", "PUT", "PATCH", "DELETE"].into_iter();
    let method =
        method.into_iter().find(|known| *known == ask.method).expect("a known HTTP method");
    let request = Request::new(method, ask.target.clone());
    let request = request.header("content-type", "application/json").timeout(SOON);
    let request = match key {
        Some(key) => request.header("idempotency-key", key),
        None => request,
    };
    let request =
        if ask.is_signed { request.header("x-hub-signature-256", SIGNATURE) } else { request };
    // A real node connects to the member that the requests add.
    let (body, closed) = (ask.body.as_deref().unwrap_or_default(), ports::closed());
    let body = with_issuer(node, body);
    let sent = request.body(body.replace(r#""127.0.0.1:1""#, &format!(r#""{closed}""#))).send(node);
    let response = sent.unwrap_or_else(|error| panic!("{} {}: {error:?}", ask.method, ask.target));
    Answer { status: response.status, headers: response.headers, body: response.body }
}

/// Reads only the first event, because the stream never ends.
fn first_event(node: SocketAddr) -> Answer {
    let mut stream = TcpStream::connect(node).expect("the node listens");
    stream.set_read_timeout(Some(SOON)).expect("the timeout is not zero");
    write!(stream, "GET /v1/events HTTP/1.1\r\nhost: {node}\r\n\r\n").expect("the request is sent");
    let mut read = String::new();
    while !read.split_once("event: ").is_some_and(|(_, event)| event.contains("\n\n")) {
        let mut page = [0; 4096];
        let length = stream.read(&mut page).expect("the stream is readable");
        read.push_str(&String::from_utf8_lossy(&page[..length]));
    }
    // Drop the chunk size lines.
    let body = read.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    let lines = body.lines().filter(|line| line.contains(": ") || line.is_empty());
    let body = lines.map(|line| format!("{line}\n")).collect::<String>();
    let media = ("content-type".to_owned(), "text/event-stream".to_owned());
    Answer { status: 200, headers: vec![media], body: body.into_bytes() }
}

fn act(cluster: &mut Cluster, words: &[String]) {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match words[..] {
        ["until", target, pointer, value] => until(SOON, &words.join(" "), || {
            let found = cluster.client.get(target);
            found.pointer(pointer).is_some_and(|found| found == value).then_some(())
        }),
        // A new cluster has the latest version.
        ["finish", "the", "upgrade"] => {}
        ["lose", "a", "worker"] => {
            cluster.start_worker("lost", &[]);
            cluster.workers[0].power_off();
            until(SOON, "the worker's lease expires", || {
                let workers = cluster.client.list("/v1/workers");
                workers.iter().any(|worker| worker["state"] == "gone").then_some(())
            });
        }
        ["submit", "a", "job"] => {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let node = cluster.nodes[0].address().to_string();
            let submitted = async { tokio::time::timeout(SOON, submit_job(&node)).await };
            runtime.expect("a runtime starts").block_on(submitted).expect("the job is submitted");
        }
        ["gain", "a", "voter"] => {
            cluster.add_node(&Options::with_short_lease(), &[]);
            cluster.await_voters(2);
        }
        _ => panic!("unknown action {words:?}"),
    }
}

/// Acts as a worker that gets a job and begins to submit it, so that no engine is needed.
async fn submit_job(node: &str) {
    let connection = codec::connect(node, ClusterId::NONE, Service::Worker, SOON).await;
    let mut link = from_connection::<ToWorker, FromWorker, _>(connection.expect("the node is up"));
    let name = |text: &str| text.parse().expect("the name is valid");
    let register = FromWorker::Register {
        key: "far".to_owned(),
        last: None,
        name: name("far"),
        labels: [(name("side"), "far".to_owned())].into(),
        slots: 1,
        resources: Resources::default(),
        containment: Containment::Pidns,
        kinds: Since(WorkerKinds { kinds: [name("docker")].into(), remote_slots: 0 }),
    };
    link.outgoing.send(register).await.expect("the session is open");
    loop {
        let message = link.incoming.recv().await.expect("the session is open");
        if let ToWorker::Start(start) = &message {
            let change = JobChange::Submitting { is_pinned: false };
            let update = UpdateJob { dispatch: start.dispatch, change };
            let request = FromWorker::UpdateJob { sequence: 1, update };
            link.outgoing.send(request).await.expect("the session is open");
        } else if matches!(message, ToWorker::JobUpdated { .. }) {
            return;
        }
    }
}

/// Starts a node that encrypts secrets with a key in `home`.
fn node_with_keys(home: &TempDir) -> Cluster {
    let keys = home.path().join("secret.keys");
    let mut make = Command::new(quorate_test_support::environment::binary());
    isolate(&mut make, home.path());
    let made = make.args(["secret", "new-key"]).arg(&keys).output().expect("quorate runs");
    assert!(made.status.success());
    let keys = keys.to_string_lossy().into_owned();
    let allowed = ("QUORATE_HTTP_ALLOW".to_owned(), "127.0.0.1/32".to_owned());
    let env = vec![("QUORATE_SECRET_KEYS".to_owned(), keys), allowed];
    let cluster = Cluster::start(1, &Options { env, ..Options::with_short_lease() });
    // The golden file shows the worker.
    let has_worker = || cluster.view(0).filter(|view| view["workers_live"] == 1);
    crate::harness::until(crate::harness::SOON, "the worker registers", has_worker);
    cluster
}

#[test]
fn every_route_matches_the_golden_file() {
    let home = tempfile::tempdir().expect("a folder can be made");
    let mut cluster = node_with_keys(&home);
    let (node, mut play) = (cluster.nodes[0].address(), Play::default());
    for line in Play::lines() {
        match play.step(line) {
            Step::Act(words) => act(&mut cluster, &words),
            Step::Ask(ask) => play.note(&ask, &send(node, &ask, None)),
        }
    }
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cluster/exchanges.golden");
    play.compare(&golden);
}

/// The status and body of a response, without the request id.
fn status_and_body(response: &Answer) -> (u16, Value) {
    let mut body = serde_json::from_slice(&response.body).unwrap_or_default();
    if let Value::Object(fields) = &mut body {
        fields.remove("request_id");
    }
    (response.status, body)
}

#[test]
fn every_post_repeated_with_one_key_is_replayed() {
    let home = tempfile::tempdir().expect("a folder can be made");
    let mut cluster = node_with_keys(&home);
    let (node, mut play, mut failures) = (cluster.nodes[0].address(), Play::default(), Vec::new());
    for (number, line) in Play::lines().enumerate() {
        let ask = match play.step(line) {
            Step::Act(words) => {
                act(&mut cluster, &words);
                continue;
            }
            Step::Ask(ask) => ask,
        };
        let is_kept = ask.method == "POST" && !NOT_KEPT.contains(&ask.target.as_str());
        let key = is_kept.then(|| format!("request {number}"));
        let first = send(node, &ask, key.as_deref());
        if is_kept {
            let again = send(node, &ask, key.as_deref());
            let is_replayed = |response: &Answer| {
                response.headers.iter().any(|(name, _)| name == "idempotency-replayed")
            };
            // A deploy is known by its record, which lacks the warnings of the first response.
            if ask.target.starts_with("/v1/deploys") {
                let deploys = [&first, &again].map(|it| status_and_body(it).1["deploys"].take());
                assert!(deploys[0][0]["id"].is_u64() && deploys[0] == deploys[1], "{deploys:?}");
            } else if status_and_body(&first) != status_and_body(&again)
                || is_replayed(&first)
                || !is_replayed(&again)
            {
                failures.push(format!(
                    "{line}: {:?}, then {:?}",
                    status_and_body(&first),
                    status_and_body(&again)
                ));
            }
        }
        play.note(&ask, &first);
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Streams beyond the limit are rejected with `Retry-After`, and other requests still work.
#[test]
fn streams_beyond_the_limit_are_rejected_with_retry_after() {
    // Each stream needs a descriptor here and in the node, which inherits this process's limit.
    let raise = "prlimit --pid $PPID --nofile=$(ulimit -Hn):";
    let raised = Command::new("sh").args(["-c", raise]).status();
    if !raised.is_ok_and(|status| status.success()) {
        return skip("cannot raise the open file limit to the stream limit");
    }
    let cluster = Cluster::start(1, &Options::default());
    let node = cluster.nodes[0].address();
    let open = || {
        let mut stream = TcpStream::connect(node).expect("the node listens");
        stream.set_read_timeout(Some(SOON)).expect("the timeout is not zero");
        write!(stream, "GET /v1/events HTTP/1.1\r\nhost: {node}\r\n\r\n")
            .expect("the request is sent");
        let mut status = [0; "HTTP/1.1 200".len()];
        stream.read_exact(&mut status).expect("the node answers");
        (status.ends_with(b"200"), stream)
    };
    let mut streams: Vec<_> = (0..STREAMS_MAX).map(|_| open()).collect();
    assert!(streams.iter().all(|(is_open, _)| *is_open));
    let refused = Request::get("/v1/events").send(node).expect("the node answers");
    assert_eq!((refused.status, refused.code().as_str()), (429, "too-many-streams"));
    assert_eq!(refused.header("retry-after"), Some("1"));
    let run = cluster.client.submit(SHORT);
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    streams.pop();
    until(SOON, "a new stream is accepted", || open().0.then_some(()));
}
