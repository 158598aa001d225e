//! Slow clients that use up all of a node's connections.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use crate::harness::{Cluster, Options, Request, SOON, skip};

/// A node's connection limit. Must match the server's.
const CONNECTIONS_MAX: usize = 8_192;

/// The server's timeout for request headers.
const HEAD_TIME_MAX: Duration = Duration::from_secs(30);

/// Connections to open before waiting for the node to accept them. Its listen backlog is 128. When
/// that overflows, the kernel drops the handshake and the client retries a second later, so the
/// first connections could time out before the last ones are open.
const BATCH: usize = 64;

/// File descriptors for these connections and for the other tests in this process.
const FILES: usize = 2 * CONNECTIONS_MAX;

/// Raises the open file limit of this process and its children. Returns whether that worked.
fn raise_file_limit() -> bool {
    let (process, limit) = (std::process::id().to_string(), format!("--nofile={FILES}:"));
    let raised = Command::new("prlimit").args(["--pid", &process, &limit]).output();
    raised.is_ok_and(|raised| raised.status.success())
}

/// Sends only the start of a request.
fn send_partial(node: SocketAddr, text: &str) -> TcpStream {
    let mut stream = TcpStream::connect(node).expect("the connection is accepted");
    stream.write_all(text.as_bytes()).expect("the request is sent");
    stream
}

/// Reads until the node closes the connection.
fn read_until_closed(mut stream: TcpStream, limit: Duration) -> String {
    stream.set_read_timeout(Some(limit + SOON)).expect("the timeout is not zero");
    let mut response = Vec::new();
    stream.read_to_end(&mut response).expect("the node closes the connection in time");
    String::from_utf8_lossy(&response).into_owned()
}

#[test]
fn slow_clients_are_disconnected_and_node_keeps_serving() {
    if !raise_file_limit() {
        return skip("cannot raise the open file limit to 16,384");
    }
    let options = Options { workers: false, ..Options::default() };
    let cluster = Cluster::start(1, &options);
    let node = cluster.nodes[0].address();
    let head = format!("POST /v1/runs HTTP/1.1\r\nhost: {node}\r\ncontent-length: 100\r\n\r\n");
    let began = Instant::now();
    let body = send_partial(node, &(head + "run:"));
    let body = thread::spawn(move || read_until_closed(body, quorate_api::BODY_TIME_MAX));

    let version = Request::get("/v1/version").timeout(HEAD_TIME_MAX + SOON);
    let mut heads = Vec::new();
    for _ in 0..CONNECTIONS_MAX / BATCH {
        // Connections are accepted in order, so a response proves that the backlog is empty.
        assert!(version.send(node).expect("the node has a free slot").is_ok());
        heads.extend((0..BATCH).map(|_| send_partial(node, "GET /v1/version HTTP/1.1\r\nhost:")));
    }
    let answer = version.send(node).expect("a slot is freed");
    assert!(answer.is_ok(), "{}", answer.text());
    let waited = began.elapsed();
    assert!(waited >= HEAD_TIME_MAX, "a full node answered after {waited:?}, before any timeout");
    for head in heads {
        read_until_closed(head, HEAD_TIME_MAX);
    }

    let response = body.join().expect("the request thread does not panic");
    assert!(response.contains("body-timeout"), "{response}");
    assert!(cluster.nodes[0].send(&Request::get("/v1/runs")).is_ok_and(|answer| answer.is_ok()));
}
