//! Divergence detection: checks that all nodes derived the same state from the same log.
//!
//! Raft keeps the logs equal, but a determinism bug or faulty memory can still make the states
//! differ. A diverged node serves wrong answers and, as leader, makes decisions from a state that
//! no other node has. So each node hashes its state at fixed log intervals, and asks the other
//! voters for their digest at the same index. Each node judges only itself:
//!
//! - If a quorum of voters shares a digest that differs from its own, the node stops.
//! - If digests differ but no quorum contradicts it, nobody can tell who is right. The node
//!   reports the difference in its log, status and metrics, and keeps running.

use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_model::LogIndex;
use tokio::time::Instant;

use crate::node::Inner;
use crate::node::forward::{ForwardRequest, ForwardResponse, Forwarder};
use crate::replica::digests::digest_kind;
use crate::store::identity::REJOIN_ADVICE;

/// How often to check for a new digest to compare.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Timeout for a voter's response.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// The result of comparing this node's state with that of the other voters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsistencyCheck {
    /// The last index at which a quorum of voters had this node's state, or 0.
    pub index: u64,
    /// The mismatch that the last comparison found, if any.
    pub difference: Option<StateMismatch>,
}

/// Voters whose state differs from this node's at the same log index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateMismatch {
    /// The index at which the states were compared.
    pub index: u64,
    /// The ids of the voters with a different state.
    pub nodes: Vec<u64>,
}

/// The outcome for this node of comparing the voters' digests at one index.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Verdict {
    /// Too few voters responded.
    Open,
    /// A quorum matches this node, and no voter differs.
    Agreed,
    /// These voters differ, but no quorum shares a different digest.
    Differ(Vec<u64>),
    /// A quorum shares a digest that differs from this node's.
    Outvoted,
}

/// Compares the digest `own` with the responses of the other voters. `votes` is whether this node
/// is a voter itself.
fn evaluate(own: u64, is_voter: bool, responses: &[(u64, Option<u64>)]) -> Verdict {
    let quorum = (responses.len() + usize::from(is_voter)) / 2 + 1;
    let count =
        |digest: u64| responses.iter().filter(|(_, reported)| *reported == Some(digest)).count();
    let others = responses.iter().filter_map(|&(voter, reported)| Some((voter, reported?)));
    let others: Vec<(u64, u64)> = others.filter(|&(_, digest)| digest != own).collect();
    if others.iter().any(|&(_, digest)| count(digest) >= quorum) {
        Verdict::Outvoted
    } else if !others.is_empty() {
        Verdict::Differ(others.into_iter().map(|(voter, _)| voter).collect())
    } else if count(own) + usize::from(is_voter) >= quorum {
        Verdict::Agreed
    } else {
        Verdict::Open
    }
}

/// Compares each new digest with those of the other voters, until the node is dropped.
pub(crate) async fn watch_divergence(node: Weak<Inner>) {
    let mut compared = LogIndex(0);
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(inner) = node.upgrade() else { return };
        let newest = inner.replica.digests.newest();
        if let Some((index, own)) = newest.filter(|&(index, _)| index > compared)
            && inner.compare(index, own).await
        {
            compared = index;
        }
    }
}

