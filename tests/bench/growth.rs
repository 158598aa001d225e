//! G1: the memory, CPU time, restart time and disk space of one node as finished runs accumulate.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use quorate_wire::page::Page;
use quorate_wire::view::RunView;
use tokio::time::sleep;

use crate::compare;
use crate::http::{get, get_ms, metric};
use crate::load::{self, NOOP, TASKS, WORKFLOWS};
use crate::report::{Figure, Goal, ratio};
use crate::servers::{Launch, Servers, eventually};
use crate::usage::{CpuTimer, Memory, disk_mib};
use crate::works::{Result, Scale, text};

/// The baseline stops at this size, because 0.1.0 is slow beyond it and has a fixed retention.
const BASELINE_RUNS_MAX: u64 = 200_000;

/// The CPU time near a size is that of this many runs before it.
const WINDOW: u64 = 20_000;

/// The targets for memory: the growth up to the second size, and up to each later size, in MiB.
const GROWTH_MIB_MAX: f64 = 30.0;
const FLAT_MIB_MAX: f64 = 10.0;

/// The target for the CPU time per run, relative to the first size.
const CPU_FACTOR_MAX: f64 = 1.2;

/// The targets for the restart time and the disk space, relative to the baseline.
const RESTART_FACTOR_MAX: f64 = 0.2;
const DISK_FACTOR_MAX: f64 = 0.5;

/// The target for the disk space after retention. It is below 1, so that noise cannot meet it.
const SHRUNK_FACTOR_MAX: f64 = 0.9;

/// How long retention may take. The report shows how many runs are left after that.
const PRUNE_WITHIN: Duration = Duration::from_secs(120);

/// The pause before memory is measured. A server returns freed memory every 5 s.
const SETTLE: Duration = Duration::from_secs(6);

/// The timed listings: their names and queries.
const LISTINGS: [(&str, &str); 3] = [
    ("the newest runs", "limit=50"),
    ("one workflow", "limit=50&workflow=w7"),
    ("failed runs (none)", "limit=50&state=failed"),
];

/// The measurements at one size.
#[derive(Debug)]
struct Point {
    size: u64,
    memory: Memory,
    /// Milliseconds of CPU time per run: near this size, and since the previous size.
    cpu_near: f64,
    cpu_mean: f64,
    runs_per_second: f64,
    disk: BTreeMap<String, f64>,
    listings: Vec<f64>,
    /// The seconds until a killed server serves again, and its memory then.
    restart: Option<(f64, Memory)>,
}

pub(crate) async fn growth(scale: Scale) -> Result<Vec<Figure>> {
    let (sizes, mut old) = (scale.sizes, Vec::new());
    if let Some(baseline) = compare::baseline() {
        let sizes: Vec<u64> = sizes.iter().copied().filter(|&n| n <= BASELINE_RUNS_MAX).collect();
        let grown = grow(&mut start(baseline).await?, &sizes, scale).await;
        old = grown.map_err(|error| format!("with the baseline: {error}"))?;
    }
    let mut servers = start(compare::subject()).await?;
    let points = grow(&mut servers, sizes, scale).await?;
    let old_figures: Vec<Figure> = (0..old.len()).flat_map(|at| figures(&old, at, None)).collect();
    let all = (0..points.len()).flat_map(|at| figures(&points, at, old.last())).collect();
    let mut all = compare::merge(all, &old_figures);
    if let Some(last) = points.last().filter(|_| has_retention_flags(compare::subject())) {
        all.extend(shrink(&mut servers, last, scale).await?);
    }
    Ok(all)
}

fn has_retention_flags(binary: &Path) -> bool {
    let help = Command::new(binary).args(["server", "--help"]).output();
    help.is_ok_and(|help| String::from_utf8_lossy(&help.stdout).contains("--retention-runs"))
}

async fn start(binary: &'static Path) -> Result<Servers> {
    let keep_all = ["--retention-runs", "1000000"];
    let flags = if has_retention_flags(binary) { &keep_all[..] } else { &[] };
    let servers = Servers::launch(Launch::of(binary), 1, flags).await?;
    load::put_workflows(&servers, NOOP).await?;
    Ok(servers)
}

