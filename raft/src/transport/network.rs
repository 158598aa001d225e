//! Implements openraft's network traits: the client side of the Raft RPCs.
//!
//! Heartbeats and votes share one connection to each peer, which stays open between elections.
//! Each replication stream and each snapshot has its own, so bulk data never delays a heartbeat.
//! openraft leaves timeouts to us, and every call has one.

use std::collections::BTreeMap;
use std::future::Future;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::base::BoxFuture;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use tokio::sync::{Mutex as AsyncMutex, mpsc, watch};
use tokio::time::Instant;

use crate::codec::Endpoint;
use crate::platform;
use crate::replica::state_machine::Replica;
use crate::store::peers::Peers;
use crate::store::snapshot::{Section, SnapshotFile, sections_for_peer};
use crate::transport::acknowledged::Acknowledged;
use crate::transport::connection::{PeerConnection, SILENCE_MAX, greet};
use crate::transport::delays::Delays;
use crate::transport::message::{PeerRequest, PeerResponse};
use crate::transport::pipeline::Linger;
use crate::transport::rpc_client::{Pending, RpcClient};
use crate::types::{MemberNode, TypeConfig};

/// How long a fast peer may take to make entries durable before replication to it restarts.
const APPEND_DEADLINE: Duration = Duration::from_secs(5);

/// The maximum age of the greeting on a connection used for votes. A peer that has lost data since
/// its greeting must not vote.
const GREETING_AGE_MAX: Duration = Duration::from_secs(3);

/// How long a voter may take to answer. Its disk may be slower than any that has been measured.
const VOTE_DEADLINE: Duration = Duration::from_secs(2);

/// Timeouts for one snapshot section, and for installing the snapshot. The quorum may depend on
/// this peer, so a silent connection must be dropped soon. A section is small enough for a slow
/// network.
const SECTION_DEADLINE: Duration = Duration::from_secs(10);
const INSTALL_DEADLINE: Duration = Duration::from_secs(600);

/// Pipelined append requests per peer.
const APPENDS_IN_FLIGHT_MAX: usize = 16;

/// Sections read ahead while a snapshot is sent.
const SECTIONS_AHEAD: usize = 4;

/// The client factory for openraft.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    pub(crate) endpoint: Endpoint,
    pub(crate) replica: Arc<Replica>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) delays: Arc<Delays>,
    acknowledged: Arc<Acknowledged>,
    linger: Linger,
    connections: Arc<Mutex<Connections>>,
}

type Shared = Arc<AsyncMutex<PeerConnection>>;

/// The connections that belong to no client of openraft, by peer.
#[derive(Debug, Default)]
struct Connections {
    /// For heartbeats and votes.
    control: BTreeMap<u64, Shared>,
    /// For the replication streams of an election that this node may win, with their start.
    prepared: BTreeMap<u64, (PeerConnection, Instant)>,
}

impl Network {
    /// `appended` is the index of the last entry in this node's log.
    pub(crate) fn new(
        endpoint: Endpoint,
        replica: Arc<Replica>,
        peers: Arc<Peers>,
        delays: Arc<Delays>,
        appended: watch::Receiver<u64>,
    ) -> Self {
        Self {
            endpoint,
            linger: Linger::new(appended, replica.awaited.subscribe()),
            replica,
            peers,
            delays,
            acknowledged: Arc::default(),
            connections: Arc::default(),
        }
    }

    /// A copy for a task that a connection owns, and that must not keep that connection alive.
    pub(super) fn without_connections(&self) -> Self {
        Self { connections: Arc::default(), ..self.clone() }
    }

    /// Closes the connections that no client of openraft holds.
    pub(crate) fn close(&self) {
        *self.connections() = Connections::default();
    }

