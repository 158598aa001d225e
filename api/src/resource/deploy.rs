//! Reads the records of deploys.

use std::sync::Arc;

use quorate_model::{DeployId, DeployRecord};
use quorate_wire::error::Code;
use quorate_wire::view::DeployView;

use crate::server::caller::Caller;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;

/// Returns the part of a deploy that the caller may read, if there is any.
pub(crate) fn view(
    caller: &Caller,
    id: DeployId,
    record: &DeployRecord,
    is_whole: bool,
) -> Option<DeployView> {
    caller.role_in(record.namespace.as_str())?;
    let mut view = DeployView::of(id, record, is_whole, |name| caller.may_read(name));
    if caller.is_read_limited_in(record.namespace.as_str()) {
        (view.setting_count, view.settings) = (0, Vec::new());
    }
    (view.workflow_count + view.setting_count > 0).then_some(view)
}

/// Like [`find`], for a request that changes something. Numbers are easy to confuse, so it must
/// select the deploy's namespace.
pub(crate) fn find_selected(
    context: &RequestContext,
    id: DeployId,
) -> Result<Arc<DeployRecord>, ApiError> {
    let (found, selected) = (find(context, id)?, context.caller.namespace());
    if found.namespace == *selected {
        return Ok(found);
    }
    let detail =
        format!("deploy {id} is in namespace {}, but {selected} is selected", found.namespace);
    Err(ApiError::new(Code::Conflict, detail))
}

/// Returns a deploy that the caller may read, and checks the route's role in its namespace.
pub(crate) fn find(context: &RequestContext, id: DeployId) -> Result<Arc<DeployRecord>, ApiError> {
    let found = context.app.with_state(|state| state.deploys().get(&id).cloned());
    let Some(found) = found.filter(|it| view(&context.caller, id, it, false).is_some()) else {
        let detail = format!("deploy {id} not found; list the deploys with `quorate ls deploys`");
        return Err(ApiError::new(Code::NoSuchDeploy, detail));
    };
    context.caller.check_role(found.namespace.as_str()).map(|()| found)
}
