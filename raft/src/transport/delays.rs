//! The measured delays of the cluster's disks, network and processes, and the deadlines that follow
//! from them.
//!
//! Every deadline between nodes is a base for fast machines plus an allowance from here. Deadlines
//! affect only liveness, so a wrong measurement can cost time but never safety.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::options::Timing;
use crate::platform;
use crate::store::health::Storage;

/// How long the measurements of a silent peer still count.
const FRESH_FOR: Duration = Duration::from_secs(10);

/// The round trip that is assumed for the first connection to a peer.
const ROUND_TRIP_UNKNOWN: Duration = Duration::from_millis(250);

/// Larger measurements count as these. They are outages, which no deadline should wait for.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(750);
const SYNC_MAX: Duration = Duration::from_secs(2);

/// A long gap between heartbeats counts for one or two of these periods.
const GAP_WINDOW: Duration = Duration::from_secs(30);

/// The default limit of the lease. It suits workers with the default lease of 10 s.
const LEASE_MAX: Duration = Duration::from_millis(1_500);

/// The delays that a node has measured.
#[derive(Debug)]
pub(crate) struct Delays {
    timing: Timing,
    storage: Storage,
    known: Mutex<Known>,
}

#[derive(Debug)]
struct Known {
    peers: BTreeMap<u64, PeerDelays>,
    /// The longest gaps in the previous and the current window, and the start of the current one.
    gaps: ([Duration; 2], Instant),
    lease_max: Duration,
}

/// The latest measurements of a peer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerDelays {
    /// The shorter of the last two round trips, so that one pause does not count as distance.
    pub(crate) round_trip: Duration,
    /// Its slowest recent fsync.
    pub(crate) sync: Option<Duration>,
    last_round_trip: Duration,
    at: Instant,
}

impl Delays {
    pub(crate) fn new(timing: Timing, storage: Storage) -> Self {
        let gaps = ([Duration::ZERO; 2], Instant::now());
        let known = Known { peers: BTreeMap::new(), gaps, lease_max: LEASE_MAX };
        Self { timing, storage, known: Mutex::new(known) }
    }

    /// Limits the lease. The configured timing still applies if it is longer.
    pub(crate) fn limit_lease(&self, max: Duration) {
        self.known().lease_max = max;
    }

    /// Records the answer to a probe.
    pub(crate) fn note_peer(&self, peer: u64, round_trip: Duration, sync: Option<Duration>) {
        let before = self.of_peer(peer).map_or(round_trip, |before| before.last_round_trip);
        let (last_round_trip, at) = (round_trip, Instant::now());
        let delays = PeerDelays { round_trip: round_trip.min(before), sync, last_round_trip, at };
        self.known().peers.insert(peer, delays);
    }

    /// Records how long a leader that is still alive was silent.
    pub(crate) fn note_gap(&self, gap: Duration) {
        let mut known = self.known();
        // No lease would have outlasted a longer silence.
        if gap <= 2 * known.lease_max {
            let ([previous, current], since) = known.gaps();
            known.gaps = ([previous, current.max(gap)], since);
        }
    }

    /// The measurements of a peer, unless it is silent.
    pub(crate) fn of_peer(&self, peer: u64) -> Option<PeerDelays> {
        self.known().peers.get(&peer).copied().filter(PeerDelays::is_fresh)
    }

    /// The slowest recent fsync of this node.
    pub(crate) fn own_sync(&self) -> Duration {
        self.storage.recent_sync()
    }

    /// The round trip to the most distant peer, and the slowest fsync of any node.
    fn slowest(&self) -> (Duration, Duration) {
        let (mut round_trip, mut sync) = (Duration::ZERO, self.own_sync());
        for peer in self.known().peers.values().filter(|peer| peer.is_fresh()) {
            round_trip = round_trip.max(peer.round_trip);
            sync = sync.max(peer.sync.unwrap_or_default());
        }
        (round_trip.min(ROUND_TRIP_MAX), sync.min(SYNC_MAX))
    }

    /// The deadline for an exchange that waits for no disk. A new connection is included.
    pub(crate) fn for_network(&self, base: Duration) -> Duration {
        base.saturating_add(8 * self.slowest().0)
    }

    /// How long the other peers may take on their open connections, once one peer has answered.
    pub(crate) fn for_other_answers(&self) -> Duration {
        self.for_network(Duration::ZERO).min(self.slowest().0 + self.heartbeat())
    }

    /// The deadline for an exchange that may wait for disks, such as a commit.
    pub(crate) fn for_disks(&self, base: Duration) -> Duration {
        let (round_trip, sync) = self.slowest();
        base.saturating_add(8 * round_trip + 4 * sync)
    }

