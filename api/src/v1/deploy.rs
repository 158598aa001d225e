//! Deploys, and their rollbacks.

use axum::Json;
use futures_util::future::join_all;
use quorate_model::command::Deploy;
use quorate_model::{
    Content, Declared, DeployCause, DeployHead, DeployId, Name, Provenance, SettingKey, State,
    WorkflowChange,
};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::{
    DEPLOY_WORKFLOWS_MAX, DeclaredSetting, DeployRequest, PROJECT_FILES_MAX, PutPoolRequest,
    RollbackRequest,
};
use quorate_wire::view::DeployResult;
use serde::de::DeserializeOwned;
use serde_json::Value;
use uuid::Uuid;

use crate::planning::deploy::{
    Together, about, authored, check_access, check_names, check_supported, compile_all, made_from,
    parse_commit, send,
};
use crate::planning::document::blocking;
use crate::planning::{assets, rollback};
use crate::resource::deploy::{find, find_selected, view};
use crate::resource::{channel, connection, setting};
use crate::server::body::invalid;
use crate::server::error::{ApiError, no_such_workflow};
use crate::server::feed::Topic;
use crate::server::long_poll::READ_PARAMETERS;
use crate::server::request::{Paging, Path, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};

/// The longest path of a workflow file.
const FILE_BYTES_MAX: usize = 4_096;

pub(super) async fn list(context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&[])?;
    let before = position.and_then(|position| Some(u64::from_be_bytes(position.try_into().ok()?)));
    let index = context.refresh_list(query, Topic::Workflows).await?;
    let (all, caller) = (context.app.with_state(|state| state.deploys().clone()), &context.caller);
    let views = |before: u64| {
        let listed = all
            .range(..DeployId(before))
            .rev()
            .filter(|(_, it)| caller.selects(it.namespace.as_str()));
        listed.filter_map(|(&id, it)| view(caller, id, it, false))
    };
    let mut rest = views(before.unwrap_or(u64::MAX));
    let items: Vec<_> = rest.by_ref().take(limit).collect();
    let end = items.last().filter(|_| rest.next().is_some()).map(|last| last.id.to_be_bytes());
    let total = query.total(|| views(u64::MAX).count())?;
    Ok(found(index, &Page { total, ..query.page(items, end.as_ref().map(|end| &end[..])) }))
}

pub(super) async fn get(Path(id): Path<u64>, context: RequestContext) -> ApiResult {
    context.refresh(context.query(&READ_PARAMETERS[..1])?).await?;
    let record = find(&context, DeployId(id))?;
    Ok(found(context.app.applied(), &view(&context.caller, DeployId(id), &record, true)))
}

/// Returns the same draft for a request that is repeated with its idempotency key.
fn new_draft(write: &WriteRequest, request: &impl serde::Serialize) -> Uuid {
    let caller = &write.context.caller;
    write.key.as_ref().map_or_else(Uuid::now_v7, |key| {
        let text =
            serde_json::json!([key.key, caller.asker.who, caller.namespace(), request]).to_string();
        Uuid::from_u128(xxhash_rust::xxh3::xxh3_128(text.as_bytes()))
    })
}

/// Returns the answer to a request whose deploy has taken effect already.
async fn repeated(context: &RequestContext, draft: Uuid) -> Result<Option<ApiResult>, ApiError> {
    context.query(&[])?;
    let index = context.app.backend.catch_up().await?;
    check_supported(&context.app)?;
    let deploys = made_from(context, draft);
    Ok((!deploys.is_empty())
        .then(|| Ok(found(index, &DeployResult { deploys, ..DeployResult::default() }))))
}

async fn commit(write: &WriteRequest, part: Deploy, result: DeployResult) -> ApiResult {
    let draft = part.draft;
    let done = send(write, part).await?;
    done.check_visible(&write.context.app)?;
    Ok(done.on(Json(DeployResult { deploys: made_from(&write.context, draft), ..result })))
}

