//! Opens connections: chooses plaintext or TLS, negotiates the protocol and authenticates.

#[cfg(test)]
mod tests;

use std::time::Duration;

use quorate_model::FormatVersion;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::StartHandshake;

use super::proof::{self, ChallengeResponse, Context};
use super::security::HeldKey;
use super::tls::{self, Binding};
use super::{
    Challenge, Connection, Credentials, Endpoint, FRAME_BYTES_MAX, FrameError, Hello,
    HelloResponse, MAGIC, PROTOCOL, Proof, Service, version,
};
use crate::platform::cluster_id::ClusterId;
use crate::platform::{self, Stream};

/// Size limit for handshake frames, so that an unauthenticated peer cannot make us allocate much.
const HELLO_BYTES_MAX: usize = 4 * 1024;

/// The error message for a missing or wrong cluster key.
const KEY_REQUIRED: &str = "this cluster requires a key: start nodes and workers with \
                            --cluster-key FILE, a copy of cluster.key from the data directory of \
                            any node";

/// The error message for a peer that does not prove that it has the key.
const PEER_LACKS_KEY: &str =
    "the peer does not have this cluster's key: start it with --cluster-key";

/// A strict node's refusal of plaintext. Callers compare this text, so do not reword it. They
/// then dial again with TLS.
const TLS_REQUIRED: &str = "this node requires TLS: upgrade the connecting node or worker";

/// The refusal of a node that has no cluster yet, to a caller that has one.
const NO_CLUSTER: &str = "this node has not joined a cluster yet";

impl FrameError {
    /// Whether the node refused because it is still waiting for a cluster.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        matches!(self, Self::Refused(reason) if reason == NO_CLUSTER)
    }

    /// Whether a strict node refused plaintext. This is routine, because a lenient caller then
    /// dials again with TLS.
    #[must_use]
    pub fn is_tls_required(&self) -> bool {
        matches!(self, Self::Refused(reason) if reason == TLS_REQUIRED)
    }

    /// Whether the node refused the caller for a missing or wrong cluster key.
    #[must_use]
    pub fn is_key_refused(&self) -> bool {
        matches!(self, Self::Refused(reason) if reason == KEY_REQUIRED)
    }
}

/// The protection of a connection, and the way that its caller authenticates.
#[derive(Clone, Copy, Debug)]
enum Channel {
    /// No encryption. The caller uses the cluster key, if the cluster has one.
    Plain,
    /// TLS. The caller uses the cluster key.
    Member(Binding),
    /// TLS. The caller is a worker that authenticates after the handshake.
    Worker(Binding),
}

impl Channel {
    fn context(self, hello: Hello) -> Context {
        match self {
            Self::Plain => Context { hello, binding: None },
            Self::Member(binding) | Self::Worker(binding) => {
                Context { hello, binding: Some(binding) }
            }
        }
    }
}

/// An encrypted connection on which neither end is authenticated yet.
///
/// It is for workers that have their own credential, so its service is [`Service::Worker`] or
/// [`Service::Files`]. Both ends must exchange proofs that cover the [`binding`](Self::binding),
/// within a timeout of their own, before they call [`verified`](Self::verified).
#[derive(Debug)]
pub struct Unverified {
    connection: Connection<Box<dyn Stream>>,
    hello: Hello,
    binding: Binding,
}

impl Unverified {
    fn new(mut connection: Connection<Box<dyn Stream>>, hello: Hello, binding: Binding) -> Self {
        connection.reader.bytes_max = HELLO_BYTES_MAX;
        Self { connection, hello, binding }
    }

    /// The caller's first frame.
    #[must_use]
    pub fn hello(&self) -> Hello {
        self.hello
    }

    /// The TLS channel binding (RFC 9266). It is equal at both ends unless a relay terminates TLS.
    #[must_use]
    pub fn binding(&self) -> [u8; 32] {
        self.binding
    }