    fn connections(&self) -> MutexGuard<'_, Connections> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn control(&self, peer: u64) -> Shared {
        let control = &mut self.connections().control;
        // Founders have applied no membership before their first election. Pruning then would abort
        // each handshake that takes longer than one vote request.
        if self.replica.address_of(peer).is_some() {
            control.retain(|&id, _| self.replica.address_of(id).is_some());
        }
        Arc::clone(control.entry(peer).or_default())
    }

    /// The connection for votes, with a greeting no older than `age_max`.
    async fn greeted(
        &self,
        to: (u64, &str),
        age_max: Duration,
    ) -> Result<RpcClient, RPCError<TypeConfig>> {
        let connection = self.control(to.0);
        let opened = connection.lock().await.client(to, self).await;
        let (client, greeted) = opened.map_err(connect_error)?;
        if greeted.elapsed() > age_max {
            let started = Instant::now();
            let greeted = greet(self, &client, to.0, self.delays.for_heartbeat(SILENCE_MAX)).await;
            connection.lock().await.note_greeting(&client, greeted.is_ok().then_some(started));
            greeted.map_err(connect_error)?;
        }
        Ok(client)
    }

    /// Opens the connection for votes, or repeats its greeting.
    pub(crate) async fn keep_ready(&self, peer: u64, address: &str) {
        self.discard_prepared();
        if let Err(error) = self.greeted((peer, address), GREETING_AGE_MAX / 3).await {
            tracing::debug!(peer, %error, "could not greet a voter");
        }
    }

    /// Starts to connect to a peer that this node is about to lead.
    pub(crate) fn prepare_replication(&self, peer: u64, address: &str) {
        let mut connection = PeerConnection::default();
        connection.open((peer, address), self);
        self.connections().prepared.insert(peer, (connection, Instant::now()));
    }

    /// Closes the connections that were prepared for a lost election.
    fn discard_prepared(&self) {
        let age_max = self.delays.election();
        self.connections().prepared.retain(|_, (_, since)| since.elapsed() <= age_max);
    }

    /// Requests a vote or a pre-vote.
    pub(crate) async fn request_vote(
        &self,
        peer: u64,
        address: &str,
        request: &PeerRequest,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let age_max = self.delays.for_heartbeat(GREETING_AGE_MAX);
        let client = self.greeted((peer, address), age_max).await?;
        let deadline = if matches!(request, PeerRequest::PreVote(_)) {
            self.delays.for_heartbeat(SILENCE_MAX)
        } else {
            self.delays.for_disks(VOTE_DEADLINE)
        };
        let reply = client.call(request, deadline).await.map_err(|error| unreachable(&error))?;
        let PeerResponse::Vote(response) = reply else { return Err(unexpected(&reply)) };
        Ok(response)
    }
}

/// A client for one peer and one purpose.
#[derive(Debug)]
pub(crate) struct Peer {
    id: u64,
    address: String,
    network: Network,
    /// The connection for entries or a snapshot, once it is used.
    connection: Option<PeerConnection>,
    is_for_heartbeats: bool,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Peer;

    async fn new_client(&mut self, id: u64, node: &MemberNode) -> Peer {
        let (address, network) = (node.address.clone(), self.clone());
        Peer { id, address, network, connection: None, is_for_heartbeats: false }
    }

    async fn new_heartbeat_client(&mut self, id: u64, node: &MemberNode) -> Peer {
        Peer { is_for_heartbeats: true, ..self.new_client(id, node).await }
    }
}

impl Peer {
    async fn client(&mut self) -> Result<RpcClient, RPCError<TypeConfig>> {
        let Self { id, address, network, connection, .. } = self;
        let connection = connection.get_or_insert_with(|| {
            network.discard_prepared();
            network.connections().prepared.remove(id).map(|(ready, _)| ready).unwrap_or_default()
        });
        Ok(connection.client((*id, address), network).await.map_err(connect_error)?.0)
    }

    /// The connection for heartbeats and votes.
    async fn control(&self) -> Result<RpcClient, RPCError<TypeConfig>> {
        self.network.greeted((self.id, &self.address), Duration::MAX).await
    }

    fn ack_check(&self, leader: VoteOf<TypeConfig>, client: &RpcClient) -> AckCheck {
        AckCheck { network: self.network.clone(), peer: self.id, leader, client: client.clone() }
    }

    /// Sends the last section of a snapshot, and waits while the peer still responds to pings.
    async fn install(&mut self, end: &PeerRequest) -> Result<PeerResponse, RPCError<TypeConfig>> {
        let client = self.client().await?;
        let ping = PeerRequest::Ping;
        let silence_max = self.network.delays.for_network(SECTION_DEADLINE);
        let reply = tokio::select! {
            reply = client.call(end, INSTALL_DEADLINE) => reply,
            error = client.watch::<_, PeerResponse>(&ping, silence_max) => Err(error),
        };
        reply.map_err(|error| unreachable(&error))
    }

