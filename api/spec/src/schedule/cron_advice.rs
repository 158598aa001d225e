//! Explains cron patterns that are invalid, or that mean something else in another tool.

use quorate_expression::{Cron, CronError, Dialect};
use quorate_model::workflow::validate::PATTERN_BYTES_MAX;

use crate::warning::Warning;

use super::cron_dialect::{
    Field, Range, Syntax, WEEKDAYS, fields, is_any, number, rewrite, text_of, vixie_needs_both,
};

/// A message and a suggested fix.
type Advice = (String, String);

#[rustfmt::skip]
const LONG_WEEKDAYS: [&str; 7] =
    ["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"];

/// Returns the pattern to store, or why `pattern` is invalid.
pub(super) fn checked(pattern: &str, syntax: Syntax) -> Result<String, Advice> {
    let (stored, fields) = (rewrite(pattern, syntax), fields(pattern, syntax));
    let Err(mut error) = Cron::read(&stored, syntax.stored()) else {
        return unusable(&stored, &fields, syntax).map_or(Ok(stored), Err);
    };
    if let Some(advice) = foreign_line(pattern).or_else(|| wrong_count(fields.len(), syntax)) {
        return Err(advice);
    }
    let mut help = pattern.strip_prefix("every ").map(|rest| format!("use @every {}", rest.trim()));
    if let CronError::Field { field: name, text, .. } = &mut error
        && let Some(field) = fields.iter().find(|field| field.name == *name)
    {
        // Quote the field as it was written, not as it was rewritten.
        field.text.clone_into(text);
        help = field.text.split(',').find_map(|item| item_hint(field, item, syntax));
    }
    let example = match syntax {
        Syntax::Quartz => "0 0 2 ? * MON-FRI",
        Syntax::Posix | Syntax::Vixie => "0 2 * * MON-FRI",
    };
    let example = || format!("for example, {example:?} runs at 02:00 on weekdays");
    Err((error.to_string(), help.unwrap_or_else(example)))
}

