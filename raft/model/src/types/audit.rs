//! Audit records: who did what. They are kept in the history, not in the state.

use std::fmt::Display;

use serde::{Deserialize, Serialize};

use crate::types::id::Name;
use crate::types::task::LogStamp;

/// The caller's identity, as seen by the node that received the request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Actor {
    /// The name of the caller's token; empty if authentication is off.
    pub who: String,
    /// The caller's address; empty if unknown.
    pub from: String,
}

/// An audit record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    /// The sequence number, starting at 1.
    pub number: u64,
    /// When the action was applied.
    pub mark: LogStamp,
    /// The caller.
    pub asker: Actor,
    /// The action.
    pub gist: AuditAction,
}

/// A summary of an audited action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditAction {
    /// The verb, such as `cancel`.
    pub verb: String,
    /// The affected object, such as `run/ID`.
    pub subject: String,
    /// The affected workflow; `None` for cluster-wide objects.
    pub workflow: Option<Name>,
}

impl AuditAction {
    /// Describes an action on a cluster-wide object.
    #[must_use]
    pub fn new(verb: &str, kind: &(impl Display + ?Sized), id: &impl Display) -> Self {
        // Stored text: part of format 1, do not reword.
        Self { verb: verb.to_owned(), subject: format!("{kind}/{id}"), workflow: None }
    }

    pub(crate) fn of(self, workflow: Option<&Name>) -> Self {
        Self { workflow: workflow.cloned(), ..self }
    }
}
