//! What this node asks of its peers for openraft: the client half.
//!
//! openraft makes one client for each purpose (replication, heartbeats, snapshots), and each has a
//! connection of its own: bulk never stands in the way of a heartbeat. For votes it makes new ones
//! each time, which share one. Every call has a deadline, which the library leaves to us.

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

/// How long a peer may take to make entries durable before replication to it starts over: far
/// above a slow disk, as heartbeats do not depend on it.
const APPEND_DEADLINE: Duration = Duration::from_secs(5);

/// How long ago a peer may have said who it is that is asked for a vote: some elections in a row. One
/// that has forgotten since then what it had must not vote.
const ACQUAINTED_MAX: Duration = Duration::from_secs(2);

/// How long a peer may take over one section of a snapshot, and over installing the whole. Without
/// that peer there may be no quorum, so a connection that says nothing any more must not last: a
/// section is small enough for a slow line.
const SECTION_DEADLINE: Duration = Duration::from_secs(10);
const INSTALL_DEADLINE: Duration = Duration::from_secs(600);

/// Requests under way in replication to one peer.
const APPENDS_IN_FLIGHT_MAX: usize = 16;

/// Sections read ahead while a snapshot is sent.
const SECTIONS_AHEAD: usize = 4;

/// Makes clients for openraft.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    pub(crate) credentials: Credentials,
    pub(crate) replica: Arc<Replica>,
    peers: Arc<Peers>,
    acknowledged: Arc<Acknowledged>,
    /// For votes, by peer.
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

/// A peer, for one purpose.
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

    /// Asks for a vote.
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

    /// Sends the last section of a snapshot, and waits for as long as the peer is there.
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

/// Reads the sections of a snapshot on a thread of its own.
fn read_ahead(
    file: SnapshotFile,
    replica: Arc<Replica>,
) -> mpsc::Receiver<std::io::Result<Section>> {
    machine::blocking_series(SECTIONS_AHEAD, move |give| {
        sections_for_peer(&file, &replica.history, give).inspect_err(|error| {
            // It would be sent again for ever.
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
            // First a request, then a connection: the library waits in here before it tries
            // again to reach a peer that is gone.
            let request = input.next().await?;
            let link = match link {
                Some(link) => Ok(link),
                None => peer.link().await,
            };
            // The whole series goes through one connection, or ends.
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
        // Each attempt on a new connection: a half-sent one ends with the old.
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

/// The answer to one request of a series.
async fn appended(
    asked: Result<(Pending, Witness), RPCError<TypeConfig>>,
) -> Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>> {
    let (pending, witness) = asked?;
    let told = pending.answer::<PeerTold>(APPEND_DEADLINE).await;
    let told = told.map_err(|error| unreachable(&error))?;
    let PeerTold::Stream(result) = told else { return Err(unexpected(&told)) };
    witness.hear(result).await
}

/// Compares what a peer says that it lacks with what it said before that it has.
struct Witness {
    network: Network,
    peer: u64,
    leader: VoteOf<TypeConfig>,
    link: Link,
}

impl Witness {
    /// Passes an answer on, unless it is one that the library takes for impossible: it would
    /// give up this node for what another has lost.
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
        // It stops when it hears this; if it does not hear it, it is told again.
        if let Some(past) = peers.past_of(self.peer, had) {
            drop(self.link.ask(&PeerAsk::Forgot(past)).await);
        }
        let reason = "the peer lost entries that it had acknowledged";
        Err(RPCError::Unreachable(Unreachable::from_string(reason)))
    }
}

/// Ends a series after its first failure: what follows was refused for the same reason.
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
