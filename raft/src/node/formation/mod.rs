//! Cluster formation: how a node with an empty data directory joins a cluster or founds one.
//!
//! # Protocol
//!
//! An empty node is a *candidate*, identified by a random nonce. There is no coordinator. In each
//! round, a candidate resolves its seeds and asks every address what it is, over connections that
//! the cluster key authenticates. Then it takes the first step that applies:
//!
//! 1. If a peer belongs to a cluster whose plan this candidate has promised, the candidate takes
//!    its place in that plan. If a peer belongs to any other cluster, the candidate asks to join.
//! 2. If a seed does not resolve, or an address is silent or refuses the handshake, that peer might
//!    belong to a cluster, so the candidate waits. It also waits while there are too few
//!    candidates, or while their settings differ.
//! 3. The candidates, ordered by address, form a *plan*. Its hash is the cluster id. If the plan is
//!    new, the candidate *promises* it: it stores the plan and its nonce durably, and shows the
//!    promise to peers from then on. A new plan must *cover* the previous one: each earlier
//!    candidate is still in it, or another nonce answers at its address.
//! 4. If every candidate of the plan shows the same promise, in a round that began after this
//!    candidate's own promise, it takes its place.
//!
//! A node takes its place by writing the first log entries, which are equal on all founders and
//! make all of them voters. The first leader is elected like any other.
//!
//! # Safety
//!
//! The argument assumes that the seeds keep naming every founder that has its disk. No protocol
//! can find a cluster that no seed names.
//!
//! - **One cluster.** A plan is founded only after all its candidates have promised it. Take two
//!   plans, of which the later covers the earlier. The first founder of the earlier plan is then
//!   wiped, or it is a candidate of the later one. In the second case it would have to promise the
//!   later plan, but a member promises nothing. In the first case, each node that followed it is
//!   in the same position. So the later plan is founded only if no member of the earlier one is
//!   left. If a candidate returns to an earlier plan, step 4 applies: of two nodes that promise
//!   different plans and then look at each other, at least one sees the difference.
//! - **No forgotten votes.** A place belongs to a nonce, and the nonce is erased before the node
//!   first votes. A wiped node has a new nonce, so it can only join, under a new id.
//! - **No write on one disk.** The cluster has all its voters from its first entry.
//!
//! # Progress
//!
//! A restart keeps the nonce and the promises. After a wipe, either no founder is left, and the
//! candidates promise a plan with the new nonce, or the others follow that founder by step 1, even
//! if they have promised a later plan since. They then have a quorum and admit the wiped node.
//!
//! A candidate that is wiped and also changes its address leaves a plan that nothing covers. If a
//! minority of a plan stays unlisted for 30 s, the others erase their nonces and promises. That is
//! equivalent to a wipe, so the old plan can never have a quorum.

#[cfg(test)]
mod compat_tests;
mod plan;
pub(crate) mod record;
mod survey;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_model::{FormatVersion, KeyId};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

use crate::codec::{Connection, Endpoint, FrameError, Security};
use crate::error::OpenError;
use crate::node::ask_to_join_secured;
use crate::node::open::{blocking, identity_error};
use crate::options::Start;
use crate::platform::cluster_id::ClusterId;
use crate::platform::disk::Directory;
use crate::store::identity;
use plan::{Plan, Waiting};
use record::Promises;
use survey::{Answer, Candidate, Terms};

/// The pause between rounds at first, and once the node has waited for [`EAGER_FOR`].
const PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(1)];
const EAGER_FOR: Duration = Duration::from_secs(5);

/// Timeout of a join request, after which the next member is tried.
const JOIN_DEADLINE: Duration = Duration::from_secs(20);

/// How many rounds in a row must be refused before a node that only joins gives up.
const REFUSED_ROUNDS_MAX: u32 = 10;

/// How long candidates of a promised plan must stay unlisted before the others start again.
const UNLISTED_MAX: Duration = Duration::from_secs(30);

/// The least time between two log lines about waiting, and the time until a line is repeated.
const REPORT_GAP: Duration = Duration::from_secs(2);
const REPORT_EVERY: Duration = Duration::from_secs(30);

/// How an empty node finds its cluster.
#[derive(Clone, Debug)]
pub struct FormationOptions {
    /// The data directory, which must hold no node.
    pub dir: PathBuf,
    /// The peers, as `host:port`. A name may have several addresses, including this node's.
    pub seeds: Vec<String>,
    /// How many candidates are needed to found a cluster. With `None`, the node only joins.
    pub expect: Option<u32>,
    /// Whether the node joins as a voter. A learner never founds a cluster.
    pub voter: bool,
    /// The key that encrypts secrets. All founders must have the same key, or none.
    pub secret_key: Option<KeyId>,
    /// The cluster keys and the TLS policy.
    pub security: Security,
}

