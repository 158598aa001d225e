//! Keeps the edits of a calendar from adding dates to the past.
//!
//! The run after a holiday has covered that day. If next year's list of holidays made it a missing
//! date, a repair would load it twice. An edit can still exclude a day of the past.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use super::sequence::{Period, Sequence, overlap};
use crate::plan::ticks::Ticks;
use crate::types::calendar::{Calendar, calendar};
use crate::types::id::{Name, UnixMs};
use crate::types::setting::{Setting, SettingValue, Settings};

/// Returns the calendars that applied between `begin` and each later edit of a `used` one.
pub(super) fn of(
    calendars: &Settings,
    used: &BTreeSet<&Name>,
    begin: UnixMs,
) -> Vec<(Range<UnixMs>, Settings)> {
    let used = || used.iter().filter_map(|name| calendars.get_key_value(*name));
    let edits = used().flat_map(|(_, setting)| setting.earlier_calendars.iter());
    let ends: BTreeSet<UnixMs> = edits.map(|(until, _)| *until).filter(|at| *at > begin).collect();
    let era = |(start, &end): (UnixMs, &UnixMs)| {
        let then = used().filter_map(|(name, setting)| {
            let now = calendar(calendars, name.as_str())?;
            let earlier = setting.earlier_calendars.iter().find(|(until, _)| *until >= end);
            let then = earlier.map_or(now, |(_, then)| then);
            let exclude = then.exclude.iter().chain(&now.exclude).cloned().collect::<BTreeSet<_>>();
            let days = Calendar { exclude: exclude.into_iter().collect(), ..then.clone() };
            Some((name.clone(), Setting::from(SettingValue::Calendar(days))))
        });
        (start..end, Arc::new(then.collect()))
    };
    [begin].into_iter().chain(ends.iter().copied()).zip(&ends).map(era).collect()
}

/// Divides the periods of a sequence, so that the part in each era has that era's calendars.
pub(super) fn split<'a>(
    mut sequence: Sequence<'a>,
    eras: &'a [(Range<UnixMs>, Settings)],
) -> Sequence<'a> {
    let Some(((first, _), (last, _))) = eras.first().zip(eras.last()) else { return sequence };
    let (before, after) = (UnixMs(0)..first.start, last.end..UnixMs(u64::MAX));
    let mut periods = Vec::new();
    for period in sequence.periods {
        let within = eras.iter().map(|(range, calendars)| (range, Some(calendars)));
        for (range, calendars) in
            [(&before, None)].into_iter().chain(within).chain([(&after, None)])
        {
            let range = overlap(&period.range, range);
            if range.is_empty() {
                continue;
            }
            let schedules = period.schedules.iter().filter_map(|(spec, ticks)| {
                let Some((calendars, name)) = calendars.zip(spec.calendar.as_ref()) else {
                    return Some((*spec, ticks.clone()));
                };
                let mut then = Ticks::of(spec, calendar(calendars, name.as_str())).ok()?;
                then.moved.clone_from(&ticks.moved);
                Some((*spec, then))
            });
            periods.push(Period { range, schedules: schedules.collect() });
        }
    }
    sequence.periods = periods;
    sequence
}