    /// Sends an authentication message.
    ///
    /// # Errors
    ///
    /// If the connection is lost.
    pub async fn send(&mut self, message: &impl Serialize) -> Result<(), FrameError> {
        self.connection.writer.send(message).await
    }

    /// Receives an authentication message of at most 4 KiB.
    ///
    /// # Errors
    ///
    /// If the message is invalid, or [`FrameError::Left`] if the peer disconnects.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> Result<T, FrameError> {
        self.connection.reader.next().await?.ok_or(FrameError::Left)
    }

    /// Returns the connection. Call this only after the peer has authenticated.
    #[must_use]
    pub fn verified(mut self) -> Connection<Box<dyn Stream>> {
        self.connection.reader.bytes_max = FRAME_BYTES_MAX;
        self.connection
    }
}

/// The result of [`accept_tls`].
#[derive(Debug)]
pub enum Accepted {
    /// The caller has proven that it has a cluster key.
    Member(Connection<Box<dyn Stream>>, Hello),
    /// The caller claims to be a worker with its own credential.
    Unverified(Unverified),
}

/// Like [`dial`], for a lenient caller with at most one key.
///
/// # Errors
///
/// As for [`dial`].
pub async fn connect(
    address: &str,
    own: impl Into<Credentials>,
    service: Service,
    deadline: Duration,
) -> Result<Connection<Box<dyn Stream>>, FrameError> {
    dial(address, &Endpoint::from(own.into()), service, deadline).await
}

/// Connects to a node with `TCP_NODELAY` and performs the handshake. `deadline` starts again if the
/// node refuses plaintext, so that a distant node stays reachable while a cluster moves to TLS.
///
/// # Errors
///
/// If `deadline` expires, the node refuses the connection, or the node does not have the key.
pub async fn dial(
    address: &str,
    own: &Endpoint,
    service: Service,
    deadline: Duration,
) -> Result<Connection<Box<dyn Stream>>, FrameError> {
    let hello = Hello { protocol: PROTOCOL, cluster: own.cluster, service };
    let keys = own.security.held();
    if !own.security.is_strict() {
        match within(deadline, negotiate(address, None, hello, &keys)).await {
            Err(error) if error.is_tls_required() => {}
            plain => return Ok(plain?.0),
        }
    }
    if keys.is_empty() {
        return Err(refused(KEY_REQUIRED));
    }
    Ok(within(deadline, negotiate(address, Some(tls::MEMBER), hello, &keys)).await?.0)
}

/// Connects to a node with TLS, as a worker that has its own credential.
///
/// # Errors
///
/// If `deadline` expires or the node refuses the connection.
pub async fn dial_unverified(
    address: &str,
    service: Service,
    deadline: Duration,
) -> Result<Unverified, FrameError> {
    let hello = Hello { protocol: PROTOCOL, cluster: ClusterId::NONE, service };
    let negotiated = negotiate(address, Some(tls::WORKER), hello, &[]);
    let (connection, Context { hello, binding }) = within(deadline, negotiated).await?;
    Ok(Unverified::new(connection, hello, binding.ok_or(FrameError::NotQuorate)?))
}

/// Connects until the node accepts a protocol and one of `keys`. `alpn` selects TLS.
async fn negotiate(
    address: &str,
    alpn: Option<&[u8]>,
    mut hello: Hello,
    mut keys: &[HeldKey],
) -> Result<(Connection<Box<dyn Stream>>, Context), FrameError> {
    loop {
        let stream = platform::connect(address).await?;
        let (stream, binding) = match alpn {
            Some(alpn) => {
                let (stream, binding) = Box::pin(tls::connect(stream, alpn)).await?;
                (stream, Some(binding))
            }
            None => (stream, None),
        };
        let context = Context { hello, binding };
        let reason = match greet(stream, keys.first(), context).await {
            Err(FrameError::Refused(reason)) => reason,
            greeted => return Ok((greeted?, context)),
        };
        if reason == KEY_REQUIRED && keys.len() > 1 {
            keys = &keys[1..];
        } else {
            hello.protocol =
                version::fallback(hello.protocol, reason).map_err(FrameError::Refused)?;
        }
    }
}

