//! The format 1 bytes of the binary's private types: worker, file copy and keeper messages, and
//! the records that outlive a process.

#[path = "../tests/compat/pinned/mod.rs"]
mod pinned;

use quorate_api::backend::{Chunk, ReadError};
use quorate_runtime::output::replicas::{FileRequest, Peer, pack};
use quorate_runtime::protocol::messages::{FromWorker, ToWorker};
use quorate_worker::keeper::{KeeperEvent, KeeperRequest};
use quorate_worker::{attempt, outbox};

#[test]
fn stored_types_and_worker_messages_keep_their_bytes() {
    let mut pinned = pinned::Pinned::open("tests/compat/v1/variants/worker.txt");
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
    pinned.finish();
}
