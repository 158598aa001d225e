//! The scheduled times of a workflow in their order, and the start of each one's data interval.

use std::cmp::Reverse;
use std::ops::Range;

use super::moves::{self, Lost};
use crate::plan::ticks::Ticks;
use crate::types::id::{Name, UnixMs};
use crate::types::workflow::{ScheduleDefinition, Timing};

pub(super) struct ScheduledTime {
    pub(super) at: UnixMs,
    pub(super) since: UnixMs,
    pub(super) schedule: Name,
    /// For a [lost](Lost) time, the time after it.
    pub(super) lost_before: Option<UnixMs>,
}

/// A period in which the schedules did not change.
pub(super) struct Period<'a> {
    pub(super) range: Range<UnixMs>,
    pub(super) schedules: Vec<(&'a ScheduleDefinition, Ticks<'a>)>,
}

/// The schedules that do the same work as one schedule, in any version.
#[derive(Clone, Copy)]
pub(super) struct Lane<'a> {
    pub(super) spec: &'a ScheduleDefinition,
    /// Whether schedules with the same parameters belong to it.
    pub(super) by_params: bool,
    /// Whether it is the only schedule of its version, and so continues any other only schedule.
    pub(super) is_alone: bool,
}

pub(super) struct Sequence<'a> {
    /// Oldest first.
    pub(super) periods: Vec<Period<'a>>,
    pub(super) lost: Vec<Lost<'a>>,
}

impl<'a> Period<'a> {
    /// Returns the lane of one of this period's schedules.
    pub(super) fn lane_of(&self, spec: &'a ScheduleDefinition) -> Lane<'a> {
        Lane { spec, by_params: *spec.shares_intervals, is_alone: self.schedules.len() == 1 }
    }

    pub(super) fn lane(
        &self,
        Lane { spec, by_params, is_alone }: Lane<'_>,
    ) -> Vec<&(&'a ScheduleDefinition, Ticks<'a>)> {
        let named = self.schedules.iter().find(|(it, _)| it.name == spec.name);
        let params = named.map_or(&spec.params, |(it, _)| &it.params);
        let is_successor = is_alone && self.schedules.len() == 1;
        let belongs = |it: &ScheduleDefinition| {
            it.name == spec.name || is_successor || by_params && it.params == *params
        };
        self.schedules.iter().filter(|(it, _)| belongs(it)).collect()
    }

    /// Returns a lane's last time before `before`, even outside the period.
    pub(super) fn last(
        &self,
        lane: Lane<'_>,
        before: UnixMs,
    ) -> Option<(UnixMs, &'a ScheduleDefinition)> {
        let times = self.lane(lane).into_iter().filter_map(|(spec, ticks)| {
            Some((ticks.previous(before).filter(|&at| Some(at) >= spec.start)?, *spec))
        });
        times.max_by_key(|(at, _)| *at)
    }

    /// Returns a lane's first time from `from` on, even outside the period.
    pub(super) fn first(
        &self,
        lane: Lane<'_>,
        from: UnixMs,
    ) -> Option<(UnixMs, &'a ScheduleDefinition)> {
        let after = UnixMs(from.0.saturating_sub(1));
        let all = self.lane(lane).into_iter();
        all.filter_map(|(spec, ticks)| Some((ticks.next_included(after)?, *spec)))
            .min_by_key(|(at, _)| *at)
    }

    /// Returns up to `limit` times of these schedules, newest first, even outside the period. Each
    /// interval is that of its schedule alone.
    pub(super) fn times(&self, range: &Range<UnixMs>, limit: usize) -> Vec<ScheduledTime> {
        self.times_of(range, limit, |_| true)
    }

    fn times_of(
        &self,
        range: &Range<UnixMs>,
        limit: usize,
        is_wanted: impl Fn(&ScheduleDefinition) -> bool,
    ) -> Vec<ScheduledTime> {
        let mut found = Vec::new();
        for (spec, ticks) in self.schedules.iter().filter(|(spec, _)| is_wanted(spec)) {
            let start = range.start.max(spec.start.unwrap_or_default());
            let mut next = ticks.previous(range.end);
            let times = std::iter::from_fn(|| {
                let at = next.filter(|&at| at >= start)?;
                next = ticks.previous(at);
                let (since, schedule) = (next.unwrap_or(at), spec.name.clone());
                Some(ScheduledTime { at, since, schedule, lost_before: None })
            });
            found.extend(times.take(limit));
        }
        newest(found, limit)
    }
}

/// Sorts times, newest first. Of equal times, the first one stays.
pub(super) fn newest(mut times: Vec<ScheduledTime>, limit: usize) -> Vec<ScheduledTime> {
    times.sort_by_key(|time| Reverse(time.at));
    times.dedup_by_key(|time| time.at);
    times.truncate(limit);
    times
}

pub(super) fn overlap(one: &Range<UnixMs>, other: &Range<UnixMs>) -> Range<UnixMs> {
    one.start.max(other.start)..one.end.min(other.end)
}

/// Returns a lane's last time before `before`, each taken from the period that holds it.
pub(super) fn last_of<'a>(
    periods: &[Period<'a>],
    lane: Lane<'_>,
    before: UnixMs,
) -> Option<(UnixMs, &'a ScheduleDefinition)> {
    periods.iter().rev().filter(|period| period.range.start < before).find_map(|period| {
        period.last(lane, before.min(period.range.end)).filter(|(at, _)| *at >= period.range.start)
    })
}

impl<'a> Sequence<'a> {
    /// The periods from `since` on lose no time.
    pub(super) fn new(periods: Vec<Period<'a>>, since: UnixMs) -> Self {
        Self { lost: moves::lost_times(&periods, since), periods }
    }

