//! Authentication, and the role check.
//!
//! A caller presents an API token or the token of a sign-in session. Every route in `v1` has a
//! minimum role, which a guard checks before the handler runs. See `admission` for the namespace
//! in which it applies, and `scope` for callers who are restricted to some workflows.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::{Body, HttpBody as _};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::header;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::MethodRouter;
use futures_util::StreamExt as _;
use quorate_model::command::NoteTokenUse;
use quorate_model::{Actor, Command, DurationMs, LoginSession, Name, Token, TokenDigest};
use quorate_wire::error::Code;
use quorate_wire::time::now;
use quorate_wire::token;
use quorate_wire::view::read_limit;

use super::admission::{Rule, admit};
use super::csrf::cookie;
use super::{attempt, throttle};
use crate::server::auth_mode::AuthMode;
use crate::server::caller::{Caller, Roles};
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::roles;

/// Caller name for the node's own token. It is not a valid name for a cluster token.
const NODE_CALLER: &str = "@node";

/// The console's sign-in cookie.
pub(crate) const COOKIE: &str = "quorate_token";

/// Resolution of a token's last-used time.
const LAST_USED_RESOLUTION: DurationMs = DurationMs(3_600_000);

/// The API token or session that a bearer token identifies.
enum Credential {
    Token(Name, Box<Token>),
    Session(Arc<LoginSession>),
}

impl Credential {
    fn find(state: &quorate_model::State, digest: TokenDigest) -> Option<Self> {
        if let Some(session) = state.login_session(digest) {
            return Some(Self::Session(Arc::clone(session)));
        }
        if let Some((name, token)) = state.token(digest) {
            return Some(Self::Token(name.clone(), Box::new(token.clone())));
        }
        let (name, token, until) = state.token_of_sign_in(digest)?;
        Some(Self::Token(
            name.clone(),
            Box::new(Token { expires_at: Some(until), ..token.clone() }),
        ))
    }

    fn roles(&self, state: &quorate_model::State) -> Roles {
        match self {
            Self::Token(_, token) => roles::of_token(state, token),
            Self::Session(session) => roles::of_session(state, session),
        }
    }

    fn has_expired(&self) -> bool {
        match self {
            Self::Token(_, token) => token.has_expired(now()),
            Self::Session(session) => session.has_expired(now()),
        }
    }
}

/// Marks the response to a caller who has passed a role check, and so may learn the members.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Authorized;

type GuardState = (Arc<AppState>, Rule);

/// Wraps a handler in a role check.
pub(crate) fn guard(
    app: &Arc<AppState>,
    rule: Rule,
    handler: MethodRouter<Arc<AppState>>,
) -> MethodRouter<Arc<AppState>> {
    let state: GuardState = (Arc::clone(app), rule);
    handler.route_layer(middleware::from_fn_with_state(state, authorize))
}

async fn authorize(
    State((app, rule)): State<GuardState>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    // Copy these before awaiting: the body is not `Sync`, so the request cannot stay borrowed.
    let (text, from) = (bearer_token(&request), address(&request));
    let is_attempt = text.as_ref().is_some_and(|text| text.starts_with(token::ATTEMPT_PREFIX));
    let digest =
        text.as_deref().filter(|_| rule.role.is_some() && !is_attempt).map(TokenDigest::of);
    let caller = match rule.role {
        Some(role) if is_attempt => {
            attempt::caller(&app, &text.unwrap_or_default(), from, role).await?
        }
        Some(_) => Caller::of(&app, text, from, rule.path).await?,
        None => Caller { asker: Actor { who: String::new(), from }, ..Caller::default() },
    };
    let (asker, (mut parts, body)) = (caller.asker.clone(), request.into_parts());
    let admitted = admit(&app, caller, rule, &mut parts).await;
    let roles = admitted.as_ref().map(|caller| caller.roles.clone()).unwrap_or_default();
    let mut response = match admitted {
        Ok(caller) => {
            parts.extensions.insert(caller);
            let mut response = next.run(Request::from_parts(parts, body)).await;
            if rule.role.is_some() {
                response.extensions_mut().insert(Authorized);
            }
            response
        }
        Err(failure) => failure.into_response(),
    };
    // Names the caller in the record of a refusal.
    response.extensions_mut().insert(asker);
    Ok(match (app.auth_mode, digest) {
        (AuthMode::Tokens(own), Some(digest)) if digest != own => {
            response.map(|body| while_valid(app, digest, roles, body))
        }
        (AuthMode::Tokens(_) | AuthMode::Open | AuthMode::Loopback, _) => response,
    })
}

