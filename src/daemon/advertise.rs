//! Chooses the address that other nodes use to reach this one.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_raft::platform;
use tokio::time::Instant;
use tracing::{info, warn};

use super::StartError;
use super::config::Config;

/// How long to wait for a `--join` name that does not resolve, in case it is this node's.
const UNRESOLVED_MAX: Duration = Duration::from_secs(30);

/// The pause between lookups, and between log lines about them.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const REPORT_EVERY: Duration = Duration::from_secs(30);

/// A `--join` entry and its addresses. It has none if it does not resolve.
type Seed<'a> = (&'a str, Vec<SocketAddr>);

/// Returns the address that the configuration sets, or `None` if it must be [`discover`]ed.
pub(super) fn configured(config: &Config, bound: SocketAddr) -> Result<Option<String>, StartError> {
    match &config.advertise {
        Some(advertise) => Ok(Some(advertise.clone())),
        None if !bound.ip().is_unspecified() => Ok(Some(bound.to_string())),
        None if config.bootstrap_expect.is_some() && !config.join.is_empty() => Ok(None),
        None => Err(StartError::Advertise(bound)),
    }
}

/// Finds the address of a node that listens on a wildcard: its own `--join` entry, or else the
/// local address that leads to its peers. Waits until there is one.
pub(super) async fn discover(config: &Config, bound: SocketAddr) -> String {
    // A shorter list has names that several nodes share, even if only one is behind them now.
    let has_node_names = config.join.len() >= config.bootstrap_expect.unwrap_or(0).max(2) as usize;
    let (started, mut reported) = (Instant::now(), None::<Instant>);
    loop {
        let seeds = join_all(config.join.iter().map(|seed| resolve(seed))).await;
        let unresolved: Vec<&str> =
            seeds.iter().filter(|(_, found)| found.is_empty()).map(|&(name, _)| name).collect();
        let may_guess =
            !has_node_names || unresolved.is_empty() || started.elapsed() > UNRESOLVED_MAX;
        let own = own_entry(&seeds, bound.port(), is_local).filter(|_| has_node_names);
        let towards = || towards_peers(&seeds, bound).filter(|_| may_guess);
        if let Some(address) = own {
            info!(address, "chose the address to advertise; --advertise overrides it");
            return address.to_owned();
        }
        if let Some(address) = towards() {
            warn!(
                address,
                "no --join entry names only this node, so it advertises its IP address; if that \
                 address can change, set --advertise to a DNS name"
            );
            return address;
        }
        if reported.is_none_or(|at| at.elapsed() > REPORT_EVERY) {
            reported = Some(Instant::now());
            info!(
                unresolved = unresolved.join(", "),
                "waiting for --join to resolve and have a route, to find this node's own address"
            );
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn resolve(seed: &str) -> Seed<'_> {
    let found = platform::resolve(seed).await.unwrap_or_default();
    (seed, found.iter().filter_map(|address| address.parse().ok()).collect())
}

/// The entry that names only this node.
fn own_entry<'a>(
    seeds: &[Seed<'a>],
    port: u16,
    is_local: impl Fn(SocketAddr) -> bool,
) -> Option<&'a str> {
    let is_own = |found: &[SocketAddr]| {
        !found.is_empty() && found.iter().all(|&one| one.port() == port && is_local(one))
    };
    let has_remote = seeds.iter().flat_map(|(_, found)| found).any(|&one| !is_local(one));
    // Other names may resolve to loopback here and still be valid elsewhere, as a hostname is.
    let is_loopback = |name: &str| {
        name.starts_with("localhost:")
            || name.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback())
    };
    let usable = |(name, found): &&Seed<'a>| is_own(found) && !(has_remote && is_loopback(name));
    seeds.iter().find(usable).map(|&(name, _)| name)
}

/// The source address of connections to the peers. Loopback is the last choice.
fn towards_peers(seeds: &[Seed<'_>], bound: SocketAddr) -> Option<String> {
    let peers = seeds.iter().flat_map(|(_, found)| found);
    // An IPv6 wildcard also accepts IPv4.
    let peers = peers.filter(|peer| peer.is_ipv4() || bound.is_ipv6());
    let source =
        peers.filter_map(|&peer| source_for(peer)).min_by_key(|ip| (ip.is_loopback(), *ip));
    Some(SocketAddr::new(source?, bound.port()).to_string())
}

fn is_local(address: SocketAddr) -> bool {
    address.ip().is_loopback() || source_for(address) == Some(address.ip())
}

/// Asks the routing table. Connecting a UDP socket sends nothing.
fn source_for(peer: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(peer).and_then(|()| socket.local_addr()).ok().map(|local| local.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(seeds: &[(&'static str, &[&str])]) -> Option<&'static str> {
        let parse = |found: &[&str]| found.iter().map(|one| one.parse().unwrap()).collect();
        let seeds: Vec<Seed<'_>> =
            seeds.iter().map(|&(name, found)| (name, parse(found))).collect();
        own_entry(&seeds, 80, |one| one.ip().is_loopback() || one.ip().to_string() == "10.0.0.2")
    }

    #[test]
    fn own_entry_names_only_this_node() {
        let other = ("a:80", &["10.0.0.1:80"][..]);
        assert_eq!(own(&[other, ("c:80", &[]), ("b:80", &["10.0.0.2:80"])]), Some("b:80"));
        assert_eq!(own(&[other, ("b:80", &["127.0.1.1:80"])]), Some("b:80"));
        assert_eq!(own(&[other, ("b:81", &["10.0.0.2:81"])]), None);
        assert_eq!(own(&[other, ("all:80", &["10.0.0.1:80", "10.0.0.2:80"])]), None);
        assert_eq!(own(&[other, ("localhost:80", &["127.0.0.1:80"])]), None);
        let local = [("localhost:81", &["127.0.0.1:81"][..]), ("localhost:80", &["127.0.0.1:80"])];
        assert_eq!(own(&local), Some("localhost:80"));
    }
}
