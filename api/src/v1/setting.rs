//! Settings: variables, environments, secrets and calendars.

use std::ops::Bound;
use std::str;

use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use quorate_model::command::DeleteSetting;
use quorate_model::{
    Command, LogIndex, Name, PATTERNS_MAX, Sealed, Setting, SettingKind, SettingValue, State,
    VersionTag, WorkflowPattern, check_secret_length,
};
use quorate_spec::check_variable;
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::{Attribution, SecretReference, SecretScope, SecretValue};
use quorate_wire::view::{Content, Secret, SecretTested, SettingView};

use crate::planning::document::blocking;
use crate::resource::precondition::{Precondition, etag};
use crate::resource::reveal;
use crate::resource::setting::{calendar, environment, put, put_limited, variable};
use crate::resource::setting_use::check_unused;
use crate::server::body::invalid;
use crate::server::error::ApiError;
use crate::server::feed::Topic;
use crate::server::long_poll::READ_PARAMETERS;
use crate::server::request::{Paging, Path, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};

pub(super) async fn list<T: Content>(context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&[])?;
    let after = match &position {
        Some(name) => Bound::Excluded(str::from_utf8(name).unwrap_or_default()),
        None => Bound::Unbounded,
    };
    let index = context.refresh_list(query, Topic::Settings).await?;
    let settings = context.app.with_state(|state| state.settings(T::KIND));
    let is_visible = |(name, setting): &(&Name, &Setting)| {
        let attempt = context.caller.attempt.as_ref();
        context.caller.may_see_setting(name, &setting.workflows)
            || attempt.is_some_and(|it| setting.shared_with.includes(it.workflow.namespace_str()))
    };
    let mut rest = settings.range::<str, _>((after, Bound::Unbounded)).filter(is_visible);
    let items = rest.by_ref().take(limit);
    let items: Vec<SettingView<T>> =
        items.filter_map(|(name, setting)| SettingView::of(name, setting)).collect();
    let last = items.last().filter(|_| rest.next().is_some());
    let end = last.map(|last| last.name.to_string());
    let total = query.total(|| settings.iter().filter(is_visible).count())?;
    let page = query.page(items, end.as_deref().map(str::as_bytes));
    Ok(found(index, &Page { total, ..page }))
}

pub(super) async fn get<T: Content>(Path(name): Path<Name>, context: RequestContext) -> ApiResult {
    if let (SettingKind::Variable, Some(attempt)) = (T::KIND, &context.caller.attempt) {
        return Box::pin(reveal::variable(&context, attempt, &name)).await;
    }
    let fetch = || {
        let settings = context.app.with_state(|state| state.settings(T::KIND));
        let view = settings.get(&name).and_then(|setting| SettingView::<T>::of(&name, setting));
        let view = view.filter(|view| context.caller.may_see_setting(&name, &view.workflows));
        view.map(|view| (LogIndex(view.index), view)).ok_or_else(|| no_such::<T>(&name))
    };
    let (index, view) =
        context.read(context.query(&READ_PARAMETERS)?, Topic::Settings, fetch).await?;
    let tag = VersionTag::new(view.version, LogIndex(view.index));
    let tag = [(header::ETAG, etag(tag))];
    if context.headers.get(header::IF_NONE_MATCH) == Some(&tag[0].1) {
        return Ok((StatusCode::NOT_MODIFIED, tag).into_response());
    }
    Ok((tag, found(index, &view)).into_response())
}

pub(super) async fn put_variable(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    let value = variable(&name, &write.read()?)?;
    put(&write, name, Ok(value)).await
}

pub(super) async fn put_environment(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    put(&write, name, Ok(environment(write.read()?)?)).await
}

pub(super) async fn put_secret(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    check_variable(name.local_str()).map_err(|reason| ApiError::new(Code::Validation, reason))?;
    let write = write.without_body_hash()?;
    write.context.query(&[])?;
    let (SecretValue { value }, SecretScope { workflows }) = write.fields()?;
    check_patterns(workflows.as_deref())?;
    check_secret_length(&value).map_err(|why| invalid("value", why))?;
    write.context.app.backend.catch_up().await?;
    let sealed = write.context.app.backend.seal(&name, &value);
    put_limited(&write, name, sealed.map(SettingValue::Secret).map_err(ApiError::from), workflows)
        .await
}

pub(super) async fn put_secret_source(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    check_variable(name.local_str()).map_err(|reason| ApiError::new(Code::Validation, reason))?;
    write.context.query(&[])?;
    let (SecretReference { from }, SecretScope { workflows }) = write.fields()?;
    check_patterns(workflows.as_deref())?;
    let source = from.parse().map_err(|why: String| invalid("from", why))?;
    put_limited(&write, name, Ok(SettingValue::Secret(Sealed::from_source(&source))), workflows)
        .await
}

fn check_patterns(workflows: Option<&[WorkflowPattern]>) -> Result<(), ApiError> {
    if workflows.is_some_and(|patterns| patterns.len() > PATTERNS_MAX) {
        return Err(invalid("workflows", format!("at most {PATTERNS_MAX} patterns are allowed")));
    }
    Ok(())
}

pub(super) async fn test_secret(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    let Attribution { .. } = write.read()?;
    let RequestContext { app, caller, .. } = &write.context;
    app.backend.catch_up().await?;
    let secrets = app.with_state(|state| state.settings(SettingKind::Secret));
    let found = secrets.get(&name).filter(|it| caller.may_see_setting(&name, &it.workflows));
    let sealed = found.and_then(|it| it.value.sealed()).ok_or_else(|| no_such::<Secret>(&name))?;
    let tested = app.backend.test_secret(&name, sealed).await;
    tested.map_err(|error| ApiError::new(Code::Validation, error.to_string()))?;
    let source = sealed.source().map(|source| source.to_string());
    Ok(axum::Json(SecretTested { secret: name, source }).into_response())
}

pub(super) async fn put_calendar(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    put(&write, name, Ok(calendar(write.read()?)?)).await
}

pub(super) async fn delete<T: Content>(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    remove(T::KIND, name, &write, Ok(())).await
}

/// Deletes a setting whose use the state machine does not check.
pub(super) async fn delete_unused<T: Content>(
    Path(name): Path<Name>,
    write: WriteRequest,
) -> ApiResult {
    let RequestContext { app, caller, .. } = &write.context;
    let mut checked = Ok(());
    // A task may delete the values that it has stored.
    if !write.context.query(&["force"])?.flag("force")? && caller.attempt.is_none() {
        app.backend.catch_up().await?;
        let (state, caller, name) = (app.with_state(State::clone), caller.clone(), name.clone());
        checked = blocking(move || check_unused(&state, &caller, (T::KIND, &name))).await?;
    }
    remove(T::KIND, name, &write, checked).await
}

async fn remove(
    kind: SettingKind,
    name: Name,
    write: &WriteRequest,
    checked: Result<(), ApiError>,
) -> ApiResult {
    let expected = match Precondition::for_existing(&write.context)? {
        Precondition::Version(tag) => Some(tag),
        Precondition::None | Precondition::Present | Precondition::Absent => None,
    };
    let command = Command::DeleteSetting(DeleteSetting { kind, name, expected });
    let done = write.commit(checked.map(|()| command)).await?;
    Ok(done.on(StatusCode::NO_CONTENT))
}

fn no_such<T: Content>(name: &Name) -> ApiError {
    ApiError::new(Code::NoSuchSetting, format!("{} {name} not found", T::KIND))
}
