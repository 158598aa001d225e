//! The command line, as documented in `scripts/bench`.

use std::path::PathBuf;

use crate::load::WORKFLOWS;
use crate::works::Result;

/// The last eight leave gibibytes for the kernel to write back or discard.
const TASK_ROWS: [&str; 26] = [
    "W7", "model", "W8", "W6", "W5", "W1", "W15", "W3", "W4", "T1", "F1", "F2", "F3", "R1", "W16",
    "W17", "W20", "W18", "W11", "W12", "W13", "W14", "W19", "W21", "W22", "W10",
];
const SCHEDULE_ROWS: [&str; 4] = ["S1", "S2", "S3", "S4"];
const SCALE_ROWS: [&str; 16] = [
    "H1", "H2", "H3", "H4", "H5", "H6", "P1", "P2", "Q1", "Q2", "C1", "D1", "L1", "N1", "G1", "G2",
];
const SHAPE_ROWS: [&str; 5] = ["X1", "X2", "X3", "X4", "X5"];

/// The parsed arguments.
#[derive(Debug, Default)]
pub(crate) struct Options {
    pub(crate) is_smoke: bool,
    pub(crate) json: Option<String>,
    pub(crate) binary: Option<PathBuf>,
    pub(crate) baseline: Option<PathBuf>,
    /// The numbers of finished runs at which G1 and G2 measure, in ascending order.
    pub(crate) sizes: Option<Vec<u64>>,
    pub(crate) shape_percent: Option<usize>,
    pub(crate) rounds: Option<usize>,
    /// The ids of the rows to run, in order.
    pub(crate) rows: Vec<&'static str>,
}

impl Options {
    pub(crate) fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Self> {
        let mut options = Self::default();
        while let Some(flag) = arguments.next() {
            let mut value = || arguments.next().ok_or_else(|| format!("{flag} needs a value"));
            match flag.as_str() {
                "--smoke" => options.is_smoke = true,
                "--json" => options.json = Some(value()?),
                "--binary" => options.binary = Some(program(&value()?)?),
                "--baseline" => options.baseline = Some(program(&value()?)?),
                "--sizes" => options.sizes = Some(sizes(&value()?)?),
                "--only" => options.rows.extend(rows(&value()?)?),
                "--tasks" => options.rows.extend(TASK_ROWS),
                "--schedules" => options.rows.extend(SCHEDULE_ROWS),
                "--scale" => options.rows.extend(SCALE_ROWS),
                "--shapes" => options.rows.extend(SHAPE_ROWS),
                "--shape-percent" => options.shape_percent = Some(percent(&value()?)?),
                "--rounds" => options.rounds = Some(rounds(&value()?)?),
                "--projects" => options.rows.extend(["W11", "W12"]),
                "--remote" => options.rows.push("R1"),
                "--security" => options.rows.push("security"),
                _ => {
                    return Err(format!("unknown argument {flag:?}; see the top of scripts/bench"));
                }
            }
        }
        if options.rows.is_empty() {
            options.rows = all_rows();
        }
        Ok(options)
    }
}

fn all_rows() -> Vec<&'static str> {
    [&TASK_ROWS[..], &SCHEDULE_ROWS, &SCALE_ROWS, &SHAPE_ROWS, &["A1"]].concat()
}

fn rows(list: &str) -> Result<Vec<&'static str>> {
    let all = all_rows();
    let find = |id: &str| {
        // W8 and W9 share a server, and run together.
        let id = if id.eq_ignore_ascii_case("W9") { "W8" } else { id };
        let found = all.iter().copied().find(|row| row.eq_ignore_ascii_case(id));
        found.ok_or_else(|| format!("unknown row {id:?}; choose from {}", all.join(", ")))
    };
    list.split(',').map(find).collect()
}

fn program(path: &str) -> Result<PathBuf> {
    let found = std::fs::canonicalize(path).ok().filter(|path| path.is_file());
    found.ok_or_else(|| format!("{path} is not a file; give the path of a quorate binary"))
}

fn percent(text: &str) -> Result<usize> {
    let percent = text.parse().ok().filter(|percent| (1..=1_000).contains(percent));
    percent.ok_or_else(|| format!("invalid --shape-percent {text:?}; give a number from 1 to 1000"))
}

fn rounds(text: &str) -> Result<usize> {
    let rounds = text.parse().ok().filter(|rounds| (1..=1_000).contains(rounds));
    rounds.ok_or_else(|| format!("invalid --rounds {text:?}; give a number from 1 to 1000"))
}

fn sizes(list: &str) -> Result<Vec<u64>> {
    let size = |text: &str| {
        text.parse().ok().filter(|size: &u64| *size > 0 && size.is_multiple_of(WORKFLOWS))
    };
    let sizes: Option<Vec<u64>> = list.split(',').map(size).collect();
    sizes.filter(|sizes| sizes.is_sorted_by(|a, b| a < b)).ok_or_else(|| {
        format!("invalid --sizes {list:?}; give ascending multiples of {WORKFLOWS}, as in 500,5000")
    })
}
