//! Counts the starts of a planning pass against the limits on running tasks.

use std::collections::BTreeMap;

use super::forecast::Forecast;
use crate::state::State;
use crate::state::active_limit::Scope;
use crate::types::id::TaskId;

pub(super) struct ActiveRoom<'s> {
    /// `None` if no task of the pass has a limit.
    state: Option<&'s State>,
    changes: BTreeMap<Scope, i32>,
}

impl<'s> ActiveRoom<'s> {
    pub(super) fn new(state: &'s State, forecast: Option<&Forecast<'_>>) -> Self {
        // A forecast adds one task per scope that the index lacks, and every limit allows one.
        let state = Some(state).filter(|state| !state.limit_index.is_empty());
        let mut room = Self { state, changes: BTreeMap::new() };
        if let Some(forecast) = forecast {
            room.count(forecast.report.task, -1);
        }
        room
    }

    pub(super) fn admits(&self, task: TaskId) -> bool {
        let Some(state) = self.state else { return true };
        state.limits_of(task).iter().all(|(scope, limit)| {
            let change = self.changes.get(scope).copied().unwrap_or(0);
            state.limit_index.running(scope).saturating_add_signed(change) < *limit
        })
    }

    /// Counts the start (1) or the end (-1) of an attempt.
    pub(super) fn count(&mut self, task: TaskId, change: i32) {
        let Some(state) = self.state else { return };
        for (scope, _) in state.limits_of(task) {
            *self.changes.entry(scope).or_default() += change;
        }
    }
}
