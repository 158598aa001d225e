//! Decides whether the end of a run completes a date for an `all` trigger.

use std::collections::BTreeMap;

use super::{Dates, ResolvedTrigger, window_ranges};
use crate::types::date::DateState;
use crate::types::id::{Name, RunId, UnixMs};
use crate::types::run::{ArchivedRun, RunEnd};
use crate::types::workflow::EventSource;

/// A date on which all upstream workflows have succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompletedDate {
    /// The start of the period.
    pub logical_time: UnixMs,
    /// The start of the period that holds the earliest upstream interval.
    pub since: UnixMs,
    /// The newest successful run of each upstream workflow's last date.
    pub runs: BTreeMap<Name, RunId>,
    /// Whether a trigger has already started a run for the date.
    pub has_run: bool,
}

impl ResolvedTrigger {
    /// Returns the date that `ended` completed. Only the upstream run that ended last does, so runs
    /// that end together fire the trigger once.
    ///
    /// # Errors
    ///
    /// If the history cannot be read, or the period has too many dates.
    pub fn completed_date(
        &self,
        dates: &Dates<'_>,
        ended: &ArchivedRun,
    ) -> Result<Option<CompletedDate>, String> {
        let Some(EventSource::AllRuns { workflows, window }) =
            self.definition().map(|spec| &spec.source)
        else {
            return Ok(None);
        };
        let (at, zone) = (ended.run.logical_time, self.definition.timezone.as_deref());
        let Some(period) = window_ranges(window, at, at, zone).pop() else { return Ok(None) };
        let logical_time = period.start;
        let (mut runs, mut last) = (BTreeMap::new(), None);
        for workflow in workflows {
            let required = dates.required(workflow, period.clone(), |date| date.seen_by(None))?;
            if required.is_empty() || required.iter().any(|date| date.state != DateState::Succeeded)
            {
                return Ok(None);
            }
            let records = || required.iter().flat_map(|date| date.runs.iter().rev());
            last = last.max(records().filter_map(|run| Some((run.ended?.1.index, run.run))).max());
            let newest = records().find(|run| matches!(run.ended, Some((RunEnd::Succeeded, _))));
            // The trigger's expressions may have a former name.
            let renames = dates.renames();
            let names = renames.names_of(workflow);
            runs.extend(names.filter_map(|name| Some((name.clone(), newest?.run))));
        }
        if last.is_none_or(|(_, run)| run != ended.id) {
            return Ok(None);
        }
        let since = dates.period_since(workflows, (window, zone), &period)?;
        // A manual run that came too early does not replace the triggered run.
        let own = dates.get(&self.workflow, logical_time)?;
        let has_run = own.runs.iter().any(|run| run.is_triggered);
        Ok(Some(CompletedDate { logical_time, since, runs, has_run }))
    }
}
