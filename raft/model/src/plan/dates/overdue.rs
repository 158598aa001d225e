//! Finds the overdue dates of a workflow that has `fresh_within`.
//!
//! A date is overdue once it has not been green for that long. For a date that was green before, the
//! time counts from the run that changed it, so that an ordinary rerun or repair raises no alert.

use std::collections::{BTreeMap, BTreeSet};

use super::Dates;
use super::timetable::INHERITED_DEPTH_MAX;
use crate::apply::command::RecordOverdue;
use crate::format::{Feature, Since};
use crate::types::date::{Date, DateState, Staleness};
use crate::types::freshness::{Freshness, OVERDUE_DATES_KEPT_MAX, Overdue};
use crate::types::id::{DurationMs, LogIndex, Name, UnixMs};

/// A check covers this many of the newest dates, and those that are already overdue.
pub const WATCHED_DATES_MAX: usize = 1_000;

/// A date's newest runs among which the one that ended its success is sought.
const RERUNS_MAX: usize = 20;

/// The longest time from one check to the next.
const CHECK_WITHIN: DurationMs = DurationMs(24 * 3_600_000);

/// The most dates that the search for the next one lists at a time.
const AHEAD_MAX: usize = 32;

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FreshnessCheck {
    /// The command, if the state differs from what the check has found.
    pub change: Option<RecordOverdue>,
    /// When another date can become overdue without a new run.
    pub next: UnixMs,
    /// Where the next check can begin, unless a run has changed an earlier date.
    pub green_until: UnixMs,
    /// The number of records that the check has read.
    pub cost: usize,
}

impl Date {
    pub(super) fn outdated_upstream(&self) -> Option<(&Name, UnixMs)> {
        self.cells.iter().find_map(|cell| match &cell.stale {
            Some(Staleness::Upstream(workflow, at)) => Some((workflow, *at)),
            Some(Staleness::Task(_) | Staleness::Withdrawn(_)) | None => None,
        })
    }
}

