//! Stores settings of any kind.

use std::str;

use axum::Json as Body;
use axum::http::{StatusCode, header};
use quorate_model::command::PutSetting;
use quorate_model::format::Since;
use quorate_model::{Command, Name, Reply, SettingKind, SettingValue, VersionTag, WorkflowPattern};
use quorate_wire::error::Code;
use quorate_wire::view::{Put, SearchKind};

use super::precondition::{Precondition, etag};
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
