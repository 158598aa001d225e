//! Authenticates and limits a task with `api_access`.
//!
//! Its token is signed with the cluster key and stored nowhere. The token is valid while the
//! replicated state shows the attempt as running, and apply checks that again for every write.

use std::sync::{Arc, PoisonError};

use axum::http::Method;
use quorate_model::command::RecordAudit;
use quorate_model::format::Since;
use quorate_model::plan::{self, SECRET_VARIABLE_PREFIX};
use quorate_model::{
    Actor, AuditAction, Command, Fence, Name, Rejection, Request, Role, SettingKind, TokenDigest,
};
use quorate_wire::error::Code;
use quorate_wire::token;

use crate::backend::Committed;
use crate::server::auth_mode::AuthMode;
use crate::server::caller::{AttemptCaller, Caller};
use crate::server::context::AppState;
use crate::server::error::ApiError;

/// The routes that a task may use, with their methods. None of them streams without an end.
const ALLOWED: [(&str, &[&str]); 18] = [
    ("/v1/connections/{name}", &["GET"]),
    ("/v1/namespaces/{namespace}", &["GET"]),
    ("/v1/runs", &["GET"]),
    ("/v1/runs/{run}", &["GET"]),
    ("/v1/runs/{run}/artifacts", &["GET"]),
    ("/v1/runs/{run}/artifacts/{*path}", &["GET"]),
    ("/v1/runs/{run}/retry", &["POST"]),
    ("/v1/runs/{run}/tasks", &["GET"]),
    ("/v1/runs/{run}/tasks/{task}", &["GET"]),
    ("/v1/runs/{run}/wait", &["GET"]),
    ("/v1/secrets", &["GET"]),
    ("/v1/secrets/{name}", &["GET", "PUT", "DELETE"]),
    ("/v1/variables", &["GET"]),
    ("/v1/variables/{name}", &["GET", "PUT", "DELETE"]),
    ("/v1/version", &["GET"]),
    ("/v1/workflows", &["GET"]),
    ("/v1/workflows/{name}", &["GET"]),
    ("/v1/workflows/{name}/runs", &["GET", "POST"]),
];

/// How many audited reads a node remembers.
const AUDITED_MAX: usize = 1_024;

/// Authenticates the token of an attempt. The caller gets exactly the route's `role`, so the
/// safeguards for operators apply to the runs that it starts.
pub(super) async fn caller(
    app: &AppState,
    text: &str,
    from: String,
    role: Role,
) -> Result<Caller, ApiError> {
    let digest = TokenDigest::of(text);
    let is_signed = |fence: &Fence| {
        let valid = app.backend.attempt_tokens(*fence);
        // Comparing digests reveals nothing about the tag through timing.
        valid.iter().any(|valid| TokenDigest::of(valid) == digest)
            || (valid.is_empty() && !matches!(app.auth_mode, AuthMode::Tokens(_)))
    };
    let Some(fence) = token::claimed_attempt(text).filter(is_signed) else {
        let detail = "the task's token is not signed with a key of this cluster; `api_access` \
                      needs the same --cluster-key on every server";
        return Err(app.throttle.reject(&from, digest, ApiError::new(Code::Unauthorized, detail)));
    };
    // A node that lags may know neither the start of the attempt nor its end.
    app.backend.catch_up().await?;
    let found = app.with_state(|state| {
        state.check_fence(fence).ok().filter(|()| state.has_api_access(fence.task))?;
        let id = state.task_definition(fence.task).ok()?.id.clone();
        Some((state.runs().get(&fence.task.run)?.workflow.clone(), id))
    });
    let (workflow, id) = found.ok_or_else(ended)?;
    Ok(Caller {
        asker: Actor { who: format!("task:{}/{id}/{}", fence.task.run, fence.attempt.0), from },
        roles: [(workflow.namespace(), role.min(Role::Author))].into(),
        attempt: Some(Arc::new(AttemptCaller { fence, workflow })),
        ..Caller::default()
    })
}

fn ended() -> ApiError {
    ApiError::new(Code::Unauthorized, "the task's token has expired, because its attempt has ended")
}

pub(super) fn check_route(method: &Method, path: &str) -> Result<(), ApiError> {
    if ALLOWED.iter().any(|(known, methods)| *known == path && methods.contains(&method.as_str())) {
        return Ok(());
    }
    let detail = format!("`api_access` does not allow {method} {path}; use an API token for it");
    Err(ApiError::new(Code::Forbidden, detail))
}

impl AttemptCaller {
    /// Commits a request that takes effect only if the attempt is still running.
    pub(crate) async fn propose(
        &self,
        app: &AppState,
        request: Request,
    ) -> Result<Committed, ApiError> {
        let fence = Since(Some(Box::new(self.fence)));
        let committed = app.backend.propose(Request { fence, ..request }).await?;
        if matches!(committed.answer.reply, Err(Rejection::StaleAttempt { .. })) {
            return Err(ended());
        }
        Ok(committed)
    }

    /// Records that the attempt reads a decrypted value. Call this before revealing it.
    pub(crate) async fn audit_read(
        &self,
        app: &AppState,
        asker: &Actor,
        (kind, name): (SettingKind, &Name),
    ) -> Result<(), ApiError> {
        let workflow = Some(self.workflow.clone());
        let read = (self.fence, AuditAction { workflow, ..AuditAction::new("read", &kind, name) });
        let audited = || app.audited_reads.lock().unwrap_or_else(PoisonError::into_inner);
        if audited().contains(&read) {
            return Ok(());
        }
        let command = Command::NoteDeed(RecordAudit { gist: read.1.clone() });
        self.propose(app, Request { asker: Some(asker.clone()), ..command.into() }).await?;
        audited().push_front(read);
        audited().truncate(AUDITED_MAX);
        Ok(())
    }

    /// A task may change a secret only by setting or deleting an encrypted variable it may read.
    pub(super) fn check_secret_change(
        &self,
        app: &AppState,
        command: &Command,
    ) -> Result<(), ApiError> {
        let (kind, name, sets_limit) = if let Command::PutSetting(put) = command {
            (put.value.kind(), put.name.local_str(), put.workflows.is_some())
        } else if let Command::DeleteSetting(delete) = command {
            (delete.kind, delete.name.local_str(), false)
        } else {
            return Ok(());
        };
        let checked = if kind != SettingKind::Secret {
            Ok(())
        } else if sets_limit || !name.starts_with(SECRET_VARIABLE_PREFIX) {
            Err(format!(
                "a task may change only the values of secrets named {SECRET_VARIABLE_PREFIX}*"
            ))
        } else {
            app.with_state(|state| plan::check_secret(state, &self.workflow, name))
        };
        checked.map_err(|detail| ApiError::new(Code::Forbidden, detail))
    }
}
