//! Implements openraft's network traits: the client side of the Raft RPCs.
//!
//! openraft creates one client per purpose (replication, heartbeats, snapshots). Each has its own
//! connection, so bulk data never delays a heartbeat. For votes, openraft creates new clients each
//! time, and these share one connection. openraft leaves timeouts to us, and every call has one.

mod line;
mod message;

use std::collections::BTreeMap;
use std::future::Future;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::base::BoxFuture;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendError,
    StreamAppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use tokio::sync::{Mutex as AsyncMutex, mpsc};

use crate::acknowledged::Acknowledged;
use crate::codec::Credentials;
use crate::link::{Link, Pending};
use crate::machine;
use crate::peers::Peers;
use crate::snapshot::{Section, SnapshotFile, sections_for_peer};
use crate::state_machine::Replica;
use crate::types::{MemberNode, TypeConfig};
use line::Line;

pub(crate) use line::remind_others;
pub(crate) use message::{PeerAsk, PeerTold};

/// How long a peer may take to make entries durable before replication to it restarts. This is far
/// longer than a slow disk needs, because heartbeats do not depend on it.
const APPEND_DEADLINE: Duration = Duration::from_secs(5);

/// The maximum age of the handshake on a connection used for votes: a few elections long. A peer
/// that has lost data since its handshake must not vote.
const ACQUAINTED_MAX: Duration = Duration::from_secs(2);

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
    pub(crate) credentials: Credentials,
    pub(crate) replica: Arc<Replica>,
    peers: Arc<Peers>,
    acknowledged: Arc<Acknowledged>,
    /// The shared connections for votes, by peer.
    polls: Arc<Mutex<BTreeMap<u64, Arc<AsyncMutex<Line>>>>>,
}

impl Network {
    pub(crate) fn new(credentials: Credentials, replica: Arc<Replica>, peers: Arc<Peers>) -> Self {
        Self { credentials, replica, peers, acknowledged: Arc::default(), polls: Arc::default() }
    }

    fn poll(&self, peer: u64) -> Arc<AsyncMutex<Line>> {
        let mut polls = self.polls.lock().unwrap_or_else(PoisonError::into_inner);
        polls.retain(|&id, _| id == peer || self.replica.address_of(id).is_some());
        let new = || Arc::new(AsyncMutex::new(Line::new(ACQUAINTED_MAX)));
        Arc::clone(polls.entry(peer).or_insert_with(new))
    }
}

/// A client for one peer and one purpose.
#[derive(Debug)]
pub(crate) struct Peer {
    id: u64,
    address: String,
    network: Network,
    line: Line,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Peer;

    async fn new_client(&mut self, id: u64, node: &MemberNode) -> Peer {
        let address = node.address.clone();
        Peer { id, address, network: self.clone(), line: Line::new(Duration::MAX) }
    }
}

impl Peer {
    async fn link(&mut self) -> Result<Link, RPCError<TypeConfig>> {
        let link = self.line.link((self.id, &self.address), &self.network).await;
        link.map_err(no_link)
    }

    async fn call(
        &mut self,
        ask: &PeerAsk,
        deadline: Duration,
    ) -> Result<PeerTold, RPCError<TypeConfig>> {
        let told = self.link().await?.call::<_, PeerTold>(ask, deadline).await;
        told.map_err(|error| unreachable(&error))
    }

    /// Requests a vote or a pre-vote.
    async fn poll(
        &mut self,
        ask: &PeerAsk,
        deadline: Duration,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let line = self.network.poll(self.id);
        let link = line.lock().await.link((self.id, &self.address), &self.network).await;
        let told = link.map_err(no_link)?.call(ask, deadline).await;
        let told = told.map_err(|error| unreachable(&error))?;
        let PeerTold::Vote(response) = told else { return Err(unexpected(&told)) };
        Ok(response)
    }

    fn witness(&self, leader: VoteOf<TypeConfig>, link: &Link) -> Witness {
        Witness { network: self.network.clone(), peer: self.id, leader, link: link.clone() }
    }

    /// Sends the last section of a snapshot, and waits while the peer still responds to pings.
    async fn install(&mut self, end: &PeerAsk) -> Result<PeerTold, RPCError<TypeConfig>> {
        let link = self.link().await?;
        let told = tokio::select! {
            told = link.call(end, INSTALL_DEADLINE) => told,
            error = link.watch::<_, PeerTold>(&PeerAsk::Ping, SECTION_DEADLINE) => Err(error),
        };
        told.map_err(|error| unreachable(&error))
    }

    async fn send_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        file: SnapshotFile,
    ) -> Result<SnapshotResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut sections = read_ahead(file, Arc::clone(&self.network.replica));
        let mut told = PeerTold::More;
        while let Some(section) = sections.recv().await {
            let section = section.map_err(|error| unreachable(&error))?;
            let last = matches!(section, Section::End(_));
            let ask = PeerAsk::Snapshot(vote, section);
            told = if last {
                self.install(&ask).await?
            } else {
                self.call(&ask, SECTION_DEADLINE).await?
            };
            if !matches!(told, PeerTold::More) {
                break;
            }
        }
        let PeerTold::Installed(response) = told else { return Err(unexpected(&told)) };
        Ok(response)
    }
}

