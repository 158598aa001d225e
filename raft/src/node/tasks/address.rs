//! Announces this node's address when it has changed since the last start, and keeps the addresses
//! behind the members' names.
//!
//! Peers cannot reach a node that has moved. The node can still reach them, unless they have moved
//! too, so it must announce the change itself.

use std::path::{Path, PathBuf};
use std::sync::Weak;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::ProposeError;
use crate::node::Inner;
use crate::node::forward::{ForwardRequest, Forwarder};
use crate::platform::disk::Directory;
use crate::platform::{self, ADDRESSES_FILE};
use crate::store::identity::replace_file;
use crate::transport::connection::connect;
use crate::types::MemberNode;

const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Timeout for the membership change, and for each peer's response.
const DEADLINE: Duration = Duration::from_secs(2);

/// Recalls the addresses that the last process saved in `dir`. The returned task keeps them current.
pub(crate) fn keep_addresses(node: Weak<Inner>, dir: &Path) -> impl Future<Output = ()> + use<> {
    // A missing or damaged file only means that the first lookups must succeed.
    let saved = std::fs::read_to_string(dir.join(ADDRESSES_FILE)).unwrap_or_default();
    platform::recall_addresses(&saved);
    let members = move || {
        let members = node.upgrade()?.status().members;
        Some(members.into_iter().map(|member| member.address).collect())
    };
    let dir = dir.to_owned();
    platform::keep_addresses(saved, members, move |text| save_addresses(dir.clone(), text))
}

async fn save_addresses(dir: PathBuf, text: String) {
    let write = move || replace_file(&Directory::open(&dir)?, ADDRESSES_FILE, &text);
    if let Ok(Err(error)) = platform::blocking(write).await {
        tracing::warn!(%error, "could not save the members' addresses; a restart will need DNS");
    }
}

/// Retries until the membership lists this node at `address`.
pub(crate) async fn announce_address(node: Weak<Inner>, address: String) {
    loop {
        let Some(inner) = node.upgrade() else { return };
        // A founder that moved applies nothing until the leader reaches it, but its log lists it.
        let logged = || inner.member(inner.id).ok().map(|member| member.address);
        match inner.replica.address_of(inner.id).or_else(logged) {
            Some(known) if known == address => return,
            Some(known) => {
                if let Err(error) = inner.announce_move(&address).await {
                    tracing::debug!(
                        known, address, %error,
                        "could not announce this node's new address"
                    );
                }
            }
            // This node has not yet received the entry that added it.
            None => {}
        }
        drop(inner);
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

impl Inner {
    /// Sends the address to each peer in turn, because the leader is not known.
    async fn announce_move(&self, address: &str) -> Result<(), ProposeError> {
        let until = Instant::now() + self.delays.for_disks(DEADLINE);
        if self.raft.is_leader() {
            return self.move_as_leader(self.id, address, until).await;
        }
        let request = ForwardRequest::Move { node: self.id, address: address.to_owned() };
        let mut result = Err(ProposeError::NoLeader { leader: None });
        for peer in self.status().members.into_iter().filter(|member| member.id != self.id) {
            // A copy of a data folder stops at the greeting, before it can take the member's address.
            if connect(&self.network, peer.id, &peer.address).await.is_err() {
                continue;
            }
            let (to, until) = (&peer.address, Instant::now() + self.delays.for_disks(DEADLINE));
            result = Forwarder::default().call(&self.endpoint, to, &request, until).await.map(drop);
            if result.is_ok() {
                break;
            }
        }
        result
    }

    /// Records a member's new address. Runs on the leader.
    pub(crate) async fn move_as_leader(
        &self,
        node: u64,
        address: &str,
        until: Instant,
    ) -> Result<(), ProposeError> {
        let known = self.member(node)?;
        if known.address == address {
            return Ok(());
        }
        let moved = MemberNode { address: address.to_owned(), ..known };
        self.change_member(node, moved, until).await?;
        tracing::info!(node, address, "node address changed");
        Ok(())
    }
}
