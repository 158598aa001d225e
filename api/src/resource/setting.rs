//! Stores settings of any kind.

use std::str;

use axum::Json as Body;
use axum::http::{StatusCode, header};
use quorate_expression::DaySet;
use quorate_model::command::PutSetting;
use quorate_model::format::Since;
use quorate_model::{
    Command, Json, Name, Reply, SettingKind, SettingValue, VersionTag, WorkflowPattern,
};
use quorate_spec::{check_identifier, check_variable};
use quorate_wire::error::Code;
use quorate_wire::view::{Calendar, EnvironmentDefinition, Put, SearchKind, Variable};

use super::precondition::{Precondition, etag};
use crate::server::body::invalid;
use crate::server::error::ApiError;
use crate::server::request::WriteRequest;
use crate::server::response::ApiResult;

/// Each kind of setting, with its search kind and API path.
pub(crate) const SETTINGS: [(SettingKind, SearchKind, &str); 6] = [
    (SettingKind::Variable, SearchKind::Variable, "variables"),
    (SettingKind::Environment, SearchKind::Environment, "environments"),
    (SettingKind::Secret, SearchKind::Secret, "secrets"),
    (SettingKind::Calendar, SearchKind::Calendar, "calendars"),
    (SettingKind::Channel, SearchKind::Channel, "channels"),
    (SettingKind::Connection, SearchKind::Connection, "connections"),
];

/// Stores a setting, subject to the request's precondition headers.
pub(crate) async fn put(
    write: &WriteRequest,
    name: Name,
    value: Result<SettingValue, ApiError>,
) -> ApiResult {
    put_limited(write, name, value, None).await
}

pub(crate) async fn put_limited(
    write: &WriteRequest,
    name: Name,
    value: Result<SettingValue, ApiError>,
    workflows: Option<Vec<WorkflowPattern>>,
) -> ApiResult {
    write.context.query(&[])?;
    let within = |pattern: &WorkflowPattern| pattern.within(&name.namespace());
    let workflows = workflows.map(|patterns| patterns.iter().map(within).collect());
    let kind = value.as_ref().map_or(SettingKind::Secret, SettingValue::kind);
    let expected = match Precondition::of(&write.context)? {
        Precondition::None => Ok(None),
        Precondition::Absent => Ok(Some(VersionTag::default())),
        Precondition::Version(tag) => Ok(Some(tag)),
        Precondition::Present => {
            write.context.app.backend.catch_up().await?;
            let settings = write.context.app.with_state(|state| state.settings(kind));
            let found = settings.get(&name).map(|found| Some(found.tag()));
            found.ok_or_else(|| {
                ApiError::new(Code::NoSuchSetting, format!("{kind} {name} not found"))
            })
        }
    };
    let command = expected.and_then(|expected| {
        let name = name.clone();
        Ok(Command::PutSetting(PutSetting {
            name,
            value: value?,
            expected,
            workflows: Since(workflows),
        }))
    });
    let done = write.commit(command).await?;
    let Reply::SettingPut { tag, changed } = done.reply else { return Err(done.unexpected()) };
    let version = tag.version;
    let status = if changed && version == 1 { StatusCode::CREATED } else { StatusCode::OK };
    let view = Put { name, version, changed, warnings: Vec::new() };
    Ok(done.on((status, [(header::ETAG, etag(tag))], Body(&view))))
}

pub(crate) fn variable(
    name: &Name,
    Variable { value }: &Variable,
) -> Result<SettingValue, ApiError> {
    check_identifier(name.local_str()).map_err(|reason| ApiError::new(Code::Validation, reason))?;
    Ok(SettingValue::Variable(Json::new(value)))
}

pub(crate) fn environment(
    EnvironmentDefinition { env, setup }: EnvironmentDefinition,
) -> Result<SettingValue, ApiError> {
    if setup.as_ref().is_some_and(|setup| setup.contains('\0')) {
        return Err(invalid("setup", "a script cannot contain a NUL character"));
    }
    for (name, text) in &env {
        check_variable(name).map_err(|reason| invalid("env", reason))?;
        quorate_expression::references(text)
            .map_err(|error| invalid("env", format!("{name} is not a valid template: {error}")))?;
    }
    Ok(SettingValue::environment(env, setup))
}

pub(crate) fn calendar(
    Calendar { include, exclude, shift }: Calendar,
) -> Result<SettingValue, ApiError> {
    for (field, days) in [("include", &include), ("exclude", &exclude)] {
        let read = DaySet::read(days.iter().map(String::as_str));
        read.map_err(|error| invalid(field, error.to_string()))?;
    }
    Ok(SettingValue::Calendar(quorate_model::Calendar { include, exclude, shift }))
}
