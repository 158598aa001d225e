//! A multiplexed RPC client: many concurrent requests on one connection.
//!
//! Each frame is `(number, message)`. A response carries the number of its request.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_model::FormatVersion;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::codec::{self, Endpoint, FrameError, FrameReader, FrameWriter, Service};
use crate::platform;

/// How many pings are sent per timeout period while a peer is monitored.
const PINGS_PER_TIMEOUT: u32 = 10;

/// The capacity of the write queue, on both the client and the server.
pub(crate) const FRAMES_QUEUED_MAX: usize = 256;

/// Queued frames are coalesced into writes of about this size.
const WRITE_BYTES: usize = 1024 * 1024;

/// Why a call got no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    /// The request was never sent.
    #[error("not sent: {0}")]
    NotSent(FrameError),
    /// The request may have been sent, but no response arrived.
    #[error("no response: {0}")]
    Lost(FrameError),
}

/// A connection to a node. Cheap to clone; closed with the last clone.
#[derive(Clone, Debug)]
pub(crate) struct RpcClient {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    frames: mpsc::Sender<Vec<u8>>,
    waiting: Arc<Waiting>,
    last: AtomicU64,
    format: FormatVersion,
    tasks: [JoinHandle<()>; 2],
}

/// The requests that await a response, by number.
#[derive(Debug)]
struct Waiting(Mutex<Requests>);

#[derive(Debug)]
struct Requests {
    /// `None` once the connection is broken.
    open: Option<BTreeMap<u64, oneshot::Sender<Bytes>>>,
    /// When the first request since the last response was sent, even if its caller gave up.
    unanswered_since: Option<Instant>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

impl RpcClient {
    /// Connects to a node.
    pub(crate) async fn open(
        address: &str,
        endpoint: &Endpoint,
        service: Service,
        deadline: Duration,
    ) -> Result<Self, FrameError> {
        let connection = codec::dial(address, endpoint, service, deadline).await?;
        let format = connection.format();
        let (reader, writer) = connection.split();
        let (frames, queued) = mpsc::channel(FRAMES_QUEUED_MAX);
        let waiting = Arc::new(Waiting(Mutex::new(Requests {
            open: Some(BTreeMap::new()),
            unanswered_since: None,
        })));
        let tasks = [
            platform::spawn(dispatch_responses(reader, Arc::clone(&waiting))),
            platform::spawn(write_frames(writer, queued)),
        ];
        let last = AtomicU64::new(0);
        Ok(Self { inner: Arc::new(Inner { frames, waiting, last, format, tasks }) })
    }

    /// Whether the connection has closed or failed.
    pub(crate) fn is_broken(&self) -> bool {
        self.inner.frames.is_closed() || self.inner.waiting.lock().open.is_none()
    }

    /// Whether requests have gone unanswered for longer than `timeout`. A peer that dies without
    /// closing its socket leaves a connection that looks healthy.
    pub(crate) fn is_silent(&self, timeout: Duration) -> bool {
        let since = self.inner.waiting.lock().unanswered_since;
        since.is_some_and(|since| since.elapsed() > timeout)
    }

    /// Whether both clients share one connection.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.inner, &other.inner)
    }

    /// Sends a request. Await the response with [`Pending::response`].
    pub(crate) async fn send<Q: Serialize>(&self, request: &Q) -> Result<Pending, CallError> {
        let number = self.inner.last.fetch_add(1, Ordering::Relaxed);
        let mut frame = Vec::new();
        let format = self.inner.format;
        let encoded = format.scope(|| codec::append_frame(&mut frame, &(number, request)));
        encoded.map_err(CallError::NotSent)?;
        let (sender, receiver) = oneshot::channel();
        {
            let mut waiting = self.inner.waiting.lock();
            let Some(open) = &mut waiting.open else {
                return Err(CallError::NotSent(FrameError::Torn));
            };
            open.insert(number, sender);
            waiting.unanswered_since.get_or_insert_with(Instant::now);
        }
        let pending =
            Pending { number, format, receiver, waiting: Arc::clone(&self.inner.waiting) };
        match self.inner.frames.send(frame).await {
            Ok(()) => Ok(pending),
            Err(_) => Err(CallError::NotSent(FrameError::Torn)),
        }
    }

    /// Sends a request and waits for the response.
    pub(crate) async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        request: &Q,
        deadline: Duration,
    ) -> Result<A, CallError> {
        let started = Instant::now();
        let ask = tokio::time::timeout(deadline, self.send(request));
        let pending = ask.await.map_err(|_| CallError::NotSent(FrameError::Late(deadline)))??;
        pending.response(deadline.saturating_sub(started.elapsed())).await
    }

    /// Sends `ping` repeatedly, and returns when one gets no response within `timeout`. Run it
    /// beside a slow request, which is otherwise indistinguishable from a dead peer.
    pub(crate) async fn watch<Q: Serialize, A: DeserializeOwned>(
        &self,
        ping: &Q,
        timeout: Duration,
    ) -> CallError {
        loop {
            tokio::time::sleep(timeout / PINGS_PER_TIMEOUT).await;
            if let Err(error) = self.call::<Q, A>(ping, timeout).await {
                return error;
            }
        }
    }
}

