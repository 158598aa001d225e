//! Formats times in the user's time zone. Machine-readable output stays in UTC.

use std::sync::LazyLock;

use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ZonedDateTime};
use quorate_wire::time::{Time, host_zone};

const SECONDS: &str = "%Y-%m-%d %H:%M:%S %Z";
const MILLISECONDS: &str = "%Y-%m-%d %H:%M:%S%.3f %Z";

/// Unit tests use UTC, so that their golden files do not depend on the machine.
static USER_ZONE: LazyLock<TimeZone> =
    LazyLock::new(|| if cfg!(test) { TimeZone::UTC } else { host_zone() });

/// Returns the user's time zone.
pub(crate) fn zone() -> &'static TimeZone {
    &USER_ZONE
}

/// Formats a time as `2026-04-30 00:30:00 CEST`.
pub fn show(time: Time) -> String {
    zoned(time, &USER_ZONE).strftime(SECONDS).to_string()
}

/// Like [`show`], with milliseconds.
pub(crate) fn precise(time: Time) -> String {
    zoned(time, &USER_ZONE).strftime(MILLISECONDS).to_string()
}

/// Formats a time in an IANA zone. Returns `None` if the zone is unknown, or if it has the same
/// UTC offset as the user's zone at that time.
pub(crate) fn in_other_zone(time: Time, name: &str) -> Option<String> {
    let there = zoned(time, &TimeZoneDatabase::bundled().get(name).ok()?);
    let differs = there.offset() != zoned(time, &USER_ZONE).offset();
    differs.then(|| format!("{} {name}", there.strftime("%Y-%m-%d %H:%M:%S")))
}

/// Formats a logical date in its workflow's time zone, if the workflow sets one.
pub(crate) fn logical(time: Time, zone: Option<&str>) -> String {
    zone.and_then(|zone| in_other_zone(time, zone)).unwrap_or_else(|| show(time))
}

fn zoned(time: Time, zone: &TimeZone) -> ZonedDateTime {
    let ms = i64::try_from(time.0.0).unwrap_or(i64::MAX);
    Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX).to_zoned_datetime(zone.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tz_accepts_names_and_posix_rules_and_falls_back_to_utc() {
        let time: Time = "2026-04-29T16:30:00Z".parse().unwrap();
        for (tz, expected) in [
            ("Asia/Shanghai", "2026-04-30 00:30:00 CST"),
            (":Europe/Paris", "2026-04-29 18:30:00 CEST"),
            ("Asia/Kathmandu", "2026-04-29 22:15:00 +0545"),
            ("JST-9", "2026-04-30 01:30:00 JST"),
            ("", "2026-04-29 16:30:00 UTC"),
            ("No/Where", "2026-04-29 16:30:00 UTC"),
            ("/no/such/file", "2026-04-29 16:30:00 UTC"),
        ] {
            assert_eq!(
                zoned(time, &quorate_wire::time::zone_of_tz(Some(tz)))
                    .strftime(SECONDS)
                    .to_string(),
                expected
            );
        }
    }
}
