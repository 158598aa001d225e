//! The server side of the Raft RPCs and of forwarded requests.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::raft::AppendEntriesRequest;
use quorate_model::{FormatVersion, LogIndex};
use serde::Serialize;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;

use crate::codec::{self, Connection, FrameError, Hello, Service};
use crate::error::ProposeError;
use crate::node::forward::{ForwardRequest, ForwardResponse};
use crate::node::upgrade::Release;
use crate::node::{Inner, Node};
use crate::platform;
use crate::platform::cluster_id::ClusterId;
use crate::platform::disk_space::DiskPressure;
use crate::replica::digests::digest_kind;
use crate::store::health::is_full;
use crate::store::history::{Page, Record};
use crate::store::snapshot::{Section, SnapshotFile, SnapshotWriter};
use crate::transport::message::{PeerRequest, PeerResponse};
use crate::transport::rpc_client::{FRAMES_QUEUED_MAX, write_frames};
use crate::types::TypeConfig;

mod snapshot_check;

/// Pipelined appends that can wait for openraft.
const APPENDS_QUEUED_MAX: usize = 64;

/// Concurrent forwarded requests per connection. At the limit, reading pauses.
const FORWARDS_MAX: usize = 4096;

/// The cap on the timeout that a forwarded request asks for.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The size of one page of history.
const HISTORY_PAGE_BYTES: usize = 256 * 1024;

/// The outgoing frames of a connection.
#[derive(Clone)]
struct Frames {
    queue: mpsc::Sender<Vec<u8>>,
    format: FormatVersion,
}

impl Node {
    /// Serves a connection whose [`Hello`] was accepted, until it ends or the node stops. Handles
    /// [`Service::Raft`] and [`Service::Forward`], and closes any other connection at once.
    pub async fn serve<S>(&self, connection: Connection<S>, hello: Hello)
    where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        let served = async {
            match hello.service {
                Service::Raft => serve_peer(&self.inner, connection).await,
                Service::Forward => serve_follower(self, connection, hello.cluster).await,
                Service::Worker | Service::Files => Ok(()),
            }
        };
        let served = tokio::select! {
            served = served => served,
            () = self.inner.stopping.cancelled() => Ok(()),
        };
        if let Err(error) = served {
            tracing::warn!(service = ?hello.service, %error, "closed a connection");
        }
    }
}

/// Queues a response. If the connection has closed, its reader will notice.
async fn send_response<T: Serialize>(frames: &Frames, number: u64, response: &T) {
    let mut frame = Vec::new();
    match frames.format.scope(|| codec::append_frame(&mut frame, &(number, response))) {
        Ok(()) => drop(frames.queue.send(frame).await),
        Err(error) => tracing::error!(%error, "could not send a response"),
    }
}

async fn serve_peer<S>(inner: &Arc<Inner>, connection: Connection<S>) -> Result<(), FrameError>
where
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    let (queue, queued) = mpsc::channel(FRAMES_QUEUED_MAX);
    let frames = Frames { queue, format: connection.format() };
    let (mut reader, writer) = connection.split();
    let _writing =
        tokio_util::task::AbortOnDropHandle::new(platform::spawn(write_frames(writer, queued)));
    let mut session = PeerSession {
        inner: Arc::clone(inner),
        frames,
        greeted: None,
        appends: None,
        incoming: None,
    };
    while let Some((number, message)) = reader.next::<(u64, PeerRequest)>().await? {
        if !session.handle(number, message).await {
            break;
        }
    }
    Ok(())
}

/// The state of one incoming peer connection.
struct PeerSession {
    inner: Arc<Inner>,
    frames: Frames,
    /// The peer's id, once it has completed the handshake.
    greeted: Option<u64>,
    /// The queue of pipelined appends, started by the first one and again after a failure.
    appends: Option<AppendStream>,
    /// The snapshot that is being received.
    incoming: Option<SnapshotWriter>,
}

struct AppendStream {
    numbers: mpsc::Sender<u64>,
    requests: mpsc::Sender<AppendEntriesRequest<TypeConfig>>,
}

