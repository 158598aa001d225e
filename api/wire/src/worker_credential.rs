//! The format of a worker credential, and the proofs that are computed from it.
//!
//! A credential is `qw_`, 64 random hexadecimal digits and an 8-digit checksum. The proofs follow
//! SCRAM (RFC 5802), without its salt and iterations because the secret is random. Neither side
//! sends a key, and a server stores only a [`CredentialVerifier`].
//!
//! Both proofs sign a `context`, which must be unique to the connection.

use std::fmt;

use quorate_model::{CredentialId, CredentialVerifier};
use ring::hmac;
use sha2::{Digest as _, Sha256};

use crate::token;

const PREFIX: &str = "qw_";

/// A key, a signature or a proof.
pub type Bytes32 = [u8; 32];

/// The keys that a worker derives from its credential.
#[derive(Clone)]
pub struct WorkerKeys {
    client_key: Bytes32,
    verifier: CredentialVerifier,
}

impl fmt::Debug for WorkerKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkerKeys").finish_non_exhaustive()
    }
}

impl WorkerKeys {
    /// Generates a credential, and returns it with its keys.
    ///
    /// # Panics
    ///
    /// If the system random number generator fails.
    #[must_use]
    pub fn mint() -> (String, Self) {
        let text = token::mint_with(PREFIX);
        let keys = Self::derive(&text);
        (text, keys)
    }

    /// Derives the keys of a credential. Returns `None` if its prefix or checksum is wrong.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        token::is_well_formed_with(PREFIX, text).then(|| Self::derive(text))
    }

    fn derive(text: &str) -> Self {
        let derive = |label: &str| sign(text.as_bytes(), label.as_bytes());
        let client_key = derive("Client Key");
        let verifier = CredentialVerifier {
            id: CredentialId(derive("Identifier")),
            stored_key: Sha256::digest(client_key).into(),
            server_key: derive("Server Key"),
        };
        Self { client_key, verifier }
    }

    /// Returns the part that the cluster stores.
    #[must_use]
    pub fn verifier(&self) -> CredentialVerifier {
        self.verifier
    }

    /// Computes the worker's proof.
    #[must_use]
    pub fn prove(&self, context: &[u8]) -> Bytes32 {
        xor(self.client_key, sign(&self.verifier.stored_key, context))
    }

    /// Verifies the server's proof in constant time.
    #[must_use]
    pub fn is_server(&self, context: &[u8], proof: &Bytes32) -> bool {
        hmac::verify(&key(&self.verifier.server_key), context, proof).is_ok()
    }
}

/// Verifies a worker's proof in constant time. Returns the server's proof if it is valid.
#[must_use]
pub fn verify(verifier: &CredentialVerifier, context: &[u8], proof: &Bytes32) -> Option<Bytes32> {
    let signature = sign(&verifier.stored_key, context);
    let claimed: Bytes32 = Sha256::digest(xor(*proof, signature)).into();
    // The signatures match only if the claimed key is the stored key.
    let is_valid = hmac::verify(&key(&claimed), context, &signature).is_ok();
    is_valid.then(|| sign(&verifier.server_key, context))
}

fn key(bytes: &[u8]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, bytes)
}

fn sign(secret: &[u8], message: &[u8]) -> Bytes32 {
    hmac::sign(&key(secret), message).as_ref().try_into().expect("HMAC-SHA-256 has 32 bytes")
}

fn xor(one: Bytes32, other: Bytes32) -> Bytes32 {
    std::array::from_fn(|at| one[at] ^ other[at])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proofs_are_valid_only_for_their_credential_and_connection() {
        let ((text, minted), (_, other)) = (WorkerKeys::mint(), WorkerKeys::mint());
        let (keys, verifier) = (WorkerKeys::parse(&text).unwrap(), minted.verifier());
        let server = verify(&verifier, b"one", &keys.prove(b"one")).unwrap();
        assert!(keys.is_server(b"one", &server));
        assert!(!keys.is_server(b"two", &server) && !other.is_server(b"one", &server));
        assert!(!keys.is_server(b"one", &keys.prove(b"one")));
        assert_eq!(verify(&verifier, b"two", &keys.prove(b"one")), None);
        assert_eq!(verify(&verifier, b"one", &other.prove(b"one")), None);
    }

    #[test]
    fn verifier_is_not_enough_to_connect_as_a_worker() {
        let verifier = WorkerKeys::mint().1.verifier();
        for client_key in [verifier.stored_key, verifier.server_key, verifier.id.0, [0; 32]] {
            let proof = WorkerKeys { client_key, verifier }.prove(b"one");
            assert_eq!(verify(&verifier, b"one", &proof), None);
        }
    }

    #[test]
    fn credentials_and_api_tokens_are_not_interchangeable() {
        let (text, _) = WorkerKeys::mint();
        assert!(!token::is_well_formed(&text));
        for wrong in [&token::mint(), &text[..74], "", "qw_"] {
            assert!(WorkerKeys::parse(wrong).is_none(), "{wrong:?}");
        }
    }
}
