//! Recent health samples of this node: one per ten seconds, kept only in memory.
//!
//! They feed the console's charts. Use the Prometheus metrics for longer retention.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_api::backend::MetricsSample;
use quorate_model::{DurationMs, UnixMs};
use quorate_raft::Node;
use tokio_util::sync::CancellationToken;

use super::leader::Sessions;
use super::metrics::{longest_wait, overdue};

/// The sampling interval. Shorter events may not appear in the charts.
const SAMPLE_EVERY: Duration = Duration::from_secs(1);

/// The period that one stored sample covers.
const PERIOD: DurationMs = DurationMs(10_000);

/// How many samples are kept: 12 hours, so that last night is visible in the morning. About 300 KB.
const KEPT_MAX: usize = 4_320;

/// A node's samples of the last 12 hours, oldest first. Clones share the same buffer.
#[derive(Clone, Debug, Default)]
pub struct MetricsHistory(Arc<Mutex<VecDeque<MetricsSample>>>);

impl MetricsHistory {
    /// Samples a node until `stop` is cancelled.
    pub(crate) async fn watch(self, node: Node, sessions: Arc<Sessions>, stop: CancellationToken) {
        loop {
            self.add(take_sample(&node, &sessions));
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(SAMPLE_EVERY) => {}
            }
        }
    }

    pub(crate) fn read(&self) -> Vec<MetricsSample> {
        self.kept().iter().copied().collect()
    }

    fn add(&self, sample: MetricsSample) {
        let sample = MetricsSample { at: UnixMs(sample.at.0 - sample.at.0 % PERIOD.0), ..sample };
        let mut kept = self.kept();
        if let Some(last) = kept.back_mut().filter(|last| last.at == sample.at) {
            *last = last.and(sample);
            return;
        }
        if kept.len() == KEPT_MAX {
            kept.pop_front();
        }
        kept.push_back(sample);
    }

    fn kept(&self) -> MutexGuard<'_, VecDeque<MetricsSample>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn take_sample(node: &Node, sessions: &Sessions) -> MetricsSample {
    let status = node.status();
    let (wait, late) = node.with_state(|state| (longest_wait(state), overdue(state)));
    MetricsSample {
        at: node.log_time(),
        leader: status.leader,
        term: status.term,
        quorate: status.quorate,
        sync_max: span(status.storage.syncs.longest),
        wait_max: span(wait),
        late_max: span(late),
        lease_min: sessions.lease_left().map(span),
    }
}

fn span(span: Duration) -> DurationMs {
    DurationMs(u64::try_from(span.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_worst_sample_of_each_period_for_twelve_hours() {
        let samples = MetricsHistory::default();
        let sample = |at, wait, quorate| MetricsSample {
            at: UnixMs(at),
            wait_max: DurationMs(wait),
            quorate,
            ..MetricsSample::default()
        };
        samples.add(sample(20_001, 7, false));
        samples.add(sample(29_999, 3, true));
        samples.add(sample(30_000, 1, true));
        assert_eq!(samples.read(), [sample(20_000, 7, false), sample(30_000, 1, true)]);
        for at in 4..=KEPT_MAX as u64 + 2 {
            samples.add(sample(at * PERIOD.0, 0, true));
        }
        let kept = samples.read();
        assert_eq!((kept.len(), kept[0]), (KEPT_MAX, sample(30_000, 1, true)));
    }
}