/// A request that awaits its response.
#[derive(Debug)]
pub(crate) struct Pending {
    number: u64,
    format: FormatVersion,
    receiver: oneshot::Receiver<Bytes>,
    waiting: Arc<Waiting>,
}

impl Pending {
    /// Waits for the response.
    pub(crate) async fn response<A: DeserializeOwned>(
        mut self,
        deadline: Duration,
    ) -> Result<A, CallError> {
        let response = tokio::time::timeout(deadline, &mut self.receiver).await;
        let response = response.map_err(|_| CallError::Lost(FrameError::Late(deadline)))?;
        let payload = response.map_err(|_| CallError::Lost(FrameError::Torn))?;
        self.format.scope(|| codec::decode(&payload)).map_err(CallError::Lost)
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if let Some(open) = &mut self.waiting.lock().open {
            open.remove(&self.number);
        }
    }
}

impl Waiting {
    fn lock(&self) -> MutexGuard<'_, Requests> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Routes each response to its caller, until the connection ends.
async fn dispatch_responses(
    mut reader: FrameReader<impl AsyncRead + Unpin>,
    waiting: Arc<Waiting>,
) {
    while let Ok(Some(payload)) = reader.next_payload().await {
        let Ok((number, rest)) = codec::decode_prefix::<u64>(&payload) else { break };
        let sender = {
            let mut waiting = waiting.lock();
            waiting.unanswered_since = None;
            waiting.open.as_mut().and_then(|open| open.remove(&number))
        };
        if let Some(sender) = sender {
            // The caller may have given up.
            let _ = sender.send(payload.slice_ref(rest));
        }
    }
    waiting.lock().open = None;
}

/// Writes queued frames, coalescing those that are ready.
pub(crate) async fn write_frames(
    mut writer: FrameWriter<impl AsyncWrite + Unpin>,
    mut queued: mpsc::Receiver<Vec<u8>>,
) {
    while let Some(mut frames) = queued.recv().await {
        while frames.len() < WRITE_BYTES {
            let Ok(more) = queued.try_recv() else { break };
            frames.extend(more);
        }
        if writer.send_frames(&frames).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::codec::Connection;
    use crate::platform::cluster_id::ClusterId;

    const TIMEOUT: Duration = Duration::from_secs(10);

    /// A client and the server end of its connection.
    async fn opened() -> (RpcClient, Connection<tokio::net::TcpStream>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let cluster = ClusterId(1);
        let own = cluster.into();
        let open = RpcClient::open(&address, &own, Service::Raft, TIMEOUT);
        let accept = async {
            let (stream, _) = listener.accept().await.unwrap();
            codec::accept(stream, cluster, TIMEOUT).await.unwrap().0
        };
        let (client, server) = tokio::join!(open, accept);
        (client.unwrap(), server)
    }

    #[tokio::test]
    async fn monitoring_ends_only_when_the_peer_stops_responding() {
        let (client, mut server) = opened().await;
        let mut watch = std::pin::pin!(client.watch::<(), ()>(&(), Duration::from_secs(1)));
        let answers = async {
            for _ in 0..=PINGS_PER_TIMEOUT {
                let (number, ()) = server.reader.next::<(u64, ())>().await.unwrap().unwrap();
                server.writer.send(&(number, ())).await.unwrap();
            }
        };
        tokio::select! {
            error = &mut watch => panic!("the peer was responding: {error}"),
            () = answers => {}
        }
        let error = tokio::time::timeout(TIMEOUT, watch).await.unwrap();
        assert!(matches!(error, CallError::Lost(FrameError::Late(_))), "{error}");
    }

    #[tokio::test]
    async fn abandoned_requests_count_towards_silence() {
        let (client, mut server) = opened().await;
        assert!(!client.is_silent(Duration::ZERO), "no request was sent");
        drop(client.send(&"a heartbeat").await.unwrap());
        let (number, _) = server.reader.next::<(u64, String)>().await.unwrap().unwrap();
        tokio::time::sleep(Duration::from_millis(2)).await;
        assert!(client.is_silent(Duration::from_millis(1)));
        assert!(!client.is_silent(TIMEOUT), "the timeout has not expired");
        assert!(!client.is_broken());

        server.writer.send(&(number, "an answer")).await.unwrap();
        let answered = async {
            while client.is_silent(Duration::ZERO) {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(TIMEOUT, answered).await.expect("a late response ends the silence");
    }
}
