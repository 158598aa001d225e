//! API tokens and the caller's identity.

use std::ops::Bound;

use axum::Json;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use quorate_model::command::{CreateToken, RevokeToken};
use quorate_model::format::Since;
use quorate_model::{Command, DurationMs, Name, SessionId, Token, TokenDigest, UnixMs};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::{CreateTokenRequest, ReadScope};
use quorate_wire::time::{Span, SpanError, Time, now};
use quorate_wire::token::mint;
use quorate_wire::view::{CallerView, NewToken, TokenView};

use crate::server::body::invalid;
use crate::server::error::ApiError;
use crate::server::feed::Topic;
use crate::server::middleware::auth::Caller;
use crate::server::request::{Paging, Path, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};

pub(super) async fn list(context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&[])?;
    let after = position.and_then(|name| String::from_utf8(name).ok());
    let after = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let index = context.refresh_list(query, Topic::Settings).await?;
    let page = context.app.with_state(|state| {
        let mut rest = state.tokens().range::<str, _>((after, Bound::Unbounded));
        let view = |(name, token): (&Name, &Token)| TokenView::of(name, token, now());
        let items: Vec<_> = rest.by_ref().take(limit).map(view).collect();
        let last = items.last().filter(|_| rest.next().is_some());
        let end = last.map(|last| last.name.to_string());
        let total = query.total(|| state.tokens().len())?;
        let page = query.page(items, end.as_deref().map(str::as_bytes));
        Ok::<_, ApiError>(Page { total, ..page })
    })?;
    Ok(found(index, &page))
}

pub(super) async fn create(write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let (CreateTokenRequest { name, role, workflows, expires_in }, ReadScope { readable }) =
        write.fields()?;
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
        namespaces: Since::default(),
    };
    let done = write.commit(Ok(Command::CreateToken(create))).await?;
    if done.replayed {
        let detail = format!(
            "token {name} was created by an earlier request with this idempotency key, and its \
             value cannot be shown again; revoke it and create a new one"
        );
        return Err(ApiError::new(Code::TokenExists, detail));
    }
    let view = NewToken { name, role, token: text, expires_at: expires_at.map(Time) };
    Ok(done.on((StatusCode::CREATED, Json(view))))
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
    let done = write.commit(Ok(Command::RevokeToken(RevokeToken { name }))).await?;
    Ok(done.on(StatusCode::NO_CONTENT))
}

pub(super) async fn me(context: RequestContext) -> ApiResult {
    context.query(&[])?;
    let Caller { asker, role, workflows, readable, session } = context.caller;
    let groups = session.as_ref().map(|session| session.grant.groups.clone()).unwrap_or_default();
    let session = session.map(|session| SessionId::of(session.digest).to_string());
    Ok(Json(CallerView { name: asker.who, role, workflows, readable, groups, session })
        .into_response())
}