    /// The deadline for the answer to a heartbeat, which waits at most for the fsync of a vote.
    pub(crate) fn for_heartbeat(&self, base: Duration) -> Duration {
        let (round_trip, sync) = self.slowest();
        base + 2 * round_trip + 2 * sync
    }

    /// The deadline for a connection to `peer`, however long ago it last answered.
    pub(crate) fn for_connection(&self, peer: u64, base: Duration) -> Duration {
        base + 8 * self.last_round_trip(peer)
    }

    /// The same without a reserve, for a probe whose failure must show early. A connection with TLS
    /// takes four round trips.
    pub(crate) fn for_probe(&self, peer: u64, base: Duration) -> Duration {
        base + 4 * self.last_round_trip(peer)
    }

    fn last_round_trip(&self, peer: u64) -> Duration {
        let measured = self.known().peers.get(&peer).map(|known| known.round_trip);
        measured.unwrap_or(ROUND_TRIP_UNKNOWN).min(ROUND_TRIP_MAX)
    }

    /// The time between two heartbeats.
    pub(crate) fn heartbeat(&self) -> Duration {
        self.timing.heartbeat * 6 / 5
    }

    /// How long a follower supports a silent leader.
    pub(crate) fn lease(&self) -> Duration {
        let round_trip = self.slowest().0;
        let known = self.known();
        let gap = known.gaps().0.into_iter().fold(round_trip, Duration::max);
        (2 * gap).min(known.lease_max).max(self.timing.lease())
    }

    /// The longest that the lease can be.
    pub(crate) fn lease_max(&self) -> Duration {
        self.known().lease_max.max(self.timing.lease())
    }

    /// A random wait after the lease, so that followers rarely stand at the same time.
    pub(crate) fn jitter(&self) -> Duration {
        let least = self.timing.election_min / 2;
        let range = self.timing.lease().saturating_sub(least) + self.slowest().0;
        let thousandths = u32::try_from(platform::random() % 1_000).unwrap_or_default();
        least + range * thousandths / 1_000
    }

    /// How long an election may take, from the first vote to the winner's first heartbeat.
    pub(crate) fn election(&self) -> Duration {
        let (round_trip, sync) = self.slowest();
        self.timing.lease() + 4 * round_trip + 2 * sync
    }

    /// The silence after which a node counts as unreachable.
    pub(crate) fn silence_max(&self) -> Duration {
        3 * self.lease() + 2 * self.slowest().0
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Known {
    /// The gaps, after a new window has begun if that is due.
    fn gaps(&self) -> ([Duration; 2], Instant) {
        let ([_, current], since) = self.gaps;
        match since.elapsed() {
            age if age < GAP_WINDOW => self.gaps,
            age if age < 2 * GAP_WINDOW => ([current, Duration::ZERO], since + GAP_WINDOW),
            _ => ([Duration::ZERO; 2], Instant::now()),
        }
    }
}

impl PeerDelays {
    fn is_fresh(&self) -> bool {
        self.at.elapsed() <= FRESH_FOR
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn delays() -> Delays {
        Delays::new(Timing::default(), Storage::new(Path::new(".")))
    }

    #[tokio::test(start_paused = true)]
    async fn fast_machines_keep_the_configured_timing() {
        let delays = delays();
        delays.note_peer(2, Duration::ZERO, Some(Duration::ZERO));
        delays.note_gap(65 * MS);
        assert_eq!((delays.lease(), delays.silence_max()), (200 * MS, 600 * MS));
        assert!((0..100).all(|_| (75 * MS..200 * MS).contains(&delays.jitter())));
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_heartbeat_lengthens_the_lease_for_a_while() {
        let delays = delays();
        delays.note_gap(400 * MS);
        delays.note_gap(60_000 * MS);
        assert_eq!(delays.lease(), 800 * MS);
        delays.note_gap(1_000 * MS);
        assert_eq!(delays.lease(), LEASE_MAX);
        tokio::time::sleep(2 * GAP_WINDOW).await;
        assert_eq!(delays.lease(), 200 * MS);
    }

    #[tokio::test(start_paused = true)]
    async fn deadlines_follow_the_slowest_peer_until_it_is_silent() {
        let delays = delays();
        delays.note_peer(2, 200 * MS, Some(1_000 * MS));
        delays.note_peer(3, MS, None);
        delays.note_peer(3, 700 * MS, None);
        assert_eq!(delays.for_disks(MS), 5_601 * MS, "one slow answer is no distance");
        tokio::time::sleep(2 * FRESH_FOR).await;
        assert_eq!(delays.for_disks(MS), MS);
        assert_eq!(delays.for_connection(2, MS), 1_601 * MS);
        assert_eq!(delays.for_probe(2, MS), 801 * MS);
    }
}
