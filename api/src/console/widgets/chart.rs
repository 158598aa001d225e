//! A column chart of durations, with a table of the same data.

use askama::Template;
use askama::filters::HtmlSafe;

use crate::console::translate::Translate;
use crate::console::widgets;
use crate::language::term;

/// The height of the chart, in pixels.
const HEIGHT: u64 = 96;

/// Maximum width of a bar in percent, so that a few bars do not fill the whole chart.
const BAR_WIDTH_MAX: f64 = 3.0;

/// Maximum labels on the time axis. A narrow screen shows every second one.
const TICKS_MAX: usize = 5;

/// Possible scale maximums, in milliseconds. Each is a round duration, and so is its half.
const SCALES: [u64; 25] = [
    2, 4, 10, 20, 40, 100, 200, 400, 1_000, 2_000, 4_000, 10_000, 20_000, 40_000, 60_000, 120_000,
    240_000, 600_000, 1_200_000, 2_400_000, 3_600_000, 7_200_000, 14_400_000, 43_200_000,
    86_400_000,
];

/// A series of durations.
#[derive(Clone, Debug, Template)]
#[template(path = "chart.html")]
pub(crate) struct Chart {
    title: &'static str,
    /// Explains the colors.
    legend: &'static str,
    /// The table's column headings. The first column is the time.
    heads: &'static [&'static str],
    /// The label of the vertical axis.
    value_label: &'static str,
    columns: Vec<Column>,
    /// The scale maximum, in milliseconds.
    end: u64,
}

impl HtmlSafe for Chart {}

/// A chart column and its table row.
#[derive(Clone, Debug, Default)]
pub(crate) struct Column {
    /// The total height, in milliseconds.
    pub(crate) most: u64,
    /// The height of the solid part, in milliseconds.
    pub(crate) usual: u64,
    /// The state that determines the color.
    pub(crate) state: &'static str,
    /// The table row. It starts with the time, as `DAY TIME ZONE`.
    pub(crate) cells: Vec<String>,
}

impl Column {
    /// Returns the day, the time of day and the time zone.
    fn time(&self) -> [&str; 3] {
        let mut words = self.cells.first().map_or("", String::as_str).splitn(3, ' ');
        [(); 3].map(|()| words.next().unwrap_or_default())
    }
}

/// A label on the time axis.
#[derive(Clone, Debug)]
struct Tick {
    /// The middle of its column, in percent.
    x: String,
    text: String,
    /// The SVG `text-anchor`, which keeps the outer labels inside the chart.
    anchor: &'static str,
    /// Whether a narrow screen omits it.
    is_minor: bool,
}

impl Chart {
    /// Creates a chart. The first two headings label the time axis and the vertical axis.
    pub(crate) fn new(
        title: &'static str,
        legend: &'static str,
        heads: &'static [&'static str],
        columns: Vec<Column>,
    ) -> Self {
        let most = columns.iter().map(|column| column.most).max().unwrap_or(0);
        let end = SCALES.into_iter().find(|&end| end >= most).unwrap_or(most);
        let value_label = heads.get(1).copied().unwrap_or_default();
        Self { title, legend, heads, value_label, columns, end }
    }

    /// Replaces the label of the vertical axis.
    pub(crate) fn with_value_label(self, value_label: &'static str) -> Self {
        Self { value_label, ..self }
    }

    /// Converts a number of columns to a percentage of the width.
    fn part(&self, columns: f64) -> String {
        format!("{:.2}", columns * 100.0 / self.columns.len().max(1) as f64)
    }

    /// Returns the width of a bar, as a share of its column.
    fn bar(&self) -> f64 {
        (BAR_WIDTH_MAX / 100.0 * self.columns.len() as f64).min(0.76)
    }

    /// Returns each column with its left offset and that of its bar.
    fn placed(&self) -> impl Iterator<Item = (String, String, &Column)> {
        let inset = (1.0 - self.bar()) / 2.0;
        let columns = self.columns.iter().enumerate();
        columns
            .map(move |(at, column)| (self.part(at as f64), self.part(at as f64 + inset), column))
    }

    /// Returns the day, if all columns share one.
    fn only_day(&self) -> Option<&str> {
        let [day, ..] = self.columns.first()?.time();
        self.columns.iter().all(|column| column.time()[0] == day).then_some(day)
    }

    /// Returns evenly spaced labels, each with the part of the time that tells it from the others.
    fn ticks(&self) -> Vec<Tick> {
        let count = self.columns.len();
        let last = count.min(TICKS_MAX).saturating_sub(1);
        let picked = (0..count.min(TICKS_MAX)).map(|tick| tick * (count - 1) / last.max(1));
        let picked: Vec<_> = picked.map(|at| (at, self.columns[at].time())).collect();
        let is_daily = picked.windows(2).all(|pair| pair[0].1[0] != pair[1].1[0]);
        let is_one_day = self.only_day().is_some();
        let ticks = picked.iter().enumerate().map(|(tick, &(at, [day, time, _]))| {
            let text = if is_one_day {
                time.to_owned()
            } else if is_daily {
                day.to_owned()
            } else {
                let (month_day, minute) = (day.get("2026-".len()..), time.get(.."09:30".len()));
                format!("{} {}", month_day.unwrap_or(day), minute.unwrap_or(time))
            };
            let anchor = match tick {
                _ if count <= TICKS_MAX => "middle",
                0 => "start",
                _ if tick == last => "end",
                _ => "middle",
            };
            let is_minor = last > 2 && tick % 2 == 1;
            Tick { x: self.part(at as f64 + 0.5), text, anchor, is_minor }
        });
        ticks.collect()
    }

    /// Returns the label of the time axis, with the parts that the ticks leave out.
    fn time_label(&self) -> String {
        let name = term(self.heads.first().copied().unwrap_or_default());
        let zone = self.columns.last().map_or("", |column| column.time()[2]);
        match self.only_day() {
            Some(day) => format!("{name} ({day}, {zone})"),
            None => format!("{name} ({zone})"),
        }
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
        assert_eq!(heights, [(1, 95), (96, 0), (48, 48)]);
        assert_eq!(Chart::new("", "", &[], vec![column(0)]).height(&0), 1);
        let years = 90_000_000_000;
        assert_eq!(Chart::new("", "", &[], vec![column(years)]).height(&years), HEIGHT);
    }

    #[test]
    fn time_axis_shows_the_part_that_differs() {
        let axis = |times: &[String]| {
            let column = |time| Column { cells: vec![format!("{time} UTC")], ..Column::default() };
            let chart = Chart::new("", "", &["Time"], times.iter().map(column).collect());
            let ticks: Vec<String> = chart.ticks().into_iter().map(|tick| tick.text).collect();
            format!("{}: {}", chart.time_label(), ticks.join(", "))
        };
        let at = |day: u32, hour: u32| format!("2026-11-{day:02} {hour:02}:30:00");
        assert_eq!(axis(&[at(1, 9)]), "Time (2026-11-01, UTC): 09:30:00");
        let hours: Vec<String> = (0..9).map(|hour| at(1, hour)).collect();
        let expected = "Time (2026-11-01, UTC): 00:30:00, 02:30:00, 04:30:00, 06:30:00, 08:30:00";
        assert_eq!(axis(&hours), expected);
        assert_eq!(axis(&[at(1, 9), at(2, 9)]), "Time (UTC): 2026-11-01, 2026-11-02");
        let night = [at(1, 22), at(1, 23), at(2, 0)];
        assert_eq!(axis(&night), "Time (UTC): 11-01 22:30, 11-01 23:30, 11-02 00:30");
    }
}
