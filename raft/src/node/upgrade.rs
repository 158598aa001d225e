//! Rolling upgrades: which format a proposal is written in, and when the cluster version may rise.
//!
//! Invariant: no entry in format N is proposed before every member, learners included, has
//! confirmed that it supports N. The first such entry raises the cluster version. Until then the
//! log, snapshots and history stay readable for the previous release, so a node can be rolled back.
//!
//! The format of the previous release needs no confirmation, because no older peer can connect.

use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::future::join_all;
use quorate_model::{Command, FormatVersion, Request};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::codec::{self, Service};
use crate::error::ProposeError;
use crate::node::forward::{ForwardRequest, ForwardResponse};
use crate::node::proposals::Committed;
use crate::node::{Inner, Node};
use crate::transport::rpc_client::RpcClient;

/// How long a member may take to accept a connection, and then to report its release.
const PROBE_DEADLINE: Duration = Duration::from_secs(1);

/// The release that a node runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// The package version, such as `0.2.0`.
    pub version: String,
    /// The newest format that it supports.
    pub format: FormatVersion,
}

impl Release {
    /// This build.
    #[must_use]
    pub fn current() -> Self {
        Self { version: env!("CARGO_PKG_VERSION").to_owned(), format: FormatVersion::LATEST }
    }
}

/// A member and the release that it runs right now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberRelease {
    /// The node id.
    pub id: u64,
    /// Where the node listens.
    pub address: String,
    /// `None` if the node did not respond.
    pub release: Option<Release>,
}

impl MemberRelease {
    /// Whether the node has confirmed that it supports `format`.
    #[must_use]
    pub fn supports(&self, format: FormatVersion) -> bool {
        self.release.as_ref().is_some_and(|release| release.format >= format)
    }
}

impl Node {
    /// The newest format that this node may write. Members must support it to connect.
    #[must_use]
    pub fn cluster_version(&self) -> FormatVersion {
        self.inner.replica.write_format()
    }

    /// Whether the applied state is at a cluster version that this release serves.
    #[must_use]
    pub fn can_serve(&self) -> bool {
        self.inner.replica.cluster_version() >= FormatVersion::PREVIOUS
    }

    /// Waits until [`can_serve`](Self::can_serve) is true. It then stays true.
    pub async fn until_serving(&self) {
        // The sender lives as long as this node.
        drop(self.inner.replica.applied.subscribe().wait_for(|_| self.can_serve()).await);
    }

    /// Asks every member which release it runs. Takes at most two seconds.
    pub async fn member_releases(&self) -> Vec<MemberRelease> {
        self.member_releases_boxed().await
    }

    #[inline(never)]
    fn member_releases_boxed(&self) -> BoxFuture<'_, Vec<MemberRelease>> {
        Box::pin(self.inner.member_releases())
    }

    /// Refuses a request that needs a newer cluster, before it is forwarded to a leader that may
    /// be too old to decode it.
    pub(crate) async fn check_format(
        &self,
        request: &Request,
        deadline: Duration,
    ) -> Result<(), ProposeError> {
        let requests = std::slice::from_ref(request);
        if self.inner.missing_format(requests).is_none() {
            return Ok(());
        }
        // This node may not have applied the upgrade yet.
        self.catch_up(deadline).await?;
        self.inner.format_for(requests).await.map(drop)
    }
}

impl Inner {
    /// Proposes requests as one entry on this node, in a format that every member can read.
    pub(crate) async fn submit(
        &self,
        requests: &[Request],
        term: Option<u64>,
        until: Instant,
    ) -> Result<Vec<Committed>, ProposeError> {
        let format = self.format_for(requests).await?;
        self.proposals.submit(requests, format, term, until).await
    }

    /// The format that `requests` need, if it is newer than the cluster version.
    fn missing_format(&self, requests: &[Request]) -> Option<FormatVersion> {
        let current = self.replica.write_format();
        let needed = |request: &Request| match upgrade_target(request) {
            Some(to) => to.max(FormatVersion::PREVIOUS),
            // The usual case, which must not pay for encoding twice.
            None if current == FormatVersion::LATEST => current,
            None => codec::encode_oldest(current, request).0,
        };
        requests.iter().map(needed).max().filter(|&needed| needed > current)
    }

