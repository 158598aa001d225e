//! The task workloads and their baselines.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_api::client::{Client, Start, What};
use quorate_api::spec;
use quorate_model::workflow::validate::TASKS_MAX;
use quorate_raft::codec::{ClusterKey, Credentials};

use crate::report::{Figure, median, percentile};
use crate::servers::{Servers, sibling_program};

/// Timeout for one run.
pub(crate) const RUN_WITHIN: Duration = Duration::from_secs(300);

/// Milliseconds allowed for parsing and validating the largest file, so that an editor can show
/// errors during typing.
const READING_MS_MAX: f64 = 300.0;

/// Milliseconds allowed from the leader's death until the next task starts.
const FAILOVER_MS_MAX: f64 = 3_000.0;

/// The transitions in flight in T1.
const IN_FLIGHT: u32 = 512;

pub(crate) type Result<T> = std::result::Result<T, String>;

/// The size of each workload, for a full run or a smoke test.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scale {
    pub(crate) parallel: usize,
    pub(crate) chain: usize,
    pub(crate) calls: usize,
    pub(crate) python: usize,
    pub(crate) transitions: u64,
    pub(crate) failovers: usize,
    pub(crate) rounds: usize,
    pub(crate) watch: Duration,
    /// The number of recurring schedules, and how many seconds to observe them.
    pub(crate) schedules: u64,
    pub(crate) seconds: u64,
    /// Workflows that are due at the same second.
    pub(crate) at_once: u64,
    /// Schedules that are not due.
    pub(crate) idle: u64,
    /// The size of the artifact that one task passes to another.
    pub(crate) artifact_mib: u64,
    /// The factor by which limits are relaxed.
    pub(crate) limit_factor: f64,
}

