//! OpenTelemetry traces: one trace per run and one span per attempt, exported over OTLP/HTTP.
//!
//! Tracing stores nothing. The leader reads finished runs and attempts from the state twice a
//! second, and [derives their ids](ids), so every leader produces the same spans. A bounded queue
//! separates that reader from the [exporter](export), and scheduling waits for neither.

mod export;
mod ids;
mod propagation;
mod protobuf;
mod settings;
mod spans;

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::registry::Registry;
use quorate_model::{LogIndex, UnixMs};
use quorate_raft::Node;
use quorate_runtime::http::Proxies;
use quorate_runtime::protocol::messages::StartTask;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use export::{Exporter, Tally, Timing};
use ids::Ids;
use settings::Settings;
use spans::Window;

/// How often the leader looks for finished runs and attempts. It must be far shorter than the time
/// for which a finished run stays in the live state.
const SCAN_INTERVAL: Duration = Duration::from_millis(500);

/// How many runs are scanned under one lock of the state, which blocks apply.
const RUNS_PER_LOCK: usize = 128;

/// How far a new leader goes back from the last entry of the old leader, which may have stopped
/// before it exported those spans.
const TAKEOVER_OVERLAP_MS: u64 = 2_000;

/// The most spans that wait for export. Further spans are dropped.
const QUEUE_SPANS_MAX: usize = 16_384;

/// The tracing state of a node. A node without an OTLP endpoint has none.
#[derive(Debug)]
pub struct Tracer {
    settings: Settings,
    tally: Tally,
}

impl Tracer {
    /// Turns tracing on if there is an endpoint. Only then are the `OTEL_*` variables read.
    ///
    /// # Errors
    ///
    /// Fails if the endpoint or a variable is invalid.
    pub fn of(endpoint: Option<&str>) -> Result<Option<Arc<Self>>, String> {
        let Some(endpoint) = endpoint else { return Ok(None) };
        let settings = Settings::read(endpoint, &|name| std::env::var(name).ok())?;
        Ok(Some(Arc::new(Self { settings, tally: Tally::default() })))
    }

    /// Adds the counters of exported and dropped spans to a registry.
    pub(crate) fn register(&self, registry: &mut Registry) {
        self.tally.register(registry);
    }

    /// Queues the spans of a window, and drops those that do not fit.
    async fn scan(&self, node: &Node, window: Window, queue: &mpsc::Sender<Vec<u8>>) {
        let ids = Ids::new(&node.cluster().to_string());
        let mut after = Bound::Unbounded;
        loop {
            let mut found = Vec::new();
            let last = node.with_state(|state| {
                let runs = state.runs().range((after, Bound::Unbounded)).take(RUNS_PER_LOCK);
                runs.fold(None, |_, (&id, run)| {
                    found.extend(spans::of_run(state, &ids, window, id, run));
                    Some(id)
                })
            });
            let Some(last) = last else { return };
            for span in &found {
                if queue.try_send(protobuf::span(span)).is_err() {
                    self.tally.lose(1, "the export queue is full");
                }
            }
            after = Bound::Excluded(last);
            tokio::task::yield_now().await;
        }
    }

    /// Queues spans whenever this node leads, until `stop` is cancelled.
    async fn watch(
        &self,
        node: &Node,
        mut cursor: Cursor,
        queue: mpsc::Sender<Vec<u8>>,
        stop: &CancellationToken,
    ) {
        loop {
            let pause = tokio::time::sleep(SCAN_INTERVAL);
            let is_stopping = stop.run_until_cancelled(pause).await.is_none();
            let (applied, now) = node.with_state(|state| (state.applied(), state.now()));
            let leads = node.leadership().borrow().leads;
            if let Some(window) = cursor.advance(leads, applied, now) {
                self.scan(node, window, &queue).await;
            }
            if is_stopping {
                return;
            }
        }
    }
}

/// Adds the trace context of an attempt to its start order.
pub(super) fn propagate(node: &Node, task: &mut StartTask) {
    let ids = Ids::new(&node.cluster().to_string());
    let (id, attempt) = (task.dispatch.task, task.dispatch.attempt);
    let trace = node.with_state(|state| ids.trace(state, id.run));
    propagation::inject(task, &ids::traceparent(trace, ids.attempt(id, attempt)));
}

