//! The encoding of keeper messages and outbox records, which agents of other releases also read.
//!
//! These values carry no format version. A value is written in format 1 unless it uses a newer
//! field. Such a field must come last in the value: an older release then ignores it as trailing
//! bytes, and this release recognizes an older value by the missing bytes.

use bincode::config::Config;
use bincode::error::{DecodeError, EncodeError};
use quorate_model::FormatVersion;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Encodes a value in the oldest format that can hold it.
pub(super) fn encode(value: &impl Serialize) -> Result<Vec<u8>, EncodeError> {
    let encode = || bincode::serde::encode_to_vec(value, bincode::config::standard());
    let formats = FormatVersion::V2.and_newer();
    formats.fold(FormatVersion::V1.scope(encode), |done, next| done.or_else(|_| next.scope(encode)))
}

/// Decodes a value in the newest format for which it has enough bytes.
pub(super) fn decode<T: DeserializeOwned>(
    bytes: &[u8],
    config: impl Config,
) -> Result<T, DecodeError> {
    let decode = || bincode::serde::decode_from_slice(bytes, config).map(|(value, _)| value);
    let older = (FormatVersion::V1.0..FormatVersion::LATEST.0).rev().map(FormatVersion);
    older.fold(FormatVersion::LATEST.scope(decode), |done, next| {
        done.or_else(|_| next.scope(decode))
    })
}
