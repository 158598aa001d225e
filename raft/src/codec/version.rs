//! Protocol version negotiation.
//!
//! The caller offers its newest protocol. If the other end is older, it refuses and names its own
//! newest, and the caller connects again with that. Each protocol carries the messages of one format.

use quorate_model::FormatVersion;

use super::{Hello, Service};

/// The newest protocol that this build speaks.
pub const PROTOCOL: u32 = protocol_of(FormatVersion::LATEST);

/// The oldest protocol that this build speaks: that of the previous release.
pub const PROTOCOL_MIN: u32 = protocol_of(FormatVersion::PREVIOUS);

/// Callers of every release parse this text. Do not reword it.
const OLDER_PEER: &str = "this node speaks protocol ";

const fn protocol_of(format: FormatVersion) -> u32 {
    format.0 as u32 + 3
}

/// The format of the messages of a protocol, if this build speaks it.
pub(super) fn format_of(protocol: u32) -> Option<FormatVersion> {
    FormatVersion::PREVIOUS.and_newer().find(|&format| protocol_of(format) == protocol)
}

/// Accepts or refuses the protocol that a caller offers.
///
/// A member must be able to read the log, so it needs the cluster version. A worker never sees
/// the log and may be older.
pub(super) fn check(hello: Hello, cluster: FormatVersion) -> Result<FormatVersion, String> {
    let offered = hello.protocol;
    if offered < PROTOCOL_MIN {
        return Err(too_old("the connecting node or worker"));
    }
    let Some(format) = format_of(offered) else {
        return Err(format!(
            "{OLDER_PEER}{PROTOCOL}, the other {offered}: the oldest protocol that this node \
             supports is {PROTOCOL_MIN}"
        ));
    };
    if format < cluster && matches!(hello.service, Service::Raft | Service::Forward) {
        return Err(format!(
            "the cluster is at version {cluster}, but the connecting node supports only version \
             {format}: upgrade it to {}",
            env!("CARGO_PKG_VERSION")
        ));
    }
    Ok(format)
}

/// The protocol to try next after `offered` was refused, or else the reason to report.
pub(super) fn fallback(offered: u32, refusal: String) -> Result<u32, String> {
    let newest = refusal.strip_prefix(OLDER_PEER).and_then(|rest| rest.split_once(','));
    match newest.and_then(|(newest, _)| newest.parse().ok()) {
        Some(newest) if newest < PROTOCOL_MIN => Err(too_old("the node at this address")),
        Some(newest) if newest < offered => Ok(newest),
        _ => Err(refusal),
    }
}

fn too_old(peer: &str) -> String {
    let version = env!("CARGO_PKG_VERSION");
    format!(
        "{peer} runs a release before 0.{}.0, which cannot work with {version}: drain the workers, \
         stop every node and worker, and start them all on {version}",
        FormatVersion::PREVIOUS
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::cluster_id::ClusterId;

    fn hello(protocol: u32, service: Service) -> Hello {
        Hello { protocol, cluster: ClusterId(1), service }
    }

    const SERVICES: [Service; 4] =
        [Service::Raft, Service::Forward, Service::Worker, Service::Files];

    #[test]
    fn caller_falls_back_to_the_protocol_of_the_previous_release() {
        let released = "this node speaks protocol 8, the other 9: the oldest protocol is 4";
        assert_eq!(fallback(9, released.to_owned()), Ok(8));
        assert!(fallback(8, released.to_owned()).is_err(), "never the same one again");
        assert_eq!(fallback(9, "wrong key".to_owned()), Err("wrong key".to_owned()));

        let ours = check(hello(PROTOCOL + 2, Service::Raft), FormatVersion::V1).unwrap_err();
        assert_eq!(fallback(PROTOCOL + 2, ours), Ok(PROTOCOL));
    }

    #[test]
    fn peer_before_the_previous_release_gets_the_upgrade_step() {
        let refusal = "this node speaks protocol 7, the other 9".to_owned();
        let refused = |service| check(hello(7, service), FormatVersion::V1).unwrap_err();
        for reason in SERVICES.map(refused).iter().chain([&fallback(9, refusal).unwrap_err()]) {
            assert!(reason.contains("runs a release before 0.5.0"), "{reason}");
            assert!(reason.contains("stop every node and worker"), "{reason}");
        }
    }

    #[test]
    fn upgraded_cluster_refuses_old_members_but_not_old_workers() {
        let (previous, latest) = (FormatVersion::PREVIOUS, FormatVersion::LATEST);
        for service in SERVICES {
            assert_eq!(check(hello(PROTOCOL_MIN, service), previous), Ok(previous));
            assert_eq!(check(hello(PROTOCOL, service), previous), Ok(latest));
        }
        for service in [Service::Raft, Service::Forward] {
            let refusal = check(hello(PROTOCOL_MIN, service), latest).unwrap_err();
            assert!(refusal.contains("supports only version 5: upgrade it"), "{refusal}");
        }
        for service in [Service::Worker, Service::Files] {
            assert_eq!(check(hello(PROTOCOL_MIN, service), latest), Ok(previous));
        }
    }
}
