//! The wire protocol: handshake, checksummed frames and payload encoding.
//!
//! ```text
//! connection = "QUORATE1" frame(Hello) ◄─► frame(HelloResponse), then frames both ways;
//!              if the cluster has a key, mutual authentication precedes the final HelloResponse
//! frame      = length: u32 LE | crc32c(payload): u32 LE | payload: bincode
//! ```
//!
//! Raft peers and worker sessions both use it, in plaintext or inside TLS (see [`Security`]). This
//! module guarantees that frames arrive intact and from the right cluster. Each service defines its
//! own messages.

mod encoding;
mod handshake;
pub(crate) mod proof;
mod security;
mod tls;
mod version;

use std::io;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use quorate_model::FormatVersion;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio_util::sync::CancellationToken;

use crate::platform::cluster_id::ClusterId;

pub(crate) use encoding::{
    decode, decode_entry, decode_from, decode_prefix, encode, encode_entry, encode_into,
    encode_oldest,
};
pub use handshake::{
    Accepted, Unverified, accept, accept_for, accept_plain, accept_tls, connect, dial,
    dial_unverified,
};
pub use proof::{Challenge, ClusterKey, Credentials, Proof};
use security::HeldKey;
pub use security::{Endpoint, Security};
pub use tls::{is_internal, tls_provider};
pub use version::{PROTOCOL, PROTOCOL_MIN};

/// The first bytes of every framed connection. With TLS, they follow its handshake.
pub const MAGIC: [u8; 8] = *b"QUORATE1";

/// The largest payload of a frame: twice the largest log entry.
pub const FRAME_BYTES_MAX: usize = 24 * 1024 * 1024;

/// Bytes before the payload: length and checksum.
const HEADER_BYTES: usize = 8;

/// The read size, and the most that a buffer grows ahead of the data actually received.
const READ_BYTES: usize = 64 * 1024;

/// The service that a connection uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Service {
    /// Between members: votes, log entries, snapshots.
    Raft,
    /// Proposals, read indexes and membership changes, forwarded to the leader.
    Forward,
    /// The session of a worker.
    Worker,
    /// Transfer of attempt logs and artifacts between nodes.
    Files,
}

/// The first frame that the caller sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The protocol that the caller offers, from [`PROTOCOL_MIN`] to [`PROTOCOL`].
    pub protocol: u32,
    /// Must match the accepting node's cluster. Workers and joining nodes may send
    /// [`ClusterId::NONE`] if they do not know it yet.
    pub cluster: ClusterId,
    /// The requested service.
    pub service: Service,
}

/// The accepting node's response to a [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HelloResponse {
    /// The handshake succeeded.
    Welcome {
        /// The accepting node's cluster.
        cluster: ClusterId,
        /// Proof that the accepting node has the cluster key, if it sent a challenge.
        proof: Option<Proof>,
    },
    /// The connection is refused for the given reason.
    Refusal(String),
    /// The caller must prove that it has the cluster key.
    Challenge(Challenge),
    /// The connection is refused because the accepting node belongs to this other cluster.
    Elsewhere(ClusterId),
}

/// Why a connection could not be established or was lost.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// An I/O error occurred.
    #[error("connection lost")]
    Io(#[from] io::Error),
    /// The connection closed in the middle of a frame.
    #[error("connection closed in the middle of a frame")]
    Torn,
    /// The connection does not start with [`MAGIC`].
    #[error("the peer does not use the Quorate protocol")]
    NotQuorate,
    /// A frame exceeds the size limit.
    #[error("frame of {bytes} bytes exceeds the limit of {bytes_max}")]
    TooLarge {
        /// The declared size.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The checksum does not match.
    #[error("corrupt frame: checksum mismatch")]
    Damaged,
    /// The payload could not be encoded or decoded.
    #[error("malformed frame: {0}")]
    Malformed(String),
    /// The timeout expired.
    #[error("no data received within {0:?}")]
    Late(Duration),
    /// The peer disconnected instead of answering the challenge, as a reachability probe does.
    #[error("the peer disconnected when asked for the cluster key")]
    Left,
    /// One side refused the handshake.
    #[error("refused: {0}")]
    Refused(String),
    /// The two sides belong to different clusters, regardless of their keys.
    #[error(
        "refused: the server belongs to cluster {asked}, but the connecting node or worker belongs \
     to {asker}"
    )]
    OtherCluster {
        /// The accepting node's cluster.
        asked: ClusterId,
        /// The caller's cluster.
        asker: ClusterId,
    },
}

