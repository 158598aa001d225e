//! Gives a date its data interval and its time zone, however its run is started.
//!
//! A date that has run keeps both. Any other date gets them from its schedule, or from the upstream
//! date that would trigger it.

use std::collections::BTreeSet;
use std::ops::Range;

use quorate_expression::ZONE_DEFAULT;

use super::timetable::{INHERITED_DEPTH_MAX, Timetable};
use super::{Dates, instant, sources, window_ranges};
use crate::plan::interval::scheduled_interval_start;
use crate::types::backfill::BackfillTime;
use crate::types::date::Date;
use crate::types::date_record::RunRecord;
use crate::types::id::{Name, UnixMs};
use crate::types::workflow::{Definition, EventSource, ScheduleDefinition};

/// The length of the longest day, in milliseconds.
const PERIOD_MAX_MS: u64 = 26 * 3_600_000;

/// The newest dates among which the period that holds a time is sought.
const PERIOD_CANDIDATES: usize = 8;

/// The data interval and the time zone of a date.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Frame {
    /// The start of the data interval. Equal to the date if it has none.
    pub since: UnixMs,
    /// The zone that replaces the workflow's: the date takes it from other runs, or has run in it.
    pub timezone: Option<String>,
}

/// The bounds of a period, and the zone in which they were found.
type Period = (Range<UnixMs>, Option<String>);

