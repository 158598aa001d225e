//! Value encoding. Bincode is an implementation detail of this module.

use std::io;

use bincode::error::EncodeError;
use quorate_model::{Entry, FormatVersion, UnixMs};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{FRAME_BYTES_MAX, FrameError};
use crate::types::LogEntry;

/// Allocation limit for decoding one frame. A small integer takes up to eight times more space in
/// memory than in a frame.
const DECODED_BYTES_MAX: usize = 8 * FRAME_BYTES_MAX;

/// Bincode with variable-length integers and a limit on the allocation that a forged length can
/// cause.
fn encoding() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<DECODED_BYTES_MAX>()
}

/// Encodes a value.
///
/// # Panics
///
/// If the value's `Serialize` implementation fails, which none of ours does.
pub(crate) fn encode<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    append(value, &mut bytes).expect("our types serialize");
    bytes
}

/// Appends a value to `bytes`. Each type of writer would get its own copy of every `Serialize`.
pub(super) fn append<T: Serialize + ?Sized>(
    value: &T,
    bytes: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    bincode::serde::encode_into_writer(value, Appender(bytes), bincode::config::standard())
}

struct Appender<'a>(&'a mut Vec<u8>);

impl bincode::enc::write::Writer for Appender<'_> {
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        // Most values take one byte, for which a call of `memcpy` is several times slower.
        match bytes {
            [byte] => self.0.push(*byte),
            _ => self.0.extend_from_slice(bytes),
        }
        Ok(())
    }
}

/// Encodes a value of any size in the oldest format that can hold it, but not older than `floor`.
///
/// # Panics
///
/// If the value fails to serialize in the latest format, which none of ours does.
pub(crate) fn encode_oldest<T: Serialize + ?Sized>(
    floor: FormatVersion,
    value: &T,
) -> (FormatVersion, Vec<u8>) {
    let attempt = |format: FormatVersion| {
        let mut bytes = Vec::new();
        format.scope(|| append(value, &mut bytes)).ok().map(|()| (format, bytes))
    };
    floor.and_newer().find_map(attempt).expect("the latest format holds every value")
}

/// Decodes a value that takes up all of `bytes`.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, FrameError> {
    let (value, rest) = decode_prefix(bytes)?;
    if rest.is_empty() {
        return Ok(value);
    }
    Err(FrameError::Malformed(format!("{} trailing bytes", rest.len())))
}

/// Decodes a value at the start of `bytes` and returns it with the remaining bytes.
pub(crate) fn decode_prefix<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), FrameError> {
    let (value, read) = bincode::serde::decode_from_slice(bytes, encoding())
        .map_err(|error| FrameError::Malformed(error.to_string()))?;
    Ok((value, &bytes[read..]))
}

/// Builds a log entry from requests already encoded in `format`. The format is the first byte.
pub(crate) fn encode_entry<'a>(
    format: FormatVersion,
    proposed_at: UnixMs,
    requests: impl ExactSizeIterator<Item = &'a [u8]>,
) -> LogEntry {
    let mut bytes = vec![format.0];
    // Encode an `Entry` field by field. A sequence is its length followed by its elements.
    bytes.extend(encode(&proposed_at));
    bytes.extend(encode(&(requests.len() as u64)));
    for request in requests {
        bytes.extend_from_slice(request);
    }
    LogEntry(bytes.into())
}

/// Decodes a log entry.
pub(crate) fn decode_entry(entry: &LogEntry) -> Result<Entry, FrameError> {
    let Some((&format, body)) = entry.0.split_first() else {
        return Err(FrameError::Malformed("empty entry".into()));
    };
    let format = FormatVersion(format);
    if !format.is_supported() {
        return Err(FrameError::Malformed(format!("unsupported entry format {format}")));
    }
    format.scope(|| decode(body))
}

