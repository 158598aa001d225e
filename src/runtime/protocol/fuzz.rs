//! F4: no message between a worker and a leader causes a panic, and every message that decodes
//! survives an encode and decode round trip.

use std::path::Path;

use quorate_fuzz::Fuzz;
use quorate_model::command::ReportTask;
use quorate_model::workflow::Resources;
use quorate_model::{
    Attempt, Containment, Dispatch, DurationMs, Epoch, FencingToken, FormatVersion, Json, Outcome,
    Registration, StopReason, TaskId, Usage, WorkerId,
};
use quorate_raft::codec::FRAME_BYTES_MAX;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::messages::{FromWorker, RenewalReceipt, ToWorker};

/// The first byte selects the sender, and the rest is a frame's payload in any format.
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
    let round_trips_in = |format: &FormatVersion| {
        let Some(message) = format.scope(|| decode::<T>(payload)) else { return false };
        // Every format reads the variants of later ones, but refuses to write them.
        let format = FormatVersion::required_by(&message).max(*format);
        let again = format.scope(|| decode::<T>(&encode(&message)));
        assert_eq!(again.expect("an encoded message decodes"), message);
        true
    };
    FormatVersion::V1.and_newer().filter(round_trips_in).count() > 0
}

/// The encoding of a connection. The target `frames` covers the framing.
fn encoding() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<{ 8 * FRAME_BYTES_MAX }>()
}

fn decode<T: DeserializeOwned>(payload: &[u8]) -> Option<T> {
    let (message, length) = bincode::serde::decode_from_slice(payload, encoding()).ok()?;
    (length == payload.len()).then_some(message)
}

fn encode<T: Serialize>(message: &T) -> Vec<u8> {
    bincode::serde::encode_to_vec(message, encoding()).expect("the format holds the message")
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
        calls: Default::default(),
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
    let encoded = || {
        let seed = |sender: u8, payload: Vec<u8>| [vec![sender], payload].concat();
        let workers = from_worker().into_iter().map(|message| seed(0, encode(&message)));
        let leaders = to_worker().into_iter().map(|message| seed(1, encode(&message)));
        workers.chain(leaders).collect::<Vec<_>>()
    };
    FormatVersion::V1.and_newer().flat_map(|format| format.scope(encoded)).collect()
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
