//! The task workloads and their yardsticks.

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_client::{Client, Start, WorkflowRef};
use quorate_raft::codec::{ClusterKey, Credentials};
use quorate_test_support::machine::Need;
use quorate_test_support::skip::lacks;

use crate::compare::{Samples, alternate, binaries, merge, turns};
use crate::report::{Figure, Goal, median};
use crate::servers::{Launch, Servers, sibling_program};
use crate::slow_disk;
use crate::usage::{CpuTimer, Memory, shared_mib};

/// Timeout for one run.
pub(crate) const RUN_WITHIN: Duration = Duration::from_secs(300);

/// The transitions in flight in T1.
pub(crate) const IN_FLIGHT: u32 = 512;

/// The targets on three nodes: W3 and W4 relative to bare starts, and T1 relative to etcd.
const FAN_OUT_GOAL: Goal = Goal::TimesYardstick(1.25);
const CHAIN_GOAL: Goal = Goal::TimesYardstick(1.8);
const TRANSITIONS_GOAL: Goal = Goal::AtLeastTimesYardstick(8.0);

/// The target of an idle server. N1 has the one for its memory.
const IDLE_CPU_GOAL: Goal = Goal::TimesBaseline(1.0 / 3.0);

/// The shell of W3 and W4, for tasks and for bare starts. It is the default shell of a task.
const SHELL: &str = "bash";

pub(crate) type Result<T> = std::result::Result<T, String>;

/// The size of each workload, for a full run or a smoke test.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scale {
    pub(crate) is_smoke: bool,
    pub(crate) parallel: usize,
    pub(crate) chain: usize,
    pub(crate) calls: usize,
    pub(crate) transitions: u64,
    pub(crate) failovers: usize,
    pub(crate) rounds: usize,
    pub(crate) watch: Duration,
    /// The number of recurring schedules, and how many seconds to observe them.
    pub(crate) schedules: u64,
    pub(crate) seconds: u64,
    /// How long a steady state is observed.
    pub(crate) rest: Duration,
    /// The numbers of finished runs at which G1 measures.
    pub(crate) sizes: &'static [u64],
    /// Runs that wait for a worker.
    pub(crate) waiting: u64,
    /// Jobs in the comparison with Nomad.
    pub(crate) jobs: usize,
}

/// The clusters that a workload runs on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setup {
    pub(crate) nodes: usize,
    pub(crate) scale: Scale,
}

impl Setup {
    /// Starts a cluster of the binary at position `side`.
    async fn start(self, side: usize, extra: &[&str]) -> Result<Servers> {
        let launch = Launch::of(&binaries()[side]);
        Servers::launch(launch, self.nodes, extra).await
    }

    /// Starts a cluster of each binary.
    async fn start_all(self) -> Result<Vec<Servers>> {
        let mut clusters = Vec::new();
        for side in 0..binaries().len() {
            clusters.push(self.start(side, &[]).await?);
        }
        Ok(clusters)
    }

    /// Alternates `work` on a cluster of each binary, with default settings, with the yardstick.
    async fn alternate(
        self,
        work: impl AsyncFn(&Servers) -> Result<f64>,
        yardstick: impl Fn() -> Result<f64>,
    ) -> Result<Samples> {
        let mut clusters = Vec::new();
        for binary in binaries() {
            let launch = Launch { has_tokens: true, ..Launch::of(binary) };
            clusters.push(Servers::launch(launch, self.nodes, &[]).await?);
        }
        // The first run also starts the sandboxes, so it does not count.
        for servers in clusters.iter().filter(|_| !self.scale.is_smoke) {
            work(servers).await?;
        }
        let measure = async |side: usize| work(&clusters[side]).await;
        alternate(self.scale.rounds, measure, || yardstick().map(Some)).await
    }

    /// Attaches a target that is set only for three nodes.
    fn aim(self, figure: Figure, goal: Goal) -> Figure {
        if self.nodes == 3 { figure.aiming(goal) } else { figure }
    }
}

