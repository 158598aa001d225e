//! The released bytes of worker, file and keeper messages, and of the records that outlive a
//! worker process. `raft/src/compat_tests.rs` checks the log, snapshots and peer messages.

use quorate_api::backend::{Chunk, ReadError};
use quorate_model::{FormatVersion, Outline, RunRecord};
use quorate_pinned::{Pinned, compare};
use quorate_runtime::output::copies::{Holding, Miss, Presence};
use quorate_runtime::output::manifest::ListedFile;
use quorate_runtime::output::replicas::{FileRequest, Peer, pack};
use quorate_runtime::output::retention::Verdicts;
use quorate_runtime::protocol::credential::{CredentialProof, CredentialResponse};
use quorate_runtime::protocol::messages::{FromWorker, ToWorker};
use quorate_runtime::protocol::project::{FilePart, InputFile};
use quorate_wire::view::CopiesView;
use quorate_worker::keeper::{KeeperEvent, KeeperRequest};
use quorate_worker::{attempt, outbox};
use serde::{Deserialize, Serialize};

#[test]
fn stored_types_and_worker_messages_keep_their_bytes() {
    let mut pinned = Pinned::open("worker.txt");
    pinned.check::<FromWorker>("FromWorker");
    pinned.check::<ToWorker>("ToWorker");
    pinned.check::<FileRequest>("Question");
    pinned.check::<Result<Chunk, ReadError>>("OriginalAnswer");
    pinned.check::<Option<Chunk>>("CopyAnswer");
    pinned.check::<Vec<Peer>>("NeighboursAnswer");
    pinned.check::<Result<(), String>>("KeepAnswer");
    pinned.check::<Vec<pack::Entry>>("PackIndex");
    pinned.check::<KeeperRequest>("Order");
    pinned.check::<KeeperEvent>("Note");
    pinned.check::<attempt::Memo>("AttemptMemo");
    pinned.check::<outbox::journal::Record>("OutboxRecord");
    let v2 = FormatVersion::V2;
    pinned.check_since::<CredentialProof>(v2, "CredentialProof");
    pinned.check_since::<CredentialResponse>(v2, "CredentialResponse");
    pinned.check_since::<Result<FilePart, ReadError>>(v2, "FilePartResponse");
    pinned.check_since::<Result<Vec<InputFile>, ReadError>>(v2, "InputsResponse");
    pinned.check_since::<Result<Verdicts, String>>(v2, "RetentionResponse");
    let v3 = FormatVersion::V3;
    pinned.check_since::<Result<FilePart, Miss>>(v3, "CopyReadResponse");
    pinned.check_since::<Presence>(v3, "Presence");
    pinned.check_since::<(u64, Vec<Holding>)>(v3, "InspectResponse");
    pinned.check_since::<Result<(), ReadError>>(v3, "RepairResponse");
    pinned.check_since::<Result<Vec<u8>, ReadError>>(v3, "ResumeResponse");
    pinned.check_since::<CopiesView>(v3, "CountResponse");
    pinned.check_since::<Vec<ListedFile>>(v3, "Manifest");
    pinned.finish();
}

/// The history holds these as plain bytes, so the samples of its records do not reach them.
#[test]
fn records_of_dates_keep_their_bytes() {
    let mut pinned = Pinned::open("dates.txt");
    pinned.check_since::<RunRecord>(FormatVersion::V4, "RunRecord");
    pinned.check_since::<Outline>(FormatVersion::V4, "Outline");
    pinned.finish();
}

const SAMPLE: &str = "000102 Span{from:1,to:2}";

#[test]
fn appended_variants_and_skipped_fields_pass() {
    #[derive(Serialize, Deserialize)]
    enum Grown {
        Span {
            from: u8,
            to: u8,
            #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
            step: Option<u8>,
        },
        Appended,
    }
    assert_eq!(compare::<Grown>(SAMPLE), Ok(()));
}

#[test]
fn reordered_added_and_removed_fields_fail() {
    #[derive(Serialize, Deserialize)]
    enum Swapped {
        Span { to: u8, from: u8 },
    }
    #[derive(Serialize, Deserialize)]
    enum Inserted {
        Other { from: u8, to: u8 },
        Span { from: u8, to: u8 },
    }
    #[derive(Serialize, Deserialize)]
    enum Added {
        Span { from: u8, to: u8, step: Option<u8> },
    }
    #[derive(Serialize, Deserialize)]
    enum Removed {
        Span { from: u8 },
    }
    assert!(compare::<Swapped>(SAMPLE).unwrap_err().starts_with("decodes to another value"));
    assert!(compare::<Inserted>(SAMPLE).unwrap_err().starts_with("decodes to another value"));
    assert!(compare::<Added>(SAMPLE).unwrap_err().starts_with("cannot decode"));
    assert!(compare::<Removed>(SAMPLE).unwrap_err().starts_with("decoded only 2 of 3 bytes"));
}
