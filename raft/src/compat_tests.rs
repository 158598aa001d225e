//! The released bytes of the log, snapshots, history and peer messages.

use quorate_model::workflow::Definition;
use quorate_model::{Answer, AuditRecord, Command, Entry, Rejection, Reply, Run, State};
use quorate_pinned::Pinned;

use crate::codec::proof::ChallengeResponse;
use crate::codec::{Hello, HelloResponse};
use crate::error::ProposeError;
use crate::node::forward::{ForwardRequest, ForwardResponse};
use crate::store::history::Record;
use crate::store::snapshot::Section;
use crate::transport::message::{PeerRequest, PeerResponse};

#[test]
fn public_types_keep_their_bytes() {
    let mut pinned = Pinned::open("public.txt");
    // The history stores runs, definitions and audit records.
    pinned.check::<Definition>("Definition");
    pinned.check::<Run>("Run");
    pinned.check::<AuditRecord>("Deed");
    // The log stores entries. Snapshots store the state, which includes cached replies.
    pinned.check::<Command>("Command");
    pinned.check::<Reply>("Reply");
    pinned.check::<Rejection>("Rejection");
    pinned.check::<Entry>("Entry");
    pinned.check::<Answer>("Answer");
    pinned.check::<State>("State");
    pinned.check::<Hello>("Hello");
    pinned.check::<HelloResponse>("Greeting");
    pinned.check_message::<ProposeError>("ProposeError");
    pinned.finish();
}

#[test]
fn stored_types_and_peer_messages_keep_their_bytes() {
    let mut pinned = Pinned::open("raft.txt");
    pinned.check::<Section>("Section");
    pinned.check::<Record>("HistoryRecord");
    pinned.check::<ChallengeResponse>("ChallengeAnswer");
    // These samples also cover the entries of the log.
    pinned.check::<PeerRequest>("PeerAsk");
    pinned.check_message::<PeerResponse>("PeerTold");
    pinned.check_message::<ForwardRequest>("What");
    pinned.check_message::<ForwardResponse>("Told");
    pinned.check_message::<Result<ForwardResponse, ProposeError>>("ForwardResult");
    pinned.finish();
}
