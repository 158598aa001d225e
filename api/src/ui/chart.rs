//! A column chart of durations, with a table of the same data.

use askama::Template;
use askama::filters::HtmlSafe;

use super::mark;

/// The height of the chart, in pixels.
const HEIGHT: u64 = 72;

/// Minimum number of column slots, so that a few columns do not fill the whole width.
const SLOTS_MIN: usize = 60;

/// Possible scale maximums, in milliseconds. Each is a round duration, and so is its half.
const SCALES: [u64; 25] = [
    2, 4, 10, 20, 40, 100, 200, 400, 1_000, 2_000, 4_000, 10_000, 20_000, 40_000, 60_000, 120_000,
    240_000, 600_000, 1_200_000, 2_400_000, 3_600_000, 7_200_000, 14_400_000, 43_200_000,
    86_400_000,
];

/// A series of durations.
#[derive(Clone, Debug, Template)]
#[template(path = "chart.html")]
pub(super) struct Chart {
    title: &'static str,
    /// Explains the colors.
    legend: &'static str,
    /// The table's column headings. The first column is the time.
    heads: &'static [&'static str],
    columns: Vec<Column>,
    /// The scale maximum, in milliseconds.
    end: u64,
}

impl HtmlSafe for Chart {}

/// A chart column and its table row.
#[derive(Clone, Debug, Default)]
pub(super) struct Column {
    /// The total height, in milliseconds.
    pub(super) most: u64,
    /// The height of the solid part, in milliseconds.
    pub(super) usual: u64,
    /// The state that determines the color.
    pub(super) state: &'static str,
    pub(super) cells: Vec<String>,
}

impl Chart {
    pub(super) fn new(
        title: &'static str,
        legend: &'static str,
        heads: &'static [&'static str],
        columns: Vec<Column>,
    ) -> Self {
        let most = columns.iter().map(|column| column.most).max().unwrap_or(0);
        let end = SCALES.into_iter().find(|&end| end >= most).unwrap_or(most);
        Self { title, legend, heads, columns, end }
    }

    /// Converts a number of columns to a percentage of the width.
    fn part(&self, columns: f64) -> String {
        format!("{:.2}", columns * 100.0 / self.columns.len().max(SLOTS_MIN) as f64)
    }

    /// Returns each column with its left offset.
    fn placed(&self) -> impl Iterator<Item = (String, &Column)> {
        self.columns.iter().enumerate().map(|(at, column)| (self.part(at as f64), column))
    }

    /// Returns a value's height in pixels: at least 1, so that every column is visible.
    fn height(&self, value: &u64) -> u64 {
        (value.saturating_mul(HEIGHT) / self.end).max(1)
    }

    fn top(&self, value: &u64) -> u64 {
        HEIGHT - self.height(value)
    }

    /// Returns the midpoint of the scale, in milliseconds.
    fn half(&self) -> u64 {
        self.end / 2
    }

    /// Returns the times of the first and last columns.
    fn ends(&self) -> Option<(&String, &String)> {
        self.columns.first()?.cells.first().zip(self.columns.last()?.cells.first())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scale_is_round_and_smallest_column_is_visible() {
        let column = |most| Column { most, ..Column::default() };
        let chart = Chart::new("", "", &[], vec![column(0), column(1_300), column(1_000)]);
        assert_eq!((chart.end, chart.half()), (2_000, 1_000));
        let heights = [0, 2_000, 1_000].map(|value| (chart.height(&value), chart.top(&value)));
        assert_eq!(heights, [(1, 71), (72, 0), (36, 36)]);
        assert_eq!(Chart::new("", "", &[], vec![column(0)]).height(&0), 1);
        let years = 90_000_000_000;
        assert_eq!(Chart::new("", "", &[], vec![column(years)]).height(&years), HEIGHT);
    }
}
