//! Reads numbers and dates as spreadsheets write them in different countries.
//!
//! A value with two readings is accepted only if an option, or an earlier value of its column, has
//! settled the question. A later value that contradicts the choice fails the copy.

use std::borrow::Cow;

use serde::Deserialize;

use crate::copy::number::{Decimal, is_digits};

/// Thousands separators other than the point and the comma.
const SEPARATORS: [char; 5] = [' ', '\u{a0}', '\u{202f}', '\'', '’'];

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum DateOrder {
    Dmy,
    Mdy,
}

/// The conventions of one column, as far as they are known.
#[derive(Clone, Copy, Default)]
pub(super) struct Locale {
    pub(super) decimal: Option<char>,
    pub(super) order: Option<DateOrder>,
    /// Whether `1.234` is a plain number, as it is in a file that has commas between its fields.
    pub(super) prefers_point: bool,
}

impl Locale {
    /// Rewrites a number with a decimal point and no separators. Other text stays as it is.
    pub(super) fn number<'t>(&mut self, text: &'t str) -> Result<Cow<'t, str>, &'static str> {
        if is_digits(text) {
            return Ok(text.into());
        }
        let (mark, number) = match (with_mark(text, '.'), with_mark(text, ','), self.decimal) {
            (None, None, _) => return Ok(text.into()),
            (Some(one), Some(other), _) if one == other => return Ok(one.into()),
            (Some(number), _, Some('.')) | (Some(number), None, None) => ('.', number),
            (_, Some(number), Some(',')) | (None, Some(number), None) => (',', number),
            (Some(number), _, None) if self.prefers_point && !text.contains(',') => ('.', number),
            (_, _, None) => {
                return Err("is ambiguous; set `decimal: point` or `decimal: comma` under `from`");
            }
            (_, _, Some(_)) => {
                return Err("has another decimal mark than earlier rows or `decimal` under `from`");
            }
        };
        self.decimal = Some(mark);
        Ok(number.into())
    }

    /// Rewrites the date at the start of a text as ISO 8601. Other text stays as it is.
    pub(super) fn date<'t>(&mut self, text: &'t str) -> Result<Cow<'t, str>, &'static str> {
        if text.len() == 8 && is_digits(text) {
            return Ok(format!("{}-{}-{}", &text[..4], &text[4..6], &text[6..]).into());
        }
        if text.split(['.', ',']).next().is_some_and(|days| days.len() == 5 && is_digits(days)) {
            return Err("looks like a spreadsheet's day number; format the cells as dates");
        }
        let Some(([first, second, third], time)) = date_parts(text) else { return Ok(text.into()) };
        let number = |part: &str| part.parse::<usize>().ok();
        let (year, month, day) = match (number(first), number(second)) {
            (Some(_), month) if first.len() == 4 => {
                (first, month.or_else(|| month_named(second)), number(third))
            }
            _ if third.len() == 2 => return Err("has a two-digit year; save it with four digits"),
            (None, day) => (third, month_named(first), day),
            (day, None) => (third, month_named(second), day),
            (Some(one), Some(other)) => match self.order_of(one, other, &text[first.len()..])? {
                DateOrder::Dmy => (third, Some(other), Some(one)),
                DateOrder::Mdy => (third, Some(one), Some(other)),
            },
        };
        let (Some(month), Some(day)) = (month, day) else { return Ok(text.into()) };
        Ok(format!("{year}-{month:02}-{day:02}{}", time.trim_start_matches([',', '日'])).into())
    }

    fn order_of(
        &mut self,
        first: usize,
        second: usize,
        rest: &str,
    ) -> Result<DateOrder, &'static str> {
        let evident = match (first > 12, second > 12) {
            (true, false) => Some(DateOrder::Dmy),
            (false, true) => Some(DateOrder::Mdy),
            (false, false) if first != second => None,
            _ => return Ok(DateOrder::Dmy),
        };
        // The countries that write dates with dots put the day first.
        let usual = rest.starts_with('.').then_some(DateOrder::Dmy);
        self.order = self.order.or(evident).or(usual);
        if evident.is_some() && evident != self.order {
            return Err("has another order than earlier rows or `date_order` under `from`");
        }
        self.order.ok_or("is ambiguous; set `date_order: dmy` or `date_order: mdy` under `from`")
    }
}