pub(super) async fn create(write: WriteRequest) -> ApiResult {
    let write = write.without_body_hash()?;
    let mut request: DeployRequest = write.read()?;
    let (context, draft) =
        (&write.context, request.draft.unwrap_or_else(|| new_draft(&write, &request)));
    if request.draft.is_none() && (request.more || request.part > 0) {
        return Err(invalid("draft", "a deploy in several parts needs a draft"));
    }
    if let Some(answer) = repeated(context, draft).await? {
        return answer;
    }
    let (project, commit_hash) =
        (request.project.clone(), parse_commit(request.commit.as_deref())?);
    let (project_files, author) =
        (std::mem::take(&mut request.project_files), authored(context, request.by.clone()));
    if project_files.len() > PROJECT_FILES_MAX
        || project_files.iter().any(|it| it.len() > FILE_BYTES_MAX)
    {
        return Err(invalid("project_files", format!("send at most {PROJECT_FILES_MAX} paths")));
    }
    let mut part = Deploy {
        draft,
        namespace: context.caller.namespace().clone(),
        head: DeployHead { project, commit: commit_hash, project_files, ..author },
        part: Some(request.part),
        is_last: !request.more,
        ..Deploy::default()
    };
    add_settings(&write, &mut request, &mut part).await?;
    for name in request.delete.iter().map(|name| context.caller.resolve(name)) {
        context.caller.check_readable(&name)?;
        check_access(context, &name).await?;
        let tag = context.app.with_state(|state| Some(state.workflows().get(&name)?.tag()));
        let tag = tag.ok_or_else(|| no_such_workflow(&name))?;
        part.workflows.push(WorkflowChange::new(name, tag, Content::Deleted));
    }
    let workflows = add_workflows(&write, &mut request, &mut part).await?;
    if let Some(declared) = &request.variables {
        rollback::drop_variables(context, &mut part, declared, request.prune).await?;
    }
    if !request.more || request.variables.is_some() {
        context.app.with_state(|state| assets::bind_all(state, &context.caller, &mut part))?;
    }
    check_room(context, &part)?;
    let is_empty = part.workflows.is_empty() && part.settings.is_empty();
    if is_empty && request.part == 0 && !request.more {
        return Ok(found(context.app.applied(), &DeployResult::default()));
    }
    let warnings = rollback::announce(&context.app, &mut part.withdrawals, request.keep_results);
    commit(&write, part, DeployResult { deploys: Vec::new(), workflows, warnings }).await
}

async fn add_settings(
    write: &WriteRequest,
    request: &mut DeployRequest,
    part: &mut Deploy,
) -> Result<(), ApiError> {
    let RequestContext { app, caller, .. } = &write.context;
    let mut all = Vec::from_iter(
        request.schedules.map(|it| (SettingKey::Schedules, Declared::Schedules(it))),
    );
    for DeclaredSetting { kind, name, value } in std::mem::take(&mut request.settings) {
        let name = caller.resolve(&name);
        caller.check_role(name.namespace_str())?;
        let read = declared(&write.context, &kind, name.clone(), value);
        all.push(read.map_err(|it| ApiError {
            detail: format!("could not set {kind} {name}: {}", it.detail),
            ..it
        })?);
    }
    for (key, value) in all {
        rollback::check_setting(&write.context, &part.namespace, &key).await?;
        let reverted =
            app.with_state(|it| rollback::reverted_with(it, &part.namespace, &key, &value));
        part.withdrawals.extend(reverted);
        part.settings.push((key, Some(value)));
    }
    Ok(())
}

/// Reads a setting as its own route does.
fn declared(
    context: &RequestContext,
    kind: &str,
    name: Name,
    body: Value,
) -> Result<(SettingKey, Declared), ApiError> {
    fn read<T: DeserializeOwned>(body: Value) -> Result<T, ApiError> {
        serde_json::from_value(body).map_err(|error| invalid("settings", error))
    }
    let value = match kind {
        "pool" => {
            return Ok((
                SettingKey::Pool(name),
                Declared::Pool(read::<PutPoolRequest>(body)?.slots),
            ));
        }
        "calendar" => setting::calendar(read(body)?)?,
        "variable" => setting::variable(&name, &read(body)?)?,
        "environment" => setting::environment(read(body)?)?,
        "connection" => connection::value(&context.app, &name, read(body)?, (None, None))??,
        "channel" => channel::value(context, &name, read(body)?)?,
        _ => return Err(invalid("settings", "a deploy cannot hold this kind")),
    };
    Ok((SettingKey::Setting(value.kind(), name), Declared::Setting(Box::new(value))))
}

