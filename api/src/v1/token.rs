//! API tokens and the caller's identity.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::{Extension, Json};
use quorate_model::command::{CreateToken, RevokeToken};
use quorate_model::format::Since;
use quorate_model::{
    Command, DurationMs, Name, Namespace, Role, SessionId, State, Token, TokenCreator, TokenDigest,
    UnixMs,
};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::{CreateTokenRequest, ReadScope, TokenNamespaces, TokenReach};
use quorate_wire::time::{Span, SpanError, Time, now};
use quorate_wire::token::mint;
use quorate_wire::view::{CallerView, NewToken, TokenView};

use crate::resource::account::{check_other_admin, check_patterns};
use crate::server::body::{invalid, read_five};
use crate::server::caller::Caller;
use crate::server::error::ApiError;
use crate::server::feed::Topic;
use crate::server::request::{Paging, Path, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};

pub(super) async fn list(context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&[])?;
    let after = position.and_then(|name| String::from_utf8(name).ok());
    let after = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let index = context.refresh_list(query, Topic::Settings).await?;
    let page = context.app.with_state(|state| {
        let caller = &context.caller;
        let is_listed =
            |(name, _): &(&Name, &Token)| caller.lists_object(name) && caller.is_admin_of(name);
        let mut rest = state.tokens().range::<str, _>((after, Bound::Unbounded)).filter(is_listed);
        let view = |(name, token): (&Name, &Token)| TokenView::of(name, token, now());
        let items: Vec<_> = rest.by_ref().take(limit).map(view).collect();
        let last = items.last().filter(|_| rest.next().is_some());
        let end = last.map(|last| last.name.to_string());
        let total = query.total(|| state.tokens().iter().filter(is_listed).count())?;
        let page = query.page(items, end.as_deref().map(str::as_bytes));
        Ok::<_, ApiError>(Page { total, ..page })
    })?;
    Ok(found(index, &page))
}

pub(super) async fn create(write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let ((request, ReadScope { readable }, scope, TokenReach { all_namespaces }), usage) =
        read_five(write.text()?.as_bytes())?;
    let CreateTokenRequest { name, role, workflows, expires_in } = request;
    check_patterns(&workflows, &readable)?;
    let name = write.context.caller.resolve(&name);
    let terms = crate::resource::token_terms::terms(&write.context, usage)?;
    if terms.is_metrics_only && (role != Role::Viewer || workflows.len() + readable.len() > 0) {
        return Err(invalid(
            "metrics_only",
            "is only for a viewer token without workflow patterns",
        ));
    }
    let scope: TokenNamespaces = scope;
    let is_unconfined = name.namespace().is_default() && scope.namespaces.is_empty();
    let all_namespaces = all_namespaces || (terms.is_metrics_only && is_unconfined);
    let audience = terms.trust.as_ref().map(|trust| trust.audience.clone());
    let namespaces = Since(namespaces(&write.context.caller, &name, role, scope, all_namespaces)?);
    let lifetime = expires_in.map(|text| lifetime(&text)).transpose()?;
    let expires_at: Option<UnixMs> = lifetime.map(|lifetime| now().after(lifetime));
    let text = mint();
    let digest = TokenDigest::of(&text);
    let create = CreateToken {
        name: name.clone(),
        digest,
        role,
        workflows,
        expires_at,
        readable: Since(readable),
        namespaces,
        views_all: Since(all_namespaces),
        creator: Since(creator(&write.context)),
        terms: Since(terms),
    };
    let done = write.commit(Ok(Command::CreateToken(create))).await?;
    if done.replayed && audience.is_none() {
        let detail = format!(
            "token {name} was created by an earlier request with this idempotency key, and its \
             value cannot be shown again; revoke it and create a new one"
        );
        return Err(ApiError::new(Code::TokenExists, detail));
    }
    // Nobody may learn the value of a token that CI jobs sign in as.
    let token = if audience.is_some() { String::new() } else { text };
    let view = NewToken { name, role, token, audience, expires_at: expires_at.map(Time) };
    Ok(done.on((StatusCode::CREATED, Json(view))))
}

/// Names the caller. A token passes on the person who created it.
fn creator(RequestContext { app, caller, .. }: &RequestContext) -> TokenCreator {
    let who = caller.asker.who.clone();
    let inherited = |state: &State| Some(state.tokens().get(who.as_str())?.creator.person.clone());
    let person =
        if caller.session.is_some() { Some(who.clone()) } else { app.with_state(inherited) };
    TokenCreator { who, person: person.unwrap_or_default() }
}

/// Returns the namespaces of a new token. A token that a namespace owns works only there.
fn namespaces(
    caller: &Caller,
    name: &Name,
    role: Role,
    TokenNamespaces { namespaces }: TokenNamespaces,
    all_namespaces: bool,
) -> Result<BTreeSet<Namespace>, ApiError> {
    let owner = name.namespace();
    caller.check_role(owner.as_str())?;
    if all_namespaces && (role != Role::Viewer || !owner.is_default() || !namespaces.is_empty()) {
        let why = "is only for a viewer token; create it in default, and list no namespaces";
        return Err(invalid("all_namespaces", why));
    }
    if owner.is_default() {
        if role == Role::Admin && namespaces.contains(&owner) {
            let why =
                "an admin of default is a cluster admin; use a lower role or leave out default";
            return Err(invalid("namespaces", why));
        }
        return Ok(namespaces);
    }
    if namespaces.iter().any(|other| *other != owner) {
        let why = format!("a token of {owner} works only there; create this token in default");
        return Err(invalid("namespaces", why));
    }
    Ok([owner].into())
}

fn lifetime(text: &str) -> Result<DurationMs, ApiError> {
    let Span(lifetime) = text.parse().map_err(|error: SpanError| invalid("expires_in", error))?;
    if lifetime.0 == 0 {
        return Err(invalid("expires_in", "must be greater than zero"));
    }
    Ok(lifetime)
}

pub(super) async fn revoke(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let checked = check_other_admin(&write.context, name.as_str()).await;
    let done = write.commit(checked.map(|()| Command::RevokeToken(RevokeToken { name }))).await?;
    Ok(done.on(StatusCode::NO_CONTENT))
}

pub(super) async fn me(context: RequestContext) -> ApiResult {
    context.query(&[])?;
    // The console asks this caller which forms to offer.
    let whole = Extension(Arc::new(context.caller.clone()));
    let Caller { asker, roles: mut namespaces, workflows, readable, session, .. } = context.caller;
    let role = namespaces.remove(&Namespace::DEFAULT);
    let (name, role, no_role) = (asker.who, role.unwrap_or_default(), role.is_none());
    let groups = session.as_ref().map(|session| session.grant.groups.clone()).unwrap_or_default();
    let session = session.map(|session| SessionId::of(session.digest).to_string());
    let view = CallerView { name, role, no_role, namespaces, workflows, readable, groups, session };
    Ok((whole, Json(view)).into_response())
}
