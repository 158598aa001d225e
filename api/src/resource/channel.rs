//! Reads the request that stores a notification channel, and protects its credentials.

use std::collections::BTreeMap;

use quorate_model::format::Since;
use quorate_model::{
    AlertKind, Channel, DurationMs, Feature, Name, Sealed, Setting, SettingKind, SettingValue,
};
use quorate_wire::request::PutChannelRequest;
use quorate_wire::time::Span;
use quorate_wire::view;
use serde_json::json;

use crate::channel::{Kind, secrets_of};
use crate::server::body::invalid;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;

/// Default minimum interval between messages. A recipient who was alerted a minute ago can wait
/// that long for the next alert.
const EVERY_DEFAULT: DurationMs = DurationMs(60_000);

/// Upper limit for the interval between messages.
const EVERY_MAX: DurationMs = DurationMs(24 * 3_600_000);

pub(crate) fn value(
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
        stored.kind.as_str() == kind && ["url", "server", "tls", "auth"].iter().all(is_same)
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
