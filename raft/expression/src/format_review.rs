//! Finds mistakes in date formats by their effect: it formats a few known times, and looks at which
//! of them get the same text.

use jiff::ZonedDateTime;
use jiff::civil::{DateTime, datetime};
use jiff::tz::TimeZone;

use crate::date_format::format;

/// No two units of this time have the same digits.
const PROBE: DateTime = datetime(2027, 11, 23, 17, 48, 39, 0);

/// Each unit, with a time that differs from [`PROBE`] in that unit alone.
const UNITS: [(&str, DateTime); 7] = [
    ("year", datetime(2028, 11, 23, 17, 48, 39, 0)),
    ("month", datetime(2027, 4, 23, 17, 48, 39, 0)),
    ("day", datetime(2027, 11, 8, 17, 48, 39, 0)),
    ("hour", datetime(2027, 11, 23, 6, 48, 39, 0)),
    ("minute", datetime(2027, 11, 23, 17, 5, 39, 0)),
    ("second", datetime(2027, 11, 23, 17, 48, 4, 0)),
    ("fraction of a second", datetime(2027, 11, 23, 17, 48, 39, 555_555_555)),
];

/// The most fields that a suggestion may change.
const CHANGES_MAX: u32 = 4;

/// Only this many fields are candidates for a change, which bounds the search.
const CANDIDATES_MAX: usize = 8;

/// A likely mistake in a date format.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FormatMistake {
    /// A description of the problem, with an example.
    pub problem: String,
    /// A format without the problem.
    pub suggestion: Option<String>,
    /// Otherwise, some authors do mean this format.
    pub is_certain: bool,
}

/// Validates a format, and describes its mistake if it has one.
///
/// # Errors
///
/// If the format is invalid.
pub fn review_format(text: &str) -> Result<Option<FormatMistake>, String> {
    format(&zoned(PROBE), text)?;
    let Some((problem, is_certain)) = problem(text) else { return Ok(None) };
    Ok(Some(FormatMistake { problem, suggestion: suggestion(text), is_certain }))
}

/// Validates a format, and suggests a correction for a likely mistake. For example, `YYYY-MM-DD`
/// means the week-based year and the day of the year.
///
/// # Errors
///
/// If the format is invalid.
pub fn check_format(text: &str) -> Result<Option<String>, String> {
    Ok(review_format(text)?.filter(|found| found.is_certain).and_then(|found| found.suggestion))
}

/// Whether a format ends a time with `Z`, the mark of UTC, whatever the zone of that time.
#[must_use]
pub fn claims_utc(text: &str) -> bool {
    let east = PROBE.to_zoned_datetime(TimeZone::fixed(jiff::tz::offset(2))).unwrap_or_default();
    let shown = format(&east, text).unwrap_or_default();
    let before_mark = shown.strip_suffix('Z').unwrap_or_default();
    before_mark.contains("17") && before_mark.ends_with(|char: char| char.is_ascii_digit())
}

fn zoned(time: DateTime) -> ZonedDateTime {
    time.to_zoned_datetime(TimeZone::UTC).unwrap_or_default()
}

fn problem(text: &str) -> Option<(String, bool)> {
    let show = |time: DateTime| format(&zoned(time), text).unwrap_or_default();
    let day = |year, month, day| show(datetime(year, month, day, 0, 0, 0, 0));
    let gives =
        |time: DateTime| format!("it gives {:?} for {}", show(time), time.strftime("%F %T"));
    let shown = UNITS.map(|(_, other)| show(other) != show(PROBE));
    let [has_year, has_month, has_day, has_hour, has_minute, ..] = shown;
    let (first, last) = (shown.iter().position(|it| *it)?, shown.iter().rposition(|it| *it)?);
    if let Some(gap) = (first..last).find(|&unit| !shown[unit]) {
        let (small, missing) = (UNITS[last].0, UNITS[gap].0);
        return Some((format!("shows the {small}, but not the {missing}: {}", gives(PROBE)), true));
    }
    // A format may show the weekday or the week alone, and these change with the year too.
    let tells_years = has_year && show(PROBE).contains("27");
    if tells_years && day(2027, 1, 1) == day(2026, 1, 1) {
        let problem = format!("shows the year of the week: it gives {:?}", day(2027, 1, 1));
        return Some((format!("{problem} for 1 January 2027"), has_month));
    }
    if tells_years && has_day && day(2024, 12, 30) == day(2024, 1, 1) {
        let problem = format!("mixes a year with a week number: it gives {:?}", day(2024, 1, 1));
        return Some((format!("{problem} for both 1 January and 30 December 2024"), false));
    }
    let position = |digits: &str| show(PROBE).find(digits);
    let in_february = day(2027, 2, 9);
    if position("327").is_some() && position("11").is_some() && !in_february.contains('9') {
        let problem = format!("shows the day of the year: it gives {in_february:?}");
        return Some((format!("{problem} for 9 February 2027"), !in_february.contains("040")));
    }
    if has_hour && show(PROBE) == show(datetime(2027, 11, 23, 5, 48, 39, 0)) {
        return Some((format!("has a 12-hour clock without AM or PM: {}", gives(PROBE)), true));
    }
    let hour = position("17").filter(|_| has_hour)?;
    let is_swapped = has_minute && position("48").is_some_and(|minute| minute < hour);
    let is_repeated = !has_minute && show(PROBE)[hour..].starts_with("17:11");
    (is_swapped || is_repeated).then(|| {
        (format!("confuses the month with the minute: {}", gives(PROBE)), is_repeated || has_day)
    })
}

