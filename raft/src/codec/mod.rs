//! The wire protocol: handshake, checksummed frames and payload encoding.
//!
//! ```text
//! connection = "QUORATE1" frame(Hello) ◄─► frame(Greeting), then frames both ways;
//!              if the cluster has a key, mutual authentication precedes the final Greeting
//! frame      = length: u32 LE | crc32c(payload): u32 LE | payload: bincode
//! ```
//!
//! Raft peers and worker sessions both use it. This module guarantees that frames arrive intact and
//! from the right cluster. Each service defines its own messages.

mod encoding;
pub(crate) mod proof;
mod version;

use std::io;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use quorate_model::FormatVersion;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};

use crate::ClusterId;
use crate::machine::{self, Stream};

use encoding::encoding;
pub(crate) use encoding::{
    decode, decode_entry, decode_from, decode_prefix, encode, encode_entry, encode_into,
    encode_oldest,
};
use proof::Answer;
pub use proof::{Challenge, ClusterKey, Credentials, Proof};
pub use version::{PROTOCOL, PROTOCOL_MIN};

/// The first bytes of every framed connection. Any other connection is HTTP.
pub const MAGIC: [u8; 8] = *b"QUORATE1";

/// The largest payload of a frame: twice the largest log entry.
pub const FRAME_BYTES_MAX: usize = 24 * 1024 * 1024;

/// Size limit for handshake frames, so that an unauthenticated peer cannot make us allocate much.
const HELLO_BYTES_MAX: usize = 4 * 1024;

/// Bytes before the payload: length and checksum.
const HEADER_BYTES: usize = 8;

/// The read size, and the most that a buffer grows ahead of the data actually received.
const READ_BYTES: usize = 64 * 1024;

impl ClusterId {
    /// The cluster id of a node or worker that has not joined a cluster yet.
    pub const NONE: Self = Self(0);
}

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
pub enum Greeting {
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

/// The error message for a missing or wrong cluster key.
const KEY_REQUIRED: &str = "this cluster requires a key: start nodes and workers with \
                            --cluster-key FILE, a copy of cluster.key from the data directory of \
                            any node";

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

