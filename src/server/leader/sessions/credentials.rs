//! Confines a worker that connected with a worker credential to the workers of that credential.

use quorate_model::command::{RegisterWithCredential, RegisterWorker};
use quorate_model::{Command, IdempotencyKey, Request, WorkerId};
use sha2::{Digest as _, Sha256};

use super::{DEADLINE, Sessions};
use crate::credential::{Principal, is_revoked};

/// Builds the request that registers a worker.
pub(super) fn registration(
    key: String,
    register: RegisterWorker,
    principal: Option<&Principal>,
) -> Request {
    let (key, command) = match principal.cloned() {
        None => (key, Command::RegisterWorker(register)),
        Some(Principal { name, id }) => {
            // All callers share one cache of replies. A key that the worker chose freely could read
            // the reply of another caller, or block that caller's request.
            let digest = Sha256::new().chain_update(id.0).chain_update(key).finalize();
            let register = RegisterWithCredential { credential: name, id, register };
            let key = format!("registration-{}", hex::encode(digest));
            (key, Command::RegisterWithCredential(register))
        }
    };
    Request { key: Some(IdempotencyKey { key, request_hash: 0 }), ..command.into() }
}

impl Sessions {
    /// Whether a connection may act as `worker`. The cluster key may act as any worker.
    pub(super) fn may_act_as(&self, principal: Option<&Principal>, worker: WorkerId) -> bool {
        principal.is_none_or(|one| self.node.with_state(|state| one.owns(state, worker)))
    }

    /// Whether a connection may report for `worker`. Returns `None` if there is no final answer, so
    /// that the worker keeps the report.
    pub(super) async fn may_report(
        &self,
        term: u64,
        principal: Option<&Principal>,
        worker: WorkerId,
    ) -> Option<bool> {
        if self.may_act_as(principal, worker) {
            return Some(true);
        }
        // A new leader may not have applied the worker's registration yet.
        self.node.confirm_leadership(term, DEADLINE).await.ok()?;
        let is_allowed = self.may_act_as(principal, worker);
        (!is_revoked(&self.node, principal)).then_some(is_allowed)
    }
}