/// Reads a number with this decimal mark, whose whole part may be grouped.
fn with_mark(text: &str, mark: char) -> Option<String> {
    let unsigned = text.strip_prefix(['-', '−', '+']).unwrap_or(text);
    let sign = if text.starts_with(['-', '−']) { "-" } else { "" };
    let (whole, rest) =
        unsigned.split_at(unsigned.find([mark, 'e', 'E']).unwrap_or(unsigned.len()));
    let groups: Vec<&str> =
        whole.split(|char| matches!(char, '.' | ',') || SEPARATORS.contains(&char)).collect();
    if let [first, middle @ .., last] = &groups[..] {
        // In India, the groups before the last have two digits.
        let is_grouped = (1..=3).contains(&first.len())
            && !first.starts_with('0')
            && [2, 3].iter().any(|&size| middle.iter().all(|group| group.len() == size))
            && last.len() == 3;
        if !is_grouped || rest.contains(['e', 'E']) {
            return None;
        }
    }
    let number = format!("{sign}{}{}", groups.concat(), rest.replacen(mark, ".", 1));
    Decimal::parse(&number).map(|_| number)
}

/// Splits off the first three numbers or words.
fn date_parts(mut text: &str) -> Option<([&str; 3], &str)> {
    let mut parts = [""; 3];
    for (at, part) in parts.iter_mut().enumerate() {
        if at > 0 {
            text = text.trim_start_matches(['-', '/', '.', ',', ' ', '年', '月']);
        }
        let digits = text.bytes().take_while(u8::is_ascii_digit).count();
        let letters = text.bytes().take_while(u8::is_ascii_alphabetic).count();
        (*part, text) = text.split_at(digits.max(letters));
    }
    is_digits(parts[2]).then_some((parts, text))
}

fn month_named(name: &str) -> Option<usize> {
    let name = name.to_ascii_lowercase();
    MONTHS.iter().position(|month| name.len() >= 3 && month.starts_with(&name)).map(|at| at + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_with_one_reading_needs_no_option() {
        for (text, expected) in [
            ("1,5", "1.5"),
            ("0,125", "0.125"),
            ("-1.234,50", "-1234.50"),
            ("1,234,567", "1234567"),
            ("12,34,567.5", "1234567.5"),
            ("1\u{a0}234", "1234"),
            ("1,5E-3", "1.5E-3"),
            ("1.2.3", "1.2.3"),
        ] {
            assert_eq!(Locale::default().number(text).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn an_earlier_value_settles_the_reading_and_a_later_one_cannot_change_it() {
        let mut locale = Locale::default();
        assert!(locale.number("1.234").unwrap_err().contains("ambiguous"));
        assert!(locale.date("01/02/2026").unwrap_err().contains("ambiguous"));
        locale.number("2,5").unwrap();
        locale.date("1/13/2026").unwrap();
        assert_eq!(locale.number("1.234").unwrap(), "1234");
        assert_eq!(locale.date("01/02/2026 9:30").unwrap(), "2026-01-02 9:30");
        assert!(locale.number("2.5").is_err() && locale.date("13/1/2026").is_err());
    }

    #[test]
    fn a_date_with_one_reading_needs_no_option() {
        for text in ["2026/2/1", "01.02.2026", "1-Feb-2026", "February 1, 2026", "2026年2月1日"]
        {
            assert_eq!(Locale::default().date(text).as_deref(), Ok("2026-02-01"));
        }
    }
}
