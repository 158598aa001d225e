//! Create a worker credential.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::format::Since;
use crate::state::State;
use crate::types::id::Name;
use crate::types::namespace::Namespace;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::worker_credential::{
    CredentialVerifier, WORKER_CREDENTIALS_MAX, WorkerCredential,
};

/// Creates a worker credential. It owns the workers of any revoked credential with the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateWorkerCredential {
    /// The name shown in lists and audit records. Must be new.
    pub name: Name,
    /// Derived from the secret, which never enters the log.
    pub verifier: CredentialVerifier,
    /// As in [`WorkerCredential::labels`].
    pub labels: BTreeMap<Name, String>,
    /// As in [`WorkerCredential::namespaces`]. They must exist.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub namespaces: Since<3, BTreeSet<Namespace>>,
}

impl CreateWorkerCredential {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { name, verifier, labels, namespaces } = self;
        state.check_namespaces(&*namespaces)?;
        let known = &state.worker_credentials;
        if known.contains_key(&name) || known.values().any(|one| one.verifier.id == verifier.id) {
            return Err(Rejection::WorkerCredentialExists { credential: name });
        }
        if known.len() >= WORKER_CREDENTIALS_MAX {
            let credentials_max = WORKER_CREDENTIALS_MAX as u64;
            return Err(Rejection::TooManyWorkerCredentials { credentials_max });
        }

        let credential = WorkerCredential { verifier, labels, created: state.stamp(), namespaces };
        state.worker_credentials.0.insert(name, credential);
        Ok(Reply::Done)
    }
}