    /// Challenges the caller. Returns our own proof, or the reason to refuse the caller.
    async fn authenticate(
        &mut self,
        key: &ClusterKey,
        hello: Hello,
    ) -> Result<Result<Proof, String>, FrameError> {
        let challenge = Challenge::draw()?;
        self.writer.send(&Greeting::Challenge(challenge)).await?;
        let Some(answer) = self.reader.next::<Answer>().await? else {
            return Err(FrameError::Left);
        };
        Ok(proof::judge(key, challenge, &answer, hello).ok_or_else(|| KEY_REQUIRED.to_owned()))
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

/// Connects to a node with `TCP_NODELAY` and performs the handshake.
///
/// # Errors
///
/// If `deadline` expires, the node refuses the connection, or the node does not have the key.
pub async fn connect(
    address: &str,
    own: impl Into<Credentials>,
    service: Service,
    deadline: Duration,
) -> Result<Connection<Box<dyn Stream>>, FrameError> {
    let own = own.into();
    let attempt = async {
        let mut protocol = PROTOCOL;
        loop {
            let greeted = greet(machine::connect(address).await?, own, service, protocol).await;
            let Err(FrameError::Refused(reason)) = &greeted else { return greeted };
            let Some(older) = version::fallback(protocol, reason) else { return greeted };
            protocol = older;
        }
    };
    tokio::time::timeout(deadline, attempt).await.map_err(|_| FrameError::Late(deadline))?
}

async fn greet<S: AsyncRead + AsyncWrite>(
    stream: S,
    own: Credentials,
    service: Service,
    protocol: u32,
) -> Result<Connection<S>, FrameError> {
    let refused = |reason: &str| FrameError::Refused(reason.to_owned());
    let mut connection = Connection::new(stream, own.cluster);
    let hello = Hello { protocol, cluster: own.cluster, service };
    connection.writer.io.write_all(&MAGIC).await?;
    connection.writer.send(&hello).await?;
    connection.reader.bytes_max = HELLO_BYTES_MAX;
    let mut greeting = connection.reader.next::<Greeting>().await?.ok_or(FrameError::Torn)?;
    let mut asked = None;
    if let Greeting::Challenge(challenge) = greeting {
        let key = own.key.ok_or_else(|| refused(KEY_REQUIRED))?;
        let (answer, questions) = proof::answer(&key, challenge, hello)?;
        connection.writer.send(&answer).await?;
        asked = Some(questions);
        greeting = connection.reader.next().await?.ok_or(FrameError::Torn)?;
    }
    connection.reader.bytes_max = FRAME_BYTES_MAX;
    let (cluster, proof) = match greeting {
        Greeting::Welcome { cluster, proof } => (cluster, proof),
        Greeting::Refusal(reason) => return Err(FrameError::Refused(reason)),
        Greeting::Elsewhere(asked) => {
            return Err(FrameError::OtherCluster { asked, asker: own.cluster });
        }
        Greeting::Challenge(_) => {
            return Err(refused("the server asked for the cluster key twice"));
        }
    };
    if let Some(key) = own.key {
        let is_proven = asked.zip(proof);
        let is_proven =
            is_proven.is_some_and(|(asked, it)| proof::is_host(&key, &it, &asked, hello));
        if !is_proven {
            return Err(refused(
                "the peer does not have this cluster's key: start it with --cluster-key",
            ));
        }
    }
    connection.set_format(version::format_of(protocol).unwrap_or_default());
    Ok(Connection { cluster, ..connection })
}

/// Performs the accepting side of the handshake. The magic must still be unread, so callers that
/// inspect it must peek.
///
/// # Errors
///
/// If the caller uses another protocol, belongs to another cluster, or does not have the key. A
/// Quorate caller receives the reason before the connection closes.
pub async fn accept<S: AsyncRead + AsyncWrite>(
    stream: S,
    own: impl Into<Credentials>,
    deadline: Duration,
) -> Result<(Connection<S>, Hello), FrameError> {
    accept_for(stream, own, FormatVersion::V1, deadline).await
}

/// Like [`accept`], but also refuses a member that is too old for the cluster version.
///
/// # Errors
///
/// As for [`accept`].
pub async fn accept_for<S: AsyncRead + AsyncWrite>(
    stream: S,
    own: impl Into<Credentials>,
    cluster_version: FormatVersion,
    deadline: Duration,
) -> Result<(Connection<S>, Hello), FrameError> {
    let own = own.into();
    let mut connection = Connection::new(stream, own.cluster);
    let greet = async {
        let mut magic = [0; MAGIC.len()];
        connection.reader.io.read_exact(&mut magic).await?;
        if magic != MAGIC {
            return Err(FrameError::NotQuorate);
        }
        connection.reader.bytes_max = HELLO_BYTES_MAX;
        let hello = connection.reader.next::<Hello>().await?.ok_or(FrameError::Torn)?;
        let format = version::check(hello, cluster_version);
        let verified = match (format.clone().map(drop), own.key) {
            (Ok(()), _) if !is_cluster_allowed(hello, own.cluster) => {
                connection.writer.send(&Greeting::Elsewhere(own.cluster)).await?;
                let (asked, asker) = (own.cluster, hello.cluster);
                return Err(FrameError::OtherCluster { asked, asker });
            }
            (Ok(()), Some(key)) => connection.authenticate(&key, hello).await?.map(Some),
            (verified, _) => verified.map(|()| None),
        };
        connection.reader.bytes_max = FRAME_BYTES_MAX;
        match verified {
            Ok(proof) => {
                let welcome = Greeting::Welcome { cluster: own.cluster, proof };
                connection.writer.send(&welcome).await?;
                connection.set_format(format.unwrap_or_default());
                Ok(hello)
            }
            Err(reason) => {
                connection.writer.send(&Greeting::Refusal(reason.clone())).await?;
                Err(FrameError::Refused(reason))
            }
        }
    };
    let greeted = tokio::time::timeout(deadline, greet).await;
    let hello = greeted.map_err(|_| FrameError::Late(deadline))??;
    Ok((connection, hello))
}

/// Whether the caller belongs to this cluster, or has none yet and uses a service that allows that.
fn is_cluster_allowed(hello: Hello, cluster: ClusterId) -> bool {
    let allows_no_cluster =
        matches!(hello.service, Service::Worker | Service::Forward | Service::Files);
    hello.cluster == cluster || (hello.cluster == ClusterId::NONE && allows_no_cluster)
}

/// The incoming direction of a connection.
#[derive(Debug)]
pub struct FrameReader<R> {
    io: R,
    buffer: BytesMut,
    bytes_max: usize,
    format: FormatVersion,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// Reads frames from `io`.
    pub fn new(io: R) -> Self {
        Self { io, buffer: BytesMut::new(), bytes_max: FRAME_BYTES_MAX, format: FormatVersion::V1 }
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
            if self.io.read_buf(&mut self.buffer).await? == 0 {
                return if self.buffer.is_empty() { Ok(None) } else { Err(FrameError::Torn) };
            }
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
}

impl<W: AsyncWrite + Unpin> FrameWriter<W> {
    /// Writes frames to `io`.
    pub fn new(io: W) -> Self {
        Self { io, buffer: Vec::new(), format: FormatVersion::V1 }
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

    /// Sends frames made by [`append_frame`].
    pub(crate) async fn send_frames(&mut self, frames: &[u8]) -> Result<(), FrameError> {
        self.io.write_all(frames).await?;
        Ok(self.io.flush().await?)
    }

    async fn flush_buffer(&mut self) -> Result<(), FrameError> {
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
    if let Err(error) = bincode::serde::encode_into_std_write(message, buffer, encoding()) {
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
    use tokio::io::{DuplexStream, duplex};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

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

    async fn send_hello(hello: Hello, cluster: ClusterId) -> (Greeting, Result<Hello, FrameError>) {
        let (near, far): (DuplexStream, DuplexStream) = duplex(1024);
        let client = tokio::spawn(async move {
            let mut connection = Connection::new(near, hello.cluster);
            connection.writer.io.write_all(&MAGIC).await.unwrap();
            connection.writer.send(&hello).await.unwrap();
            connection.reader.next::<Greeting>().await.unwrap().unwrap()
        });
        let accepted = accept(far, cluster, TIMEOUT).await.map(|(_, hello)| hello);
        (client.await.unwrap(), accepted)
    }

    #[tokio::test]
    async fn accepts_only_own_cluster_and_joining_callers() {
        let (own, other) = (ClusterId(1), ClusterId(2));
        let hello = |cluster, service| Hello { protocol: PROTOCOL, cluster, service };
        for welcome in [
            hello(own, Service::Raft),
            hello(own, Service::Worker),
            hello(ClusterId::NONE, Service::Worker),
            hello(ClusterId::NONE, Service::Forward),
        ] {
            let (greeting, accepted) = send_hello(welcome, own).await;
            assert_eq!(greeting, Greeting::Welcome { cluster: own, proof: None });
            assert_eq!(accepted.unwrap(), welcome);
        }
        for unwelcome in [hello(other, Service::Raft), hello(ClusterId::NONE, Service::Raft)] {
            let (greeting, accepted) = send_hello(unwelcome, own).await;
            assert_eq!(greeting, Greeting::Elsewhere(own));
            assert!(matches!(accepted, Err(FrameError::OtherCluster { .. })), "{accepted:?}");
        }
        let newer = Hello { protocol: PROTOCOL + 1, ..hello(other, Service::Raft) };
        let (greeting, accepted) = send_hello(newer, own).await;
        assert!(matches!(greeting, Greeting::Refusal(_)), "{greeting:?}");
        assert!(matches!(accepted, Err(FrameError::Refused(_))), "{accepted:?}");
    }

    #[tokio::test]
    async fn cluster_mismatch_is_reported_before_key_mismatch() {
        let (near, far) = duplex(1024);
        let [caller, host] = [(1, "a"), (2, "b")].map(|(id, key)| Credentials {
            cluster: ClusterId(id),
            key: Some(ClusterKey::of(key)),
        });
        let (greeted, _) = tokio::join!(
            greet(near, caller, Service::Forward, PROTOCOL),
            accept(far, host, TIMEOUT)
        );
        assert!(matches!(greeted, Err(FrameError::OtherCluster { .. })), "{greeted:?}");
    }

    #[tokio::test]
    async fn both_sides_have_the_key_or_neither() {
        let key = |text| Some(ClusterKey::of(text));
        for (caller, host, succeeds) in [
            (None, None, true),
            (key("a"), key("a\n"), true),
            (key("a"), key("b"), false),
            (None, key("a"), false),
            (key("a"), None, false),
        ] {
            let (near, far) = duplex(1024);
            let cluster = ClusterId(1);
            let accepted = accept(far, Credentials { cluster, key: host }, TIMEOUT);
            let own = Credentials { cluster: ClusterId::NONE, key: caller };
            let (greeted, accepted) =
                tokio::join!(greet(near, own, Service::Worker, PROTOCOL), accepted);
            assert_eq!(greeted.is_ok(), succeeds, "{greeted:?}");
            // A host without a key cannot know that the caller will disconnect.
            assert_eq!(accepted.is_ok(), succeeds || host.is_none(), "{accepted:?}");
            if let Err(error) = greeted {
                assert!(error.to_string().contains("--cluster-key"), "{error}");
            }
        }
    }

    #[tokio::test]
    async fn proof_cannot_be_replayed() {
        let key = ClusterKey::of("a");
        let hello = Hello { protocol: PROTOCOL, cluster: ClusterId(1), service: Service::Raft };
        let asked = Challenge::draw().unwrap();
        let (answer, questions) = proof::answer(&key, asked, hello).unwrap();
        let proof = proof::judge(&key, asked, &answer, hello).unwrap();
        assert!(proof::is_host(&key, &proof, &questions, hello));
        let later = Challenge::draw().unwrap();
        assert!(proof::judge(&key, later, &answer, hello).is_none());
        let other = Hello { service: Service::Worker, ..hello };
        assert!(proof::judge(&key, asked, &answer, other).is_none());
        let (_, questions) = proof::answer(&key, asked, hello).unwrap();
        assert!(!proof::is_host(&key, &proof, &questions, hello));
    }

    #[tokio::test]
    async fn handshake_times_out() {
        let (_silent, far) = duplex(1024);
        let accepted = accept(far, ClusterId(1), Duration::from_millis(1)).await;
        assert!(matches!(accepted, Err(FrameError::Late(_))));
    }
}
