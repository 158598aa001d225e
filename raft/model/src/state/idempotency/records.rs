//! The records of one generation, packed into 56 bytes each, plus the text of a key that is no UUID.
//!
//! A key has no allocation of its own, and neither have the usual replies, `Done` and `RunStarted`.
//! Small allocations that live for a day would pin the heap pages that finished runs have freed.
//! The stored form is a map from the key's text to a [`Record`].

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Range;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use uuid::Uuid;
use uuid::fmt::Hyphenated;

use crate::types::id::{RunId, UnixMs};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) request_hash: u64,
    pub(super) reply: Result<Reply, Rejection>,
}

/// A map from keys to records.
#[derive(Clone, Debug, Default)]
pub(super) struct Records {
    /// In the order of the keys' text.
    entries: Vec<(PackedKey, u64, PackedReply)>,
    /// The keys that are no UUIDs, in the order of their insertion.
    texts: String,
}

/// A key. It is a UUID only in lower case with hyphens, so that its text can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Key<'a> {
    Uuid(Uuid),
    Text(&'a str),
}

#[derive(Clone, Debug)]
enum PackedKey {
    Uuid(Uuid),
    /// A part of [`Records::texts`].
    Text(Range<usize>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum PackedReply {
    Done,
    RunStarted(RunId, u32),
    Other(Box<Result<Reply, Rejection>>),
}

impl Record {
    /// Whether the record is only a claim on an operation, and that claim has expired.
    pub(super) fn is_expired_claim(&self, now: UnixMs) -> bool {
        matches!(self.reply, Ok(Reply::DeedBegun { until, .. }) if until <= now)
    }
}

impl Records {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn get(&self, key: Key<'_>) -> Option<Record> {
        let (_, request_hash, reply) = &self.entries[self.find(key).ok()?];
        Some(Record { request_hash: *request_hash, reply: reply.unpack() })
    }

    /// Adds or replaces a record.
    pub(super) fn insert(&mut self, key: &str, Record { request_hash, reply }: Record) {
        let (key, reply) = (Key::from(key), PackedReply::pack(reply));
        match self.find(key) {
            Ok(at) => self.entries[at] = (self.entries[at].0.clone(), request_hash, reply),
            Err(at) => {
                let key = self.pack(key);
                self.entries.insert(at, (key, request_hash, reply));
            }
        }
    }

    pub(super) fn shrink_to_fit(&mut self) {
        self.entries.shrink_to_fit();
        self.texts.shrink_to_fit();
    }

    fn pack(&mut self, key: Key<'_>) -> PackedKey {
        match key {
            Key::Uuid(uuid) => PackedKey::Uuid(uuid),
            Key::Text(text) => {
                let start = self.texts.len();
                self.texts.push_str(text);
                PackedKey::Text(start..self.texts.len())
            }
        }
    }

    fn unpack(&self, key: &PackedKey) -> Key<'_> {
        match key {
            PackedKey::Uuid(uuid) => Key::Uuid(*uuid),
            PackedKey::Text(range) => Key::Text(&self.texts[range.clone()]),
        }
    }

    fn iter(&self) -> impl Iterator<Item = (Key<'_>, Record)> {
        self.entries.iter().map(|(key, request_hash, reply)| {
            (self.unpack(key), Record { request_hash: *request_hash, reply: reply.unpack() })
        })
    }

    fn find(&self, key: Key<'_>) -> Result<usize, usize> {
        // The keys of our own clients ascend, and so do those of a snapshot.
        if self.entries.last().is_none_or(|(last, ..)| self.unpack(last).compare(key).is_lt()) {
            return Err(self.len());
        }
        self.entries.binary_search_by(|(known, ..)| self.unpack(known).compare(key))
    }
}

/// Ignores the order of insertion, which a snapshot does not keep.
impl PartialEq for Records {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Records {}

impl<'a> From<&'a str> for Key<'a> {
    fn from(text: &'a str) -> Self {
        let is_plain =
            text.len() == Hyphenated::LENGTH && !text.bytes().any(|b| b.is_ascii_uppercase());
        match Uuid::try_parse(text) {
            Ok(uuid) if is_plain => Self::Uuid(uuid),
            Ok(_) | Err(_) => Self::Text(text),
        }
    }
}

impl Key<'_> {
    fn with_text<T>(self, read: impl FnOnce(&str) -> T) -> T {
        match self {
            Self::Uuid(uuid) => read(uuid.hyphenated().encode_lower(&mut [0; Hyphenated::LENGTH])),
            Self::Text(text) => read(text),
        }
    }

