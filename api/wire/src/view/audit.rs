//! Wire type for audit records.

use quorate_model::{Actor, AuditAction, AuditRecord, Name};
use serde::{Deserialize, Serialize};

use crate::time::Time;

/// An audit record of one action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AuditRecordView {
    /// Sequence number of the record.
    pub number: u64,
    /// When the action was performed.
    pub at: Time,
    /// Log index of the action.
    pub index: u64,
    /// Name of the caller's token, or `user:NAME` or `oidc:NAME`. Empty if authentication was off.
    pub who: String,
    /// IP address of the caller. Empty if unknown.
    pub from: String,
    /// The action, such as `cancel`.
    pub verb: String,
    /// Target of the action, such as `run/ID`.
    pub subject: String,
    /// The affected workflow, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workflow: Option<Name>,
}

impl From<AuditRecord> for AuditRecordView {
    fn from(record: AuditRecord) -> Self {
        let AuditRecord { number, mark, asker: Actor { who, from }, gist } = record;
        let AuditAction { verb, subject, workflow } = gist;
        let (at, index) = (Time(mark.at), mark.index.0);
        Self { number, at, index, who, from, verb, subject, workflow }
    }
}