impl Inner {
    /// Compares the digests at `index`. Returns `false` if some voters did not respond, so that
    /// the comparison must be repeated.
    async fn compare(self: &Arc<Self>, index: LogIndex, own: u64) -> bool {
        let is_voter = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.voter_ids().any(|voter| voter == self.id)
        };
        let mut responses = Vec::new();
        for (voter, address) in self.voters_by_progress() {
            responses.push((voter, self.fetch_digest(&address, index).await));
        }
        let difference = match evaluate(own, is_voter, &responses) {
            Verdict::Open => return false,
            Verdict::Agreed => None,
            Verdict::Differ(nodes) => Some(StateMismatch { index: index.0, nodes }),
            Verdict::Outvoted => {
                let reason = format!(
                    "this node's state diverged from the quorum's after entry {index}; restart \
                     the node, and if it stops again, {REJOIN_ADVICE}"
                );
                tracing::error!(reason, "stopping the node");
                self.stop(reason).await;
                return true;
            }
        };
        let mut agreement = self.agreement.lock().unwrap_or_else(PoisonError::into_inner);
        match &difference {
            Some(StateMismatch { nodes, .. }) if agreement.difference != difference => {
                tracing::error!(%index, ?nodes, "voters' states diverged after the same entry");
            }
            Some(_) => {}
            None => agreement.index = index.0,
        }
        agreement.difference = difference;
        responses.iter().all(|(_, reported)| reported.is_some())
    }

    async fn fetch_digest(&self, address: &str, index: LogIndex) -> Option<u64> {
        let until = Instant::now() + self.delays.for_network(REQUEST_TIMEOUT);
        let request = ForwardRequest::Digest { index, kind: digest_kind() };
        let response = Forwarder::default().call(&self.endpoint, address, &request, until).await;
        if let Ok(ForwardResponse::Digest(digest)) = response { digest } else { None }
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::Command;
    use quorate_model::command::AdvanceClock;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::codec;
    use crate::node::{Node, ask_to_join};
    use crate::options::{Options, Start};

    const TIMEOUT: Duration = Duration::from_secs(20);
    const EVERY: u64 = 16;

    #[test]
    fn a_node_is_judged_by_a_quorum_of_the_voters() {
        let evaluate = |others: &[Option<u64>]| {
            let responses: Vec<_> = (2..).zip(others.iter().copied()).collect();
            evaluate(7, true, &responses)
        };
        assert_eq!(evaluate(&[]), Verdict::Agreed, "a single voter is a quorum");
        assert_eq!(evaluate(&[Some(7), Some(7)]), Verdict::Agreed);
        assert_eq!(evaluate(&[Some(7), None]), Verdict::Agreed);
        assert_eq!(evaluate(&[None, None]), Verdict::Open);
        assert_eq!(evaluate(&[Some(8), None]), Verdict::Differ(vec![2]));
        assert_eq!(evaluate(&[Some(7), Some(8)]), Verdict::Differ(vec![3]));
        assert_eq!(evaluate(&[Some(8), Some(9)]), Verdict::Differ(vec![2, 3]), "no quorum agrees");
        assert_eq!(evaluate(&[Some(8), Some(8)]), Verdict::Outvoted);
        assert_eq!(evaluate(&[Some(8)]), Verdict::Differ(vec![2]), "one of two is no quorum");
    }

    #[test]
    fn a_learner_does_not_count_itself() {
        assert_eq!(evaluate(7, false, &[(1, Some(7)), (2, None), (3, None)]), Verdict::Open);
        assert_eq!(evaluate(7, false, &[(1, Some(7)), (2, Some(7)), (3, None)]), Verdict::Agreed);
        assert_eq!(evaluate(7, false, &[(1, Some(8))]), Verdict::Outvoted);
    }

    /// Starts a node that joins through `seed`, or bootstraps a cluster.
    async fn node(dir: &std::path::Path, seed: Option<&str>) -> (Node, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let start = match seed {
            None => Start::Bootstrap,
            Some(seed) => {
                let joined = ask_to_join(seed, None, &address, true, TIMEOUT).await.unwrap();
                Start::Join { node_id: joined.node, cluster_id: joined.cluster }
            }
        };
        let options = Options { digest_every: EVERY, ..Options::new(dir, address.clone(), start) };
        let node = Node::open(options).await.unwrap();
        let served = node.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(served.clone(), stream));
            }
        });
        (node, address)
    }

    async fn serve(node: Node, stream: TcpStream) {
        if let Ok((connection, hello)) = codec::accept(stream, node.cluster(), TIMEOUT).await {
            node.serve(connection, hello).await;
        }
    }

    async fn wait_until(what: &str, holds: impl Fn() -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !holds() {
            assert!(Instant::now() < deadline, "{what}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn cluster(dir: &std::path::Path, voters: usize) -> Vec<Node> {
        let (first, seed) = node(&dir.join("0"), None).await;
        first.leadership().wait_for(|known| known.leads).await.unwrap();
        let mut nodes = vec![first];
        while nodes.len() < voters {
            nodes.push(node(&dir.join(nodes.len().to_string()), Some(&seed)).await.0);
        }
        let count = || nodes[0].status().members.iter().filter(|member| member.voter).count();
        wait_until("all nodes are voters", || count() == voters).await;
        nodes
    }

    /// The next index at which states are compared.
    fn next(node: &Node) -> u64 {
        (node.applied().borrow().0 / EVERY + 1) * EVERY
    }

    async fn advance_to(node: &Node, index: u64) {
        let advance = || Command::AdvanceClock(AdvanceClock {}).into();
        while node.propose(advance(), TIMEOUT).await.unwrap().index.0 < index {}
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_node_that_diverges_from_the_quorum_stops() {
        let dir = tempfile::tempdir().unwrap();
        let nodes = cluster(dir.path(), 3).await;
        let index = next(&nodes[0]);
        advance_to(&nodes[0], index).await;
        let agrees = |node: &Node| node.status().agreement.index >= index;
        wait_until("all agree", || nodes.iter().all(agrees)).await;

        let index = next(&nodes[0]);
        nodes[2].inner.replica.digests.note(LogIndex(index), 4711);
        advance_to(&nodes[0], index).await;
        let reason = tokio::time::timeout(TIMEOUT, nodes[2].stopped()).await.unwrap();
        assert!(reason.contains("diverged from the quorum"), "{reason}");
        advance_to(&nodes[0], index + 1).await;
        for node in nodes {
            node.shutdown().await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn without_a_quorum_divergence_is_reported_and_nodes_keep_running() {
        let dir = tempfile::tempdir().unwrap();
        let nodes = cluster(dir.path(), 2).await;
        let index = next(&nodes[0]);
        nodes[1].inner.replica.digests.note(LogIndex(index), 4711);
        advance_to(&nodes[0], index).await;
        for (node, other) in [(&nodes[0], &nodes[1]), (&nodes[1], &nodes[0])] {
            let expected = Some(StateMismatch { index, nodes: vec![other.id()] });
            wait_until("it is reported", || node.status().agreement.difference == expected).await;
        }
        advance_to(&nodes[1], index + 1).await;
        for node in nodes {
            node.shutdown().await;
        }
    }
}
