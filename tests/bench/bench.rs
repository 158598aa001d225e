//! The benchmark behind `scripts/bench`, which documents its flags and rows.
//!
//! Each figure is measured in the same run as its yardstick, which is other work, and its baseline,
//! which is the same work on another binary. All writes are durable, as in production.

#![allow(clippy::print_stdout, reason = "a benchmark prints its figures")]

mod airflow;
mod assets;
mod capacity;
mod compare;
mod copy;
mod dates;
mod demand;
mod distant;
mod fleet;
mod flows;
mod growth;
mod home;
mod http;
mod large_pages;
mod load;
mod loads;
mod local_run;
mod logs;
mod namespaces;
mod nomad;
mod object_store;
mod options;
mod pages;
mod paints;
mod peer;
mod project;
mod python_tasks;
mod recovery;
mod remote;
mod report;
mod results;
mod schedules;
mod secrets;
mod security;
mod servers;
mod shapes;
mod site;
mod slow_disk;
mod state_machine;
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
    python: 40,
    transitions: 10_000,
    failovers: 15,
    rounds: 5,
    watch: Duration::from_secs(5),
    schedules: 10_000,
    seconds: 60,
    at_once: 4_000,
    idle: 100_000,
    artifact_mib: 1_024,
    limit_factor: 1.0,
    rest: Duration::from_secs(10),
    sizes: &[20_000, 200_000, 1_000_000],
    waiting: 50_000,
    workers: 1_000,
    jobs: 200,
    shape_percent: 100,
};

const SMOKE: Scale = Scale {
    is_smoke: true,
    parallel: 100,
    chain: 20,
    calls: 5,
    python: 5,
    transitions: 2_000,
    failovers: 1,
    rounds: 1,
    watch: Duration::from_secs(1),
    schedules: 500,
    seconds: 5,
    at_once: 100,
    idle: 2_000,
    artifact_mib: 128,
    limit_factor: 2.0,
    rest: Duration::from_millis(500),
    sizes: &[500, 1_000],
    waiting: 1_000,
    workers: 50,
    jobs: 10,
    shape_percent: 2,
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
    scale.shape_percent = options.shape_percent.unwrap_or(scale.shape_percent);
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
        "model" => Ok(state_machine::figures()),
        "security" => security::costs(scale).await,
        "W7" => Ok(vec![works::reading(scale)?]),
        "W8" => pages::pages(scale).await,
        "W10" => logs::ranges(scale).await,
        "W11" => project::bundle_start(scale).await,
        "W12" => project::large_input(scale).await,
        "W13" => object_store::large_artifact(scale).await,
        "W14" => copy::between_databases(scale).await,
        "W19" => copy::upsert(scale).await,
        "W21" => loads::incremental(scale).await,
        "W22" => loads::parquet(scale).await,
        "W16" => local_run::repeated(scale),
        "W18" => secrets::shared(scale).await,
        "W17" => flows::chain(scale).await,
        "W20" => flows::short(scale).await,
        "W15" => python_tasks::cost(scale).await,
        "F1" => works::failover(scale).await,
        "F2" => recovery::lost_worker(scale).await,
        "F3" => distant::failover(scale).await,
        "R1" => remote::jobs_in_flight(scale).await,
        "S3" => schedules::idle(scale).await,
        "S4" => schedules::watched(scale).await,
        "H6" => assets::list(scale).await,
        "P1" => site::deploys(scale).await,
        "P2" => site::tenfold(scale).await,
        "G1" => growth::growth(scale).await,
        "G2" => growth::restart_under_load(scale).await,
        "H1" => home::home_page(scale).await,
        "H2" => dates::dates(scale).await,
        "H3" => large_pages::large_pages(scale).await,
        "H4" => demand::demand(scale).await,
        "H5" => results::results(scale).await,
        "Q1" => namespaces::behind_backlog(scale).await,
        "C1" => capacity::connected_workers(scale).await,
        "L1" => capacity::saturation(scale).await,
        "X1" | "X2" | "X3" | "X4" | "X5" => shapes::measure(id, scale.shape_percent).await,
        "D1" => slow_disk::slow_disk(scale).await,
        "A1" => airflow::against_airflow(scale).await,
        "N1" => peer::against_nomad(scale).await,
        _ => {
            let setup = |nodes| Setup { nodes, scale, disk: None };
            Ok([measure_on(id, setup(1)).await?, measure_on(id, setup(3)).await?].concat())
        }
    }
}

/// Measures a row that runs on both cluster sizes.
async fn measure_on(id: &str, setup: Setup<'_>) -> Result<Vec<Figure>> {
    match id {
        "W1" => works::light_tasks(setup).await,
        "W3" => Ok(vec![works::fan_out(setup).await?]),
        "W4" => Ok(vec![works::chain(setup).await?]),
        "W5" => Ok(vec![works::first_start(setup).await?]),
        "W6" => works::idle(setup).await,
        "T1" => works::transitions(setup).await,
        "Q2" => namespaces::transitions(setup.nodes, setup.scale).await,
        "S1" => schedules::fires(setup.nodes, setup.scale).await,
        "S2" => schedules::due_at_once(setup.nodes, setup.scale).await,
        _ => Err("there is no such row".to_owned()),
    }
}
