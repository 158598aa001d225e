//! How both ends of a connection prove that they belong to the cluster.
//!
//! ```text
//! caller                          host
//!   Hello                    ──►
//!                            ◄──  Greeting::Challenge(h)      h, c: random
//!   Answer { c, HMAC(h, c) } ──►
//!                            ◄──  Greeting::Welcome { HMAC(h, c) }
//! ```
//! The key itself is never sent, and a proof is good for its connection only. What is said
//! afterwards is neither signed nor encrypted: whoever can change what others send is not kept out.

use std::fmt;
use std::io;

use ring::{digest, hmac};
use serde::{Deserialize, Serialize};

use super::{Hello, encode};
use crate::{ClusterId, machine};

/// What the nodes and the workers of a cluster share, and nobody else has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ClusterKey([u8; 32]);

impl ClusterKey {
    /// The key that a text stands for. It is as hard to guess as that.
    #[must_use]
    pub fn of(text: &str) -> Self {
        let mut key = [0; 32];
        key.copy_from_slice(digest::digest(&digest::SHA256, text.trim().as_bytes()).as_ref());
        Self(key)
    }

    /// What `side` has to say to prove that it has this key.
    fn prove(&self, side: Side, about: &Questions, hello: Hello) -> Proof {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.0);
        let tag = hmac::sign(&key, &encode(&(side, about, hello)));
        Proof(tag.as_ref().try_into().expect("HMAC-SHA-256 has 32 bytes"))
    }

    fn is_proven(&self, proof: &Proof, side: Side, about: &Questions, hello: Hello) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.0);
        hmac::verify(&key, &encode(&(side, about, hello)), &proof.0).is_ok()
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterKey")
    }
}

/// Which cluster one belongs to, and how that is proven.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// Which; [`ClusterId::NONE`] if it is not known yet.
    pub cluster: ClusterId,
    /// `None` where nobody is asked for a proof.
    pub key: Option<ClusterKey>,
}

impl From<ClusterId> for Credentials {
    fn from(cluster: ClusterId) -> Self {
        Self { cluster, key: None }
    }
}

/// A number that was never asked before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge([u8; 16]);

impl Challenge {
    pub(super) fn draw() -> io::Result<Self> {
        machine::secret().map(Self)
    }
}

/// What only who has the key can say of a challenge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proof([u8; 32]);

/// What the caller says to a challenge.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Answer {
    /// Its own, for the host.
    challenge: Challenge,
    proof: Proof,
}

/// Who proves: neither can send back what the other has said.
#[derive(Clone, Copy, Debug, Serialize)]
enum Side {
    Caller,
    Host,
}

/// What both have asked.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Questions {
    by_host: Challenge,
    by_caller: Challenge,
}

/// The caller's answer, and what it expects to be proven in turn.
pub(super) fn answer(
    key: &ClusterKey,
    by_host: Challenge,
    hello: Hello,
) -> io::Result<(Answer, Questions)> {
    let questions = Questions { by_host, by_caller: Challenge::draw()? };
    let proof = key.prove(Side::Caller, &questions, hello);
    Ok((Answer { challenge: questions.by_caller, proof }, questions))
}

/// The host's proof; `None` if the answer is not that of one who has the key.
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

/// Whether the host has the key, too.
pub(super) fn is_host(key: &ClusterKey, proof: &Proof, asked: &Questions, hello: Hello) -> bool {
    key.is_proven(proof, Side::Host, asked, hello)
}
