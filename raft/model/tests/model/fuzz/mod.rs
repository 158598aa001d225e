//! F1: applying any log never panics, preserves the invariants and is deterministic.

mod template;

use std::path::Path;

use quorate_fuzz::Fuzz;
use quorate_model::{Entry, FormatVersion, LogIndex, State, UnixMs};

use crate::random_commands::RandomCommands;
use crate::rng::Rng;

/// Entries per seed input: enough for a run to start, fail and finish.
const SEED_ENTRIES: u64 = 40;

/// The allocation limit for decoding, so that a small input cannot claim a huge entry.
const DECODED_BYTES_MAX: usize = 1 << 20;

fn config() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<DECODED_BYTES_MAX>()
}

/// Decodes and applies consecutive entries until one fails to decode.
fn apply_entries(input: &[u8]) -> String {
    let (mut state, mut again) = (State::default(), State::default());
    let (mut rest, mut index, mut answers, mut refusals) = (input, 0, 0, 0);
    while let Ok((entry, read)) = bincode::serde::decode_from_slice::<Entry, _>(rest, config()) {
        rest = &rest[read..];
        index += 1;
        let applied = state.apply(LogIndex(index), entry.clone());
        assert_eq!(state.check(), Ok(()), "after entry {index}");
        again.apply(LogIndex(index), entry);
        answers += applied.answers.len();
        refusals += applied.answers.iter().filter(|answer| answer.reply.is_err()).count();
        if rest.is_empty() {
            break;
        }
    }
    assert_eq!(state.hash(), again.hash(), "a replay produced a different state");
    let (format, plain) = (FormatVersion::LATEST, bincode::config::standard());
    let written = format.scope(|| bincode::serde::encode_to_vec(&state, plain));
    let written = written.expect("a state can be written");
    let (read, _) = format
        .scope(|| bincode::serde::decode_from_slice(&written, plain))
        .expect("what was written can be read");
    assert_eq!(state, read, "the state does not survive a snapshot");
    let some = |count| if count == 0 { "no" } else { "some" };
    let end = if rest.is_empty() { "whole" } else { "broken off" };
    format!("{} entries, {} refused, {end}", some(answers), some(refusals))
}

fn seeds() -> Vec<Vec<u8>> {
    let seed = |seed| {
        let (mut commands, mut state) = (RandomCommands::new(Rng::new(seed)), State::default());
        let entries = (1..=SEED_ENTRIES).flat_map(|index| {
            let (at, mut requests) = commands.entry(&state);
            // The inputs, like the stored corpus, are in format 1.
            requests.retain(|request| FormatVersion::required_by(request) == FormatVersion::V1);
            let entry = Entry { proposed_at: UnixMs(at), requests };
            commands.remember(state.apply(LogIndex(index), entry.clone()).effects);
            bincode::serde::encode_to_vec(&entry, config()).expect("an entry can be written")
        });
        entries.collect()
    };
    (0..16).map(seed).collect()
}

#[test]
fn no_log_makes_apply_panic() {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/fuzz/apply");
    let demanded = &["some entries, some refused, whole", "some entries, some refused, broken off"];
    Fuzz { corpus, seeds: seeds(), demanded }.run(apply_entries);
}
