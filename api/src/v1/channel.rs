//! Notification channels.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use axum::Json;
use quorate_model::format::Since;
use quorate_model::{
    AlertKind, Audience, AuditAction, Channel, DurationMs, Feature, Name, Rejection, Reply, Sealed,
    Setting, SettingKind, SettingValue, State,
};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::{Attribution, PutChannelRequest};
use quorate_wire::time::Span;
use quorate_wire::view::{self, ChannelTested, ChannelView};
use serde_json::json;

use crate::channel::{Kind, secrets_of};
use crate::resource::setting;
use crate::server::body::invalid;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::feed::Topic;
use crate::server::long_poll::READ_PARAMETERS;
use crate::server::request::{Paging, Path, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};
use crate::server::target::Target;

/// Default minimum interval between messages. A recipient who was alerted a minute ago can wait
/// that long for the next alert.
const EVERY_DEFAULT: DurationMs = DurationMs(60_000);

/// Upper limit for the interval between messages.
const EVERY_MAX: DurationMs = DurationMs(24 * 3_600_000);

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

/// Returns a stored channel with its options decrypted. One whose key is gone can only be replaced.
fn opened(app: &AppState, name: &Name) -> Option<Channel> {
    let mut channel = app.with_state(|state| state.channel(name.as_str()).cloned())?;
    if let Some(sealed) = channel.sealed.as_ref() {
        channel.options = serde_json::from_str(&app.backend.unseal(name, sealed).ok()?).ok()?;
    }
    Some(channel)
}

/// Encrypts options that hold a credential, and masks it in them.
fn seal(
    app: &AppState,
    name: &Name,
    options: &mut BTreeMap<String, String>,
    stored: Option<Channel>,
) -> Result<Option<Sealed>, ApiError> {
    // The body of an older channel keeps its meaning only as long as its stored text is the same.
    let is_too_early = app.with_state(|state| {
        let found = state.settings(SettingKind::Channel).get(name).is_some_and(Setting::is_older);
        found || !state.has(Feature::Credentials)
    });
    let has_none = options.iter().all(|(name, it)| view::Channel::credentials(name, it).is_empty());
    if has_none || is_too_early {
        return Ok(None);
    }
    let kept = stored.filter(|it| it.options == *options).and_then(|it| it.sealed.0);
    let sealed = kept.map_or_else(|| app.backend.seal(name, &json!(options).to_string()), Ok)?;
    view::Channel::mask(options);
    Ok(Some(sealed))
}

/// Replaces masked credentials with the stored ones. A stored credential is never sent to a new
/// destination.
fn unmasked(
    mut options: BTreeMap<String, String>,
    kind: &str,
    stored: Option<&Channel>,
) -> Result<BTreeMap<String, String>, ApiError> {
    let is_shown = |name: &str, stored: &str, given: &str| {
        stored == given || view::Channel::masked(name, stored) == given
    };
    let stored = stored.filter(|stored| {
        let is_same = |name: &&str| match (stored.options.get(*name), options.get(*name)) {
            (Some(stored), Some(given)) => is_shown(name, stored, given),
            (stored, given) => stored == given,
        };
        stored.kind.as_str() == kind && ["url", "server", "tls"].iter().all(is_same)
    });
    for (name, value) in &mut options {
        if !view::Channel::credentials(name, value).contains(&view::Channel::MASK) {
            continue;
        }
        let kept = stored.and_then(|stored| stored.options.get(name));
        let Some(kept) = kept.filter(|kept| is_shown(name, kept, value)) else {
            let why = format!(
                "{name} is masked; give its real value, which is required for a new channel and \
                 when the kind or the destination changes"
            );
            return Err(invalid("options", why));
        };
        value.clone_from(kept);
    }
    Ok(options)
}

pub(super) async fn put(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    let write = write.without_body_hash()?;
    let request = write.read()?;
    write.context.app.backend.catch_up().await?;
    let value = value(&write.context, &name, request)?;
    setting::put(&write, name, Ok(value)).await
}

pub(super) fn value(
    context: &RequestContext,
    name: &Name,
    request: PutChannelRequest,
) -> Result<SettingValue, ApiError> {
    let PutChannelRequest { kind, options, when, every } = request;
    let kind = Kind::named(&kind).map_err(|reason| invalid("kind", reason))?;
    // Such a channel runs a program on the servers.
    if kind.name == "script" && name.is_full() {
        context.caller.check_cluster_admin("set a script channel outside default")?;
    }
    let stored = opened(&context.app, name);
    let mut options = unmasked(options, kind.name, stored.as_ref())?;
    kind.check(&options).map_err(|reason| invalid("options", reason))?;
    let trouble = || AlertKind::ALL.into_iter().filter(|kind| kind.is_problem()).collect();
    let pace = match every {
        None => EVERY_DEFAULT,
        Some(text) => {
            let span: Span = text.parse().map_err(|error| invalid("every", error))?;
            if span.0 > EVERY_MAX {
                return Err(invalid("every", format!("must be at most {}", Span(EVERY_MAX))));
            }
            span.0
        }
    };
    let missing = context.app.with_state(|state| {
        let owner = name.namespace();
        let missing =
            secrets_of(&options).into_iter().find(|it| state.channel_secret(&owner, it).is_none());
        missing.map(|secret| owner.resolve_text(secret).into_owned())
    });
    if let Some(secret) = missing {
        let why =
            format!("secret {secret} not found; create it with `quorate secret set {secret}`");
        return Err(invalid("options", why));
    }
    let (when, notices_max) = (when.unwrap_or_else(trouble), kind.notices_max);
    let kind = kind.name.parse().map_err(|error| invalid("kind", error))?;
    let sealed = Since(seal(&context.app, name, &mut options, stored)?);
    let channel = Channel { kind, options, when, pace, notices_max, sealed };
    Ok(SettingValue::Channel(channel))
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
