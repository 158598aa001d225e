//! The benchmark behind `scripts/bench`, which documents its flags and rows.
//!
//! Each figure is measured in the same run as its yardstick, which is other work, and its baseline,
//! which is the same work on another binary. All writes are durable, as in production.

#![allow(clippy::print_stdout, reason = "a benchmark prints its figures")]

mod airflow;
mod capacity;
mod compare;
mod copy;
mod distant;
mod fleet;
mod flows;
mod growth;
mod http;
mod load;
mod loads;
mod nomad;
mod options;
mod peer;
mod report;
mod schedules;
mod servers;
mod site;
mod slow_disk;
mod transitions;
mod usage;
mod works;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use options::Options;
use report::Figure;
use works::{Result, Scale, Setup, text};

const FULL: Scale = Scale {
    is_smoke: false,
    parallel: 1_000,
    chain: 200,
    calls: 20,
    transitions: 10_000,
    failovers: 15,
    rounds: 5,
    watch: Duration::from_secs(5),
    schedules: 10_000,
    seconds: 60,
    rest: Duration::from_secs(10),
    sizes: &[20_000, 200_000, 1_000_000],
    waiting: 50_000,
    jobs: 200,
};

const SMOKE: Scale = Scale {
    is_smoke: true,
    parallel: 100,
    chain: 20,
    calls: 5,
    transitions: 2_000,
    failovers: 1,
    rounds: 1,
    watch: Duration::from_secs(1),
    schedules: 500,
    seconds: 5,
    rest: Duration::from_millis(500),
    sizes: &[500, 1_000],
    waiting: 1_000,
    jobs: 10,
};

#[tokio::main]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = match arguments.split_first() {
        Some((first, rest)) if first == nomad::INSIDE => {
            nomad::inside(rest).await.map(|measured| println!("{measured}"))
        }
        _ => run(arguments).await,
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            println!("the benchmark failed: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Prints each row when it is done. A row that fails does not stop the others.
async fn run(arguments: Vec<String>) -> Result<()> {
    let options = Options::parse(arguments.into_iter())?;
    let subject = options.binary.map_or_else(|| servers::sibling_program("quorate"), Ok)?;
    compare::choose(subject, options.baseline);
    let mut scale = if options.is_smoke { SMOKE } else { FULL };
    if let Some(sizes) = options.sizes {
        scale.sizes = sizes.leak();
    }
    scale.rounds = options.rounds.unwrap_or(scale.rounds);
    println!("{}", works::machine());
    if let Some(baseline) = compare::baseline() {
        println!("The baseline is {}.", baseline.display());
    }
    if scale.is_smoke {
        println!("This is a smoke test. The targets are meant for the full sizes.");
    }
    println!("\n{}", report::header());
    let (mut json, mut failures, mut durations) = (Vec::new(), Vec::new(), Vec::new());
    for id in options.rows {
        let begun = Instant::now();
        let figures = Box::pin(measure(id, scale)).await.unwrap_or_else(|error| {
            println!("{id} failed: {error}");
            failures.push(format!("{id} did not finish"));
            Vec::new()
        });
        durations.push(format!("{id} {:.0} s", begun.elapsed().as_secs_f64()));
        for figure in &figures {
            println!("{}", figure.row());
            json.push(figure.json());
            if figure.exceeds_limit() {
                failures.push(format!("{} exceeds its limit ({})", figure.work, figure.measure));
            }
        }
    }
    println!("\nDurations: {}", durations.join(", "));
    if let Some(file) = options.json {
        let json = serde_json::to_string_pretty(&json).map_err(text)?;
        std::fs::write(&file, json).map_err(|error| format!("could not write {file}: {error}"))?;
    }
    if failures.is_empty() { Ok(()) } else { Err(failures.join("; ")) }
}

async fn measure(id: &str, scale: Scale) -> Result<Vec<Figure>> {
    match id {
        "W14" => copy::between_databases(scale).await,
        "W21" => loads::incremental(scale).await,
        "W22" => loads::parquet(scale).await,
        "W17" => flows::chain(scale).await,
        "W20" => flows::short(scale).await,
        "F3" => distant::failover(scale).await,
        "P1" => site::deploys(scale).await,
        "G1" => growth::growth(scale).await,
        "L1" => capacity::saturation(scale).await,
        "A1" => airflow::against_airflow(scale).await,
        "N1" => peer::against_nomad(scale).await,
        _ => {
            let setup = |nodes| Setup { nodes, scale };
            Ok([measure_on(id, setup(1)).await?, measure_on(id, setup(3)).await?].concat())
        }
    }
}

/// Measures a row that runs on both cluster sizes.
async fn measure_on(id: &str, setup: Setup) -> Result<Vec<Figure>> {
    match id {
        "W3" => Ok(vec![works::fan_out(setup).await?]),
        "W4" => Ok(vec![works::chain(setup).await?]),
        "W6" => works::idle(setup).await,
        "T1" => works::transitions(setup).await,
        "S1" => schedules::fires(setup.nodes, setup.scale).await,
        _ => Err("there is no such row".to_owned()),
    }
}
