//! Parses human-readable durations. A unit is always required.

use jiff::{SignedDuration, Span, SpanRelativeTo};
use quorate_model::DurationMs;

/// The longest duration allowed in a workflow: ten years.
pub const DURATION_MAX: DurationMs = DurationMs(3_652 * 24 * 3_600 * 1_000);

/// Why a string is not a duration.
enum Invalid {
    Syntax,
    /// Months and years have no fixed length.
    CalendarUnit,
}

/// The one duration grammar, shared by workflow files, the API, the CLI and the configuration.
fn parse_exact(text: &str) -> Result<SignedDuration, Invalid> {
    let span: Span = text.trim().parse().map_err(|_| Invalid::Syntax)?;
    if span.get_years() != 0 || span.get_months() != 0 {
        return Err(Invalid::CalendarUnit);
    }
    span.to_duration(SpanRelativeTo::days_are_24_hours()).map_err(|_| Invalid::Syntax)
}

/// Parses `90s`, `1h 30m`, `01:30:00` or `PT5M`, dropping fractions of a millisecond. Days are 24
/// hours and weeks are 7 days. Returns `None` for an invalid or negative duration, a number without
/// a unit, and months or years.
#[must_use]
pub fn parse_duration(text: &str) -> Option<DurationMs> {
    u64::try_from(parse_exact(text).ok()?.as_millis()).ok().map(DurationMs)
}

/// Parses a duration in a workflow file, where the clock format is not allowed and the range is
/// limited. Rounds to the nearest millisecond; the result is part of the hashed definition.
///
/// # Errors
///
/// Returns the error message and a suggested fix.
pub(crate) fn parse(text: &str) -> Result<DurationMs, (String, String)> {
    let trimmed = text.trim();
    if !trimmed.is_empty() && trimmed.bytes().all(|b| b.is_ascii_digit() || b == b'.') {
        let message = format!("{text:?} has no unit");
        return Err((message, format!("use {trimmed}s or {trimmed}m")));
    }
    let example = || "for example: 90s, 1h 30m or PT5M".to_owned();
    let wrong = || (format!("{text:?} is not a valid duration"), example());
    // `1:30` is ambiguous: it could mean minutes or hours.
    if trimmed.contains(':') {
        return Err(wrong());
    }
    let exact = parse_exact(text).map_err(|invalid| match invalid {
        Invalid::Syntax => wrong(),
        Invalid::CalendarUnit => (
            format!("{text:?} has no fixed length, because months and years vary"),
            "use days, hours, minutes or seconds".to_owned(),
        ),
    })?;
    from_ms(exact.as_nanos() as f64 / 1e6).map_err(|message| (message, example()))
}

/// Converts milliseconds to a duration and checks its range.
pub(crate) fn from_ms(ms: f64) -> Result<DurationMs, String> {
    if ms < 0.0 {
        return Err("a duration cannot be negative".to_owned());
    }
    if ms > 0.0 && ms < 1.0 {
        return Err("the minimum duration is one millisecond".to_owned());
    }
    if !ms.is_finite() || ms > DURATION_MAX.0 as f64 {
        return Err("the maximum duration is ten years".to_owned());
    }
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "checked above")]
    Ok(DurationMs(ms.round() as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(text: &str) -> u64 {
        parse(text).unwrap_or_else(|error| panic!("{text}: {error:?}")).0
    }

    #[test]
    fn parses_common_formats() {
        assert_eq!(ms("90s"), 90_000);
        assert_eq!(ms("1h 30m"), 5_400_000);
        assert_eq!(ms("1h30m"), 5_400_000);
        assert_eq!(ms("PT5M"), 300_000);
        assert_eq!(ms("250ms"), 250);
        assert_eq!(ms("0.5s"), 500);
        assert_eq!(ms("2 days"), 172_800_000);
        assert_eq!(ms("1w"), 604_800_000);
        assert_eq!(ms("0s"), 0);
        assert_eq!(ms("3652d"), DURATION_MAX.0);
    }

    #[test]
    fn workflow_limits_do_not_apply_elsewhere() {
        for (text, expected) in
            [(" 90s ", 90_000), ("01:30:00", 5_400_000), ("10us", 0), ("4000d", 345_600_000_000)]
        {
            assert_eq!(parse_duration(text), Some(DurationMs(expected)), "{text}");
        }
        for text in ["", "30", "soon", "-5s", "1mo", "1y"] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
        assert_eq!((ms("1.5ms"), parse_duration("1.5ms")), (2, Some(DurationMs(1))));
    }

    #[test]
    fn rejects_ambiguous_and_invalid_durations() {
        let refused = |text| parse(text).unwrap_err();
        assert_eq!(refused("30").1, "use 30s or 30m");
        assert_eq!(refused("1.5").1, "use 1.5s or 1.5m");
        for text in ["", "soon", "1:30", "10us", "-5s", "1mo", "1y", "3653d", "1e3s", "9999999999h"]
        {
            refused(text);
        }
    }
}
