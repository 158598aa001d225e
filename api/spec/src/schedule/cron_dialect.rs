//! Rewrites cron patterns from other tools into the syntax that the scheduler evaluates.
//!
//! The rewritten pattern is what gets stored. A stored schedule therefore never changes its meaning,
//! and nodes of every release evaluate it alike. A pattern that needs no rewriting is stored
//! unchanged, so its definition keeps its id.

use quorate_expression::Dialect;

#[rustfmt::skip]
const MONTHS: [&str; 12] =
    ["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"];
pub(super) const WEEKDAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];

/// The value of `dialect`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Syntax {
    /// Matches a day if the day field or the weekday field does, as Kubernetes does too.
    #[default]
    Posix,
    /// Requires both fields to match if either starts with `*`, as Vixie cron and cronie do.
    Vixie,
    /// Has seconds, counts weekdays from 1, and lets ranges wrap around.
    Quartz,
}

impl Syntax {
    /// The dialect in which the rewritten pattern is evaluated.
    pub(super) fn stored(self) -> Dialect {
        if self == Self::Quartz { Dialect::Quartz } else { Dialect::Posix }
    }
}

/// One field of a pattern, with the values that it can hold.
#[derive(Clone, Copy, Debug)]
pub(super) struct Field<'t> {
    pub(super) name: &'static str,
    pub(super) text: &'t str,
    pub(super) first: u32,
    pub(super) last: u32,
    /// The names of the values, starting at `first`.
    names: &'static [&'static str],
}

/// Splits a pattern into fields. Returns none unless it has five to seven.
pub(super) fn fields(pattern: &str, syntax: Syntax) -> Vec<Field<'_>> {
    let sunday = u32::from(syntax == Syntax::Quartz);
    let all: [(&str, u32, u32, &[&str]); 7] = [
        ("second", 0, 59, &[]),
        ("minute", 0, 59, &[]),
        ("hour", 0, 23, &[]),
        ("day", 1, 31, &[]),
        ("month", 1, 12, &MONTHS),
        ("weekday", sunday, sunday + 6, &WEEKDAYS),
        ("year", 1970, 5000, &[]),
    ];
    let skipped = match pattern.split_whitespace().count() {
        5 => 1,
        6 | 7 => 0,
        _ => return Vec::new(),
    };
    let known = pattern.split_whitespace().zip(all.into_iter().skip(skipped));
    known
        .map(|(text, (name, first, last, names))| Field { name, text, first, last, names })
        .collect()
}

/// The text of the field with this name, or `*` if the pattern does not have it.
pub(super) fn text_of<'t>(fields: &[Field<'t>], name: &str) -> &'t str {
    fields.iter().find(|field| field.name == name).map_or("*", |field| field.text)
}

/// One item of a field's list: `START[-END][/STEP]`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Range<'t> {
    pub(super) start: &'t str,
    pub(super) end: Option<&'t str>,
    pub(super) step: Option<&'t str>,
}

impl<'t> Range<'t> {
    pub(super) fn of(item: &'t str) -> Self {
        let split = |text: &'t str, at: char| {
            text.split_once(at).map_or((text, None), |(a, b)| (a, Some(b)))
        };
        let (range, step) = split(item, '/');
        let (start, end) = split(range, '-');
        Self { start, end, step }
    }
}

/// Parses digits. Unlike `str::parse`, it does not accept a sign.
pub(super) fn number(text: &str) -> Option<u32> {
    let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse::<u16>().ok().filter(|_| is_digits).map(u32::from)
}

