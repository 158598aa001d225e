//! Protocol version negotiation.
//!
//! The caller offers its newest protocol. If the other end is older, it refuses and names its own
//! newest, and the caller connects again with that. Release 0.1.0 already refuses in these words,
//! so one rule covers every release. Each protocol carries the messages of one format.

use quorate_model::FormatVersion;

use super::{Hello, Service};

/// The newest protocol that this build speaks.
pub const PROTOCOL: u32 = protocol_of(FormatVersion::LATEST);

/// The oldest protocol that this build speaks: that of release 0.1.0.
pub const PROTOCOL_MIN: u32 = 4;

/// Callers of every release parse this text. Do not reword it.
const OLDER_PEER: &str = "this node speaks protocol ";

const fn protocol_of(format: FormatVersion) -> u32 {
    format.0 as u32 + PROTOCOL_MIN - 1
}

/// The format of the messages of a protocol, if this build speaks it.
pub(super) fn format_of(protocol: u32) -> Option<FormatVersion> {
    FormatVersion::V1.and_newer().find(|&format| protocol_of(format) == protocol)
}

/// Accepts or refuses the protocol that a caller offers.
///
/// A member must be able to read the log, so it needs the cluster version. A worker never sees
/// the log and may be older.
pub(super) fn check(hello: Hello, cluster: FormatVersion) -> Result<FormatVersion, String> {
    let offered = hello.protocol;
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

/// The protocol to try next after `offered` was refused, if the refusal names an older one.
pub(super) fn fallback(offered: u32, refusal: &str) -> Option<u32> {
    let (newest, _) = refusal.strip_prefix(OLDER_PEER)?.split_once(',')?;
    newest.parse().ok().filter(|newest| (PROTOCOL_MIN..offered).contains(newest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::cluster_id::ClusterId;

    fn hello(protocol: u32, service: Service) -> Hello {
        Hello { protocol, cluster: ClusterId(1), service }
    }

    #[test]
    fn caller_falls_back_to_the_protocol_of_an_older_node() {
        let released = "this node speaks protocol 4, the other 5: run the same version on both";
        assert_eq!(fallback(5, released), Some(4));
        assert_eq!(fallback(4, released), None, "never the same one again");
        assert_eq!(fallback(5, "this node speaks protocol 3, the other 5"), None);
        assert_eq!(fallback(5, "wrong key"), None);

        let ours = check(hello(PROTOCOL + 2, Service::Raft), FormatVersion::V1).unwrap_err();
        assert_eq!(fallback(PROTOCOL + 2, &ours), Some(PROTOCOL));
    }

    #[test]
    fn upgraded_cluster_refuses_old_members_but_not_old_workers() {
        let (v1, v2, v3) = (FormatVersion::V1, FormatVersion::V2, FormatVersion::V3);
        for service in [Service::Raft, Service::Forward] {
            assert_eq!(check(hello(4, service), v1), Ok(v1));
            assert_eq!(check(hello(5, service), v1), Ok(v2));
            assert_eq!(check(hello(6, service), v1), Ok(v3));
            assert_eq!(check(hello(7, service), v3), Ok(FormatVersion::V4));
            let refusal = check(hello(6, service), FormatVersion::V4).unwrap_err();
            assert!(refusal.contains("supports only version 3: upgrade it"), "{refusal}");
            let refusal = check(hello(4, service), v2).unwrap_err();
            assert!(refusal.contains("supports only version 1: upgrade it"), "{refusal}");
            let refusal = check(hello(5, service), v3).unwrap_err();
            assert!(refusal.contains("supports only version 2: upgrade it"), "{refusal}");
        }
        for service in [Service::Worker, Service::Files] {
            assert_eq!(check(hello(4, service), v3), Ok(v1));
            assert_eq!(check(hello(5, service), v3), Ok(v2));
            assert_eq!(check(hello(6, service), FormatVersion::V4), Ok(v3));
        }
    }
}
