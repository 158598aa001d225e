//! The capacity of one Raft group of three nodes: sustained load (L1).

use std::path::Path;

use quorate_client::Client;
use tokio::time::{Instant, sleep};

use crate::compare::in_turn;
use crate::fleet::Fleet;
use crate::load::{self, Load, NOOP, SHELL, TASKS};
use crate::report::{Figure, ratio};
use crate::servers::{Launch, Servers, eventually};
use crate::usage::{CpuTimer, Memory};
use crate::works::{Result, Scale, text};

const NODES: usize = 3;

/// The concurrent requests in L1, and its workers and their slots.
const CONNECTIONS: usize = 256;
const WORKERS: usize = 16;
const WORKER_SLOTS: u32 = 64;

/// The most unfinished runs in L1. Without a bound, runs would start faster than they finish.
const UNFINISHED_MAX: usize = 2_000;

async fn start(binary: &'static Path, task: &str) -> Result<Servers> {
    let servers = Servers::launch(Launch::of(binary), NODES, &["--no-worker"]).await?;
    load::put_workflows(&servers, task).await?;
    Ok(servers)
}

/// L1: the highest sustained rate of runs and tasks, and the memory of an unfinished run.
pub(crate) async fn saturation(scale: Scale) -> Result<Vec<Figure>> {
    in_turn(async |binary| {
        let mut figures = sustained(binary, NOOP, scale).await?;
        figures.extend(sustained(binary, SHELL, scale).await?);
        figures.push(live_run_memory(binary, scale).await?);
        Ok(figures)
    })
    .await
}

async fn sustained(binary: &'static Path, task: &str, scale: Scale) -> Result<Vec<Figure>> {
    let servers = start(binary, task).await?;
    let fleet = match task {
        NOOP => None,
        _ => Some(Fleet::start(&servers, WORKERS, WORKER_SLOTS).await?),
    };
    let window = fleet.as_ref().map(Fleet::window);
    window.iter().for_each(|window| window.add_permits(UNFINISHED_MAX * TASKS as usize));
    let (leader, address) = servers.leader().await?;
    let client = Client::new([&address]).map_err(text)?;
    let term = client.cluster().await.map_err(text)?.term;
    let mut load = Load::begin(&address, 0..u64::MAX, CONNECTIONS, window);
    // A noop task finishes in the entry that starts its run.
    let mut finished = || -> Result<u64> {
        let started = load.started()?;
        Ok(fleet.as_ref().map_or_else(|| started * u64::from(TASKS), Fleet::tasks_finished))
    };
    // The steady state includes moving runs to the history, which starts after 10 s.
    sleep(scale.rest.mul_f64(1.1)).await;
    let timers: Vec<_> = servers.pids().into_iter().map(CpuTimer::start).collect::<Result<_>>()?;
    let (before, begun) = (finished()?, Instant::now());
    sleep(scale.rest).await;
    eventually("a task finishes", scale.rest, async || Ok(finished()? > before)).await?;
    let tasks = ratio(finished()? - before, begun.elapsed());
    let cpu: Vec<f64> = timers.iter().map(CpuTimer::percent).collect::<Result<_>>()?;
    let memory = Memory::of(servers.pids()[leader])?;
    drop(load);
    let terms = client.cluster().await.map_err(text)?.term - term;

    let runs = tasks / f64::from(TASKS);
    let kind = if fleet.is_some() { "worker tasks" } else { "noop tasks" };
    let new = |measure: &str, value, unit| {
        Figure::new("L1", NODES, &format!("{TASKS} {kind}: {measure}"), value, unit)
    };
    Ok(vec![
        new("runs finished", runs, "1/s"),
        new("tasks finished", tasks, "1/s"),
        new("CPU of the leader per run", cpu[leader] * 10.0 / runs, "ms"),
        new("CPU of all nodes", cpu.iter().sum(), "%"),
        new("resident memory of the leader", memory.resident, "MiB"),
        new("elections under load", terms as f64, "terms"),
    ])
}

async fn live_run_memory(binary: &'static Path, scale: Scale) -> Result<Figure> {
    let servers = start(binary, SHELL).await?;
    let pid = servers.pids()[servers.leader().await?.0];
    let before = Memory::of(pid)?.anonymous;
    add_waiting(&servers, scale.waiting).await?;
    let kib = (Memory::of(pid)?.anonymous - before) * 1_024.0 / scale.waiting as f64;
    let measure = format!("memory per live run, at {} runs", scale.waiting);
    Ok(Figure::new("L1", NODES, &measure, kib, "KiB"))
}

async fn add_waiting(servers: &Servers, runs: u64) -> Result<()> {
    load::fill(&servers.leader().await?.1, 0..runs).await?;
    let cluster = Client::new([servers.leader().await?.1]).map_err(text)?.cluster().await;
    let waiting = cluster.map_err(text)?.runs_live as u64;
    if waiting == runs { Ok(()) } else { Err(format!("{waiting} of {runs} runs are waiting")) }
}