impl PeerSession {
    /// Responds to a request, now or in the background. Returns `false` to close the connection.
    async fn handle(&mut self, number: u64, message: PeerRequest) -> bool {
        let inner = Arc::clone(&self.inner);
        if inner.storage.has_failed() {
            return false;
        }
        if inner.storage.pressure() == DiskPressure::Full && message.needs_space(inner.id) {
            // The leader retries on a new connection after a backoff. Heartbeats continue.
            send_response(&self.frames, number, &PeerResponse::Failed("the disk is full".into()))
                .await;
            return false;
        }
        if let Some((other, is_receiver)) = message.as_greeting(inner.id) {
            let greeted = inner.greet(other).await;
            self.greeted = (greeted.is_ok() && is_receiver).then_some(other.node);
            let reply = match (greeted, inner.replica.absent_as_of(other.node)) {
                (Ok(claim), Some(entry)) => PeerResponse::GreetedAbsent(claim, entry),
                (greeted, _) => PeerResponse::Greeted(greeted),
            };
            send_response(&self.frames, number, &reply).await;
            // Closing the connection here would cut off the response.
            return true;
        }
        let Some(peer) = self.greeted else { return false };
        if let PeerRequest::Stream(append) | PeerRequest::Append(append) = &message {
            // On arrival, because the answer may wait for this node's disk.
            inner.contact.note(append.vote, inner.vote());
        }
        match message {
            PeerRequest::Greet(_) | PeerRequest::GreetNode(_) => {}
            PeerRequest::Stream(append) => {
                let Some(request) = append.into_request() else { return false };
                return self.append_in_order(number, request).await;
            }
            PeerRequest::Snapshot(vote, end @ Section::End(_)) => {
                let incoming = self.incoming.take();
                self.respond_later(number, install(inner, vote, incoming, end));
            }
            PeerRequest::Snapshot(_, section) => {
                let reply = self.take_section(section).await;
                let reply = reply.unwrap_or_else(|error| PeerResponse::Failed(error.to_string()));
                send_response(&self.frames, number, &reply).await;
            }
            PeerRequest::Ping => send_response(&self.frames, number, &PeerResponse::Pong).await,
            PeerRequest::Append(append) => {
                let Some(request) = append.into_request() else { return false };
                self.respond_later(number, async move {
                    let appended = inner.raft.append_entries(request).await;
                    appended.map(|result| PeerResponse::Append(result.into()))
                });
            }
            PeerRequest::Forgot(watermark) => {
                inner.peers.check_own_watermark(peer, &watermark);
                return false;
            }
            PeerRequest::Vote(request) => {
                self.respond_later(number, async move {
                    inner.answer_vote(request).await.map(PeerResponse::Vote)
                });
            }
            PeerRequest::PreVote(request) => self.respond_later(number, async move {
                inner.answer_pre_vote(request).await.map(PeerResponse::Vote)
            }),
            PeerRequest::TransferLeader(request) => self.respond_later(number, async move {
                inner.raft.handle_transfer_leader(request).await.map(PeerResponse::TransferLeader)
            }),
        }
        true
    }

    /// Computes a response in the background, so that requests do not block each other.
    fn respond_later<E: std::fmt::Display>(
        &self,
        number: u64,
        work: impl Future<Output = Result<PeerResponse, E>> + Send + 'static,
    ) {
        let (frames, storage) = (self.frames.clone(), self.inner.storage.clone());
        platform::spawn(async move {
            let response =
                work.await.unwrap_or_else(|error| PeerResponse::Failed(error.to_string()));
            // A node with failed storage must not send a vote or an acknowledgement.
            if !storage.has_failed() {
                send_response(&frames, number, &response).await;
            }
        });
    }