/// Finds the fewest changes of a field to its look-alike that leave no problem.
fn suggestion(text: &str) -> Option<String> {
    let fields = look_alikes(text);
    let mut choices: Vec<u32> = (1..1 << fields.len()).collect();
    choices.retain(|choice| choice.count_ones() <= CHANGES_MAX);
    choices.sort_by_key(|choice| choice.count_ones());
    let changed = |choice: u32| {
        let mut changed = text.to_owned();
        for (_, (at, other)) in (0..).zip(&fields).filter(|(bit, _)| choice >> bit & 1 == 1) {
            changed.replace_range(*at..at + other.len(), other);
        }
        changed
    };
    let is_valid = |changed: &String| format(&zoned(PROBE), changed).is_ok();
    choices.into_iter().map(changed).filter(is_valid).find(|changed| problem(changed).is_none())
}

/// Returns the offset of each field that is easily confused, with the letters of the other field.
fn look_alikes(text: &str) -> Vec<(usize, String)> {
    let is_strftime = text.contains('%');
    let pairs = if is_strftime { "GY gy Mm mM IH jd" } else { "Yy Dd Mm mM hH Ss" };
    let (mut fields, mut at, mut is_quoted) = (Vec::new(), 0, false);
    for run in text.as_bytes().chunk_by(|a, b| a == b && a.is_ascii_alphabetic()) {
        is_quoted ^= run == b"'" && !is_strftime;
        let is_field = if is_strftime { text.as_bytes()[..at].ends_with(b"%") } else { !is_quoted };
        let pair = pairs.split(' ').find(|pair| is_field && pair.as_bytes()[0] == run[0]);
        fields.extend(
            pair.map(|pair| (at, pair[1..].repeat(if is_strftime { 1 } else { run.len() }))),
        );
        at += run.len();
    }
    fields.truncate(CANDIDATES_MAX);
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corrects_formats_that_lose_or_confuse_a_unit() {
        for (wrong, right) in [
            ("YYYYMMdd", "yyyyMMdd"),
            ("YYYY-MM", "yyyy-MM"),
            ("YYYY-MM-DD", "yyyy-MM-dd"),
            ("yyyy-MM-DD", "yyyy-MM-dd"),
            ("yyyy-mm-dd", "yyyy-MM-dd"),
            ("yyyymm", "yyyyMM"),
            ("dd/mm/yyyy", "dd/MM/yyyy"),
            ("yyyy-mm-dd HH:mm", "yyyy-MM-dd HH:mm"),
            ("yyyy-mm-dd HH:MM", "yyyy-MM-dd HH:mm"),
            ("yyyy-MM-dd HH:MM", "yyyy-MM-dd HH:mm"),
            ("yyyy-MM-dd'T'hh:mm", "yyyy-MM-dd'T'HH:mm"),
            ("HH:mm:SS", "HH:mm:ss"),
            ("YYYY-MM-DD HH:MM:SS", "yyyy-MM-dd HH:mm:ss"),
            ("yyyy年mm月dd日", "yyyy年MM月dd日"),
            ("%Y-%M-%d", "%Y-%m-%d"),
            ("%G%m%d", "%Y%m%d"),
            ("%H:%m:%S", "%H:%M:%S"),
            ("%F %I:%M", "%F %H:%M"),
        ] {
            assert_eq!(check_format(wrong), Ok(Some(right.to_owned())), "{wrong}");
        }
    }

    #[test]
    fn accepts_ordinary_formats() {
        let all = "yyyy-MM-dd|yyMMdd|yyyyMMddHHmmssSSS|yyyy-MM-dd'T'HH:mm:ssXXX|YYYY-'W'ww|YYYY-ww-e|\
                   yyyy-DDD|yyyyMM'DD'|yyyy-'Q'Q|yyyy|MM|mm|HH|ww|EEE|EEEE HH:mm|MMM d|d MMMM yyyy|\
                   h:mm a|HH:mm dd.MM.yyyy|HHmmss|mm:ss|dd HH|VV|XXX||%Y-%m-%d|%s|%G-W%V|%Y%j|%c|%A|\
                   %Y/%m/%d/%H|%I:%M %p|%Y-%m-01|yyyyMMdd000000|%F %T%.f|%Y-%U";
        for fine in all.split('|') {
            assert_eq!(review_format(fine), Ok(None), "{fine}");
        }
        assert!(check_format("QQQ").unwrap_err().contains("unknown field `QQQ`"));
    }

    #[test]
    fn finds_a_fixed_mark_of_utc() {
        assert!(claims_utc("%Y-%m-%dT%H:%M:%SZ") && claims_utc("yyyyMMdd'T'HHmmss'Z'"));
        assert!(!claims_utc("yyyy-MM-dd'T'HH:mm:ssXXX") && !claims_utc("%FT00:00:00Z"));
    }

    #[test]
    fn formats_with_a_known_use_are_only_doubtful() {
        for format in ["yyyy-ww", "YYYY", "%Y%V", "yyyy/MM/DDD"] {
            let found = review_format(format).unwrap();
            assert_eq!(found.map(|found| found.is_certain), Some(false), "{format}");
        }
    }
}
