//! Tracks the current leader, and whether this node is a leader that has caught up.

use std::sync::Arc;

use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use tokio::sync::watch;

use crate::replica::Raft;
use crate::replica::state_machine::Replica;
use crate::types::{LeaderId, TypeConfig, Vote};

/// This node's view of who the leader is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The term of this node.
    pub term: u64,
    /// The leader of that term and its address, if this node knows it.
    pub leader: Option<(u64, String)>,
    /// Whether this node is the leader and has applied everything that was committed before
    /// its term. It may have been deposed without knowing. If that matters, use
    /// [`Node::confirm_leadership`](crate::Node::confirm_leadership) or propose in the term.
    pub leads: bool,
}

/// Keeps `leadership` up to date until the node stops.
pub(crate) async fn watch_leadership(
    raft: Raft,
    replica: Arc<Replica>,
    leadership: watch::Sender<Leadership>,
) {
    let mut server = raft.server_metrics();
    let mut applied_leader = replica.applied_leader.subscribe();
    loop {
        let now = {
            let applied_leader = *applied_leader.borrow_and_update();
            observe(&raft, &server.borrow_and_update(), applied_leader)
        };
        leadership.send_if_modified(|known| {
            let changed = *known != now;
            if changed {
                log_change(known, &now);
                *known = now;
            }
            changed
        });
        tokio::select! {
            changed = server.changed() => if changed.is_err() { break },
            // Never fails: the sender lives as long as `replica`.
            _ = applied_leader.changed() => {}
        }
    }
    leadership.send_modify(|known| known.leads = false);
}

fn observe(
    raft: &Raft,
    server: &RaftServerMetrics<TypeConfig>,
    applied: Option<LeaderId>,
) -> Leadership {
    let term = server.vote.leader_id().term;
    let leader = server.current_leader.map(|id| {
        let node = server.membership_config.membership().get_node(&id);
        (id, node.map(|node| node.address.clone()).unwrap_or_default())
    });
    let leads = server.state.is_leader()
        && server.current_leader == Some(*raft.node_id())
        && has_caught_up(*raft.node_id(), &server.vote, applied);
    Leadership { term, leader, leads }
}

/// Whether the node was elected and has applied an entry of its own, and so all earlier entries.
fn has_caught_up(node_id: u64, vote: &Vote, applied: Option<LeaderId>) -> bool {
    // The term alone is not enough: another leader may have written entries in the same term.
    let own = LeaderId { term: vote.leader_id().term, node_id };
    vote.is_committed() && applied == Some(own)
}

fn log_change(before: &Leadership, now: &Leadership) {
    let leader = now.leader.as_ref().map(|(id, _)| *id);
    if now.leads != before.leads {
        let what = if now.leads { "became leader" } else { "lost leadership" };
        tracing::info!(term = now.term, leader, "{what}");
    } else if leader != before.leader.as_ref().map(|(id, _)| *id) {
        tracing::info!(term = now.term, leader, "leader changed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// openraft allows two leaders in one term.
    #[test]
    fn a_leader_catches_up_only_by_applying_its_own_entry() {
        let by = |term, node_id| Some(LeaderId { term, node_id });
        let elected = Vote::new_committed(4, 3);
        assert!(has_caught_up(3, &elected, by(4, 3)));
        assert!(!has_caught_up(3, &elected, by(4, 2)), "another leader in this term");
        assert!(!has_caught_up(3, &elected, by(3, 3)), "an entry from its previous term");
        assert!(!has_caught_up(3, &elected, None));
        assert!(!has_caught_up(3, &Vote::new(4, 3), by(4, 3)), "not elected yet");
    }
}
