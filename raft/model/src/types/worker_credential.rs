//! Worker credentials, which admit a worker without the cluster key. The log stores only verifiers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::format::Since;
use crate::types::id::Name;
use crate::types::namespace::Namespace;
use crate::types::task::LogStamp;

/// Maximum number of worker credentials. Every node scans them for each new connection.
pub const WORKER_CREDENTIALS_MAX: usize = 1_000;

/// The public identifier that a worker presents. It does not reveal the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CredentialId(pub [u8; 32]);

/// The keys that a server needs for mutual authentication, as in SCRAM (RFC 5802). They are derived
/// from the secret, and are not enough to connect as a worker.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CredentialVerifier {
    /// Identifies the credential in the handshake.
    pub id: CredentialId,
    /// Verifies the worker's proof.
    pub stored_key: [u8; 32],
    /// Signs the server's proof.
    pub server_key: [u8; 32],
}

/// Omits the keys, so that they never reach a server's log.
impl fmt::Debug for CredentialVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CredentialVerifier").finish_non_exhaustive()
    }
}

/// A credential that any number of workers can connect with.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WorkerCredential {
    /// Authenticates the workers to the servers, and the servers to the workers.
    pub verifier: CredentialVerifier,
    /// The only labels that its workers may have. Empty allows all labels.
    pub labels: BTreeMap<Name, String>,
    /// When the credential was created.
    pub created: LogStamp,
    /// The namespaces for which its workers are reserved. Empty means that they serve all.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub namespaces: Since<3, BTreeSet<Namespace>>,
}

impl WorkerCredential {
    /// Whether a worker with this credential may run the tasks of a namespace.
    #[must_use]
    pub fn serves(&self, namespace: &str) -> bool {
        self.namespaces.is_empty() || self.namespaces.contains(namespace)
    }

    /// Whether a worker with this credential may register with the label.
    #[must_use]
    pub fn allows_label(&self, key: &Name, value: &str) -> bool {
        self.labels.is_empty() || self.labels.get(key).is_some_and(|allowed| allowed == value)
    }
}