    async fn append_in_order(
        &mut self,
        number: u64,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> bool {
        // A leader follows a conflict with the entries that this node lacks. If that request failed,
        // it would search the whole log for them, with a round trip for each step.
        self.appends.take_if(|ended| ended.numbers.is_closed());
        let appends =
            self.appends.get_or_insert_with(|| start_append_stream(&self.inner, &self.frames));
        appends.numbers.send(number).await.is_ok() && appends.requests.send(request).await.is_ok()
    }

    async fn take_section(&mut self, section: Section) -> io::Result<PeerResponse> {
        if matches!(section, Section::Head(_)) {
            let name = format!("incoming-{}", self.inner.next_number());
            let snapshots = self.inner.replica.snapshots.clone();
            self.incoming =
                Some(write_snapshot(&self.inner, move || snapshots.begin(&name)).await?);
        }
        let mut incoming = self.incoming.take().ok_or_else(missing_header)?;
        let push = move || incoming.push(&section).map(|()| incoming);
        self.incoming = Some(write_snapshot(&self.inner, push).await?);
        Ok(PeerResponse::More)
    }
}

/// Finishes a received snapshot and installs it.
async fn install(
    inner: Arc<Inner>,
    vote: VoteOf<TypeConfig>,
    incoming: Option<SnapshotWriter>,
    end: Section,
) -> io::Result<PeerResponse> {
    let mut incoming = incoming.ok_or_else(missing_header)?;
    let last = incoming.last_log_id();
    if let Some(response) = snapshot_check::answer_from_log(&inner.raft, vote, last).await? {
        return Ok(PeerResponse::Installed(response));
    }
    // Check before the rename: the final name may be that of a snapshot being installed.
    if !inner.has_space_for(&incoming) {
        return Err(io::Error::other("not enough disk space for the snapshot's history"));
    }
    let finish = move || incoming.push(&end).and_then(|()| incoming.finish());
    let (meta, snapshot) = write_snapshot(&inner, finish).await?;
    let snapshot = SnapshotOf::<TypeConfig, SnapshotFile> { meta, snapshot };
    let installed = inner.raft.install_full_snapshot(vote, snapshot).await;
    installed.map(PeerResponse::Installed).map_err(io::Error::other)
}

/// Runs a write of a received snapshot. A failure stops the node, except for a full disk or invalid
/// data, after which the leader resends the snapshot.
async fn write_snapshot<T: Send + 'static>(
    inner: &Inner,
    write: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let storage = inner.storage.clone();
    let checked = move || match write() {
        Err(error) if is_full(&error) || error.kind() == io::ErrorKind::InvalidData => Err(error),
        written => storage.fail_on_error("writing a received snapshot", written),
    };
    platform::blocking(checked).await?
}

fn missing_header() -> io::Error {
    io::Error::other("the snapshot has no header")
}

/// Feeds pipelined appends to openraft, and responds in order. The first failure ends the stream.
fn start_append_stream(inner: &Arc<Inner>, frames: &Frames) -> AppendStream {
    let (numbers, mut pending_numbers) = mpsc::channel(APPENDS_QUEUED_MAX);
    let (requests, queued) = mpsc::channel(APPENDS_QUEUED_MAX);
    let (inner, frames) = (Arc::clone(inner), frames.clone());
    platform::spawn(async move {
        let mut results = std::pin::pin!(inner.raft.stream_append(received(queued)));
        while let Some(Ok(result)) = results.next().await {
            let Some(number) = pending_numbers.recv().await else { return };
            if inner.storage.has_failed() {
                return;
            }
            let has_failed = result.is_err();
            if has_failed {
                // Before the response, so that the leader's next request starts a new stream.
                pending_numbers.close();
            }
            send_response(&frames, number, &PeerResponse::of_stream(result)).await;
            if has_failed {
                break;
            }
        }
        pending_numbers.close();
        let failed = PeerResponse::Failed("an earlier append has failed".into());
        while let Some(number) = pending_numbers.recv().await {
            send_response(&frames, number, &failed).await;
        }
    });
    AppendStream { numbers, requests }
}

fn received<T: Send + 'static>(receiver: mpsc::Receiver<T>) -> impl Stream<Item = T> + Send {
    futures_util::stream::unfold(receiver, |mut receiver| async move {
        receiver.recv().await.map(|item| (item, receiver))
    })
}

