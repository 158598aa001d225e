//! Mutual challenge-response authentication with the cluster key.
//!
//! ```text
//! caller                          host
//!   Hello                    ──►
//!                            ◄──  HelloResponse::Challenge(h) h, c: random
//!   Answer { c, HMAC(h, c) } ──►
//!                            ◄──  HelloResponse::Welcome { HMAC(h, c) }
//! ```
//! The key is never sent, and a proof is valid only for its own connection. Inside TLS, a proof
//! also covers the channel binding, and so authenticates all later traffic. In plaintext, later
//! traffic is not protected against a man-in-the-middle.

use std::fmt;
use std::io;

use ring::{digest, hkdf, hmac};
use serde::{Deserialize, Serialize};

use super::tls::Binding;
use super::{Hello, encode};
use crate::platform;
use crate::platform::cluster_id::ClusterId;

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

    /// Derives an independent secret for the purpose that `label` names, with HKDF-SHA-256.
    #[must_use]
    #[allow(clippy::missing_panics_doc, reason = "HKDF fails only for a longer output")]
    pub fn derive(&self, label: &[u8]) -> [u8; 32] {
        let key = hkdf::Salt::new(hkdf::HKDF_SHA256, b"quorate cluster key").extract(&self.0);
        let (info, mut secret) = ([label], [0; 32]);
        let filled = key.expand(&info, hkdf::HKDF_SHA256).and_then(|it| it.fill(&mut secret));
        filled.expect("SHA-256 has 32 bytes");
        secret
    }

    /// Returns the HMAC key and input of a proof. TLS has its own key, so that a proof made in
    /// plaintext is never valid there, nor the reverse.
    fn claim(&self, side: Side, challenges: &Challenges, context: Context) -> (hmac::Key, Vec<u8>) {
        let mut input = encode(&(side, challenges, context.hello));
        let key = match context.binding {
            Some(binding) => {
                input.extend_from_slice(&binding);
                self.derive(b"quorate tls proof")
            }
            None => self.0,
        };
        (hmac::Key::new(hmac::HMAC_SHA256, &key), input)
    }

    /// Computes the proof that `side` has this key.
    fn prove(&self, side: Side, challenges: &Challenges, context: Context) -> Proof {
        let (key, input) = self.claim(side, challenges, context);
        let tag = hmac::sign(&key, &input);
        Proof(tag.as_ref().try_into().expect("HMAC-SHA-256 has 32 bytes"))
    }

    fn is_proven(
        &self,
        proof: &Proof,
        side: Side,
        challenges: &Challenges,
        context: Context,
    ) -> bool {
        let (key, input) = self.claim(side, challenges, context);
        hmac::verify(&key, &input, &proof.0).is_ok()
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
    pub(super) fn random() -> io::Result<Self> {
        platform::secret().map(Self)
    }
}

/// An HMAC over both challenges, which proves possession of the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proof([u8; 32]);

/// The caller's response to a challenge.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct ChallengeResponse {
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

/// The connection that a proof is valid for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Context {
    pub(super) hello: Hello,
    /// `None` in plaintext.
    pub(super) binding: Option<Binding>,
}

/// The challenges of both sides.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Challenges {
    by_host: Challenge,
    by_caller: Challenge,
}

/// Returns the caller's response and the challenges needed to verify the host's proof.
pub(super) fn answer(
    key: &ClusterKey,
    by_host: Challenge,
    context: Context,
) -> io::Result<(ChallengeResponse, Challenges)> {
    let questions = Challenges { by_host, by_caller: Challenge::random()? };
    let proof = key.prove(Side::Caller, &questions, context);
    Ok((ChallengeResponse { challenge: questions.by_caller, proof }, questions))
}

/// Verifies the caller's response. Returns the host's proof, or `None` if the response is invalid.
pub(super) fn verify_response(
    key: &ClusterKey,
    by_host: Challenge,
    answer: &ChallengeResponse,
    context: Context,
) -> Option<Proof> {
    let questions = Challenges { by_host, by_caller: answer.challenge };
    let is_proven = key.is_proven(&answer.proof, Side::Caller, &questions, context);
    is_proven.then(|| key.prove(Side::Host, &questions, context))
}

/// Verifies the host's proof.
pub(super) fn is_host(
    key: &ClusterKey,
    proof: &Proof,
    challenges: &Challenges,
    context: Context,
) -> bool {
    key.is_proven(proof, Side::Host, challenges, context)
}