/// Reads the sections of a snapshot on the blocking thread pool.
fn read_ahead(
    file: SnapshotFile,
    replica: Arc<Replica>,
) -> mpsc::Receiver<std::io::Result<Section>> {
    machine::blocking_series(SECTIONS_AHEAD, move |give| {
        sections_for_peer(&file, &replica.history, give).inspect_err(|error| {
            // Record the damage, or the same snapshot would be resent forever.
            let is_wrong =
                matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof);
            if is_wrong || error.raw_os_error().is_some() {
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
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        let told = self.call(&PeerAsk::Append(rpc), option.soft_ttl()).await?;
        let PeerTold::Append(response) = told else { return Err(unexpected(&told)) };
        Ok(response)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<
            BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>>,
            RPCError<TypeConfig>,
        >,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let asked = stream::unfold((self, input, None), |(peer, mut input, link)| async move {
            // Wait for a request before connecting: openraft applies its backoff for an unreachable
            // peer inside this call.
            let request = input.next().await?;
            let link = match link {
                Some(link) => Ok(link),
                None => peer.link().await,
            };
            // The whole stream uses one connection, and ends if that fails.
            match link {
                Ok(link) => {
                    let leader = request.vote;
                    let asked = link.ask(&PeerAsk::Stream(request)).await;
                    let asked = asked.map_err(|error| unreachable(&error));
                    let asked = asked.map(|pending| (pending, peer.witness(leader, &link)));
                    Some((asked, (peer, input, Some(link))))
                }
                Err(error) => Some((Err(error), (peer, input, None))),
            }
        });
        let told = asked.map(appended).buffered(APPENDS_IN_FLIGHT_MAX);
        Box::pin(async move { Ok(until_first_error(told).boxed()) })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.poll(&PeerAsk::Vote(rpc), option.soft_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.poll(&PeerAsk::PreVote(rpc), option.soft_ttl()).await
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
        self.line = Line::new(Duration::MAX);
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
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let told = self.call(&PeerAsk::TransferLeader(req), option.soft_ttl()).await?;
        let PeerTold::TransferLeader(response) = told else { return Err(unexpected(&told)) };
        Ok(response)
    }
}

/// Awaits the response to one pipelined append.
async fn appended(
    asked: Result<(Pending, Witness), RPCError<TypeConfig>>,
) -> Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>> {
    let (pending, witness) = asked?;
    let told = pending.answer::<PeerTold>(APPEND_DEADLINE).await;
    let told = told.map_err(|error| unreachable(&error))?;
    let PeerTold::Stream(result) = told else { return Err(unexpected(&told)) };
    witness.hear(result).await
}

/// Checks a peer's append response against what the peer acknowledged earlier.
struct Witness {
    network: Network,
    peer: u64,
    leader: VoteOf<TypeConfig>,
    link: Link,
}

impl Witness {
    /// Passes the response on, unless it shows that the peer lost entries. openraft considers that
    /// impossible, and would stop this node instead of the faulty one.
    async fn hear(
        self,
        result: StreamAppendResult<TypeConfig>,
    ) -> Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let Network { acknowledged, peers, .. } = &self.network;
        let lost = match &result {
            Ok(Some(last)) => {
                acknowledged.note(self.peer, self.leader, last.index);
                None
            }
            Err(StreamAppendError::Conflict(missing)) => {
                acknowledged.includes(self.peer, self.leader, missing.index)
            }
            Ok(None) | Err(StreamAppendError::HigherVote(_)) => None,
        };
        let Some(had) = lost else { return Ok(result) };
        tracing::error!(node = self.peer, had, "peer lost entries that it had acknowledged");
        // The peer stops when it receives this. A lost message is resent on the next attempt.
        if let Some(past) = peers.past_of(self.peer, had) {
            drop(self.link.ask(&PeerAsk::Forgot(past)).await);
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
        let goes_on = matches!(next, Ok(Ok(_)));
        Some((next, goes_on.then_some(results)))
    })
}

fn no_link(reason: String) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(reason))
}

fn unreachable(error: &(impl std::error::Error + 'static)) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(error))
}

fn unexpected(told: &PeerTold) -> RPCError<TypeConfig> {
    let reason = match told {
        PeerTold::Failed(reason) => reason.as_str(),
        PeerTold::Greeted(_)
        | PeerTold::GreetedAbsent(..)
        | PeerTold::Stream(_)
        | PeerTold::Append(_)
        | PeerTold::Vote(_)
        | PeerTold::TransferLeader(_)
        | PeerTold::More
        | PeerTold::Pong
        | PeerTold::Installed(_) => "unexpected response type",
    };
    RPCError::Unreachable(Unreachable::from_string(reason))
}
