//! Authentication and authorization.
//!
//! Every route in `v1` has a minimum role, which a guard checks before the handler runs. A token
//! may also be restricted to some workflows. That is checked in `commit`, because only the command
//! shows which workflows a request changes.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::header;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::MethodRouter;
use quorate_model::command::{BackfillSegment, NoteTokenUse};
use quorate_model::format::UPGRADE_HOLD;
use quorate_model::{
    Actor, AuditAction, Command, DurationMs, Name, Role, SettingKind, Token, TokenDigest,
    WorkflowPattern,
};
use quorate_wire::error::Code;
use quorate_wire::time::now;
use quorate_wire::token;

use super::csrf::cookie;
use crate::server::auth_mode::AuthMode;
use crate::server::context::AppState;
use crate::server::error::ApiError;

/// Caller name for the node's own token. It is not a valid name for a cluster token.
const NODE_CALLER: &str = "@node";

/// The console's sign-in cookie.
pub(crate) const COOKIE: &str = "quorate_token";

/// Resolution of a token's last-used time.
const LAST_USED_RESOLUTION: DurationMs = DurationMs(3_600_000);

/// The caller's identity and permissions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Caller {
    pub(crate) asker: Actor,
    pub(crate) role: Role,
    /// Workflows that the caller may change. Empty means all.
    pub(crate) workflows: Vec<WorkflowPattern>,
}

/// A guard's state: the shared state and the route's minimum role (`None` for a public route).
type GuardState = (Arc<AppState>, Option<Role>);

/// Wraps a handler in a role check.
pub(crate) fn guard(
    app: &Arc<AppState>,
    role: Option<Role>,
    handler: MethodRouter<Arc<AppState>>,
) -> MethodRouter<Arc<AppState>> {
    let state: GuardState = (Arc::clone(app), role);
    handler.route_layer(middleware::from_fn_with_state(state, authorize))
}

async fn authorize(
    State((app, role)): State<GuardState>,
    mut request: Request,
    next: Next,
) -> Response {
    // Copy these before awaiting: the body is not `Sync`, so the request cannot stay borrowed.
    let (text, from) = (bearer_token(&request), address(&request));
    let caller = match role {
        Some(role) => Caller::of(&app, text, from).await.and_then(|caller| caller.with(role)),
        None => {
            let asker = Actor { who: String::new(), from };
            Ok(Caller { asker, ..Caller::default() })
        }
    };
    match caller {
        Ok(caller) => {
            request.extensions_mut().insert(caller);
            next.run(request).await
        }
        Err(failure) => failure.into_response(),
    }
}

impl Caller {
    /// Authenticates the token `text`, sent from the address `from`.
    async fn of(app: &Arc<AppState>, text: Option<String>, from: String) -> Result<Self, ApiError> {
        let AuthMode::Tokens(own) = app.auth_mode else {
            let asker = Actor { who: String::new(), from };
            return Ok(Self { asker, role: Role::Admin, workflows: Vec::new() });
        };
        let text = text.ok_or_else(|| {
            let detail = "authentication required; pass a token with --token, QUORATE_TOKEN or the \
                 Authorization: Bearer header";
            ApiError::new(Code::Unauthorized, detail)
        })?;
        let digest = TokenDigest::of(&text);
        if digest == own {
            let asker = Actor { who: NODE_CALLER.to_owned(), from };
            return Ok(Self { asker, role: Role::Admin, workflows: Vec::new() });
        }
        if !token::is_well_formed(&text) {
            let detail = "the token is malformed or incomplete; copy it again";
            return Err(ApiError::new(Code::Unauthorized, detail));
        }
        let (name, token) = find(app, digest).await?;
        if token.has_expired(now()) {
            let detail = format!("token {name} has expired; ask an admin to create a new one");
            return Err(ApiError::new(Code::Unauthorized, detail));
        }
        record_use(app, &name, &token);
        let asker = Actor { who: name.to_string(), from };
        Ok(Self { asker, role: token.role, workflows: token.workflows })
    }

    fn with(self, role: Role) -> Result<Self, ApiError> {
        if self.role >= role {
            return Ok(self);
        }
        let Self { asker, role: given, .. } = self;
        let detail = format!(
            "this request requires the {role} role, but token {} has the {given} role",
            asker.who
        );
        Err(ApiError::new(Code::Forbidden, detail))
    }

