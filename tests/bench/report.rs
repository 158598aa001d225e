//! Benchmark results and their baselines, as a table and as JSON.

use std::time::Duration;

use serde::Serialize;

/// One measured figure.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Figure {
    /// The workload id, as documented in `scripts/bench`.
    pub(crate) work: String,
    /// The cluster size.
    pub(crate) nodes: usize,
    /// What was measured.
    pub(crate) measure: String,
    pub(crate) value: f64,
    pub(crate) unit: &'static str,
    /// The baseline, measured in the same run.
    pub(crate) yardstick: Option<Baseline>,
    /// The highest value that passes.
    pub(crate) limit: Option<f64>,
}

/// The baseline that a figure is compared with.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Baseline {
    /// What was run.
    pub(crate) name: String,
    /// Its value, in the unit of the figure.
    pub(crate) value: f64,
    /// The figure divided by the baseline.
    pub(crate) ratio: f64,
}

impl Figure {
    pub(crate) fn new(
        work: &str,
        nodes: usize,
        measure: &str,
        value: f64,
        unit: &'static str,
    ) -> Self {
        let (work, measure) = (work.to_owned(), measure.to_owned());
        Self { work, nodes, measure, value, unit, yardstick: None, limit: None }
    }

    /// Makes the benchmark fail if the value exceeds `limit`.
    pub(crate) fn within(self, limit: f64) -> Self {
        Self { limit: Some(limit), ..self }
    }

    /// Whether the value exceeds its limit.
    pub(crate) fn exceeds_limit(&self) -> bool {
        self.limit.is_some_and(|limit| self.value > limit)
    }

    /// Attaches a baseline.
    pub(crate) fn against(mut self, name: &str, value: Option<f64>) -> Self {
        self.yardstick = value.filter(|value| *value > 0.0).map(|value| Baseline {
            name: name.to_owned(),
            value,
            ratio: self.value / value,
        });
        self
    }
}

/// Formats the figures as a table.
pub(crate) fn table(figures: &[Figure]) -> String {
    let mut text = format!(
        "{:<5} {:>5}  {:<38} {:>12} {:<8} {}\n",
        "WORK", "NODES", "MEASURE", "VALUE", "UNIT", "AGAINST (same run)"
    );
    for figure in figures {
        let against = match (&figure.yardstick, figure.limit) {
            (_, Some(limit)) if figure.exceeds_limit() => format!("MORE THAN {limit:.2}"),
            (Some(Baseline { name, value, ratio }), _) => {
                format!("{ratio:.2} x {name} ({value:.2})")
            }
            (None, Some(limit)) => format!("at most {limit}"),
            (None, None) => String::new(),
        };
        let Figure { work, nodes, measure, value, unit, .. } = figure;
        text += &format!("{work:<5} {nodes:>5}  {measure:<38} {value:>12.2} {unit:<8} {against}\n");
    }
    text
}

/// The median, or 0 without values.
pub(crate) fn median(values: &mut [f64]) -> f64 {
    percentile(values, 50)
}

/// The given percentile, or 0 without values.
pub(crate) fn percentile(values: &mut [f64], percent: usize) -> f64 {
    values.sort_by(f64::total_cmp);
    let last = values.len().saturating_sub(1);
    values.get(last * percent / 100).copied().unwrap_or(0.0)
}

/// The rate per second.
#[expect(clippy::cast_precision_loss, reason = "counts of a benchmark are far below 2^53")]
pub(crate) fn ratio(count: u64, during: Duration) -> f64 {
    count as f64 / during.as_secs_f64()
}