/// Submits a workflow, waits for the run, and returns the elapsed time.
pub(crate) async fn run(client: &Client, name: &str, source: String) -> Result<Duration> {
    let what = WorkflowRef::Inline { source, name: name.to_owned() };
    let begun = Instant::now();
    let started = client.start(&Start::of(what)).await.map_err(text)?;
    let run = client.wait(started.id, RUN_WITHIN).await.map_err(text)?;
    let took = begun.elapsed();
    let state = run.state.to_string();
    if state == "succeeded" { Ok(took) } else { Err(format!("{name} ended as {state}")) }
}

pub(crate) fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// W3: one task, then many in parallel, then one that joins them, against `xargs`.
pub(crate) async fn fan_out(setup: Setup) -> Result<Figure> {
    let count = setup.scale.parallel;
    let xargs = format!("xargs -P2 -n1 {SHELL} -c true");
    let work = async |servers: &Servers| fan_out_seconds(servers, SHELL, count).await;
    let bare = || Ok(time_script(&format!("seq {count} | {xargs}"))?.as_secs_f64());
    let mut samples = setup.alternate(work, bare).await?;
    let figure = samples.figure("W3", setup.nodes, &format!("1 + {count} parallel + 1 tasks"), "s");
    Ok(setup.aim(figure.against(&xargs, samples.yardstick()), FAN_OUT_GOAL))
}

/// One round of W3.
pub(crate) async fn fan_out_seconds(servers: &Servers, shell: &str, count: usize) -> Result<f64> {
    let mut source = format!("defaults: {{shell: {shell}}}\ntasks:\n");
    source += "  - {id: first, run: 'true'}\n";
    let mut joined = Vec::new();
    for at in 0..count {
        let _ = writeln!(source, "  - {{id: t{at}, needs: first, run: 'true'}}");
        joined.push(format!("t{at}"));
    }
    let _ = writeln!(source, "  - {{id: last, needs: [{}], run: 'true'}}", joined.join(", "));
    Ok(run(&servers.client()?, "fan-out", source).await?.as_secs_f64())
}

/// Returns a command with the least environment that a task has. Every variable slows bash down.
fn bare_command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
    // With a socket as stdin, bash would read its startup files.
    command.env("LANG", "C.UTF-8").stdin(Stdio::null());
    command
}

fn time_script(script: &str) -> Result<Duration> {
    let begun = Instant::now();
    let status = bare_command("sh").args(["-c", script]).status().map_err(text)?;
    if status.success() { Ok(begun.elapsed()) } else { Err(format!("`{script}` failed")) }
}

/// W4: a chain of no-op processes. Measures the mean time from one start to the next.
pub(crate) async fn chain(setup: Setup) -> Result<Figure> {
    let count = setup.scale.chain;
    // A worker resolves its shell once, so a bare start does not search `PATH` either.
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut places = std::env::split_paths(&path).map(|folder| folder.join(SHELL));
    let shell = places.find(|shell| shell.is_file()).ok_or("bash is not installed")?;
    let work = async |servers: &Servers| hop_ms(servers, SHELL, count).await;
    let bare = || {
        let begun = Instant::now();
        for _ in 0..count {
            bare_command(&shell).args(["-c", "true"]).status().map_err(text)?;
        }
        Ok(begun.elapsed().as_secs_f64() * 1_000.0 / count as f64)
    };
    let mut samples = setup.alternate(work, bare).await?;
    let figure = samples.figure("W4", setup.nodes, &format!("hop in a chain of {count}"), "ms");
    let name = format!("{SHELL} -c true in a row");
    Ok(setup.aim(figure.against(&name, samples.yardstick()), CHAIN_GOAL))
}

/// One round of W4.
pub(crate) async fn hop_ms(servers: &Servers, shell: &str, count: usize) -> Result<f64> {
    let mut source = format!("defaults: {{shell: {shell}}}\norder: sequential\ntasks:\n");
    for at in 0..count {
        let _ = writeln!(source, "  - {{id: t{at}, run: 'true'}}");
    }
    Ok(run(&servers.client()?, "chain", source).await?.as_secs_f64() * 1_000.0 / count as f64)
}

