//! Cluster-wide settings: variables, environments, secrets and calendars.

use std::ops::Bound;
use std::str;

use axum::Json as Body;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use quorate_expression::DaySet;
use quorate_model::command::{DeleteSetting, PutSetting};
use quorate_model::{Command, Json, LogIndex, Name, Reply, SettingKind, SettingValue, VersionTag};
use quorate_spec::{check_identifier, check_variable};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::Plain;
use quorate_wire::view::{Calendar, Content, Environment, Put, SettingView, Variable};

use super::precondition::{Precondition, etag};
use crate::server::body::invalid;
use crate::server::error::Failure;
use crate::server::feed::Topic;
use crate::server::long_poll::READ;
use crate::server::request::{At, Call, Write};
use crate::server::response::{Answered, found};

/// Minimum length of a secret. Masking shorter values would clutter logs and hide nothing.
const SECRET_BYTES_MIN: usize = 4;

/// Maximum length of a secret: half of the size limit for a task's environment.
const SECRET_BYTES_MAX: usize = 32 * 1024;

/// `GET /v1/variables`, `/v1/environments`, `/v1/secrets`, `/v1/calendars`: list settings.
pub(super) async fn list<T: Content>(call: Call) -> Answered {
    let query = call.query(&["limit", "page_token", "count", READ[0], READ[1], READ[2]])?;
    let (limit, position) = (query.limit()?, query.page_position()?);
    let after = match &position {
        Some(name) => Bound::Excluded(str::from_utf8(name).unwrap_or_default()),
        None => Bound::Unbounded,
    };
    let index = call.refresh_list(query, Topic::Settings).await?;
    let settings = call.edge.look(|state| state.settings(T::KIND));
    let mut rest = settings.range::<str, _>((after, Bound::Unbounded));
    let items = rest.by_ref().take(limit);
    let items: Vec<SettingView<T>> =
        items.filter_map(|(name, setting)| SettingView::of(name, setting)).collect();
    let last = items.last().filter(|_| rest.next().is_some());
    let end = last.map(|last| last.name.to_string());
    let total = query.total(|| settings.len())?;
    let page = query.page(items, end.as_deref().map(str::as_bytes));
    Ok(found(index, &Page { total, ..page }))
}

/// `GET /v1/variables/{name}`, `/v1/environments/{name}`, `/v1/secrets/{name}`,
/// `/v1/calendars/{name}`: get a setting. The value of a secret is never returned.
pub(super) async fn get<T: Content>(At(name): At<Name>, call: Call) -> Answered {
    let look = || {
        let settings = call.edge.look(|state| state.settings(T::KIND));
        let view = settings.get(&name).and_then(|setting| SettingView::<T>::of(&name, setting));
        view.map(|view| (LogIndex(view.index), view)).ok_or_else(|| no_such::<T>(&name))
    };
    let (index, view) = call.read(call.query(&READ)?, Topic::Settings, look).await?;
    let tag = VersionTag::new(view.version, LogIndex(view.index));
    let tag = [(header::ETAG, etag(tag))];
    if call.headers.get(header::IF_NONE_MATCH) == Some(&tag[0].1) {
        return Ok((StatusCode::NOT_MODIFIED, tag).into_response());
    }
    Ok((tag, found(index, &view)).into_response())
}

/// `PUT /v1/variables/{name}`: set a variable.
pub(super) async fn put_variable(At(name): At<Name>, write: Write) -> Answered {
    check_identifier(name.as_str()).map_err(|reason| Failure::new(Code::Validation, reason))?;
    let Variable { value } = write.read()?;
    put(&write, name, Ok(SettingValue::Variable(Json::new(&value)))).await
}

/// `PUT /v1/environments/{name}`: create or replace an environment.
pub(super) async fn put_environment(At(name): At<Name>, write: Write) -> Answered {
    let Environment { env } = write.read()?;
    for (name, text) in &env {
        check_variable(name).map_err(|reason| invalid("env", reason))?;
        quorate_expression::references(text)
            .map_err(|error| invalid("env", format!("{name} is not a valid template: {error}")))?;
    }
    put(&write, name, Ok(SettingValue::Environment(env))).await
}

