//! The measured disk, distance and clock of each member, and the node's use of them.

use std::sync::Arc;
use std::time::Duration;

use quorate_model::UnixMs;
use quorate_model::format::Since;
use serde::{Deserialize, Serialize};

use crate::node::fitness::Fitness;
use crate::node::{Inner, Node};
use crate::replica::wall_clock::ClockReading;

/// A node's measurements of a member. The fields are `None` while that member is silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Vitals {
    /// The id of the member.
    pub node: u64,
    /// Its slowest fsync of the last minute or two, or its last one if it is idle.
    pub sync: Option<Duration>,
    /// The round trip from the measuring node.
    pub round_trip: Option<Duration>,
    /// How many milliseconds its clock is ahead of the cluster's time. Negative if it is behind.
    pub clock_offset_ms: Option<i64>,
}

/// A node's answer to a probe.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct VitalsReport {
    pub(crate) node: u64,
    pub(crate) clock: ClockReading,
    /// Whether the time that the node follows continues one that a quorum agreed on.
    pub(crate) is_agreed: bool,
    pub(crate) sync: Option<Duration>,
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) fitness: Since<5, Option<Fitness>>,
}

impl Inner {
    pub(crate) fn vitals_report(&self) -> VitalsReport {
        let (clock, sync) = (&self.replica.clock, Some(self.delays.own_sync()));
        let (is_agreed, fitness) = (clock.is_agreed(), Since(Some(self.fitness())));
        VitalsReport { node: self.id, clock: clock.reading(), is_agreed, sync, fitness }
    }
}

impl Node {
    /// This node's measurements of every member, itself included.
    #[must_use]
    pub fn vitals(&self) -> Vec<Vitals> {
        let Inner { id, delays, replica, .. } = &*self.inner;
        let of = |node| {
            let (round_trip, sync) = match delays.of_peer(node) {
                _ if node == *id => (Some(Duration::ZERO), Some(delays.own_sync())),
                Some(peer) => (Some(peer.round_trip), peer.sync),
                None => (None, None),
            };
            let clock_offset_ms = round_trip.and_then(|_| replica.clock.offset_ms(node));
            Vitals { node, sync, round_trip, clock_offset_ms }
        };
        self.status().members.iter().map(|member| of(member.id)).collect()
    }

    /// Lengthens a deadline for an exchange with other nodes by their measured delays.
    #[must_use]
    pub fn deadline_for(&self, base: Duration) -> Duration {
        self.inner.delays.for_disks(base)
    }

    /// Like [`deadline_for`](Self::deadline_for), for an exchange that waits for no disk.
    #[must_use]
    pub fn network_deadline_for(&self, base: Duration) -> Duration {
        self.inner.delays.for_network(base)
    }

    /// Keeps elections quick enough for workers with this lease. Late heartbeats make followers
    /// wait longer for their leader, but never for more than 15% of the lease.
    pub fn fit_elections_to(&self, worker_lease: Duration) {
        self.inner.delays.limit_lease(worker_lease * 3 / 20);
    }

    /// The time that the clocks of a quorum show, even if the cluster does not follow it yet.
    #[must_use]
    pub fn agreed_time(&self) -> Option<UnixMs> {
        self.inner.replica.clock.agreed_time()
    }

    /// Returns a function that reads [`wall_time`](Self::wall_time), and takes no lock on the state.
    /// It does not keep the node alive.
    pub fn wall_clock(&self) -> impl Fn() -> UnixMs + Send + Sync + use<> {
        let clock = Arc::clone(&self.inner.replica.clock);
        move || clock.wall_time()
    }
}
