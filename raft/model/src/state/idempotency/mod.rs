//! The idempotency cache: keys of recent requests and their replies.
//!
//! Keys are kept in generations. Expiry then has no per-key cost and needs no timer in the log, and
//! a snapshot's copy of the state shares all but the newest generation.

mod records;

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::types::id::{DurationMs, UnixMs};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use records::{Record, Records};

/// The longest idempotency key, in bytes.
pub const KEY_BYTES_MAX: usize = 255;

/// The minimum time that a reply is kept: the customary one day.
const KEY_TTL: DurationMs = DurationMs(24 * 3_600_000);

/// How long a generation accepts keys, and so how long a key may outlive [`KEY_TTL`].
const GENERATION_SPAN: DurationMs = DurationMs(3_600_000);

/// Maximum number of keys per generation. Bounds what a request copies after a snapshot.
const GENERATION_KEYS_MAX: usize = 20_000;

/// Maximum number of generations: a million keys, or 56 MB if they are UUIDs. Beyond that the
/// oldest expire early, which takes more than eleven requests per second for a whole day.
const GENERATIONS_MAX: usize = 50;

/// Distinguishes a repeated request from a new one. Kept for a day.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyKey {
    /// Chosen by the client; 1 to [`KEY_BYTES_MAX`] bytes.
    pub key: String,
    /// A hash of the request, to detect a key that is reused for a different request.
    pub request_hash: u64,
}

/// The recently used keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct IdempotencyCache {
    /// Oldest first.
    generations: VecDeque<Generation>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Generation {
    begun: UnixMs,
    records: Arc<Records>,
}

impl IdempotencyCache {
    /// Returns the cached reply, if the request was seen before.
    ///
    /// # Errors
    ///
    /// Fails if the key is invalid, or was used for a different request.
    pub(crate) fn cached_answer(
        &self,
        now: UnixMs,
        key: &IdempotencyKey,
    ) -> Result<Option<Result<Reply, Rejection>>, Rejection> {
        let IdempotencyKey { key, request_hash } = key;
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            let bytes_max = u32::try_from(KEY_BYTES_MAX).unwrap_or(u32::MAX);
            return Err(Rejection::BadKey { bytes_max });
        }
        match self.record(key).filter(|record| !record.is_expired_claim(now)) {
            Some(record) if record.request_hash != *request_hash => {
                Err(Rejection::KeyReused { key: key.clone() })
            }
            Some(record) => Ok(Some(record.reply)),
            None => Ok(None),
        }
    }

    /// Caches the reply to a new request.
    pub(crate) fn insert(
        &mut self,
        now: UnixMs,
        key: IdempotencyKey,
        reply: Result<Reply, Rejection>,
    ) {
        let IdempotencyKey { key, request_hash } = key;
        let takes_more = |young: &Generation| {
            young.records.len() < GENERATION_KEYS_MAX && now.since(young.begun) < GENERATION_SPAN
        };
        if !self.generations.back().is_some_and(takes_more) {
            if let Some(old) = self.generations.back_mut() {
                Arc::make_mut(&mut old.records).shrink_to_fit();
            }
            self.generations.push_back(Generation { begun: now, records: Arc::default() });
        }
        if let Some(young) = self.generations.back_mut() {
            Arc::make_mut(&mut young.records).insert(&key, Record { request_hash, reply });
        }
    }

    /// Replaces a claim with the operation's result, if `claim` still owns it.
    pub(crate) fn complete_claim(
        &mut self,
        now: UnixMs,
        key: String,
        claim: u64,
        reply: Result<Reply, Rejection>,
    ) {
        let Some(Record { request_hash, reply: Ok(Reply::DeedBegun { claim: known, .. }) }) =
            self.record(&key)
        else {
            return;
        };
        if known == claim {
            self.insert(now, IdempotencyKey { key, request_hash }, reply);
        }
    }

    /// Returns the latest record for a key. A result may be in a newer generation than its claim.
    fn record(&self, key: &str) -> Option<Record> {
        let key = key.into();
        self.generations.iter().rev().find_map(|old| old.records.get(key))
    }

    /// Drops expired generations.
    pub(crate) fn evict_expired(&mut self, now: UnixMs) {
        let is_over = |old: &Generation| now.since(old.begun).0 >= KEY_TTL.0 + GENERATION_SPAN.0;
        while self.generations.len() > GENERATIONS_MAX
            || self.generations.front().is_some_and(is_over)
        {
            self.generations.pop_front();
        }
    }

    /// Lets the keys that were stored under a later time expire as if they were stored at `to`.
    pub(crate) fn set_time_back(&mut self, to: UnixMs) {
        self.generations.iter_mut().for_each(|one| one.begun = one.begun.min(to));
    }

    /// Returns the number of records kept.
    pub(crate) fn count(&self) -> usize {
        self.generations.iter().map(|one| one.records.len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: usize) -> IdempotencyKey {
        IdempotencyKey { key: format!("k{number}"), request_hash: 0 }
    }

    #[test]
    fn oldest_keys_are_evicted_beyond_a_million() {
        let mut keys = IdempotencyCache::default();
        let most = GENERATION_KEYS_MAX * GENERATIONS_MAX;
        for number in 0..=most {
            keys.evict_expired(UnixMs(0));
            keys.insert(UnixMs(0), key(number), Ok(Reply::Done));
        }
        keys.evict_expired(UnixMs(0));
        assert!(keys.count() <= most);
        assert_eq!(keys.cached_answer(UnixMs(0), &key(0)), Ok(None));
        assert_eq!(keys.cached_answer(UnixMs(0), &key(most)), Ok(Some(Ok(Reply::Done))));
    }

    #[test]
    fn clone_shares_all_but_the_newest_generation() {
        let mut keys = IdempotencyCache::default();
        for number in 0..=GENERATION_KEYS_MAX {
            keys.insert(UnixMs(0), key(number), Ok(Reply::Done));
        }
        let copy = keys.clone();
        keys.insert(UnixMs(0), key(usize::MAX), Ok(Reply::Done));
        let shared =
            |at: usize| Arc::ptr_eq(&keys.generations[at].records, &copy.generations[at].records);
        assert!(shared(0) && !shared(1));
    }
}
