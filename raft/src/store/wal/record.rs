//! Log records and their on-disk encoding.
//!
//! A record is `kind: u8 | length: u32 | body`, with little-endian integers. Fields are encoded by
//! hand, so that changes to openraft's types cannot affect the files. The format is frozen: extend
//! it only by adding a kind.

use bytes::Bytes;

/// The largest payload of an entry, in bytes. It exceeds the largest request, so every entry that
/// can be proposed can be stored.
pub const PAYLOAD_BYTES_MAX: usize = 16 << 20;

/// The bytes before a record's body.
const RECORD_HEAD_BYTES: usize = 5;
/// The bytes of an entry's body before its payload.
const ENTRY_HEAD_BYTES: usize = 25;

/// An entry's index and the leader that appended it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The leader's term.
    pub term: u64,
    /// The leader's node id.
    pub node: u64,
    /// The log index. Starts at 0 and has no gaps.
    pub index: u64,
}

/// This node's vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ballot {
    /// The term of the vote.
    pub term: u64,
    /// The candidate.
    pub node: u64,
    /// Whether a quorum elected it.
    pub committed: bool,
}

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The entry's position in the log.
    pub position: Position,
    /// The payload type. The log treats the payload as opaque.
    pub kind: EntryKind,
    /// At most [`PAYLOAD_BYTES_MAX`].
    pub payload: Bytes,
}

/// The type of an entry's payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum EntryKind {
    /// An empty entry that marks a new leader.
    Blank = 0,
    /// Requests to the state machine.
    Normal = 1,
    /// A new membership.
    Membership = 2,
}

/// One change to the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Record {
    /// The node voted.
    Ballot(Ballot),
    /// An entry was appended.
    Entry(Entry),
    /// Removes all entries after this position, or all entries if `None`.
    Truncate(Option<Position>),
    /// All entries up to this one may be deleted.
    Purge(Position),
    /// All entries up to this one are known to be committed.
    Committed(Position),
    /// The node started for the n-th time.
    Incarnation(u64),
    /// The last entry before this segment.
    Last(Position),
}

impl Record {
    /// Appends the record to `out`.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&[self.kind(), 0, 0, 0, 0]);
        match self {
            Self::Ballot(ballot) => {
                out.extend_from_slice(&ballot.term.to_le_bytes());
                out.extend_from_slice(&ballot.node.to_le_bytes());
                out.push(u8::from(ballot.committed));
            }
            Self::Entry(entry) => {
                entry.position.encode(out);
                out.push(entry.kind as u8);
                out.extend_from_slice(&entry.payload);
            }
            Self::Truncate(None) => {}
            Self::Truncate(Some(position))
            | Self::Purge(position)
            | Self::Committed(position)
            | Self::Last(position) => position.encode(out),
            Self::Incarnation(number) => out.extend_from_slice(&number.to_le_bytes()),
        }
        let length = u32::try_from(out.len() - start - RECORD_HEAD_BYTES)
            .expect("a payload is bounded, and so is a record");
        out[start + 1..start + RECORD_HEAD_BYTES].copy_from_slice(&length.to_le_bytes());
    }

    /// Takes the first record off `bytes`; `None` if it is malformed or of an unknown kind.
    pub(super) fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let (head, rest) = bytes.split_first_chunk::<RECORD_HEAD_BYTES>()?;
        let [kind, length @ ..] = *head;
        let (mut body, rest) = rest.split_at_checked(u32::from_le_bytes(length) as usize)?;
        let record = match kind {
            1 => Self::Ballot(Ballot {
                term: number(&mut body)?,
                node: number(&mut body)?,
                committed: flag(&mut body)?,
            }),
            2 => Self::Entry(Entry::decode(&mut body)?),
            3 if body.is_empty() => Self::Truncate(None),
            3 => Self::Truncate(Some(Position::decode(&mut body)?)),
            4 => Self::Purge(Position::decode(&mut body)?),
            5 => Self::Committed(Position::decode(&mut body)?),
            6 => Self::Incarnation(number(&mut body)?),
            7 => Self::Last(Position::decode(&mut body)?),
            _ => return None,
        };
        *bytes = rest;
        body.is_empty().then_some(record)
    }

    fn kind(&self) -> u8 {
        match self {
            Self::Ballot(_) => 1,
            Self::Entry(_) => 2,
            Self::Truncate(_) => 3,
            Self::Purge(_) => 4,
            Self::Committed(_) => 5,
            Self::Incarnation(_) => 6,
            Self::Last(_) => 7,
        }
    }
}

