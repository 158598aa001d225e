//! Describes common cron patterns in English.
//!
//! The description is built from the values that the parsed pattern matches, not from its text, so
//! it agrees with the scheduler on dialects, names and steps. A pattern that has no short and exact
//! description gets none.

use std::ops::RangeInclusive;

use croner::errors::CronError;
use croner::{CronPattern, Weekday};

/// The most times, days or months that a description lists.
const LISTED_MAX: usize = 4;

const WEEKDAYS: [(Weekday, &str); 7] = [
    (Weekday::Monday, "Monday"),
    (Weekday::Tuesday, "Tuesday"),
    (Weekday::Wednesday, "Wednesday"),
    (Weekday::Thursday, "Thursday"),
    (Weekday::Friday, "Friday"),
    (Weekday::Saturday, "Saturday"),
    (Weekday::Sunday, "Sunday"),
];

#[rustfmt::skip]
const MONTHS: [&str; 12] = [
    "January", "February", "March", "April", "May", "June", "July", "August", "September",
    "October", "November", "December",
];

/// A year whose January starts on a Monday.
const SAMPLE_YEAR: i32 = 2024;

const EVERY_DAY: &str = "every day";

/// The times of day of a pattern.
enum Times {
    /// A few times, such as `06:00 and 18:00`.
    Listed(String),
    /// A regular interval, such as `every 5 minutes`.
    Interval(String),
}

/// Returns a description that starts with a capital letter, such as `Every day at 02:30`.
pub(crate) fn describe(pattern: &CronPattern) -> Option<String> {
    // The parser has expanded aliases and replaced names with numbers.
    let fields: Vec<&str> = pattern.as_str().split_whitespace().collect();
    let ([_, _, day, _, weekday] | [_, _, _, day, _, weekday] | [_, _, _, day, _, weekday, "*"]) =
        fields[..]
    else {
        return None;
    };
    let days = days(pattern, day, weekday)?;
    let mut text = match times(pattern)? {
        Times::Listed(times) => format!("{days} at {times}"),
        Times::Interval(interval) if days == EVERY_DAY => interval,
        Times::Interval(interval) => format!("{interval}, {days}"),
    };
    text.get_mut(..1)?.make_ascii_uppercase();
    Some(text)
}

fn matching(
    all: RangeInclusive<u32>,
    is_match: impl Fn(u32) -> Result<bool, CronError>,
) -> Vec<u32> {
    all.filter(|&value| is_match(value).unwrap_or(false)).collect()
}

/// Returns the distance between the values, if there are several and they are evenly spaced.
fn step(values: &[u32]) -> Option<u32> {
    let step = values.get(1)? - values[0];
    values.windows(2).all(|pair| pair[1] - pair[0] == step).then_some(step)
}

/// Like [`step`], but the distance from the last value to the first of the next cycle counts too.
/// The minutes `*/7` have no such step, because 56 and 0 are 4 minutes apart.
fn cyclic_step(values: &[u32], cycle: u32) -> Option<u32> {
    let step = step(values)?;
    (values.last()? + step == values[0] + cycle).then_some(step)
}

fn every(step: u32, unit: &str) -> String {
    if step == 1 { format!("every {unit}") } else { format!("every {step} {unit}s") }
}

/// Joins one to [`LISTED_MAX`] items as `a, b and c`.
fn list(items: impl Iterator<Item = String>) -> Option<String> {
    let items: Vec<String> = items.take(LISTED_MAX + 1).collect();
    match items.split_last().filter(|_| items.len() <= LISTED_MAX)? {
        (only, []) => Some(only.clone()),
        (last, rest) => Some(format!("{} and {last}", rest.join(", "))),
    }
}

fn times(pattern: &CronPattern) -> Option<Times> {
    let seconds = matching(0..=59, |second| pattern.second_match(second));
    let minutes = matching(0..=59, |minute| pattern.minute_match(minute));
    let hours = matching(0..=23, |hour| pattern.hour_match(hour));
    if seconds != [0] {
        let is_constant = minutes.len() == 60 && hours.len() == 24 && seconds.first() == Some(&0);
        let step = cyclic_step(&seconds, 60).filter(|_| is_constant)?;
        return Some(Times::Interval(every(step, "second")));
    }
    let clock = |minute: u32| format!("{:02}:{:02}", minute / 60, minute % 60);
    let of_day: Vec<u32> =
        hours.iter().flat_map(|hour| minutes.iter().map(move |at| hour * 60 + at)).collect();
    if let Some(listed) = list(of_day.iter().copied().map(clock)) {
        return Some(Times::Listed(listed));
    }
    let (step, first, last) = (step(&of_day)?, of_day[0], *of_day.last()?);
    let interval = if step % 60 == 0 { every(step / 60, "hour") } else { every(step, "minute") };
    Some(Times::Interval(match cyclic_step(&of_day, 24 * 60) {
        Some(_) if first == 0 => interval,
        Some(60) => format!("{interval} at minute {first}"),
        _ => format!("{interval} from {} to {}", clock(first), clock(last)),
    }))
}

