//! F10: no message makes the agent or the keeper panic, and every message that decodes survives a
//! round trip.

use std::path::Path;

use quorate_fuzz::Fuzz;
use quorate_model::format::Since;
use quorate_model::{Containment, DurationMs, Epoch, WorkerId};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Abilities;
use super::wire::{KeeperEvent, KeeperRequest, Key, LeaseGrant, VERSION, decode, encode};
use crate::sys::BootNs;

/// The first byte selects the sender, and the rest is the message.
fn read_message(input: &[u8]) -> String {
    let Some((&speaker, message)) = input.split_first() else { return "nothing".to_owned() };
    let (who, is_understood) = if speaker.is_multiple_of(2) {
        ("the agent", is_stable::<KeeperRequest>(message))
    } else {
        ("the keeper", is_stable::<KeeperEvent>(message))
    };
    let what = if is_understood { "understood" } else { "not understood" };
    format!("{who}, {what}")
}

fn is_stable<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(bytes: &[u8]) -> bool {
    let Ok(value) = decode::<T>(bytes) else { return false };
    // Encoding fails only for an oversized message, which non-minimal integers can conceal.
    let Ok(written) = encode(&value) else { return true };
    assert_eq!(decode::<T>(&written).expect("an encoded message decodes"), value);
    true
}

fn seeds() -> Vec<Vec<u8>> {
    let (warning, deadline) = (BootNs(7_000_000_000), BootNs(10_000_000_000));
    let (worker, epoch, span) = (WorkerId(2), Epoch(300), DurationMs(10_000));
    let term = LeaseGrant { worker, epoch, span, warning, deadline };
    let orders = [
        KeeperRequest::Lease(term),
        KeeperRequest::Stop { key: Key(3), grace: DurationMs(5_000) },
        KeeperRequest::KillAll,
        KeeperRequest::Forget(vec![Key(1), Key(70_000)]),
        KeeperRequest::End,
    ];
    let (containment, abilities) = (Containment::Pidns, Since(Some(Abilities::default())));
    let notes = [
        KeeperEvent::Welcome { version: VERSION, containment, term: Some(term), abilities },
        KeeperEvent::Ready,
        KeeperEvent::Refused { key: Key(3), reason: "no such program".to_owned() },
        KeeperEvent::Late { key: Key(3) },
        KeeperEvent::Unable { key: Key(3), reason: "no processes are left".to_owned() },
    ];
    let said = |speaker, written: std::io::Result<Vec<u8>>| {
        [&[speaker], written.expect("the seed is below the size limit").as_slice()].concat()
    };
    let of_agent = orders.iter().map(|request| said(0, encode(request)));
    of_agent.chain(notes.iter().map(|event| said(1, encode(event)))).collect()
}

#[test]
fn no_message_makes_agent_or_keeper_panic() {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/fuzz/keeper");
    let demanded = &[
        "the agent, understood",
        "the agent, not understood",
        "the keeper, understood",
        "the keeper, not understood",
    ];
    Fuzz { corpus, seeds: seeds(), demanded }.run(read_message);
}
