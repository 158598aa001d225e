//! The capacity of one Raft group of three nodes: connected workers (C1) and sustained load (L1).

use std::path::Path;
use std::time::Duration;

use quorate_client::Client;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::time::{Instant, sleep};

use crate::compare::in_turn;
use crate::fleet::Fleet;
use crate::home::add_waiting;
use crate::load::{self, Load, NOOP, SHELL, TASKS};
use crate::report::{Figure, Goal, ratio};
use crate::servers::{Launch, Servers, eventually};
use crate::usage::{CpuTimer, Memory};
use crate::works::{Result, Scale, text};

const NODES: usize = 3;

/// The slots of each worker in C1.
const SLOTS: u32 = 4;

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

/// C1: the cost of many connected workers, and their return after the leader is killed.
pub(crate) async fn connected_workers(scale: Scale) -> Result<Vec<Figure>> {
    // Each worker has a socket, and the usual soft limit is 1,024 files.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).map_err(text)?;
    let figures = in_turn(async |binary| with_workers(binary, scale).await).await;
    setrlimit(Resource::Nofile, files).map_err(text)?;
    figures
}

async fn with_workers(binary: &'static Path, scale: Scale) -> Result<Vec<Figure>> {
    let mut servers = start(binary, SHELL).await?;
    let begun = Instant::now();
    let fleet = Fleet::start(&servers, scale.workers, SLOTS).await?;
    let registered = begun.elapsed().as_secs_f64();

    let (leader, address) = servers.leader().await?;
    let pid = servers.pids()[leader];
    let timer = CpuTimer::start(pid)?;
    sleep(scale.rest).await;
    let (cpu, memory) = (timer.percent()?, Memory::of(pid)?);

    let (runs, begun) = (scale.transitions / 2, Instant::now());
    let tasks = runs * u64::from(TASKS);
    load::fill(&address, 0..runs).await?;
    eventually("all tasks have finished", Duration::from_millis(5), async || {
        Ok(fleet.tasks_finished() >= tasks)
    })
    .await?;
    let rate = ratio(tasks, begun.elapsed());

    let leader = servers.leader().await?.0;
    let killed = Instant::now();
    servers.kill(leader);
    fleet.await_renewals(killed).await?;
    let back = killed.elapsed().as_secs_f64();
    // In a full run, this outlasts every lease that the dead leader granted.
    sleep(scale.rest).await;
    let live = servers.client()?.cluster().await.map_err(text)?.workers_live;
    let lost = fleet.leases_lost().max(scale.workers.saturating_sub(live) as u64);

    let new = |measure: &str, value, unit| {
        Figure::new("C1", NODES, &format!("{} workers: {measure}", scale.workers), value, unit)
    };
    Ok(vec![
        new("all registered", registered, "s"),
        new("idle CPU of the leader", cpu, "%"),
        new("resident memory of the leader", memory.resident, "MiB"),
        new("anonymous memory of the leader", memory.anonymous, "MiB"),
        new("tasks finished", rate, "1/s"),
        new("leader killed to all back", back, "s"),
        new("leases lost", lost as f64, "leases").aiming(Goal::AtMost(0.0)),
    ])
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