/// A shell command that appends the time to a file. Bash does it without another process.
pub(crate) fn stamp(ledger: &Path) -> String {
    format!("echo \"$EPOCHREALTIME\" >> \"{}\"", ledger.display())
}

/// The times in such a file, in seconds since the epoch.
pub(crate) fn starts(ledger: &Path) -> Result<Vec<f64>> {
    let text = fs::read_to_string(ledger).map_err(text)?;
    text.lines()
        .map(|line| line.parse().map_err(|_| format!("{line:?} is not a timestamp")))
        .collect()
}

pub(crate) fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

/// W6: the startup time, and the memory and CPU use of an idle node.
pub(crate) async fn idle(setup: Setup) -> Result<Vec<Figure>> {
    let clusters = setup.start_all().await?;
    tokio::time::sleep(setup.scale.rest / 5).await;
    let start = |servers: &Servers| -> Result<Vec<CpuTimer>> {
        servers.pids().into_iter().map(CpuTimer::start).collect()
    };
    let timers: Vec<Vec<CpuTimer>> = clusters.iter().map(start).collect::<Result<_>>()?;
    tokio::time::sleep(setup.scale.rest).await;
    let figures = |side: usize| idle_figures(&clusters[side], &timers[side]);
    let baseline = if clusters.len() > 1 { figures(1)? } else { Vec::new() };
    Ok(merge(figures(0)?, &baseline))
}

fn idle_figures(servers: &Servers, timers: &[CpuTimer]) -> Result<Vec<Figure>> {
    let (pids, nodes) = (servers.pids(), timers.len());
    let cpu = timers.iter().map(CpuTimer::percent).sum::<Result<f64>>()? / nodes as f64;
    let memory: Vec<Memory> = pids.iter().map(|&pid| Memory::of(pid)).collect::<Result<_>>()?;
    let largest = |part: fn(&Memory) -> f64| memory.iter().map(part).fold(0.0, f64::max);
    let mut shared: Vec<f64> = pids.into_iter().map(shared_mib).collect::<Result<_>>()?;
    let new = |measure, value, unit| Figure::new("W6", nodes, measure, value, unit);
    Ok(vec![
        new("cold start to ready, first node", servers.first_ready.as_secs_f64() * 1e3, "ms"),
        new("idle resident memory, largest server", largest(|one| one.resident), "MiB"),
        new("idle anonymous memory, largest server", largest(|one| one.anonymous), "MiB"),
        new("idle memory of a node (PSS)", median(&mut shared), "MiB"),
        new("idle CPU of a node", cpu, "%").aiming(IDLE_CPU_GOAL),
    ])
}

/// User and system time of processes, in seconds.
pub(crate) fn cpu_seconds(pids: &[u32]) -> Result<f64> {
    let mut ticks = 0.0;
    for pid in pids {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).map_err(text)?;
        // Fields 14 and 15, counted from 1. They follow the name, which may contain anything.
        let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or("").split_whitespace().collect();
        for at in [11, 12] {
            ticks += fields.get(at).and_then(|field| field.parse::<f64>().ok()).unwrap_or(0.0);
        }
    }
    Ok(ticks / 100.0)
}

/// The milliseconds of each failover. Each has a new cluster that has been idle for a moment.
pub(crate) async fn failover_gaps(scale: Scale) -> Result<Samples> {
    let mut gaps = Samples::new();
    for round in 0..scale.failovers {
        let mut clusters = Setup { nodes: 3, scale }.start_all().await?;
        tokio::time::sleep(scale.rest / 10).await;
        for side in turns(round) {
            gaps.sides[side].push(one_failover(&mut clusters[side]).await?);
        }
    }
    Ok(gaps)
}

/// Kills the leader and immediately submits to the other nodes.
async fn one_failover(servers: &mut Servers) -> Result<f64> {
    let ledger = servers.folder().join("failover");
    let (leader, _) = servers.leader().await?;
    servers.kill(leader);
    let killed = now();
    // The dead node's worker has no task, so this measures the election and not the lease.
    run(&servers.client()?, "failover", format!("run: '{}'\n", stamp(&ledger))).await?;
    let started = starts(&ledger)?.first().copied().ok_or("nothing was started")?;
    Ok((started - killed) * 1_000.0)
}

