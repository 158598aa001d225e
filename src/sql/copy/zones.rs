//! Converts between instants and the times on a clock.

use std::cell::Cell;

use jiff::civil::DateTime;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp};

use super::moment::{Moment, offset};

/// How a column keeps times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Zone {
    /// As instants.
    Kept,
    /// As the times on a clock.
    Dropped,
    /// As instants, which the server reads in the session's zone.
    Local,
    /// As they come.
    Either,
}

/// The time zone of a session.
#[derive(Clone)]
pub(crate) struct Clock {
    pub(crate) name: String,
    /// `None` for a name that only the server knows.
    zone: Option<TimeZone>,
    /// Whether the user has chosen it.
    pub(crate) is_stated: bool,
}

impl Default for Clock {
    fn default() -> Self {
        Self::named("UTC", false)
    }
}

impl Clock {
    /// Takes a name such as `Asia/Shanghai` or `+08:00`.
    pub(crate) fn named(name: &str, is_stated: bool) -> Self {
        let fixed = || Offset::from_seconds(offset(name)?.try_into().ok()?).ok();
        let zone =
            fixed().map(TimeZone::fixed).or_else(|| TimeZoneDatabase::bundled().get(name).ok());
        Self { name: name.to_owned(), zone, is_stated }
    }

    fn zone(&self) -> Result<&TimeZone, String> {
        self.zone.as_ref().ok_or_else(|| {
            format!(
                "depends on the session's time zone {:?}, which is not known; set `timezone` on \
                 the connection to UTC or a name such as Asia/Shanghai",
                self.name
            )
        })
    }

    /// Returns the one instant at which the clock shows a time.
    fn instant(&self, civil: DateTime) -> Result<Moment, String> {
        let problem = match self.zone()?.to_ambiguous_timestamp(civil).offset() {
            AmbiguousOffset::Unambiguous { offset } => {
                return Ok(Moment { civil, offset: Some(offset.seconds().into()) });
            }
            AmbiguousOffset::Gap { .. } => "does not exist",
            AmbiguousOffset::Fold { .. } => "occurs twice",
        };
        Err(format!(
            "is a time that {problem} in {}, because the clocks change; give it an offset in the \
             query, or use `timezone=UTC` on the connection",
            self.name
        ))
    }

    /// Returns the first and the last time in UTC that a moment can mean. They differ for a time
    /// that a clock change skips or repeats.
    pub(super) fn span(&self, moment: &Moment) -> Result<(DateTime, DateTime), String> {
        let offsets = match moment.offset {
            Some(east) => [east; 2],
            None => match self.zone()?.to_ambiguous_timestamp(moment.civil).offset() {
                AmbiguousOffset::Unambiguous { offset } => [offset; 2],
                AmbiguousOffset::Gap { before, after } => [after, before],
                AmbiguousOffset::Fold { before, after } => [before, after],
            }
            .map(|it| it.seconds().into()),
        };
        let [first, last] =
            offsets.map(|it| moment.civil.saturating_sub(SignedDuration::from_secs(it)));
        Ok((first, last))
    }

    /// Returns the first time in UTC that a moment can mean.
    pub(crate) fn in_utc(&self, moment: &Moment) -> Option<DateTime> {
        self.span(moment).ok().map(|(first, _)| first)
    }

    /// Returns the time that the clock shows at an instant.
    pub(super) fn time(&self, moment: &Moment) -> Result<DateTime, String> {
        let out_of_range = || "is out of range".to_owned();
        let utc = moment.in_utc().ok_or_else(out_of_range)?;
        // The last instant of the library is before the end of the year 9999.
        let at = Offset::UTC.to_timestamp(utc).unwrap_or(Timestamp::MAX);
        let shift = SignedDuration::from_secs(self.zone()?.to_offset(at).seconds().into());
        utc.checked_add(shift).map_err(|_| out_of_range())
    }

    pub(crate) fn has_offset_of(&self, moment: &Moment) -> bool {
        self.time(moment) == Ok(moment.civil)
    }

    /// Adds the offset to an instant that a server has sent as the time on this clock.
    pub(crate) fn with_offset(&self, text: &str) -> Result<String, String> {
        let Some(moment) = Moment::parse(text) else { return Ok(text.to_owned()) };
        let east = self.instant(moment.civil)?.offset.unwrap_or(0);
        let (sign, minutes) = (if east < 0 { '-' } else { '+' }, east.abs() / 60);
        Ok(format!("{text}{sign}{:02}:{:02}", minutes / 60, minutes % 60))
    }
}

/// The clocks of both sides of a copy.
#[derive(Default)]
pub(crate) struct Zones {
    pub(super) source: Clock,
    pub(super) target: Clock,
    /// Set by a conversion in a zone that the user has not chosen.
    pub(super) has_assumed: Cell<bool>,
}

impl Zones {
    /// Converts a time to the form that a column takes.
    pub(super) fn convert(&self, moment: Moment, column: Zone) -> Result<Moment, String> {
        let target = || {
            self.has_assumed.set(!self.target.is_stated);
            &self.target
        };
        let plain = |civil| Moment { civil, offset: None };
        let instant = match (moment.offset, column) {
            (_, Zone::Either) | (None, Zone::Dropped) => return Ok(moment),
            (Some(_), Zone::Dropped) => return target().time(&moment).map(plain),
            (Some(_), _) => moment,
            (None, _) if self.source.is_stated => self.source.instant(moment.civil)?,
            // The server reads it in its own zone.
            (None, _) if target().zone.is_none() => return Ok(moment),
            (None, _) => self.target.instant(moment.civil)?,
        };
        if column == Zone::Kept {
            return Ok(instant);
        }
        let civil = self.target.time(&instant)?;
        self.target.instant(civil).map(|_| plain(civil))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_follow_the_stated_zones() {
        let zones = Zones {
            source: Clock::named("Europe/Madrid", true),
            target: Clock::named("+08:00", true),
            ..Zones::default()
        };
        let convert = |text, column| {
            zones.convert(Moment::parse(text).unwrap(), column).map(|it| it.text().unwrap())
        };
        for (text, column, expected) in [
            ("2026-06-01 10:00", Zone::Kept, "2026-06-01 08:00:00"),
            ("2026-06-01 10:00", Zone::Local, "2026-06-01 16:00:00"),
            ("2026-06-01 10:00Z", Zone::Dropped, "2026-06-01 18:00:00"),
            ("2026-03-29 02:30", Zone::Dropped, "2026-03-29 02:30:00"),
            ("9999-12-31 10:00Z", Zone::Dropped, "9999-12-31 18:00:00"),
        ] {
            assert_eq!(convert(text, column).as_deref(), Ok(expected), "{text}");
        }
        assert!(convert("2026-03-29 02:30", Zone::Kept).unwrap_err().contains("does not exist"));
        assert!(convert("2026-10-25 02:30", Zone::Kept).unwrap_err().contains("occurs twice"));
        assert!(!zones.has_assumed.get());
    }
}
