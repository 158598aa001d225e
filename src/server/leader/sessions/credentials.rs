//! Confines a worker that connected with a worker credential to the workers of that credential.

use quorate_model::command::{RegisterWithCredential, RegisterWorker};
use quorate_model::{Command, IdempotencyKey, Json, Request, WorkerId};
use quorate_runtime::protocol::messages::ToWorker;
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

    /// Empties a start order that the credential must not read. The worker still gets the order, so
    /// that it reports an attempt that it no longer has.
    pub(super) fn withhold_if_foreign(
        &self,
        principal: Option<&Principal>,
        mut order: ToWorker,
    ) -> ToWorker {
        if let (Some(principal), ToWorker::Start(task)) = (principal, &mut order)
            && !self.node.with_state(|state| principal.serves(state, task.dispatch.task.run))
        {
            task.secrets = Err("the worker is now reserved for other namespaces".to_owned());
            (task.params, task.project.0) = (Json::new(&serde_json::Value::Null), None);
            task.env.clear();
        }
        order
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