    /// Rejects a command that changes something outside the token's workflows.
    pub(crate) async fn check_scope(
        &self,
        app: &AppState,
        command: &Command,
    ) -> Result<(), ApiError> {
        if self.role < Role::Admin && changes_upgrade_hold(command) {
            let detail = format!("only an admin may change the variable {UPGRADE_HOLD}");
            return Err(ApiError::new(Code::Forbidden, detail));
        }
        // A bundle belongs to no workflow, and has no effect until a version uses it.
        if self.workflows.is_empty() || matches!(command, Command::PutBundle(_)) {
            return Ok(());
        }
        // The target run may not have been applied on this node yet.
        app.backend.catch_up().await?;
        let all = affected_objects(app, command)?;
        let covers = |name: &Name| self.workflows.iter().any(|one| one.covers(name));
        let forbidden = all.iter().find(|gist| !gist.workflow.as_ref().is_some_and(covers));
        if forbidden.is_none() && !all.is_empty() {
            return Ok(());
        }
        let patterns: Vec<String> = self.workflows.iter().map(ToString::to_string).collect();
        let (who, patterns) = (&self.asker.who, patterns.join(", "));
        let subject = forbidden.map(|gist| gist.subject.as_str()).unwrap_or_default();
        let detail =
            format!("token {who} may change only workflows matching {patterns}, not {subject}");
        Err(ApiError::new(Code::Forbidden, detail))
    }
}

/// Removing the hold lets the cluster version rise, which cannot be undone.
fn changes_upgrade_hold(command: &Command) -> bool {
    let (kind, name) = if let Command::PutSetting(put) = command {
        (put.value.kind(), &put.name)
    } else if let Command::DeleteSetting(delete) = command {
        (delete.kind, &delete.name)
    } else {
        return false;
    };
    kind == SettingKind::Variable && name.as_str() == UPGRADE_HOLD
}

/// Lists the objects that a command changes, each with its workflow.
fn affected_objects(app: &AppState, command: &Command) -> Result<Vec<AuditAction>, ApiError> {
    let mut gist = app.with_state(|state| command.audit_action(state));
    if let Some(gist) = gist.as_mut().filter(|gist| gist.workflow.is_none()) {
        // The state does not know the workflow of a run that has moved to the history.
        let mut words = gist.subject.split('/');
        let is_of_run = matches!(words.next(), Some("run" | "task"));
        let run = words.next().filter(|_| is_of_run).and_then(|id| id.parse().ok());
        let found = run.map(|run| app.run(run)).transpose()?.flatten();
        gist.workflow = found.map(|found| found.run.workflow.clone());
    }
    let start = if let Command::StartBackfill(start) = command { Some(start) } else { None };
    let dependents = start.map_or(&[][..], |start| &start.dependents);
    let dependents = dependents.iter().map(|BackfillSegment { schedule, .. }| AuditAction {
        workflow: Some(schedule.workflow.clone()),
        ..AuditAction::new("backfill", "schedule", schedule)
    });
    Ok(gist.into_iter().chain(dependents).collect())
}

/// Returns the client's IP address, or an empty string for an in-process request.
fn address(request: &Request) -> String {
    let from = request.extensions().get::<ConnectInfo<SocketAddr>>();
    from.map(|ConnectInfo(from)| from.ip().to_string()).unwrap_or_default()
}

/// Returns the request's token.
fn bearer_token(request: &Request) -> Option<String> {
    let headers = request.headers();
    let authorization = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let bearer = authorization.and_then(|authorization| authorization.split_once(' '));
    let bearer = bearer.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    match bearer {
        Some((_, text)) => Some(text.trim().to_owned()),
        // The cookie lets console links download files. Writes never accept it, because a browser
        // also sends cookies with cross-site requests.
        None if request.method().is_safe() => cookie(headers, COOKIE),
        None => None,
    }
}

/// Looks up a token by digest. On a miss, catches up and retries, because the token may just have
/// been created through another node.
async fn find(app: &AppState, digest: TokenDigest) -> Result<(Name, Token), ApiError> {
    let lookup = || {
        app.with_state(|state| {
            let (name, token) = state.token(digest)?;
            Some((name.clone(), token.clone()))
        })
    };
    if let Some(found) = lookup() {
        return Ok(found);
    }
    app.backend.catch_up().await?;
    lookup().ok_or_else(|| {
        let detail = "unknown token; it was revoked or belongs to another cluster";
        ApiError::new(Code::Unauthorized, detail)
    })
}

/// Records a token's use in the background, unless it was recorded recently.
fn record_use(app: &Arc<AppState>, name: &Name, token: &Token) {
    if token.used_at.is_some_and(|at| now().since(at) < LAST_USED_RESOLUTION) {
        return;
    }
    // One proposal at a time. Later requests find the use recorded, or try again.
    let Ok(turn) = Arc::clone(&app.token_use).try_acquire_owned() else { return };
    let (app, name) = (Arc::clone(app), name.clone());
    tokio::spawn(async move {
        let noted = app.backend.propose(Command::NoteTokenUse(NoteTokenUse { name }).into()).await;
        if let Err(error) = noted {
            tracing::debug!(%error, "cannot record the use of a token");
        }
        drop(turn);
    });
}
