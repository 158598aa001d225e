//! Announces this node's address when it has changed since the last start.
//!
//! Peers cannot reach a node that has moved. The node can still reach them, unless they have moved
//! too, so it must announce the change itself.

use std::sync::Weak;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::ProposeError;
use crate::node::Inner;
use crate::node::forward::{ForwardRequest, Forwarder};
use crate::types::MemberNode;

const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Timeout for the membership change, and for each peer's response.
const DEADLINE: Duration = Duration::from_secs(2);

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
        for peer in self.peer_addresses() {
            let until = Instant::now() + self.delays.for_disks(DEADLINE);
            result =
                Forwarder::default().call(&self.endpoint, &peer, &request, until).await.map(drop);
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
