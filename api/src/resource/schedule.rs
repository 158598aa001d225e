//! Looks up schedules, and reads the times that a request names.

use quorate_expression::Zone;
use quorate_model::workflow::Definition;
use quorate_model::{MAIN, ScheduleId, State, UnixMs};
use quorate_wire::error::Code;

use crate::server::body::invalid;
use crate::server::context::AppState;
use crate::server::error::ApiError;

pub(crate) fn no_such_schedule(id: &ScheduleId) -> ApiError {
    ApiError::new(Code::NoSuchSchedule, format!("schedule {id} not found"))
}

/// Resolves a bare workflow name to the workflow's only schedule, whatever that is called.
pub(crate) fn resolve(state: &State, id: &ScheduleId) -> ScheduleId {
    let schedules = state.workflows().get(&id.workflow).map(|found| &found.schedules);
    let only = schedules.filter(|all| all.len() == 1).and_then(|all| all.keys().next());
    let name = only.filter(|_| id.name.as_str() == MAIN).unwrap_or(&id.name);
    ScheduleId { workflow: id.workflow.clone(), name: name.clone() }
}

/// Returns the error for a missing schedule. It names the schedules that the workflow does have.
pub(crate) fn missing_schedule(state: &State, id: &ScheduleId) -> ApiError {
    let names =
        state.workflows().get(&id.workflow).into_iter().flat_map(|found| found.schedules.keys());
    let ids = names.map(|name| ScheduleId { workflow: id.workflow.clone(), name: name.clone() });
    let ids: Vec<String> = ids.map(|id| id.to_string()).collect();
    if ids.is_empty() {
        return no_such_schedule(id);
    }
    let detail = format!("schedule {id} not found; use {}", ids.join(" or "));
    ApiError::new(Code::NoSuchSchedule, detail)
}

pub(crate) fn workflow_zone(definition: &Definition) -> Zone {
    zone_named(definition.timezone.as_deref())
}

/// Like [`workflow_zone`], with the zone that a workflow takes from those that trigger it.
pub(crate) fn dates_zone(app: &AppState, definition: &Definition) -> Zone {
    app.with_state(|state| zone_named(state.zone_of(definition)))
}

pub(crate) fn zone_named(name: Option<&str>) -> Zone {
    name.and_then(Zone::named).unwrap_or_default()
}

pub(crate) fn point(name: &str, text: &str, found: Option<u64>) -> Result<UnixMs, ApiError> {
    let wanted = "use a format like 2026-11-20, 2026-11-20T09:30 or 2026-11-20T09:30:00Z";
    found.map(UnixMs).ok_or_else(|| invalid(name, format!("invalid time {text:?}; {wanted}")))
}
