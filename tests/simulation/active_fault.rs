//! Temporary faults of links and hosts, and how each is injected and healed.

use std::time::Duration;

use crate::cluster::Cluster;
use crate::rng::Rng;

/// A fault that lasts until it is healed.
#[derive(Debug)]
pub(super) enum ActiveFault {
    /// A fault of the links between these pairs of hosts.
    Links(Vec<(String, String)>, LinkFault),
    /// A fault of a host.
    Host(String, HostFault),
}

/// A link fault.
#[derive(Clone, Copy, Debug)]
pub(super) enum LinkFault {
    /// Drops all traffic. The simulator does not retransmit, so open connections go silent.
    Cut,
    /// Drops all traffic in one direction.
    OneWay,
    /// Holds traffic and later delivers it all at once, like TCP retransmission after packet loss.
    Held,
    /// Delays messages by up to this long, which also reorders them.
    Slow(Duration),
    Throttled,
    /// Resets the open connections.
    Reset,
}

/// A host fault.
#[derive(Clone, Copy, Debug)]
pub(super) enum HostFault {
    /// The process has exited or is about to, and must be restarted.
    Down,
    /// The node was removed from the cluster and will rejoin as a new node.
    Removed,
    /// The process freezes after this many steps.
    Paused(u64),
    /// The worker reaches no server. It is then restarted at once, with a slow agent thread.
    CutOff,
    /// The keepers and their tasks freeze.
    KeepersPaused,
    /// Syncs take this much longer.
    SlowDisk(Duration),
    /// Only this many bytes are free.
    FullDisk(u64),
    /// The wall clock is this many seconds ahead.
    WallClock(i64),
}

impl ActiveFault {
    pub(super) fn begin(&self, cluster: &Cluster) {
        match self {
            Self::Links(links, link_fault) => {
                links.iter().for_each(|(a, b)| link_fault.begin(a, b, cluster))
            }
            Self::Host(host, host_fault) => host_fault.begin(host, cluster),
        }
    }

    pub(super) fn end(&self, cluster: &mut Cluster, rng: &mut Rng) {
        match self {
            Self::Links(links, link_fault) => {
                links.iter().for_each(|(a, b)| link_fault.end(a, b, cluster))
            }
            Self::Host(host, host_fault) => host_fault.end(host, cluster, rng),
        }
    }
}

impl LinkFault {
    fn begin(self, a: &str, b: &str, Cluster { sim, machines, latency, .. }: &Cluster) {
        match self {
            Self::Cut => sim.partition(a, b),
            Self::OneWay => sim.partition_oneway(a, b),
            Self::Held => sim.hold(a, b),
            Self::Slow(more) => sim.set_link_max_message_latency(a, b, *latency + more),
            Self::Throttled => machines.wire(a, b).set_throttled(true),
            Self::Reset => machines.wire(a, b).reset(),
        }
    }

    fn end(self, a: &str, b: &str, Cluster { sim, machines, latency, .. }: &Cluster) {
        match self {
            Self::Cut | Self::OneWay | Self::Held => {
                sim.release(a, b);
                sim.repair(a, b);
            }
            Self::Slow(_) => {
                sim.set_link_max_message_latency(a, b, *latency);
            }
            Self::Throttled => machines.wire(a, b).set_throttled(false),
            Self::Reset => {}
        }
    }
}

impl HostFault {
    fn begin(self, host: &str, cluster: &Cluster) {
        let Cluster { machines, keepers, servers, .. } = cluster;
        match self {
            Self::CutOff => {
                servers.names.iter().for_each(|it| LinkFault::Cut.begin(host, it, cluster))
            }
            Self::Down | Self::Removed => {}
            Self::Paused(steps) => machines.cpu(host).stop_after(steps),
            Self::KeepersPaused => keepers.set_stopped(host, true),
            Self::SlowDisk(by) => machines.disks(host).iter().for_each(|disk| disk.slow_down(by)),
            Self::FullDisk(bytes_left) => machines.set_room(host, Some(bytes_left)),
            Self::WallClock(ahead_s) => machines.set_wall_clock(host, ahead_s),
        }
    }

    fn end(self, host: &str, cluster: &mut Cluster, rng: &mut Rng) {
        match self {
            Self::Down => cluster.start(host),
            Self::Removed => cluster.replace(host),
            Self::CutOff => {
                cluster.crash(host, false);
                cluster.servers.names.iter().for_each(|it| LinkFault::Cut.end(host, it, cluster));
                cluster.start(host);
                cluster.slow_down_agent(host);
            }
            Self::Paused(_) => cluster.machines.cpu(host).resume(rng),
            Self::KeepersPaused => cluster.keepers.set_stopped(host, false),
            Self::SlowDisk(_) => Self::SlowDisk(Duration::ZERO).begin(host, cluster),
            Self::FullDisk(_) => cluster.machines.set_room(host, None),
            Self::WallClock(_) => cluster.machines.set_wall_clock(host, 0),
        }
    }
}
