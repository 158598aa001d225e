//! A bidirectional message link made of two channels, backed by a connection or an in-memory peer.

use std::iter;
use std::net::IpAddr;

use quorate_model::FormatVersion;
use quorate_raft::codec::Connection;
use quorate_raft::platform;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tracing::debug;

/// The maximum number of queued messages per direction. A peer that falls further behind is
/// disconnected, and resynchronizes when it reconnects.
pub(crate) const LINK_QUEUE_MAX: usize = 4_096;

/// One end of a link, which receives `I` and sends `O`. Closing both channels ends the connection.
#[derive(Debug)]
pub struct Link<I, O> {
    /// Messages from the peer.
    pub incoming: mpsc::Receiver<I>,
    /// Messages to the peer.
    pub outgoing: mpsc::Sender<O>,
    /// The address of the other end, if it is known.
    pub peer: Option<IpAddr>,
    /// The newest format that both ends support.
    pub format: FormatVersion,
}

impl<I, O> Link<I, O> {
    /// Creates two ends that are connected in memory.
    #[must_use]
    pub(crate) fn pair() -> (Self, Link<O, I>) {
        let (outgoing, theirs) = mpsc::channel(LINK_QUEUE_MAX);
        let (their_outgoing, incoming) = mpsc::channel(LINK_QUEUE_MAX);
        (
            Self { incoming, outgoing, peer: None, format: FormatVersion::LATEST },
            Link {
                incoming: theirs,
                outgoing: their_outgoing,
                peer: None,
                format: FormatVersion::LATEST,
            },
        )
    }

    /// Records the address of the other end.
    pub fn with_peer(self, peer: IpAddr) -> Self {
        Self { peer: Some(peer.to_canonical()), ..self }
    }
}

/// Creates a link over a connection, with one frame per message.
#[must_use]
pub fn from_connection<I, O, S>(connection: Connection<S>) -> Link<I, O>
where
    I: DeserializeOwned + Send + 'static,
    O: Serialize + Send + Sync + 'static,
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (mut ours, mut theirs) = Link::<I, O>::pair();
    ours.format = connection.format();
    let (mut reader, mut writer) = connection.split();
    platform::spawn(async move {
        while let Some(first) = theirs.incoming.recv().await {
            let queued = iter::once(first).chain(iter::from_fn(|| theirs.incoming.try_recv().ok()));
            if let Err(error) = writer.send_batch(queued).await {
                debug!(%error, "connection lost");
                return;
            }
        }
    });
    platform::spawn(async move {
        loop {
            let next = tokio::select! {
                () = theirs.outgoing.closed() => return,
                next = reader.next() => next,
            };
            match next {
                Ok(Some(message)) => drop(theirs.outgoing.send(message).await),
                Ok(None) => return,
                Err(error) => return debug!(%error, "connection lost"),
            }
        }
    });
    ours
}
