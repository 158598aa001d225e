//! Slow clients that use up all of a node's connections.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::thread;
use std::time::Duration;

use crate::harness::cluster::folder;
use crate::harness::{Cluster, Gate, Options, Request, skip};

/// A node's connection limit. Must match the server's.
const CONNECTIONS_MAX: usize = 8_192;

/// The server's timeout for request headers.
const HEAD_TIME_MAX: Duration = Duration::from_secs(30);

/// Extra time for a busy machine.
const MARGIN: Duration = Duration::from_secs(20);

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
    stream.set_read_timeout(Some(limit + MARGIN)).expect("the timeout is not zero");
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
    let cluster = Cluster::start_in(Gate::idle(), folder(), 1, &options);
    let node = cluster.nodes[0].address();
    let head = format!("POST /v1/runs HTTP/1.1\r\nhost: {node}\r\ncontent-length: 100\r\n\r\n");
    let body = send_partial(node, &(head + "run:"));
    let body = thread::spawn(move || read_until_closed(body, quorate_api::BODY_TIME_MAX));

    let heads: Vec<TcpStream> = (0..CONNECTIONS_MAX)
        .map(|_| send_partial(node, "GET /v1/version HTTP/1.1\r\nhost:"))
        .collect();
    let version = Request::get("/v1/version");
    assert!(
        version.clone().timeout(Duration::from_secs(2)).send(node).is_err(),
        "the node is full"
    );
    let answer = version.timeout(HEAD_TIME_MAX + MARGIN).send(node).expect("a slot is freed");
    assert!(answer.is_ok(), "{}", answer.text());
    for head in heads {
        read_until_closed(head, HEAD_TIME_MAX);
    }

    let response = body.join().expect("the request thread does not panic");
    assert!(response.contains("body-timeout"), "{response}");
    assert!(cluster.nodes[0].send(&Request::get("/v1/runs")).is_ok_and(|answer| answer.is_ok()));
}
