//! Notification channels.

use std::ops::Bound;
use std::sync::Arc;

use axum::Json;
use quorate_model::{Audience, AuditAction, Name, Rejection, Reply, Setting, SettingKind, State};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::Attribution;
use quorate_wire::view::{ChannelTested, ChannelView};

use crate::resource::channel::value;
use crate::resource::setting;
use crate::server::error::ApiError;
use crate::server::feed::Topic;
use crate::server::long_poll::READ_PARAMETERS;
use crate::server::request::{Paging, Path, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};
use crate::server::target::Target;

pub(super) async fn list(context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&[])?;
    let after = position.and_then(|name| String::from_utf8(name).ok());
    let after = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    // The number of pending alerts changes with runs, so watch every topic.
    let index = context.refresh_list(query, Topic::All).await?;
    let page = context.app.with_state(|state| {
        let channels = state.settings(SettingKind::Channel);
        let is_listed = |(name, _): &(&Name, &Setting)| context.caller.lists_object(name);
        let mut rest = channels.range::<str, _>((after, Bound::Unbounded)).filter(is_listed);
        let view = |(name, channel): (&Name, &Setting)| {
            ChannelView::of(name, channel, state.outboxes().get(name))
                .map(|view| for_caller(state, &context, view))
        };
        let items: Vec<_> = rest.by_ref().take(limit).filter_map(view).collect();
        let last = items.last().filter(|_| rest.next().is_some());
        let end = last.map(|last| last.channel.name.to_string());
        let total = query.total(|| channels.iter().filter(is_listed).count())?;
        let page = query.page(items, end.as_deref().map(str::as_bytes));
        Ok::<_, ApiError>(Page { total, ..page })
    })?;
    Ok(found(index, &page))
}

pub(super) async fn get(Path(name): Path<Name>, context: RequestContext) -> ApiResult {
    let fetch = || {
        let changed = context.app.feed.changed(Topic::All);
        let view = context
            .app
            .with_state(|state| view(state, &name).map(|view| for_caller(state, &context, view)));
        view.map(|view| (changed, view)).ok_or_else(|| no_such(&name))
    };
    let (index, view) = context.read(context.query(&READ_PARAMETERS)?, Topic::All, fetch).await?;
    Ok(found(index, &view))
}

fn view(state: &State, name: &Name) -> Option<ChannelView> {
    let channels = state.settings(SettingKind::Channel);
    ChannelView::of(name, channels.get(name)?, state.outboxes().get(name))
}

/// Hides delivery errors that could quote an alert of a workflow which the caller may not read.
fn for_caller(state: &State, context: &RequestContext, view: ChannelView) -> ChannelView {
    let (caller, name) = (&context.caller, &view.channel.name);
    let is_shared = state
        .settings(SettingKind::Channel)
        .get(name)
        .is_some_and(|it| *it.shared_with != Audience::default());
    if caller.is_cluster_admin() || !(is_shared || caller.is_read_limited_in(name.namespace_str()))
    {
        return view;
    }
    let hide = |text: Option<String>| text.map(|_| "delivery failed; ask an admin".to_owned());
    ChannelView { trouble: hide(view.trouble), drop_reason: hide(view.drop_reason), ..view }
}

fn no_such(name: &Name) -> ApiError {
    let detail =
        format!("channel {name} not found; create it with `quorate channel set {name} KIND`");
    ApiError::new(Code::NoSuchSetting, detail)
}

pub(super) async fn put(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    let write = write.without_body_hash()?;
    let request = write.read()?;
    write.context.app.backend.catch_up().await?;
    let value = value(&write.context, &name, request)?;
    setting::put(&write, name, Ok(value)).await
}

pub(super) async fn test(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    let Attribution { .. } = write.read()?;
    write.context.app.backend.catch_up().await?;
    let is_there = write.context.app.with_state(|state| state.channel(name.as_str()).is_some());
    let fits = if is_there { Ok(()) } else { Err(no_such(&name)) };
    let (app, channel) = (Arc::clone(&write.context.app), name.clone());
    let send = async move {
        let tried = app.backend.try_channel(&channel).await;
        let refused = |reason| Rejection::ChannelRefused { reason: format!("{channel}: {reason}") };
        Ok(tried.map(|()| Reply::Done).map_err(refused))
    };
    let gist = AuditAction::new("test", "channel", &name);
    let done = write.once(Target::Namespace(name.namespace()), gist, fits, send).await?;
    Ok(done.on(Json(ChannelTested { channel: name })))
}