/// The result of [`Formation::run`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Admission {
    /// How to open the node.
    pub start: Start,
    /// The node's id if it is one of the founders, which are numbered from 1.
    pub founder: Option<u64>,
}

/// Why a node stopped looking for its cluster.
#[derive(Debug, thiserror::Error)]
pub enum FormationError {
    /// A retry cannot help, for example because the cluster key is wrong.
    #[error("{0}")]
    Refused(String),
    /// The data directory is unusable.
    #[error(transparent)]
    Storage(#[from] OpenError),
}

/// A node that has no cluster yet. Clones refer to the same node.
///
/// Pass incoming connections to [`serve`](Self::serve) until [`run`](Self::run) returns.
#[derive(Clone, Debug)]
pub struct Formation(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    options: FormationOptions,
    endpoint: Endpoint,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Changes only after the file has.
    promises: Promises,
    address: Option<String>,
    /// The lock on the data directory, until the node itself takes it.
    lock: Option<File>,
}

/// The outcome of one round.
enum Step {
    Enter(Admission),
    /// The promise has changed, so the next round starts at once.
    Again,
    Wait(Waiting),
}

/// The values that one round passes to the next.
#[derive(Default)]
struct Progress {
    refused_rounds: u32,
    unlisted_since: Option<Instant>,
    reported: Option<(String, Instant)>,
}

impl Progress {
    fn report(&mut self, Waiting { reason, needs_operator }: Waiting) {
        let is_due = self.reported.as_ref().is_none_or(|(last, at)| {
            at.elapsed() >= if *last == reason { REPORT_EVERY } else { REPORT_GAP }
        });
        if !is_due {
            return;
        }
        if needs_operator {
            tracing::warn!(%reason, "waiting for a cluster");
        } else {
            tracing::info!(%reason, "waiting for a cluster");
        }
        self.reported = Some((reason, Instant::now()));
    }
}

impl Formation {
    /// Reads the promises of an earlier start, if there are any. Blocks.
    ///
    /// # Errors
    ///
    /// Fails if the data directory is in use or cannot be read.
    pub fn new(options: FormationOptions) -> Result<Self, OpenError> {
        let dir = &options.dir;
        let mut lock = None;
        if options.expect.is_some() {
            let failed = |source| OpenError::Directory { dir: dir.display().to_string(), source };
            Directory::open(dir).map_err(failed)?;
            lock = Some(identity::lock(dir).map_err(|error| identity_error(&error))?);
        }
        let state = Mutex::new(State { promises: Promises::load(dir)?, address: None, lock });
        let endpoint = Endpoint { cluster: ClusterId::NONE, security: options.security.clone() };
        Ok(Self(Arc::new(Shared { options, endpoint, state })))
    }

    /// The end with which to accept connections.
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        &self.0.endpoint
    }

    /// Answers one candidate, on a connection that was accepted with [`Self::endpoint`].
    ///
    /// # Errors
    ///
    /// Fails if the connection is lost or the caller is not a candidate.
    pub async fn serve<S>(&self, connection: Connection<S>) -> Result<(), FrameError>
    where
        S: AsyncRead + AsyncWrite,
    {
        survey::answer(connection, || self.candidate()).await
    }

    /// Waits, without a time limit, until this node may open as a member at `advertised`.
    ///
    /// # Errors
    ///
    /// See [`FormationError`].
    pub async fn run(&self, advertised: &str) -> Result<Admission, FormationError> {
        self.run_boxed(advertised).await
    }

