//! What can be wrong with a cluster for a while: how each thing begins, and how it ends.

use std::time::Duration;

use crate::cluster::{Cluster, LATENCY_MS};
use crate::dice::Dice;

/// Something that is wrong until it is put right.
#[derive(Debug)]
pub(super) enum Harm {
    /// With the links from one host to another.
    Links(Vec<(String, String)>, Line),
    /// With a host.
    Host(String, Ailment),
}

/// What a link is like.
#[derive(Clone, Copy, Debug)]
pub(super) enum Line {
    /// It drops everything. Nobody sends that again here, so connections say nothing any more.
    Cut,
    /// The same, in one direction.
    OneWay,
    /// Everything comes in the end, and at once: so TCP makes up for packets that are lost.
    Held,
    /// Messages take up to so long, and overtake each other.
    Slow(Duration),
    Throttled,
    /// Its connections are reset as this begins.
    Reset,
}

/// What a host suffers from.
#[derive(Clone, Copy, Debug)]
pub(super) enum Ailment {
    /// Its process has ended or is about to, and must be started.
    Down,
    /// Its node was removed from the cluster, and is to come back as a new one.
    Removed,
    /// Its process stands still, after so many steps.
    Paused(u64),
    /// Its keepers and their tasks stand still.
    KeepersPaused,
    /// Syncs take so much longer.
    SlowDisk(Duration),
    /// So many bytes are left.
    FullDisk(u64),
    /// Its wall clock is so many seconds ahead.
    WallClock(i64),
}

impl Harm {
    pub(super) fn begin(&self, cluster: &Cluster) {
        match self {
            Self::Links(links, line) => links.iter().for_each(|(a, b)| line.begin(a, b, cluster)),
            Self::Host(host, ailment) => ailment.begin(host, cluster),
        }
    }

    pub(super) fn end(&self, cluster: &mut Cluster, dice: &mut Dice) {
        match self {
            Self::Links(links, line) => links.iter().for_each(|(a, b)| line.end(a, b, cluster)),
            Self::Host(host, ailment) => ailment.end(host, cluster, dice),
        }
    }
}

impl Line {
    fn begin(self, a: &str, b: &str, Cluster { sim, machines, .. }: &Cluster) {
        match self {
            Self::Cut => sim.partition(a, b),
            Self::OneWay => sim.partition_oneway(a, b),
            Self::Held => sim.hold(a, b),
            Self::Slow(most) => sim.set_link_max_message_latency(a, b, most),
            Self::Throttled => machines.wire(a, b).set_throttled(true),
            Self::Reset => machines.wire(a, b).reset(),
        }
    }

    fn end(self, a: &str, b: &str, Cluster { sim, machines, .. }: &Cluster) {
        match self {
            Self::Cut | Self::OneWay | Self::Held => {
                sim.release(a, b);
                sim.repair(a, b);
            }
            Self::Slow(_) => {
                sim.set_link_max_message_latency(a, b, Duration::from_millis(LATENCY_MS[1]));
            }
            Self::Throttled => machines.wire(a, b).set_throttled(false),
            Self::Reset => {}
        }
    }
}

impl Ailment {
    fn begin(self, host: &str, Cluster { machines, keepers, .. }: &Cluster) {
        match self {
            Self::Down | Self::Removed => {}
            Self::Paused(steps) => machines.cpu(host).stop_after(steps),
            Self::KeepersPaused => keepers.set_stopped(host, true),
            Self::SlowDisk(by) => machines.disks(host).iter().for_each(|disk| disk.slow_down(by)),
            Self::FullDisk(bytes_left) => machines.set_room(host, Some(bytes_left)),
            Self::WallClock(ahead_s) => machines.set_wall_clock(host, ahead_s),
        }
    }

    fn end(self, host: &str, cluster: &mut Cluster, dice: &mut Dice) {
        match self {
            Self::Down => cluster.start(host),
            Self::Removed => cluster.replace(host),
            Self::Paused(_) => cluster.machines.cpu(host).resume(dice),
            Self::KeepersPaused => cluster.keepers.set_stopped(host, false),
            Self::SlowDisk(_) => Self::SlowDisk(Duration::ZERO).begin(host, cluster),
            Self::FullDisk(_) => cluster.machines.set_room(host, None),
            Self::WallClock(_) => cluster.machines.set_wall_clock(host, 0),
        }
    }
}
