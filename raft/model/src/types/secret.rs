//! Secrets as the log stores them: names, placeholders and ciphertext.

use std::fmt;

use serde::{Deserialize, Serialize, Serializer};

use crate::format::since;
use crate::types::id::Name;
use crate::types::secret_source::SecretSource;

/// Minimum length of a secret. Masking shorter values would clutter logs and hide nothing.
const BYTES_MIN: usize = 4;

/// Maximum length of a secret: half of the size limit for a task's environment.
const BYTES_MAX: usize = 32 * 1024;

/// Checks the length of a secret's value.
///
/// # Errors
///
/// A message for the user, which does not quote the value.
pub fn check_secret_length(value: &str) -> Result<(), String> {
    if (BYTES_MIN..=BYTES_MAX).contains(&value.len()) {
        return Ok(());
    }
    Err(format!(
        "a secret must be {BYTES_MIN} to {BYTES_MAX} bytes, but this one has {}; shorter values \
         cannot be masked in logs",
        value.len()
    ))
}

/// Identifies an encryption key without revealing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyId(pub u64);

// Stored text: part of format 1, do not reword.
impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Marks a [`Sealed`] whose body is a reference, and which no key encrypts.
const NO_KEY: KeyId = KeyId(u64::MAX);

/// A secret under envelope encryption, or a reference to its [source](Self::source).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Sealed {
    /// The cluster key that wraps the data key. All secrets of a cluster use the same one.
    #[serde(serialize_with = "serialize_key")]
    pub key: KeyId,
    /// The wrapped data key.
    pub wrapped: Vec<u8>,
    /// The value, encrypted with the data key.
    pub body: Vec<u8>,
}

impl Sealed {
    /// Returns the stored form of a reference.
    #[must_use]
    pub fn from_source(source: &SecretSource) -> Self {
        Self { key: NO_KEY, wrapped: Vec::new(), body: source.to_string().into_bytes() }
    }

    /// Whether the value itself is stored, under [`key`](Self::key).
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.key != NO_KEY
    }

    /// Returns where the value is read from, unless it is stored.
    #[must_use]
    pub fn source(&self) -> Option<SecretSource> {
        let reference = (!self.is_encrypted()).then_some(&self.body)?;
        str::from_utf8(reference).ok()?.parse().ok()
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn serialize_key<S: Serializer>(key: &KeyId, serializer: S) -> Result<S::Ok, S::Error> {
    if *key == NO_KEY { since::<5, _, _>(key, serializer) } else { key.serialize(serializer) }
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