/// A connection that has completed the handshake.
#[derive(Debug)]
pub struct Connection<S> {
    /// Incoming frames.
    pub reader: FrameReader<ReadHalf<S>>,
    /// Outgoing frames.
    pub writer: FrameWriter<WriteHalf<S>>,
    /// The accepting node's cluster.
    pub cluster: ClusterId,
}

impl<S: AsyncRead + AsyncWrite> Connection<S> {
    fn new(stream: S, cluster: ClusterId) -> Self {
        let (read, write) = tokio::io::split(stream);
        Self { reader: FrameReader::new(read), writer: FrameWriter::new(write), cluster }
    }

    /// Makes the connection fail once the key that authenticated it is removed.
    fn close_with(&mut self, key: &HeldKey) {
        self.reader.key_removed = Some(key.removed.clone());
        self.writer.key_removed = Some(key.removed.clone());
    }

    /// The format of the messages on this connection: the newest that both ends support.
    pub fn format(&self) -> FormatVersion {
        self.reader.format
    }

    fn set_format(&mut self, format: FormatVersion) {
        (self.reader.format, self.writer.format) = (format, format);
    }

    /// Splits the connection, so that separate tasks can read and write.
    pub fn split(self) -> (FrameReader<ReadHalf<S>>, FrameWriter<WriteHalf<S>>) {
        (self.reader, self.writer)
    }
}

fn key_removed() -> FrameError {
    FrameError::Refused("the cluster key of this connection was removed".to_owned())
}

/// The incoming direction of a connection.
#[derive(Debug)]
pub struct FrameReader<R> {
    io: R,
    buffer: BytesMut,
    bytes_max: usize,
    format: FormatVersion,
    key_removed: Option<CancellationToken>,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// Reads frames from `io`.
    pub fn new(io: R) -> Self {
        Self {
            io,
            buffer: BytesMut::new(),
            bytes_max: FRAME_BYTES_MAX,
            format: FormatVersion::V1,
            key_removed: None,
        }
    }

    /// Returns the next message, or `None` if the connection closed between frames. Cancel safe.
    ///
    /// # Errors
    ///
    /// If the frame is incomplete or invalid. The connection is unusable afterwards.
    pub async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, FrameError> {
        let payload = self.next_payload().await?;
        payload.map(|payload| self.format.scope(|| decode(&payload))).transpose()
    }

    /// Like [`next`](Self::next), but returns the verified payload without decoding it.
    pub(crate) async fn next_payload(&mut self) -> Result<Option<Bytes>, FrameError> {
        loop {
            if let Some(payload) = self.take_frame()? {
                return Ok(Some(payload));
            }
            if self.read_more().await? == 0 {
                return if self.buffer.is_empty() { Ok(None) } else { Err(FrameError::Torn) };
            }
        }
    }

    async fn read_more(&mut self) -> Result<usize, FrameError> {
        let read = self.io.read_buf(&mut self.buffer);
        let read = match &self.key_removed {
            Some(removed) => removed.run_until_cancelled(read).await.ok_or_else(key_removed)?,
            None => read.await,
        };
        match read {
            // Peers close without a TLS alert. Frames have a length, so truncation is detected.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
            read => Ok(read?),
        }
    }