async fn add_workflows(
    write: &WriteRequest,
    request: &mut DeployRequest,
    part: &mut Deploy,
) -> Result<Vec<quorate_wire::view::Put>, ApiError> {
    let (RequestContext { app, caller, .. }, workflows) = (&write.context, &mut request.workflows);
    workflows.iter_mut().for_each(|next| next.name = caller.resolve(&next.name));
    let names = Vec::from_iter(workflows.iter().map(|next| next.name.clone()));
    check_names(write, "workflows", &names, DEPLOY_WORKFLOWS_MAX)?;
    if workflows.iter().flat_map(|next| &next.file).any(|path| path.len() > FILE_BYTES_MAX) {
        return Err(invalid(
            "workflows",
            format!("`file` may have at most {FILE_BYTES_MAX} bytes"),
        ));
    }
    let mut compiled = compile_all(write, workflows, true).await?;
    let mut together = app.with_state(|state| Together {
        workflows: state
            .staged_workflows(part.draft)
            .chain(&part.workflows)
            .map(|it| it.stored_name().clone())
            .collect(),
        settings: state
            .staged_settings(part.draft)
            .chain(part.settings.iter().map(|it| &it.0))
            .cloned()
            .collect(),
    });
    together.workflows.extend(compiled.iter().map(|it| it.stored_name().clone()));
    let checked = join_all(compiled.iter_mut().map(|it| it.check(&write.context, &together))).await;
    checked.into_iter().zip(&names).try_for_each(|(result, name)| about(name, result))?;
    let app = std::sync::Arc::clone(app);
    let changes = blocking(move || {
        let with_revert = |mut it| (rollback::reverted_by(&app, &mut it), it.into_change());
        Vec::from_iter(compiled.into_iter().map(with_revert))
    });
    let mut results = Vec::new();
    for ((reverted, (change, result)), next) in changes.await?.into_iter().zip(workflows) {
        let project = next.project.take().or_else(|| request.project.clone());
        let provenance = Some(Provenance { project, file: next.file.take() });
        part.workflows.push(WorkflowChange { provenance, ..change });
        part.withdrawals.extend(reverted);
        results.push(result);
    }
    Ok(results)
}

/// Checks the cap on workflows, with the earlier parts of the deploy.
fn check_room(context: &RequestContext, part: &Deploy) -> Result<(), ApiError> {
    let count = |state: &State| {
        let all = state.staged_workflows(part.draft).chain(&part.workflows);
        let all = std::collections::BTreeMap::from_iter(all.map(|it| (&it.name, it)));
        let deleted = all.values().filter(|it| it.content == Content::Deleted).count();
        all.values().filter(|it| it.expected.version == 0).count().saturating_sub(deleted)
    };
    let (added, room) = (context.app.with_state(count) as u64, context.app.backend.workflow_room());
    if added <= room {
        return Ok(());
    }
    let detail = format!(
        "max_workflows leaves room for {room} more, but the deploy adds {added}; delete a \
         workflow, or raise the setting on every node"
    );
    Err(ApiError::new(Code::LimitReached, detail))
}

pub(super) async fn roll_back(Path(id): Path<u64>, write: WriteRequest) -> ApiResult {
    let RollbackRequest { draft, by, keep_results, dry_run } = write.read()?;
    let (context, id, draft) =
        (&write.context, DeployId(id), draft.unwrap_or_else(|| new_draft(&write, &id)));
    if let Some(answer) = repeated(context, draft).await? {
        return answer;
    }
    let record = find_selected(context, id)?;
    let (project, cause) = (record.head.project.clone(), DeployCause::Rollback(id));
    let (changes, mut warnings) = Box::pin(rollback::plan(context, id, record)).await?;
    let head = DeployHead { project, cause, ..authored(context, by) };
    let mut part = Deploy { draft, head, part: Some(0), is_last: true, ..changes };
    context.app.with_state(|state| assets::bind_all(state, &context.caller, &mut part))?;
    check_room(context, &part)?;
    warnings.extend(rollback::announce(&context.app, &mut part.withdrawals, keep_results));
    let result = DeployResult { warnings, ..DeployResult::default() };
    if dry_run {
        Ok(found(context.app.applied(), &result))
    } else {
        commit(&write, part, result).await
    }
}
