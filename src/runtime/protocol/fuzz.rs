//! F4: no message between a worker and a leader causes a panic, and every message that decodes
//! survives an encode and decode round trip.

use std::path::Path;

use futures_util::FutureExt as _;
use quorate_fuzz::Fuzz;
use quorate_model::command::ReportTask;
use quorate_model::workflow::Resources;
use quorate_model::{
    Attempt, Containment, Dispatch, DurationMs, Epoch, FencingToken, Json, Outcome, Registration,
    StopReason, TaskId, Usage, WorkerId,
};
use quorate_raft::codec::{FrameReader, FrameWriter};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::messages::{FromWorker, RenewalReceipt, ToWorker};

/// The first byte selects the sender, and the rest is the frame's payload.
fn read_message(input: &[u8]) -> String {
    let Some((&sender, payload)) = input.split_first() else { return "nothing".to_owned() };
    let (sender_name, is_understood) = if sender.is_multiple_of(2) {
        ("a worker", round_trips::<FromWorker>(payload))
    } else {
        ("a leader", round_trips::<ToWorker>(payload))
    };
    let outcome = if is_understood { "understood" } else { "not understood" };
    format!("{sender_name}, {outcome}")
}

fn round_trips<T>(payload: &[u8]) -> bool
where
    T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug,
{
    let length = u32::try_from(payload.len()).expect("an input is small");
    let checksum = crc32c::crc32c(payload).to_le_bytes();
    let frame = [&length.to_le_bytes(), &checksum, payload].concat();
    let Some(message) = receive::<T>(&frame) else { return false };
    assert_eq!(receive::<T>(&send(&message)).expect("an encoded message decodes"), message);
    true
}

fn receive<T: DeserializeOwned>(frame: &[u8]) -> Option<T> {
    let read = FrameReader::new(frame).next::<T>().now_or_never();
    read.expect("reading from memory never blocks").ok().flatten()
}

fn send<T: Serialize>(message: &T) -> Vec<u8> {
    let mut frame = Vec::new();
    let sent = FrameWriter::new(&mut frame).send(message).now_or_never();
    sent.expect("writing to memory never blocks").expect("the message fits in a frame");
    frame
}

fn from_worker() -> Vec<FromWorker> {
    let (worker, epoch) = (WorkerId(2), Epoch(300));
    let report = ReportTask {
        task: TaskId::default(),
        attempt: Attempt(1),
        token: FencingToken(70_000),
        worker,
        epoch,
        outcome: Outcome::Succeeded { outputs: Some(Json::new(&serde_json::json!({"n": 1}))) },
        usage: Usage::default(),
        is_job_over: Default::default(),
        error: Default::default(),
        files: Default::default(),
    };
    vec![
        FromWorker::Register {
            key: "registration 1".to_owned(),
            last: Some(Registration { worker, epoch }),
            name: "node".parse().expect("a name"),
            labels: [("disk".parse().expect("a name"), "ssd".to_owned())].into(),
            slots: 4,
            resources: Resources { cpu_millis: 4_000, memory_bytes: 1 << 33 },
            containment: Containment::Pidns,
            kinds: Default::default(),
        },
        FromWorker::Resume { worker, epoch },
        FromWorker::Renew {
            sent_at: u64::MAX,
            heard: Some(RenewalReceipt { sent_at: 1, at: u64::MAX }),
            isolation: Default::default(),
            kinds: Default::default(),
            version: Default::default(),
        },
        FromWorker::Leaving,
        FromWorker::Report { sequence: 9, report },
        FromWorker::Release,
    ]
}

fn to_worker() -> Vec<ToWorker> {
    let (worker, epoch) = (WorkerId(2), Epoch(300));
    let (task, attempt, token) = (TaskId::default(), Attempt(1), FencingToken(70_000));
    let dispatch = Dispatch { task, attempt, token, worker, epoch };
    vec![
        ToWorker::NotLeader { leader: Some("127.0.0.1:1".to_owned()) },
        ToWorker::Registered { worker, epoch, lease: DurationMs(10_000) },
        ToWorker::Refused { reason: "gone".to_owned(), forget_id: true },
        ToWorker::Renewed { sent_at: 1 },
        ToWorker::Stop { dispatch, reason: StopReason::Cancelled },
        ToWorker::Recorded { sequence: 9 },
    ]
}

fn seeds() -> Vec<Vec<u8>> {
    /// The size of a frame header.
    const HEADER_BYTES: usize = 8;
    let seed = |sender: u8, frame: Vec<u8>| [&[sender], &frame[HEADER_BYTES..]].concat();
    let workers = from_worker().into_iter().map(|message| seed(0, send(&message)));
    workers.chain(to_worker().into_iter().map(|message| seed(1, send(&message)))).collect()
}

#[test]
fn no_message_makes_worker_or_leader_panic() {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/fuzz/session");
    let demanded = &[
        "a worker, understood",
        "a worker, not understood",
        "a leader, understood",
        "a leader, not understood",
    ];
    Fuzz { corpus, seeds: seeds(), demanded }.run(read_message);
}
