//! The schedule pages: upcoming scheduled times, past outcomes and catch-up.

use askama::Template;
use quorate_expression::Zone;
use quorate_model::{PauseScope, ScheduleId, UnixMs};

use super::act::Act;
use super::api::Trouble;
use super::chart::{Chart, Column};
use super::dress::{Drawn, draw};
use super::mark;
use super::visit::Visit;
use super::vital::{self, Vital};
use crate::answer::At;
use crate::page::Page;
use crate::time::Time;
use crate::view::{InstantView, ScheduleView, TickView};

/// Upcoming times shown: enough for a week of daily runs and a daylight saving change.
const UPCOMING_COUNT: &str = "12";

/// An hour in milliseconds.
const HOUR_MS: u64 = 3_600_000;

/// Maximum times listed for the day of a clock change. More frequent schedules get no such list.
const DAILY_MAX: usize = 12;

/// The outage durations offered in the catch-up preview, as labels and milliseconds.
const OUTAGES: [(&str, u64); 3] =
    [("an hour", HOUR_MS), ("a day", 24 * HOUR_MS), ("a week", 7 * 24 * HOUR_MS)];

/// Maximum scheduled times shown in the catch-up preview.
const CATCH_UP_MAX: usize = 12;

#[derive(Template)]
#[template(path = "schedules.html")]
struct SchedulesPage<'a> {
    visit: &'a Visit,
    schedules: Page<ScheduleView>,
    chart: Option<Chart>,
}

/// `GET /schedules`.
pub(super) async fn list(visit: Visit) -> Drawn {
    let schedules = visit.get_page("/v1/schedules", &[]).await?;
    let chart = vital::picture(&visit, Vital::Schedules).await?;
    draw(&SchedulesPage { visit: &visit, schedules, chart })
}

#[derive(Template)]
#[template(path = "schedule.html")]
struct SchedulePage<'a> {
    visit: &'a Visit,
    schedule: ScheduleView,
    coming: Vec<InstantView>,
    clock_change: Option<ClockChange>,
    past: Vec<TickView>,
    chart: Option<Chart>,
    /// The catch-up preview: for the current pause if there is one, else for an assumed outage.
    made_up_for: Vec<TickView>,
    /// Number of preview entries that are not shown.
    more: usize,
}

/// The day of a clock change, with the scheduled times on that day.
struct ClockChange {
    /// A date such as `2027-03-28`.
    day: String,
    comes: Vec<InstantView>,
}

impl ClockChange {
    /// Returns the next clock change, if that day's times differ from those a week later.
    async fn next(visit: &Visit, schedule: &ScheduleView) -> Result<Option<Self>, Trouble> {
        let zone = Zone::named(&schedule.timezone).unwrap_or_default();
        // Only a cron pattern has times of day.
        let has_times = !["every ", "at "].iter().any(|word| schedule.when.starts_with(word));
        let change = zone.next_change(visit.now.0.0).filter(|_| has_times);
        let Some(change) = change else { return Ok(None) };
        let found = Self::on_day_of(change, visit, schedule, &zone).await?;
        let usual = Self::on_day_of(change + 7 * 24 * HOUR_MS, visit, schedule, &zone).await?;
        let is_infrequent = found.comes.len() <= DAILY_MAX;
        // A schedule that does not fire weekly would differ even without a clock change.
        let is_weekly = !usual.comes.is_empty();
        Ok((is_infrequent && is_weekly && found.times() != usual.times()).then_some(found))
    }

    async fn on_day_of(
        at: u64,
        visit: &Visit,
        schedule: &ScheduleView,
        zone: &Zone,
    ) -> Result<Self, Trouble> {
        let day: String = zone.date_time(at).chars().take("2027-03-28".len()).collect();
        let begin = Time(UnixMs(zone.unix_ms(&day).unwrap_or(at))).to_string();
        let path = format!("/v1/schedules/{}/next", schedule.id);
        let count = (DAILY_MAX + 1).to_string();
        let next: Page<InstantView> =
            visit.get(&path, &[("from", &begin), ("count", &count)]).await?;
        let comes = next.items.into_iter().filter(|one| one.local.starts_with(&day));
        Ok(Self { comes: comes.collect(), day })
    }

    /// Returns the local times of day, without date and offset.
    fn times(&self) -> Vec<&str> {
        let times = self.comes.iter().map(|one| one.local.get("2027-03-28T".len()..)?.get(..8));
        times.map(Option::unwrap_or_default).collect()
    }
}

impl SchedulePage<'_> {
    /// Returns the label of each outage duration, and whether it is selected.
    fn outages(&self) -> impl Iterator<Item = (&'static str, bool)> {
        let shown = outage(self.visit).0;
        OUTAGES.into_iter().map(move |(words, _)| (words, words == shown))
    }
}

fn outage(visit: &Visit) -> (&'static str, u64) {
    let selected = OUTAGES.into_iter().find(|(words, _)| *words == visit.asked("after"));
    selected.unwrap_or(OUTAGES[1])
}

/// `GET /schedules/{schedule}`.
pub(super) async fn page(At(id): At<ScheduleId>, visit: Visit) -> Drawn {
    let path = format!("/v1/schedules/{id}");
    let schedule: ScheduleView = visit.get(&path, &[]).await?;
    let coming: Page<InstantView> =
        visit.get(&format!("{path}/next"), &[("count", UPCOMING_COUNT)]).await?;
    let past: Page<TickView> = visit.get(&format!("{path}/history"), &[]).await?;
    let since = Time(UnixMs(visit.now.0.0.saturating_sub(outage(&visit).1))).to_string();
    let since = [("since", since.as_str())];
    // For a paused schedule, the API computes the catch-up from the start of the pause.
    let since = if schedule.pause.is_some() { &since[..0] } else { &since[..] };
    let made_up_for: Page<TickView> = visit.get(&format!("{path}/backlog"), since).await?;
    let mut made_up_for = made_up_for.items;
    let more = made_up_for.len().saturating_sub(CATCH_UP_MAX);
    made_up_for.truncate(CATCH_UP_MAX);
    draw(&SchedulePage {
        visit: &visit,
        chart: lateness(&past.items),
        clock_change: ClockChange::next(&visit, &schedule).await?,
        schedule,
        coming: coming.items,
        past: past.items,
        made_up_for,
        more,
    })
}

/// Charts the start delay of recent runs. Returns `None` if none was late.
fn lateness(past: &[TickView]) -> Option<Chart> {
    let column = |tick: &TickView| {
        let most = tick.late_ms?;
        let cells = vec![mark::exact(tick.at.at), mark::span(&most)];
        Some(Column { most, usual: most, state: "running", cells })
    };
    let columns: Vec<Column> = past.iter().rev().filter_map(column).collect();
    let (title, legend) = ("Start delay", "from the scheduled time to the start of the run");
    columns
        .iter()
        .any(|column| column.most > 0)
        .then(|| Chart::new(title, legend, &["Scheduled time", "Delay"], columns))
}
