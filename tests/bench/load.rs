//! Starts runs of stored workflows through the API, as fast as a server accepts them.

use std::fmt::Write as _;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_raft::platform;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::http::Connection;
use crate::servers::Servers;
use crate::works::{Result, text};

/// The runs are spread evenly over this many workflows.
pub(crate) const WORKFLOWS: u64 = 50;

/// The tasks of each workflow, which form a chain.
pub(crate) const TASKS: u32 = 5;

/// The body of a task that needs no worker, and of one that does.
pub(crate) const NOOP: &str = "noop: true";
pub(crate) const SHELL: &str = "run: 'true'";

/// The concurrent requests that fill a server with runs.
const CONNECTIONS: usize = 64;

/// The delay before a request is repeated for a busy server, and the limit for all tries.
const RETRY_AFTER: Duration = Duration::from_millis(20);
const RETRY_FOR: Duration = Duration::from_secs(60);

/// Stores the workflows `w0`, `w1` and so on.
pub(crate) async fn put_workflows(servers: &Servers, task: &str) -> Result<()> {
    let mut source = format!("tasks:\n  - {{id: t0, {task}}}\n");
    for at in 1..TASKS {
        let _ = writeln!(source, "  - {{id: t{at}, needs: t{}, {task}}}", at - 1);
    }
    let client = servers.client()?;
    for number in 0..WORKFLOWS {
        client.put_workflow(&format!("w{number}"), &source, None, None).await.map_err(text)?;
    }
    Ok(())
}

/// Starts one run for each number, and waits until all are committed.
pub(crate) async fn fill(address: &str, numbers: Range<u64>) -> Result<()> {
    let mut load = Load::begin(address, numbers, CONNECTIONS, None);
    while let Some(ended) = load.senders.join_next().await {
        ended.map_err(text)??;
    }
    Ok(())
}

/// Requests in progress. They stop when this is dropped.
#[derive(Debug)]
pub(crate) struct Load {
    senders: JoinSet<Result<()>>,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    address: String,
    next: AtomicU64,
    end: u64,
    started: AtomicU64,
    window: Option<Arc<Semaphore>>,
}

impl Load {
    /// Starts one run for each number. With a `window`, each run first takes a permit per task.
    pub(crate) fn begin(
        address: &str,
        numbers: Range<u64>,
        connections: usize,
        window: Option<Arc<Semaphore>>,
    ) -> Self {
        let (address, next, end) = (address.to_owned(), numbers.start.into(), numbers.end);
        let shared = Arc::new(Shared { address, next, end, started: 0.into(), window });
        let senders = (0..connections).map(|_| send(Arc::clone(&shared))).collect();
        Self { senders, shared }
    }

    /// The number of runs that were committed so far. Fails if a request has failed.
    pub(crate) fn started(&mut self) -> Result<u64> {
        while let Some(ended) = self.senders.try_join_next() {
            ended.map_err(text)??;
        }
        Ok(self.shared.started.load(Ordering::Relaxed))
    }
}

async fn send(shared: Arc<Shared>) -> Result<()> {
    let mut connection = Connection::open(&shared.address).await?;
    loop {
        let number = shared.next.fetch_add(1, Ordering::Relaxed);
        if number >= shared.end {
            return Ok(());
        }
        if let Some(window) = &shared.window {
            window.acquire_many(TASKS).await.map_err(text)?.forget();
        }
        start(&mut connection, number).await?;
        shared.started.fetch_add(1, Ordering::Relaxed);
    }
}

async fn start(connection: &mut Connection, number: u64) -> Result<()> {
    let path = format!("/v1/workflows/w{}/runs", number % WORKFLOWS);
    // The server stores every key. Like those of the client, these have 36 bytes and sort by time.
    let ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let key = format!("idempotency-key: {ms:012x}-{:023x}\r\n", platform::random());
    let begun = Instant::now();
    loop {
        match connection.send("POST", &path, &key, "{}").await? {
            (200 | 201, _) => return Ok(()),
            (429 | 503 | 504, _) if begun.elapsed() < RETRY_FOR => {
                tokio::time::sleep(RETRY_AFTER).await;
            }
            (status, body) => return Err(format!("POST {path} returned {status}: {body}")),
        }
    }
}