impl Dates<'_> {
    /// Returns the interval and the zone for a run of `definition`. Two schedules may have the same
    /// time and different intervals, so `schedule` can name one.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn frame(
        &self,
        of: (&Name, &Definition),
        at: UnixMs,
        schedule: Option<&Name>,
    ) -> Result<Frame, String> {
        let frame = self.whole_frame(of, at, schedule, &mut Vec::new())?;
        let taken = frame.timezone.filter(|_| of.1.takes_zone());
        Ok(Frame { timezone: self.kept_zone(of, at)?.or(taken), ..frame })
    }

    /// Returns the zone in which a date has run or was due, if its workflow would now give
    /// it another. A run in the new zone could have another day, and so write another partition.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn kept_zone(
        &self,
        (name, definition): (&Name, &Definition),
        at: UnixMs,
    ) -> Result<Option<String>, String> {
        if !definition.conventions.shares_timezone {
            return Ok(None);
        }
        let earlier = self.earlier_zone(name, &self.get(name, at)?);
        let own = definition.timezone.as_deref().unwrap_or(ZONE_DEFAULT);
        Ok(earlier.filter(|zone| zone != own))
    }

    /// Returns the newest run whose version, and so its zone, was not withdrawn.
    fn last_sound_run<'d>(&self, name: &Name, date: &'d Date) -> Option<&'d RunRecord> {
        let live = self.live(name);
        let all = self.withdrawals.get(name).unwrap_or(&live.withdrawals);
        date.runs.iter().rfind(|run| {
            !all.iter().any(|it| it.covers_version(run.version, run.created.index, date.at))
        })
    }

    /// Returns the zone in which a date has run, or else that of the version which gave it its time.
    fn earlier_zone(&self, name: &Name, date: &Date) -> Option<String> {
        let named = |zone: &Option<String>| zone.as_deref().unwrap_or(ZONE_DEFAULT).to_owned();
        if let Some(run) = self.last_sound_run(name, date) {
            return Some(named(&run.outline.timezone));
        }
        let live = self.live(name);
        let timetable = live.timetable.as_ref().filter(|_| live.owner.as_ref() == Some(name))?;
        let stored = timetable.decided_at(date.at)?;
        let number = self.read(|state| {
            let mut versions = state.version_outlines(name).enumerate();
            let (age, found) = versions.find(|(_, it)| it.version.created_at <= stored)?;
            (age > 0 && !found.schedules.is_empty()).then_some(found.number)
        })?;
        // Unpacking an old version is slow, and a backfill asks for each of its dates.
        let mut zones = live.zones.borrow_mut();
        let unpack = || self.read(|it| Some(named(&it.version_definition(name, number)?.timezone)));
        zones.entry(number).or_insert_with(unpack).clone()
    }

    /// Returns the period of an `all` trigger that holds an upstream time, and its zone. A period
    /// that has run keeps its bounds, so a new zone does not make it run again.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn period_of(
        &self,
        (name, definition): (&Name, &Definition),
        window: &str,
        at: UnixMs,
    ) -> Result<Option<Period>, String> {
        let in_zone = |zone: Option<String>| {
            Some((window_ranges(window, at, at, zone.as_deref()).pop()?, zone))
        };
        let usual = in_zone(self.read(|state| state.zone_of(definition).map(str::to_owned)));
        if !definition.conventions.shares_timezone || window == "same" {
            return Ok(usual);
        }
        let recent = UnixMs(at.0.saturating_sub(PERIOD_MAX_MS))..instant(at).end;
        let kept = self.with_runs(name, recent, PERIOD_CANDIDATES)?.into_iter().find_map(|date| {
            let run = date.runs.iter().rfind(|run| run.since < date.at)?;
            in_zone(run.outline.timezone.clone()).filter(|(period, _)| period.start == date.at)
        });
        Ok(kept.or(usual))
    }

    /// Returns the start of the interval of a triggered date, if its workflow has had another source
    /// of dates. Its first interval then begins at its own last date.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn continued_since(&self, name: &Name, at: UnixMs) -> Result<Option<UnixMs>, String> {
        let is_continued = self.read(|state| {
            state.latest_definition(name).is_some_and(|it| it.schedules.is_empty())
                && sources::changed_at(state, name).is_some()
        });
        let times = is_continued.then(|| self.scheduled(name, (instant(at), at), 1)).transpose()?;
        Ok(times.and_then(|mut times| times.pop()).map(|time| time.since))
    }

    /// Like [`frame`](Self::frame), with the workflow's own zone too.
    fn whole_frame(
        &self,
        (name, definition): (&Name, &Definition),
        at: UnixMs,
        schedule: Option<&Name>,
        seen: &mut Vec<Name>,
    ) -> Result<Frame, String> {
        seen.push(name.clone());
        let (date, all) = (self.get(name, at)?, &definition.schedules);
        let chosen = all.iter().find(|it| Some(&it.name) == schedule).filter(|it| {
            // A name makes no difference if all schedules share their intervals.
            all.iter().any(|other| other.name != it.name && !other.shares_with(it))
        });
        let head = chosen.map(|spec| &spec.head(all).name);
        // `backfill --every` may have given the date a run with another interval.
        let is_regular = definition.conventions.checks_types
            && definition.converted_from.is_none()
            && all.iter().all(|it| *it.shares_intervals);
        let mut since = recorded_since(&date, head, |run| !(is_regular && *run.is_requested));
        if since.is_none() {
            since = self.scheduled_since((name, definition), at, chosen)?;
        }
        let since = since.or_else(|| recorded_since(&date, head, |_| true));
        let recorded = self.last_sound_run(name, &date).map(|run| run.outline.timezone.clone());
        let is_kept = definition.conventions.shares_timezone;
        let recorded =
            recorded.or_else(|| is_kept.then(|| self.earlier_zone(name, &date))?.map(Some));
        let usual = || self.read(|state| state.zone_of(definition).map(str::to_owned));
        let upstream = if since.is_none() || recorded.is_none() && definition.takes_zone() {
            let zone = recorded.clone().unwrap_or_else(usual);
            self.triggered_frame(definition, (at, zone), seen)?
        } else {
            None
        };
        let (passed, zone) = upstream.map(|it| (it.since, it.timezone)).unzip();
        let timezone =
            recorded.or_else(|| zone.filter(|_| definition.takes_zone())).unwrap_or_else(usual);
        Ok(Frame { since: since.or(passed).unwrap_or(at), timezone })
    }

    fn scheduled_since(
        &self,
        (name, definition): (&Name, &Definition),
        at: UnixMs,
        chosen: Option<&ScheduleDefinition>,
    ) -> Result<Option<UnixMs>, String> {
        let all = &definition.schedules;
        let Some(first) = chosen.or_else(|| all.first()) else {
            return self.continued_since(name, at);
        };
        let calendars = self.read(|state| state.calendars_for(&definition.namespace, all));
        let wanted = |it: &&ScheduleDefinition| {
            chosen.is_none_or(|chosen| it.name == chosen.name || it.shares_with(chosen))
        };
        let by_file = scheduled_interval_start(all.iter().filter(wanted), &calendars, at);
        let live = self.live(name);
        let Some(timetable) = live.timetable.as_ref().filter(|it| it.has_version(all)) else {
            return Ok(by_file);
        };
        let sequence = timetable.sequence();
        let lane = sequence.lane_named(&first.name).filter(|_| timetable.is_shared());
        if let Some(lane) = lane.filter(|_| chosen.is_some())
            && let Some(time) = sequence.times(&instant(at), 1, Some(lane)).pop()
        {
            return Ok(Some(time.since));
        }
        let listed = self.scheduled(name, (instant(at), at), 1)?.pop();
        let listed = listed.filter(|time| chosen.is_none_or(|it| it.name == time.schedule));
        // A time of a newer version would overlap the dates that the past has had.
        let is_free = || lane.is_none_or(|lane| sequence.previous(lane, at).is_none());
        Ok(listed.map(|time| time.since).or_else(|| by_file.filter(|_| is_free())))
    }

    /// Returns what the first trigger that knows the date would give it. `zone` is the date's own.
    fn triggered_frame(
        &self,
        definition: &Definition,
        (at, zone): (UnixMs, Option<String>),
        seen: &mut Vec<Name>,
    ) -> Result<Option<Frame>, String> {
        let mut without_interval = None;
        for spec in &definition.triggers {
            match &spec.source {
                EventSource::Runs { workflow, .. } => {
                    let latest = self.latest(workflow).filter(|_| {
                        !seen.contains(workflow) && seen.len() < 4 * INHERITED_DEPTH_MAX
                    });
                    let Some(latest) = latest else { continue };
                    let frame = self.whole_frame((workflow, &latest), at, None, seen)?;
                    if frame.since < at {
                        return Ok(Some(frame));
                    } else if !self.get(workflow, at)?.runs.is_empty() {
                        without_interval.get_or_insert(frame);
                    }
                }
                EventSource::AllRuns { workflows, window } => {
                    let period = window_ranges(window, at, at, zone.as_deref()).pop();
                    let Some(period) = period.filter(|it| it.start == at) else { continue };
                    let since = self.period_since(workflows, (window, zone.as_deref()), &period)?;
                    if since < at {
                        return Ok(Some(Frame { since, timezone: zone }));
                    }
                }
                EventSource::Webhook { .. } | EventSource::File { .. } => {}
            }
        }
        Ok(without_interval)
    }

    /// Returns the task that a trigger needs of an upstream date. If that date is older than the task's
    /// name, this is the task that triggered the reader's date.
    pub(super) fn followed_task(
        &self,
        (name, at): (&Name, UnixMs),
        task: Option<&Name>,
        (upstream, date): (&Name, &Date),
    ) -> Result<Option<Name>, String> {
        if task.is_none_or(|task| date.task(task.as_str()).is_some()) {
            return Ok(task.cloned());
        }
        let own = self.get(name, at)?;
        let inputs =
            own.runs.iter().rev().filter(|run| run.is_triggered).flat_map(|it| &it.triggers);
        let fired = inputs.into_iter().find(|input| input.workflow == *upstream);
        Ok(fired.map_or(task, |input| input.task.as_ref()).cloned())
    }

    /// Returns the start of the period that holds the earliest interval of an `all` trigger's dates.
    pub(in crate::plan) fn period_since(
        &self,
        workflows: &[Name],
        (window, zone): (&str, Option<&str>),
        period: &Range<UnixMs>,
    ) -> Result<UnixMs, String> {
        // An hour or a day follows the one before it, even without an upstream interval.
        let mut since = UnixMs(period.start.0.saturating_sub(u64::from(window != "same")));
        for workflow in workflows {
            let required = self.required(workflow, period.clone(), |date| date.seen_by(None))?;
            since = required.iter().map(|date| date.since).fold(since, UnixMs::min);
        }
        Ok(window_ranges(window, since, since, zone).pop().map_or(since, |it| it.start))
    }

    /// Returns up to `limit` times in a range, oldest first, of the schedules that share their
    /// intervals with the named one. With `is_alone`, only those of that schedule.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn shared_times(
        &self,
        (name, definition): (&Name, &Definition),
        (schedule, is_alone): (&Name, bool),
        range: Range<UnixMs>,
        limit: usize,
    ) -> Result<Vec<BackfillTime>, String> {
        let (live, all) = (self.live(name), &definition.schedules);
        let calendars = self.read(|state| state.calendars_for(&definition.namespace, all));
        let by_file = Timetable::of_schedules(all.clone(), calendars);
        let (mut times, mut rest) = (BTreeSet::new(), range);
        // The newest version supplies the times before those that any version has had.
        for sequence in live.timetable.iter().chain([&by_file]).map(Timetable::sequence) {
            let Some(lane) = sequence.lane_named(schedule) else { continue };
            let found = sequence.times(&rest, limit, Some(lane));
            rest.end = found.last().map_or(rest.end, |time| time.at);
            let is_own = |at: UnixMs| {
                let alone = super::sequence::Lane { by_params: false, ..lane };
                !sequence.times(&instant(at), 1, Some(alone)).is_empty()
            };
            times.extend(found.iter().map(|time| time.at).filter(|&at| !is_alone || is_own(at)));
            if sequence.previous(lane, rest.end).is_some() {
                break;
            }
        }
        let time = |at| {
            let since = self.frame((name, definition), at, Some(schedule))?.since;
            Ok(BackfillTime { at, since })
        };
        times.into_iter().take(limit).map(time).collect()
    }
}

/// Returns the interval of the date's newest run that has one and counts.
fn recorded_since(
    date: &Date,
    schedule: Option<&Name>,
    counts: impl Fn(&RunRecord) -> bool,
) -> Option<UnixMs> {
    let runs = date.runs.iter().rev().filter(|run| counts(run));
    let own = runs.filter(|run| schedule.is_none_or(|name| run.schedule.as_ref() == Some(name)));
    own.map(|run| run.since).find(|&since| since < date.at)
}
