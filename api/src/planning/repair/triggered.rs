//! Gives the dates of a manual run or a backfill the parameters that their trigger would pass.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_model::plan::Dates;
use quorate_model::workflow::Definition;
use quorate_model::{Name, UnixMs};
use serde_json::{Map, Value};

use super::scope::Workflow;
use super::unreadable;
use super::upstream::{Release, Upstream};
use crate::resource::date::BackendDates;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;

/// Whether a workflow trigger is the only source of a workflow's dates, and passes parameters.
pub(crate) fn has_params(definition: &Definition) -> bool {
    let mut triggers = definition.triggers.iter().filter(|it| !it.source.upstreams().is_empty());
    definition.schedules.is_empty() && triggers.any(|it| it.params.as_str() != "{}")
}

/// Returns the parameters for each date, or `None` unless a trigger would start all of them. Blocks.
pub(crate) fn params(
    RequestContext { app, caller, .. }: &RequestContext,
    (name, definition): (&Name, &Arc<Definition>),
    times: impl Iterator<Item = UnixMs>,
) -> Result<Option<Vec<Map<String, Value>>>, ApiError> {
    if !has_params(definition) || !caller.may_read(name) {
        return Ok(None);
    }
    let source = BackendDates(&*app.backend);
    let (dates, zone) =
        (Dates::new(&source), app.with_state(|it| it.zone_of(definition).map(str::to_owned)));
    let workflow = Workflow::new(name.clone(), 0, Arc::clone(definition), zone);
    let upstream =
        Upstream { app, dates: &dates, recomputed: BTreeMap::new(), planned: BTreeMap::new() };
    let each = times.map(|at| {
        let date = dates.get(name, at).map_err(unreadable)?;
        let in_zone = workflow.in_zone_of(&dates, &date)?;
        Ok(match upstream.release(in_zone.as_ref().unwrap_or(&workflow), &date)? {
            Release::Fired(params) => Some(params),
            Release::Untriggered | Release::Filtered | Release::Blocked(_) => None,
        })
    });
    each.collect()
}