    /// Takes a complete frame from the buffer, or reserves capacity to read more of it.
    fn take_frame(&mut self) -> Result<Option<Bytes>, FrameError> {
        let Some(header) = self.buffer.first_chunk::<HEADER_BYTES>() else {
            self.buffer.reserve(READ_BYTES);
            return Ok(None);
        };
        let [l0, l1, l2, l3, c0, c1, c2, c3] = *header;
        let bytes = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
        let checksum = u32::from_le_bytes([c0, c1, c2, c3]);
        let bytes_max = self.bytes_max;
        if bytes > bytes_max {
            return Err(FrameError::TooLarge { bytes, bytes_max });
        }
        let missing = (HEADER_BYTES + bytes).saturating_sub(self.buffer.len());
        if missing > 0 {
            self.buffer.reserve(missing.min(READ_BYTES));
            return Ok(None);
        }
        self.buffer.advance(HEADER_BYTES);
        let payload = self.buffer.split_to(bytes).freeze();
        if crc32c::crc32c(&payload) != checksum {
            return Err(FrameError::Damaged);
        }
        Ok(Some(payload))
    }
}

/// The outgoing direction of a connection.
#[derive(Debug)]
pub struct FrameWriter<W> {
    io: W,
    buffer: Vec<u8>,
    format: FormatVersion,
    key_removed: Option<CancellationToken>,
}

impl<W: AsyncWrite + Unpin> FrameWriter<W> {
    /// Writes frames to `io`.
    pub fn new(io: W) -> Self {
        Self { io, buffer: Vec::new(), format: FormatVersion::V1, key_removed: None }
    }

    /// As [`Connection::format`].
    pub fn format(&self) -> FormatVersion {
        self.format
    }

    /// Sends a message and flushes it.
    ///
    /// # Errors
    ///
    /// If the connection is lost or the message is too large for a frame.
    pub async fn send<T: Serialize + ?Sized>(&mut self, message: &T) -> Result<(), FrameError> {
        self.buffer.clear();
        self.format.scope(|| append_frame(&mut self.buffer, message))?;
        self.flush_buffer().await
    }

    /// Sends messages in one write, which costs one system call and few TLS records. It stops
    /// taking messages from the iterator once they fill 64 KiB.
    ///
    /// # Errors
    ///
    /// Like [`send`](Self::send). The messages before one that is too large are still sent.
    pub async fn send_batch<T: Serialize>(
        &mut self,
        mut messages: impl Iterator<Item = T>,
    ) -> Result<(), FrameError> {
        self.buffer.clear();
        let mut encoded = Ok(());
        while encoded.is_ok() && self.buffer.len() < READ_BYTES {
            let Some(message) = messages.next() else { break };
            encoded = self.format.scope(|| append_frame(&mut self.buffer, &message));
        }
        self.flush_buffer().await.and(encoded)
    }

    /// Sends frames made by [`append_frame`].
    pub(crate) async fn send_frames(&mut self, frames: &[u8]) -> Result<(), FrameError> {
        self.check_key()?;
        self.io.write_all(frames).await?;
        Ok(self.io.flush().await?)
    }

    fn check_key(&self) -> Result<(), FrameError> {
        let is_removed = self.key_removed.as_ref().is_some_and(CancellationToken::is_cancelled);
        if is_removed { Err(key_removed()) } else { Ok(()) }
    }

    async fn flush_buffer(&mut self) -> Result<(), FrameError> {
        self.check_key()?;
        self.io.write_all(&self.buffer).await?;
        self.io.flush().await?;
        if self.buffer.capacity() > READ_BYTES {
            self.buffer = Vec::new();
        }
        Ok(())
    }
}