async fn grow(servers: &mut Servers, sizes: &[u64], scale: Scale) -> Result<Vec<Point>> {
    let address = servers.address(0).to_owned();
    let mut points: Vec<Point> = Vec::new();
    for &size in sizes {
        let (from, pid) = (points.last().map_or(0, |point| point.size), servers.pids()[0]);
        let is_last = Some(&size) == sizes.last();
        let near = from.max(size.saturating_sub(WINDOW));
        let (step, mut filling) = (CpuTimer::start(pid)?, Duration::ZERO);
        let mut cpu_near = 0.0;
        for numbers in [from..near, near..size].into_iter().filter(|range| !range.is_empty()) {
            let (window, begun) = (CpuTimer::start(pid)?, Instant::now());
            load::fill(&address, numbers).await?;
            filling += begun.elapsed();
            // The wait takes 10 s, so a smoke test waits only once.
            if is_last || !scale.is_smoke {
                await_history(&address).await?;
            }
            cpu_near = window.seconds()? * 1_000.0 / (size - near) as f64;
        }
        let cpu_mean = step.seconds()? * 1_000.0 / (size - from) as f64;
        if !scale.is_smoke {
            sleep(SETTLE).await;
        }
        let (memory, disk) = (Memory::of(pid)?, disk_mib(&servers.data_folder(0))?);
        let mut listings = Vec::new();
        for (_, query) in LISTINGS {
            listings.push(get_ms(&address, &format!("/v1/runs?{query}"), scale.calls).await?);
        }
        // A restart at the first size would hide a part of the growth up to the second.
        let restart = if from > 0 || is_last { Some(restart(servers).await?) } else { None };
        // The check reads every run. Before the last size, it would fill the server's caches.
        if is_last {
            verify(&address, size).await?;
        }
        let runs_per_second = ratio(size - from, filling);
        #[rustfmt::skip]
        points.push(Point {
            size, memory, cpu_near, cpu_mean, runs_per_second, disk, listings, restart,
        });
    }
    Ok(points)
}

/// Waits until all finished runs have moved from memory to the history.
async fn await_history(address: &str) -> Result<()> {
    eventually("all runs are in the history", Duration::from_millis(500), async || {
        Ok(metric(address, "quorate_runs_live").await? == 0.0)
    })
    .await
}

/// Kills the server, and measures the time until it answers a linearizable listing.
async fn restart(servers: &mut Servers) -> Result<(f64, Memory)> {
    let begun = Instant::now();
    servers.crash(0, Duration::ZERO).await?;
    eventually("the server lists runs again", Duration::from_millis(2), async || {
        Ok(get(servers.address(0), "/v1/runs?limit=1").await.is_ok())
    })
    .await?;
    Ok((begun.elapsed().as_secs_f64(), Memory::of(servers.pids()[0])?))
}

/// Counts the succeeded runs of one workflow, and checks the tasks of the newest.
async fn count(address: &str, workflow: u64) -> Result<u64> {
    let path = format!("/v1/runs?workflow=w{workflow}&state=succeeded&limit=1&count=true");
    let page: Page<RunView> = serde_json::from_str(&get(address, &path).await?).map_err(text)?;
    if let Some(run) = page.items.iter().find(|run| run.tasks.succeeded != TASKS) {
        return Err(format!("run {} does not have {TASKS} succeeded tasks", run.id));
    }
    page.total.ok_or_else(|| format!("{path} returned no total"))
}

/// Fails unless every workflow has exactly its share of `size` runs.
async fn verify(address: &str, size: u64) -> Result<()> {
    for workflow in 0..WORKFLOWS {
        let (found, started) = (count(address, workflow).await?, size / WORKFLOWS);
        if found != started {
            return Err(format!("w{workflow} has {found} succeeded runs; {started} were started"));
        }
    }
    Ok(())
}

