//! Makes a leader hand over when its disk is stalled, or when no quorum can connect to it.
//!
//! Its heartbeats still arrive in both cases, so no follower would start an election.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use tokio::time::Instant;

use crate::node::Inner;
use crate::node::election::has_quorum;
use crate::node::fitness::Fitness;
use crate::node::tasks::probe::LEADER_PROBE_EVERY;

/// How often a leader checks itself.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Timeout for the leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks this node whenever it leads, until it is dropped.
pub(crate) async fn hand_over_when_unfit(node: Weak<Inner>) {
    let Some(mut leadership) = node.upgrade().map(|inner| inner.leadership.subscribe()) else {
        return;
    };
    let mut leads_since = None;
    loop {
        if !leadership.borrow_and_update().leads {
            leads_since = None;
            if leadership.changed().await.is_err() {
                return;
            }
            continue;
        }
        let Some(inner) = node.upgrade() else { return };
        let has_peers = inner.other_voters().next().is_some();
        // A stalled node cannot store the next term, and so leads in name for as long as it stalls.
        if has_peers && has_quorum(&inner.raft, &inner.delays) {
            inner.hand_over_if_unfit(*leads_since.get_or_insert_with(Instant::now)).await;
        }
        drop(inner);
        tokio::time::sleep(if has_peers { LOOK_EVERY } else { LEADER_PROBE_EVERY }).await;
    }
}

impl Inner {
    async fn hand_over_if_unfit(&self, leads_since: Instant) {
        let age_max = self.delays.for_network(2 * LEADER_PROBE_EVERY).min(leads_since.elapsed());
        let others: Vec<u64> = self.voters_by_progress().into_iter().map(|(id, _)| id).collect();
        let fresh = |&id: &u64| {
            let (report, age) = self.probed.report_of(id)?;
            (age <= age_max).then_some((id, report))
        };
        let reports = others.iter().filter_map(fresh).collect();
        let is_stalled = self.storage.stalled_for().is_some();
        let Some(to) = successor((self.id, is_stalled), &others, &reports) else { return };
        let cause = if is_stalled { "its disk is stalled" } else { "no quorum can connect to it" };
        tracing::warn!(to, cause, "this node cannot lead; transferring leadership");
        let until = Instant::now() + self.delays.for_network(TRANSFER_TIMEOUT);
        if let Err(error) = self.transfer_as_leader(Some(to), until).await {
            tracing::warn!(to, %error, "could not confirm the transfer of leadership");
        }
    }
}

/// Returns the first of the other voters that should replace an unfit leader. It needs a quorum
/// without that leader, because an unfit leader is better than none.
fn successor(
    (leader, is_stalled): (u64, bool),
    others: &[u64],
    reports: &BTreeMap<u64, Fitness>,
) -> Option<u64> {
    let voters = others.len() + 1;
    let is_quorum = |count: usize| count > voters / 2;
    let cut_off = reports.values().filter(|report| report.unreached.contains(&leader)).count();
    if !is_stalled && is_quorum(voters - cut_off) {
        return None;
    }
    let able = || reports.iter().filter(|(_, report)| report.stalled_for.is_none());
    others.iter().copied().find(|candidate| {
        able().any(|(id, own)| {
            let reached = able().filter(|(peer, _)| !own.unreached.contains(peer));
            id == candidate && is_quorum(reached.count())
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The choice of leader 1, given the peers that voters 2 and 3 cannot reach. `None` is a voter
    /// that does not answer.
    fn choice(is_stalled: bool, unreached: [Option<&[u64]>; 2]) -> Option<u64> {
        let report = |(id, unreached): (u64, Option<&[u64]>)| {
            let unreached = unreached?.iter().copied().collect();
            Some((id, Fitness { unreached, ..Fitness::default() }))
        };
        successor((1, is_stalled), &[2, 3], &(2..).zip(unreached).filter_map(report).collect())
    }

    #[test]
    fn leader_stays_while_a_quorum_reaches_it() {
        assert_eq!(choice(false, [Some(&[]), Some(&[])]), None);
        assert_eq!(choice(false, [Some(&[1]), Some(&[])]), None);
        assert_eq!(choice(false, [Some(&[1]), Some(&[1])]), Some(2));
    }

    #[test]
    fn successor_needs_a_quorum_without_the_leader() {
        assert_eq!(choice(true, [Some(&[]), Some(&[])]), Some(2));
        assert_eq!(choice(true, [Some(&[3]), Some(&[])]), Some(3));
        assert_eq!(choice(true, [Some(&[]), None]), None);
        assert_eq!(choice(false, [Some(&[1, 3]), Some(&[1, 2])]), None);
        let stalled = Fitness { stalled_for: Some(Duration::from_secs(9)), ..Fitness::default() };
        let reports = [(2, stalled), (3, Fitness::default())].into();
        assert_eq!(successor((1, true), &[2, 3], &reports), None);
    }
}