/// Encodes a value of any size into `writer`.
pub(crate) fn encode_into<T: Serialize + ?Sized>(
    value: &T,
    writer: &mut dyn io::Write,
) -> io::Result<()> {
    let (mut writer, config) = (io::BufWriter::new(writer), bincode::config::standard());
    bincode::serde::encode_into_std_write(value, &mut writer, config).map_err(io::Error::other)?;
    writer.into_inner().map(drop).map_err(io::IntoInnerError::into_error)
}

/// Decodes a value of any size from a reader that holds at most `bytes` bytes.
///
/// A valid checksum does not make the input trustworthy. Allocation is bounded because a failed
/// allocation, which a forged length could cause, aborts the process.
pub(crate) fn decode_from<T: DeserializeOwned>(
    reader: &mut impl io::Read,
    bytes: u64,
) -> io::Result<T> {
    const MIB: usize = 1 << 20;
    // Bincode needs a constant limit, so there are a few size classes. Each allows 16 times its
    // input size, because small integers take more space in memory.
    match bytes {
        0..=0xf_ffff => decode_within::<T, { 16 * MIB }>(reader),
        0x10_0000..=0xfff_ffff => decode_within::<T, { 4_096 * MIB }>(reader),
        0x1000_0000.. => decode_within::<T, { 1_048_576 * MIB }>(reader),
    }
}

fn decode_within<T: DeserializeOwned, const BYTES_MAX: usize>(
    reader: &mut impl io::Read,
) -> io::Result<T> {
    let config = bincode::config::standard().with_limit::<BYTES_MAX>();
    bincode::serde::decode_from_std_read(reader, config)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))
}

#[cfg(test)]
mod tests {
    use quorate_model::command::{CancelRun, MintNodeId};
    use quorate_model::{Command, IdempotencyKey, Request, RunId};

    use super::*;

    fn sample() -> Entry {
        let key = IdempotencyKey { key: "k".into(), request_hash: 300 };
        let run = RunId(uuid::Uuid::from_u128(7));
        let cancel = Command::CancelRun(CancelRun {
            run,
            reason: "no".into(),
            by: "ann".into(),
            grace: None,
            is_bulk: Default::default(),
        });
        let mint = Request::from(Command::MintNodeId(MintNodeId {}));
        let requests = vec![Request { key: Some(key), ..cancel.into() }, mint];
        Entry { proposed_at: UnixMs(1_000), requests }
    }

    fn encoded(entry: &Entry) -> LogEntry {
        let requests: Vec<Vec<u8>> = entry.requests.iter().map(encode).collect();
        encode_entry(FormatVersion::V1, entry.proposed_at, requests.iter().map(Vec::as_slice))
    }

    #[test]
    fn entry_of_encoded_requests_is_an_encoded_entry() {
        let entry = sample();
        let bytes = encoded(&entry);
        assert_eq!(bytes.0[1..], encode(&entry));
        assert_eq!(decode_entry(&bytes).unwrap(), entry);
    }

    #[test]
    fn keeps_the_format_of_released_entries() {
        assert_eq!(
            hex::encode(encoded(&sample()).0),
            "01fbe8030201016bfb2c0100031000000000000000000000000000000007026e6f03616e6e0000000b"
        );
    }

    #[test]
    fn rejects_malformed_entries() {
        let valid = encoded(&sample()).0.to_vec();
        for length in 0..valid.len() {
            let cut = LogEntry(valid[..length].to_vec().into());
            assert!(decode_entry(&cut).is_err(), "{length} bytes");
        }
        let longer = LogEntry([&valid[..], &[0]].concat().into());
        assert!(decode_entry(&longer).is_err());
        let later = LogEntry([&[200], &valid[1..]].concat().into());
        assert!(decode_entry(&later).unwrap_err().to_string().contains("format 200"));
    }

    #[test]
    fn rejects_forged_length_without_allocating() {
        let mut text = vec![253];
        for length in [u64::MAX, u64::MAX / 2, 1 << 46, 1 << 36] {
            text.truncate(1);
            text.extend(length.to_le_bytes());
            assert!(decode_from::<String>(&mut text.as_slice(), text.len() as u64).is_err());
        }
    }
}
