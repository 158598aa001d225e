//! Secrets as the log stores them: names, placeholders and ciphertext.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::types::id::Name;

/// Identifies an encryption key without revealing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyId(pub u64);

// Stored text: part of format 1, do not reword.
impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A secret under envelope encryption.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Sealed {
    /// The cluster key that wraps the data key. All secrets of a cluster use the same one.
    pub key: KeyId,
    /// The wrapped data key.
    pub wrapped: Vec<u8>,
    /// The value, encrypted with the data key.
    pub body: Vec<u8>,
}

/// A position in a task's instructions where a secret is inserted when they are sent to a worker.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SecretSlot {
    /// The secret name.
    pub secret: Name,
    /// The string to insert into.
    pub place: SecretPlace,
    /// The byte offset in that string.
    pub at: u32,
}

/// Identifies a string in a task's instructions.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SecretPlace {
    /// An environment variable.
    Env(String),
    /// A string in the parameters, identified by a JSON pointer.
    Params(String),
}
