//! The user's time settings: the time zone, and whether times are absolute or relative.
//!
//! The server formats every time. The `zone` cookie holds `workflow`, `utc` or the name of the
//! browser's zone, which a script fills in. A page's `tz` parameter overrides it. These settings
//! never apply to a logical date, which has one name: the one in its workflow's time zone.

use std::fmt;
use std::ops::Deref;

use axum::http::HeaderMap;
use axum::response::Response;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ZonedDateTime};
use quorate_expression::ZONE_DEFAULT;
use quorate_wire::error::Code;
use quorate_wire::time::Time;
use quorate_wire::view::RunView;

use super::api::PageError;
use super::context::set_cookie;
use super::form::{Form, back_to};
use crate::server::error::ApiError;
use crate::server::middleware::csrf::cookie;

/// The choice that shows each run in the time zone of its workflow.
const WORKFLOW: &str = "workflow";

/// The choice of UTC. A browser that is in UTC writes it in capitals.
const UTC: &str = "utc";

/// The time zone in which a page shows times.
#[derive(Clone, Debug)]
pub(crate) enum ZoneChoice {
    Fixed(TimeZone),
    /// The zone of each run's workflow, and UTC for times that belong to no run.
    Workflow,
}

impl ZoneChoice {
    /// Parses `workflow` or an IANA name.
    pub(crate) fn parse(text: &str) -> Result<Self, ApiError> {
        if text == WORKFLOW {
            return Ok(Self::Workflow);
        }
        named(text).map(Self::Fixed).ok_or_else(|| {
            let detail = format!(
                "unknown time zone {text:?}; use UTC, {WORKFLOW} or an IANA name, such as \
                 Europe/Paris"
            );
            ApiError::new(Code::BadQuery, detail)
        })
    }
}

fn named(name: &str) -> Option<TimeZone> {
    TimeZoneDatabase::bundled().get(name).ok().filter(|zone| zone.iana_name().is_some())
}

/// The current time, with the settings for showing other times.
#[derive(Clone, Debug)]
pub(crate) struct Clock {
    now: Time,
    choice: ZoneChoice,
    /// The valid value of the `zone` cookie. Without one, times are in UTC until a script sets it.
    pub(crate) saved: String,
    /// Whether to show a date and time instead of an age.
    pub(crate) is_absolute: bool,
}

impl Clock {
    /// Returns a clock with the default settings.
    #[cfg(test)]
    pub(crate) fn utc(now: Time) -> Self {
        let choice = ZoneChoice::Fixed(TimeZone::UTC);
        Self { now, choice, saved: String::new(), is_absolute: false }
    }

    /// Reads the settings of a request. It ignores invalid ones, because an error page needs a
    /// clock too.
    pub(crate) fn of(now: Time, headers: &HeaderMap, tz: Option<&str>) -> Self {
        let saved = cookie(headers, "zone").filter(|name| ZoneChoice::parse(name).is_ok());
        let mut names = tz.into_iter().chain(saved.as_deref());
        let choice = names.find_map(|name| ZoneChoice::parse(name).ok());
        Self {
            now,
            choice: choice.unwrap_or(ZoneChoice::Fixed(TimeZone::UTC)),
            saved: saved.unwrap_or_default(),
            is_absolute: cookie(headers, "times").is_some_and(|times| times == "absolute"),
        }
    }

    pub(crate) fn follows_workflow(&self) -> bool {
        matches!(self.choice, ZoneChoice::Workflow)
    }

    /// Whether times follow the browser's time zone, as they do until the user chooses.
    pub(crate) fn follows_browser(&self) -> bool {
        ![UTC, WORKFLOW].contains(&self.saved.as_str())
    }

    /// Returns the clock for the times of a workflow with this time zone.
    pub(crate) fn for_workflow(&self, timezone: &str) -> Self {
        let zone = self.follows_workflow().then(|| named(timezone)).flatten();
        Self { choice: zone.map_or_else(|| self.choice.clone(), ZoneChoice::Fixed), ..self.clone() }
    }

    /// Returns the clock for the logical dates of a workflow with this time zone.
    pub(crate) fn for_dates(&self, timezone: Option<&str>) -> Self {
        let zone = timezone.and_then(named).unwrap_or(TimeZone::UTC);
        Self { choice: ZoneChoice::Fixed(zone), ..self.clone() }
    }

    /// Returns the clock for the times of a run.
    pub(crate) fn for_run(&self, run: &RunView) -> Self {
        self.for_workflow(run.timezone.as_deref().unwrap_or(ZONE_DEFAULT))
    }

    /// Returns the value of `tz` that selects the current choice.
    pub(crate) fn tz(&self) -> &str {
        match &self.choice {
            ZoneChoice::Fixed(zone) => zone.iana_name().unwrap_or(ZONE_DEFAULT),
            ZoneChoice::Workflow => WORKFLOW,
        }
    }

    pub(crate) fn zone(&self) -> TimeZone {
        match &self.choice {
            ZoneChoice::Fixed(zone) => zone.clone(),
            ZoneChoice::Workflow => TimeZone::UTC,
        }
    }

    pub(crate) fn zoned(&self, at: Time) -> ZonedDateTime {
        let ms = i64::try_from(at.0.0).unwrap_or(i64::MAX);
        Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX).to_zoned_datetime(self.zone())
    }

    /// Formats a time as `2026-11-20 10:30:00 CET`.
    pub(crate) fn exact(&self, at: &Time) -> String {
        self.zoned(*at).strftime("%Y-%m-%d %H:%M:%S %Z").to_string()
    }

    /// Formats a logical date as `2026-11-20 10:30 Europe/Paris`.
    pub(crate) fn logical(&self, at: &Time) -> String {
        format!("{} {}", self.wall(at), self.tz())
    }

    /// Formats a logical date without its zone. A time that occurs twice gets its offset.
    pub(crate) fn wall(&self, at: &Time) -> String {
        let local = self.zoned(*at);
        let seconds = if local.second() == 0 { "" } else { ":%S" };
        let is_repeated = self.zone().to_ambiguous_timestamp(local.datetime()).is_ambiguous();
        let offset = if is_repeated { "%:z" } else { "" };
        local.strftime(&format!("%Y-%m-%d %H:%M{seconds}{offset}")).to_string()
    }
}

impl Deref for Clock {
    type Target = Time;
    fn deref(&self) -> &Time {
        &self.now
    }
}

impl fmt::Display for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.now, f)
    }
}

/// `POST /time`. An empty `zone` restores the default.
pub(crate) async fn save(form: Form) -> Result<Response, PageError> {
    let zone = form.one("zone");
    if !zone.is_empty() {
        ZoneChoice::parse(zone)?;
    }
    let mut response = back_to(form.one("back"));
    set_cookie(&mut response, "zone", zone);
    let is_absolute = form.one("times") == "absolute";
    set_cookie(&mut response, "times", if is_absolute { "absolute" } else { "" });
    Ok(response)
}
