//! The dates that a workflow is due to have, also through triggers.

use std::collections::BTreeSet;
use std::ops::Range;

use super::timetable::INHERITED_DEPTH_MAX;
use super::{Dates, sources};
use crate::types::date::{Date, DateState};
use crate::types::id::{Name, UnixMs};
use crate::types::task::TaskEnd;
use crate::types::workflow::{Definition, EventSource, ExpectedResult, TriggerDefinition};

/// The most lookups of upstream workflows in one query.
const STEPS_MAX: usize = 200_000;

/// A query looks past about this many dates that fire no trigger.
const PASSED_OVER_MAX: usize = 400;

/// The way from the first workflow of a query to the current one.
#[derive(Default)]
struct Walk {
    path: Vec<Name>,
    steps: usize,
}

/// Whether the trigger starts a run for every complete upstream date.
fn is_certain(spec: &TriggerDefinition) -> bool {
    spec.when.is_none() && spec.reads().is_some()
}

impl Dates<'_> {
    /// Returns up to `limit` times, newest first, at which a schedule calls for a run of a workflow:
    /// its own, or one upstream of its triggers.
    ///
    /// # Errors
    ///
    /// If the history cannot be read, or the triggers lead to too many dates.
    pub fn due(
        &self,
        name: &Name,
        range: Range<UnixMs>,
        limit: usize,
    ) -> Result<Vec<UnixMs>, String> {
        self.due_through(name, range, limit, &mut Walk::default())
    }

    /// Like [`due`](Self::due), with the dates that a trigger has started or should have started.
    /// If there is a schedule, these need an interval, so that a manual try upstream is no date.
    ///
    /// # Errors
    ///
    /// As for [`due`](Self::due).
    pub fn expected(
        &self,
        name: &Name,
        range: Range<UnixMs>,
        limit: usize,
    ) -> Result<Vec<UnixMs>, String> {
        let mut times = BTreeSet::from_iter(self.due(name, range.clone(), limit)?);
        let latest = self.latest(name).filter(|it| !it.triggers.is_empty());
        if let Some(latest) = latest {
            let is_scheduled = !times.is_empty() || self.is_ever_due(name, range.end)?;
            let is_regular = |date: &Date| date.since < date.at || !is_scheduled;
            let own = self.with_runs(name, range.clone(), limit)?.into_iter().filter(is_regular);
            times.extend(own.filter(|it| it.runs.iter().any(|it| it.is_triggered)).map(|it| it.at));
            for spec in latest.triggers.iter().filter(|it| is_certain(it) && it.task.is_none()) {
                let EventSource::Runs { workflow, .. } = &spec.source else { continue };
                let dates = self.with_runs(workflow, self.since_change(name, &range), limit)?;
                let dates = dates.into_iter();
                let done = dates.filter(is_regular).filter(|it| it.state == DateState::Succeeded);
                times.extend(done.map(|date| date.at));
            }
        }
        Ok(times.into_iter().rev().take(limit).collect())
    }

    /// Returns the part of a range in which a workflow has had its present triggers.
    fn since_change(&self, name: &Name, range: &Range<UnixMs>) -> Range<UnixMs> {
        let changed = self.read(|state| sources::changed_at(state, name)).unwrap_or_default();
        range.start.max(changed.min(range.end))..range.end
    }

    pub(super) fn is_ever_due(&self, name: &Name, before: UnixMs) -> Result<bool, String> {
        Ok(!self.due(name, UnixMs(0)..before, 1)?.is_empty())
    }

    fn due_through(
        &self,
        name: &Name,
        range: Range<UnixMs>,
        limit: usize,
        walk: &mut Walk,
    ) -> Result<Vec<UnixMs>, String> {
        walk.steps += 1;
        if walk.steps > STEPS_MAX {
            return Err(format!(
                "the triggers of {name} lead to too many dates; use a shorter range"
            ));
        }
        if self.has_scheduled_times(name) {
            let times = self.scheduled(name, (range.clone(), range.start), limit)?;
            return Ok(times.into_iter().map(|time| time.at).collect());
        }
        let is_new = !walk.path.contains(name) && walk.path.len() < INHERITED_DEPTH_MAX;
        let Some(latest) = self.latest(name).filter(|_| is_new) else { return Ok(Vec::new()) };
        walk.path.push(name.clone());
        let mut times = BTreeSet::new();
        for spec in latest.triggers.iter().filter(|spec| is_certain(spec)) {
            let range = self.since_change(name, &range);
            times.extend(match (&spec.source, &*spec.task) {
                (
                    EventSource::Runs { wanted: ExpectedResult::Failed, .. }
                    | EventSource::Webhook { .. }
                    | EventSource::File { .. },
                    _,
                ) => Vec::new(),
                (EventSource::Runs { workflow, .. }, None) => {
                    self.due_through(workflow, range, limit, walk)?
                }
                (EventSource::Runs { workflow, .. }, Some(task)) => {
                    self.due_by_task((workflow, task), range, limit, walk)?
                }
                (EventSource::AllRuns { workflows, window }, _) => {
                    self.due_periods((name, &latest), (workflows, window), (range, limit), walk)?
                }
            });
        }
        walk.path.pop();
        Ok(times.into_iter().rev().take(limit).collect())
    }

    /// Returns the dates that have skipped a task, or are older than it, and so fire no trigger. The
    /// dates that lack a task which has been removed are not among them.
    pub(super) fn passed_over(
        &self,
        (workflow, task): (&Name, &Name),
        range: Range<UnixMs>,
    ) -> Result<BTreeSet<UnixMs>, String> {
        let exists = self.latest(workflow).is_some_and(|it| it.position(task.as_str()).is_some());
        let mut passed = BTreeSet::new();
        self.scan(workflow, range, false, |date| {
            let is_passed =
                date.task(task.as_str()).map_or(exists && !date.runs.is_empty(), |cell| {
                    matches!(cell.end, Some(TaskEnd::Skipped | TaskEnd::Disabled))
                });
            passed.extend(is_passed.then_some(date.at));
        })?;
        Ok(passed)
    }

    fn due_by_task(
        &self,
        (workflow, task): (&Name, &Name),
        range: Range<UnixMs>,
        limit: usize,
        walk: &mut Walk,
    ) -> Result<Vec<UnixMs>, String> {
        let mut times = Vec::new();
        for at in self.due_through(workflow, range, limit + PASSED_OVER_MAX, walk)? {
            let passed = self.passed_over((workflow, task), super::instant(at))?;
            times.extend(passed.is_empty().then_some(at));
            if times.len() == limit {
                break;
            }
        }
        Ok(times)
    }

    /// Returns the starts of the periods in which each scheduled upstream workflow is due.
    fn due_periods(
        &self,
        of: (&Name, &Definition),
        (workflows, window): (&[Name], &str),
        (range, limit): (Range<UnixMs>, usize),
        walk: &mut Walk,
    ) -> Result<Vec<UnixMs>, String> {
        let period_of = |at| self.period_of(of, window, at).map(|it| it.map(|(period, _)| period));
        let last = period_of(UnixMs(range.end.0.saturating_sub(1)))?;
        let (mut end, mut scheduled) = (last.map_or(range.end, |it| it.end), Vec::new());
        for workflow in workflows {
            let is_due = !self.due_through(workflow, UnixMs(0)..end, 1, walk)?.is_empty();
            scheduled.extend(is_due.then_some(workflow));
        }
        let Some((first, others)) = scheduled.split_first() else { return Ok(Vec::new()) };
        let (mut starts, mut passed) = (Vec::new(), 0);
        while starts.len() < limit && passed < limit * 31 + PASSED_OVER_MAX {
            let newest = self.due_through(first, range.start..end, 1, walk)?.pop();
            let period = newest.map(period_of).transpose()?.flatten();
            let period = period.filter(|it| it.start >= range.start);
            let Some(period) = period else { break };
            let mut is_due = true;
            for other in others {
                is_due = is_due && !self.due_through(other, period.clone(), 1, walk)?.is_empty();
            }
            starts.extend(is_due.then_some(period.start));
            (end, passed) = (period.start, passed + usize::from(!is_due));
        }
        Ok(starts)
    }
}
