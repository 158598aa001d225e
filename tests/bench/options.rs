//! The command line, as documented in `scripts/bench`.

use std::path::PathBuf;

use crate::load::WORKFLOWS;
use crate::works::Result;

/// The last rows leave gibibytes for the kernel to write back or discard.
const ROWS: [&str; 16] = [
    "W6", "W3", "W4", "T1", "F3", "W17", "W20", "S1", "P1", "L1", "N1", "A1", "G1", "W14", "W21",
    "W22",
];

/// The parsed arguments.
#[derive(Debug, Default)]
pub(crate) struct Options {
    pub(crate) is_smoke: bool,
    pub(crate) json: Option<String>,
    pub(crate) binary: Option<PathBuf>,
    pub(crate) baseline: Option<PathBuf>,
    /// The numbers of finished runs at which G1 measures, in ascending order.
    pub(crate) sizes: Option<Vec<u64>>,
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
                "--rounds" => options.rounds = Some(rounds(&value()?)?),
                _ => {
                    return Err(format!("unknown argument {flag:?}; see the top of scripts/bench"));
                }
            }
        }
        if options.rows.is_empty() {
            options.rows = ROWS.to_vec();
        }
        Ok(options)
    }
}

fn rows(list: &str) -> Result<Vec<&'static str>> {
    let find = |id: &str| {
        let found = ROWS.into_iter().find(|row| row.eq_ignore_ascii_case(id));
        found.ok_or_else(|| format!("unknown row {id:?}; choose from {}", ROWS.join(", ")))
    };
    list.split(',').map(find).collect()
}

fn program(path: &str) -> Result<PathBuf> {
    let found = std::fs::canonicalize(path).ok().filter(|path| path.is_file());
    found.ok_or_else(|| format!("{path} is not a file; give the path of a quorate binary"))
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
