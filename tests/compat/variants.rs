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
    // Only the samples of these three messages reach all variants of the stored types below.
    pinned.check::<FromWorker>("FromWorker");
    pinned.check::<ToWorker>("ToWorker");
    pinned.check::<FileRequest>("Question");
    pinned.check_message::<Result<Chunk, ReadError>>("OriginalAnswer");
    pinned.check_message::<Option<Chunk>>("CopyAnswer");
    pinned.check_message::<Vec<Peer>>("NeighboursAnswer");
    pinned.check_message::<Result<(), String>>("KeepAnswer");
    pinned.check::<Vec<pack::Entry>>("PackIndex");
    pinned.check::<KeeperRequest>("Order");
    pinned.check::<KeeperEvent>("Note");
    pinned.check::<attempt::Memo>("AttemptMemo");
    pinned.check::<outbox::journal::Record>("OutboxRecord");
    pinned.check_message::<CredentialProof>("CredentialProof");
    pinned.check_message::<CredentialResponse>("CredentialResponse");
    pinned.check_message::<Result<FilePart, ReadError>>("FilePartResponse");
    pinned.check_message::<Result<Vec<InputFile>, ReadError>>("InputsResponse");
    pinned.check_message::<Result<Verdicts, String>>("RetentionResponse");
    pinned.check_message::<Result<FilePart, Miss>>("CopyReadResponse");
    pinned.check_message::<Presence>("Presence");
    pinned.check_message::<(u64, Vec<Holding>)>("InspectResponse");
    pinned.check_message::<Result<(), ReadError>>("RepairResponse");
    pinned.check_message::<Result<Vec<u8>, ReadError>>("ResumeResponse");
    pinned.check_message::<CopiesView>("CountResponse");
    pinned.check_since::<Vec<ListedFile>>(FormatVersion::V3, "Manifest");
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
