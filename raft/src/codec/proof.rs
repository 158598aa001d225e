//! Mutual challenge-response authentication with the cluster key.
//!
//! ```text
//! caller                          host
//!   Hello                    ──►
//!                            ◄──  Greeting::Challenge(h)      h, c: random
//!   Answer { c, HMAC(h, c) } ──►
//!                            ◄──  Greeting::Welcome { HMAC(h, c) }
//! ```
//! The key is never sent, and a proof is valid only for its own connection. Later traffic is
//! neither signed nor encrypted, so this does not protect against an active man-in-the-middle.

use std::fmt;
use std::io;

use ring::{digest, hmac};
use serde::{Deserialize, Serialize};

use super::{Hello, encode};
use crate::{ClusterId, machine};

/// The secret shared by the nodes and workers of a cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ClusterKey([u8; 32]);

impl ClusterKey {
    /// Derives the key from a string. The key is only as hard to guess as the string.
    #[must_use]
    pub fn of(text: &str) -> Self {
        let mut key = [0; 32];
        key.copy_from_slice(digest::digest(&digest::SHA256, text.trim().as_bytes()).as_ref());
        Self(key)
    }

    /// Computes the proof that `side` has this key.
    fn prove(&self, side: Side, challenges: &Questions, hello: Hello) -> Proof {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.0);
        let tag = hmac::sign(&key, &encode(&(side, challenges, hello)));
        Proof(tag.as_ref().try_into().expect("HMAC-SHA-256 has 32 bytes"))
    }

    fn is_proven(&self, proof: &Proof, side: Side, challenges: &Questions, hello: Hello) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.0);
        hmac::verify(&key, &encode(&(side, challenges, hello)), &proof.0).is_ok()
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterKey")
    }
}

/// A cluster id and the key that proves membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// The cluster, or [`ClusterId::NONE`] if it is not known yet.
    pub cluster: ClusterId,
    /// `None` if authentication is disabled.
    pub key: Option<ClusterKey>,
}

impl From<ClusterId> for Credentials {
    fn from(cluster: ClusterId) -> Self {
        Self { cluster, key: None }
    }
}

/// A random nonce.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge([u8; 16]);

impl Challenge {
    pub(super) fn draw() -> io::Result<Self> {
        machine::secret().map(Self)
    }
}

/// An HMAC over both challenges, which proves possession of the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proof([u8; 32]);

/// The caller's response to a challenge.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Answer {
    /// The caller's own challenge to the host.
    challenge: Challenge,
    proof: Proof,
}

/// The proving side. It is part of the HMAC input, which prevents reflection attacks.
#[derive(Clone, Copy, Debug, Serialize)]
enum Side {
    Caller,
    Host,
}

/// The challenges of both sides.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Questions {
    by_host: Challenge,
    by_caller: Challenge,
}

/// Returns the caller's response and the challenges needed to verify the host's proof.
pub(super) fn answer(
    key: &ClusterKey,
    by_host: Challenge,
    hello: Hello,
) -> io::Result<(Answer, Questions)> {
    let questions = Questions { by_host, by_caller: Challenge::draw()? };
    let proof = key.prove(Side::Caller, &questions, hello);
    Ok((Answer { challenge: questions.by_caller, proof }, questions))
}

/// Verifies the caller's response. Returns the host's proof, or `None` if the response is invalid.
pub(super) fn judge(
    key: &ClusterKey,
    by_host: Challenge,
    answer: &Answer,
    hello: Hello,
) -> Option<Proof> {
    let questions = Questions { by_host, by_caller: answer.challenge };
    let is_proven = key.is_proven(&answer.proof, Side::Caller, &questions, hello);
    is_proven.then(|| key.prove(Side::Host, &questions, hello))
}

/// Verifies the host's proof.
pub(super) fn is_host(
    key: &ClusterKey,
    proof: &Proof,
    challenges: &Questions,
    hello: Hello,
) -> bool {
    key.is_proven(proof, Side::Host, challenges, hello)
}
