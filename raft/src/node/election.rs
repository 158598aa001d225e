//! Decides whether this node may vote, and runs the pre-vote before it stands for election.
//!
//! openraft's timeouts are fixed when it starts, but ours follow the [measured delays](Delays).
//! openraft therefore gets timeouts that are far too long, and serves only as a backstop. This
//! module keeps the real lease, and tells openraft when to stand and when to ignore its own lease.
//!
//! Nothing here affects safety. openraft still compares logs and terms for every vote, and no read
//! relies on a lease.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::RaftError;
use openraft::raft::{VoteRequest, VoteResponse};
use tokio::time::Instant;

use crate::node::Inner;
use crate::platform;
use crate::replica::Raft;
use crate::transport::delays::Delays;
use crate::transport::message::{Candidacy, PeerRequest};
use crate::types::{TypeConfig, Vote};

type Voted = Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>>;

/// The state of contact with leaders and candidates.
#[derive(Debug)]
pub(crate) struct Contact {
    delays: Arc<Delays>,
    heard: Mutex<Heard>,
}

#[derive(Debug)]
struct Heard {
    started: Instant,
    /// The latest leader and the time of its last message.
    leader: Option<(Vote, Instant)>,
    /// The leader before it, which may turn out to be alive.
    deposed: Option<(Vote, Instant)>,
    /// When this node last took part in an election, unless it has heard the winner since.
    voted: Option<Instant>,
    /// The votes that are on their way to the disk.
    voting: u32,
    /// When this node last encouraged another node to stand.
    pre_voted: Option<Instant>,
    /// Set while this node leads without a quorum, and keeps silent so that others can elect.
    is_quiet: bool,
}

impl Contact {
    pub(crate) fn new(delays: Arc<Delays>) -> Self {
        let heard = Heard {
            started: Instant::now(),
            leader: None,
            deposed: None,
            voted: None,
            voting: 0,
            pre_voted: None,
            is_quiet: false,
        };
        Self { delays, heard: Mutex::new(heard) }
    }

    /// Records a message from the leader `from`. `own` is this node's vote.
    pub(crate) fn note(&self, from: Vote, own: Vote) {
        let mut heard = self.heard();
        let deposed = heard.deposed.take_if(|(vote, _)| *vote == from);
        if let Some((_, at)) = deposed.or(heard.leader).filter(|(vote, _)| *vote == from) {
            self.delays.note_gap(at.elapsed());
        }
        if from >= own && heard.leader.is_none_or(|(latest, _)| from >= latest) {
            let before = heard.leader.replace((from, Instant::now()));
            heard.deposed = before.filter(|(vote, _)| *vote != from).or(heard.deposed);
            heard.voted = None;
        }
    }

    /// Records that an election is in progress.
    pub(crate) fn note_election(&self) {
        self.heard().voted = Some(Instant::now());
    }

    /// When the last message from a leader arrived.
    pub(crate) fn last(&self) -> Option<Instant> {
        self.heard().leader.map(|(_, at)| at)
    }

    /// The time since the last message from a leader.
    pub(crate) fn age(&self) -> Option<Duration> {
        self.last().map(|at| at.elapsed())
    }

    /// When this node last granted a pre-vote.
    pub(crate) fn pre_voted(&self) -> Option<Instant> {
        self.heard().pre_voted
    }

    /// When the last leader's lease ends, and the last election has had its time.
    pub(crate) fn leaderless_at(&self) -> Instant {
        let heard = self.heard();
        let voted = if heard.voting > 0 { Some(Instant::now()) } else { heard.voted };
        let elected = voted.map(|at| at + self.delays.election());
        let lease = heard.leader.map_or(heard.started, |(_, at)| at) + self.delays.lease();
        elected.map_or(lease, |elected| elected.max(lease))
    }

    /// Whether this node is a leader that must send no heartbeat.
    pub(crate) fn is_quiet(&self) -> bool {
        self.heard().is_quiet
    }

    pub(crate) fn set_quiet(&self, is_quiet: bool) {
        self.heard().is_quiet = is_quiet;
    }

    fn heard(&self) -> MutexGuard<'_, Heard> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether this node leads, and a quorum has answered it recently.
pub(crate) fn has_quorum(raft: &Raft, delays: &Delays) -> bool {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let is_alone = metrics.membership_config.voter_ids().eq([metrics.id]);
    let is_fresh = |age| age <= delays.silence_max();
    metrics.state.is_leader()
        && (is_alone || metrics.last_quorum_acked.as_ref().is_some_and(|at| is_fresh(at.elapsed())))
}

impl Inner {
    /// The vote that this node has stored.
    pub(crate) fn vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    /// Whether this node can be a candidate: it is a voter, and can write to its disk.
    pub(crate) fn may_stand(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let memberships = [&metrics.membership_config, &metrics.committed_membership_config];
        memberships.iter().any(|stored| stored.voter_ids().any(|voter| voter == self.id))
            && self.raft.runtime_config().is_elect_enabled()
            && self.storage.stalled_for().is_none()
    }

