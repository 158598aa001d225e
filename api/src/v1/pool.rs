//! Pools: slots that tasks of all workflows share.

use std::ops::Bound;

use axum::Json;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse as _;
use quorate_model::command::{DeletePool, SetPool};
use quorate_model::{Command, LogIndex, Name, Pool, Reply, State, VersionTag};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::Slots;
use quorate_wire::view::{PoolAccepted, PoolView};

use super::precondition::{Precondition, etag, etag_as_of};
use crate::server::error::Failure;
use crate::server::feed::Topic;
use crate::server::long_poll::READ;
use crate::server::request::{At, Call, Write};
use crate::server::response::{Answered, found};

/// `GET /v1/pools`: list pools.
pub(super) async fn list(call: Call) -> Answered {
    let query = call.query(&["limit", "page_token", "count", READ[0], READ[1], READ[2]])?;
    let (limit, position) = (query.limit()?, query.page_position()?);
    let after = position.and_then(|name| String::from_utf8(name).ok());
    let after = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    // Slot usage changes with every task, so watch every topic.
    let index = call.refresh_list(query, Topic::All).await?;
    let page = call.edge.look(|state| {
        let mut rest = state.pools().range::<str, _>((after, Bound::Unbounded));
        let items = rest.by_ref().take(limit).map(|(name, pool)| PoolView::brief(name, pool));
        let items: Vec<_> = items.collect();
        let last = items.last().filter(|_| rest.next().is_some());
        let end = last.map(|last| last.name.to_string());
        let total = query.total(|| state.pools().len())?;
        let page = query.page(items, end.as_deref().map(str::as_bytes));
        Ok::<_, Failure>(Page { total, ..page })
    })?;
    Ok(found(index, &page))
}

/// `GET /v1/pools/{name}`: get a pool and the tasks that use it.
pub(super) async fn get(At(name): At<Name>, call: Call) -> Answered {
    let look = || {
        let changed = call.edge.feed.changed(Topic::All);
        let view =
            call.edge.look(|state| Ok::<_, Failure>((state.applied(), view(state, &name)?)))?;
        Ok((changed, view))
    };
    let (index, (applied, view)) = call.read(call.query(&READ)?, Topic::All, look).await?;
    let tag = VersionTag::new(view.version, LogIndex(view.index));
    let tag = if view.taken == 0 { etag(tag) } else { etag_as_of(tag, applied.0) };
    let tag = [(header::ETAG, tag)];
    if call.headers.get(header::IF_NONE_MATCH) == Some(&tag[0].1) {
        return Ok((StatusCode::NOT_MODIFIED, tag).into_response());
    }
    Ok((tag, found(index, &view)).into_response())
}

/// `PUT /v1/pools/{name}`: create or resize a pool.
pub(super) async fn put(At(name): At<Name>, write: Write) -> Answered {
    let Slots { slots } = write.read()?;
    let expected = match Precondition::of(&write.call)? {
        Precondition::None => Ok(None),
        Precondition::Absent => Ok(Some(VersionTag::default())),
        Precondition::Version(tag) => Ok(Some(tag)),
        Precondition::Present => {
            write.call.edge.backend.catch_up().await?;
            write.call.edge.look(|state| find(state, &name).map(|found| Some(found.tag())))
        }
    };
    let command =
        expected.map(|expected| Command::SetPool(SetPool { name: name.clone(), slots, expected }));
    let done = write.commit(command).await?;
    let Reply::SettingPut { tag, .. } = done.reply else { return Err(done.unexpected()) };
    let tag = [(header::ETAG, etag(tag))];
    Ok(done.on((tag, Json(PoolAccepted { name, slots }))))
}

/// `DELETE /v1/pools/{name}`: delete an unused pool.
pub(super) async fn delete(At(name): At<Name>, write: Write) -> Answered {
    write.call.query(&[])?;
    let expected = match Precondition::of_what_is_there(&write.call)? {
        Precondition::Version(tag) => Some(tag),
        Precondition::None | Precondition::Present | Precondition::Absent => None,
    };
    let command = DeletePool { name, expected };
    let done = write.commit(Ok(Command::DeletePool(command))).await?;
    Ok(done.on(StatusCode::NO_CONTENT))
}

fn view(state: &State, name: &Name) -> Result<PoolView, Failure> {
    find(state, name).map(|pool| PoolView::full(state, name, pool))
}

fn find<'a>(state: &'a State, name: &Name) -> Result<&'a Pool, Failure> {
    let pool = state.pools().get(name);
    pool.ok_or_else(|| Failure::new(Code::NoSuchPool, format!("pool {name} not found")))
}
