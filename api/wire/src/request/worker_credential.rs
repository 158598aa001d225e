//! The request body for worker credentials.

use std::collections::BTreeMap;

use quorate_model::{Name, Namespace};
use serde::{Deserialize, Serialize};

/// A request to create a worker credential.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CreateWorkerCredentialRequest {
    /// Unique name of the credential.
    pub name: Name,
    /// The only labels that its workers may have. Empty means that any label is allowed.
    #[serde(default)]
    pub labels: BTreeMap<Name, String>,
}

/// The namespaces for which a worker credential reserves its workers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WorkerReservation {
    /// The only namespaces whose tasks its workers get. Empty means that all share the workers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<Namespace>,
}
