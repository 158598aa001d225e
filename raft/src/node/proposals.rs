//! Group commit: requests that arrive while entries are in flight share the next entry.
//!
//! ```text
//! submit ─► urgent queue ──┐
//!       └─► ordinary queue ┴─► batcher ─► one entry, at most two in flight ─► openraft
//! ```
//!
//! A queued request can be withdrawn, and a request in an entry cannot. So only requests that were
//! really proposed can end with an unknown outcome.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use quorate_model::command::UpgradeCluster;
use quorate_model::{Answer, Command, FormatVersion, LogIndex, Request};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::Instant;

use crate::codec;
use crate::error::ProposeError;
use crate::node::election::has_quorum;
use crate::platform;
use crate::replica::Raft;
use crate::replica::state_machine::Replica;
use crate::transport::delays::Delays;
use crate::types::{LogEntry, TypeConfig};

/// The maximum encoded size of a request. A definition with 10,000 tasks fits.
pub const REQUEST_BYTES_MAX: usize = 12 * 1024 * 1024;

/// The capacity of the ordinary queue: about 200 ms of work on a fast disk.
pub const PROPOSALS_QUEUED_MAX: usize = 10_000;

/// The capacity of the urgent queue, for reports, cancellations and the leader's own requests.
/// These free more resources than they use, so they are accepted long after others are rejected.
const URGENT_QUEUED_MAX: usize = 50_000;

/// The capacity of each queue in bytes.
const QUEUED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Requests per entry. Apply holds the state lock for the whole entry.
const ENTRY_REQUESTS_MAX: usize = 1_000;

/// The urgent queue's first share of an entry. The rest keeps the ordinary queue from starving.
const ENTRY_URGENT_MAX: usize = 750;

/// Bytes in one entry, unless a single request is larger.
const ENTRY_BYTES_MAX: usize = 512 * 1024;

/// One entry is written to disk while the next is collected.
const ENTRIES_IN_FLIGHT_MAX: u32 = 2;

/// The result of a committed request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    /// The index of the entry that holds the request.
    pub index: LogIndex,
    /// The state machine's answer.
    pub answer: Answer,
}

/// Counters of the proposals on this node since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProposalCounts {
    /// Requests accepted into the queue.
    pub accepted: u64,
    /// Requests refused because the queue was full.
    pub overloaded: u64,
    /// Requests that were answered by the state machine.
    pub committed: u64,
    /// Requests that were proposed and whose outcome is not known.
    pub unknown: u64,
    /// Entries proposed. `committed / entries` is the average batch size.
    pub entries: u64,
    /// Requests currently queued.
    pub queued: u64,
}

type Outcome = Result<Vec<Committed>, ProposeError>;

/// Requests that are proposed in the same entry, or not at all.
#[derive(Debug)]
struct Group {
    requests: Vec<Vec<u8>>,
    /// The format of `requests`. An entry has one format.
    format: FormatVersion,
    bytes: usize,
    /// Whether the group must come in a later entry than the groups before it.
    starts_entry: bool,
    /// Whether the next entry must wait for this one, which changes the time of all later entries.
    resets_clock: bool,
    /// The term in which this node must lead.
    term: Option<u64>,
    /// Set by the proposer to withdraw the group, or by the batcher to take it. The first wins.
    taken: Arc<AtomicBool>,
    answer: oneshot::Sender<Outcome>,
}

/// The requests that wait for an entry.
#[derive(Debug, Default)]
pub(crate) struct Proposals {
    queues: Mutex<Queues>,
    arrived: Notify,
    counters: Counters,
}

#[derive(Debug, Default)]
struct Queues {
    urgent: ProposalQueue,
    ordinary: ProposalQueue,
    closed: bool,
}

