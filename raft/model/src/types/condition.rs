//! Lasting problems that no single event reports.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::types::id::Name;
use crate::types::namespace::Namespace;

/// A state that needs an administrator. It has one alert when it begins, and one when it ends.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Condition {
    /// The HTTPS certificate of this node expires soon, or has expired.
    Certificate(u64),
    /// This node lacks the key of the stored secrets.
    SecretKey(u64),
    /// This node cannot reach a store of secrets.
    SecretStore(u64),
    /// This token expires soon, or has expired.
    Token(Name),
    /// This namespace has a queued task that no live worker can run.
    NoWorker(Namespace),
    /// The credential with which this node reads secrets expires soon.
    StoreCredential(u64),
    /// The runs of this workflow start faster than they get their turns.
    #[serde(serialize_with = "crate::format::since::<6, _, _>")]
    RunQueue(Name),
}

impl Condition {
    /// Returns the name used in the API and in metrics.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Certificate(_) => "certificate",
            Self::SecretKey(_) => "secret_key",
            Self::SecretStore(_) => "secret_store",
            Self::StoreCredential(_) => "store_credential",
            Self::Token(_) => "token",
            Self::NoWorker(_) => "no_worker",
            Self::RunQueue(_) => "run_queue",
        }
    }

    /// Returns the node that has the condition, which alone can see it.
    #[must_use]
    pub fn node(&self) -> Option<u64> {
        match self {
            Self::Certificate(node)
            | Self::SecretKey(node)
            | Self::SecretStore(node)
            | Self::StoreCredential(node) => Some(*node),
            Self::Token(_) | Self::NoWorker(_) | Self::RunQueue(_) => None,
        }
    }

    /// Returns the namespace that has the condition.
    #[must_use]
    pub fn namespace(&self) -> Option<Namespace> {
        match self {
            Self::Certificate(_)
            | Self::SecretKey(_)
            | Self::SecretStore(_)
            | Self::StoreCredential(_) => None,
            Self::Token(name) | Self::RunQueue(name) => Some(name.namespace()),
            Self::NoWorker(namespace) => Some(namespace.clone()),
        }
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.kind();
        match self {
            Self::Certificate(node)
            | Self::SecretKey(node)
            | Self::SecretStore(node)
            | Self::StoreCredential(node) => {
                write!(f, "{kind}/node-{node}")
            }
            Self::Token(name) | Self::RunQueue(name) => write!(f, "{kind}/{name}"),
            Self::NoWorker(namespace) => write!(f, "{kind}/{namespace}"),
        }
    }
}