/// Describes the days. A pattern that restricts both the day and the weekday matches either, which
/// is easy to misread, so it gets no description.
fn days(pattern: &CronPattern, day: &str, weekday: &str) -> Option<String> {
    let is_plain = |field: &str| !field.contains(['L', 'W', '#', '+']);
    if !is_plain(weekday) || !(is_plain(day) || day == "L") {
        return None;
    }
    let months = matching(1..=12, |month| pattern.month_match(month));
    let names = months.iter().map(|&month| MONTHS[month as usize - 1].to_owned());
    let months = if months.len() == 12 { None } else { Some(list(names)?) };
    let in_january =
        |day: u32| pattern.day_match(SAMPLE_YEAR, 1, day, WEEKDAYS[(day as usize - 1) % 7].0);
    if pattern.is_dom_wildcard() {
        let weekdays = weekdays(&matching(1..=7, in_january))?;
        return Some(match months {
            Some(months) => format!("{weekdays} in {months}"),
            None => weekdays,
        });
    }
    if !pattern.is_dow_wildcard() {
        return None;
    }
    let months = months.as_deref().unwrap_or("every month");
    if day == "L" {
        return Some(format!("on the last day of {months}"));
    }
    let days = matching(1..=31, in_january);
    let plural = if days.len() == 1 { "" } else { "s" };
    Some(format!("on day{plural} {} of {months}", list(days.iter().map(u32::to_string))?))
}

/// Describes a set of weekdays, in which Monday is 1.
fn weekdays(days: &[u32]) -> Option<String> {
    let name = |&day: &u32| WEEKDAYS[day as usize - 1].1.to_owned();
    match days {
        _ if days.len() == 7 => Some(EVERY_DAY.to_owned()),
        [first, _, .., last] if step(days) == Some(1) => {
            Some(format!("{} to {}", name(first), name(last)))
        }
        _ => Some(format!("every {}", list(days.iter().map(name))?)),
    }
}

#[cfg(test)]
mod tests {
    use crate::cron::{ClockChange, Cron, Dialect, Repeated};
    use crate::time::Zone;

    fn words(pattern: &str, dialect: Dialect) -> Option<String> {
        Cron::read(pattern, dialect).unwrap().describe()
    }

    #[test]
    fn common_patterns_are_described() {
        for (pattern, expected) in [
            ("30 2 * * *", "Every day at 02:30"),
            ("@daily", "Every day at 00:00"),
            ("@hourly", "Every hour"),
            ("@weekly", "Every Sunday at 00:00"),
            ("@monthly", "On day 1 of every month at 00:00"),
            ("@yearly", "On day 1 of January at 00:00"),
            ("* * * * *", "Every minute"),
            ("* * * * * *", "Every second"),
            ("*/20 * * * * *", "Every 20 seconds"),
            ("*/5 * * * *", "Every 5 minutes"),
            ("17 * * * *", "Every hour at minute 17"),
            ("0 */2 * * *", "Every 2 hours"),
            ("15 */2 * * *", "Every 2 hours from 00:15 to 22:15"),
            ("0 */5 * * *", "Every 5 hours from 00:00 to 20:00"),
            ("0 */6 * * *", "Every day at 00:00, 06:00, 12:00 and 18:00"),
            ("* 3 * * *", "Every minute from 03:00 to 03:59"),
            ("*/15 9-17 * * MON-FRI", "Every 15 minutes from 09:00 to 17:45, Monday to Friday"),
            ("0 9 * * 1,4", "Every Monday and Thursday at 09:00"),
            ("0 9 * * 6,7", "Every Saturday and Sunday at 09:00"),
            ("0 9 * * 0-2", "Every Monday, Tuesday and Sunday at 09:00"),
            ("0 9 * * 0-6", "Every day at 09:00"),
            ("0 9 * DEC *", "Every day in December at 09:00"),
            ("0 9 1,15 * *", "On days 1 and 15 of every month at 09:00"),
            ("0 9 1 */3 *", "On day 1 of January, April, July and October at 09:00"),
            ("0 9 L * *", "On the last day of every month at 09:00"),
        ] {
            assert_eq!(words(pattern, Dialect::Posix).as_deref(), Some(expected), "{pattern}");
        }
    }

    #[test]
    fn patterns_without_an_exact_short_description_get_none() {
        for pattern in [
            "*/7 * * * *",
            "*/15 9,17 * * *",
            "*/20 * 9 * * *",
            "30 0 9 * * *",
            "0 9 */2 * *",
            "0 9 13 * FRI",
            "0 9 1-31 * FRI",
            "0 9 13 * +FRI",
            "0 9 15W * *",
            "0 9 LW * *",
            "0 9 1,L * *",
            "0 9 * * 5L",
            "0 9 * * 5#3",
            "0 9 * * 1,5#3",
            "0 0 9 * * * 2030",
        ] {
            assert_eq!(words(pattern, Dialect::Posix), None, "{pattern}");
        }
    }

    /// The named weekday must be the one on which the scheduler fires, in both dialects.
    #[test]
    fn weekday_numbers_follow_the_dialect() {
        let change = ClockChange { moves_skipped: true, repeated: Repeated::First };
        // 1 January 1970 was a Thursday.
        let names = ["Thursday", "Friday", "Saturday", "Sunday", "Monday", "Tuesday", "Wednesday"];
        for dialect in [Dialect::Posix, Dialect::Quartz] {
            for number in 1..=7 {
                let cron = Cron::read(&format!("0 0 9 ? * {number}"), dialect).unwrap();
                let day = cron.next(0, &Zone::default(), change).unwrap() / 86_400_000;
                let name = names[usize::try_from(day).unwrap()];
                assert_eq!(cron.describe().unwrap(), format!("Every {name} at 09:00"));
            }
        }
        assert_eq!(words("0 0 9 ? * 2-6 *", Dialect::Quartz).unwrap(), "Monday to Friday at 09:00");
    }
}
