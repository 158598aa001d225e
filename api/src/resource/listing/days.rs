//! Selects runs by the day of their logical date, each in the time zone of its own workflow.

use jiff::civil::Date;
use jiff::tz::{self, TimeZone};
use quorate_expression::Zone;
use quorate_model::UnixMs;
use quorate_model::workflow::Definition;
use quorate_wire::time::TimeRange;

use crate::server::error::{ApiError, bad_query};
use crate::server::request::Query;

/// No time zone is further from UTC than this many hours.
const OFFSET_MAX: i8 = 14;

/// The first and the last day, both included.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Days {
    from: Option<String>,
    to: Option<String>,
}

impl Days {
    pub(super) fn of(query: Query<'_>) -> Result<Self, ApiError> {
        let day = |name: &str| match query.one(name)? {
            Some(text) if !text.parse::<Date>().is_ok_and(|day| day.to_string() == text) => {
                Err(bad_query(name, "must be a day such as 2026-11-20"))
            }
            text => Ok(text.map(str::to_owned)),
        };
        Ok(Self { from: day("logical_from")?, to: day("logical_to")? })
    }

    /// Returns a range that covers the days in every time zone.
    pub(super) fn bounds(&self) -> TimeRange {
        let range = |from, to, hours| {
            TimeRange::parse(from, to, &TimeZone::fixed(tz::offset(hours))).unwrap_or_default()
        };
        let start = range(self.from.as_deref(), None, OFFSET_MAX).start;
        TimeRange { start, end: range(None, self.to.as_deref(), -OFFSET_MAX).end }
    }

    pub(super) fn is_unset(&self) -> bool {
        self.from.is_none() && self.to.is_none()
    }

    pub(super) fn contains(&self, at: UnixMs, definition: &Definition) -> bool {
        if self.is_unset() {
            return true;
        }
        let zone = definition.timezone.as_deref().and_then(Zone::named).unwrap_or_default();
        let local = zone.date_time(at.0);
        let day = local.split('T').next().unwrap_or_default();
        self.from.as_deref().is_none_or(|from| day >= from)
            && self.to.as_deref().is_none_or(|to| day <= to)
    }
}
