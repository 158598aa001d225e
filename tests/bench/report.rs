//! Benchmark results with their yardsticks and targets, as a table and as JSON.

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
    /// Other work, measured in the same run.
    pub(crate) yardstick: Option<Comparison>,
    /// The same work on the baseline binary.
    pub(crate) baseline: Option<Comparison>,
    /// A target. Unlike a limit, it does not make the benchmark fail.
    #[serde(skip)]
    pub(crate) goal: Option<Goal>,
    /// The highest value that passes.
    pub(crate) limit: Option<f64>,
}

/// The target of a figure.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Goal {
    AtMost(f64),
    /// At most this much more than the yardstick.
    AboveYardstick(f64),
    /// At most this multiple of the yardstick.
    TimesYardstick(f64),
    /// At least this multiple of the yardstick.
    AtLeastTimesYardstick(f64),
    /// At most this multiple of the baseline.
    TimesBaseline(f64),
}

/// A target in words, and whether it is met.
#[derive(Debug, Serialize)]
struct Verdict {
    text: String,
    /// `None` if the value to compare with was not measured.
    met: Option<bool>,
}

/// A value that a figure is compared with.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Comparison {
    /// What was run.
    pub(crate) name: String,
    /// Its value, in the unit of the figure.
    pub(crate) value: f64,
    /// The figure divided by this value.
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
        Self {
            work,
            nodes,
            measure,
            value,
            unit,
            yardstick: None,
            baseline: None,
            goal: None,
            limit: None,
        }
    }

    /// Makes the benchmark fail if the value exceeds `limit`.
    pub(crate) fn within(self, limit: f64) -> Self {
        Self { limit: Some(limit), ..self }
    }

    /// Whether the value exceeds its limit.
    pub(crate) fn exceeds_limit(&self) -> bool {
        self.limit.is_some_and(|limit| self.value > limit)
    }

    /// Attaches a yardstick.
    pub(crate) fn against(self, name: &str, value: Option<f64>) -> Self {
        Self { yardstick: self.compare(name, value), ..self }
    }

    /// Attaches the value of the baseline binary.
    pub(crate) fn beside(self, value: Option<f64>) -> Self {
        Self { baseline: self.compare("baseline", value), ..self }
    }

    /// Attaches a target.
    pub(crate) fn aiming(self, goal: Goal) -> Self {
        Self { goal: Some(goal), ..self }
    }

    fn compare(&self, name: &str, value: Option<f64>) -> Option<Comparison> {
        let value = value.filter(|value| *value > 0.0)?;
        Some(Comparison { name: name.to_owned(), value, ratio: self.value / value })
    }

    fn verdict(&self) -> Option<Verdict> {
        let (yardstick, baseline) = (self.yardstick.as_ref(), self.baseline.as_ref());
        let (text, met) = match self.goal? {
            Goal::AtMost(most) => {
                (format!("at most {most} {}", self.unit), Some(self.value <= most))
            }
            Goal::AboveYardstick(most) => (
                format!("at most {most} {} more", self.unit),
                yardstick.map(|other| self.value - other.value <= most),
            ),
            Goal::TimesYardstick(most) => {
                (format!("at most {most} x"), yardstick.map(|other| other.ratio <= most))
            }
            Goal::AtLeastTimesYardstick(least) => {
                (format!("at least {least} x"), yardstick.map(|other| other.ratio >= least))
            }
            Goal::TimesBaseline(most) => {
                (format!("at most {most:.2} x baseline"), baseline.map(|other| other.ratio <= most))
            }
        };
        Some(Verdict { text, met })
    }

    /// The figure as a row of the table.
    pub(crate) fn row(&self) -> String {
        let describe = |Comparison { name, value, ratio }: &Comparison| {
            format!("{ratio:.2} x {name} ({value:.2})")
        };
        let mut notes: Vec<String> =
            self.yardstick.iter().chain(&self.baseline).map(describe).collect();
        notes.extend(self.limit.map(|limit| match self.exceeds_limit() {
            true => format!("MORE THAN {limit:.2}"),
            false => format!("at most {limit:.2}"),
        }));
        notes.extend(self.verdict().map(|Verdict { text, met }| match met {
            Some(true) => format!("target {text}: met"),
            Some(false) => format!("target {text}: MISSED"),
            None => format!("target {text}: not compared"),
        }));
        let Self { work, nodes, measure, value, unit, .. } = self;
        let row = format!("{work:<5} {nodes:>5}  {measure:<48} {value:>10.2} {unit:<6}");
        format!("{row} {}", notes.join("; ")).trim_end().to_owned()
    }

    /// The figure as JSON, with its target.
    pub(crate) fn json(&self) -> serde_json::Value {
        let mut json = serde_json::json!(self);
        json["target"] = serde_json::json!(self.verdict());
        json
    }
}

/// The first row of the table.
pub(crate) fn header() -> String {
    let (work, nodes, measure, value, unit) = ("WORK", "NODES", "MEASURE", "VALUE", "UNIT");
    format!("{work:<5} {nodes:>5}  {measure:<48} {value:>10} {unit:<6} AGAINST (same run)")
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