async fn serve_follower<S>(
    node: &Node,
    connection: Connection<S>,
    cluster: ClusterId,
) -> Result<(), FrameError>
where
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    let (queue, queued) = mpsc::channel(FRAMES_QUEUED_MAX);
    let frames = Frames { queue, format: connection.format() };
    let (mut reader, writer) = connection.split();
    let _writing =
        tokio_util::task::AbortOnDropHandle::new(platform::spawn(write_frames(writer, queued)));
    let slots = Arc::new(Semaphore::new(FORWARDS_MAX));
    while let Some((number, (wait_ms, forwarded))) =
        reader.next::<(u64, (u64, ForwardRequest))>().await?
    {
        let is_join = matches!(forwarded, ForwardRequest::Join { .. });
        let is_joining = cluster == ClusterId::NONE;
        if is_joining && !is_join {
            return Err(FrameError::Refused(
                "a node that has no cluster can only request to join".into(),
            ));
        }
        let slot = Arc::clone(&slots).acquire_owned().await;
        let (node, frames) = (node.clone(), frames.clone());
        let until = Instant::now() + Duration::from_millis(wait_ms).min(WAIT_MAX);
        platform::spawn(async move {
            // A joining node does not know the leader, so forward for it. Members do know it.
            let response = if is_joining {
                node.call_leader(&forwarded, until).await
            } else {
                let response = node.inner.handle_forwarded(&forwarded, until).await;
                node.inner.replica.awaited.send_replace(());
                response
            };
            send_response(&frames, number, &response).await;
            drop(slot);
        });
    }
    Ok(())
}

impl Inner {
    /// Handles a forwarded request locally. Fails with `NoLeader` if it needs the leader and this
    /// node is not the leader.
    pub(crate) async fn handle_forwarded(
        &self,
        forwarded: &ForwardRequest,
        until: Instant,
    ) -> Result<ForwardResponse, ProposeError> {
        match forwarded {
            ForwardRequest::Propose(request) => {
                let requests = std::slice::from_ref(&**request);
                self.admit(requests)?;
                let committed = self.submit(requests, None, until).await?;
                let committed = committed.into_iter().next().map(ForwardResponse::Committed);
                committed.ok_or(ProposeError::Unknown)
            }
            ForwardRequest::ReadIndex => {
                let point = self.reads.point(until).await?;
                Ok(ForwardResponse::Index(LogIndex(point.index.0)))
            }
            ForwardRequest::Join { address, voter } => {
                self.admit(&[])?;
                self.join_as_leader(address, *voter, until).await.map(ForwardResponse::Joined)
            }
            ForwardRequest::Announce { address, voter } => {
                self.admit(&[])?;
                self.announce_as_leader(address, *voter, until).await.map(ForwardResponse::Joined)
            }
            &ForwardRequest::Remove { node } => {
                self.remove_as_leader(node, until).await.map(|()| ForwardResponse::Done)
            }
            &ForwardRequest::Transfer { to } => {
                self.transfer_as_leader(to, until).await.map(|()| ForwardResponse::Done)
            }
            &ForwardRequest::Promote { node } => {
                self.promote_as_leader(node, until).await.map(|()| ForwardResponse::Done)
            }
            ForwardRequest::Move { node, address } => {
                self.move_as_leader(*node, address, until).await.map(|()| ForwardResponse::Done)
            }
            ForwardRequest::Digest { index, kind } => {
                let digest = self.replica.digests.of(*index).filter(|_| *kind == digest_kind());
                Ok(ForwardResponse::Digest(digest))
            }
            ForwardRequest::Release(()) => {
                Ok(ForwardResponse::Release((self.id, Release::current())))
            }
            ForwardRequest::Bundles(()) => {
                Ok(ForwardResponse::Bundles((self.id, self.stored_bundles().await?)))
            }
            ForwardRequest::Clock => Ok(ForwardResponse::Clock(self.replica.clock.reading())),
            ForwardRequest::Vitals(()) => Ok(ForwardResponse::Vitals(self.vitals_report())),
            ForwardRequest::Room => {
                // Disks often fill together, and the last measurement may be a second old.
                self.storage.refresh_usage();
                self.has_space().then_some(ForwardResponse::Done).ok_or_else(|| self.disk_full())
            }
            &ForwardRequest::History { ref after, applied } => {
                if !self.replica.wait_applied(applied, until).await {
                    return Err(ProposeError::NoLeader { leader: None });
                }
                let page = self.replica.history.page(after.clone(), HISTORY_PAGE_BYTES);
                let Page { records, has_gaps } =
                    page.map_err(|error| ProposeError::Membership(error.0))?;
                let records = records.into_iter().map(Record::fit_to_frame).collect();
                Ok(if has_gaps {
                    ForwardResponse::Remains(records)
                } else {
                    ForwardResponse::Records(records)
                })
            }
        }
    }
}

#[cfg(test)]
mod tests;