    /// Answers a pre-vote, which changes nothing.
    pub(crate) async fn answer_pre_vote(&self, candidacy: Candidacy) -> Voted {
        let Candidacy { vote, last_log_id, .. } = candidacy;
        let mut response = self.raft.pre_vote(VoteRequest::new(vote, last_log_id)).await?;
        response.vote_granted = Instant::now() >= self.contact.leaderless_at()
            && !has_quorum(&self.raft, &self.delays)
            && last_log_id >= response.last_log_id
            && vote >= response.vote;
        if response.vote_granted {
            self.contact.heard().pre_voted = Some(Instant::now());
        }
        Ok(response)
    }

    /// Answers a request for this node's vote.
    pub(crate) async fn answer_vote(&self, candidacy: Candidacy) -> Voted {
        let (Candidacy { vote, last_log_id, leadership_transfer }, own) = (candidacy, self.vote());
        // The target of a transfer is a candidate in the term after the old leader's.
        let is_chosen =
            leadership_transfer && vote.leader_id.term.checked_sub(1) == Some(own.leader_id.term);
        let has_leader = has_quorum(&self.raft, &self.delays)
            || self.contact.age().is_some_and(|age| age < self.delays.lease());
        // openraft ignores its lease for a request that names the vote which holds the lease.
        let leadership_transfer_from = (is_chosen || !has_leader).then_some(own);
        self.contact.heard().voting += 1;
        let response =
            self.raft.vote(VoteRequest { vote, last_log_id, leadership_transfer_from }).await;
        let mut heard = self.contact.heard();
        heard.voting -= 1;
        let has_won = heard.leader.is_some_and(|(leader, _)| leader >= vote);
        if response.as_ref().is_ok_and(|response| response.vote_granted) && !has_won {
            heard.voted = Some(Instant::now());
        }
        response
    }

    /// Stands for election if a quorum would vote for this node. Returns whether it did.
    pub(crate) async fn stand(&self) -> bool {
        // openraft reports its vote and its log in the answer to any pre-vote.
        let Ok(own) = self.raft.pre_vote(VoteRequest::new(Vote::new(0, self.id), None)).await
        else {
            return false;
        };
        let vote = Vote::new(own.vote.leader_id.term + 1, self.id);
        let candidacy =
            Candidacy { vote, last_log_id: own.last_log_id, leadership_transfer: false };
        let voters = self.voters_by_progress();
        let is_wanted = self.pre_vote(candidacy, own.vote, &voters).await;
        // A leader or another candidate may have appeared in the meantime.
        if !is_wanted || Instant::now() < self.contact.leaderless_at() {
            return false;
        }
        self.contact.note_election();
        if self.raft.trigger().elect(false).await.is_err() {
            return false;
        }
        // openraft asks for votes only after its own fsync. Asking now lets the voters' fsyncs
        // overlap it. Their answers count only when openraft asks again.
        //
        // A node that may just have won its last election must not ask. openraft then starts no new
        // one, and a leader that hears of a higher vote for itself neither leads nor steps down.
        let may_have_won = own.vote.leader_id.node_id == self.id;
        for (voter, address) in voters {
            self.network.prepare_replication(voter, &address);
            if may_have_won {
                continue;
            }
            let network = self.network.clone();
            platform::spawn(async move {
                drop(network.request_vote(voter, &address, &PeerRequest::Vote(candidacy)).await);
            });
        }
        true
    }

    /// Asks `voters` whether they would vote for this node, whose stored vote is `own`.
    async fn pre_vote(&self, candidacy: Candidacy, own: Vote, voters: &[(u64, String)]) -> bool {
        let membership = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
        let is_quorum = |nodes: &BTreeSet<u64>| {
            let mut configs = membership.membership().get_joint_config().iter();
            configs.all(|config| config.intersection(nodes).count() > config.len() / 2)
        };
        let request = PeerRequest::PreVote(candidacy);
        let mut answers = FuturesUnordered::new();
        for (voter, address) in voters {
            let answer = self.network.request_vote(*voter, address, &request);
            answers.push(async move { (*voter, answer.await) });
        }
        let (mut granted, mut until) = (BTreeSet::from([self.id]), None);
        while !is_quorum(&granted) {
            let answer = match until {
                Some(until) => tokio::time::timeout_at(until, answers.next()).await.ok().flatten(),
                None => answers.next().await,
            };
            let Some((voter, answer)) = answer else { return false };
            let Ok(answer) = answer else { continue };
            if answer.vote_granted {
                granted.insert(voter);
            } else if answer.vote.leader_id > candidacy.vote.leader_id {
                self.catch_up_with(answer.vote, own, candidacy).await;
                return false;
            } else {
                // The voter may agree in a moment, so a dead one must not prolong this round.
                until.get_or_insert_with(|| Instant::now() + self.delays.for_other_answers());
            }
        }
        true
    }

    /// Adopts the term of a peer, without which this node's next pre-vote would fail too.
    async fn catch_up_with(&self, higher: Vote, own: Vote, candidacy: Candidacy) {
        let vote = Vote { committed: false, ..higher };
        let (last_log_id, leadership_transfer_from) = (candidacy.last_log_id, Some(own));
        drop(self.raft.vote(VoteRequest { vote, last_log_id, leadership_transfer_from }).await);
    }
}
