//! Q1 and Q2: fair shares behind another namespace's backlog, and the cost of many namespaces.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::time::Duration;

use quorate_client::{Client, Start, WorkflowRef};
use quorate_model::workflow::validate::TASKS_MAX;
use quorate_model::{Namespace, RunId};
use quorate_raft::codec::Credentials;

use crate::compare::subject;
use crate::report::{Figure, Goal, median};
use crate::servers::{Launch, Servers};
use crate::transitions::{FakeWorker, per_second};
use crate::usage::CpuTimer;
use crate::works::{IN_FLIGHT, Result, Scale, text};

const NAMESPACES: u64 = 200;

/// The tasks that arrive behind the backlog, one at a time.
const ARRIVALS: u32 = 10;

/// A task that has not started after this many free slots is starving.
const SLOTS_MAX: u32 = 50;

/// Q1: the number of slots that become free until a task starts, at worst.
pub(crate) async fn behind_backlog(scale: Scale) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for slots in [1, 8] {
        let servers = Servers::launch(Launch::of(subject()), 1, &["--no-worker"]).await?;
        let client = servers.client()?;
        let (busy, other) = (create(&client, "busy").await?, create(&client, "other").await?);
        for first in (0..scale.waiting).step_by(TASKS_MAX) {
            start(&busy, first, (scale.waiting - first).min(TASKS_MAX as u64), 1_000).await?;
        }
        let (leader, own) = session(&servers).await?;
        let mut worker = FakeWorker::register(&leader, own, slots).await?;
        let (mut running, mut worst) = (VecDeque::new(), 0);
        for _ in 0..slots {
            running.push_back(worker.next_start().await?);
        }
        for _ in 0..ARRIVALS {
            let run = start(&other, 0, 1, 0).await?;
            let mut freed = 0;
            while freed < SLOTS_MAX && running.back().is_some_and(|it| it.task.run != run) {
                worker.report(running.pop_front().ok_or("nothing is running")?).await?;
                running.push_back(worker.next_start().await?);
                freed += 1;
            }
            worst = worst.max(freed);
            // The task ends before the next one arrives.
            worker.report(running.pop_back().ok_or("nothing is running")?).await?;
            running.push_back(worker.next_start().await?);
        }
        let measure = format!("start behind {} tasks, {slots}-slot worker", scale.waiting);
        figures.push(Figure::new("Q1", 1, &measure, worst.into(), "slots").within(2.0));
    }
    Ok(figures)
}

/// Q2: the tasks of T1 as one run in each namespace, against the same runs in `default` and against
/// the single run of T1. That run is also measured beside idle namespaces. Each sample has a new
/// cluster.
pub(crate) async fn transitions(nodes: usize, scale: Scale) -> Result<Vec<Figure>> {
    let layouts = [(NAMESPACES, true), (NAMESPACES, false), (1, false), (1, true)];
    let mut rates = layouts.map(|_| Vec::new());
    let mut costs = layouts.map(|_| Vec::new());
    // A sample lasts a fraction of a second, so few samples cannot resolve 10 %.
    for round in 0..scale.rounds.pow(2) {
        for at in (0..layouts.len()).map(|at| (at + round) % layouts.len()) {
            let mut sample = rate(nodes, scale.transitions, layouts[at]).await;
            // A busy machine can cause an election, which ends the fake worker's session.
            if sample.as_ref().is_err_and(|error| error.contains("NotLeader")) {
                println!("repeating a sample of Q2 after an election");
                sample = rate(nodes, scale.transitions, layouts[at]).await;
            }
            let (measured, cost) = sample?;
            rates[at].push(measured);
            costs[at].push(cost);
        }
    }
    let [spread, together, single, beside] = rates.map(|mut samples| median(&mut samples));
    let figure = Figure::new("Q2", nodes, &format!("T1 in {NAMESPACES} namespaces"), spread, "1/s");
    let alike = figure.clone().against("the same runs in one", Some(together));
    let [spread, together, ..] = costs.map(|mut samples| median(&mut samples));
    let cpu = Figure::new("Q2", nodes, "CPU time of the servers", spread, "ms");
    Ok(vec![
        alike.aiming(Goal::AtLeastTimesYardstick(0.9)),
        figure.against("T1", Some(single)),
        Figure::new("Q2", nodes, "T1 in one of those namespaces", beside, "1/s")
            .against("T1", Some(single))
            .aiming(Goal::AtLeastTimesYardstick(0.9)),
        cpu.against("the same runs in one", Some(together)),
    ])
}

/// Returns the transitions per second, and the servers' CPU time in milliseconds.
async fn rate(nodes: usize, tasks: u64, (runs, is_spread): (u64, bool)) -> Result<(f64, f64)> {
    let servers = Servers::launch(Launch::of(subject()), nodes, &["--no-worker"]).await?;
    let (client, each) = (servers.client()?, tasks / runs);
    await_first_count(&client).await?;
    for at in (runs..NAMESPACES).filter(|_| is_spread) {
        create(&client, &format!("idle-{at}")).await?;
    }
    for at in 0..runs {
        let name = format!("team-{at}");
        let own = if is_spread { create(&client, &name).await? } else { client.clone() };
        start(&own, at * each, each, 0).await?;
    }
    let (leader, own) = session(&servers).await?;
    let timers: Vec<_> = servers.pids().into_iter().map(CpuTimer::start).collect::<Result<_>>()?;
    let rate = per_second(&leader, own, IN_FLIGHT, each * runs).await?;
    Ok((rate, timers.iter().map(CpuTimer::seconds).sum::<Result<f64>>()? * 1_000.0))
}

/// A new leader counts the copies of all logs once, about a second after its election. That would
/// fall only into the samples whose preparation takes that long.
async fn await_first_count(client: &Client) -> Result<()> {
    // A new cluster counts only after its first run has raised its version.
    let source = "tasks: [{id: first, noop: true}]".to_owned();
    let start = Start::of(WorkflowRef::Inline { source, name: "first".to_owned() });
    client.start(&start).await.map_err(text)?;
    for _ in 0..600 {
        if client.copies(None).await.is_ok_and(|count| count.current) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Err("the leader did not count the copies".to_owned())
}

/// Creates a namespace, and returns a client that selects it.
async fn create(client: &Client, name: &str) -> Result<Client> {
    let namespace: Namespace = name.parse().map_err(text)?;
    client.create_namespace(&namespace, &Default::default()).await.map_err(text)?;
    Ok(client.clone().with_namespace(namespace))
}

/// Starts a run of independent tasks, numbered from `first`.
async fn start(client: &Client, first: u64, tasks: u64, priority: i32) -> Result<RunId> {
    let mut source = format!("priority: {priority}\ntasks:\n");
    for at in first..first + tasks {
        let _ = writeln!(source, "  - {{id: t{at}, run: 'true'}}");
    }
    let start = Start::of(WorkflowRef::Inline { source, name: format!("w{first}") });
    Ok(client.start(&start).await.map_err(text)?.id)
}

/// Returns the address and the credentials for a worker's session.
async fn session(servers: &Servers) -> Result<(String, Credentials)> {
    let cluster = servers.client()?.cluster().await.map_err(text)?.id.parse().map_err(text)?;
    Ok((servers.leader().await?.1, Credentials { cluster, key: None }))
}
