//! Parses and formats durations.

use std::time::Duration;

use quorate_wire::time::Span;
pub use quorate_wire::time::brief as show;

/// Parses `90s`, `1h 30m`, `2d` or `PT90S`. A bare number is rejected, because other schedulers
/// disagree on whether it means seconds or minutes.
///
/// # Errors
///
/// If the duration is invalid, is negative, or has no unit.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(format!("missing unit; use {text}s or {text}m"));
    }
    if text.starts_with('-') {
        return Err("a duration cannot be negative".to_owned());
    }
    let span = text.parse::<Span>();
    span.map(Span::duration).map_err(|_| "expected a duration, such as 90s, 1h30m or 2d".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_needs_a_unit() {
        assert_eq!(parse("90s"), Ok(Duration::from_secs(90)));
        assert_eq!(parse("300ms"), Ok(Duration::from_millis(300)));
        assert_eq!(parse("1h30m"), Ok(Duration::from_secs(5_400)));
        assert_eq!(parse("1d"), Ok(Duration::from_secs(86_400)));
        assert_eq!(parse("30").unwrap_err(), "missing unit; use 30s or 30m");
        assert_eq!(parse("-3s").unwrap_err(), "a duration cannot be negative");
        assert!(parse("soon").unwrap_err().contains("90s"));
    }
}