    /// Gives the time before the period at `first` to that period.
    pub(super) fn beginning_with(mut self, first: usize) -> Self {
        self.periods.drain(..first);
        self.periods.iter_mut().take(1).for_each(|period| period.range.start = UnixMs(0));
        self
    }

    /// Returns the lane of the newest schedule with this name.
    pub(super) fn lane_named(&self, name: &Name) -> Option<Lane<'a>> {
        self.periods.iter().rev().find_map(|period| {
            Some(period.lane_of(period.schedules.iter().find(|(it, _)| it.name == *name)?.0))
        })
    }

    fn missing(&self) -> impl Iterator<Item = &Lost<'a>> {
        self.lost.iter().filter(|lost| !lost.is_filled)
    }

    /// Returns a lane's last time before `at`, unless it has none.
    pub(super) fn previous(&self, lane: Lane<'_>, at: UnixMs) -> Option<UnixMs> {
        let lost = self.missing().filter(|lost| lost.at < at && lost.is_in(lane));
        lost.map(|lost| lost.at).max().max(last_of(&self.periods, lane, at).map(|(at, _)| at))
    }

    /// Returns the start of the interval that ends at `at`. A lane's first interval begins where
    /// its schedule would have fired before.
    pub(super) fn since(&self, lane: Lane<'_>, at: UnixMs) -> UnixMs {
        let by_pattern = || {
            let own = self.periods.iter().rev().flat_map(|period| &period.schedules);
            own.into_iter().find(|(it, _)| *it == lane.spec)?.1.previous(at)
        };
        let by_period = || match lane.spec.timing {
            Timing::Every { period } if *lane.spec.shares_intervals => {
                Some(UnixMs(at.0.saturating_sub(period.0)))
            }
            Timing::Every { .. } | Timing::Cron { .. } | Timing::At { .. } => None,
        };
        self.previous(lane, at).or_else(by_pattern).or_else(by_period).unwrap_or(at)
    }

    /// Returns the lost times in a range that no later version has made up for.
    pub(super) fn lost_times(
        &self,
        range: &Range<UnixMs>,
        of: Option<Lane<'_>>,
    ) -> Vec<ScheduledTime> {
        let within = self.missing().filter(|it| range.contains(&it.at));
        let times =
            within.filter(|it| of.is_none_or(|of| it.is_in(of))).map(|lost| ScheduledTime {
                at: lost.at,
                since: self.since(lost.lane, lost.at),
                schedule: lost.lane.spec.name.clone(),
                lost_before: Some(lost.next),
            });
        times.collect()
    }

    /// Returns up to `limit` times of one lane or of all, newest first, each from the period that
    /// holds it.
    pub(super) fn times(
        &self,
        range: &Range<UnixMs>,
        limit: usize,
        of: Option<Lane<'_>>,
    ) -> Vec<ScheduledTime> {
        let (mut found, mut left) = (self.lost_times(range, of), limit);
        for period in self.periods.iter().rev() {
            let part = overlap(&period.range, range);
            if left == 0 || part.is_empty() {
                continue;
            }
            let lane = of.map(|of| period.lane(of));
            let is_wanted = |spec: &ScheduleDefinition| {
                lane.as_ref().is_none_or(|all| all.iter().any(|(it, _)| it.name == spec.name))
            };
            let mut times = period.times_of(&part, left, is_wanted);
            times.iter_mut().for_each(|time| self.link(period, time));
            left -= times.len();
            found.extend(times);
        }
        newest(found, limit)
    }

    /// Starts the interval of a time of `period` at the time before it, if that is not simply the
    /// previous time of its schedule.
    pub(super) fn link(&self, period: &Period<'a>, time: &mut ScheduledTime) {
        let Some((spec, _)) = period.schedules.iter().find(|(it, _)| it.name == time.schedule)
        else {
            return;
        };
        let lane = period.lane_of(spec);
        let is_first = time.since < period.range.start.max(spec.start.unwrap_or_default());
        if is_first || time.since == time.at || period.lane(lane).len() > 1 {
            time.since = self.since(lane, time.at);
        }
    }
}
