//! Binary deltas: a target expressed as new bytes and copies from a base.
//!
//! A delta is a sequence of steps, each of them `(literal, from, length)` in bincode. A step
//! appends the literal, and then a range of the base followed by the target so far. Copies from the
//! target matter because a definition holds each script twice: compiled, and in its source.
//!
//! Deltas are in the replicated state, so the exact output of [`between`] is part of format 3.

use std::ops::Range;

use bincode::config::standard;

/// The block sizes of the search for copies. Long blocks go first, because in repetitive text a
/// short block usually matches at the wrong place.
const BLOCK_BYTES: [usize; 2] = [256, 16];

/// The odd multiplier of the rolling hash.
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// Bounds the memory that a forged delta can take. A log entry is far smaller.
const TEXT_BYTES_MAX: usize = 1 << 30;

/// A range of the target that repeats earlier bytes.
struct Match {
    to: Range<usize>,
    from: usize,
}

/// Returns the delta that turns `base` into `target`. It is empty if they are equal. Takes linear
/// time.
pub(super) fn between(base: &[u8], target: &[u8]) -> Box<[u8]> {
    if base == target {
        return Box::default();
    }
    let text = [base, target].concat();
    let head = common(base.iter(), target.iter());
    let tail = common(base.iter().rev(), target[head..].iter().rev());
    let mut matches = vec![
        Match { to: base.len()..base.len() + head, from: 0 },
        Match { to: text.len() - tail..text.len(), from: base.len() - tail },
    ];
    for block in BLOCK_BYTES {
        let index = BlockIndex::new(&text, block);
        let mut done = base.len();
        for known in std::mem::take(&mut matches) {
            while let Some(found) = index.first_match(done..known.to.start) {
                done = found.to.end;
                matches.push(found);
            }
            done = known.to.end;
            matches.push(known);
        }
    }
    let (mut delta, mut done) = (Vec::new(), base.len());
    for Match { to, from } in matches {
        let step = (&text[done..to.start], from, to.len());
        bincode::encode_into_std_write(step, &mut delta, standard()).expect("a vector grows");
        done = to.end;
    }
    // A copy, because shrinking the vector would leave a hole beside a long-lived allocation.
    delta.as_slice().into()
}

/// Turns the base in `text` into the target. Returns `None` if the delta does not fit the base.
pub(super) fn apply(mut text: Vec<u8>, mut delta: &[u8]) -> Option<Vec<u8>> {
    let replaced = if delta.is_empty() { 0 } else { text.len() };
    while !delta.is_empty() {
        let ((literal, from, length), read): ((&[u8], usize, usize), _) =
            bincode::borrow_decode_from_slice(delta, standard()).ok()?;
        delta = &delta[read..];
        text.extend_from_slice(literal);
        let end = from.checked_add(length)?;
        if end > text.len() || text.len() + length > TEXT_BYTES_MAX {
            return None;
        }
        text.extend_from_within(from..end);
    }
    text.drain(..replaced);
    Some(text)
}

/// A hash index of the aligned blocks of a text.
struct BlockIndex<'a> {
    text: &'a [u8],
    block: usize,
    /// The offset of the first block with each hash, or `usize::MAX`.
    slots: Vec<usize>,
}

impl<'a> BlockIndex<'a> {
    fn new(text: &'a [u8], block: usize) -> Self {
        let slots = vec![usize::MAX; (2 * text.len() / block + 2).next_power_of_two()];
        let mut index = Self { text, block, slots };
        for (number, bytes) in text.chunks_exact(block).enumerate().rev() {
            let slot = index.slot(hash(bytes));
            index.slots[slot] = number * block;
        }
        index
    }

    fn slot(&self, hash: u64) -> usize {
        usize::try_from(hash >> (u64::BITS - self.slots.len().ilog2())).unwrap_or_default()
    }

    fn first_match(&self, gap: Range<usize>) -> Option<Match> {
        let (text, block) = (&self.text[..gap.end], self.block);
        let mut rolling = hash(text.get(gap.start..gap.start + block)?);
        let weight = (0..block).fold(1, |weight, _| roll(weight, 0));
        let mut at = gap.start;
        loop {
            let from = self.slots[self.slot(rolling)];
            if from.saturating_add(block) <= at && text[from..][..block] == text[at..][..block] {
                let after = common(text[from..at].iter(), text[at..].iter());
                // The source must end before the copy starts.
                let earliest = gap.start.max(from + after);
                let before = common(text[..from].iter().rev(), text[earliest..at].iter().rev());
                return Some(Match { to: at - before..at + after, from: from - before });
            }
            let rest = rolling.wrapping_sub(weight.wrapping_mul(u64::from(text[at])));
            rolling = roll(rest, *text.get(at + block)?);
            at += 1;
        }
    }
}

fn hash(bytes: &[u8]) -> u64 {
    bytes.iter().copied().fold(0, roll)
}

fn roll(hash: u64, byte: u8) -> u64 {
    hash.wrapping_add(u64::from(byte)).wrapping_mul(MULTIPLIER)
}

/// Counts the leading bytes that are equal.
fn common<'a>(one: impl Iterator<Item = &'a u8>, other: impl Iterator<Item = &'a u8>) -> usize {
    one.zip(other).take_while(|(one, other)| one == other).count()
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn script(lines: Range<u64>) -> String {
        lines.map(|line| format!("echo 'loading partition {line}' >> \"$LOG_FILE\"\n")).collect()
    }

    proptest! {
        #[test]
        fn delta_rebuilds_any_arrangement_of_pieces(
            pieces in vec(vec(0..3_u8, 0..600), 6),
            base in vec(0..4_usize, 0..8),
            target in vec(0..6_usize, 0..8),
        ) {
            let [base, target]: [Vec<u8>; 2] =
                [base, target].map(|all| all.iter().flat_map(|&at| pieces[at].clone()).collect());
            let delta = between(&base, &target);
            prop_assert_eq!(apply(base, &delta), Some(target));
        }
    }

    #[test]
    fn distant_edits_in_repetitive_text_cost_little() {
        let base = script(0..2_000);
        let target = [script(0..5), script(6..900), "exit\n".into(), script(900..1_990)].concat();
        let delta = between(base.as_bytes(), target.as_bytes());
        assert!(delta.len() < 64, "{} bytes", delta.len());
        assert_eq!(apply(base.into(), &delta), Some(target.into()));
    }

    #[test]
    fn keeps_the_stored_form_of_a_delta() {
        let delta =
            between(b"<0123456789abcdefghijklmnopqrstuvwxyz>", b"<[cdefghijklmnopqrstuvw]>");
        assert_eq!(*delta, [0, 0, 1, 1, b'[', 13, 21, 1, b']', 37, 1]);
    }

    #[test]
    fn rejects_a_truncated_delta_and_a_copy_beyond_the_base() {
        assert_eq!(apply(b"abc".into(), &[0, 1, 2]), Some(b"bc".into()));
        assert_eq!(apply(b"abc".into(), &[0, 1, 3]), None);
        assert_eq!(apply(b"abc".into(), &[9, 1]), None);
    }
}