#[derive(Debug, Default)]
struct ProposalQueue {
    groups: VecDeque<Group>,
    requests: usize,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Counters {
    accepted: AtomicU64,
    overloaded: AtomicU64,
    committed: AtomicU64,
    unknown: AtomicU64,
    entries: AtomicU64,
}

impl Proposals {
    /// Queues requests to be proposed in one entry, and waits for their results until `until`. If
    /// `term` is given, they are proposed only in that term.
    pub(crate) async fn submit(
        &self,
        requests: &[Request],
        format: FormatVersion,
        term: Option<u64>,
        until: Instant,
    ) -> Outcome {
        let encoded: Vec<Vec<u8>> = format.scope(|| requests.iter().map(codec::encode).collect());
        let bytes: usize = encoded.iter().map(Vec::len).sum();
        if bytes > REQUEST_BYTES_MAX {
            let (bytes, bytes_max) = (bytes as u64, REQUEST_BYTES_MAX as u64);
            return Err(ProposeError::TooLarge { bytes, bytes_max });
        }
        let (answer, answered) = oneshot::channel();
        let taken = Arc::new(AtomicBool::new(false));
        let starts_entry = requests.first().is_some_and(follows_report);
        let group = Group {
            requests: encoded,
            format,
            bytes,
            starts_entry,
            resets_clock: requests.iter().any(|it| matches!(it.command, Command::ResetClock(_))),
            term,
            taken: Arc::clone(&taken),
            answer,
        };
        self.enqueue(group, term.is_some() || requests.iter().all(is_urgent))?;
        match tokio::time::timeout_at(until, answered).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) | Err(_) if taken.swap(true, Ordering::AcqRel) => {
                self.count_unknown(requests.len());
                Err(ProposeError::Unknown)
            }
            Ok(Err(_)) => Err(ProposeError::Stopping),
            Err(_) => Err(ProposeError::NoLeader { leader: None }),
        }
    }

    fn enqueue(&self, group: Group, urgent: bool) -> Result<(), ProposeError> {
        let requests = group.requests.len() as u64;
        let mut queues = self.queues();
        if queues.closed {
            return Err(ProposeError::Stopping);
        }
        let (queue, queued_max) = if urgent {
            (&mut queues.urgent, URGENT_QUEUED_MAX)
        } else {
            (&mut queues.ordinary, PROPOSALS_QUEUED_MAX)
        };
        if !queue.has_capacity_for(&group, queued_max) {
            queue.drop_withdrawn();
        }
        if !queue.has_capacity_for(&group, queued_max) {
            self.counters.overloaded.fetch_add(requests, Ordering::Relaxed);
            return Err(ProposeError::Overloaded);
        }
        queue.push(group);
        drop(queues);
        self.counters.accepted.fetch_add(requests, Ordering::Relaxed);
        self.arrived.notify_one();
        Ok(())
    }

    /// Waits for requests, and takes as many as fit into one entry.
    async fn next_batch(&self) -> Vec<Group> {
        loop {
            let batch = self.take_batch();
            if !batch.is_empty() {
                return batch;
            }
            self.arrived.notified().await;
        }
    }

    fn take_batch(&self) -> Vec<Group> {
        let mut queues = self.queues();
        let mut batch = Batch::default();
        queues.urgent.move_to(&mut batch, ENTRY_URGENT_MAX);
        queues.ordinary.move_to(&mut batch, ENTRY_REQUESTS_MAX);
        queues.urgent.move_to(&mut batch, ENTRY_REQUESTS_MAX);
        batch.groups
    }

    /// Rejects all queued and future requests.
    pub(crate) fn close(&self) {
        let mut queues = self.queues();
        queues.closed = true;
        let Queues { urgent, ordinary, closed: _ } = &mut *queues;
        for group in urgent.groups.drain(..).chain(ordinary.groups.drain(..)) {
            if !group.taken.swap(true, Ordering::AcqRel) {
                // The proposer may have given up.
                let _ = group.answer.send(Err(ProposeError::Stopping));
            }
        }
    }

    pub(crate) fn counts(&self) -> ProposalCounts {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let Counters { accepted, overloaded, committed, unknown, entries } = &self.counters;
        let queues = self.queues();
        ProposalCounts {
            accepted: read(accepted),
            overloaded: read(overloaded),
            committed: read(committed),
            unknown: read(unknown),
            entries: read(entries),
            queued: (queues.urgent.requests + queues.ordinary.requests) as u64,
        }
    }

    fn count_unknown(&self, requests: usize) {
        self.counters.unknown.fetch_add(requests as u64, Ordering::Relaxed);
    }

    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ProposalQueue {
    fn push(&mut self, group: Group) {
        self.requests += group.requests.len();
        self.bytes += group.bytes;
        self.groups.push_back(group);
    }

    fn has_capacity_for(&self, group: &Group, requests_max: usize) -> bool {
        self.requests + group.requests.len() <= requests_max
            && self.bytes + group.bytes <= QUEUED_BYTES_MAX
    }

    /// While no entry commits, this is the only way to free capacity.
    fn drop_withdrawn(&mut self) {
        self.groups.retain(|group| !group.taken.load(Ordering::Acquire));
        self.requests = self.groups.iter().map(|group| group.requests.len()).sum();
        self.bytes = self.groups.iter().map(|group| group.bytes).sum();
    }

    /// Moves groups to the batch while they fit; drops those that were withdrawn.
    fn move_to(&mut self, batch: &mut Batch, requests_max: usize) {
        while let Some(group) = self.groups.front() {
            let withdrawn = group.taken.load(Ordering::Acquire);
            if !withdrawn && !batch.has_capacity_for(group, requests_max) {
                return;
            }
            let Some(group) = self.groups.pop_front() else { return };
            self.requests -= group.requests.len();
            self.bytes -= group.bytes;
            if !group.taken.swap(true, Ordering::AcqRel) {
                batch.requests += group.requests.len();
                batch.bytes += group.bytes;
                batch.groups.push(group);
            }
        }
    }
}