impl Position {
    fn encode(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.term.to_le_bytes());
        out.extend_from_slice(&self.node.to_le_bytes());
        out.extend_from_slice(&self.index.to_le_bytes());
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let position = Self { term: number(bytes)?, node: number(bytes)?, index: number(bytes)? };
        // No log reaches the largest index, and its successor would overflow.
        (position.index < u64::MAX).then_some(position)
    }
}

impl Entry {
    /// The size of the entry's record on disk, in bytes.
    pub(super) fn record_bytes(&self) -> usize {
        RECORD_HEAD_BYTES + ENTRY_HEAD_BYTES + self.payload.len()
    }

    /// Consumes all of `bytes`.
    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let position = Position::decode(bytes)?;
        let (kind, payload) = bytes.split_first()?;
        let kind = match kind {
            0 => EntryKind::Blank,
            1 => EntryKind::Normal,
            2 => EntryKind::Membership,
            _ => return None,
        };
        let payload = Bytes::copy_from_slice(payload);
        *bytes = &[];
        Some(Self { position, kind, payload })
    }
}

fn number(bytes: &mut &[u8]) -> Option<u64> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(u64::from_le_bytes(*first))
}

fn flag(bytes: &mut &[u8]) -> Option<bool> {
    let (first, rest) = bytes.split_first()?;
    *bytes = rest;
    match first {
        0 => Some(false),
        1 => Some(true),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POSITION: Position = Position { term: 3, node: 1, index: 9 };

    fn every_kind() -> Vec<Record> {
        let payload = Bytes::from_static(b"payload");
        vec![
            Record::Ballot(Ballot { term: 3, node: 1, committed: true }),
            Record::Entry(Entry { position: POSITION, kind: EntryKind::Normal, payload }),
            Record::Truncate(None),
            Record::Truncate(Some(POSITION)),
            Record::Purge(POSITION),
            Record::Committed(POSITION),
            Record::Incarnation(2),
            Record::Last(POSITION),
        ]
    }

    #[test]
    fn records_round_trip() {
        let mut bytes = Vec::new();
        for record in every_kind() {
            record.encode(&mut bytes);
        }
        let mut rest = bytes.as_slice();
        for record in every_kind() {
            assert_eq!(Record::decode(&mut rest), Some(record));
        }
        assert!(rest.is_empty());
    }

    #[test]
    fn rejects_truncated_records() {
        for record in every_kind() {
            let mut bytes = Vec::new();
            record.encode(&mut bytes);
            for length in 0..bytes.len() {
                assert_eq!(Record::decode(&mut &bytes[..length]), None, "{record:?} {length}");
            }
        }
    }

    #[test]
    fn keeps_the_format_of_released_logs() {
        let position = "030000000000000001000000000000000900000000000000";
        let golden = [
            "01110000000300000000000000010000000000000001".to_owned(),
            format!("0220000000{position}017061796c6f6164"),
            "0300000000".to_owned(),
            format!("0318000000{position}"),
            format!("0418000000{position}"),
            format!("0518000000{position}"),
            "06080000000200000000000000".to_owned(),
            format!("0718000000{position}"),
        ];
        for (record, golden) in every_kind().into_iter().zip(golden) {
            let mut bytes = Vec::new();
            record.encode(&mut bytes);
            assert_eq!(hex::encode(&bytes), golden, "{record:?}");
        }
    }
}
