//! Rate limits for failed authentication.
//!
//! A token is looked up before any limit applies, so failures never lock out a valid token, even
//! one behind the same proxy. Tokens are too long to guess; their limits bound the work that wrong
//! ones cause. Passwords can be guessed, so a sign-in is charged before the password is checked.

use std::collections::VecDeque;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_model::{State, TokenDigest};
use quorate_wire::error::Code;
use tokio::time::Instant;

use crate::backend::{Backend, read_state};
use crate::server::error::ApiError;

/// Buckets per table. Keys that share a bucket share its budget, so memory is fixed and a flood of
/// new keys cannot reset the budget of another key.
const BUCKETS: usize = 8_192;

/// How long the leader's answer about an unknown token is reused.
const UNKNOWN_FOR: Duration = Duration::from_secs(10);

/// Maximum number of such answers.
const UNKNOWN_MAX: usize = 256;

/// The limits of one node.
#[derive(Debug)]
pub(crate) struct Throttle(Mutex<Tables>);

#[derive(Debug)]
struct Tables {
    token_addresses: Buckets,
    tokens: Buckets,
    sign_in_addresses: Buckets,
    names: Buckets,
    /// One bucket for all lookups of unknown tokens at the leader.
    lookups: Buckets,
    /// Tokens that were still unknown after catching up, oldest first.
    unknown: VecDeque<(TokenDigest, Instant)>,
}

/// Token buckets in the form of the generic cell rate algorithm: each holds the time at which it is
/// full again, in milliseconds since `start`.
struct Buckets {
    burst: u64,
    refill_ms: u64,
    start: Instant,
    hasher: RandomState,
    full_at: Vec<u64>,
}

impl std::fmt::Debug for Buckets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Buckets").finish_non_exhaustive()
    }
}

impl Buckets {
    fn new(count: usize, burst: u64, refill_ms: u64) -> Self {
        let (start, hasher) = (Instant::now(), RandomState::new());
        Self { burst, refill_ms, start, hasher, full_at: vec![0; count] }
    }

    fn slot(&self, key: impl Hash) -> usize {
        usize::try_from(self.hasher.hash_one(key) % self.full_at.len() as u64).unwrap_or_default()
    }

    fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_millis()).unwrap_or_default()
    }

    /// Returns the milliseconds until the bucket allows another failure.
    fn wait_ms(&self, slot: usize) -> u64 {
        self.full_at[slot].saturating_sub(self.now() + (self.burst - 1) * self.refill_ms)
    }

    fn charge(&mut self, slot: usize) {
        self.full_at[slot] = self.full_at[slot].max(self.now()) + self.refill_ms;
    }

    fn refund(&mut self, slot: usize) {
        self.full_at[slot] = self.full_at[slot].saturating_sub(self.refill_ms);
    }
}

/// Charges all of the buckets, or none if one is empty.
fn charge<const N: usize>(buckets: [(&mut Buckets, usize); N]) -> Result<(), ApiError> {
    let wait_ms = buckets.iter().map(|(table, slot)| table.wait_ms(*slot)).max().unwrap_or(0);
    if wait_ms > 0 {
        let seconds = wait_ms.div_ceil(1_000);
        let detail = format!(
            "too many failed authentication attempts; check the credentials and try again in \
             {seconds} s"
        );
        let error = ApiError::new(Code::TooManyFailures, detail);
        return Err(ApiError { retry_after_seconds: Some(seconds), ..error });
    }
    for (table, slot) in buckets {
        table.charge(slot);
    }
    Ok(())
}

/// Returns the key of an address. One IPv6 client usually has a whole /64 network.
fn network(address: &str) -> Option<(bool, u128)> {
    Some(match address.parse::<IpAddr>().ok()?.to_canonical() {
        IpAddr::V4(ip) => (false, ip.to_bits().into()),
        IpAddr::V6(ip) => (true, ip.to_bits() >> 64),
    })
}

impl Default for Throttle {
    fn default() -> Self {
        // `docs/reference/limits.md` lists these rates.
        Self(Mutex::new(Tables {
            token_addresses: Buckets::new(BUCKETS, 30, 500),
            tokens: Buckets::new(BUCKETS, 10, 1_000),
            sign_in_addresses: Buckets::new(BUCKETS, 30, 2_000),
            names: Buckets::new(BUCKETS, 5, 12_000),
            lookups: Buckets::new(1, 50, 50),
            unknown: VecDeque::new(),
        }))
    }
}