#[derive(Debug, Default)]
struct Batch {
    groups: Vec<Group>,
    requests: usize,
    bytes: usize,
}

impl Batch {
    fn has_capacity_for(&self, group: &Group, requests_max: usize) -> bool {
        self.groups.first().is_none_or(|first| {
            first.format == group.format
                && !group.starts_entry
                && self.requests + group.requests.len() <= requests_max
                && self.bytes + group.bytes <= ENTRY_BYTES_MAX
        })
    }
}

/// Whether a request ends work, and so goes to the urgent queue.
fn is_urgent(request: &Request) -> bool {
    matches!(request.command, Command::ReportTask(_) | Command::CancelRun(_) | Command::EndLease(_))
}

/// Whether a request needs a report in an earlier entry. openraft appends entries that are proposed
/// back to back in one step, so the two still share a flush.
fn follows_report(request: &Request) -> bool {
    matches!(&request.command, Command::AssignTask(assign) if assign.after.is_some())
}

/// Proposes queued requests until the future is dropped.
pub(crate) async fn run_batcher(
    proposals: Arc<Proposals>,
    raft: Raft,
    replica: Arc<Replica>,
    delays: Arc<Delays>,
) {
    let in_flight = Arc::new(Semaphore::new(ENTRIES_IN_FLIGHT_MAX as usize));
    replica.clock.known().await;
    loop {
        let slot = Arc::clone(&in_flight).acquire_owned().await;
        let slot = slot.expect("the semaphore is never closed");
        let groups = proposals.next_batch().await;
        if raft.is_leader() && !has_quorum(&raft, &delays) {
            // The entry could not commit now, and its outcome would be unknown.
            fail(groups, &ProposeError::NoLeader { leader: None });
            continue;
        }
        let resets_clock = groups.iter().any(|group| group.resets_clock);
        propose(&proposals, &raft, &replica, groups, slot).await;
        if resets_clock {
            drop(in_flight.acquire_many(ENTRIES_IN_FLIGHT_MAX).await);
        }
    }
}

/// Proposes one entry. A background task holds `slot` until the result arrives.
async fn propose(
    proposals: &Arc<Proposals>,
    raft: &Raft,
    replica: &Replica,
    groups: Vec<Group>,
    slot: OwnedSemaphorePermit,
) {
    let leader = match raft.as_leader() {
        Ok(leader) => leader,
        Err(redirect) => {
            let leader = redirect.leader_node.map(|node| node.address);
            return fail(groups, &ProposeError::NoLeader { leader });
        }
    };
    let term = leader.leader_id().term;
    let is_for_this_term = |group: &Group| group.term.is_none_or(|wanted| wanted == term);
    let (groups, deposed): (Vec<_>, Vec<_>) = groups.into_iter().partition(is_for_this_term);
    fail(deposed, &ProposeError::NoLeader { leader: None });
    if groups.is_empty() {
        return;
    }
    let entry = build_entry(replica, &groups);
    let (responder, answered) = ProgressResponder::complete_only();
    proposals.counters.entries.fetch_add(1, Ordering::Relaxed);
    // Pin the write to this leader, so that the term check above still holds at the append.
    let write = raft.write(entry).with_leader(leader.to_committed_leader_id()).responder(responder);
    if write.await.is_err() {
        return fail(groups, &ProposeError::Stopping);
    }
    let (proposals, storage) = (Arc::clone(proposals), replica.storage.clone());
    platform::spawn(async move {
        // A node with failed storage acknowledges nothing, even if other nodes stored the entry.
        let written = answered.await.ok().filter(|_| !storage.has_failed());
        drop(slot);
        answer(&proposals, groups, written);
    });
}

