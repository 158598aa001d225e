//! Looks up a version of a stored workflow.

use std::sync::Arc;

use quorate_model::workflow::Definition;
use quorate_model::{Name, State};
use quorate_wire::error::Code;
use quorate_wire::view::OverdueView;

use crate::server::caller::Caller;
use crate::server::error::{ApiError, no_such_workflow};
use crate::server::request::WriteRequest;

pub(crate) fn find(
    write: &WriteRequest,
    name: &Name,
    version: Option<u32>,
) -> Result<(u32, Arc<Definition>), ApiError> {
    write.context.app.with_state(|state: &State| {
        let workflow = state.workflows().get(name).ok_or_else(|| no_such_workflow(name))?;
        let number = version.unwrap_or_else(|| workflow.latest().0);
        let found = state.version_definition(name, number).ok_or_else(|| {
            let detail = format!("workflow {name} has no version {number}");
            ApiError::new(Code::NoSuchVersion, detail)
        })?;
        Ok((number, found))
    })
}

/// Describes the overdue dates of a workflow, if it has any.
pub(crate) fn overdue(state: &State, caller: &Caller, name: &Name) -> Option<OverdueView> {
    // The file of the workflow, or of one upstream, names a source in another namespace.
    let may_read = |source: &Name| caller.may_read(source) || !source.is_in(&name.namespace());
    state.overdue(name).map(|overdue| OverdueView::of(overdue, may_read))
}
