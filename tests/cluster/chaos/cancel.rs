//! Cancels a run, and records the result for the judge.

use std::io::{self, Read};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use crate::harness::client::{Client, log_index};
use crate::harness::{Cluster, Options, Request, SOON};
use crate::judge::{Access, AccessResult};

/// Cancels a run through any node, and gives up after `limit`.
///
/// The client sends the request again if it gets no response. The entry of such a repeat changes
/// nothing, so its index says nothing about the run. The idempotency key reveals a repeat.
pub(super) fn cancel(client: &Client, run: &str, began: Instant, limit: Duration) -> Access {
    let sent_at = began.elapsed();
    let key = format!("cancel-{run}-{}", sent_at.as_nanos());
    let request = Request::post(format!("/v1/runs/{run}/cancel")).header("idempotency-key", key);
    let response = client.try_request(&request, limit).ok();
    let index = response
        .filter(|response| response.is_ok() && response.header("idempotency-replayed").is_none())
        .and_then(|response| log_index(&response));
    let span = [sent_at, began.elapsed()];
    Access { run: run.to_owned(), span, found: AccessResult::Cancelled(index) }
}

#[test]
fn only_the_entry_that_cancelled_the_run_is_recorded() {
    const IGNORES_SIGTERM: &str = "
  - id: long
    run: |
      . \"$PROOF/ledger.sh\"
      trap '' TERM; began; work_until go; ended
";
    let cluster = Cluster::start(1, &Options::default());
    let node = cluster.nodes[0].address();
    let cancel_through = |client: &Client| {
        let run = cluster.client.submit(IGNORES_SIGTERM);
        cluster.await_start(&run, "long");
        let found = cancel(client, &run, Instant::now(), SOON).found;
        let read = cluster.client.request(&Request::get(format!("/v1/runs/{run}")));
        (found, log_index(&read).unwrap())
    };

    let (found, changed) = cancel_through(&cluster.client);
    assert!(matches!(found, AccessResult::Cancelled(Some(index)) if index <= changed), "{found:?}");

    // This address passes the request on, and loses the response.
    let lossy = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = Client::new(vec![lossy.local_addr().unwrap(), node], cluster.folder().into());
    thread::spawn(move || {
        let (from, mut to) = (lossy.accept().unwrap().0, TcpStream::connect(node).unwrap());
        let (mut request, mut forward) = (from.try_clone().unwrap(), to.try_clone().unwrap());
        thread::spawn(move || io::copy(&mut request, &mut forward));
        to.read_exact(&mut [0]).unwrap();
        from.shutdown(Shutdown::Both).unwrap();
    });
    let (found, changed) = cancel_through(&client);
    assert_eq!(found, AccessResult::Cancelled(None), "the run last changed at {changed}");
}