fn build_entry(replica: &Replica, groups: &[Group]) -> LogEntry {
    let format = groups.first().map(|group| group.format).unwrap_or_default();
    // A new cluster starts at the latest version, with its first entry. No group waits for the
    // answer to this request, so it goes last.
    let founding = replica.is_founding().then(|| {
        let upgrade = Command::UpgradeCluster(UpgradeCluster { to: format, release_hold: false });
        format.scope(|| codec::encode(&Request::from(upgrade)))
    });
    let requests = groups.iter().flat_map(|group| &group.requests).chain(&founding);
    let requests: Vec<&[u8]> = requests.map(Vec::as_slice).collect();
    codec::encode_entry(format, replica.log_time(), requests.into_iter())
}

/// Sends the result of an entry to its proposers.
fn answer(
    proposals: &Proposals,
    groups: Vec<Group>,
    written: Option<ClientWriteResult<TypeConfig>>,
) {
    let written = match written {
        Some(Ok(written)) => written,
        // Refused before it was appended.
        Some(Err(openraft::errors::ClientWriteError::ForwardToLeader(redirect))) => {
            let leader = redirect.leader_node.map(|node| node.address);
            return fail(groups, &ProposeError::NoLeader { leader });
        }
        Some(Err(_)) | None => {
            proposals.count_unknown(groups.iter().map(|group| group.requests.len()).sum());
            return fail(groups, &ProposeError::Unknown);
        }
    };
    let index = LogIndex(written.log_id.index);
    let answered: usize = groups.iter().map(|group| group.requests.len()).sum();
    proposals.counters.committed.fetch_add(answered as u64, Ordering::Relaxed);
    distribute(groups, index, written.data);
}

/// Sends each group its share of an entry's answers.
fn distribute(groups: Vec<Group>, index: LogIndex, answers: Vec<Answer>) {
    let mut answers = answers.into_iter();
    for group in groups {
        let own = answers.by_ref().take(group.requests.len());
        let committed = own.map(|answer| Committed { index, answer }).collect();
        // The proposer may have given up.
        let _ = group.answer.send(Ok(committed));
    }
}

