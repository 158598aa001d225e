//! A line chart of one number over logical dates. Each point links to the task that produced it.

use std::fmt::{self, Write as _};

use askama::Template;
use askama::filters::HtmlSafe;
use quorate_wire::view::{DateNumbersView, NumberView};

use crate::console::translate::Translate;

/// The height of the drawing, in pixels.
const HEIGHT: f64 = 140.0;

/// With more dates, the points are drawn smaller.
const SPARSE_MAX: usize = 60;

#[derive(Template)]
#[template(path = "plot.html")]
pub(crate) struct Plot<'a> {
    /// Oldest first.
    dates: &'a [DateNumbersView],
    /// The number of each date.
    numbers: &'a [Option<&'a NumberView>],
    latest: &'a NumberView,
    median: String,
    /// The ends of the scale, which always includes zero.
    low: f64,
    high: f64,
}

impl HtmlSafe for Plot<'_> {}

impl<'a> Plot<'a> {
    /// Returns `None` if no date has a number.
    pub(crate) fn new(
        dates: &'a [DateNumbersView],
        numbers: &'a [Option<&'a NumberView>],
    ) -> Option<Self> {
        let mut sorted: Vec<&NumberView> = numbers.iter().copied().flatten().collect();
        let latest = *sorted.last()?;
        sorted.sort_unstable_by(|one, other| value(one).total_cmp(&value(other)));
        let low = 0.0 - round_up(-value(sorted[0]));
        let high = round_up(value(sorted[sorted.len() - 1]));
        let high = if high > low { high } else { 1.0 };
        let (below, above) = (sorted[(sorted.len() - 1) / 2], sorted[sorted.len() / 2]);
        // Rounding to 15 digits removes the error of binary fractions.
        let between = format!("{:.14e}", value(below).midpoint(value(above))).parse::<f64>();
        let between = between.ok().filter(|_| below.value != above.value);
        let median = between.map_or_else(|| above.value.to_string(), |it| it.to_string());
        Some(Self { dates, numbers, latest, median, low, high })
    }

    fn is_dense(&self) -> bool {
        self.dates.len() > SPARSE_MAX
    }

    /// Returns the position of a date, in thousandths of the width.
    fn x(&self, date: &DateNumbersView) -> u64 {
        let ms = |date: &DateNumbersView| date.logical_time.0.0;
        let (first, last) = (ms(&self.dates[0]), ms(&self.dates[self.dates.len() - 1]));
        ((ms(date) - first).saturating_mul(1_000)).checked_div(last - first).unwrap_or(500)
    }

    #[expect(clippy::cast_possible_truncation, reason = "the result is within the height")]
    fn y(&self, number: &NumberView) -> i32 {
        // Halves, because the difference of two large numbers can overflow.
        let share = (self.high / 2.0 - value(number) / 2.0) / (self.high / 2.0 - self.low / 2.0);
        (share * HEIGHT).round() as i32
    }

    /// Returns the path of the line, which has a gap at each date without a number.
    fn line(&self) -> String {
        let (mut path, mut is_joined) = (String::new(), false);
        for (date, number) in self.dates.iter().zip(self.numbers) {
            if let Some(number) = number {
                let step = if is_joined { 'L' } else { 'M' };
                let _ = write!(path, "{step}{} {}", self.x(date), self.y(number));
            }
            is_joined = number.is_some();
        }
        path
    }

    /// Returns each point with the edges, in percent, between which it is the nearest.
    fn points(&self) -> Vec<(&DateNumbersView, &NumberView, f64, f64)> {
        let all = self.dates.iter().zip(self.numbers);
        let all = Vec::from_iter(all.filter_map(|(date, number)| Some((date, (*number)?))));
        let edge = |at: usize| match (at.checked_sub(1), all.get(at)) {
            (None, _) => -1.0,
            (_, None) => 101.0,
            (Some(before), Some(next)) => (self.x(all[before].0) + self.x(next.0)) as f64 / 20.0,
        };
        all.iter().enumerate().map(|(at, it)| (it.0, it.1, edge(at), edge(at + 1))).collect()
    }

    /// Returns the labels of the scale, from the top.
    fn scale(&self) -> [String; 3] {
        [self.high, self.high.midpoint(self.low), self.low].map(|mark| {
            // Rounding to three digits removes the error of binary fractions.
            let rounded: f64 = format!("{mark:.2e}").parse().unwrap_or(mark);
            let is_usual = rounded == 0.0 || (1e-4..1e12).contains(&rounded.abs());
            if is_usual { grouped(rounded) } else { format!("{rounded:e}") }
        })
    }

    /// Returns the labels of the dates, each with its position and anchor.
    fn ticks(&self) -> Vec<(u64, String, &str)> {
        let tick = |at: usize, anchor| (self.x(&self.dates[at]), day(&self.dates[at]), anchor);
        let last = self.dates.len() - 1;
        if last == 0 {
            return vec![tick(0, "middle")];
        }
        let inner = [last / 4, last / 2, last * 3 / 4].map(|at| tick(at, "middle"));
        let mut ticks = vec![tick(0, "start")];
        for inner in inner {
            if inner.0 >= ticks[ticks.len() - 1].0 + 200 && inner.0 <= 800 {
                ticks.push(inner);
            }
        }
        ticks.push(tick(last, "end"));
        ticks
    }
}