/// Submits a workflow, waits for the run, and returns the elapsed time.
pub(crate) async fn run(client: &Client, name: &str, source: String) -> Result<Duration> {
    let what = What::Inline { source, name: name.to_owned() };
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

/// W7: parses and validates a file with the maximum number of tasks. The best round counts.
pub(crate) fn reading(scale: Scale) -> Result<Figure> {
    let mut source = "tasks:\n  - {id: t0, run: 'true'}\n".to_owned();
    for at in 1..TASKS_MAX {
        let env = format!("N: '${{{{ tasks.t{}.outputs.n }}}}'", at - 1);
        let _ = writeln!(source, "  - id: t{at}\n    needs: t{}\n    env: {{{env}}}", at - 1);
        let _ = writeln!(source, "    run: |\n      echo \"n=$((N + 1))\" >> \"$QUORATE_OUTPUT\"");
    }
    let mut took = Vec::new();
    for _ in 0..scale.rounds + 5 {
        let begun = Instant::now();
        spec::parse(&source, Some("large")).map_err(|_| "the largest file is refused")?;
        took.push(begun.elapsed().as_secs_f64() * 1_000.0);
    }
    let measure = format!("{TASKS_MAX} tasks read and checked");
    let best = percentile(&mut took, 0);
    Ok(Figure::new("W7", 1, &measure, best, "ms").within(READING_MS_MAX * scale.limit_factor))
}

/// W1: light Python tasks in sequence, compared with starting Python directly as often.
pub(crate) async fn light_tasks(
    servers: &Servers,
    nodes: usize,
    scale: Scale,
) -> Result<Vec<Figure>> {
    let program = "def fib(n):\n    return n if n < 2 else fib(n - 1) + fib(n - 2)\nfib(10)\n";
    let python =
        |_| Command::new("python3").args(["-c", program]).status().is_ok_and(|s| s.success());
    if !python(0) {
        return Ok(Vec::new());
    }
    let mut source = "tasks:\n".to_owned();
    for at in 0..scale.python {
        let indented = program.trim_end().replace('\n', "\n      ");
        let needs = at.checked_sub(1).map_or(String::new(), |last| format!("    needs: t{last}\n"));
        let _ = write!(
            source,
            "  - id: t{at}\n{needs}    shell: python\n    run: |\n      {indented}\n"
        );
    }
    let client = servers.client()?;
    let (mut ours, mut bare) = (Vec::new(), Vec::new());
    for _ in 0..scale.rounds {
        ours.push(run(&client, "light", source.clone()).await?.as_secs_f64());
        let begun = Instant::now();
        if !(0..scale.python).all(python) {
            return Err("python3 failed".to_owned());
        }
        bare.push(begun.elapsed().as_secs_f64());
    }
    let measure = format!("{} light Python tasks in a row", scale.python);
    let figure = Figure::new("W1", nodes, &measure, median(&mut ours), "s");
    Ok(vec![figure.against("bare starts of Python", Some(median(&mut bare)))])
}

/// W3: one task, then many in parallel, then one that joins them, against `xargs`.
pub(crate) async fn fan_out(servers: &Servers, nodes: usize, scale: Scale) -> Result<Vec<Figure>> {
    let mut source = "defaults: {shell: sh}\ntasks:\n  - {id: first, run: 'true'}\n".to_owned();
    let mut joined = Vec::new();
    for at in 0..scale.parallel {
        let _ = writeln!(source, "  - {{id: t{at}, needs: first, run: 'true'}}");
        joined.push(format!("t{at}"));
    }
    let _ = writeln!(source, "  - {{id: last, needs: [{}], run: 'true'}}", joined.join(", "));
    let client = servers.client()?;
    let (mut ours, mut xargs) = (Vec::new(), Vec::new());
    for _ in 0..scale.rounds {
        ours.push(run(&client, "fan-out", source.clone()).await?.as_secs_f64());
        xargs.push(bare_starts(scale.parallel)?.as_secs_f64());
    }
    let measure = format!("1 + {} parallel + 1 tasks", scale.parallel);
    let figure = Figure::new("W3", nodes, &measure, median(&mut ours), "s");
    Ok(vec![figure.against("xargs -P2 -n1 true", Some(median(&mut xargs)))])
}

pub(crate) fn bare_starts(count: usize) -> Result<Duration> {
    let begun = Instant::now();
    let script = format!("seq {count} | xargs -P2 -I_ true");
    let status = Command::new("sh").args(["-c", &script]).status().map_err(text)?;
    if status.success() { Ok(begun.elapsed()) } else { Err("xargs failed".to_owned()) }
}

/// W4: a chain of no-op processes. Measures the mean time from one start to the next.
pub(crate) async fn chain(servers: &Servers, nodes: usize, scale: Scale) -> Result<Vec<Figure>> {
    let mut source = "defaults: {shell: sh}\norder: sequential\ntasks:\n".to_owned();
    for at in 0..scale.chain {
        let _ = writeln!(source, "  - {{id: t{at}, run: 'true'}}");
    }
    let client = servers.client()?;
    let (mut hops, mut bare) = (Vec::new(), Vec::new());
    let ms_each = |took: Duration| took.as_secs_f64() * 1_000.0 / scale.chain as f64;
    for _ in 0..scale.rounds {
        hops.push(ms_each(run(&client, "chain", source.clone()).await?));
        let begun = Instant::now();
        for _ in 0..scale.chain {
            Command::new("sh").args(["-c", "true"]).status().map_err(text)?;
        }
        bare.push(ms_each(begun.elapsed()));
    }
    let measure = format!("hop in a chain of {}", scale.chain);
    let figure = Figure::new("W4", nodes, &measure, median(&mut hops), "ms");
    Ok(vec![figure.against("sh -c true, one after another", Some(median(&mut bare)))])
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

/// W5: the time from the API call to the start of the first process, on an idle system.
pub(crate) async fn first_start(
    servers: &Servers,
    nodes: usize,
    scale: Scale,
) -> Result<Vec<Figure>> {
    let ledger = servers.folder().join("first");
    let source = format!("run: '{}'\n", stamp(&ledger));
    let client = servers.client()?;
    let mut waits = Vec::new();
    for _ in 0..scale.calls {
        drop(fs::remove_file(&ledger));
        let called = now();
        run(&client, "first", source.clone()).await?;
        let started = starts(&ledger)?.first().copied().ok_or("nothing was started")?;
        waits.push((started - called) * 1_000.0);
    }
    Ok(vec![Figure::new("W5", nodes, "call to first process, p50", median(&mut waits), "ms")])
}

pub(crate) fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

/// W6: the startup time, and the memory and CPU use of an idle node.
pub(crate) async fn idle(servers: &Servers, nodes: usize, scale: Scale) -> Result<Vec<Figure>> {
    let before = cpu_seconds(&servers.pids())?;
    tokio::time::sleep(scale.watch).await;
    let used = cpu_seconds(&servers.pids())? - before;
    let count = f64::from(u32::try_from(nodes).unwrap_or(1));
    let percent = used / scale.watch.as_secs_f64() * 100.0 / count;
    let mut memory = Vec::new();
    for pid in servers.pids() {
        memory.push(memory_mib(pid)?);
    }
    let ready = servers.first_ready.as_secs_f64() * 1_000.0;
    Ok(vec![
        Figure::new("W6", nodes, "cold start to ready, first node", ready, "ms"),
        Figure::new("W6", nodes, "idle memory of a node (PSS)", median(&mut memory), "MiB"),
        Figure::new("W6", nodes, "idle CPU of a node", percent, "%"),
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

/// The proportional set size of a process and its children, in MiB.
fn memory_mib(pid: u32) -> Result<f64> {
    let mut kib = 0.0;
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
    let children = children.unwrap_or_default();
    let family = children.split_whitespace().filter_map(|child| child.parse().ok());
    for pid in std::iter::once(pid).chain(family) {
        let rollup = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).map_err(text)?;
        let line = rollup.lines().find_map(|line| line.strip_prefix("Pss:"));
        let value = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
        kib += value.unwrap_or(0.0);
    }
    Ok(kib / 1_024.0)
}

/// The time from killing the leader until the next task starts on any node.
pub(crate) async fn failover(scale: Scale) -> Result<Vec<Figure>> {
    let mut gaps = Vec::new();
    for _ in 0..scale.failovers {
        let mut servers = Servers::start(3, &[]).await?;
        gaps.push(one_failover(&mut servers).await?);
    }
    let mut sorted = gaps.clone();
    Ok(vec![
        Figure::new("F1", 3, "leader killed to next task started, p50", median(&mut gaps), "ms"),
        Figure::new("F1", 3, "the same, worst", percentile(&mut sorted, 100), "ms")
            .within(FAILOVER_MS_MAX * scale.limit_factor),
    ])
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

/// Committed transitions through the session protocol, compared with etcd puts.
pub(crate) async fn transitions(nodes: usize, scale: Scale) -> Result<Vec<Figure>> {
    let servers = Servers::start(nodes, &["--no-worker"]).await?;
    let ours = transition_rate(&servers, None, scale).await?;
    let puts = puts_into_etcd(nodes, IN_FLIGHT, scale.watch);
    let measure = "committed transitions, 512 in flight";
    Ok(vec![Figure::new("T1", nodes, measure, ours, "1/s").against("etcd puts", puts)])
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
    let start = Start::of(What::Inline { source, name });
    client.start(&start).await.map_err(text)?;
    let own = Credentials { cluster, key };
    crate::transitions::per_second(&leader, own, IN_FLIGHT, scale.transitions).await
}

/// The rate of etcd puts per second, or `None` if etcd is not installed.
fn puts_into_etcd(nodes: usize, in_flight: u32, during: Duration) -> Option<f64> {
    let mut yardstick = Command::new(sibling_program("quorate-etcd").ok()?);
    yardstick.args([nodes.to_string(), in_flight.to_string(), during.as_secs().to_string()]);
    let result = yardstick.output().ok().filter(|output| output.status.success())?;
    String::from_utf8(result.stdout).ok()?.trim().parse().ok()
}

/// Describes this machine for the report.
pub(crate) fn machine() -> String {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let kernel = Command::new("uname").arg("-r").stderr(Stdio::null()).output();
    let kernel = kernel.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned());
    format!("{cores} cores, Linux {}", kernel.unwrap_or_default())
}
