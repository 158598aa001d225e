//! The schedule pages: upcoming scheduled times, past outcomes and catch-up.

use askama::Template;
use quorate_expression::Zone;
use quorate_model::{PauseScope, ScheduleId, UnixMs};
use quorate_wire::page::Page;
use quorate_wire::time::Time;
use quorate_wire::view::{ScheduleOutcomeView, ScheduleView, ScheduledTimeView};

use crate::console::api::PageError;
use crate::console::clock::Clock;
use crate::console::context::PageContext;
use crate::console::form::Action;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::widgets::chart::{Chart, Column};
use crate::console::widgets::metrics::{self, Metric};
use crate::server::request::Path;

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
    context: &'a PageContext,
    schedules: Page<ScheduleView>,
    chart: Option<Chart>,
}

/// `GET /schedules`.
pub(crate) async fn list(context: PageContext) -> PageResult {
    let schedules = context.get_page("/v1/schedules", &[]).await?;
    let chart = metrics::picture(&context, Metric::Schedules).await?;
    render(&SchedulesPage { context: &context, schedules, chart })
}

#[derive(Template)]
#[template(path = "schedule.html")]
struct SchedulePage<'a> {
    context: &'a PageContext,
    schedule: ScheduleView,
    coming: Vec<ScheduledTimeView>,
    clock_change: Option<ClockChange>,
    past: Vec<ScheduleOutcomeView>,
    chart: Option<Chart>,
    /// The catch-up preview: for the current pause if there is one, else for an assumed outage.
    catch_up: Vec<ScheduleOutcomeView>,
    /// Number of preview entries that are not shown.
    more: usize,
}

/// The day of a clock change, with the scheduled times on that day.
struct ClockChange {
    /// A date such as `2027-03-28`.
    day: String,
    comes: Vec<ScheduledTimeView>,
}

impl ClockChange {
    /// Returns the next clock change, if that day's times differ from those a week later.
    async fn next(
        context: &PageContext,
        schedule: &ScheduleView,
    ) -> Result<Option<Self>, PageError> {
        let zone = Zone::named(&schedule.timezone).unwrap_or_default();
        // Only a cron pattern has times of day.
        let has_times = !["every ", "at "].iter().any(|word| schedule.when.starts_with(word));
        let change = zone.next_change(context.now.0.0).filter(|_| has_times);
        let Some(change) = change else { return Ok(None) };
        let found = Self::on_day_of(change, context, schedule, &zone).await?;
        let usual = Self::on_day_of(change + 7 * 24 * HOUR_MS, context, schedule, &zone).await?;
        let is_infrequent = found.comes.len() <= DAILY_MAX;
        // A schedule that does not fire weekly would differ even without a clock change.
        let is_weekly = !usual.comes.is_empty();
        Ok((is_infrequent && is_weekly && found.times() != usual.times()).then_some(found))
    }

    async fn on_day_of(
        at: u64,
        context: &PageContext,
        schedule: &ScheduleView,
        zone: &Zone,
    ) -> Result<Self, PageError> {
        let day: String = zone.date_time(at).chars().take("2027-03-28".len()).collect();
        let begin = Time(UnixMs(zone.unix_ms(&day).unwrap_or(at))).to_string();
        let path = format!("/v1/schedules/{}/next", schedule.id);
        let count = (DAILY_MAX + 1).to_string();
        let next: Page<ScheduledTimeView> =
            context.get(&path, &[("from", &begin), ("count", &count)]).await?;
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
        let shown = outage(self.context).0;
        OUTAGES.into_iter().map(move |(words, _)| (words, words == shown))
    }
}

fn outage(context: &PageContext) -> (&'static str, u64) {
    let selected = OUTAGES.into_iter().find(|(words, _)| *words == context.param("after"));
    selected.unwrap_or(OUTAGES[1])
}

/// `GET /schedules/{schedule}`.
pub(crate) async fn page(Path(id): Path<ScheduleId>, context: PageContext) -> PageResult {
    let path = format!("/v1/schedules/{id}");
    let schedule: ScheduleView = context.get(&path, &[]).await?;
    let coming: Page<ScheduledTimeView> =
        context.get(&format!("{path}/next"), &[("count", UPCOMING_COUNT)]).await?;
    let past: Page<ScheduleOutcomeView> = context.get(&format!("{path}/history"), &[]).await?;
    let since = Time(UnixMs(context.now.0.0.saturating_sub(outage(&context).1))).to_string();
    let since = [("since", since.as_str())];
    // For a paused schedule, the API computes the catch-up from the start of the pause.
    let since = if schedule.pause.is_some() { &since[..0] } else { &since[..] };
    let catch_up: Page<ScheduleOutcomeView> =
        context.get(&format!("{path}/backlog"), since).await?;
    let mut catch_up = catch_up.items;
    let more = catch_up.len().saturating_sub(CATCH_UP_MAX);
    catch_up.truncate(CATCH_UP_MAX);
    render(&SchedulePage {
        context: &context,
        chart: lateness(&past.items, &context.now),
        clock_change: ClockChange::next(&context, &schedule).await?,
        schedule,
        coming: coming.items,
        past: past.items,
        catch_up,
        more,
    })
}

/// Charts the start delay of recent runs. Returns `None` if none was late.
fn lateness(past: &[ScheduleOutcomeView], clock: &Clock) -> Option<Chart> {
    let column = |tick: &ScheduleOutcomeView| {
        let most = tick.late_ms?;
        let cells = vec![clock.exact(&tick.at.at), widgets::span(&most)];
        Some(Column { most, usual: most, state: "running", cells })
    };
    let columns: Vec<Column> = past.iter().rev().filter_map(column).collect();
    let (title, legend) = ("Start delay", "from the scheduled time to the start of the run");
    columns
        .iter()
        .any(|column| column.most > 0)
        .then(|| Chart::new(title, legend, &["Scheduled time", "Delay"], columns))
}