async fn greet<S: AsyncRead + AsyncWrite>(
    stream: S,
    key: Option<&HeldKey>,
    context: Context,
) -> Result<Connection<S>, FrameError> {
    let hello = context.hello;
    let mut connection = Connection::new(stream, hello.cluster);
    connection.writer.io.write_all(&MAGIC).await?;
    connection.writer.send(&hello).await?;
    connection.reader.bytes_max = HELLO_BYTES_MAX;
    let mut greeting = connection.reader.next::<HelloResponse>().await?.ok_or(FrameError::Torn)?;
    let mut asked = None;
    if let HelloResponse::Challenge(challenge) = greeting {
        let held = key.ok_or_else(|| refused(KEY_REQUIRED))?;
        let (answer, questions) = proof::answer(&held.key, challenge, context)?;
        connection.writer.send(&answer).await?;
        asked = Some(questions);
        greeting = connection.reader.next().await?.ok_or(FrameError::Torn)?;
    }
    connection.reader.bytes_max = FRAME_BYTES_MAX;
    let (cluster, proof) = match greeting {
        HelloResponse::Welcome { cluster, proof } => (cluster, proof),
        // Releases word this refusal differently, and the caller must recognize it.
        HelloResponse::Refusal(_) if asked.is_some() => return Err(refused(KEY_REQUIRED)),
        HelloResponse::Refusal(reason) => return Err(FrameError::Refused(reason)),
        HelloResponse::Elsewhere(asked) => {
            return Err(FrameError::OtherCluster { asked, asker: hello.cluster });
        }
        HelloResponse::Challenge(_) => {
            return Err(refused("the server asked for the cluster key twice"));
        }
    };
    if let Some(held) = key {
        let is_host = |(asked, proof)| proof::is_host(&held.key, &proof, &asked, context);
        if !asked.zip(proof).is_some_and(is_host) {
            return Err(refused(PEER_LACKS_KEY));
        }
        connection.close_with(held);
    }
    connection.set_format(version::format_of(hello.protocol).unwrap_or_default());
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
    accept_plain(stream, &Endpoint::from(own.into()), cluster_version, deadline).await
}

/// Like [`accept_for`], for a node that may have several keys or be strict.
///
/// # Errors
///
/// As for [`accept`]. Always fails if the node is strict.
pub async fn accept_plain<S: AsyncRead + AsyncWrite>(
    stream: S,
    own: &Endpoint,
    cluster_version: FormatVersion,
    deadline: Duration,
) -> Result<(Connection<S>, Hello), FrameError> {
    within(deadline, welcome(stream, Channel::Plain, own, cluster_version)).await
}

/// Like [`accept_plain`], for a TLS connection that [`is_internal`](super::is_internal).
///
/// # Errors
///
/// As for [`accept`], or if the TLS handshake fails.
pub async fn accept_tls<S: Stream + 'static>(
    start: StartHandshake<S>,
    own: &Endpoint,
    cluster_version: FormatVersion,
    deadline: Duration,
) -> Result<Accepted, FrameError> {
    let accepted = Box::pin(async {
        let (stream, binding, is_worker) = tls::accept(start).await?;
        let channel = if is_worker { Channel::Worker(binding) } else { Channel::Member(binding) };
        let (connection, hello) = welcome(stream, channel, own, cluster_version).await?;
        Ok(if is_worker {
            Accepted::Unverified(Unverified::new(connection, hello, binding))
        } else {
            Accepted::Member(connection, hello)
        })
    });
    within(deadline, accepted).await
}