/// Appends a frame with `message` to `buffer`.
pub(crate) fn append_frame<T: Serialize + ?Sized>(
    buffer: &mut Vec<u8>,
    message: &T,
) -> Result<(), FrameError> {
    let start = buffer.len();
    buffer.extend_from_slice(&[0; HEADER_BYTES]);
    if let Err(error) = encoding::append(message, buffer) {
        buffer.truncate(start);
        return Err(FrameError::Malformed(error.to_string()));
    }
    let payload = &buffer[start + HEADER_BYTES..];
    let (bytes, checksum) = (payload.len(), crc32c::crc32c(payload));
    let length = u32::try_from(bytes).ok().filter(|_| bytes <= FRAME_BYTES_MAX);
    let Some(length) = length else {
        buffer.truncate(start);
        return Err(FrameError::TooLarge { bytes, bytes_max: FRAME_BYTES_MAX });
    };
    buffer[start..start + 4].copy_from_slice(&length.to_le_bytes());
    buffer[start + 4..start + HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;

    fn frame(message: &impl Serialize) -> Vec<u8> {
        let mut frame = Vec::new();
        append_frame(&mut frame, message).unwrap();
        frame
    }

    async fn read_all(bytes: &[u8]) -> Result<Vec<String>, FrameError> {
        let mut reader = FrameReader::new(bytes);
        let mut messages = Vec::new();
        while let Some(message) = reader.next::<String>().await? {
            messages.push(message);
        }
        Ok(messages)
    }

    #[tokio::test]
    async fn reassembles_fragmented_frames() {
        let (near, far) = duplex(1);
        let sent = ["", "a", &"long".repeat(100)].map(str::to_owned);
        let frames = sent.iter().flat_map(frame).collect::<Vec<u8>>();
        let writing = tokio::spawn(async move {
            FrameWriter::new(near).send_frames(&frames).await.unwrap();
        });
        let mut reader = FrameReader::new(far);
        for message in sent {
            assert_eq!(reader.next::<String>().await.unwrap(), Some(message));
        }
        assert_eq!(reader.next::<String>().await.unwrap(), None);
        writing.await.unwrap();
    }

    #[tokio::test]
    async fn batch_is_bounded_and_loses_no_message() {
        let sent: Vec<String> = (0..100).map(|at| format!("{at:1000}")).collect();
        let (mut writer, mut left) = (FrameWriter::new(Vec::new()), sent.iter());
        writer.send_batch(&mut left).await.unwrap();
        assert_eq!(left.len(), 35);
        writer.send_batch(&mut left).await.unwrap();
        assert_eq!(read_all(&writer.io).await.unwrap(), sent);
    }

    #[tokio::test]
    async fn batch_ends_before_a_message_that_is_too_large() {
        let (mut writer, large) = (FrameWriter::new(Vec::new()), "x".repeat(FRAME_BYTES_MAX));
        let sent = writer.send_batch(["before", &large, "after"].into_iter()).await;
        assert!(matches!(sent, Err(FrameError::TooLarge { .. })));
        assert_eq!(read_all(&writer.io).await.unwrap(), ["before"]);
    }

    #[tokio::test]
    async fn rejects_corrupt_and_truncated_frames() {
        let valid = frame(&"message");
        for bit in 0..valid.len() * 8 {
            let mut bytes = valid.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(read_all(&bytes).await.is_err(), "bit {bit}");
        }
        for length in 1..valid.len() {
            assert!(read_all(&valid[..length]).await.is_err(), "{length} bytes");
        }
    }

    #[tokio::test]
    async fn rejects_huge_lengths_without_allocating() {
        let huge_length = frame(&(u64::MAX / 2));
        let error = read_all(&huge_length).await.unwrap_err();
        assert!(matches!(error, FrameError::Malformed(_)), "{error}");
        let mut reader = FrameReader::new(&huge_length[..]);
        assert!(reader.next::<Vec<u64>>().await.is_err());

        let too_large = vec![0_u8; FRAME_BYTES_MAX + 1];
        let error = append_frame(&mut Vec::new(), &too_large).unwrap_err();
        assert!(matches!(error, FrameError::TooLarge { .. }), "{error}");
    }
}
