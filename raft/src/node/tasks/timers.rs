//! The Raft timers: a leader's heartbeats, and the wait before a follower stands for election.
//!
//! Both follow the [measured delays](crate::transport::delays). An idle node wakes only when one of
//! them is due.

use std::sync::Weak;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::node::Inner;
use crate::node::election::has_quorum;

/// Runs the timers until the node is dropped.
pub(crate) async fn drive_timers(node: Weak<Inner>) {
    let Some(mut server) = node.upgrade().map(|inner| inner.raft.server_metrics()) else { return };
    let (mut leading, mut following) = (None::<Leading>, Following::default());
    let mut was_paused = false;
    loop {
        let Some(inner) = node.upgrade() else { return };
        let leads = server.borrow_and_update().state.is_leader();
        let due = if leads {
            leading.get_or_insert_with(|| Leading::new(&inner)).step(&inner, was_paused).await
        } else {
            if leading.take().is_some() {
                inner.contact.set_quiet(false);
                inner.contact.note_election();
                following = Following::default();
            }
            following.step(&inner, was_paused).await
        };
        let late = due.max(Instant::now()) + inner.delays.heartbeat();
        drop(inner);
        tokio::select! {
            biased;
            changed = server.changed() => if changed.is_err() { return },
            () = tokio::time::sleep_until(due) => {}
        }
        was_paused = Instant::now() > late;
    }
}

/// The timers of a leader.
///
/// A leader without a quorum may still reach some followers, and they would then vote for nobody
/// else. It therefore falls silent, for longer each time, until it is replaced or answered again.
struct Leading {
    /// When the last request that a quorum answered was sent, if any.
    acknowledged: Option<Instant>,
    /// When to fall silent, or to end the silence.
    switch_at: Instant,
    /// The length of the last silence since a quorum answered.
    silence: Duration,
}

impl Leading {
    fn new(inner: &Inner) -> Self {
        // The followers may have to store this leader's vote before they answer.
        let switch_at = Instant::now() + inner.delays.for_disks(inner.delays.silence_max());
        Self { acknowledged: None, switch_at, silence: Duration::ZERO }
    }

    /// Sends a heartbeat unless the leader is silent, and returns when the next one is due.
    async fn step(&mut self, inner: &Inner, was_paused: bool) -> Instant {
        let (now, Inner { delays, contact, raft, .. }) = (Instant::now(), inner);
        let (age, has_peers) = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            let age = metrics.last_quorum_acked.as_ref().map(|at| at.elapsed());
            (age, metrics.membership_config.nodes().count() > 1)
        };
        let acknowledged = age.and_then(|age| now.checked_sub(age));
        let is_newer = |known: Instant| acknowledged > Some(known + delays.heartbeat() / 2);
        let is_answered = acknowledged.is_some() && self.acknowledged.is_none_or(is_newer);
        if is_answered || has_quorum(raft, delays) || was_paused && !contact.is_quiet() {
            let switch_at = now + delays.for_heartbeat(delays.lease());
            *self = Self { acknowledged, switch_at, silence: Duration::ZERO };
            contact.set_quiet(false);
        } else if now >= self.switch_at && contact.is_quiet() {
            self.switch_at = now + delays.for_network(delays.lease());
            contact.set_quiet(false);
        } else if now >= self.switch_at {
            let least = delays.lease() + delays.election();
            self.silence = (2 * self.silence).min(2 * delays.lease_max() + least).max(least);
            self.switch_at = now + self.silence;
            contact.set_quiet(true);
        }
        if !contact.is_quiet() {
            // If the core is gone, the node stops anyway.
            let _ = raft.trigger().heartbeat().await;
        }
        // A node without peers only has to notice a new one before that can start an election.
        Instant::now() + if has_peers { delays.heartbeat() } else { delays.lease() }
    }
}

/// The timers of any other node, since it last heard from a leader.
#[derive(Default)]
struct Following {
    heard: Option<Instant>,
    jitter: Option<Duration>,
    not_before: Option<Instant>,
    /// The elections that this node has stood in.
    elections: u32,
    has_excused_pause: bool,
    has_yielded: bool,
}

impl Following {
    /// Stands for election if that is due, and returns when to look again.
    async fn step(&mut self, inner: &Inner, was_paused: bool) -> Instant {
        let (now, Inner { delays, contact, .. }) = (Instant::now(), inner);
        if contact.last() != self.heard {
            *self = Self { heard: contact.last(), ..Self::default() };
        }
        // The leader's messages may be waiting to be read, or the leader shared the pause.
        if was_paused && !std::mem::replace(&mut self.has_excused_pause, true) {
            self.not_before = self.not_before.max(Some(now + delays.lease()));
        }
        let jitter = *self.jitter.get_or_insert_with(|| delays.jitter());
        let due =
            contact.leaderless_at().max(self.not_before.unwrap_or_else(|| contact.leaderless_at()))
                + jitter;
        if now < due {
            // A slow election may end sooner than expected, and its winner may fail at once.
            return due.min(now + delays.lease() + jitter);
        }
        let rival = contact.pre_voted().map(|at| at + delays.for_network(delays.heartbeat()));
        if rival > Some(now) && !std::mem::replace(&mut self.has_yielded, true) {
            self.not_before = rival;
            return now;
        }
        let has_stood = inner.may_stand() && inner.stand().await;
        let mut pause = Duration::ZERO;
        if has_stood {
            // The wait doubles with each lost election, in case the measurements are too low.
            let longest = delays.election().max(2 * delays.lease_max());
            pause = (delays.election() * 2_u32.pow(self.elections.min(8))).min(longest);
            self.elections += 1;
        }
        (self.jitter, self.not_before) = (None, Some(Instant::now() + pause));
        Instant::now()
    }
}
