//! Finds the zone of a date, for a workflow that takes its zone from other runs.
//!
//! Every later run of the date must use that zone, or it would complete the date with the work of
//! another day.

use std::sync::Arc;

use quorate_model::plan::{DateSource as _, Dates};
use quorate_model::workflow::Definition;
use quorate_model::{Name, UnixMs};

use super::link::Link;
use crate::resource::date::{self, BackendDates};
use crate::server::context::AppState;
use crate::server::error::ApiError;

/// Returns the zone of the date's newest run, or else of the run that would trigger it. Blocks.
pub(crate) fn of_date(
    (app, dates): (&AppState, &Dates<'_>),
    (name, definition): (&Name, &Definition),
    at: UnixMs,
) -> Result<Option<String>, String> {
    if !definition.takes_zone() {
        return Ok(None);
    }
    let links = Link::all(definition);
    let upstream = links.iter().filter(|link| link.is_trigger()).map(|link| &link.upstream);
    for workflow in std::iter::once(name).chain(upstream) {
        let Some(newest) = dates.get(workflow, at)?.runs.last().map(|it| it.run) else { continue };
        let found = BackendDates(&*app.backend).run(newest)?;
        return Ok(found.and_then(|found| found.definition.timezone.clone()));
    }
    Ok(None)
}

/// Returns the first of these dates that has taken a zone, and that zone.
pub(crate) async fn first_taken(
    app: &Arc<AppState>,
    (name, definition): (&Name, &Arc<Definition>),
    times: Vec<UnixMs>,
) -> Result<Option<(UnixMs, String)>, ApiError> {
    if !definition.takes_zone() || times.is_empty() {
        return Ok(None);
    }
    let (shared, name, definition) = (Arc::clone(app), name.clone(), Arc::clone(definition));
    date::read(app, move |dates| {
        let taken = |at| of_date((&shared, dates), (&name, &definition), at).transpose();
        times.into_iter().find_map(|at| Some(taken(at)?.map(|zone| (at, zone)))).transpose()
    })
    .await
}
