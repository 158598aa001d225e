//! Looks up a version of a stored workflow.

use std::sync::Arc;

use quorate_model::workflow::Definition;
use quorate_model::{Name, State};
use quorate_wire::error::Code;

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
