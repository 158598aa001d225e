//! Trace and span ids, which are hashes of what they identify.
//!
//! The hashes include the cluster id, because a scheduled run has the same id in every cluster, and
//! several clusters may share one tracing backend. Nodes of different releases must agree on these
//! ids, so do not change how they are derived.

use quorate_model::{Attempt, LogIndex, RunId, State, TaskId};
use sha2::{Digest, Sha256};

pub(super) type TraceId = [u8; 16];
pub(super) type SpanId = [u8; 8];

/// Derives the ids of one cluster.
#[derive(Debug)]
pub(super) struct Ids(Sha256);

impl Ids {
    pub(super) fn new(cluster: &str) -> Self {
        Self(Sha256::new_with_prefix(cluster))
    }

    /// Returns the trace of a run. A child run shares the trace of a parent that waits for it. Such
    /// a parent outlives the child, so it is in the live state.
    pub(super) fn trace(&self, state: &State, mut run: RunId) -> TraceId {
        let parent_of = |run: RunId| state.runs().get(&run)?.parent.as_ref();
        while let Some(parent) = parent_of(run).filter(|parent| parent.is_awaited) {
            run = parent.task.run;
        }
        self.own_trace(run)
    }

    /// Returns the trace of a run that no parent waits for.
    pub(super) fn own_trace(&self, run: RunId) -> TraceId {
        self.hash("trace", run, 0, 0)
    }

    pub(super) fn run(&self, run: RunId) -> SpanId {
        self.hash("run", run, 0, 0)
    }

    pub(super) fn attempt(&self, task: TaskId, attempt: Attempt) -> SpanId {
        self.hash("attempt", task.run, task.index, attempt.0.into())
    }

    /// Returns the span of a result that arrived after the attempt was declared lost.
    pub(super) fn late_result(&self, task: TaskId, attempt: Attempt) -> SpanId {
        self.hash("late", task.run, task.index, attempt.0.into())
    }

    /// Returns the span of a task without attempts. A task that is retried by hand ends again.
    pub(super) fn task(&self, task: TaskId, ended: LogIndex) -> SpanId {
        self.hash("task", task.run, task.index, ended.0)
    }

    fn hash<const N: usize>(&self, kind: &str, run: RunId, task: u32, number: u64) -> [u8; N] {
        let digest = self.0.clone().chain_update(kind).chain_update(run.0.as_bytes());
        let digest = digest.chain_update(task.to_be_bytes()).chain_update(number.to_be_bytes());
        let mut id = [0; N];
        id.copy_from_slice(&digest.finalize()[..N]);
        // An id of only zeros is invalid.
        id[0] = id[0].max(1);
        id
    }
}

/// Formats a W3C Trace Context `traceparent` value, with the flag `sampled`.
pub(super) fn traceparent(trace: TraceId, span: SpanId) -> String {
    format!("00-{}-{}-01", hex::encode(trace), hex::encode(span))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn ids_are_stable_and_differ_between_clusters() {
        let run = RunId(Uuid::from_u128(7));
        let context = |cluster: &str| {
            let ids = Ids::new(cluster);
            traceparent(ids.own_trace(run), ids.attempt(TaskId::new(run, 3), Attempt(2)))
        };
        assert_eq!(context("one"), "00-91ca191c43806ab490c9f421ef692164-f4e73ba57fadeb99-01");
        assert_ne!(context("two")[..35], context("one")[..35]);
    }
}
