//! Plans the deletion of a run.

use quorate_model::command::DeleteRun;
use quorate_model::format::Since;
use quorate_model::plan::Dates;
use quorate_model::{ArchivedRun, Command};

use crate::resource::date::BackendDates;
use crate::server::context::AppState;

/// Deleting a run does not undo what it wrote, so its date must not turn green.
pub(crate) fn plan_delete(app: &AppState, found: &ArchivedRun) -> Command {
    let (run, workflow, source) =
        (found.id, found.run.workflow.clone(), BackendDates(&*app.backend));
    // A run must stay deletable while the dates cannot be read.
    let date = || Dates::new(&source).get(&workflow, found.run.logical_time).ok();
    let keeps_results = date().is_some_and(|date| date.succeeds_without(run));
    Command::DeleteRun(DeleteRun { run, workflow, keeps_results: Since(keeps_results) })
}
