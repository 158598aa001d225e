//! The shapes of network partitions.

use std::collections::BTreeSet;

/// Which links a partition cuts around its target host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// The target is isolated from all hosts, but not from clients.
    Alone,
    /// Frames from the target are dropped.
    Mute,
    /// Frames to the target are dropped.
    Deaf,
    /// The target and one other host are split from the rest.
    Minority,
    /// The other hosts are split in two halves, and only the target reaches both.
    Bridge,
    /// Each host reaches only its two neighbours.
    Ring,
    /// The target is split from the standalone workers.
    FromWorkers,
    /// The target is split from the other nodes, but not from workers or clients.
    FromPeers,
    /// The target is split from the clients.
    FromClients,
}

/// A directed link between two hosts.
pub(super) type DirectedLink = (u8, u8);

impl Shape {
    /// The shapes that can target a standalone worker.
    pub(super) const OF_A_WORKER: &[Self] = &[Self::Alone, Self::Mute, Self::Deaf];

    /// Every shape.
    pub(super) const ALL: &[Self] = &[
        Self::Alone,
        Self::Mute,
        Self::Deaf,
        Self::Minority,
        Self::Bridge,
        Self::Ring,
        Self::FromWorkers,
        Self::FromPeers,
        Self::FromClients,
    ];

    /// The links that this shape cuts. Of the `hosts`, the first `nodes` are nodes and the rest are
    /// workers. The clients are host number `hosts`.
    pub(super) fn links(self, target: u8, nodes: u8, hosts: u8) -> BTreeSet<DirectedLink> {
        let clients = hosts;
        let ally = hosts - 1;
        let pairs = (0..=hosts).flat_map(|from| (0..=hosts).map(move |to| (from, to)));
        let gone = |(from, to): DirectedLink| {
            let either = |side: &dyn Fn(u8) -> bool| side(from) != side(to);
            let other = if from == target { to } else { from };
            let touches_target = from == target || to == target;
            let within = from < hosts && to < hosts;
            match self {
                Self::Alone => touches_target && within,
                Self::Mute => from == target && within,
                Self::Deaf => to == target && within,
                Self::Minority => within && either(&|host| host == target || host == ally),
                Self::Bridge => within && !touches_target && from % 2 != to % 2,
                Self::Ring => within && (from + 1) % hosts != to && (to + 1) % hosts != from,
                Self::FromWorkers => touches_target && within && other >= nodes,
                Self::FromPeers => touches_target && within && other < nodes,
                Self::FromClients => touches_target && other == clients,
            }
        };
        pairs.filter(|&(from, to)| from != to && gone((from, to))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three nodes, two workers, and the clients as number 5.
    fn links(shape: Shape) -> BTreeSet<DirectedLink> {
        shape.links(1, 3, 5)
    }

    #[test]
    fn only_mute_and_deaf_are_asymmetric() {
        for &shape in Shape::ALL {
            let links = links(shape);
            let both = links.iter().all(|&(from, to)| links.contains(&(to, from)));
            assert_eq!(both, !matches!(shape, Shape::Mute | Shape::Deaf), "{shape:?}");
            assert!(!links.is_empty(), "{shape:?}");
        }
    }

    #[test]
    fn only_from_clients_cuts_off_clients() {
        for &shape in Shape::ALL {
            let touched = links(shape).iter().any(|&(from, to)| from == 5 || to == 5);
            assert_eq!(touched, shape == Shape::FromClients, "{shape:?}");
        }
    }

    #[test]
    fn shapes_cut_the_expected_links() {
        let reaches = |shape, from, to| !links(shape).contains(&(from, to));
        assert!(!reaches(Shape::Mute, 1, 0) && reaches(Shape::Mute, 0, 1));
        assert!(!reaches(Shape::Deaf, 0, 1) && reaches(Shape::Deaf, 1, 0));
        assert!(reaches(Shape::Minority, 1, 4) && !reaches(Shape::Minority, 1, 0));
        assert!(reaches(Shape::Minority, 0, 2));
        assert!(reaches(Shape::Bridge, 1, 0) && reaches(Shape::Bridge, 1, 3));
        assert!(!reaches(Shape::Bridge, 0, 3) && reaches(Shape::Bridge, 0, 2));
        assert!(reaches(Shape::Ring, 0, 4) && !reaches(Shape::Ring, 0, 2));
        assert!(reaches(Shape::FromPeers, 1, 3) && !reaches(Shape::FromPeers, 1, 2));
        assert!(reaches(Shape::FromWorkers, 1, 2) && !reaches(Shape::FromWorkers, 1, 3));
    }
}
