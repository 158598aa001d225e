//! Local users.

use std::ops::Bound;

use axum::Json;
use axum::http::StatusCode;
use quorate_model::command::{CreateUser, DeleteUser, SetPassword, UpdateUser};
use quorate_model::format::Since;
use quorate_model::{AccountError, Command, Grant, Identity, Name, Rejection, Role};
use quorate_wire::page::Page;
use quorate_wire::request::{
    CreateUserRequest, DefaultAccess, SetPasswordRequest, UpdateUserRequest,
};
use quorate_wire::view::UserView;

use crate::resource::account::{check_other_admin, check_patterns, verify_password};
use crate::server::body::{check_plain, invalid};
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::feed::Topic;
use crate::server::request::{Paging, Path, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};

pub(super) async fn list(context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&[])?;
    let after = position.and_then(|name| String::from_utf8(name).ok());
    let after = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let index = context.refresh_list(query, Topic::Settings).await?;
    let page = context.app.with_state(|state| {
        let mut rest = state.users().range::<str, _>((after, Bound::Unbounded));
        let items = rest.by_ref().take(limit).map(|(name, user)| UserView::of(name, user));
        let items: Vec<_> = items.collect();
        let end = items.last().filter(|_| rest.next().is_some()).map(|last| last.name.to_string());
        let total = query.total(|| state.users().len())?;
        Ok::<_, ApiError>(Page { total, ..query.page(items, end.as_deref().map(str::as_bytes)) })
    })?;
    Ok(found(index, &page))
}

pub(super) async fn create(write: WriteRequest) -> ApiResult {
    let write = write.without_body_hash()?;
    write.context.query(&[])?;
    let (request, DefaultAccess { no_role }) = write.fields()?;
    let CreateUserRequest { name, password, role, workflows, readable, groups } = request;
    check_plain("name", &name)?;
    check_patterns(&workflows, &readable)?;
    if no_role && !(workflows.is_empty() && readable.is_empty()) {
        return Err(invalid(
            "no_role",
            "cannot be combined with patterns, which limit a role in default",
        ));
    }
    let password = write.context.app.hasher.hash(password).await?;
    let grant = if no_role {
        Grant::without_role(groups)
    } else {
        Grant { role, workflows, readable, groups }
    };
    let create = CreateUser { name: name.clone(), password, grant };
    let done = write.commit(Ok(Command::CreateUser(create))).await?;
    done.check_visible(&write.context.app)?;
    Ok(done.on((StatusCode::CREATED, Json(view(&write.context.app, name)?))))
}

pub(super) async fn update(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let (request, DefaultAccess { no_role }) = write.fields()?;
    let UpdateUserRequest { role, workflows, readable, groups } = request;
    check_patterns(
        workflows.as_deref().unwrap_or_default(),
        readable.as_deref().unwrap_or_default(),
    )?;
    if no_role || role.is_some_and(|it| it != Role::Admin) {
        check_other_admin(&write.context, &format!("user:{name}")).await?;
    }
    let (role, removes_role) = (role.filter(|_| !no_role), Since(no_role));
    let update = UpdateUser { name: name.clone(), role, workflows, readable, groups, removes_role };
    let done = write.commit(Ok(Command::UpdateUser(update))).await?;
    done.check_visible(&write.context.app)?;
    Ok(done.on(Json(view(&write.context.app, name)?)))
}

pub(super) async fn delete(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    check_other_admin(&write.context, &format!("user:{name}")).await?;
    let done = write.commit(Ok(Command::DeleteUser(DeleteUser { name }))).await?;
    Ok(done.on(StatusCode::NO_CONTENT))
}

pub(super) async fn set_password(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    let write = write.without_body_hash()?;
    let SetPasswordRequest { password, current_password } = write.read()?;
    let caller = &write.context.caller;
    let replaces = if caller.is(&Identity::Local(name.clone())) {
        let required = || invalid("current_password", "required to change your own password");
        let current = current_password.ok_or_else(required)?;
        let salt = verify_password(&write.context, name.as_str(), current).await?;
        Some(salt.ok_or_else(|| invalid("current_password", "wrong password"))?)
    } else if caller.is_cluster_admin() {
        None
    } else {
        // Only admins may learn which users exist.
        let mut error = no_such_user(name);
        error.detail.push_str(", or not you; only an admin can change another user's password");
        return Err(error);
    };
    let password = write.context.app.hasher.hash(password).await?;
    let set = SetPassword { name, password, replaces };
    Ok(write.commit(Ok(Command::SetPassword(set))).await?.on(StatusCode::NO_CONTENT))
}

fn view(app: &AppState, name: Name) -> Result<UserView, ApiError> {
    let view = app.with_state(|state| Some(UserView::of(&name, state.users().get(&name)?)));
    view.ok_or_else(|| no_such_user(name))
}

fn no_such_user(name: Name) -> ApiError {
    Rejection::from(AccountError::NoSuchUser(name)).into()
}