    async fn send_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        file: SnapshotFile,
    ) -> Result<SnapshotResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut sections = read_ahead(file, Arc::clone(&self.network.replica));
        let mut reply = PeerResponse::More;
        while let Some(section) = sections.recv().await {
            let section = section.map_err(|error| unreachable(&error))?;
            let last = matches!(section, Section::End(_));
            let request = PeerRequest::Snapshot(vote, section);
            reply = if last {
                self.install(&request).await?
            } else {
                let deadline = self.network.delays.for_disks(SECTION_DEADLINE);
                let reply = self.client().await?.call(&request, deadline).await;
                reply.map_err(|error| unreachable(&error))?
            };
            if !matches!(reply, PeerResponse::More) {
                break;
            }
        }
        let PeerResponse::Installed(response) = reply else { return Err(unexpected(&reply)) };
        Ok(response)
    }
}

/// Reads the sections of a snapshot on the blocking thread pool.
fn read_ahead(
    file: SnapshotFile,
    replica: Arc<Replica>,
) -> mpsc::Receiver<std::io::Result<Section>> {
    platform::blocking_series(SECTIONS_AHEAD, move |emit| {
        sections_for_peer(&file, &replica.history, emit).inspect_err(|error| {
            // Record the damage, or the same snapshot would be resent forever.
            let is_corrupt =
                matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof);
            if is_corrupt || error.raw_os_error().is_some() {
                replica.damage.get_or_init(|| format!("{}: {error}", file.path().display()));
            }
        })
    })
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let (leader, previous, last) = (rpc.vote, rpc.prev_log_id, rpc.last_log_id());
        let client = self.control().await?;
        let deadline = self.network.delays.for_heartbeat(SILENCE_MAX);
        let reply = client.call(&PeerRequest::Append(rpc.into()), deadline).await;
        let reply = reply.map_err(|error| unreachable(&error))?;
        let PeerResponse::Append(response) = reply else { return Err(unexpected(&reply)) };
        let result = response.result(previous, last).ok_or_else(|| unexpected(&reply))?;
        self.ack_check(leader, &client).check(result).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<
            BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>,
            RPCError<TypeConfig>,
        >,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.is_for_heartbeats {
            return stream_append_sequential(self, input, option);
        }
        let linger = self.network.linger.clone();
        let sender = Sender { peer: self, input, client: None, linger };
        let sent = stream::unfold(sender, |mut sender| async move {
            sender.send_next().await.map(|sent| (sent, sender))
        });
        let reply = sent.map(appended).buffered(APPENDS_IN_FLIGHT_MAX);
        Box::pin(async move { Ok(until_first_error(reply).boxed()) })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.network.request_vote(self.id, &self.address, &PeerRequest::Vote(rpc.into())).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.network.request_vote(self.id, &self.address, &PeerRequest::PreVote(rpc.into())).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tracing::info!(peer = self.address, meta = %snapshot.meta, "sending a snapshot");
        // Use a new connection for each attempt, so that the peer discards a partial snapshot.
        self.connection = Some(PeerConnection::default());
        let last = snapshot.meta.last_log_id.map(|last| last.index);
        let sent = tokio::select! {
            closed = cancel => return Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, snapshot.snapshot) => sent,
        };
        if let (Ok(response), Some(last)) = (&sent, last)
            && response.vote == vote
        {
            self.network.acknowledged.note(self.id, vote, last);
        }
        if let Err(error) = &sent {
            tracing::warn!(peer = self.address, %error, "could not send a snapshot");
        }
        sent.map_err(|error| match error {
            RPCError::Unreachable(error) => StreamingError::Unreachable(error),
            error @ (RPCError::Timeout(_) | RPCError::Network(_) | RPCError::RemoteError(_)) => {
                StreamingError::Network(NetworkError::new(&error))
            }
        })
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let deadline = self.network.delays.for_disks(VOTE_DEADLINE);
        let reply = self.control().await?.call(&PeerRequest::TransferLeader(req), deadline).await;
        let reply = reply.map_err(|error| unreachable(&error))?;
        let PeerResponse::TransferLeader(response) = reply else { return Err(unexpected(&reply)) };
        Ok(response)
    }
}