/// Returns a local date without its offset, and without the time if that is midnight.
pub(crate) fn day(date: &DateNumbersView) -> String {
    let minute = date.local.get(.."2026-11-20T10:30".len()).unwrap_or(&date.local);
    minute.trim_end_matches("T00:00").replace('T', " ")
}

fn value(number: &NumberView) -> f64 {
    number.value.as_f64().unwrap_or(0.0)
}

/// Returns a round number that is at least `value`, or zero for a negative value.
fn round_up(value: f64) -> f64 {
    if value <= 0.0 {
        return 0.0;
    }
    let unit = 10_f64.powf(value.log10().floor());
    let steps = [1.0, 1.2, 1.6, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0].into_iter();
    steps.map(|step| step * unit).find(|it| *it >= value && it.is_finite()).unwrap_or(value)
}

/// Formats a number with commas between the thousands.
pub(crate) fn grouped(number: impl fmt::Display) -> String {
    let mut text = number.to_string();
    let start = usize::from(text.starts_with('-'));
    let mut at =
        text[start..].find(|it: char| !it.is_ascii_digit()).map_or(text.len(), |at| start + at);
    while at > start + 3 {
        at -= 3;
        text.insert(at, ',');
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn drawn(values: &[Value]) -> (String, [String; 3]) {
        let date = |(at, value): (usize, &Value)| {
            let run = quorate_model::RunId::default();
            let numbers = Vec::from_iter(
                (!value.is_null()).then(|| json!({"task": "a", "value": value, "run": run})),
            );
            let time = format!("2026-01-0{}T00:00:00Z", at + 1);
            json!({"logical_time": time, "local": time, "state": "succeeded", "numbers": numbers})
        };
        let dates: Vec<DateNumbersView> =
            serde_json::from_value(values.iter().enumerate().map(date).collect()).unwrap();
        let numbers: Vec<_> = dates.iter().map(|date| date.numbers.first()).collect();
        let plot = Plot::new(&dates, &numbers).unwrap();
        (plot.line(), plot.scale())
    }

    #[test]
    fn line_has_gaps_and_the_scale_includes_zero() {
        let (line, scale) =
            drawn(&[json!(2000), json!(200), json!(null), json!(1000), json!(2000)]);
        assert_eq!(line, "M0 0L250 126M750 70L1000 0");
        assert_eq!(scale, ["2,000", "1,000", "0"]);
        assert_eq!(
            drawn(&[json!(0)]),
            ("M500 140".to_owned(), ["1", "0.5", "0"].map(String::from))
        );
        assert_eq!(drawn(&[json!(-0.29), json!(-0.1)]).1, ["0", "-0.15", "-0.3"]);
        assert_eq!(drawn(&[json!(f64::MIN), json!(f64::MAX)]).0, "M0 140L1000 0");
    }

    #[test]
    fn only_the_whole_part_is_grouped() {
        assert_eq!(
            [grouped(-123), grouped(1_234_567), grouped(-1234.5678)],
            ["-123", "1,234,567", "-1,234.5678"]
        );
    }
}
