//! Authenticates workers that have a worker credential, and tells what a credential owns.
//!
//! The sessions and the file service check every message of such a worker against its
//! [`Principal`]. They take `None` for a peer that has the cluster key, which is fully trusted.

use std::time::Duration;

use quorate_api::worker_credential::verify;
use quorate_model::{
    CredentialId, CredentialVerifier, Effect, Epoch, Name, RunId, State, WorkerId,
};
use quorate_raft::Node;
use quorate_raft::codec::{FrameError, Unverified};
use quorate_runtime::output::replicas::FileConnection;
use quorate_runtime::protocol::credential::{CredentialProof, CredentialResponse, context};

/// How long a worker may take to authenticate.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);

/// The timeout for confirming that an unknown credential is not merely a new one.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);

/// How often an idle connection checks for a revocation. Each message checks for it too.
const RECHECK_EVERY: Duration = Duration::from_millis(250);

/// The credential that a connection has proved.
#[derive(Clone, Debug)]
pub(crate) struct Principal {
    pub(super) name: Name,
    /// Distinguishes the credential from a later one with the same name.
    pub(super) id: CredentialId,
}

impl Principal {
    /// Whether the credential has not been revoked.
    pub(super) fn is_valid(&self, state: &State) -> bool {
        let found = state.worker_credentials().get(&self.name);
        found.is_some_and(|found| found.verifier.id == self.id)
    }

    /// Whether the credential is valid, and the worker last registered with it.
    pub(super) fn owns(&self, state: &State, worker: WorkerId) -> bool {
        let found = state.workers().get(&worker);
        self.is_valid(state)
            && found.is_some_and(|found| found.credential.as_ref() == Some(&self.name))
    }

    /// Whether the credential may have the files and secrets of a live run. Placement ensures this,
    /// but a replacement credential may be reserved for fewer namespaces.
    pub(super) fn serves(&self, state: &State, run: RunId) -> bool {
        let found = state.worker_credentials().get(&self.name).zip(state.runs().get(&run));
        found.is_some_and(|(credential, run)| credential.serves(run.workflow.namespace_str()))
    }

    /// Whether the worker may keep a registration, and the attempts that started under it.
    pub(super) fn may_resume(&self, state: &State, worker: WorkerId, epoch: Epoch) -> bool {
        let may_keep = |(Effect::Start(one) | Effect::Stop(one, _)): Effect| {
            one.epoch != epoch || self.serves(state, one.task.run)
        };
        self.may_run(state, worker) && state.outstanding_of(worker).into_iter().all(may_keep)
    }

    /// Whether the credential owns the worker and allows all its labels. A replacement credential
    /// may allow fewer labels than the worker registered with.
    pub(super) fn may_run(&self, state: &State, worker: WorkerId) -> bool {
        let found = state.worker_credentials().get(&self.name).zip(state.workers().get(&worker));
        self.owns(state, worker)
            && found.is_some_and(|(credential, worker)| {
                worker.own_labels().all(|(key, value)| credential.allows_label(key, value))
            })
    }
}

/// Whether a connection's credential was revoked.
pub(super) fn is_revoked(node: &Node, principal: Option<&Principal>) -> bool {
    principal.is_some_and(|principal| !node.with_state(|state| principal.is_valid(state)))
}

/// Waits until a connection's credential is revoked. Never returns for the cluster key.
pub(super) async fn revoked(node: &Node, principal: Option<&Principal>) {
    if principal.is_none() {
        return std::future::pending().await;
    }
    while !is_revoked(node, principal) {
        tokio::time::sleep(RECHECK_EVERY).await;
    }
}

/// Runs the server's side of the [handshake](quorate_runtime::protocol::credential).
///
/// # Errors
///
/// Fails if the worker does not prove a valid credential in time.
pub(super) async fn authenticate(
    node: &Node,
    mut connection: Unverified,
) -> Result<(FileConnection, Principal), FrameError> {
    let handshake = async move {
        let CredentialProof { id, proof } = connection.receive().await?;
        let mut found = node.with_state(|state| find(state, id));
        if found.is_none() {
            // The credential may just have been created through another node.
            if node.catch_up(CATCH_UP_MAX).await.is_err() {
                connection.send(&CredentialResponse::Unavailable).await?;
                let reason = "cannot check a worker credential without a leader";
                return Err(FrameError::Refused(reason.to_owned()));
            }
            found = node.with_state(|state| find(state, id));
        }
        let context = context(&connection);
        let proven =
            found.and_then(|(name, verifier)| Some((name, verify(&verifier, &context, &proof)?)));
        let Some((name, proof)) = proven else {
            connection.send(&CredentialResponse::Refused).await?;
            let reason = "the worker credential is unknown or revoked";
            return Err(FrameError::Refused(reason.to_owned()));
        };
        connection.send(&CredentialResponse::Accepted { proof }).await?;
        Ok((connection.verified(), Principal { name, id }))
    };
    let finished = tokio::time::timeout(HANDSHAKE_MAX, Box::pin(handshake)).await;
    finished.map_err(|_| FrameError::Late(HANDSHAKE_MAX))?
}

fn find(state: &State, id: CredentialId) -> Option<(Name, CredentialVerifier)> {
    let mut all = state.worker_credentials().iter();
    let (name, found) = all.find(|(_, found)| found.verifier.id == id)?;
    Some((name.clone(), found.verifier))
}