    async fn format_for(&self, requests: &[Request]) -> Result<FormatVersion, ProposeError> {
        let Some(needed) = self.missing_format(requests) else {
            return Ok(self.replica.write_format());
        };
        let is_upgrade = requests.iter().all(|request| upgrade_target(request).is_some());
        // A member that is down must not keep the cluster from serving.
        if is_upgrade && needed == FormatVersion::PREVIOUS {
            return Ok(needed);
        }
        // Boxed, to keep this rare path out of the future of every proposal.
        let members = Box::pin(self.member_releases()).await;
        if !is_upgrade || !members.iter().all(|member| member.supports(needed)) {
            let current = self.replica.write_format();
            return Err(ProposeError::UpgradeRequired(refusal(current, needed, &members)));
        }
        // A node that joined during the probe has not been checked.
        let is_asked = |(id, _): &(u64, String)| members.iter().any(|member| member.id == *id);
        if self.member_addresses().iter().all(is_asked) {
            Ok(needed)
        } else {
            Err(ProposeError::Overloaded)
        }
    }

    fn member_addresses(&self) -> Vec<(u64, String)> {
        self.status().members.into_iter().map(|member| (member.id, member.address)).collect()
    }

    async fn member_releases(&self) -> Vec<MemberRelease> {
        let ask = |(id, address): (u64, String)| async move {
            let release = if id == self.id {
                Some(Release::current())
            } else {
                self.probe(id, &address).await
            };
            MemberRelease { id, address, release }
        };
        join_all(self.member_addresses().into_iter().map(ask)).await
    }

    /// Uses a new connection, so that the result describes the process that runs there now.
    async fn probe(&self, id: u64, address: &str) -> Option<Release> {
        let deadline = self.delays.for_network(PROBE_DEADLINE);
        let client = RpcClient::open(address, &self.endpoint, Service::Forward, deadline).await;
        let client = client.ok()?;
        let request = (0_u64, ForwardRequest::Release(()));
        let response =
            client.call::<_, Result<ForwardResponse, ProposeError>>(&request, deadline).await;
        // Another node may have taken over the address of a dead member.
        if let Ok(Ok(ForwardResponse::Release((node, release)))) = response
            && node == id
        {
            return Some(release);
        }
        None
    }
}

fn upgrade_target(request: &Request) -> Option<FormatVersion> {
    if let Command::UpgradeCluster(upgrade) = &request.command { Some(upgrade.to) } else { None }
}

/// Explains why a request has to wait for an upgrade, and names the nodes that are in the way.
fn refusal(current: FormatVersion, needed: FormatVersion, members: &[MemberRelease]) -> String {
    let describe = |MemberRelease { id, address, release }: &MemberRelease| match release {
        Some(Release { version, .. }) => format!("node {id} ({address}) runs {version}"),
        None => format!("node {id} ({address}) does not respond"),
    };
    let behind = members.iter().filter(|member| !member.supports(needed));
    let behind: Vec<String> = behind.map(describe).collect();
    let cause =
        format!("this request needs cluster version {needed}, but the cluster is at {current}");
    if behind.is_empty() {
        return format!("{cause}; run `quorate cluster upgrade finalize`");
    }
    format!("{cause}: {}; upgrade or remove these nodes first", behind.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, release: Option<Release>) -> MemberRelease {
        MemberRelease { id, address: format!("host{id}:7700"), release }
    }

    #[test]
    fn refusal_names_old_and_unreachable_nodes_only() {
        let members = [
            member(1, Some(Release::current())),
            member(2, Some(Release { version: "0.5.0".to_owned(), format: FormatVersion::V5 })),
            member(3, None),
        ];
        assert_eq!(
            refusal(FormatVersion::V5, FormatVersion::V6, &members),
            "this request needs cluster version 6, but the cluster is at 5: node 2 (host2:7700) \
             runs 0.5.0, node 3 (host3:7700) does not respond; upgrade or remove these nodes first"
        );
        let ready = refusal(FormatVersion::V5, FormatVersion::V6, &members[..1]);
        assert!(ready.ends_with("run `quorate cluster upgrade finalize`"), "{ready}");
    }
}
