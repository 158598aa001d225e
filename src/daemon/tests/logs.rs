//! Tests of log reads that race with the start of their attempt.

use futures_util::StreamExt as _;
use quorate_api::backend::{Chunk, ReadError};
use quorate_api::client::{Client, LogQuery};
use quorate_runtime::protocol::messages::{FromWorker, ToWorker};

use super::{address, next, node, register, started};
use crate::daemon::ShutdownMode;

fn complete(bytes: &[u8]) -> Chunk {
    Chunk { offset: 0, bytes: bytes.to_vec(), size: bytes.len() as u64, complete: true }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followed_log_outlasts_reads_that_overtake_the_start_order() {
    let dir = tempfile::tempdir().unwrap();
    let server = node(&dir, None).await;
    let (mut session, ..) = register(&address(&server)).await;
    let run = started(&server, &mut session).await.task.run;
    let client = Client::new([server.url()]).unwrap();
    let task = client.tasks(run).await.unwrap().remove(0).id;
    let query = LogQuery { follow: true, ..LogQuery::default() };
    let mut lines = client.log(run, task.as_str(), 1, query);
    // A worker gives the first answer if it knows no task of the run, and otherwise the second.
    let answers = [
        Err(ReadError::NotFound("no such run".to_owned())),
        Ok(complete(b"")),
        Ok(complete(b"2026-01-01T00:00:00.000Z stdout F first\n")),
    ];
    let worker = async {
        for result in answers {
            let order = next(&mut session).await;
            let Some(ToWorker::Read { request, .. }) = order else { panic!("{order:?}") };
            session.outgoing.send(FromWorker::ReadDone { request, result }).await.unwrap();
        }
        std::future::pending().await
    };
    let line = tokio::select! {
        line = lines.next() => line,
        never = worker => never,
    };
    assert_eq!(line.expect("the log has a line").unwrap().line, "first");
    drop(session);
    server.shutdown(ShutdownMode::Return).await;
}