/// The sending half of a stream of appends.
struct Sender<'s, S> {
    peer: &'s mut Peer,
    input: S,
    /// The whole stream uses one connection, and ends if that fails.
    client: Option<RpcClient>,
    linger: Linger,
}

type Sent = Result<(Pending, AckCheck), RPCError<TypeConfig>>;

impl<S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin> Sender<'_, S> {
    async fn send_next(&mut self) -> Option<Sent> {
        self.linger.wait().await;
        // Wait for a request before connecting: openraft applies its backoff for an unreachable
        // peer inside this call.
        let request = self.input.next().await?;
        let last_entry = request.entries.last().map(|entry| entry.log_id);
        self.linger.note(last_entry.map(|id| id.index));
        Some(self.send(request).await)
    }

    async fn send(&mut self, request: AppendEntriesRequest<TypeConfig>) -> Sent {
        let client = match self.client.take() {
            Some(client) => client,
            None => self.peer.client().await?,
        };
        let client = self.client.insert(client);
        let leader = request.vote;
        let sent = client.send(&PeerRequest::Stream(request.into())).await;
        Ok((sent.map_err(|error| unreachable(&error))?, self.peer.ack_check(leader, client)))
    }
}

/// Awaits the response to one pipelined append.
async fn appended(sent: Sent) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
    let (pending, ack_check) = sent?;
    let deadline = ack_check.network.delays.for_disks(APPEND_DEADLINE);
    let reply = pending.response::<PeerResponse>(deadline).await;
    let reply = reply.map_err(|error| unreachable(&error))?;
    ack_check.check(reply.into_stream().map_err(|reply| unexpected(&reply))?).await
}

/// Checks a peer's append response against what the peer acknowledged earlier.
struct AckCheck {
    network: Network,
    peer: u64,
    leader: VoteOf<TypeConfig>,
    client: RpcClient,
}

impl AckCheck {
    /// Passes the response on, unless it shows that the peer lost entries. openraft considers that
    /// impossible, and would stop this node instead of the faulty one.
    async fn check(
        self,
        result: AppendResult<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let Network { acknowledged, peers, .. } = &self.network;
        let lost = match &result {
            Ok(Some(last)) => {
                acknowledged.note(self.peer, self.leader, last.index);
                None
            }
            Err(AppendError::Conflict { log_id: missing, .. }) => {
                acknowledged.includes(self.peer, self.leader, missing.index)
            }
            Ok(None) | Err(AppendError::HigherVote(_)) => None,
        };
        let Some(had) = lost else { return Ok(result) };
        tracing::error!(node = self.peer, had, "peer lost entries that it had acknowledged");
        // The peer stops when it receives this. A lost message is resent on the next attempt.
        if let Some(watermark) = peers.watermark_of(self.peer, had) {
            drop(self.client.send(&PeerRequest::Forgot(watermark)).await);
        }
        let reason = "the peer lost entries that it had acknowledged";
        Err(RPCError::Unreachable(Unreachable::from_string(reason)))
    }
}

/// Ends a stream after its first failure, because later requests fail for the same reason.
fn until_first_error<'s, T: Send + 's, E: Send + 's, F: Send + 's>(
    results: impl Stream<Item = Result<Result<T, E>, F>> + Send + 's,
) -> impl Stream<Item = Result<Result<T, E>, F>> + Send + 's {
    let results = Box::pin(results);
    stream::unfold(Some(results), |results| async move {
        let mut results = results?;
        let next = results.next().await?;
        let succeeded = matches!(next, Ok(Ok(_)));
        Some((next, succeeded.then_some(results)))
    })
}

fn connect_error(reason: String) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(reason))
}

fn unreachable(error: &(impl std::error::Error + 'static)) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(error))
}

pub(super) fn unexpected(reply: &PeerResponse) -> RPCError<TypeConfig> {
    let reason = match reply {
        PeerResponse::Failed(reason) => reason.as_str(),
        PeerResponse::Greeted(_)
        | PeerResponse::GreetedAbsent(..)
        | PeerResponse::Stream(_)
        | PeerResponse::Append(_)
        | PeerResponse::Vote(_)
        | PeerResponse::TransferLeader(_)
        | PeerResponse::More
        | PeerResponse::Pong
        | PeerResponse::Diverged(_)
        | PeerResponse::Installed(_) => "unexpected response type",
    };
    RPCError::Unreachable(Unreachable::from_string(reason))
}