/// `PUT /v1/secrets/{name}`: set a secret. The receiving node encrypts the value before it is
/// replicated.
pub(super) async fn put_secret(At(name): At<Name>, write: Write) -> Answered {
    check_variable(name.as_str()).map_err(|reason| Failure::new(Code::Validation, reason))?;
    let write = write.of_secret()?;
    let Plain { value } = write.read()?;
    if !(SECRET_BYTES_MIN..=SECRET_BYTES_MAX).contains(&value.len()) {
        let bytes = value.len();
        let why = format!(
            "a secret must be {SECRET_BYTES_MIN} to {SECRET_BYTES_MAX} bytes, but this one has \
             {bytes}; shorter values cannot be masked in logs"
        );
        return Err(invalid("value", why));
    }
    write.call.edge.backend.catch_up().await?;
    let sealed = write.call.edge.backend.seal(&name, &value);
    put(&write, name, sealed.map(SettingValue::Secret).map_err(Failure::from)).await
}

/// `PUT /v1/calendars/{name}`: create or replace a calendar.
pub(super) async fn put_calendar(At(name): At<Name>, write: Write) -> Answered {
    let Calendar { include, exclude, shift } = write.read()?;
    for (field, days) in [("include", &include), ("exclude", &exclude)] {
        let read = DaySet::read(days.iter().map(String::as_str));
        read.map_err(|error| invalid(field, error.to_string()))?;
    }
    let calendar = quorate_model::Calendar { include, exclude, shift };
    put(&write, name, Ok(SettingValue::Calendar(calendar))).await
}

/// Stores a setting, subject to the request's precondition headers.
pub(super) async fn put(
    write: &Write,
    name: Name,
    value: Result<SettingValue, Failure>,
) -> Answered {
    write.call.query(&[])?;
    let kind = value.as_ref().map_or(SettingKind::Secret, SettingValue::kind);
    let expected = match Precondition::of(&write.call)? {
        Precondition::None => Ok(None),
        Precondition::Absent => Ok(Some(VersionTag::default())),
        Precondition::Version(tag) => Ok(Some(tag)),
        Precondition::Present => {
            write.call.edge.backend.catch_up().await?;
            let settings = write.call.edge.look(|state| state.settings(kind));
            let found = settings.get(&name).map(|found| Some(found.tag()));
            found.ok_or_else(|| {
                Failure::new(Code::NoSuchSetting, format!("{kind} {name} not found"))
            })
        }
    };
    let command = expected.and_then(|expected| {
        let name = name.clone();
        Ok(Command::PutSetting(PutSetting { name, value: value?, expected }))
    });
    let done = write.commit(command).await?;
    let Reply::SettingPut { tag, changed } = done.reply else { return Err(done.unexpected()) };
    let version = tag.version;
    let status = if changed && version == 1 { StatusCode::CREATED } else { StatusCode::OK };
    let view = Put { name, version, changed, warnings: Vec::new() };
    Ok(done.on((status, [(header::ETAG, etag(tag))], Body(&view))))
}

/// `DELETE /v1/variables/{name}`, `/v1/environments/{name}`, `/v1/secrets/{name}`,
/// `/v1/calendars/{name}`, `/v1/channels/{name}`: delete a setting permanently.
pub(super) async fn delete<T: Content>(At(name): At<Name>, write: Write) -> Answered {
    write.call.query(&[])?;
    let expected = match Precondition::of_what_is_there(&write.call)? {
        Precondition::Version(tag) => Some(tag),
        Precondition::None | Precondition::Present | Precondition::Absent => None,
    };
    let command = DeleteSetting { kind: T::KIND, name, expected };
    let done = write.commit(Ok(Command::DeleteSetting(command))).await?;
    Ok(done.on(StatusCode::NO_CONTENT))
}

fn no_such<T: Content>(name: &Name) -> Failure {
    Failure::new(Code::NoSuchSetting, format!("{} {name} not found", T::KIND))
}
