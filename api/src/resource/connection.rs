//! Reads the request that stores a connection, and protects its credentials.

use quorate_model::plan::Service;
use quorate_model::{Endpoint, Name, Sealed, Setting, SettingKind, SettingValue};
use quorate_spec::connection::{self, Credentials, EXTRA_BYTES_MAX, HIDDEN};
use quorate_wire::error::Code;
use quorate_wire::view::Connection;
use serde_json::json;

use super::reveal;
use crate::server::body::invalid;
use crate::server::context::AppState;
use crate::server::error::ApiError;

pub(crate) fn stored(app: &AppState, name: &Name) -> Option<Setting> {
    app.with_state(|state| state.settings(SettingKind::Connection).get(name).cloned())
}

/// The inner error depends on the stored connection, so a repeated request may still have a result.
pub(crate) fn value(
    app: &AppState,
    name: &Name,
    Connection { url, user, secret, jars, driver, options }: Connection,
    (password, extra): (Option<String>, Option<String>),
) -> Result<Result<SettingValue, ApiError>, ApiError> {
    let secret = secret.as_deref().map(secret_name).transpose()?;
    let is_decided = password.is_some() || secret.is_some();
    let (endpoint, password) =
        (Endpoint { url, user, driver, jars, options }, password.filter(|it| !it.is_empty()));
    let (endpoint, credentials) = connection::separate(endpoint, password)
        .map_err(|reason| ApiError::new(Code::Validation, reason))?;
    if secret.is_some() && credentials.password.is_some() {
        return Err(invalid("secret", "give either a password or a secret"));
    }
    let new = quorate_model::Connection { endpoint, secret, sealed: None };
    let sealed = seal(app, name, &new, &credentials, is_decided);
    let sealed = sealed.and_then(|sealed| with_extra(app, name, &new.endpoint, sealed, extra));
    Ok(sealed.map(|sealed| {
        SettingValue::Connection(Box::new(quorate_model::Connection { sealed, ..new }))
    }))
}

/// The error does not quote the text, which may be the password itself.
fn secret_name(text: &str) -> Result<Name, ApiError> {
    let name = quorate_spec::check_variable(text).ok().and_then(|()| text.parse().ok());
    name.ok_or_else(|| invalid("secret", "expected the name of a secret, such as DB_PASSWORD"))
}

/// Encrypts new credentials, or keeps the stored ones. Those never follow a new URL or user.
/// `is_decided` means that the request gives, names or removes the password.
fn seal(
    app: &AppState,
    name: &Name,
    new: &quorate_model::Connection,
    credentials: &Credentials,
    is_decided: bool,
) -> Result<Option<Sealed>, ApiError> {
    if !credentials.is_empty() {
        return Ok(Some(app.backend.seal(name, &json!(credentials).to_string())?));
    }
    let (old, Endpoint { url, user, .. }) = (stored(app, name), &new.endpoint);
    let old = old.as_ref().and_then(|it| it.value.connection()).filter(|it| it.sealed.is_some());
    let same = old.filter(|old| {
        (&old.endpoint.url, &old.endpoint.user, &old.secret) == (url, user, &new.secret)
    });
    let reason = match same {
        Some(old) if !is_decided || new.secret.is_some() => return Ok(old.sealed.clone()),
        _ if url.contains(HIDDEN) => format!("the URL contains {HIDDEN}; enter all of its credentials again"),
        _ if is_decided => return Ok(None),
        _ if old.is_some() => format!(
            "the stored password of {name} is kept only for the same URL and user; enter it again \
             or name a secret; to remove it, pass --no-password"
        ),
        _ if user.is_some() && connection::service(url) == Some(Service::Http) => {
            "the URL has a user but no password, and a user is stored in clear; pass a token as the \
             password, or confirm with --no-password"
                .to_owned()
        }
        _ => return Ok(None),
    };
    Err(ApiError::new(Code::Validation, reason))
}

/// Adds the given `extra` to the credentials, or else the stored one, so that a new password does
/// not drop it. Like a password, it never follows a new URL or user.
fn with_extra(
    app: &AppState,
    name: &Name,
    new: &Endpoint,
    sealed: Option<Sealed>,
    given: Option<String>,
) -> Result<Option<Sealed>, ApiError> {
    let kept = || {
        let old = stored(app, name)?.value.connection()?.clone();
        let extra = reveal::credentials(app, name, old.sealed.as_ref()?).ok()?.extra?;
        Some((extra, old.endpoint.url == new.url && old.endpoint.user == new.user))
    };
    let Some((extra, fits)) = given.map(|text| (text, true)).or_else(kept) else {
        return Ok(sealed);
    };
    if !fits {
        let reason = "the stored extra settings are kept only for the same URL and user; pass them \
                      again with --extra-file, or pass an empty file to remove them";
        return Err(invalid("extra", reason));
    } else if extra.len() > EXTRA_BYTES_MAX {
        return Err(invalid("extra", format!("at most {EXTRA_BYTES_MAX} bytes are allowed")));
    }
    let before = sealed.as_ref().map(|sealed| reveal::credentials(app, name, sealed));
    let before = before.transpose()?.unwrap_or_default();
    let all = Credentials { extra: Some(extra).filter(|it| !it.is_empty()), ..before.clone() };
    if all == before {
        return Ok(sealed);
    }
    Ok((!all.is_empty()).then(|| app.backend.seal(name, &json!(all).to_string())).transpose()?)
}
