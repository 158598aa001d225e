//! The format 1 bytes of this crate's private types: snapshots, history and peer messages.

#[path = "../../tests/compat/pinned/mod.rs"]
mod pinned;

use crate::codec::proof::ChallengeResponse;
use crate::error::ProposeError;
use crate::node::forward::{ForwardRequest, ForwardResponse};
use crate::store::history::Record;
use crate::store::snapshot::Section;
use crate::transport::message::{PeerRequest, PeerResponse};

#[test]
fn stored_types_and_peer_messages_keep_their_bytes() {
    let mut pinned = pinned::Pinned::open("../tests/compat/v1/variants/raft.txt");
    pinned.check::<Section>("Section");
    pinned.check::<Record>("HistoryRecord");
    pinned.check::<ChallengeResponse>("ChallengeAnswer");
    pinned.check::<PeerRequest>("PeerAsk");
    pinned.check::<PeerResponse>("PeerTold");
    pinned.check::<ForwardRequest>("What");
    pinned.check::<ForwardResponse>("Told");
    pinned.check::<Result<ForwardResponse, ProposeError>>("ForwardResult");
    pinned.finish();
}