    /// Compares the texts. UUIDs have the same order as their texts.
    fn compare(self, other: Key<'_>) -> Ordering {
        if let (Self::Uuid(left), Key::Uuid(right)) = (self, other) {
            return left.cmp(&right);
        }
        self.with_text(|left| other.with_text(|right| left.cmp(right)))
    }
}

impl PackedReply {
    fn pack(reply: Result<Reply, Rejection>) -> Self {
        match reply {
            Ok(Reply::Done) => Self::Done,
            Ok(Reply::RunStarted { run, version }) => Self::RunStarted(run, version),
            other => Self::Other(Box::new(other)),
        }
    }

    fn unpack(&self) -> Result<Reply, Rejection> {
        match self {
            Self::Done => Ok(Reply::Done),
            &Self::RunStarted(run, version) => Ok(Reply::RunStarted { run, version }),
            Self::Other(reply) => (**reply).clone(),
        }
    }
}

impl Serialize for Key<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.with_text(|text| serializer.serialize_str(text))
    }
}

/// Hashes like the stored form, so that a state keeps its hash across releases.
impl Hash for Records {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.len().hash(hasher);
        for (key, record) in self.iter() {
            key.with_text(|text| (text, record).hash(hasher));
        }
    }
}

impl Serialize for Records {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de> Deserialize<'de> for Records {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for Records {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map of idempotency keys")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((key, record)) = map.next_entry::<String, Record>()? {
            self.insert(&key, record);
        }
        self.shrink_to_fit();
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    const UUID: &str = "[09af]{2}000000-0000-7000-8000-00000000000[0aA]";

    fn record(number: u8) -> Record {
        let reply = match number % 3 {
            0 => Ok(Reply::Done),
            1 => Ok(Reply::RunStarted { run: RunId(Uuid::max()), version: number.into() }),
            _ => Err(Rejection::BadKey { bytes_max: number.into() }),
        };
        Record { request_hash: number.into(), reply }
    }

    fn encode(value: &impl Serialize) -> Vec<u8> {
        bincode::serde::encode_to_vec(value, bincode::config::standard()).unwrap()
    }

    proptest! {
        #[test]
        fn behaves_and_encodes_like_a_map_of_strings(
            inserted in prop::collection::vec(
                (prop_oneof![UUID, "[09afé-]{1,3}", "[0f]{32}"], any::<u8>()),
                0..40,
            ),
            absent in UUID,
        ) {
            let (mut records, mut map) = (Records::default(), BTreeMap::new());
            for (key, number) in inserted {
                records.insert(&key, record(number));
                map.insert(key, record(number));
            }
            for key in map.keys().chain([&absent]) {
                prop_assert_eq!(records.get(key.as_str().into()), map.get(key).cloned());
            }
            let bytes = encode(&map);
            prop_assert_eq!(&encode(&records), &bytes);
            let decoded = bincode::serde::decode_from_slice(&bytes, bincode::config::standard());
            prop_assert_eq!(decoded.ok(), Some((records, bytes.len())));
        }
    }

    #[test]
    fn a_record_takes_56_bytes() {
        assert_eq!(size_of::<(PackedKey, u64, PackedReply)>(), 56);
    }
}
