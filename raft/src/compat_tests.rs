//! The format 1 bytes of this crate's private types: snapshots, history and peer messages.

#[path = "../../tests/compat/pinned/mod.rs"]
mod pinned;

use crate::codec::proof::Answer;
use crate::error::ProposeError;
use crate::node::forward::{Told, What};
use crate::store::history::Record;
use crate::store::snapshot::Section;
use crate::transport::message::{PeerAsk, PeerTold};

#[test]
fn stored_types_and_peer_messages_keep_their_bytes() {
    let mut pinned = pinned::Pinned::open("../tests/compat/v1/variants/raft.txt");
    pinned.check::<Section>("Section");
    pinned.check::<Record>("HistoryRecord");
    pinned.check::<Answer>("ChallengeAnswer");
    pinned.check::<PeerAsk>("PeerAsk");
    pinned.check::<PeerTold>("PeerTold");
    pinned.check::<What>("What");
    pinned.check::<Told>("Told");
    pinned.check::<Result<Told, ProposeError>>("ForwardResult");
    pinned.finish();
}
