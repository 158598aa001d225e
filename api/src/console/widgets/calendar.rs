//! A calendar of logical dates per day.

use std::collections::BTreeMap;

use askama::Template;
use askama::filters::HtmlSafe;
use jiff::civil::Date;
use quorate_model::Name;
use quorate_wire::view::DayDatesView;

use crate::console::translate::Translate;
use crate::language::{t, term};

/// Maximum months shown. Runs in later months are only counted.
const MONTHS_MAX: usize = 24;

/// Months with the number of runs on each day.
#[derive(Clone, Debug, Template)]
#[template(path = "calendar.html")]
pub(crate) struct Calendar {
    months: Vec<Month>,
    /// The workflow whose grid the days link to.
    workflow: Option<Name>,
    /// Number of runs in months that are not shown.
    more: u32,
}

impl HtmlSafe for Calendar {}

#[derive(Clone, Debug)]
struct Month {
    name: String,
    /// Number of empty cells before the first day of the month.
    lead: usize,
    days: Vec<Day>,
}

#[derive(Clone, Debug, Default)]
struct Day {
    date: Date,
    count: u32,
    /// The state that determines the day's color.
    state: &'static str,
    title: String,
}

impl Calendar {
    /// Column headings.
    const WEEK: [&str; 7] = ["Mon|M", "Tue|T", "Wed|W", "Thu|T", "Fri|F", "Sat|S", "Sun|S"];

    /// Builds a calendar of the runs that will start at some local times, given in any order.
    pub(crate) fn of_planned<'a>(times: impl IntoIterator<Item = &'a str>) -> Self {
        let mut counts: BTreeMap<Date, u32> = BTreeMap::new();
        for date in times.into_iter().filter_map(|time| time.get(..10)?.parse().ok()) {
            *counts.entry(date).or_default() += 1;
        }
        Self::of(counts.into_iter().map(|(date, count)| {
            let title = t!("{count} run{s}", count);
            Day { date, count, state: "running", title }
        }))
    }

    /// Builds a calendar of the latest months, in which each day has the state of its worst date.
    pub(crate) fn of_dates(workflow: Name, days: &[DayDatesView]) -> Self {
        let months = days.chunk_by(|one, other| one.day.get(..7) == other.day.get(..7));
        let days = months.rev().take(MONTHS_MAX).flatten().filter_map(|day| {
            let mut counts = vec![
                ("failed", day.failed),
                ("incomplete", day.incomplete),
                ("missing", day.missing),
                ("stale", day.stale),
                ("running", day.running),
                ("succeeded", day.succeeded),
            ];
            counts.retain(|&(_, count)| count > 0);
            let parts =
                counts.iter().map(|(state, count)| t!("{count} {state}", count, term(state)));
            Some(Day {
                date: day.day.parse().ok()?,
                count: counts.iter().map(|(_, count)| count).sum(),
                state: counts.first()?.0,
                title: parts.collect::<Vec<_>>().join(", "),
            })
        });
        Self { workflow: Some(workflow), ..Self::of(days) }
    }

    fn of(days: impl Iterator<Item = Day>) -> Self {
        let mut by_month: BTreeMap<Date, Vec<Day>> = BTreeMap::new();
        for day in days {
            let length = usize::try_from(day.date.days_in_month()).unwrap_or_default();
            let month = by_month.entry(day.date.first_of_month());
            let month = month.or_insert_with(|| vec![Day::default(); length]);
            let at = usize::try_from(day.date.day()).unwrap_or_default();
            if let Some(found) = month.get_mut(at.saturating_sub(1)) {
                *found = day;
            }
        }
        let more = by_month.values().skip(MONTHS_MAX).flatten().map(|day| day.count).sum();
        let months = by_month.into_iter().take(MONTHS_MAX).map(|(first, days)| Month {
            name: first.strftime(term("%B %Y")).to_string(),
            lead: usize::try_from(first.weekday().to_monday_zero_offset()).unwrap_or_default(),
            days,
        });
        Self { months: months.collect(), workflow: None, more }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_align_with_their_weekday() {
        let calendar = Calendar::of_planned([
            "2026-12-01",
            "2026-11-30T02:30:00+01:00",
            "2026-11-30T14:30:00+01:00",
        ]);
        let [november, december] = &calendar.months[..] else { panic!("{calendar:?}") };
        // 1 November 2026 is a Sunday, and 1 December is a Tuesday.
        assert_eq!((november.lead, november.days.len(), november.days[29].count), (6, 30, 2));
        assert_eq!((december.lead, december.days.len(), december.days[0].count), (1, 31, 1));
        assert_eq!(november.name, "November 2026");
    }
}
