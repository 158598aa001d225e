//! Clients that take their time, and all the connections there are.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::thread;
use std::time::Duration;

use crate::harness::cluster::folder;
use crate::harness::{Cluster, Gate, Options, Request, skip};

/// Connections that a node has at once, as `src/server.rs` says.
const CONNECTIONS_MAX: usize = 8_192;

/// How long the head of a request may take there.
const HEAD_TIME_MAX: Duration = Duration::from_secs(30);

/// What a busy machine may add to that.
const MARGIN: Duration = Duration::from_secs(20);

/// Descriptors for all these connections, and for what else goes on in this process.
const FILES: usize = 2 * CONNECTIONS_MAX;

/// Whether this process, and the nodes that it starts, may have as many connections.
fn may_open_enough() -> bool {
    let (process, limit) = (std::process::id().to_string(), format!("--nofile={FILES}:"));
    let raised = Command::new("prlimit").args(["--pid", &process, &limit]).output();
    raised.is_ok_and(|raised| raised.status.success())
}

/// Says the beginning of a request, and no more.
fn begin(node: SocketAddr, text: &str) -> TcpStream {
    let mut stream = TcpStream::connect(node).expect("the system accepts");
    stream.write_all(text.as_bytes()).expect("it is sent");
    stream
}

/// What the node says before it hangs up.
fn until_it_hangs_up(mut stream: TcpStream, limit: Duration) -> String {
    stream.set_read_timeout(Some(limit + MARGIN)).expect("it is more than nothing");
    let mut said = Vec::new();
    stream.read_to_end(&mut said).expect("it hangs up in time");
    String::from_utf8_lossy(&said).into_owned()
}

#[test]
fn who_takes_too_long_is_hung_up_on_and_the_node_goes_on() {
    if !may_open_enough() {
        return skip("this process may not have 16,384 open files");
    }
    let options = Options { workers: false, ..Options::default() };
    let cluster = Cluster::start_in(Gate::idle(), folder(), 1, &options);
    let node = cluster.nodes[0].address();
    let head = format!("POST /v1/runs HTTP/1.1\r\nhost: {node}\r\ncontent-length: 100\r\n\r\n");
    let body = begin(node, &(head + "run:"));
    let body = thread::spawn(move || until_it_hangs_up(body, quorate_api::BODY_TIME_MAX));

    let heads: Vec<TcpStream> =
        (0..CONNECTIONS_MAX).map(|_| begin(node, "GET /v1/version HTTP/1.1\r\nhost:")).collect();
    let version = Request::get("/v1/version");
    assert!(version.clone().patience(Duration::from_secs(2)).send(node).is_err(), "all are taken");
    let answer = version.patience(HEAD_TIME_MAX + MARGIN).send(node).expect("there is room again");
    assert!(answer.is_ok(), "{}", answer.text());
    for head in heads {
        until_it_hangs_up(head, HEAD_TIME_MAX);
    }

    let said = body.join().expect("it is answered");
    assert!(said.contains("body-timeout"), "{said}");
    assert!(cluster.nodes[0].send(&Request::get("/v1/runs")).is_ok_and(|answer| answer.is_ok()));
}
