//! The format 1 bytes of the binary's private types: worker, file copy and keeper messages, and
//! the records that outlive a process.

#[path = "../tests/compat/pinned/mod.rs"]
mod pinned;

use quorate_api::backend::{Chunk, ReadError};

use crate::output::replicas::{Neighbour, Question, pack};
use crate::protocol::messages::{FromWorker, ToWorker};
use crate::worker::keeper::{Note, Order};
use crate::worker::{attempt, outbox};

#[test]
fn stored_types_and_worker_messages_keep_their_bytes() {
    let mut pinned = pinned::Pinned::open("tests/compat/v1/variants/worker.txt");
    pinned.check::<FromWorker>("FromWorker");
    pinned.check::<ToWorker>("ToWorker");
    pinned.check::<Question>("Question");
    pinned.check::<Result<Chunk, ReadError>>("OriginalAnswer");
    pinned.check::<Option<Chunk>>("CopyAnswer");
    pinned.check::<Vec<Neighbour>>("NeighboursAnswer");
    pinned.check::<Result<(), String>>("KeepAnswer");
    pinned.check::<Vec<pack::Entry>>("PackIndex");
    pinned.check::<Order>("Order");
    pinned.check::<Note>("Note");
    pinned.check::<attempt::Memo>("AttemptMemo");
    pinned.check::<outbox::journal::Record>("OutboxRecord");
    pinned.finish();
}