/// Returns the task that exports spans until `stop` is cancelled, and then flushes the queue. It
/// covers everything that finishes after this call.
pub fn run(
    tracer: Option<Arc<Tracer>>,
    node: Node,
    stop: CancellationToken,
) -> impl Future<Output = ()> {
    let cursor = Cursor::new(node.log_time());
    async move {
        let Some(tracer) = tracer else { return };
        tracing::info!(endpoint = %tracer.settings.url, "exporting traces");
        let (queue, queued) = mpsc::channel(QUEUE_SPANS_MAX);
        let (own, cluster, stopped) = (Arc::clone(&tracer), node.cluster(), stop.clone());
        let runtime = Handle::current();
        // Each HTTPS request reads the CA certificates from disk, which must not delay other tasks.
        let exporting = tokio::task::spawn_blocking(move || {
            let Tracer { settings, tally } = &*own;
            let resource = protobuf::resource(&settings.resource, &cluster.to_string());
            let (proxies, timing) = (Proxies::of_node(), Timing::DEFAULT);
            let exporter = Exporter { settings, tally, resource, proxies, timing };
            runtime.block_on(exporter.run(queued, &stopped));
        });
        tracer.watch(&node, cursor, queue, &stop).await;
        drop(exporting.await);
    }
}

/// Decides which part of the log this node exports.
#[derive(Clone, Copy, Debug)]
struct Cursor {
    /// The last entry that this node has scanned.
    scanned: LogIndex,
    /// Earlier spans belonged to another leader or to an earlier process.
    since: UnixMs,
    was_leading: bool,
}

impl Cursor {
    fn new(started: UnixMs) -> Self {
        Self { scanned: LogIndex(0), since: started, was_leading: false }
    }

    /// Returns the window to scan, given the index and the time of the last applied entry. A node
    /// that has just stopped leading scans once more.
    fn advance(&mut self, leads: bool, applied: LogIndex, now: UnixMs) -> Option<Window> {
        if !std::mem::replace(&mut self.was_leading, leads) && !leads {
            self.since = self.since.max(UnixMs(now.0.saturating_sub(TAKEOVER_OVERLAP_MS)));
            return None;
        }
        let window = Window { after: self.scanned, until: applied, since: self.since };
        // From here on the index is the only bound, so a clock that steps back hides nothing.
        (self.scanned, self.since) = (applied, UnixMs(0));
        (window.after < window.until).then_some(window)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advance(cursor: &mut Cursor, leads: bool, index: u64, now: u64) -> Option<[u64; 3]> {
        let window = cursor.advance(leads, LogIndex(index), UnixMs(now))?;
        Some([window.after.0, window.until.0, window.since.0])
    }

    #[test]
    fn restarted_leader_skips_the_replayed_log_and_scans_each_entry_once() {
        let mut cursor = Cursor::new(UnixMs(50_000));
        assert_eq!(advance(&mut cursor, false, 5, 10_000), None);
        assert_eq!(advance(&mut cursor, true, 9, 50_100), Some([0, 9, 50_000]));
        assert_eq!(advance(&mut cursor, true, 9, 50_100), None);
        assert_eq!(advance(&mut cursor, true, 12, 50_900), Some([9, 12, 0]));
    }

    #[test]
    fn new_leader_overlaps_the_last_entries_however_long_the_election_takes() {
        let mut cursor = Cursor::new(UnixMs(1_000));
        assert_eq!(advance(&mut cursor, false, 20, 60_000), None);
        assert_eq!(advance(&mut cursor, true, 25, 90_000), Some([0, 25, 58_000]));
    }

    #[test]
    fn deposed_leader_scans_once_more() {
        let mut cursor = Cursor::new(UnixMs(0));
        assert_eq!(advance(&mut cursor, true, 3, 100), Some([0, 3, 0]));
        assert_eq!(advance(&mut cursor, false, 7, 200), Some([3, 7, 0]));
        assert_eq!(advance(&mut cursor, false, 9, 9_000), None);
        assert_eq!(advance(&mut cursor, true, 11, 9_500), Some([7, 11, 7_000]));
    }
}