fn fail(groups: Vec<Group>, error: &ProposeError) {
    for group in groups {
        let _ = group.answer.send(Err(error.clone()));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const SHORT: Duration = Duration::from_millis(20);

    fn group(requests: usize, bytes: usize) -> (Group, oneshot::Receiver<Outcome>) {
        let (answer, answered) = oneshot::channel();
        let taken = Arc::default();
        (
            Group {
                requests: vec![Vec::new(); requests],
                format: FormatVersion::V1,
                bytes,
                starts_entry: false,
                resets_clock: false,
                term: None,
                taken,
                answer,
            },
            answered,
        )
    }

    fn sizes(batch: &[Group]) -> Vec<usize> {
        batch.iter().map(|group| group.requests.len()).collect()
    }

    #[test]
    fn batches_respect_size_limits_except_for_one_large_request() {
        let proposals = Proposals::default();
        for (requests, bytes) in [(1, REQUEST_BYTES_MAX), (600, 10), (300, 10), (200, 10), (1, 1)] {
            proposals.enqueue(group(requests, bytes).0, false).unwrap();
        }
        assert_eq!(sizes(&proposals.take_batch()), [1], "too large to share an entry");
        assert_eq!(sizes(&proposals.take_batch()), [600, 300]);
        assert_eq!(sizes(&proposals.take_batch()), [200, 1]);
        assert!(proposals.take_batch().is_empty());
        assert_eq!(proposals.counts().queued, 0);
    }

    #[test]
    fn requests_of_different_formats_go_into_different_entries() {
        let proposals = Proposals::default();
        for format in [FormatVersion::V1, FormatVersion::V1, FormatVersion::V2] {
            proposals.enqueue(Group { format, ..group(1, 1).0 }, false).unwrap();
        }
        assert_eq!(sizes(&proposals.take_batch()), [1, 1]);
        assert_eq!(sizes(&proposals.take_batch()), [1]);
    }

    #[test]
    fn an_early_assignment_starts_a_new_entry() {
        let proposals = Proposals::default();
        for (requests, starts_entry) in [(1, false), (2, true), (3, false)] {
            proposals.enqueue(Group { starts_entry, ..group(requests, 1).0 }, true).unwrap();
        }
        assert_eq!(sizes(&proposals.take_batch()), [1]);
        assert_eq!(sizes(&proposals.take_batch()), [2, 3]);
    }

    #[test]
    fn neither_queue_starves_the_other() {
        let proposals = Proposals::default();
        for _ in 0..1_500 {
            proposals.enqueue(group(1, 1).0, true).unwrap();
            proposals.enqueue(group(1, 1).0, false).unwrap();
        }
        assert_eq!(proposals.take_batch().len(), ENTRY_REQUESTS_MAX);
        let queues = proposals.queues();
        assert_eq!((queues.urgent.requests, queues.ordinary.requests), (750, 1_250));
    }

    #[test]
    fn withdrawn_requests_free_capacity() {
        let proposals = Proposals::default();
        let mut taken = Vec::new();
        for _ in 0..PROPOSALS_QUEUED_MAX {
            let (group, _) = group(1, 1);
            taken.push(Arc::clone(&group.taken));
            proposals.enqueue(group, false).unwrap();
        }
        assert_eq!(proposals.enqueue(group(1, 1).0, false), Err(ProposeError::Overloaded));
        proposals.enqueue(group(1, 1).0, true).unwrap();
        taken[0].store(true, Ordering::Release);
        proposals.enqueue(group(1, 1).0, false).unwrap();
        assert_eq!(proposals.enqueue(group(1, 1).0, false), Err(ProposeError::Overloaded));
    }

    fn request() -> Request {
        Command::MintNodeId(quorate_model::command::MintNodeId {}).into()
    }

    #[tokio::test]
    async fn a_request_that_times_out_in_the_queue_has_no_effect() {
        let proposals = Proposals::default();
        let outcome =
            proposals.submit(&[request()], FormatVersion::V1, None, Instant::now() + SHORT).await;
        assert_eq!(outcome, Err(ProposeError::NoLeader { leader: None }));
        assert!(proposals.take_batch().is_empty(), "it was withdrawn");
    }

    #[tokio::test]
    async fn a_batched_request_without_a_result_is_unknown() {
        let proposals = Arc::new(Proposals::default());
        let batch = tokio::spawn({
            let proposals = Arc::clone(&proposals);
            async move { proposals.next_batch().await }
        });
        let outcome = proposals
            .submit(&[request()], FormatVersion::V1, None, Instant::now() + 10 * SHORT)
            .await;
        assert_eq!(outcome, Err(ProposeError::Unknown));
        assert_eq!(batch.await.unwrap().len(), 1);
        assert_eq!(proposals.counts().unknown, 1);
    }

    #[tokio::test]
    async fn closing_rejects_queued_and_later_requests() {
        let proposals = Arc::new(Proposals::default());
        let waiting = tokio::spawn({
            let proposals = Arc::clone(&proposals);
            let until = Instant::now() + Duration::from_secs(20);
            async move { proposals.submit(&[request()], FormatVersion::V1, None, until).await }
        });
        while proposals.counts().queued == 0 {
            tokio::task::yield_now().await;
        }
        proposals.close();
        assert_eq!(waiting.await.unwrap(), Err(ProposeError::Stopping));
        let late =
            proposals.submit(&[request()], FormatVersion::V1, None, Instant::now() + SHORT).await;
        assert_eq!(late, Err(ProposeError::Stopping));
    }
}
