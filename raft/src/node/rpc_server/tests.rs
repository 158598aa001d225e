//! Plays the leader against one follower, with message orders that a real cluster rarely produces.

use openraft::EntryPayload;
use quorate_model::State;

use super::*;
use crate::codec::FrameReader;
use crate::options::{Options, Start};
use crate::store::snapshot::{SnapshotStore, sections_for_peer};
use crate::transport::append::Appended;
use crate::types::{LeaderId, LogId, RaftEntry, SnapshotMeta, StoredMembership, Vote};

const PATIENCE: Duration = Duration::from_secs(20);

fn id(term: u64, index: u64) -> LogId {
    LogId { leader_id: LeaderId { term, node_id: 1 }, index }
}

fn heartbeat(term: u64, after: LogId, commit: LogId) -> AppendEntriesRequest<TypeConfig> {
    AppendEntriesRequest {
        vote: Vote::new_committed(term, 1),
        prev_log_id: Some(after),
        leader_commit: Some(commit),
        entries: Vec::new(),
    }
}

fn blanks(term: u64, indexes: impl Iterator<Item = u64>) -> Vec<RaftEntry> {
    let blank = |index| RaftEntry { log_id: id(term, index), payload: EntryPayload::Blank };
    indexes.map(blank).collect()
}

struct Follower {
    node: Node,
    _dir: tempfile::TempDir,
}

impl Follower {
    /// A follower with the entries 0 to 9 of term 1, which are committed up to 2.
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let start = Start::Join { node_id: 2, cluster_id: ClusterId::random().unwrap() };
        let node = Node::open(Options::new(dir.path(), "127.0.0.1:0", start)).await.unwrap();
        let follower = Self { node, _dir: dir };
        let mut first = heartbeat(1, id(1, 0), id(1, 2));
        (first.prev_log_id, first.entries) = (None, blanks(1, 0..=9));
        follower.append(first).await;
        follower.assert_applies(id(1, 2)).await;
        follower
    }

    /// Sends the requests on a new connection, and returns the last response.
    async fn call(&self, requests: Vec<PeerRequest>) -> PeerResponse {
        let (queue, mut queued) = mpsc::channel(1);
        let mut session = PeerSession {
            inner: Arc::clone(&self.node.inner),
            frames: Frames { queue, format: FormatVersion::LATEST },
            greeted: Some(2),
            appends: None,
            incoming: None,
        };
        let mut frame = Vec::new();
        for request in requests {
            assert!(session.handle(0, request).await);
            frame = tokio::time::timeout(PATIENCE, queued.recv()).await.unwrap().unwrap();
        }
        FrameReader::new(&frame[..]).next::<(u64, PeerResponse)>().await.unwrap().unwrap().1
    }

    async fn append(&self, request: AppendEntriesRequest<TypeConfig>) {
        let response = self.call(vec![PeerRequest::Append(request.into())]).await;
        assert!(matches!(response, PeerResponse::Append(Appended::Success)));
    }

    /// Sends a snapshot as the leader of `term`, and returns whether it was acknowledged.
    async fn install(&self, term: u64, last: LogId) -> bool {
        let (dir, vote) = (tempfile::tempdir().unwrap(), Vote::new_committed(term, 1));
        let meta =
            SnapshotMeta { last_log_id: Some(last), last_membership: StoredMembership::default() };
        let file = SnapshotStore::open(dir.path()).unwrap().write(&meta, &State::default());
        let mut requests = Vec::new();
        let mut emit = |section| {
            requests.push(PeerRequest::Snapshot(vote, section));
            Ok(())
        };
        sections_for_peer(&file.unwrap(), &self.node.inner.replica.history, &mut emit).unwrap();
        matches!(self.call(requests).await, PeerResponse::Installed(done) if done.vote == vote)
    }

    async fn assert_applies(&self, last: LogId) {
        let replica = &self.node.inner.replica;
        replica.wait_applied(LogIndex(last.index), Instant::now() + PATIENCE).await;
        assert_eq!(replica.last(), Some(last));
    }
}

#[tokio::test]
async fn a_later_leaders_commit_index_does_not_commit_an_old_leaders_entries() {
    for wrap in [PeerRequest::Stream, PeerRequest::Append] {
        let follower = Follower::start().await;
        follower.call(vec![wrap(heartbeat(1, id(1, 9), id(3, 12)).into())]).await;

        let mut replacement = heartbeat(3, id(1, 2), id(3, 12));
        replacement.entries = blanks(3, 3..=12);
        follower.append(replacement).await;
        follower.assert_applies(id(3, 12)).await;
        let log = follower.node.inner.log.lock().unwrap().clone().unwrap();
        assert_eq!(log.page(3, 4).unwrap()[0].0.term, 3);
    }
}

#[tokio::test]
async fn the_missing_entries_can_follow_a_conflict_on_the_same_connection() {
    let follower = Follower::start().await;
    let too_far = heartbeat(2, id(1, 12), id(1, 2));
    let mut missing = heartbeat(2, id(1, 9), id(1, 12));
    missing.entries = blanks(1, 10..=12);
    let requests = [too_far, missing].map(|request| PeerRequest::Stream(request.into()));
    assert!(matches!(follower.call(requests.into()).await.into_stream(), Ok(Ok(_))));
    follower.assert_applies(id(1, 12)).await;
}

#[tokio::test]
async fn a_later_leaders_snapshot_under_an_old_vote_does_not_stop_the_node() {
    let follower = Follower::start().await;
    assert!(!follower.install(1, id(3, 20)).await);
    assert!(follower.install(3, id(3, 20)).await);
    follower.assert_applies(id(3, 20)).await;
}

#[tokio::test]
async fn entries_after_a_snapshot_that_ends_inside_the_log_are_applied() {
    let follower = Follower::start().await;
    assert!(follower.install(1, id(1, 5)).await);
    follower.append(heartbeat(1, id(1, 9), id(1, 9))).await;
    follower.assert_applies(id(1, 9)).await;
}

#[tokio::test]
async fn a_deposed_leaders_snapshot_is_not_kept_for_the_next_start() {
    let follower = Follower::start().await;
    follower.append(heartbeat(3, id(1, 2), id(1, 2))).await;
    assert!(!follower.install(2, id(2, 5)).await);
    assert!(follower.node.inner.replica.snapshots.list().unwrap().is_empty());
}

#[tokio::test]
async fn overlapping_snapshots_are_each_acknowledged_only_when_applied() {
    let follower = Follower::start().await;
    let install = async |last| {
        assert!(follower.install(2, last).await);
        assert!(follower.node.inner.replica.last() >= Some(last));
    };
    let probe = follower.append(heartbeat(2, id(1, 7), id(1, 2)));
    tokio::join!(probe, install(id(2, 20)), install(id(2, 20)), install(id(2, 30)));

    let mut next = heartbeat(2, id(2, 30), id(2, 31));
    next.entries = blanks(2, 31..=31);
    follower.append(next).await;
    follower.assert_applies(id(2, 31)).await;
}