/// Finds a problem in a pattern that the parser accepts.
fn unusable(stored: &str, fields: &[Field<'_>], syntax: Syntax) -> Option<Advice> {
    if stored.len() > PATTERN_BYTES_MAX {
        let bytes = stored.len();
        let message =
            format!("the expanded pattern is {bytes} bytes; the limit is {PATTERN_BYTES_MAX}");
        return Some((message, "use fewer list items, or several schedules".to_owned()));
    }
    let is_last = text_of(fields, "weekday").eq_ignore_ascii_case("L");
    if is_last && is_any(text_of(fields, "day")) && syntax != Syntax::Quartz {
        let help = "use SAT, which is its meaning in Quartz, or FRIL for the month's last Friday";
        return Some(("weekday \"L\" matches no day".to_owned(), help.to_owned()));
    }
    wrong_count(fields.len(), syntax)
}

fn wrong_count(count: usize, syntax: Syntax) -> Option<Advice> {
    let (message, help) = match (syntax, count) {
        (Syntax::Quartz, 5) => (
            "a Quartz pattern must have 6 fields with seconds first, or 7 with the year last",
            "add the seconds in front, or remove `dialect: quartz`",
        ),
        (Syntax::Vixie, 6 | 7) => (
            "a Vixie cron pattern must have 5 fields (minute, hour, day, month, weekday)",
            "remove `dialect: vixie` to use seconds or a year",
        ),
        _ => return None,
    };
    Some((format!("{message}; found {count}"), help.to_owned()))
}

/// Recognizes a whole crontab line or an Amazon EventBridge expression.
fn foreign_line(text: &str) -> Option<Advice> {
    let words: Vec<&str> = text.split_whitespace().collect();
    if words.first()?.eq_ignore_ascii_case("@reboot") {
        return Some((
            "`@reboot` is not supported, because it is not a time".to_owned(),
            "use a time such as @daily, or start runs on events with `triggers`".to_owned(),
        ));
    }
    let inner = text.strip_prefix("cron(").and_then(|rest| rest.strip_suffix(')'));
    let with_seconds = format!("0 {}", inner.unwrap_or(text).trim());
    let is_valid = |text: &str, syntax| Cron::read(&rewrite(text, syntax), syntax.stored()).is_ok();
    if words.len() == 6
        && [words[2], words[4]].contains(&"?")
        && is_valid(&with_seconds, Syntax::Quartz)
    {
        return Some((
            "this looks like an Amazon EventBridge pattern, which has a year but no seconds"
                .to_owned(),
            format!("write `{{cron: {with_seconds:?}, dialect: quartz}}`"),
        ));
    }
    let (schedule, rest) = words.split_at_checked(if text.starts_with('@') { 1 } else { 5 })?;
    let schedule = schedule.join(" ");
    let is_time = schedule == "@midnight" || is_valid(&schedule, Syntax::Posix);
    // The rest is not quoted, because a command may hold a password.
    (is_time && is_command(rest.first()?)).then(|| {
        (
            "the schedule is followed by a user, a command or a comment, as in a crontab"
                .to_owned(),
            format!("keep only {schedule:?} here, and put the command under `run`"),
        )
    })
}

/// Whether the word after five fields starts a crontab command, rather than being a sixth field.
fn is_command(word: &str) -> bool {
    let name = word.split(|char: char| !char.is_ascii_alphabetic()).next().unwrap_or_default();
    if name.is_empty() {
        return word.starts_with(['/', '.', '~', '$', '#', '(', '[', '{', '"', '\'']);
    }
    let is_weekday = name.len() >= 3
        && LONG_WEEKDAYS.iter().any(|day| day.starts_with(&name.to_ascii_lowercase()));
    word.contains('=') || (!is_weekday && name.contains(|char: char| char.is_ascii_lowercase()))
}

/// The fix for an invalid list item, if it is a known mistake.
fn item_hint(field: &Field<'_>, item: &str, syntax: Syntax) -> Option<String> {
    let range = Range::of(item);
    if range.start.eq_ignore_ascii_case("L") && range.end.is_some() {
        return Some(format!("{item} is not supported; use L for the last day, or a number"));
    }
    if let Some((from, to)) = item.split_once('~') {
        let (from, to) =
            (field.value(from).unwrap_or(field.first), field.value(to).unwrap_or(field.last));
        return Some(format!("use H({from}-{to}) for a value derived from the workflow name"));
    }
    let is_weekday = field.name == "weekday";
    if syntax == Syntax::Quartz && is_weekday && [Some(range.start), range.end].contains(&Some("0"))
    {
        return Some("Quartz counts weekdays from 1 (SUN) to 7 (SAT); use names".to_owned());
    }
    for name in [range.start].into_iter().chain(range.end).filter(|name| name.len() > 4) {
        if let Some(short) = name.get(..3).filter(|short| field.named(short).is_some()) {
            return Some(format!("use three-letter names, such as {}", short.to_uppercase()));
        }
    }
    let ends_on_sunday = is_weekday && range.end.and_then(|end| field.value(end)) == Some(0);
    let split = field.unwrapped(range).filter(|_| syntax != Syntax::Quartz && !ends_on_sunday)?;
    Some(format!("write {split} instead of {item}; ranges wrap around only with `dialect: quartz`"))
}

/// Finds the parts of a valid pattern that may not mean what its author expects.
pub(super) fn warnings(pattern: &str, syntax: Syntax) -> Vec<(Warning, Advice)> {
    let fields = fields(pattern, syntax);
    let steps = fields.iter().filter_map(oversized_step);
    let mut found: Vec<_> = steps.map(|it| (Warning::OversizedCronStep, it)).collect();
    if syntax == Syntax::Quartz {
        let quirks = fields.iter().filter_map(step_after_name);
        let quirks = quirks.chain(day_and_weekday(&fields)).chain(missing_nearest_day(&fields));
        found.extend(quirks.map(|it| (Warning::QuartzCronQuirk, it)));
    }
    found
}

/// Explains why a valid pattern needs a `dialect`, if it does.
pub(super) fn ambiguity(pattern: &str) -> Option<Advice> {
    let fields = fields(pattern, Syntax::Posix);
    let looks_like_quartz = fields.len() == 7 || (fields.len() == 6 && pattern.contains('?'));
    if looks_like_quartz
        && let Some(message) = shifted_weekdays(&fields).or_else(|| year_step(&fields))
    {
        let help = format!(
            "write `{{cron: {pattern:?}, dialect: quartz}}` if the pattern comes from Quartz; \
             `dialect: posix` keeps the current meaning"
        );
        return Some((message, help));
    }
    if fields.len() == 5 && vixie_needs_both(&fields) {
        let (day, weekday) = (text_of(&fields, "day"), text_of(&fields, "weekday"));
        let message = format!(
            "this schedule fires when either day {day:?} or weekday {weekday:?} matches; Vixie \
             cron and cronie require both"
        );
        let help = format!(
            "write `{{cron: {pattern:?}, dialect: vixie}}` to require both; `dialect: posix` \
             keeps the current meaning"
        );
        return Some((message, help));
    }
    either_day(pattern)
}

/// `0 10 1-7 * MON` reads like the first Monday of a month, but fires ten times.
fn either_day(pattern: &str) -> Option<Advice> {
    let fields = fields(pattern, Syntax::Posix);
    let (day, weekday) = (text_of(&fields, "day"), text_of(&fields, "weekday"));
    if is_any(day) || is_any(weekday) || weekday.starts_with('+') {
        return None;
    }
    let week = ["1-7", "8-14", "15-21", "22-28"].iter().position(|days| *days == day);
    let both = match week.filter(|_| weekday.chars().all(char::is_alphanumeric)) {
        Some(week) => format!("`*` as the day and `{weekday}#{}` as the weekday", week + 1),
        None => format!("`+{weekday}` as the weekday"),
    };
    let message = format!(
        "the pattern does not say whether day {day:?} and weekday {weekday:?} must both match"
    );
    Some((
        message,
        format!(
            "for both, write {both}; for either, write `{{cron: {pattern:?}, dialect: posix}}`"
        ),
    ))
}

/// `*/90` in the minutes fires every hour, not every 90 minutes.
fn oversized_step(field: &Field<'_>) -> Option<Advice> {
    let Field { name, text, first, last, .. } = *field;
    let unit = ["second", "minute", "hour", "day"].contains(&name).then(|| &name[..1])?;
    let range = Range::of(text);
    let step = number(range.step?).filter(|step| *step > last + 1 - first)?;
    let only = number(range.start).unwrap_or(first);
    let message = format!("{name} {text:?} matches only {name} {only}: the step exceeds the range");
    Some((message, format!("for a fixed interval, use `every: {step}{unit}`")))
}

/// Says which days the weekday numbers select here and in Quartz, if the field has numbers.
fn shifted_weekdays(fields: &[Field<'_>]) -> Option<String> {
    let text = text_of(fields, "weekday");
    let spell = |dialect: Dialect| {
        let (mut spelled, mut before) = (String::new(), ',');
        for char in text.chars() {
            // A digit after `/` or `#` is a count, not a weekday.
            match char.to_digit(10).filter(|_| matches!(before, ',' | '-')) {
                Some(day) => {
                    // Quartz has no weekday 0, so such a pattern does not come from there.
                    let day = day.checked_sub(u32::from(dialect == Dialect::Quartz))?;
                    spelled.push_str(WEEKDAYS[day as usize % WEEKDAYS.len()]);
                }
                None => spelled.push(char),
            }
            before = char;
        }
        Some(spelled)
    };
    let (here, there) = (spell(Dialect::Posix)?, spell(Dialect::Quartz)?);
    (here != there).then(|| {
        format!("weekday {text:?} means {here} in the default dialect, but {there} in Quartz")
    })
}

fn year_step(fields: &[Field<'_>]) -> Option<String> {
    let text = text_of(fields, "year");
    (text.starts_with(['*', '/']) && number(Range::of(text).step?)? > 1).then(|| {
        format!(
            "year {text:?} counts from the year 1 in the default dialect, but from 1970 in Quartz"
        )
    })
}

fn step_after_name(field: &Field<'_>) -> Option<Advice> {
    let item = field.text.split(',').find(|item| {
        let range = Range::of(item);
        field.named(range.start).is_some() && range.step.is_some_and(|step| step != "1")
    })?;
    let message =
        format!("the step in {item:?} applies here, but Quartz ignores a step after a name");
    Some((message, "use numbers to keep the step, or remove the step".to_owned()))
}

fn day_and_weekday(fields: &[Field<'_>]) -> Option<Advice> {
    let (day, weekday) = (text_of(fields, "day"), text_of(fields, "weekday"));
    (!is_any(day) && !is_any(weekday) && !weekday.starts_with('+')).then(|| {
        let message = format!(
            "this schedule fires when either day {day:?} or weekday {weekday:?} matches; Quartz \
             refuses a pattern with both"
        );
        (message, format!("put `?` in one of the fields, or write +{weekday} to require both"))
    })
}

/// Releases of Quartz disagree about `31W` in a shorter month. The current source skips the month,
/// as we do. Quartz 2.3 takes the 1st of the next month for the 31st, and so fires on a final Friday.
fn missing_nearest_day(fields: &[Field<'_>]) -> Option<Advice> {
    let month = fields.iter().find(|field| field.name == "month")?;
    let shortest = match month.value(month.text) {
        None | Some(2) => 28,
        Some(4 | 6 | 9 | 11) => 30,
        Some(_) => 31,
    };
    let mut items = text_of(fields, "day").split(',');
    let day = items
        .find_map(|item| number(item.strip_suffix(['W', 'w'])?).filter(|day| *day > shortest))?;
    let message = format!(
        "{day}W skips months that have no day {day}; Quartz 2.3 fires on day {} of such a month if \
         it is a Friday",
        day - 1
    );
    Some((message, "use LW for the last weekday of every month".to_owned()))
}