/// The figures at one size. `old` is the baseline at its largest size.
fn figures(points: &[Point], at: usize, old: Option<&Point>) -> Vec<Figure> {
    let point = &points[at];
    let new = |measure: &str, value, unit| {
        Figure::new("G1", 1, &format!("{} runs: {measure}", point.size), value, unit)
    };
    let mut resident = new("resident memory", point.memory.resident, "MiB");
    let mut cpu = new("CPU per run near this size", point.cpu_near, "ms");
    let mut disk = new("disk", point.disk.values().sum(), "MiB");
    if let Some(previous) = points[..at].last() {
        let growth = if at == 1 { GROWTH_MIB_MAX } else { FLAT_MIB_MAX };
        resident = resident
            .against(&format!("{} runs", previous.size), Some(previous.memory.resident))
            .aiming(Goal::AboveYardstick(growth));
        cpu = cpu
            .against(&format!("{} runs", points[0].size), Some(points[0].cpu_near))
            .aiming(Goal::TimesYardstick(CPU_FACTOR_MAX));
    }
    if at == 1 {
        disk = disk.aiming(Goal::TimesBaseline(DISK_FACTOR_MAX));
    }
    let mut all = vec![
        resident,
        new("anonymous memory", point.memory.anonymous, "MiB"),
        new("peak resident memory", point.memory.peak, "MiB"),
        cpu,
        new("CPU per run since the last size", point.cpu_mean, "ms"),
        new("runs started", point.runs_per_second, "1/s"),
        disk,
    ];
    let large = point.disk.iter().filter(|(_, mib)| **mib >= 1.0);
    all.extend(large.map(|(name, mib)| new(&format!("disk, {name}"), *mib, "MiB")));
    let listings = LISTINGS.iter().zip(&point.listings);
    all.extend(listings.map(|((name, _), ms)| new(&format!("list {name}"), *ms, "ms")));
    if let Some((seconds, memory)) = point.restart {
        let restart = new("restart after SIGKILL", seconds, "s");
        all.push(match old.filter(|old| old.size < point.size) {
            Some(old) => restart
                .against(&format!("baseline at {}", old.size), old.restart.map(|(took, _)| took))
                .aiming(Goal::TimesYardstick(RESTART_FACTOR_MAX)),
            None => restart.aiming(Goal::TimesBaseline(RESTART_FACTOR_MAX)),
        });
        all.push(new("resident memory after restart", memory.resident, "MiB"));
    }
    all
}

/// Lowers the retention to a tenth of the runs, and measures the disk space afterwards.
async fn shrink(servers: &mut Servers, full: &Point, scale: Scale) -> Result<Vec<Figure>> {
    let keep = (full.size / WORKFLOWS).div_ceil(10);
    servers.set_flags(&["--retention-runs", &keep.to_string(), "--retention-interval", "1s"]);
    restart(servers).await?;
    let (address, begun) = (servers.address(0).to_owned(), Instant::now());
    let mut left = 0;
    for workflow in 0..WORKFLOWS {
        let mut found = count(&address, workflow).await?;
        while found > keep && begun.elapsed() < PRUNE_WITHIN {
            sleep(scale.watch / 2).await;
            found = count(&address, workflow).await?;
        }
        if found < keep {
            return Err(format!("retention left {found} runs of w{workflow} instead of {keep}"));
        }
        left += found;
    }
    let took = begun.elapsed().as_secs_f64();
    // Time for background compaction.
    sleep(scale.rest).await;
    let disk = disk_mib(&servers.data_folder(0))?;
    restart(servers).await?;
    let restarted = disk_mib(&servers.data_folder(0))?.values().sum();

    let new = |measure: &str, value, unit| {
        Figure::new("G1", 1, &format!("after retention: {measure}"), value, unit)
    };
    let (name, before) = (format!("{} runs", full.size), Some(full.disk.values().sum()));
    let mut all = vec![
        new("runs left", left as f64, "runs").aiming(Goal::AtMost((keep * WORKFLOWS) as f64)),
        new("time taken", took, "s"),
        new("disk", disk.values().sum(), "MiB")
            .against(&name, before)
            .aiming(Goal::TimesYardstick(SHRUNK_FACTOR_MAX)),
    ];
    let large = disk.iter().filter(|(_, mib)| **mib >= 1.0);
    all.extend(large.map(|(name, mib)| new(&format!("disk, {name}"), *mib, "MiB")));
    all.push(new("disk after a restart", restarted, "MiB").against(&name, before));
    Ok(all)
}
