//! Converts database values to JSON.

use jiff::SignedDuration;
use serde_json::Value;

/// The number of decimal digits that every JSON parser preserves.
const DIGITS_EXACT_MAX: usize = 15;

/// Converts a decimal to a number, or to a string if a number would lose digits.
pub(super) fn decimal(text: &str) -> Value {
    if let Ok(whole) = text.parse::<i64>() {
        return whole.into();
    }
    let digits = text.bytes().filter(u8::is_ascii_digit).count();
    let number = text.parse().ok().filter(|_| digits <= DIGITS_EXACT_MAX);
    number.and_then(serde_json::Number::from_f64).map_or_else(|| text.into(), Value::Number)
}

/// Converts a float. NaN and infinities become strings, because JSON cannot represent them.
pub(super) fn float(number: f64) -> Value {
    serde_json::Number::from_f64(number).map_or_else(|| number.to_string().into(), Value::Number)
}

/// Formats bytes in PostgreSQL's hex format.
pub(super) fn hex(bytes: &[u8]) -> Value {
    let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("\\x{digits}").into()
}

/// The output format of a timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TimestampFormat {
    Date,
    /// Without a zone.
    DateTime,
    /// In UTC.
    Instant,
}

/// Formats a timestamp given in microseconds since 2000, the PostgreSQL epoch.
pub(super) fn format_timestamp(micros: i64, format: TimestampFormat) -> Option<Value> {
    // A `jiff::Timestamp` ends before 9999-12-31, which is a common value for "no end".
    let epoch = jiff::civil::date(2000, 1, 1).at(0, 0, 0, 0);
    let civil = epoch.checked_add(SignedDuration::from_micros(micros)).ok()?;
    Some(match format {
        TimestampFormat::Date => civil.date().to_string().into(),
        TimestampFormat::DateTime => civil.to_string().into(),
        TimestampFormat::Instant => format!("{civil}Z").into(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_decimal_loses_no_digit() {
        assert_eq!(decimal("249.50"), json!(249.5));
        assert_eq!(decimal("-12"), json!(-12));
        assert_eq!(decimal("0.123456789012345"), json!("0.123456789012345"));
        assert_eq!(decimal("1.23456789012345"), json!(1.234_567_890_123_45));
        assert_eq!(decimal("99999999999999999999"), json!("99999999999999999999"));
        assert_eq!(decimal("NaN"), json!("NaN"));
    }

    #[test]
    fn formats_timestamps_as_iso_strings() {
        let micros = 849_000_000_250_000;
        assert_eq!(format_timestamp(micros, TimestampFormat::Date), Some(json!("2026-11-26")));
        assert_eq!(
            format_timestamp(micros, TimestampFormat::DateTime),
            Some(json!("2026-11-26T09:20:00.25"))
        );
        assert_eq!(
            format_timestamp(micros, TimestampFormat::Instant),
            Some(json!("2026-11-26T09:20:00.25Z"))
        );
        assert_eq!(format_timestamp(i64::MAX, TimestampFormat::Date), None);
    }
}