impl Dates<'_> {
    /// Checks a workflow's dates from `from` on. Returns `None` if it is not watched. Use a new
    /// [`Dates`] for each check, because its command vouches for the state at its start.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn check_freshness(
        &self,
        name: &Name,
        from: UnixMs,
        now: UnixMs,
    ) -> Result<Option<FreshnessCheck>, String> {
        // A rollback raises no alert: its author decides what to repair.
        self.ignores_withdrawals.set(true);
        let watched = self.read(|state| {
            let watch = state.watchlist.workflows.get(name)?.clone();
            let within = (*state.latest_definition(name)?.fresh_within)?;
            state.schedules_off(name).is_none().then_some((state.applied(), watch, within))
        });
        let Some((as_of, Freshness { since, overdue: known }, within)) = watched else {
            return Ok(None);
        };
        let recorded = known.as_ref().map_or(&[][..], |it| &it.dates);
        let is_settled = known.is_none() && !self.has_version_since(name, from);
        let from = if is_settled { from.max(since) } else { since };
        let end = UnixMs(now.0.saturating_sub(within.0).saturating_add(1)).max(from);
        let mut times = self.expected(name, from..end, WATCHED_DATES_MAX)?;
        if let Some(&oldest) = times.get(WATCHED_DATES_MAX - 1) {
            times.extend(recorded.iter().rev().filter(|&&at| at < oldest));
        }
        let (mut late, mut green_until) = (Vec::new(), end);
        let mut next = self.next_deadline(name, end, (now, within))?;
        let (green, open): (Vec<_>, Vec<_>) =
            self.with_staleness(name, &times)?.into_iter().partition(Date::is_green);
        for date in open {
            green_until = green_until.min(date.at);
            let deadline = self.broken_since(&date)?.max(date.at).after(within);
            if deadline <= now || recorded.contains(&date.at) {
                late.push(date.at);
            } else {
                next = next.min(deadline);
            }
        }
        let mut overdue = self.overdue(name, &late, now)?;
        if self.is_fed_by_events(name) {
            next = next.min(now.after(DurationMs((within.0 / 10).clamp(500, 60_000))));
            overdue = overdue.or(self.silence(name, since..end, now)?);
        }
        let last_known =
            known.as_ref().and_then(|it| it.dates.last().copied().max(Some(*it.newest)));
        let mut green =
            green.iter().map(|it| it.at).filter(|&at| last_known.is_some_and(|it| at > it));
        let resumed = green.next_back().unwrap_or(UnixMs(u64::MAX));
        late.retain(|&at| at > resumed);
        let new_stop = self.overdue(name, &late, now)?.filter(|it| *it.newest > resumed);
        let new_stop = Since(new_stop.map(Box::new));
        let change = (overdue != known).then(|| RecordOverdue {
            workflow: name.clone(),
            as_of,
            overdue,
            new_stop,
        });
        Ok(Some(FreshnessCheck { change, next, green_until, cost: self.records_read.get() }))
    }

    /// Describes the dates at `late`, which must be sorted newest first.
    fn overdue(
        &self,
        name: &Name,
        late: &[UnixMs],
        now: UnixMs,
    ) -> Result<Option<Overdue>, String> {
        let [.., oldest] = *late else { return Ok(None) };
        let dates = late.iter().rev().take(OVERDUE_DATES_KEPT_MAX).copied().collect();
        let (source, cause) = self.first_cause(name, oldest, now)?;
        let newest = late.first().filter(|_| self.read(|it| it.has(Feature::AssetDates)));
        let newest = Since(newest.copied().unwrap_or_default());
        Ok(Some(Overdue { dates, count: late.len() as u64, source, cause, newest }))
    }

    /// Whether a workflow, or one that it reads, has changed since `at`. A moved schedule can add a
    /// date to the past.
    fn has_version_since(&self, name: &Name, at: UnixMs) -> bool {
        self.read(|state| {
            let (mut open, mut seen) = (vec![name], BTreeSet::from([name]));
            while let Some(next) = open.pop() {
                let Some((_, version)) = state.workflows().get(next).map(|it| it.latest()) else {
                    continue;
                };
                if version.created_at >= at {
                    return true;
                }
                let used = state.definition(version.definition).used_workflows();
                open.extend(used.map(|(_, other)| other).filter(|&other| seen.insert(other)));
            }
            false
        })
    }

    /// Reads the dates at `times`, which must be sorted newest first.
    pub(super) fn with_staleness(
        &self,
        name: &Name,
        times: &[UnixMs],
    ) -> Result<Vec<Date>, String> {
        let (Some(&last), Some(&first)) = (times.first(), times.last()) else {
            return Ok(Vec::new());
        };
        let read = self.with_runs(name, first..last.after(DurationMs(1)), times.len())?;
        let mut read: BTreeMap<_, _> = read.into_iter().map(|date| (date.at, date)).collect();
        let all = times.iter().map(|&at| read.remove(&at).map_or_else(|| self.get(name, at), Ok));
        let mut dates = all.collect::<Result<Vec<_>, _>>()?;
        self.mark_stale(name, &mut dates)?;
        Ok(dates)
    }

    /// Returns the deadline of the first date from `from` on, or else a time to look again.
    fn next_deadline(
        &self,
        name: &Name,
        from: UnixMs,
        (now, within): (UnixMs, DurationMs),
    ) -> Result<UnixMs, String> {
        // An event may start a date at any time.
        let has_events = self.latest(name).is_some_and(|it| !it.triggers.is_empty())
            && !self.has_scheduled_times(name);
        let latest = now.after(if has_events { within.min(CHECK_WITHIN) } else { CHECK_WITHIN });
        let mut end = from.after(CHECK_WITHIN);
        loop {
            let times = self.expected(name, from..end, AHEAD_MAX)?;
            let first = times.last().copied();
            match first.filter(|_| times.len() == AHEAD_MAX) {
                Some(first) => end = UnixMs(from.0 + first.since(from).0 / 16 + 1),
                None => return Ok(first.unwrap_or(end).after(within).min(latest)),
            }
        }
    }

    /// Returns when a date stopped being green, or else its own time.
    fn broken_since(&self, date: &Date) -> Result<UnixMs, String> {
        if date.state == DateState::Succeeded {
            let stale = date.cells.iter().filter(|cell| cell.stale.is_some());
            let reader =
                stale.filter_map(|cell| date.holder(cell)).min_by_key(|it| it.created.index);
            let Some(read) = reader.map(|run| run.created) else { return Ok(date.at) };
            return Ok(self.changed_after(date, read.index)?.unwrap_or(read.at));
        }
        let was_green = |&count: &usize| {
            let earlier = Date::fold(date.at, date.runs[..count].to_vec());
            earlier.expecting(date.due.clone()).state == DateState::Succeeded
        };
        let count = (1..date.runs.len()).rev().take(RERUNS_MAX).find(was_green);
        Ok(count.map_or(date.at, |count| date.runs[count].created.at))
    }

    /// Returns when the first run after `read` began that has made a date stale.
    fn changed_after(&self, date: &Date, read: LogIndex) -> Result<Option<UnixMs>, String> {
        let (mut date, mut found) = (date.clone(), None);
        for _ in 0..INHERITED_DEPTH_MAX {
            let later = date.runs.iter().find(|run| run.counts() && run.created.index > read);
            found = later.map(|run| run.created.at).or(found);
            let Some((workflow, at)) = date.outdated_upstream() else { break };
            let Some(upstream) = self.with_staleness(workflow, &[at])?.pop() else { break };
            date = upstream;
        }
        Ok(found)
    }
}
