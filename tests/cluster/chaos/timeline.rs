//! Draws a chaos run as a timeline of faults, scheduled times and the attempts on each worker.
//!
//! An attempt spans its first to its last ledger line, regardless of what the cluster recorded.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use super::ChaosRun;
use super::fault_record::Outcome;
use crate::judge::{History, ScheduleHistory};

/// In pixels: the width of a second, the height of a row, and the margins for labels.
const SECOND: f64 = 12.0;
const ROW: usize = 8;
const LEFT: f64 = 150.0;
const TOP: usize = 76;

/// Seconds between axis marks.
const MARK_EVERY: usize = 10;

const STYLE: &str = "svg { background: white; font: 12px sans-serif } line { stroke: #ddd } \
    rect { fill: #999 } .fault { fill: #e69f00 } .succeeded { fill: #009e73 } .lost { fill: #d0021b }";

const LEGEND: &str = r#"<tspan class="fault">fault</tspan> ·
    <tspan class="succeeded">attempt that succeeded, scheduled time with one run</tspan> ·
    <tspan class="lost">attempt lost with its worker, scheduled time with no run or two</tspan> ·
    grey: any other outcome"#;

/// An interval on the timeline.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Bar {
    /// Since the Unix epoch.
    span: [Duration; 2],
    class: String,
    /// The tooltip.
    title: String,
}

/// Bars grouped by label.
type Lanes = BTreeMap<String, Vec<Bar>>;

/// Renders the timeline as SVG.
pub(super) fn draw(result: &ChaosRun) -> String {
    let ChaosRun { history, lasted, .. } = result;
    let first = Duration::from_micros(history.ledger.first().map_or(0, |line| line.at_us));
    let x = |at: Duration| LEFT + at.saturating_sub(first).as_secs_f64() * SECOND;
    let width = x(first + *lasted).ceil();
    let schedule = history.beat.iter().map(|beat| ("schedule".to_owned(), scheduled_times(beat)));
    let (mut shapes, mut y) = (Vec::new(), TOP);
    for (label, bars) in faults(result).into_iter().chain(schedule).chain(attempts(history)) {
        shapes.push(format!(r#"<text x="8" y="{}">{label:.20}</text>"#, y + ROW));
        for row in rows(bars) {
            shapes.extend(row.iter().map(|bar| bar.draw(bar.span.map(x), y)));
            y += ROW;
        }
        y += ROW;
    }
    let marks = (0..lasted.as_secs()).step_by(MARK_EVERY).map(|second| {
        let (x, top) = (x(first + Duration::from_secs(second)), TOP - ROW);
        format!(r#"<line x1="{x}" x2="{x}" y1="{top}" y2="{y}"/><text x="{x}" y="{top}">{second} s</text>"#)
    });
    let shapes = marks.chain(shapes).collect::<Vec<_>>().join("\n");
    let verdict = escaped(&result.line());
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{y}"><style>{STYLE}</style>
<text x="8" y="20">{verdict}</text><text x="8" y="40">{LEGEND}</text>
{shapes}</svg>"#
    )
}

impl Bar {
    fn draw(&self, [x, end]: [f64; 2], y: usize) -> String {
        let (width, height) = ((end - x).max(1.0), ROW - 1);
        let place = format!(r#"x="{x:.1}" y="{y}" width="{width:.1}" height="{height}""#);
        format!(
            r#"<rect class="{}" {place}><title>{}</title></rect>"#,
            self.class,
            escaped(&self.title)
        )
    }
}

fn faults(result: &ChaosRun) -> Lanes {
    let began = result.faults_began.duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut lanes = Lanes::new();
    for record in result.records.iter().filter(|record| record.outcome == Outcome::Installed) {
        let span = [began + record.at, began + record.at + record.planned.lasts];
        let bar = Bar { span, class: "fault".to_owned(), title: record.to_string() };
        lanes.entry(record.planned.fault.kind().word().to_owned()).or_default().push(bar);
    }
    lanes
}

fn scheduled_times(beat: &ScheduleHistory) -> Vec<Bar> {
    let every = usize::try_from(beat.every).expect("the interval fits in usize");
    let bar = |instant| {
        let runs = beat.runs.values().filter(|&&of| of == instant).count();
        let class = if runs == 1 { "succeeded" } else { "lost" }.to_owned();
        let span = [instant, instant + 1].map(Duration::from_secs);
        Bar { span, class, title: format!("runs of {instant}: {runs}") }
    };
    (beat.first..=beat.decided_to).step_by(every).map(bar).collect()
}

fn attempts(history: &History) -> Lanes {
    let mut lives = BTreeMap::new();
    for line in &history.ledger {
        let at = Duration::from_micros(line.at_us);
        lives.entry((&line.run, &line.task, line.attempt)).or_insert([at, at])[1] = at;
    }
    let runs: BTreeMap<_, _> = history.runs.iter().map(|run| (&run.id, run)).collect();
    let mut lanes = Lanes::new();
    for ((run, task, number), span) in lives {
        let recorded = runs.get(run).and_then(|run| run.tasks.get(task));
        let attempt = recorded.and_then(|task| task.attempts.iter().find(|it| it.number == number));
        let (worker, outcome) = attempt.map_or(("unknown", "lost"), |it| (&it.worker, &it.outcome));
        let title = format!("{run}/{task}#{number}: {outcome}");
        let bar = Bar { span, class: outcome.to_owned(), title };
        lanes.entry(format!("worker {worker}")).or_default().push(bar);
    }
    lanes
}

/// Packs bars into as few rows as possible without overlap.
fn rows(mut bars: Vec<Bar>) -> Vec<Vec<Bar>> {
    bars.sort();
    let mut rows: Vec<Vec<Bar>> = Vec::new();
    for bar in bars {
        let is_free =
            |row: &&mut Vec<Bar>| row.last().is_none_or(|last| last.span[1] < bar.span[0]);
        match rows.iter_mut().find(is_free) {
            Some(row) => row.push(bar),
            None => rows.push(vec![bar]),
        }
    }
    rows
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
