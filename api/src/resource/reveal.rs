//! Variables and connections as a task with `api_access` sees them: decrypted, and including those
//! that are shared with its namespace. Authentication has already caught up with the leader.

use quorate_model::format::Since;
use quorate_model::plan::{self, SECRET_VARIABLE_PREFIX};
use quorate_model::{
    DurationMs, Feature, Fence, Json, Name, Sealed, Setting, SettingKind, SettingValue,
};
use quorate_spec::connection::{Credentials, sensitive_fields};
use quorate_wire::error::Code;
use quorate_wire::read::{Fetched, Read, ReadFrom};
use quorate_wire::view::{ConnectionView, CredentialsView, SettingView, Variable};

use crate::server::caller::AttemptCaller;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;
use crate::server::response::{ApiResult, found};

fn find(
    app: &AppState,
    of: &AttemptCaller,
    kind: SettingKind,
    local: &str,
) -> Option<(Name, Setting)> {
    app.with_state(|state| {
        let (name, setting) = state.find_setting(kind, &of.workflow.namespace(), local)?;
        Some((name.clone(), setting.clone()))
    })
}

fn forbidden(detail: String) -> ApiError {
    ApiError::new(Code::Forbidden, detail)
}

/// Makes the attempt's worker mask values before the task gets them. A word of the workflow's file
/// is public anyway, and its tasks may need it in an output.
async fn mask(app: &AppState, of: &AttemptCaller, mut values: Vec<String>) -> Result<(), ApiError> {
    let Fence { task, attempt, .. } = of.fence;
    let run = app.run(task.run)?.filter(|_| app.with_state(|it| it.has(Feature::Credentials)));
    values.retain(|it| run.as_ref().is_some_and(|run| !run.definition.source.contains(it)));
    if !values.is_empty() {
        let (from, wait, fetched) = (ReadFrom::Offset(0), DurationMs(0), Since(Fetched(values)));
        let read = Read { task, attempt, artifact: None, from, bytes_max: 0, wait, fetched };
        app.backend.read(read).await?;
    }
    Ok(())
}

/// Responds with the encrypted variable of a name, or else with the plain one.
pub(crate) async fn variable(
    context: &RequestContext,
    attempt: &AttemptCaller,
    name: &Name,
) -> ApiResult {
    context.query(&[])?;
    let (app, local) = (&context.app, name.local_str());
    let (stored, mut setting) =
        find(app, attempt, SettingKind::Secret, &format!("{SECRET_VARIABLE_PREFIX}{local}"))
            .or_else(|| find(app, attempt, SettingKind::Variable, local))
            .ok_or_else(|| {
                ApiError::new(Code::NoSuchSetting, format!("variable {name} not found"))
            })?;
    if setting.value.sealed().is_some() {
        let sealed = app.with_state(|state| plan::stored_secret(state, &attempt.workflow, &stored));
        let sealed = sealed.map_err(forbidden)?;
        app.load_secret(&stored).await?;
        let value = app.backend.unseal(&stored, &sealed)?;
        attempt.audit_read(app, &context.caller.asker, (SettingKind::Secret, &stored)).await?;
        mask(app, attempt, vec![value.clone()]).await?;
        setting.value = SettingValue::Variable(Json::new(&serde_json::Value::String(value)));
    }
    Ok(found(setting.changed.index, &SettingView::<Variable>::of(&stored, &setting)))
}

/// Decrypts the credentials that a connection stores itself.
pub(crate) fn credentials(
    app: &AppState,
    name: &Name,
    sealed: &Sealed,
) -> Result<Credentials, ApiError> {
    serde_json::from_str(&app.backend.unseal(name, sealed)?).map_err(|_| {
        let detail = format!("the stored credentials of {name} are invalid; set it again");
        ApiError::new(Code::Internal, detail)
    })
}

/// Responds with a connection and its credentials.
pub(crate) async fn connection(context: &RequestContext, name: &Name) -> ApiResult {
    let (app, kind) = (&context.app, SettingKind::Connection);
    let attempt = context.caller.attempt.as_deref().ok_or_else(|| {
        forbidden("only a task with `api_access` may read credentials; omit `reveal`".to_owned())
    })?;
    let missing = || ApiError::new(Code::NoSuchSetting, format!("connection {name} not found"));
    let (stored, setting) = find(app, attempt, kind, name.local_str()).ok_or_else(missing)?;
    let pinned = app
        .with_state(|state| plan::connection_for(state, &attempt.workflow, (&stored, &setting)))
        .map_err(forbidden)?;
    let sealed = pinned.connection.sealed.as_ref();
    let mut open = sealed.map(|it| credentials(app, &stored, it)).transpose()?.unwrap_or_default();
    if let Some((secret, sealed)) = &pinned.secret {
        app.load_secret(secret).await?;
        open.password = Some(app.backend.unseal(secret, sealed)?);
    }
    if !open.is_empty() {
        attempt.audit_read(app, &context.caller.asker, (kind, &stored)).await?;
        let extra =
            open.extra.clone().map(|text| sensitive_fields(&text).unwrap_or_else(|| vec![text]));
        mask(app, attempt, [open.secrets(), extra.unwrap_or_default()].concat()).await?;
    }
    let url = open.reveal(&pinned.connection.endpoint.url);
    let view = ConnectionView {
        connection: SettingView::of(&stored, &setting).ok_or_else(missing)?,
        has_credentials: sealed.is_some(),
        used_by: Vec::new(),
        used_by_total: 0,
        credentials: Some(CredentialsView { url, password: open.password, extra: open.extra }),
    };
    Ok(found(setting.changed.index, &view))
}
