//! A proptest strategy that mutates valid inputs.

use proptest::collection::vec;
use proptest::prelude::{Just, Strategy, any, prop_oneof};
use proptest::sample::{Index, select};

/// Boundary values for integer decoders. 250 to 253 are around bincode's varint markers.
const EDGES: &[u8] = &[0, 1, 2, 7, 8, 0x7f, 0x80, 250, 251, 252, 253, 255];

/// Huge length prefixes in bincode's encoding: `u64::MAX`, `i64::MAX`, 1 TiB and 4 GiB.
const HUGE_LENGTHS: &[[u8; 9]] = &[
    [253, 255, 255, 255, 255, 255, 255, 255, 255],
    [253, 255, 255, 255, 255, 255, 255, 255, 127],
    [253, 0, 0, 0, 0, 0, 1, 0, 0],
    [253, 0, 0, 0, 0, 1, 0, 0, 0],
];

/// The maximum number of mutations per input.
const CHANGES_MAX: usize = 4;

/// The limit on bytes that one mutation deletes, duplicates or inserts.
const PIECE_BYTES_MAX: usize = 32;

/// The size limit of a purely random input.
const NOISE_BYTES_MAX: usize = 200;

/// A mutation at some position of an input.
#[derive(Clone, Debug)]
enum Change {
    FlipBit(u8),
    /// Replaces this many bytes with the given ones.
    Replace(usize, Vec<u8>),
    /// Duplicates this many bytes.
    Double(usize),
}

/// Generates inputs that are a few mutations away from a `valid` one, and some random noise.
pub(crate) fn mutants(valid: Vec<Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
    let changes = vec((any::<Index>(), changes(valid.clone())), 1..=CHANGES_MAX);
    let changed = (select(valid), changes).prop_map(|(mut input, changes)| {
        changes.into_iter().for_each(|(place, change)| change.make(place, &mut input));
        input
    });
    prop_oneof![15 => changed, 1 => vec(any::<u8>(), 0..NOISE_BYTES_MAX)]
}

fn changes(valid: Vec<Vec<u8>>) -> impl Strategy<Value = Change> {
    let end_of_another = (select(valid), any::<Index>())
        .prop_map(|(mut other, from)| other.split_off(from.index(other.len() + 1)));
    prop_oneof![
        (0..8_u8).prop_map(Change::FlipBit),
        (0..PIECE_BYTES_MAX).prop_map(Change::Double),
        any::<u8>().prop_map(|byte| Change::Replace(1, vec![byte])),
        select(EDGES).prop_map(|edge| Change::Replace(1, vec![edge])),
        (0..2_usize, select(HUGE_LENGTHS))
            .prop_map(|(cut, claim)| Change::Replace(cut, claim.into())),
        (0..PIECE_BYTES_MAX).prop_map(|cut| Change::Replace(cut, Vec::new())),
        vec(any::<u8>(), 1..PIECE_BYTES_MAX).prop_map(|added| Change::Replace(0, added)),
        end_of_another.prop_map(|end| Change::Replace(usize::MAX, end)),
        Just(Change::Replace(usize::MAX, Vec::new())),
    ]
}

impl Change {
    fn make(self, place: Index, input: &mut Vec<u8>) {
        let at = place.index(input.len() + 1);
        let piece = |bytes: usize| &input[at..at.saturating_add(bytes).min(input.len())];
        let (cut, added) = match self {
            Self::FlipBit(bit) => (1, piece(1).iter().map(|byte| byte ^ (1 << bit)).collect()),
            Self::Replace(cut, added) => (cut, added),
            Self::Double(bytes) => (0, piece(bytes).to_vec()),
        };
        let end = at + piece(cut).len();
        input.splice(at..end, added);
    }
}
