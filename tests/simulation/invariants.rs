//! Safety invariants, which must hold at every step under any fault.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{Dispatch, State};
use quorate_raft::Node;

use crate::background;
use crate::cluster::Cluster;

/// The number of ticks between expensive checks.
const CHECK_EVERY: u64 = 10;

/// The observations that later steps are checked against.
#[derive(Debug, Default)]
pub(super) struct Invariants {
    /// Pairs of term and leader.
    leaders: BTreeSet<(u64, u64)>,
    /// The hash of the state after each entry.
    states: BTreeMap<u64, u64>,
    /// The starting position of the [routine] schedule, and its number of decided scheduled times.
    instants: Option<(u64, u64)>,
    /// The last observation of each server process, by process number.
    seen: BTreeMap<u64, Seen>,
    ticks: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    term: u64,
    committed: u64,
    applied: u64,
}

impl Invariants {
    /// Checks all invariants.
    pub(super) fn check(&mut self, cluster: &Cluster) -> Result<(), String> {
        self.ticks += 1;
        let nodes = cluster.servers.nodes();
        for (name, node) in &nodes {
            let process = cluster.servers.process(name);
            self.check_leader(name, node)?;
            self.check_state(name, node, process, cluster)?;
            if self.ticks.is_multiple_of(CHECK_EVERY) {
                self.check_progress(name, node, process)?;
            }
        }
        let furthest = nodes.values().max_by_key(|node| *node.applied().borrow());
        if let Some(furthest) = furthest {
            furthest.with_state(|state| check_processes(state, cluster))?;
            furthest.with_state(|state| cluster.servers.engine.check(state))?;
            if self.ticks.is_multiple_of(CHECK_EVERY) {
                furthest.with_state(|state| cluster.keepers.successes().check(state))?;
            }
        }
        if self.ticks.is_multiple_of(CHECK_EVERY) {
            let mut again = cluster.processes.again().into_iter();
            if let Some(task) = again.find(|&task| cluster.oracle.begins_once(task)) {
                return Err(format!("{task} started again, although its outcome was unknown"));
            }
        }
        let mut violations = cluster.processes.violations();
        violations.extend(cluster.oracle.violations());
        violations.extend(cluster.servers.violations());
        violations.into_iter().next().map_or(Ok(()), Err)
    }

    /// A leader must name itself as the leader of its term. A term may have several leaders with
    /// increasing ids, because openraft orders votes by both term and node id.
    fn check_leader(&mut self, name: &str, node: &Node) -> Result<(), String> {
        let leadership = node.leadership();
        let leadership = leadership.borrow();
        if !leadership.leads {
            return Ok(());
        }
        let known = leadership.leader.as_ref().map(|(id, _)| *id);
        if known != Some(node.id()) {
            return Err(format!("{name} is the leader but names another: {leadership:?}"));
        }
        self.leaders.insert((leadership.term, node.id()));
        Ok(())
    }

    /// Applied entries never change, and the same entries produce the same state.
    fn check_state(
        &mut self,
        name: &str,
        node: &Node,
        process: u64,
        cluster: &Cluster,
    ) -> Result<(), String> {
        let applied = node.applied().borrow().0;
        let seen = self.seen.entry(process).or_default();
        if applied == seen.applied {
            return Ok(());
        }
        if applied < seen.applied {
            return Err(format!("{name} goes back from entry {} to {applied}", seen.applied));
        }
        seen.applied = applied;
        node.with_state(|state| {
            let (at, hash) = (state.applied().0, state.hash());
            match self.states.insert(at, hash) {
                // This state was checked when the first node reached it.
                Some(known) if known == hash => return Ok(()),
                Some(_) => {
                    return Err(format!("{name} diverged from the other nodes at entry {at}"));
                }
                None => {}
            }
            if let Some((begun, decided)) = background::instants(state) {
                let (known, most) = *self.instants.get_or_insert((begun, decided));
                if begun != known {
                    return Err(format!(
                        "{name} at entry {at}: a scheduled time was not decided exactly once"
                    ));
                }
                self.instants = Some((known, most.max(decided)));
            }
            state.check().map_err(|broken| format!("{name} at entry {at}: {broken}"))?;
            cluster.oracle.check(state).map_err(|broken| format!("{name} at entry {at}: {broken}"))
        })
    }

    /// The term and the commit index never decrease while a node runs.
    fn check_progress(&mut self, name: &str, node: &Node, process: u64) -> Result<(), String> {
        let status = node.status();
        let seen = self.seen.entry(process).or_default();
        if status.term < seen.term || status.committed_index < seen.committed {
            return Err(format!("{name} goes back from {seen:?} to {status:?}"));
        }
        (seen.term, seen.committed) = (status.term, status.committed_index);
        Ok(())
    }

    /// Returns the last entry that any node has applied, even one that was wiped since.
    pub(super) fn last_applied(&self) -> u64 {
        self.states.last_key_value().map_or(0, |(&index, _)| index)
    }

    /// Returns the number of decided scheduled times.
    pub(super) fn instants(&self) -> u64 {
        self.instants.map_or(0, |(_, decided)| decided)
    }

    /// Returns the number of terms that had a leader.
    pub(super) fn terms(&self) -> usize {
        self.leaders.len()
    }
}

/// Every process must belong to a running attempt, and the limits of pools and runs must hold.
fn check_processes(state: &State, cluster: &Cluster) -> Result<(), String> {
    let alive = cluster.processes.alive();
    let shares = |(_, dispatch): &&(String, Dispatch)| cluster.oracle.shares_slot(dispatch.task);
    if alive.iter().filter(shares).count() > 1 {
        return Err(format!("several tasks run in a pool with one slot: {alive:?}"));
    }
    let mut limited = BTreeSet::new();
    for (host, dispatch) in alive {
        if cluster.oracle.runs_alone(dispatch.task) && !limited.insert(dispatch.task.run) {
            return Err(format!("{dispatch} exceeds its run's limit of one active task"));
        }
        let flight = state.task(dispatch.task).ok().and_then(|task| task.running_attempt());
        let is_in_flight = flight.is_some_and(|flight| flight.token == dispatch.token);
        // The fencing token is the index of the entry that assigned the attempt.
        if !is_in_flight && state.applied().0 >= dispatch.token.0 {
            return Err(format!(
                "{dispatch} still runs on {host}, but has ended as of entry {}",
                state.applied()
            ));
        }
    }
    Ok(())
}
