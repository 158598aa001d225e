//! Namespaces, with their members and grants.

use std::time::Duration;

use axum::Json;
use axum::http::StatusCode;
use bytes::Bytes;
use quorate_model::command::{ChangeNamespace, NamespaceChange, NamespaceUpdate};
use quorate_model::{
    AccountError, Command, Member, Name, Namespace, NamespaceError, NamespaceGrant, Rejection,
    Role, SourcePath, State, WorkflowPattern,
};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::{
    CreateNamespaceRequest, GrantRequest, MemberRole, ScheduleSwitch, UpdateNamespaceRequest,
    VaultPath, WorkerChoice,
};
use quorate_wire::view::NamespaceView;
use tokio::time::{Instant, sleep};

use crate::server::body::invalid;
use crate::server::caller::{Caller, Selection};
use crate::server::commit::Applied;
use crate::server::error::ApiError;
use crate::server::feed::Topic;
use crate::server::long_poll::READ_PARAMETERS;
use crate::server::request::{Paging, Path, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};

/// How long a deletion waits for the finished runs to be removed, which frees the name.
const PURGE_WAIT: Duration = Duration::from_secs(2);
const PURGE_POLL: Duration = Duration::from_millis(20);

type MemberPath = Path<(Namespace, Member)>;

pub(super) async fn list(context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&[])?;
    let after: Option<Namespace> =
        position.and_then(|name| String::from_utf8(name).ok()?.parse().ok());
    let index = context.refresh_list(query, Topic::All).await?;
    let page = context.app.with_state(|state| {
        let names = state.namespaces().map(|(name, _)| name);
        let all: Vec<_> =
            names.filter(|name| context.caller.role_in(name.as_str()).is_some()).collect();
        let mut rest =
            all.iter().filter(|name| Some(sort_key(name)) > after.as_ref().map(sort_key));
        let items: Vec<_> = rest
            .by_ref()
            .take(limit)
            .filter_map(|name| view(state, &context.caller, name))
            .collect();
        let end = items.last().filter(|_| rest.next().is_some()).map(|last| last.name.to_string());
        let total = query.total(|| all.len())?;
        Ok::<_, ApiError>(Page { total, ..query.page(items, end.as_deref().map(str::as_bytes)) })
    })?;
    Ok(found(index, &page))
}

fn sort_key(name: &Namespace) -> (bool, &str) {
    (!name.is_default(), name.as_str())
}

fn view(state: &State, caller: &Caller, name: &Namespace) -> Option<NamespaceView> {
    let (record, role) = (state.namespace(name.as_str())?, caller.role_in(name.as_str())?);
    let mut view = NamespaceView::of(state, name, record, role);
    if caller.is_read_limited_in(name.as_str()) {
        // A grant names workflows.
        view.grants.clear();
        view.workflows =
            name.entries(state.workflows()).filter(|(name, _)| caller.may_read(name)).count();
    }
    Some(view)
}

fn find(context: &RequestContext, name: &Namespace) -> Result<NamespaceView, ApiError> {
    let view = context.app.with_state(|state| view(state, &context.caller, name));
    view.ok_or_else(|| Rejection::from(NamespaceError::NotFound(name.clone())).into())
}

pub(super) async fn get(Path(name): Path<Namespace>, context: RequestContext) -> ApiResult {
    let index = context.refresh_list(context.query(&READ_PARAMETERS)?, Topic::All).await?;
    let mut view = find(&context, &name)?;
    view.project_bytes = Some(context.app.backend.project_bytes(&name, None).await?);
    // An author can use these grants, whatever its own workflow patterns are.
    if view.role >= Role::Author || !context.caller.is_read_limited_in(name.as_str()) {
        view.received_grants = Some(context.app.with_state(|state| {
            let grants = state.namespaces().flat_map(|(_, owner)| &owner.grants);
            grants.filter(|grant| grant.to == name).cloned().collect()
        }));
    }
    Ok(found(index, &view))
}

async fn commit(
    write: &WriteRequest,
    name: &Namespace,
    change: NamespaceChange,
) -> Result<Applied, ApiError> {
    write.commit(Ok(Command::ChangeNamespace(ChangeNamespace { name: name.clone(), change }))).await
}

fn update_of(request: UpdateNamespaceRequest) -> NamespaceUpdate {
    let UpdateNamespaceRequest { description, weight, quotas } = request;
    NamespaceUpdate { description, weight, quotas }
}

pub(super) async fn create(write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let (CreateNamespaceRequest { name }, request) = write.fields()?;
    let done = commit(&write, &name, NamespaceChange::Create(update_of(request))).await?;
    done.check_visible(&write.context.app)?;
    Ok(done.on((StatusCode::CREATED, Json(find(&write.context, &name)?))))
}

