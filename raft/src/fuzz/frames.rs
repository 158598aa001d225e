//! F4: fuzzes a peer connection, starting at its first frame.

use futures_util::FutureExt as _;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::vote::RaftLeaderId as _;
use quorate_fuzz::Fuzz;
use quorate_model::command::CancelRun;
use quorate_model::{Command, FormatVersion, IdempotencyKey, LogIndex, Request, RunId};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{corpus, seal_frames};
use crate::codec::{self, FrameReader, Hello, HelloResponse, PROTOCOL, Service, append_frame};
use crate::node::forward::ForwardRequest;
use crate::platform::cluster_id::ClusterId;
use crate::store::peers::{PeerClaim, PeerWatermark};
use crate::store::snapshot::Section;
use crate::transport::message::PeerRequest;
use crate::types::{LeaderId, LogEntry, LogId, Payload, RaftEntry, Vote};

/// The first byte selects whether checksums are repaired. The rest is frames.
fn read_connection(input: &[u8]) -> String {
    let Some((&mode, bytes)) = input.split_first() else { return "nothing".to_owned() };
    let mut bytes = bytes.to_vec();
    if mode % 2 == 1 {
        seal_frames(&mut bytes);
    }
    let mut reader = FrameReader::new(bytes.as_slice());
    let mut decoded = 0;
    loop {
        let read = reader.next_payload().now_or_never().expect("in-memory reads never block");
        match read {
            Ok(Some(payload)) => decoded += FormatVersion::LATEST.scope(|| messages(&payload)),
            Ok(None) => return format!("an end after {} messages", decoded.min(2)),
            Err(error) => return error.to_string().replace(|c: char| c.is_ascii_digit(), ""),
        }
    }
}

/// Counts the peer message types that the payload decodes as.
fn messages(payload: &[u8]) -> usize {
    usize::from(is_stable::<Hello>(payload))
        + usize::from(is_stable::<HelloResponse>(payload))
        + usize::from(is_stable::<(u64, PeerRequest)>(payload))
        + usize::from(is_stable::<(u64, (u64, ForwardRequest))>(payload))
}

/// Whether the payload decodes as `T`. Panics if the value does not survive a round trip.
fn is_stable<T: Serialize + DeserializeOwned>(payload: &[u8]) -> bool {
    let Ok(value) = codec::decode::<T>(payload) else { return false };
    let written = codec::encode(&value);
    let again: T = codec::decode(&written).expect("an encoded value decodes");
    assert_eq!(codec::encode(&again), written, "the round trip changed the value");
    true
}

fn log_id(index: u64) -> LogId {
    LogId { leader_id: LeaderId::new(3, 1), index }
}

fn peer_requests() -> Vec<PeerRequest> {
    let vote = Vote::new_committed(3, 1);
    let entry = |index| RaftEntry {
        log_id: log_id(index),
        payload: Payload::Normal(LogEntry(vec![1, 250, 0].into())),
    };
    let append = AppendEntriesRequest {
        vote,
        prev_log_id: Some(log_id(300)),
        entries: vec![entry(301), entry(302)],
        leader_commit: Some(log_id(300)),
    };
    let past = PeerWatermark { incarnation: 3, mark: 0xfeed, floor: 70_000 };
    vec![
        PeerRequest::Stream(append.clone().into()),
        PeerRequest::Append(append.into()),
        PeerRequest::Vote(VoteRequest::new(Vote::new(4, 2), Some(log_id(302))).into()),
        PeerRequest::PreVote(VoteRequest::new(Vote::new(4, 2), None).into()),
        PeerRequest::Snapshot(vote, Section::State(vec![7; 40].into())),
        PeerRequest::Snapshot(vote, Section::End(2)),
        PeerRequest::Greet(PeerClaim { node: 2, past, last: 70_001 }),
        PeerRequest::Forgot(past),
    ]
}

fn forward_requests() -> Vec<ForwardRequest> {
    let run = RunId(uuid::Uuid::from_u128(7));
    let cancel = Command::CancelRun(CancelRun {
        run,
        reason: "no".to_owned(),
        by: String::new(),
        grace: None,
        is_bulk: Default::default(),
    });
    let key = Some(IdempotencyKey { key: "k".to_owned(), request_hash: 300 });
    vec![
        ForwardRequest::Propose(Box::new(Request { key, ..cancel.into() })),
        ForwardRequest::ReadIndex,
        ForwardRequest::Join { address: "127.0.0.1:1".to_owned(), voter: true },
        ForwardRequest::Announce { address: "127.0.0.1:1".to_owned(), voter: true },
        ForwardRequest::Remove { node: 3 },
        ForwardRequest::Transfer { to: Some(2) },
        ForwardRequest::History { after: None, applied: LogIndex(9) },
    ]
}

fn seeds() -> Vec<Vec<u8>> {
    let hello = Hello { protocol: PROTOCOL, cluster: ClusterId(0xc1), service: Service::Raft };
    let with_hello = |mode| {
        let mut bytes = vec![mode];
        append_frame(&mut bytes, &hello).expect("a hello is small");
        bytes
    };
    let with = |mut bytes: Vec<u8>, message: &dyn Fn(&mut Vec<u8>)| {
        message(&mut bytes);
        bytes
    };
    let mut seeds = vec![with_hello(0)];
    for mode in 0..2 {
        for request in peer_requests() {
            seeds.push(with(with_hello(mode), &|bytes| {
                append_frame(bytes, &(5_u64, &request)).expect("the request fits in a frame");
            }));
        }
        for request in forward_requests() {
            seeds.push(with(with_hello(mode), &|bytes| {
                append_frame(bytes, &(5_u64, (1_000_u64, &request)))
                    .expect("the request fits in a frame");
            }));
        }
    }
    seeds
}

#[test]
fn malformed_frames_never_panic() {
    let demanded = &["an end after 2", "connection closed in the middle", "corrupt frame"];
    Fuzz { corpus: corpus("frames"), seeds: seeds(), demanded }.run(read_connection);
}
