//! Commits a request's command to the log and returns the result.

use axum::http::HeaderValue;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use quorate_model::{Answer, Command, LogIndex, Reply, Request};
use quorate_wire::error::Code;
use quorate_wire::header::INDEX;

use super::context::AppState;
use super::error::{ApiError, mark_replayed};
use super::request::WriteRequest;
use super::target::Target;
use crate::backend::Committed;

/// A command that was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Applied {
    /// Log index of the command. `None` if the result came from the idempotency cache.
    pub(crate) index: Option<LogIndex>,
    pub(crate) reply: Reply,
    /// Whether the result is replayed from an earlier request with the same idempotency key.
    pub(crate) replayed: bool,
}

impl Applied {
    pub(crate) fn new(index: Option<LogIndex>, answer: Answer) -> Result<Self, ApiError> {
        let Answer { reply, replayed } = answer;
        match reply {
            Ok(reply) => Ok(Self { index, reply, replayed }),
            Err(rejection) => Err(ApiError { replayed, ..rejection.into() }),
        }
    }

    /// Fails unless this node's state includes the command. A command commits without this node,
    /// whose disk may be full or slow, so call this before you build a response from the state.
    pub(crate) fn check_visible(&self, app: &AppState) -> Result<(), ApiError> {
        if self.index.is_none_or(|index| index <= app.applied()) {
            return Ok(());
        }
        let detail = "the write is committed, but this node has not applied it yet and cannot show \
                      the result; repeat the request with the same idempotency key, on any node";
        Err(ApiError::new(Code::CommitUnknown, detail))
    }

    /// Adds the log index and the replay marker to a response's headers.
    pub(crate) fn on(&self, answer: impl IntoResponse) -> Response {
        self.add_headers(answer.into_response())
    }

    fn add_headers(&self, mut response: Response) -> Response {
        if let Some(LogIndex(index)) = self.index {
            response.headers_mut().insert(INDEX, HeaderValue::from(index));
        }
        if self.replayed {
            mark_replayed(response.headers_mut());
        }
        response
    }

    /// Returns the error for a reply that does not match the command. This should be unreachable,
    /// because an idempotency key covers the method, path and body.
    pub(crate) fn unexpected(&self) -> ApiError {
        ApiError::new(Code::Internal, format!("unexpected reply {:?}", self.reply))
    }
}

impl WriteRequest {
    /// Commits a command. If `command` is a validation error but the same request was accepted
    /// earlier, returns the original result instead of the error.
    ///
    /// The future is boxed, so that its state machine is not embedded in that of every handler.
    pub(crate) fn commit(
        &self,
        command: Result<Command, ApiError>,
    ) -> BoxFuture<'_, Result<Applied, ApiError>> {
        let target = command.as_ref().ok().and_then(Target::of);
        self.commit_on(target, command)
    }

    /// Like [`Self::commit`], for a command that does not show its target.
    pub(super) fn commit_on(
        &self,
        target: Option<Target>,
        command: Result<Command, ApiError>,
    ) -> BoxFuture<'_, Result<Applied, ApiError>> {
        Box::pin(self.propose(target, command))
    }

    async fn propose(
        &self,
        target: Option<Target>,
        command: Result<Command, ApiError>,
    ) -> Result<Applied, ApiError> {
        let (backend, caller) = (&self.context.app.backend, &self.context.caller);
        let mut command = match command {
            Ok(command) => command,
            Err(failure) => return self.replay_or(failure).await,
        };
        caller.attribute(&mut command);
        match caller.check_scope_on(&self.context.app, &command, target).await {
            Err(failure) if failure.code == Code::NoSuchRun => {
                return self.replay_or(failure).await;
            }
            checked => checked?,
        }
        if backend.check_caps(&command).is_err() {
            // This node may not have applied the entry that made room yet.
            backend.catch_up().await?;
            if let Err(reason) = backend.check_caps(&command) {
                return self.replay_or(ApiError::new(Code::LimitReached, reason)).await;
            }
        }
        let asker = Some(caller.asker.clone());
        let request = Request { key: self.key.clone(), asker, ..command.into() };
        let Committed { index, answer } = match &caller.attempt {
            Some(attempt) => attempt.propose(&self.context.app, request).await?,
            None => backend.propose(request).await?,
        };
        Applied::new(Some(index), answer)
    }

    /// Returns the result of an earlier request with the same idempotency key, or else `failure`.
    async fn replay_or(&self, failure: ApiError) -> Result<Applied, ApiError> {
        let Some(key) = &self.key else { return Err(failure) };
        self.context.app.backend.catch_up().await?;
        match self.context.app.with_state(|state| state.cached_answer(key)) {
            Some(answer) => Applied::new(None, answer),
            None => Err(failure),
        }
    }
}
