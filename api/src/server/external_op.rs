//! Idempotent operations with effects outside the log, such as adding a node or testing a channel.
//!
//! Requests with the same idempotency key, on any node, claim the operation through the log. The
//! first claim performs it. Its result is stored under the key and returned to the others.

use std::sync::Arc;

use quorate_model::command::{BeginExternalOp, CompleteExternalOp};
use quorate_model::{Answer, AuditAction, Command, IdempotencyKey, Rejection, Reply, Request};
use quorate_wire::error::Code;

use super::commit::Applied;
use super::context::AppState;
use super::error::ApiError;
use super::inflight::in_progress;
use super::request::WriteRequest;
use super::target::Target;

/// The result of an operation. A `Rejection` is stored like a success. After an `ApiError`, a
/// repeated request runs the operation again.
pub(crate) type Outcome = Result<Result<Reply, Rejection>, ApiError>;

impl WriteRequest {
    /// Runs an operation on `target` once per idempotency key. The validation result `fits` is
    /// ignored if the same request was accepted earlier.
    pub(crate) async fn once(
        &self,
        target: Target,
        gist: AuditAction,
        fits: Result<(), ApiError>,
        deed: impl Future<Output = Outcome> + Send + 'static,
    ) -> Result<Applied, ApiError> {
        let claim = getrandom::u64().expect("the system random number generator works");
        let command = fits.map(|()| Command::BeginDeed(BeginExternalOp { gist, claim }));
        let begun = self.commit_on(Some(target), command).await?;
        let Reply::DeedBegun { claim: first, .. } = begun.reply else { return Ok(begun) };
        if first != claim {
            return Err(in_progress());
        }
        // Spawned so that it finishes if the client disconnects. The client's retry needs the
        // result.
        let write = self.clone();
        let outcome = tokio::spawn(async move {
            let outcome = deed.await;
            if let Some(IdempotencyKey { key, .. }) = write.key {
                record(&write.context.app, key, claim, &outcome).await;
            }
            outcome
        });
        let broken = |_| ApiError::new(Code::Internal, "the operation was interrupted");
        let reply = outcome.await.map_err(broken)??;
        Applied::new(begun.index, Answer { reply, replayed: false })
    }
}

/// Records an operation's result in the log. If that fails, a later retry runs the operation again.
async fn record(app: &Arc<AppState>, key: String, claim: u64, outcome: &Outcome) {
    let answer = outcome.as_ref().ok().cloned();
    let end = Command::EndDeed(CompleteExternalOp { key, claim, answer });
    // A separate idempotency key lets the node retry the proposal, for example after a leader
    // change.
    let own = IdempotencyKey { key: format!("deed/{claim:016x}"), request_hash: 0 };
    let request = Request { key: Some(own), ..end.into() };
    if let Err(error) = app.backend.propose(request).await {
        tracing::warn!(%error, "cannot record the result of a request");
    }
}
