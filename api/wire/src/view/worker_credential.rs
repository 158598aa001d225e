//! Wire types for worker credentials.

use std::collections::BTreeMap;
use std::fmt;

use quorate_model::{Name, Namespace, State, WorkerCredential, WorkerId};
use serde::{Deserialize, Serialize};

use crate::time::Time;

/// A worker credential. Its secret value is not included.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WorkerCredentialView {
    /// Unique name of the credential.
    pub name: Name,
    /// The only labels that its workers may have. Absent means that any label is allowed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<Name, String>,
    /// The only namespaces whose tasks its workers get. Absent means all namespaces.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<Namespace>,
    /// IDs of the live workers that registered with the credential.
    pub workers: Vec<WorkerId>,
    /// When the credential was created.
    pub created_at: Time,
    /// Log index at which the credential was created.
    pub index: u64,
}

impl WorkerCredentialView {
    /// Builds the view from the stored state.
    pub fn of(state: &State, name: &Name, credential: &WorkerCredential) -> Self {
        let workers = state.workers().iter();
        let own = workers.filter(|(_, one)| one.is_live() && one.credential.as_ref() == Some(name));
        Self {
            name: name.clone(),
            labels: credential.labels.clone(),
            namespaces: credential.namespaces.iter().cloned().collect(),
            workers: own.map(|(&id, _)| id).collect(),
            created_at: Time(credential.created.at),
            index: credential.created.index.0,
        }
    }
}

/// A newly created worker credential, with its secret value.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NewWorkerCredential {
    /// Unique name of the credential.
    pub name: Name,
    /// Secret value of the credential. It cannot be retrieved again.
    pub credential: String,
}

/// Omits the value, so that it never reaches a log.
impl fmt::Debug for NewWorkerCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewWorkerCredential").field("name", &self.name).finish_non_exhaustive()
    }
}
