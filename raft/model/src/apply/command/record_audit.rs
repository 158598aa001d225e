//! Write an audit record for an operation that is not a command.

use serde::{Deserialize, Serialize};

use crate::types::audit::AuditAction;

/// Writes an audit record for an upcoming membership change, whose own log entry does not name the
/// caller. Changes nothing else.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordAudit {
    /// The action to audit.
    pub gist: AuditAction,
}
