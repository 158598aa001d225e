//! Where a node listens, as the others know it: it may have moved since it was last up.
//!
//! A node that has moved cannot be reached, but it can reach the others, as long as they have not
//! moved with it. So it is the one to speak.

use std::sync::Weak;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::ProposeError;
use crate::forward::{Forwarder, What};
use crate::node::Inner;
use crate::types::MemberNode;

/// Between two tries to have the cluster know.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// How long a change may take, and how long one node may take to answer.
const DEADLINE: Duration = Duration::from_secs(2);

/// Has the cluster know that this node listens at `address`; ends once it does.
pub(crate) async fn tell_address(node: Weak<Inner>, address: String) {
    loop {
        let Some(inner) = node.upgrade() else { return };
        match inner.replica.address_of(inner.id) {
            Some(known) if known == address => return,
            Some(known) => {
                if let Err(error) = inner.have_moved(&address).await {
                    tracing::debug!(known, address, %error, "could not announce this node's new address");
                }
            }
            // It has yet to hear that it is a member.
            None => {}
        }
        drop(inner);
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

impl Inner {
    /// Tells the leader where this node is, whoever that is.
    async fn have_moved(&self, address: &str) -> Result<(), ProposeError> {
        let until = Instant::now() + DEADLINE;
        if self.raft.is_leader() {
            return self.move_here(self.id, address, until).await;
        }
        let what = What::Move { node: self.id, address: address.to_owned() };
        let mut told = Err(ProposeError::NoLeader { leader: None });
        for peer in self.peers() {
            let until = Instant::now() + DEADLINE;
            told = Forwarder::default().ask(self.credentials, &peer, &what, until).await.map(drop);
            if told.is_ok() {
                break;
            }
        }
        told
    }

    /// Notes as leader where a node is.
    pub(crate) async fn move_here(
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