async fn welcome<S: AsyncRead + AsyncWrite>(
    stream: S,
    channel: Channel,
    own: &Endpoint,
    cluster_version: FormatVersion,
) -> Result<(Connection<S>, Hello), FrameError> {
    let mut connection = Connection::new(stream, own.cluster);
    let mut magic = [0; MAGIC.len()];
    connection.reader.io.read_exact(&mut magic).await?;
    if magic != MAGIC {
        return Err(FrameError::NotQuorate);
    }
    connection.reader.bytes_max = HELLO_BYTES_MAX;
    let hello = connection.reader.next::<Hello>().await?.ok_or(FrameError::Torn)?;
    let admitted = match version::check(hello, cluster_version) {
        // Not `Elsewhere`, which would stop a restarting member that lists this node.
        Ok(_) if own.cluster == ClusterId::NONE && hello.cluster != ClusterId::NONE => {
            Err(refused(NO_CLUSTER))
        }
        Ok(_) if !is_cluster_allowed(hello, own.cluster) => {
            connection.writer.send(&HelloResponse::Elsewhere(own.cluster)).await?;
            return Err(FrameError::OtherCluster { asked: own.cluster, asker: hello.cluster });
        }
        Ok(format) => admit(&mut connection, channel, own, hello).await.map(|it| (format, it)),
        Err(reason) => Err(FrameError::Refused(reason)),
    };
    if let Err(FrameError::Refused(reason)) = &admitted {
        connection.writer.send(&HelloResponse::Refusal(reason.clone())).await?;
    }
    let (format, proof) = admitted?;
    connection.writer.send(&HelloResponse::Welcome { cluster: own.cluster, proof }).await?;
    connection.reader.bytes_max = FRAME_BYTES_MAX;
    connection.set_format(format);
    Ok((connection, hello))
}

/// Challenges the caller if the channel needs it, and then returns our own proof.
async fn admit<S: AsyncRead + AsyncWrite>(
    connection: &mut Connection<S>,
    channel: Channel,
    own: &Endpoint,
    hello: Hello,
) -> Result<Option<Proof>, FrameError> {
    let keys = own.security.held();
    match channel {
        Channel::Plain if own.security.is_strict() => return Err(refused(TLS_REQUIRED)),
        Channel::Plain if keys.is_empty() => return Ok(None),
        Channel::Member(_) if keys.is_empty() => return Err(refused(PEER_LACKS_KEY)),
        Channel::Worker(_) => {
            return match hello.service {
                Service::Worker | Service::Files => Ok(None),
                Service::Raft | Service::Forward => {
                    Err(refused("a worker credential cannot act as a member of the cluster"))
                }
            };
        }
        Channel::Plain | Channel::Member(_) => {}
    }
    let challenge = Challenge::random()?;
    connection.writer.send(&HelloResponse::Challenge(challenge)).await?;
    let answer = connection.reader.next::<ChallengeResponse>().await?.ok_or(FrameError::Left)?;
    let context = channel.context(hello);
    let proven = keys.iter().find_map(|held| {
        proof::verify_response(&held.key, challenge, &answer, context).map(|proof| (held, proof))
    });
    let (held, proof) = proven.ok_or_else(|| refused(KEY_REQUIRED))?;
    connection.close_with(held);
    Ok(Some(proof))
}

/// Whether the caller belongs to this cluster, or has none yet and uses a service that allows that.
fn is_cluster_allowed(hello: Hello, cluster: ClusterId) -> bool {
    let allows_no_cluster =
        matches!(hello.service, Service::Worker | Service::Forward | Service::Files);
    hello.cluster == cluster || (hello.cluster == ClusterId::NONE && allows_no_cluster)
}

async fn within<T>(
    deadline: Duration,
    work: impl Future<Output = Result<T, FrameError>>,
) -> Result<T, FrameError> {
    tokio::time::timeout(deadline, work).await.map_err(|_| FrameError::Late(deadline))?
}

fn refused(reason: &str) -> FrameError {
    FrameError::Refused(reason.to_owned())
}
