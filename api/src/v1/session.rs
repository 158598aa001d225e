//! Sign-in sessions.

use std::collections::BTreeSet;
use std::ops::Bound;

use axum::Json;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use quorate_model::command::{CreateSession, RevokeSession, VerifiedLogin};
use quorate_model::{
    AccountError, Command, LoginSession, Rejection, SessionId, State, TokenDigest,
};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::{CreateSessionRequest, Password};
use quorate_wire::time::{Span, Time, now};
use quorate_wire::token::mint;
use quorate_wire::view::{NewSession, SessionView, SignInMethods};

use crate::resource::account::verify_password;
use crate::server::caller::Caller;
use crate::server::error::ApiError;
use crate::server::feed::Topic;
use crate::server::request::{Paging, Path, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};

/// Maximum combined length of an authorization code and its verifier, in bytes.
const CODE_BYTES_MAX: usize = 8 * 1_024;

pub(super) async fn methods(context: RequestContext) -> ApiResult {
    context.query(&[])?;
    let password = context.app.accepts_passwords();
    Ok(Json(SignInMethods { password, oidc_url: context.app.sign_in.oidc_url() }).into_response())
}

pub(super) async fn create(mut write: WriteRequest) -> ApiResult {
    // The key's hash would cover the password, and a replay could not return the token.
    write.key = None;
    let login = authenticate(&write.context, write.read()?).await?;
    let (token, who) = (mint(), login.identity().to_string());
    let digest = TokenDigest::of(&token);
    let expires_at = now().after(Span::from(write.context.app.sign_in.session_lifetime).0);
    let asker = &mut write.context.caller.asker;
    asker.who.clone_from(&who);
    let create = CreateSession { digest, login, from: asker.from.clone(), expires_at };
    let done = write.commit(Ok(Command::CreateSession(create))).await?;
    let id = SessionId::of(digest).to_string();
    let view = NewSession { id, who, token: Password(token), expires_at: Time(expires_at) };
    Ok(done.on((StatusCode::CREATED, Json(view))))
}

async fn authenticate(
    context: &RequestContext,
    request: CreateSessionRequest,
) -> Result<VerifiedLogin, ApiError> {
    let CreateSessionRequest { user, password, code, code_verifier } = request;
    match (user, password, code, code_verifier) {
        (Some(user), Some(password), None, None) => {
            let wrong = || ApiError::new(Code::Unauthorized, "wrong user name or password");
            with_password(context, &user, password).await?.ok_or_else(wrong)
        }
        (None, None, Some(Password(code)), Some(Password(verifier)))
            if code.len() + verifier.len() <= CODE_BYTES_MAX =>
        {
            let (app, from) = (&context.app, &context.caller.asker.from);
            let provider = app.sign_in.provider()?;
            let attempt = app.throttle.begin_sign_in(from, &format!("code:{code}"))?;
            // The provider accepts a code only once, so first make sure that there is a leader.
            app.backend.catch_up().await?;
            let members = app.with_state(members);
            let (name, grant) = provider.redeem_with_members(&code, &verifier, &members).await?;
            attempt.succeeded();
            Ok(VerifiedLogin::Oidc { name, grant })
        }
        _ => {
            let detail = format!(
                "set user and password, or code and code_verifier of at most {CODE_BYTES_MAX} bytes"
            );
            Err(ApiError::new(Code::Validation, detail))
        }
    }
}

/// Lists the members of all namespaces.
fn members(state: &State) -> BTreeSet<String> {
    state.namespaces().flat_map(|(_, one)| one.members.keys()).map(ToString::to_string).collect()
}

/// A local user comes first, so that such a password never goes to the directory.
async fn with_password(
    context: &RequestContext,
    user: &str,
    password: Password,
) -> Result<Option<VerifiedLogin>, ApiError> {
    let app = &context.app;
    let is_local = || app.with_state(|state| state.users().contains_key(user));
    if let Some(directory) = app.directory.as_ref().filter(|_| !is_local()) {
        let key = format!("ldap:{}", user.to_lowercase());
        let attempt = app.throttle.begin_sign_in(&context.caller.asker.from, &key)?;
        app.backend.catch_up().await?;
        if !is_local() {
            let found = directory.verify(user, &password.0, &app.with_state(members)).await?;
            let Some((name, grant)) = found else { return Ok(None) };
            attempt.succeeded();
            return Ok(Some(VerifiedLogin::Ldap { name, grant }));
        }
    }
    let salt = verify_password(context, user, password).await?;
    Ok(user.parse().ok().zip(salt).map(|(name, salt)| VerifiedLogin::Password { name, salt }))
}

fn may_manage(caller: &Caller, session: &LoginSession) -> bool {
    caller.is_cluster_admin() || caller.is(&session.identity)
}

pub(super) async fn list(context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&[])?;
    let after = position.and_then(|bytes| String::from_utf8(bytes).ok()?.parse::<SessionId>().ok());
    let after = after.map_or(Bound::Unbounded, Bound::Excluded);
    let index = context.refresh_list(query, Topic::Settings).await?;
    let now = now();
    let is_listed =
        |session: &LoginSession| !session.has_expired(now) && may_manage(&context.caller, session);
    let page = context.app.with_state(|state| {
        let all = state.login_sessions();
        let mut rest = all.range((after, Bound::Unbounded)).filter(|(_, one)| is_listed(one));
        let items: Vec<_> =
            rest.by_ref().take(limit).map(|(_, one)| SessionView::of(one)).collect();
        let end = items.last().filter(|_| rest.next().is_some()).map(|last| last.id.clone());
        let total = query.total(|| all.values().filter(|one| is_listed(one)).count())?;
        Ok::<_, ApiError>(Page { total, ..query.page(items, end.as_deref().map(str::as_bytes)) })
    })?;
    Ok(found(index, &page))
}

pub(super) async fn revoke(Path(id): Path<String>, write: WriteRequest) -> ApiResult {
    let RequestContext { app, caller, .. } = &write.context;
    write.context.query(&[])?;
    let session: SessionId = id.parse().map_err(|why: &str| ApiError::new(Code::BadPath, why))?;
    app.backend.catch_up().await?;
    let is_allowed = app.with_state(|state| {
        state.login_sessions().get(&session).is_some_and(|found| may_manage(caller, found))
    });
    let command = is_allowed.then_some(Command::RevokeSession(RevokeSession { session }));
    let not_found = || ApiError::from(Rejection::from(AccountError::NoSuchSession(session)));
    Ok(write.commit(command.ok_or_else(not_found)).await?.on(StatusCode::NO_CONTENT))
}
