//! Pools: slots that the tasks of a namespace share.

use std::ops::Bound;

use axum::Json;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse as _;
use quorate_model::command::{DeletePool, SetPool};
use quorate_model::{Command, LogIndex, Name, Pool, Reply, State, VersionTag};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::PutPoolRequest;
use quorate_wire::view::{PoolAccepted, PoolView};

use crate::resource::precondition::{Precondition, etag, etag_as_of};
use crate::server::caller::Caller;
use crate::server::error::ApiError;
use crate::server::feed::Topic;
use crate::server::long_poll::READ_PARAMETERS;
use crate::server::request::{Paging, Path, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};

pub(super) async fn list(context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&[])?;
    let after = position.and_then(|name| String::from_utf8(name).ok());
    let after = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    // Slot usage changes with every task, so watch every topic.
    let index = context.refresh_list(query, Topic::All).await?;
    let page = context.app.with_state(|state| {
        let is_listed = |(name, _): &(&Name, &Pool)| context.caller.lists_object(name);
        let mut rest = state.pools().range::<str, _>((after, Bound::Unbounded)).filter(is_listed);
        let items = rest.by_ref().take(limit).map(|(name, pool)| PoolView::brief(name, pool));
        let items: Vec<_> = items.collect();
        let last = items.last().filter(|_| rest.next().is_some());
        let end = last.map(|last| last.name.to_string());
        let total = query.total(|| state.pools().iter().filter(is_listed).count())?;
        let page = query.page(items, end.as_deref().map(str::as_bytes));
        Ok::<_, ApiError>(Page { total, ..page })
    })?;
    Ok(found(index, &page))
}

pub(super) async fn get(Path(name): Path<Name>, context: RequestContext) -> ApiResult {
    let fetch = || {
        let changed = context.app.feed.changed(Topic::All);
        let view = context.app.with_state(|state| {
            Ok::<_, ApiError>((state.applied(), view(state, &context.caller, &name)?))
        })?;
        Ok((changed, view))
    };
    let (index, (applied, view)) =
        context.read(context.query(&READ_PARAMETERS)?, Topic::All, fetch).await?;
    let tag = VersionTag::new(view.version, LogIndex(view.index));
    let tag = if view.taken == 0 { etag(tag) } else { etag_as_of(tag, applied.0) };
    let tag = [(header::ETAG, tag)];
    if context.headers.get(header::IF_NONE_MATCH) == Some(&tag[0].1) {
        return Ok((StatusCode::NOT_MODIFIED, tag).into_response());
    }
    Ok((tag, found(index, &view)).into_response())
}

pub(super) async fn put(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    let PutPoolRequest { slots } = write.read()?;
    let expected = match Precondition::of(&write.context)? {
        Precondition::None => Ok(None),
        Precondition::Absent => Ok(Some(VersionTag::default())),
        Precondition::Version(tag) => Ok(Some(tag)),
        Precondition::Present => {
            write.context.app.backend.catch_up().await?;
            write.context.app.with_state(|state| find(state, &name).map(|found| Some(found.tag())))
        }
    };
    let command =
        expected.map(|expected| Command::SetPool(SetPool { name: name.clone(), slots, expected }));
    let done = write.commit(command).await?;
    let Reply::SettingPut { tag, .. } = done.reply else { return Err(done.unexpected()) };
    let tag = [(header::ETAG, etag(tag))];
    Ok(done.on((tag, Json(PoolAccepted { name, slots }))))
}

pub(super) async fn delete(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let expected = match Precondition::for_existing(&write.context)? {
        Precondition::Version(tag) => Some(tag),
        Precondition::None | Precondition::Present | Precondition::Absent => None,
    };
    let command = DeletePool { name, expected };
    let done = write.commit(Ok(Command::DeletePool(command))).await?;
    Ok(done.on(StatusCode::NO_CONTENT))
}

fn view(state: &State, caller: &Caller, name: &Name) -> Result<PoolView, ApiError> {
    let mut view = PoolView::full(state, name, find(state, name)?);
    view.held_by.retain(|holder| caller.may_read_run(state, holder.run));
    Ok(view)
}

fn find<'a>(state: &'a State, name: &Name) -> Result<&'a Pool, ApiError> {
    let pool = state.pools().get(name);
    pool.ok_or_else(|| ApiError::new(Code::NoSuchPool, format!("pool {name} not found")))
}
