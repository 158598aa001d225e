//! `fresh_within` for a workflow whose dates no schedule foretells: one with a schedule on assets, or
//! one whose upstream workflow is gone. It is overdue while it has no success since it was last due.

use std::ops::Range;

use super::{Dates, instant};
use crate::format::{Feature, Since};
use crate::types::date::{Date, DateState};
use crate::types::freshness::Overdue;
use crate::types::id::{Name, UnixMs};
use crate::types::reason::Reason;

/// The newest dates among which a success is sought.
const SOUGHT_DATES_MAX: usize = 200;

impl Dates<'_> {
    pub(super) fn is_fed_by_events(&self, name: &Name) -> bool {
        let has_assets = |it: &crate::types::workflow::ScheduleDefinition| it.assets.is_some();
        self.latest(name).is_some_and(|it| it.schedules.iter().any(has_assets))
            || self.gone_upstream(name).is_some()
    }

    /// Returns a deleted workflow without which nothing starts this one, also through other triggers.
    fn gone_upstream(&self, name: &Name) -> Option<Name> {
        self.read(|state| {
            let (mut open, mut seen) = (vec![name], std::collections::BTreeSet::from([name]));
            while let Some(next) = open.pop() {
                let Some(definition) = state.latest_definition(next) else {
                    return Some(next.clone());
                };
                let triggers =
                    definition.triggers.iter().filter(|_| definition.schedules.is_empty());
                open.extend(
                    triggers.flat_map(|it| it.source.upstreams()).filter(|&it| seen.insert(it)),
                );
            }
            None
        })
    }

    /// Checks the times in `range` at which a workflow was due.
    pub(super) fn silence(
        &self,
        name: &Name,
        range: Range<UnixMs>,
        now: UnixMs,
    ) -> Result<Option<Overdue>, String> {
        let Some(latest) = self.latest(name).filter(|_| range.end.0 > range.start.0 + 1) else {
            return Ok(None);
        };
        let gone = self.gone_upstream(name);
        let mut due = gone.as_ref().map(|_| range.end);
        for condition in latest.schedules.iter().flat_map(|it| it.assets.as_ref()) {
            let join = |needs_all: bool, parts: Vec<Result<Option<UnixMs>, String>>| {
                let parts = parts.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter();
                Ok(if needs_all { parts.min() } else { parts.max() }.flatten())
            };
            let found = condition.fold(|asset| self.last_due(name, asset, range.clone()), join);
            due = due.max(found.transpose()?.flatten());
        }
        let recent = self.with_runs(name, range.start..instant(now).end, SOUGHT_DATES_MAX)?;
        let success = recent.iter().find(|it| it.state == DateState::Succeeded).map(|it| it.at);
        if due <= success {
            return Ok(None);
        }
        let at = success.unwrap_or(range.start);
        let cause = match (gone, recent.first().filter(|it| Some(it.at) != success)) {
            (Some(gone), _) if gone.is_in(&latest.namespace) => Reason::overdue_no_workflow(&gone),
            (Some(gone), _) => Reason::overdue_elsewhere(&gone, &self.local(name, at)),
            (None, Some(date)) => self.trouble(name, date, now),
            (None, None) => Reason::overdue_no_update(name, &self.local(name, at)),
        };
        let has_newest = self.read(|it| it.has(Feature::AssetDates));
        let newest = Since(if has_newest { at } else { UnixMs::default() });
        Ok(Some(Overdue { dates: vec![at], count: 1, source: name.clone(), cause, newest }))
    }

    /// Returns the newest time at which an asset was due or updated. Without a producer, it always is.
    fn last_due(
        &self,
        reader: &Name,
        asset: &str,
        range: Range<UnixMs>,
    ) -> Result<Option<UnixMs>, String> {
        let producers = self.read(|state| state.producers(&reader.namespace(), asset));
        let mut last = producers.is_empty().then_some(range.end);
        for (workflow, task) in producers {
            let is_skipped = |date: &Date| {
                date.task(task.as_str()).is_some_and(|it| {
                    it.state == DateState::Succeeded
                        && it.end != Some(crate::types::task::TaskEnd::Succeeded)
                })
            };
            // The event comes when the task ends, whatever its date is.
            let ran = self.with_runs(&workflow, range.clone(), 1)?.pop();
            let ran = ran.filter(|it| {
                it.task(task.as_str()).is_some_and(|it| it.state == DateState::Succeeded)
            });
            let times =
                self.due(&workflow, range.clone(), 1)?.into_iter().chain(ran.map(|it| it.at));
            for at in times {
                last = last.max((!is_skipped(&self.get(&workflow, at)?)).then_some(at));
            }
        }
        Ok(last)
    }
}