pub(super) async fn update(Path(name): Path<Namespace>, write: WriteRequest) -> ApiResult {
    let update = update_of(write.read()?);
    if update.weight.is_some() || !update.quotas.is_empty() {
        write.context.caller.check_cluster_admin("change the weight or quotas of a namespace")?;
    }
    let done = commit(&write, &name, NamespaceChange::Update(update)).await?;
    done.check_visible(&write.context.app)?;
    Ok(done.on(Json(find(&write.context, &name)?)))
}

pub(super) async fn switch(Path(name): Path<Namespace>, write: WriteRequest) -> ApiResult {
    let ScheduleSwitch { enabled } = write.read()?;
    let done = commit(&write, &name, NamespaceChange::SwitchSchedules(enabled)).await?;
    Ok(done.on(StatusCode::NO_CONTENT))
}

pub(super) async fn confine(Path(name): Path<Namespace>, write: WriteRequest) -> ApiResult {
    let WorkerChoice { reserved_only } = write.read()?;
    write.context.caller.check_cluster_admin("choose the workers of a namespace")?;
    let done = commit(&write, &name, NamespaceChange::Confine(reserved_only)).await?;
    Ok(done.on(StatusCode::NO_CONTENT))
}

pub(super) async fn set_vault_path(Path(name): Path<Namespace>, write: WriteRequest) -> ApiResult {
    let VaultPath { path } = write.read()?;
    write.context.caller.check_cluster_admin("set the Vault path of a namespace")?;
    let path = path.map(|path| path.trim_end_matches('/').parse::<SourcePath>()).transpose();
    let path = path.map_err(|why| invalid("path", why))?.map(|path| path.to_string());
    let done = commit(&write, &name, NamespaceChange::SetVaultPath(path)).await?;
    Ok(done.on(StatusCode::NO_CONTENT))
}

pub(super) async fn delete(Path(name): Path<Namespace>, mut context: RequestContext) -> ApiResult {
    context.query(&[])?;
    context.caller.check_cluster_admin("delete a namespace")?;
    // A retry must find the idempotency key after the namespace is gone.
    context.caller.selection = Selection::Unstated;
    let write = WriteRequest::new(context, Bytes::new()).await?;
    let done = commit(&write, &name, NamespaceChange::Delete).await?;
    let is_purging = |state: &State| state.deleted_namespaces().contains(&name);
    let deadline = Instant::now() + PURGE_WAIT;
    while write.context.app.with_state(is_purging) && Instant::now() < deadline {
        sleep(PURGE_POLL).await;
    }
    Ok(done.on(StatusCode::NO_CONTENT))
}

pub(super) async fn set_member(Path((name, member)): MemberPath, write: WriteRequest) -> ApiResult {
    let MemberRole { role } = write.read()?;
    if name.is_default() {
        let detail = "namespace default has no members; give a role in it with `quorate user set` \
                      or in the group mapping";
        return Err(ApiError::new(Code::Validation, detail));
    }
    // A mistyped name would give the role to a future user.
    let user = member.as_str().strip_prefix("user:").and_then(|user| user.parse::<Name>().ok());
    write.context.app.backend.catch_up().await?;
    if let Some(user) = user
        && !write.context.app.with_state(|state| state.users().contains_key(&user))
    {
        return Err(Rejection::from(AccountError::NoSuchUser(user)).into());
    }
    let done = commit(&write, &name, NamespaceChange::SetMember(member, role)).await?;
    Ok(done.on(StatusCode::NO_CONTENT))
}

pub(super) async fn remove_member(
    Path((name, member)): MemberPath,
    write: WriteRequest,
) -> ApiResult {
    write.context.query(&[])?;
    let done = commit(&write, &name, NamespaceChange::RemoveMember(member)).await?;
    Ok(done.on(StatusCode::NO_CONTENT))
}

pub(super) async fn grant(Path(name): Path<Namespace>, write: WriteRequest) -> ApiResult {
    let change = NamespaceChange::Grant(grant_of(&name, write.read()?));
    Ok(commit(&write, &name, change).await?.on(StatusCode::NO_CONTENT))
}

pub(super) async fn revoke(Path(name): Path<Namespace>, write: WriteRequest) -> ApiResult {
    let change = NamespaceChange::Revoke(grant_of(&name, write.read()?));
    Ok(commit(&write, &name, change).await?.on(StatusCode::NO_CONTENT))
}

fn grant_of(owner: &Namespace, request: GrantRequest) -> NamespaceGrant {
    let GrantRequest { to, access, workflows } = request;
    NamespaceGrant {
        to,
        access,
        workflows: workflows.unwrap_or_else(|| WorkflowPattern::all(owner)),
    }
}