    #[inline(never)]
    fn run_boxed<'a>(
        &'a self,
        advertised: &'a str,
    ) -> BoxFuture<'a, Result<Admission, FormationError>> {
        Box::pin(async move {
            let _lock = self.state().lock.take();
            self.state().address = Some(advertised.to_owned());
            let (started, mut progress) = (Instant::now(), Progress::default());
            loop {
                match self.round(advertised, &mut progress).await? {
                    Step::Enter(admission) => return Ok(admission),
                    Step::Again => continue,
                    Step::Wait(waiting) => progress.report(waiting),
                }
                tokio::time::sleep(PAUSES[usize::from(started.elapsed() > EAGER_FOR)]).await;
            }
        })
    }

    async fn round(
        &self,
        advertised: &str,
        progress: &mut Progress,
    ) -> Result<Step, FormationError> {
        let (own, unlisted_since) = (self.candidate(), progress.unlisted_since.take());
        let refused_rounds = std::mem::take(&mut progress.refused_rounds);
        let answers = survey::ask_all(&self.0.options.seeds, self.endpoint()).await;
        let members = survey::members(&answers);
        if !members.is_empty() {
            return Ok(self.enter_existing(&members, advertised).await);
        }
        if own.terms.is_none() {
            let waiting = plan::no_member(&answers);
            progress.refused_rounds =
                if plan::all_refuse(&answers) { refused_rounds + 1 } else { 0 };
            if progress.refused_rounds >= REFUSED_ROUNDS_MAX {
                return Err(FormationError::Refused(waiting.reason));
            }
            return Ok(Step::Wait(waiting));
        }
        if let Some(invalid) = answers.iter().find(|(_, answer)| *answer == Answer::Invalid) {
            return Err(FormationError::Refused(plan::describe(invalid)));
        }
        let plan = match Plan::of(&own, &answers) {
            Ok(plan) => plan,
            Err(waiting) => return Ok(Step::Wait(waiting)),
        };
        if own.promised != Some(plan.cluster()) {
            return Ok(self.promise(plan, unlisted_since, progress).await?);
        }
        Ok(match plan.missing_promises(own.nonce, &answers) {
            Some(waiting) => Step::Wait(waiting),
            None => self.take_place(&plan),
        })
    }

    /// Enters the cluster that the listed `members` belong to.
    async fn enter_existing(&self, members: &[(&str, ClusterId)], advertised: &str) -> Step {
        let clusters: BTreeSet<ClusterId> = members.iter().map(|&(_, cluster)| cluster).collect();
        let plans = self.state().promises.plans.clone();
        if let Some(plan) = plans.iter().find(|plan| clusters.contains(&plan.cluster())) {
            return self.take_place(plan);
        }
        let FormationOptions { security, voter, expect, .. } = &self.0.options;
        if clusters.len() > 1 && expect.is_some() {
            let all = members.iter().map(|(address, cluster)| format!("{address} is in {cluster}"));
            return Step::Wait(Waiting::for_operator(format!(
                "the listed nodes belong to different clusters ({}); list only one cluster in \
                 --join",
                all.collect::<Vec<_>>().join(", ")
            )));
        }
        let mut failure = String::new();
        for &(member, _) in members {
            let security = security.clone();
            match ask_to_join_secured(member, security, advertised, *voter, JOIN_DEADLINE).await {
                Ok(joined) => {
                    let start = Start::Join { node_id: joined.node, cluster_id: joined.cluster };
                    return Step::Enter(Admission { start, founder: None });
                }
                Err(error) => failure = format!("{member} has not admitted this node: {error}"),
            }
        }
        Step::Wait(Waiting::for_peers(failure))
    }

    /// Promises `plan` if it covers the current promise, and its addresses are right.
    async fn promise(
        &self,
        plan: Plan,
        unlisted_since: Option<Instant>,
        progress: &mut Progress,
    ) -> Result<Step, OpenError> {
        let mut promises = self.state().promises.clone();
        if let Some(waiting) = survey::check_addresses(&plan, promises.nonce, self.endpoint()).await
        {
            return Ok(Step::Wait(waiting));
        }
        match promises.plans.last().and_then(|promised| plan.leaves_out(promised)) {
            None => promises.add(plan),
            Some(waiting) => {
                let since =
                    *progress.unlisted_since.insert(unlisted_since.unwrap_or_else(Instant::now));
                if waiting.needs_operator || since.elapsed() < UNLISTED_MAX {
                    return Ok(Step::Wait(waiting));
                }
                tracing::warn!(reason = %waiting.reason, "starting the formation again");
                promises = Promises::fresh()?;
            }
        }
        let (dir, stored) = (self.0.options.dir.clone(), promises.clone());
        blocking(move || Ok(stored.store(&dir)?)).await?;
        self.state().promises = promises;
        Ok(Step::Again)
    }

    fn take_place(&self, plan: &Plan) -> Step {
        let node_id = plan.id_of(self.state().promises.nonce);
        let node_id = node_id.expect("a candidate promises only plans that include it");
        let (cluster_id, voters) = (plan.cluster(), plan.founders.len());
        tracing::info!(cluster = %cluster_id, node = node_id, voters, "founding a cluster");
        let start = Start::Join { node_id, cluster_id };
        Step::Enter(Admission { start, founder: Some(node_id) })
    }

    fn candidate(&self) -> Candidate {
        let FormationOptions { expect, voter, secret_key, .. } = self.0.options;
        let terms = |expect| Terms { expect, secret_key, format: FormatVersion::LATEST };
        let state = self.state();
        Candidate {
            nonce: state.promises.nonce,
            address: state.address.clone(),
            terms: expect.filter(|_| voter).map(terms),
            promised: state.promises.plans.last().map(Plan::cluster),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
