//! X1 to X5: large workloads, each against the same workload at a tenth of the size.

mod join;
mod runs;

use std::process::Command;
use std::time::Instant;

use crate::compare::subject;
use crate::report::{Figure, Goal};
use crate::servers::Servers;
use crate::usage::{Memory, disk_mib};
use crate::works::{Result, cpu_seconds, text};

/// The target for the cost per unit, relative to the smaller size.
const GROWTH_GOAL: Goal = Goal::TimesYardstick(1.5);

/// The name and the unit of each value of a [`Cost`].
const MEASURES: [(&str, &str); 4] =
    [("time", "ms"), ("server CPU", "ms"), ("peak memory", "KiB"), ("disk", "KiB")];

type Cost = [f64; MEASURES.len()];

/// Measures one row. `percent` scales both of its sizes.
pub(crate) async fn measure(id: &str, percent: usize) -> Result<Vec<Figure>> {
    let (unit, usual, nodes) = match id {
        "X1" => ("item", 10_000, runs::NODES),
        "X2" => ("wait", 5_000, runs::NODES),
        "X3" => ("log", 100, runs::NODES),
        "X4" => ("day", 365, runs::NODES),
        _ => ("workflow", 1_000, 2),
    };
    let per_unit = async |size: usize| {
        let cost = match id {
            "X1" => runs::loops(size).await,
            "X2" => runs::waits(size).await,
            "X3" => runs::logs(size).await,
            "X4" => runs::backfill(size).await,
            _ => join::join(size).await,
        };
        let cost = cost.map_err(|error| format!("with {size} {unit}s: {error}"));
        cost.map(|cost| cost.map(|value| value / size as f64))
    };
    let large = (usual * percent / 100).max(10);
    let small = large / 10;
    let (before, after) = (Box::pin(per_unit(small)).await?, Box::pin(per_unit(large)).await?);
    let figures = MEASURES.iter().enumerate().map(|(at, &(name, symbol))| {
        Figure::new(id, nodes, &format!("{name} per {unit}, of {large}"), after[at], symbol)
            .against(&format!("per {unit} of {small}"), Some(before[at]))
            .aiming(GROWTH_GOAL)
    });
    Ok(figures.collect())
}

/// Measures what all servers together use from its start on.
struct Meter {
    begun: Instant,
    before: [f64; 3],
}

impl Meter {
    fn start(servers: &Servers) -> Result<Self> {
        Ok(Self { before: usage(servers)?, begun: Instant::now() })
    }

    fn stop(self, servers: &Servers) -> Result<Cost> {
        let (ms, after) = (self.begun.elapsed().as_secs_f64() * 1_000.0, usage(servers)?);
        let [cpu, memory, disk] = std::array::from_fn(|at| after[at] - self.before[at]);
        Ok([ms, cpu, memory, disk])
    }
}

fn usage(servers: &Servers) -> Result<[f64; 3]> {
    let (pids, mut memory, mut disk) = (servers.pids(), 0.0, 0.0);
    let cpu = cpu_seconds(&pids)?;
    for (number, &pid) in pids.iter().enumerate() {
        memory += Memory::of(pid)?.peak;
        disk += disk_mib(&servers.data_folder(number))?.values().sum::<f64>();
    }
    Ok([cpu * 1_000.0, memory * 1_024.0, disk * 1_024.0])
}

/// Runs a command of the binary under test against the first node, and returns its output.
fn quorate(servers: &Servers, arguments: &[&str]) -> Result<String> {
    let mut command = Command::new(subject());
    command.args(arguments).current_dir(servers.folder()).env_clear();
    command.env("HOME", servers.folder()).env("QUORATE_ADDR", servers.address(0));
    let output = command.output().map_err(text)?;
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(format!("quorate {} failed: {error:.2000}", arguments.join(" ")));
    }
    String::from_utf8(output.stdout).map_err(text)
}