/// T1: committed transitions through the session protocol, compared with etcd puts. Each round has
/// new clusters.
pub(crate) async fn transitions(setup: Setup) -> Result<Vec<Figure>> {
    let Setup { nodes, scale } = setup;
    let (mut fsyncs, mut etcd_fsyncs) = (Samples::new(), Vec::new());
    let rate = async |side: usize| {
        let (rate, fsync_ms) = transition_round(setup, side).await?;
        fsyncs.sides[side].push(fsync_ms);
        Ok(rate)
    };
    let puts = || {
        let measured = puts_into_etcd(setup);
        etcd_fsyncs.extend(measured.map(|(_, fsync_ms)| fsync_ms));
        Ok(measured.map(|(puts, _)| puts))
    };
    let mut rates = alternate(scale.rounds, rate, puts).await?;
    let rate = rates.figure("T1", nodes, "committed transitions, 512 in flight", "1/s");
    let fsync = fsyncs.figure("T1", nodes, "mean fsync of the log", "ms");
    Ok(vec![
        setup.aim(rate.against("etcd puts", rates.yardstick()), TRANSITIONS_GOAL),
        fsync.against("etcd", Some(median(&mut etcd_fsyncs))),
    ])
}

/// The transitions per second of a new cluster, and its mean fsync in milliseconds.
async fn transition_round(setup: Setup, side: usize) -> Result<(f64, f64)> {
    let mut repeats = 0;
    loop {
        let servers = setup.start(side, &["--no-worker"]).await?;
        let client = servers.client()?;
        let term = async || client.cluster().await.map(|view| view.term).map_err(text);
        let first_term = term().await?;
        match transition_rate(&servers, None, setup.scale).await {
            Ok(rate) => return Ok((rate, slow_disk::fsync_ms(&servers).await?)),
            // A busy machine can cause an election, which ends the fake worker's session.
            Err(error) if repeats < 2 && term().await? > first_term => {
                println!("repeating a round of T1 after an election: {error}");
                repeats += 1;
            }
            Err(error) => return Err(error),
        }
    }
}

/// The transitions per second of servers that have no worker of their own.
pub(crate) async fn transition_rate(
    servers: &Servers,
    key: Option<ClusterKey>,
    scale: Scale,
) -> Result<f64> {
    let client = servers.client()?;
    let (_, leader) = servers.leader().await?;
    let cluster = client.cluster().await.map_err(text)?.id.parse().map_err(text)?;
    let mut source = "tasks:\n".to_owned();
    for at in 0..scale.transitions {
        let _ = writeln!(source, "  - {{id: t{at}, run: 'true'}}");
    }
    let name = "transitions".to_owned();
    let start = Start::of(WorkflowRef::Inline { source, name });
    client.start(&start).await.map_err(text)?;
    let own = Credentials { cluster, key };
    crate::transitions::per_second(&leader, own, IN_FLIGHT, scale.transitions).await
}

/// etcd's puts per second and its mean fsync in milliseconds, or `None` if it is not installed.
fn puts_into_etcd(Setup { nodes, scale }: Setup) -> Option<(f64, f64)> {
    if lacks(Need::Program("etcd")) {
        return None;
    }
    let mut yardstick = Command::new(sibling_program("quorate-etcd").ok()?);
    let seconds = scale.watch.as_secs().min(2);
    yardstick.args([nodes.to_string(), IN_FLIGHT.to_string(), seconds.to_string()]);
    let result = yardstick.output().ok().filter(|output| output.status.success())?;
    let printed = String::from_utf8(result.stdout).ok()?;
    let (puts, fsync_ms) = printed.trim().split_once(' ')?;
    Some((puts.parse().ok()?, fsync_ms.parse().ok()?))
}

/// Describes this machine for the report.
pub(crate) fn machine() -> String {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let kernel = Command::new("uname").arg("-r").stderr(Stdio::null()).output();
    let kernel = kernel.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned());
    format!("{cores} cores, Linux {}", kernel.unwrap_or_default())
}
