//! Spans of time side by side, as columns and as a table.

use askama::Template;
use askama::filters::HtmlSafe;

use super::mark;

/// The height of the highest column, in pixels.
const HEIGHT: u64 = 72;

/// Columns that there is room for at least: three do not fill the picture.
const ROOM_MIN: usize = 60;

/// Where a scale may end, in milliseconds: round as people count time, and so are halves of them.
const ENDS: [u64; 25] = [
    2, 4, 10, 20, 40, 100, 200, 400, 1_000, 2_000, 4_000, 10_000, 20_000, 40_000, 60_000, 120_000,
    240_000, 600_000, 1_200_000, 2_400_000, 3_600_000, 7_200_000, 14_400_000, 43_200_000,
    86_400_000,
];

/// How spans of time went, one after the other.
#[derive(Clone, Debug, Template)]
#[template(path = "chart.html")]
pub(super) struct Chart {
    title: &'static str,
    /// What its colours mean.
    legend: &'static str,
    /// Of the table. The first is about when.
    heads: &'static [&'static str],
    columns: Vec<Column>,
    /// What its full height stands for, in milliseconds.
    end: u64,
}

impl HtmlSafe for Chart {}

/// A column, and the row of the table that says the same.
#[derive(Clone, Debug, Default)]
pub(super) struct Column {
    /// How high it is, in milliseconds.
    pub(super) most: u64,
    /// How high it is in full colour.
    pub(super) usual: u64,
    /// Gives it its colour.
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
        let end = ENDS.into_iter().find(|&end| end >= most).unwrap_or(most);
        Self { title, legend, heads, columns, end }
    }

    /// So many columns, in hundredths of the whole.
    fn part(&self, columns: f64) -> String {
        format!("{:.2}", columns * 100.0 / self.columns.len().max(ROOM_MIN) as f64)
    }

    /// Where each begins.
    fn placed(&self) -> impl Iterator<Item = (String, &Column)> {
        self.columns.iter().enumerate().map(|(at, column)| (self.part(at as f64), column))
    }

    /// The height of a value. What is there is seen, however small.
    fn height(&self, value: &u64) -> u64 {
        (value.saturating_mul(HEIGHT) / self.end).max(1)
    }

    fn top(&self, value: &u64) -> u64 {
        HEIGHT - self.height(value)
    }

    /// Half of its height, in milliseconds.
    fn half(&self) -> u64 {
        self.end / 2
    }

    /// When the first and the last were.
    fn ends(&self) -> Option<(&String, &String)> {
        self.columns.first()?.cells.first().zip(self.columns.last()?.cells.first())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scale_is_round_and_the_lowest_column_is_seen() {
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
