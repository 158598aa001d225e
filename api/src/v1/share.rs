//! Settings that one namespace shares with others.

use axum::http::StatusCode;
use quorate_model::command::ShareSetting;
use quorate_model::{Audience, Command, Name, State};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::ShareRequest;
use quorate_wire::view::ShareView;

use crate::resource::setting::SETTINGS;
use crate::server::body::invalid;
use crate::server::caller::Caller;
use crate::server::error::ApiError;
use crate::server::feed::Topic;
use crate::server::request::{Paging, Path, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};

pub(super) async fn list(context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&[])?;
    let index = context.refresh_list(query, Topic::Settings).await?;
    let mut all = context.app.with_state(|state| visible(state, &context.caller));
    let total = query.total(|| all.len())?;
    let key = |share: &ShareView| format!("{}/{}", share.kind, share.name).into_bytes();
    all.retain(|share| Some(key(share)) > position);
    all.sort_by_cached_key(key);
    let end = (all.len() > limit).then(|| key(&all[limit - 1]));
    all.truncate(limit);
    Ok(found(index, &Page { total, ..query.page(all, end.as_deref()) }))
}

fn visible(state: &State, caller: &Caller) -> Vec<ShareView> {
    let mut views = Vec::new();
    for (kind, ..) in SETTINGS {
        for (name, setting) in state.settings(kind).iter() {
            if *setting.shared_with == Audience::default() {
                continue;
            }
            let mut view = ShareView::of(kind, name, &setting.shared_with);
            let is_visible = if caller.lists_object(name) {
                caller.may_see_setting(name, &setting.workflows)
            } else {
                view.all || view.namespaces.iter().any(|one| caller.selects(one.as_str()))
            };
            if caller.role_in(name.namespace_str()).is_none() {
                view.namespaces.retain(|one| caller.role_in(one.as_str()).is_some());
            }
            views.extend(is_visible.then_some(view));
        }
    }
    views
}

pub(super) async fn put(
    Path((kind, name)): Path<(String, Name)>,
    write: WriteRequest,
) -> ApiResult {
    let caller = &write.context.caller;
    caller.check_cluster_admin("share a setting")?;
    let ShareRequest { all, namespaces } = write.read()?;
    let kinds = SETTINGS.map(|(known, ..)| known);
    let kind = kinds.into_iter().find(|known| known.to_string() == kind).ok_or_else(|| {
        let known = kinds.map(|known| known.to_string()).join(", ");
        ApiError::new(Code::BadPath, format!("cannot share a {kind:?}; use one of {known}"))
    })?;
    if all && !namespaces.is_empty() {
        return Err(invalid("namespaces", "cannot be combined with `all`"));
    }
    let with = if all { Audience::All } else { Audience::Only(namespaces) };
    let share = ShareSetting { kind, name: caller.resolve(&name), with };
    Ok(write.commit(Ok(Command::ShareSetting(share))).await?.on(StatusCode::NO_CONTENT))
}
