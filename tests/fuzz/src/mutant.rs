//! Inputs that are almost right, as a strategy of proptest.

use proptest::collection::vec;
use proptest::prelude::{Just, Strategy, any, prop_oneof};
use proptest::sample::{Index, select};

/// Numbers at which readers of numbers change their minds; 250 to 253 are marks of bincode.
const EDGES: &[u8] = &[0, 1, 2, 7, 8, 0x7f, 0x80, 250, 251, 252, 253, 255];

/// Lengths of what is not there, as bincode writes them: all there is, half of it, a terabyte,
/// and four gigabytes.
const CLAIMS: &[[u8; 9]] = &[
    [253, 255, 255, 255, 255, 255, 255, 255, 255],
    [253, 255, 255, 255, 255, 255, 255, 255, 127],
    [253, 0, 0, 0, 0, 0, 1, 0, 0],
    [253, 0, 0, 0, 0, 1, 0, 0, 0],
];

/// Changes to one input.
const CHANGES_MAX: usize = 4;

/// Bytes that one change cuts out, doubles or adds.
const PIECE_BYTES_MAX: usize = 32;

/// Of an input that is nothing but chance.
const NOISE_BYTES_MAX: usize = 200;

/// What is done at some place of an input.
#[derive(Clone, Debug)]
enum Change {
    FlipBit(u8),
    /// So many bytes, by these.
    Replace(usize, Vec<u8>),
    /// So many bytes.
    Double(usize),
}

/// Inputs that are a few changes away from one of those that are `sound`, and some noise.
pub(crate) fn mutants(sound: Vec<Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
    let changes = vec((any::<Index>(), changes(sound.clone())), 1..=CHANGES_MAX);
    let changed = (select(sound), changes).prop_map(|(mut input, changes)| {
        changes.into_iter().for_each(|(place, change)| change.make(place, &mut input));
        input
    });
    prop_oneof![15 => changed, 1 => vec(any::<u8>(), 0..NOISE_BYTES_MAX)]
}

fn changes(sound: Vec<Vec<u8>>) -> impl Strategy<Value = Change> {
    let end_of_another = (select(sound), any::<Index>())
        .prop_map(|(mut other, from)| other.split_off(from.index(other.len() + 1)));
    prop_oneof![
        (0..8_u8).prop_map(Change::FlipBit),
        (0..PIECE_BYTES_MAX).prop_map(Change::Double),
        any::<u8>().prop_map(|byte| Change::Replace(1, vec![byte])),
        select(EDGES).prop_map(|edge| Change::Replace(1, vec![edge])),
        (0..2_usize, select(CLAIMS)).prop_map(|(cut, claim)| Change::Replace(cut, claim.into())),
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
