//! Raise an alert about a node.

use serde::{Deserialize, Serialize};

use crate::apply::alert;
use crate::format::Since;
use crate::state::State;
use crate::types::alert::{AlertKind, Subject};
use crate::types::namespace::Namespace;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Raises an alert about a node's health, which no other entry records. The node proposes it under
/// an idempotency key, because it may never learn that the entry was committed. Lost nodes are kept
/// in the state, so that a new leader knows which were already reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseAlert {
    /// The kind of alert.
    pub kind: AlertKind,
    /// The affected node.
    pub node: u64,
    /// Human-readable details.
    pub detail: String,
    /// The namespace whose channels are notified.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub namespace: Since<3, Namespace>,
    /// The subject, if it is not the node.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub about: Since<4, Option<Subject>>,
}

impl RaiseAlert {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { kind, node, detail, namespace, about } = self;
        let is_known = match kind {
            AlertKind::NodeLost => !state.lost_nodes.insert(node),
            AlertKind::NodeBack => !state.lost_nodes.remove(&node),
            #[rustfmt::skip]
            AlertKind::Start | AlertKind::Success | AlertKind::Failure | AlertKind::Timeout
            | AlertKind::Deadline | AlertKind::Lost | AlertKind::Missed | AlertKind::LateStart
            | AlertKind::Approval | AlertKind::WorkerLost | AlertKind::NoQuorum | AlertKind::Disk
            | AlertKind::Test | AlertKind::Channel | AlertKind::WorkerBack | AlertKind::QuorumBack
            | AlertKind::DiskFreed | AlertKind::ChannelBack | AlertKind::Certificate
            | AlertKind::Clock | AlertKind::StatesDiffer | AlertKind::Copies | AlertKind::Overdue
            | AlertKind::Recovery | AlertKind::Condition | AlertKind::ConditionEnded => false,
        };
        if is_known {
            return Ok(Reply::Done);
        }
        alert::for_namespace(
            state,
            &namespace,
            kind,
            about.0.unwrap_or(Subject::Node(node)),
            detail,
        );
        Ok(Reply::Done)
    }
}
