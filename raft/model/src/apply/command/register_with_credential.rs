//! Register a worker that connected with a worker credential.

use serde::{Deserialize, Serialize};

use super::RegisterWorker;
use crate::apply::output::Output;
use crate::state::State;
use crate::types::id::Name;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::worker::Registration;
use crate::types::worker_credential::CredentialId;

/// Like [`RegisterWorker`], and records that the credential owns the worker.
///
/// A previous registration must belong to the same credential. Otherwise a worker could take the id
/// of another one, and with it that worker's tasks and their secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterWithCredential {
    /// The name of the credential.
    pub credential: Name,
    /// The id that the worker proved. It differs from the stored one if the name was reused.
    pub id: CredentialId,
    /// The registration.
    pub register: RegisterWorker,
}

impl RegisterWithCredential {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { credential, id, register } = self;
        let found = state.worker_credentials.get(&credential);
        let Some(found) = found.filter(|found| found.verifier.id == id) else {
            return Err(Rejection::NoSuchWorkerCredential { credential });
        };
        let mut labels = register.labels.iter();
        if let Some((label, _)) = labels.find(|(key, value)| !found.allows_label(key, value)) {
            return Err(Rejection::LabelNotAllowed { credential, label: label.clone() });
        }
        if let Some(Registration { worker, .. }) = register.last {
            let last = state.workers.get(&worker);
            if last.is_none_or(|last| last.credential.as_ref() != Some(&credential)) {
                return Err(Rejection::NoSuchWorker { worker });
            }
        }

        let reply = register.apply(state, output)?;
        if let Reply::Registered { worker, .. } = &reply
            && let Some(registered) = state.workers.get_mut(worker)
        {
            registered.credential.0 = Some(credential);
        }
        Ok(reply)
    }
}