impl Field<'_> {
    /// The value of a name such as `MON`.
    pub(super) fn named(&self, text: &str) -> Option<u32> {
        let mut names = self.names.iter().zip(self.first..);
        names.find_map(|(name, value)| name.eq_ignore_ascii_case(text).then_some(value))
    }

    /// The value of a number or a name.
    pub(super) fn value(&self, text: &str) -> Option<u32> {
        number(text).or_else(|| self.named(text))
    }

    /// Splits a range that wraps around, such as `22-2`, in two. A step continues across the end.
    pub(super) fn unwrapped(&self, range: Range<'_>) -> Option<String> {
        let (start, end) = (self.value(range.start)?, self.value(range.end?)?);
        let step = range.step.map_or(Some(1), number).filter(|step| *step > 0)?;
        if self.name == "year" || start <= end || start > self.last || end < self.first {
            return None;
        }
        let show = |value: u32| match self.names.get((value - self.first) as usize) {
            Some(name) if number(range.start).is_none() => (*name).to_owned(),
            _ => value.to_string(),
        };
        let part = |from: u32, to: u32| match step {
            _ if from + step > to => show(from),
            1 => format!("{}-{}", show(from), show(to)),
            _ => format!("{}-{}/{step}", show(from), show(to)),
        };
        let resumed = self.first + (step - (self.last + 1 - start) % step) % step;
        let head = part(start, self.last);
        Some(if resumed <= end { format!("{head},{}", part(resumed, end)) } else { head })
    }

    /// Rewrites an item of a Quartz pattern, or returns `None` to keep it.
    fn quartz_item(&self, item: &str) -> Option<String> {
        match (self.name, Range::of(item)) {
            ("weekday", _) if item.eq_ignore_ascii_case("L") => Some("SAT".to_owned()),
            // The evaluator would count from the year 1.
            ("year", Range { start: "*" | "", end: None, step: Some(step) }) => {
                Some(format!("{}/{step}", self.first))
            }
            (_, range) => self.unwrapped(range),
        }
    }

    /// Rewrites an item from a crontab or from Kubernetes, or returns `None` to keep it.
    fn crontab_item(&self, item: &str, syntax: Syntax) -> Option<String> {
        let is_weekday = self.name == "weekday";
        match Range::of(item) {
            Range { start: "", end: None, step: Some(step) } => Some(format!("*/{step}")),
            Range { start, end: None, step: Some(step) } => {
                let last = self.value(start)?.max(self.last);
                Some(format!("{start}-{last}/{step}"))
            }
            Range { start, end: Some("0"), step: None } if is_weekday => {
                (self.value(start)? > 0).then(|| format!("{start}-7"))
            }
            // The evaluator would read `SUN-SUN` as the whole week.
            Range { start, end: Some(end), .. } if is_weekday && syntax == Syntax::Vixie => {
                (self.value(start)? == 0 && self.named(end)? == 0).then(|| "SUN".to_owned())
            }
            Range { .. } => None,
        }
    }
}

/// Whether a day or weekday field matches every day without restricting the other one.
pub(super) fn is_any(text: &str) -> bool {
    matches!(text, "*" | "?")
}

/// Whether Vixie cron requires both the day and the weekday to match, where others accept either.
pub(super) fn vixie_needs_both(fields: &[Field<'_>]) -> bool {
    let (day, weekday) = (text_of(fields, "day"), text_of(fields, "weekday"));
    let has_star = day.starts_with('*') || weekday.starts_with('*');
    has_star && !is_any(day) && !is_any(weekday) && !weekday.starts_with('+')
}

/// Splits off a leading `CRON_TZ=ZONE` or `TZ=ZONE`.
pub(crate) fn split_zone(text: &str) -> (Option<&str>, &str) {
    let text = text.trim();
    let Some(rest) = text.strip_prefix("CRON_TZ=").or_else(|| text.strip_prefix("TZ=")) else {
        return (None, text);
    };
    let (zone, pattern) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
    (Some(zone.trim_matches(['"', '\''])), pattern.trim_start())
}

/// Returns the pattern to store. Invalid items are kept, for the parser to report.
pub(super) fn rewrite(pattern: &str, syntax: Syntax) -> String {
    let fields = fields(pattern, syntax);
    let rewrite_field = |field: &Field<'_>| {
        let items = field.text.split(',').map(|item| {
            let rewritten = match syntax {
                // The evaluator accepts a bare `*` only as the whole field.
                _ if item == "*" && field.text != "*" => Some("*/1".to_owned()),
                Syntax::Quartz => field.quartz_item(item),
                Syntax::Posix | Syntax::Vixie => field.crontab_item(item, syntax),
            };
            rewritten.unwrap_or_else(|| item.to_owned())
        });
        let text = items.collect::<Vec<_>>().join(",");
        match field.name {
            "weekday" if syntax == Syntax::Vixie && vixie_needs_both(&fields) => format!("+{text}"),
            // Kubernetes reads `?` as `*` in every field.
            "minute" | "hour" | "month" if fields.len() == 5 => text.replace('?', "*"),
            _ => text,
        }
    };
    let rewritten: Vec<String> = fields.iter().map(rewrite_field).collect();
    if fields.iter().zip(&rewritten).all(|(field, text)| field.text == text) {
        return pattern.to_owned();
    }
    rewritten.join(" ")
}