/// Aborts a streamed body once its token has expired, was revoked or has lost a namespace.
/// Otherwise a client could follow events and logs for as long as it keeps the connection open.
fn while_valid(app: Arc<AppState>, digest: TokenDigest, roles: Roles, body: Body) -> Body {
    if body.size_hint().exact().is_some() {
        return body;
    }
    Body::from_stream(body.into_data_stream().map(move |chunk| {
        let current = app.with_state(|state| {
            let found = Credential::find(state, digest).filter(|found| !found.has_expired());
            found.map(|found| found.roles(state))
        });
        if !current.is_some_and(|current| roles.keys().all(|name| current.contains_key(name))) {
            return Err(io::Error::other("the token has expired or was revoked"));
        }
        chunk.map_err(io::Error::other)
    }))
}

impl Caller {
    /// Authenticates the token `text`, sent from the address `from` to the route `path`.
    async fn of(
        app: &Arc<AppState>,
        text: Option<String>,
        from: String,
        path: &str,
    ) -> Result<Self, ApiError> {
        let AuthMode::Tokens(own) = app.auth_mode else {
            let asker = Actor { who: String::new(), from };
            return Ok(Self { asker, roles: roles::of_cluster_admin(), ..Self::default() });
        };
        let text = text.ok_or_else(|| {
            let detail = "authentication required; pass a token with --token, QUORATE_TOKEN or the \
                 Authorization: Bearer header";
            ApiError::new(Code::Unauthorized, detail)
        })?;
        let digest = TokenDigest::of(&text);
        if digest == own {
            let asker = Actor { who: NODE_CALLER.to_owned(), from };
            return Ok(Self { asker, roles: roles::of_cluster_admin(), ..Self::default() });
        }
        let reject = |detail: String| {
            app.throttle.reject(&from, digest, ApiError::new(Code::Unauthorized, detail))
        };
        if !(token::is_well_formed(&text) || token::is_plain(&text)) {
            let detail = "the token is malformed or incomplete; copy it again";
            return Err(reject(detail.to_owned()));
        }
        let found = find(app, &from, digest).await?;
        let has_expired = found.has_expired();
        let known = Self { roles: app.with_state(|state| found.roles(state)), ..Self::default() };
        match found {
            Credential::Token(name, token) if has_expired && token.terms.trust.is_some() => {
                Err(reject(format!("the sign-in as {name} has expired; exchange a new ID token")))
            }
            Credential::Token(name, token) if token.terms.is_metrics_only && path != "/metrics" => {
                Err(ApiError::new(Code::Forbidden, format!("token {name} may read only /metrics")))
            }
            Credential::Token(name, _) if has_expired => {
                Err(reject(format!("token {name} has expired; ask an admin to create a new one")))
            }
            Credential::Session(_) if has_expired => {
                Err(reject("the session has expired; sign in again".to_owned()))
            }
            Credential::Token(name, token) => {
                record_use(app, &name, &token);
                let Token { workflows, readable, .. } = *token;
                let asker = Actor { who: name.to_string(), from };
                Ok(Self { asker, workflows, readable: readable.0, ..known })
            }
            Credential::Session(session) => {
                let (workflows, readable) =
                    (session.grant.workflows.clone(), read_limit(&session.grant));
                let asker = Actor { who: session.identity.to_string(), from };
                Ok(Self { asker, workflows, readable, session: Some(session), ..known })
            }
        }
    }
}

/// Returns the client's IP address, or an empty string for an in-process request.
pub(crate) fn address(request: &Request) -> String {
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

/// Looks up an API token or a session by digest.
async fn find(app: &AppState, from: &str, digest: TokenDigest) -> Result<Credential, ApiError> {
    let lookup = |state: &quorate_model::State| Credential::find(state, digest);
    throttle::find(&app.throttle, &*app.backend, from, digest, lookup).await?.ok_or_else(|| {
        let detail = "unknown token or session; it was revoked, has expired or belongs to another \
                      cluster";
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
