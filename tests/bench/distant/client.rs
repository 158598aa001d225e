//! The client of F3. The same code writes to Quorate and to etcd.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, interval, timeout};

use crate::http::{Connection, metric_in};
use crate::works::Result;

/// The time between the starts of two tries. Tries overlap, because one that went to the dead
/// leader may hang. Waiting for it would measure the client's timeout instead of the failover.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The timeout of one try. It must outlast an ordinary write on the slowest disk.
const TRY_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a cluster may go without acknowledging a write.
const WRITE_WITHIN: Duration = Duration::from_secs(60);

/// The parts of a program's HTTP API that F3 uses.
#[derive(Debug)]
pub(super) struct Api {
    pub(super) program: &'static str,
    /// The method and path of a small write. Its body is `body` with `VALUE` replaced.
    pub(super) write: (&'static str, &'static str),
    pub(super) body: &'static str,
    /// A gauge that is 1 on the leader.
    pub(super) leads: &'static str,
    /// A histogram of the log's fsyncs, in seconds.
    pub(super) fsyncs: &'static str,
}

/// Reaches each node directly, without its relay.
#[derive(Clone, Debug)]
pub(super) struct Nodes {
    pub(super) api: &'static Api,
    pub(super) addresses: Vec<String>,
    /// Each line ends with CRLF.
    pub(super) headers: String,
}

impl Nodes {
    async fn call(&self, node: usize, method: &str, path: &str, body: &str) -> Result<String> {
        let mut connection = Connection::open(&self.addresses[node]).await?;
        match connection.send(method, path, &self.headers, body).await? {
            (200 | 201, body) => Ok(body),
            (status, body) => Err(format!("{method} {path} returned {status}: {body:.300}")),
        }
    }

    pub(super) async fn leads(&self, node: usize) -> Result<bool> {
        let all = self.call(node, "GET", "/metrics", "").await?;
        Ok(metric_in(&all, self.api.leads)? > 0.0)
    }

    /// The mean duration of a node's log fsyncs. The sum and the count come from one response.
    pub(super) async fn fsync_ms(&self, node: usize) -> Result<f64> {
        let all = self.call(node, "GET", "/metrics", "").await?;
        let read = |part: &str| metric_in(&all, &format!("{}_{part}", self.api.fsyncs));
        Ok(read("sum")? * 1_000.0 / read("count")?)
    }

    /// Tries one write, and returns its duration.
    async fn try_write(self, node: usize) -> Result<Duration> {
        // Each value is new, so that no write can be skipped. Eight digits are also valid base64.
        static WRITES: AtomicU64 = AtomicU64::new(0);
        let value = format!("{:08}", WRITES.fetch_add(1, Ordering::Relaxed));
        let ((method, path), body) = (self.api.write, self.api.body.replace("VALUE", &value));
        let begun = Instant::now();
        let answer = timeout(TRY_TIMEOUT, self.call(node, method, path, &body)).await;
        answer.map_err(|_| format!("{method} {path} timed out"))??;
        Ok(begun.elapsed())
    }

    /// Tries `nodes` in turn until a write is acknowledged. Returns the duration of that try.
    pub(super) async fn write(&self, nodes: &[usize]) -> Result<Duration> {
        let (mut tries, mut pause) = (JoinSet::new(), interval(RETRY_PAUSE));
        let (mut started, mut last_error) = (0, String::new());
        let deadline = Instant::now() + WRITE_WITHIN;
        while Instant::now() < deadline {
            tokio::select! {
                _ = pause.tick() => {
                    tries.spawn(self.clone().try_write(nodes[started % nodes.len()]));
                    started += 1;
                }
                Some(Ok(result)) = tries.join_next() => match result {
                    Ok(took) => return Ok(took),
                    Err(error) => last_error = error,
                },
            }
        }
        let program = self.api.program;
        Err(format!("{program} acknowledged no write in {WRITE_WITHIN:?}: {last_error}"))
    }
}
