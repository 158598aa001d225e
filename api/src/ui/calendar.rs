//! A calendar of runs per day.

use std::collections::BTreeMap;

use askama::Template;
use askama::filters::HtmlSafe;
use jiff::civil::Date;

/// Maximum months shown. Runs in later months are only counted.
const MONTHS_MAX: usize = 24;

/// Months with the number of runs on each day.
#[derive(Clone, Debug, Template)]
#[template(path = "calendar.html")]
pub(super) struct Calendar {
    months: Vec<Month>,
    /// The state that colors days without failures.
    good: &'static str,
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

#[derive(Clone, Copy, Debug, Default)]
struct Day {
    runs: u32,
    failed: u32,
}

impl Day {
    /// Returns the state that determines the day's color.
    fn state(&self, good: &'static str) -> &'static str {
        if self.failed > 0 { "failed" } else { good }
    }
}

impl Calendar {
    /// Column headings.
    const WEEK: [&str; 7] = ["M", "T", "W", "T", "F", "S", "S"];

    /// Builds a calendar from `(date or local time, runs, failed runs)`, in any order. `good` is
    /// the state shown for days without failures.
    pub(super) fn of<'a>(
        good: &'static str,
        runs: impl IntoIterator<Item = (&'a str, u32, u32)>,
    ) -> Self {
        let mut by_month: BTreeMap<Date, Vec<Day>> = BTreeMap::new();
        for (day, runs, failed) in runs {
            let day = day.get(..10).and_then(|day| day.parse::<Date>().ok());
            let Some(day) = day else { continue };
            let days = usize::try_from(day.days_in_month()).unwrap_or_default();
            let month = by_month.entry(day.first_of_month());
            let month = month.or_insert_with(|| vec![Day::default(); days]);
            let at = usize::try_from(day.day()).unwrap_or_default();
            if let Some(found) = month.get_mut(at.saturating_sub(1)) {
                found.runs += runs;
                found.failed += failed;
            }
        }
        let more = by_month.values().skip(MONTHS_MAX).flatten().map(|day| day.runs).sum();
        let months = by_month.into_iter().take(MONTHS_MAX).map(|(first, days)| Month {
            name: first.strftime("%B %Y").to_string(),
            lead: usize::try_from(first.weekday().to_monday_zero_offset()).unwrap_or_default(),
            days,
        });
        Self { months: months.collect(), good, more }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_align_with_their_weekday() {
        let calendar = Calendar::of(
            "succeeded",
            [
                ("2026-12-01", 1, 0),
                ("2026-11-30T02:30:00+01:00", 1, 0),
                ("2026-11-30T14:30:00+01:00", 1, 1),
            ],
        );
        let [november, december] = &calendar.months[..] else { panic!("{calendar:?}") };
        // 1 November 2026 is a Sunday, and 1 December is a Tuesday.
        assert_eq!((november.lead, november.days.len(), november.days[29].runs), (6, 30, 2));
        assert_eq!((december.lead, december.days.len(), december.days[0].runs), (1, 31, 1));
        assert_eq!(
            (november.days[29].state("running"), december.days[0].state("running")),
            ("failed", "running")
        );
        assert_eq!(november.name, "November 2026");
    }
}