impl Throttle {
    fn tables(&self) -> MutexGuard<'_, Tables> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn charge_token(&self, from: &str, digest: TokenDigest) -> Result<(), ApiError> {
        let Tables { token_addresses, tokens, .. } = &mut *self.tables();
        let (address, token) = (token_addresses.slot(network(from)), tokens.slot(digest));
        charge([(token_addresses, address), (tokens, token)])
    }

    /// Counts a malformed or expired token. Returns `error`, or status 429 above the limit.
    pub(crate) fn reject(&self, from: &str, digest: TokenDigest, error: ApiError) -> ApiError {
        self.charge_token(from, digest).err().unwrap_or(error)
    }

    /// Whether to ask the leader about a token that this node does not know.
    fn may_look_up(&self, digest: TokenDigest) -> Result<bool, ApiError> {
        let mut tables = self.tables();
        tables.unknown.retain(|(_, at)| at.elapsed() < UNKNOWN_FOR);
        if tables.unknown.iter().any(|(known, _)| *known == digest) {
            return Ok(false);
        }
        charge([(&mut tables.lookups, 0)]).map(|()| true)
    }

    fn remember_unknown(&self, digest: TokenDigest) {
        let mut tables = self.tables();
        if tables.unknown.len() == UNKNOWN_MAX {
            tables.unknown.pop_front();
        }
        tables.unknown.push_back((digest, Instant::now()));
    }

    /// Charges a sign-in as a failure in advance, so that concurrent guesses are counted too.
    pub(crate) fn begin_sign_in(&self, from: &str, name: &str) -> Result<SignIn<'_>, ApiError> {
        let Tables { sign_in_addresses, names, .. } = &mut *self.tables();
        let (address, name) = (sign_in_addresses.slot(network(from)), names.slot(name));
        charge([(sign_in_addresses, address), (names, name)])?;
        Ok(SignIn { throttle: self, address, name })
    }
}

/// A sign-in in progress. It counts as a failure unless it is marked as successful.
#[derive(Debug)]
#[must_use]
pub(crate) struct SignIn<'a> {
    throttle: &'a Throttle,
    address: usize,
    name: usize,
}

impl SignIn<'_> {
    /// Takes back the charge.
    pub(crate) fn succeeded(self) {
        let mut tables = self.throttle.tables();
        tables.sign_in_addresses.refund(self.address);
        tables.names.refund(self.name);
    }
}

/// Looks up a token that was sent from the address `from`. On a miss, catches up and retries,
/// because the token may just have been created through another node.
pub(crate) async fn find<T>(
    throttle: &Throttle,
    backend: &dyn Backend,
    from: &str,
    digest: TokenDigest,
    lookup: impl Fn(&State) -> Option<T>,
) -> Result<Option<T>, ApiError> {
    if let Some(found) = read_state(backend, &lookup) {
        return Ok(Some(found));
    }
    throttle.charge_token(from, digest)?;
    if !throttle.may_look_up(digest)? {
        return Ok(None);
    }
    backend.catch_up().await?;
    let found = read_state(backend, &lookup);
    if found.is_none() {
        throttle.remember_unknown(digest);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: &str = "192.0.2.1";

    #[tokio::test(start_paused = true)]
    async fn guesses_at_one_name_are_limited_across_addresses() {
        let throttle = Throttle::default();
        for host in 1..=5 {
            drop(throttle.begin_sign_in(&format!("192.0.2.{host}"), "ann").unwrap());
        }
        let refused = throttle.begin_sign_in("192.0.2.6", "ann").unwrap_err();
        assert_eq!((refused.code, refused.retry_after_seconds), (Code::TooManyFailures, Some(12)));
        tokio::time::advance(Duration::from_secs(12)).await;
        drop(throttle.begin_sign_in("192.0.2.6", "ann").unwrap());
        assert!(throttle.begin_sign_in("192.0.2.6", "ann").is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn one_network_is_limited_across_names() {
        let throttle = Throttle::default();
        let guess = |n: &u32| throttle.begin_sign_in(&format!("2001:db8::{n}"), &n.to_string());
        assert_eq!((0..100).filter(|n| guess(n).is_ok()).count(), 30);
        assert_eq!(network("::ffff:192.0.2.1"), network(ADDRESS));
        assert_ne!(network("::ffff:192.0.2.2"), network(ADDRESS));
    }

    #[tokio::test(start_paused = true)]
    async fn successes_and_wrong_tokens_do_not_limit_sign_ins() {
        let throttle = Throttle::default();
        for n in 0..100 {
            drop(throttle.charge_token(ADDRESS, TokenDigest::of(&n.to_string())));
            throttle.begin_sign_in(ADDRESS, "ann").unwrap().succeeded();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn leader_lookups_are_limited_across_addresses() {
        let throttle = Throttle::default();
        let digests = (0..1_000).map(|n| TokenDigest::of(&n.to_string()));
        assert_eq!(digests.clone().filter(|one| throttle.may_look_up(*one).is_ok()).count(), 50);
        digests.for_each(|one| throttle.remember_unknown(one));
        assert_eq!(throttle.tables().unknown.len(), UNKNOWN_MAX);
    }
}
