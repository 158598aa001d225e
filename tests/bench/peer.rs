//! N1: short jobs, failover and idle memory on three nodes, against Nomad.

use std::fs;
use std::path::Path;
use std::time::Duration;

use quorate_client::{Start, WorkflowRef};
use tokio::task::JoinSet;

use crate::compare::{Samples, binaries};
use crate::nomad;
use crate::report::{Figure, Goal, median};
use crate::servers::{Launch, Servers, eventually};
use crate::usage::shared_mib;
use crate::works::{self, Result, Scale, now, stamp, starts, text};

/// Leader kills. Nomad needs several seconds for each.
const FAILOVERS_MAX: usize = 3;

/// How long nodes rest before their memory is read.
const REST: Duration = Duration::from_secs(10);

pub(crate) async fn against_nomad(scale: Scale) -> Result<Vec<Figure>> {
    let failovers = scale.failovers.min(FAILOVERS_MAX);
    let Some(nomad) = nomad::measure(scale.jobs, failovers)? else {
        return Ok(Vec::new());
    };
    let (mut jobs, mut memory) = (Samples::new(), Samples::new());
    for (binary, mib) in binaries().iter().zip(&mut memory.sides) {
        mib.push(after_first_jobs(binary).await?);
    }
    for (binary, took) in binaries().iter().zip(&mut jobs.sides) {
        for _ in 0..scale.rounds.min(3) {
            took.push(short_jobs(binary, scale.jobs).await?);
        }
    }
    let mut gaps = works::failover_gaps(Scale { failovers, ..scale }).await?;
    let measure = format!("{} jobs, first call to last start", scale.jobs);
    Ok(vec![
        jobs.figure("N1", 3, &measure, "s").against("Nomad", Some(nomad.jobs_seconds)),
        gaps.figure("N1", 3, "leader killed to next job started, p50", "ms")
            .against("Nomad", Some(nomad.failover_ms)),
        memory
            .figure("N1", 3, "idle memory of a node (PSS)", "MiB")
            .against("Nomad", Some(nomad.idle_mib))
            .aiming(Goal::TimesYardstick(1.0)),
    ])
}

/// Runs one task on each of three nodes, and returns their idle memory.
async fn after_first_jobs(binary: &'static Path) -> Result<f64> {
    let servers = Servers::launch(Launch::of(binary), 3, &[]).await?;
    for node in 0..3 {
        let source = format!("runs_on: {{bench: node-{node}}}\nrun: 'true'\n");
        works::run(&servers.client()?, "first", source).await?;
    }
    idle_mib(servers.pids()).await
}

/// Returns the median proportional memory of nodes after a rest, each with its descendants.
pub(crate) async fn idle_mib(pids: Vec<u32>) -> Result<f64> {
    tokio::time::sleep(REST).await;
    Ok(median(&mut pids.into_iter().map(shared_mib).collect::<Result<Vec<_>>>()?))
}

/// Submits `count` runs of one task at once, and returns the seconds until the last has started.
async fn short_jobs(binary: &'static Path, count: usize) -> Result<f64> {
    let servers = Servers::launch(Launch::of(binary), 3, &[]).await?;
    let (client, ledger) = (servers.client()?, servers.folder().join("jobs"));
    client
        .put_workflow("job", &format!("run: '{}'\n", stamp(&ledger)), None, None)
        .await
        .map_err(text)?;
    let called = now();
    let submit = |_| {
        let client = client.clone();
        let start = Start::of(WorkflowRef::Stored { name: "job".to_owned(), version: None });
        async move { client.start(&start).await.map(drop).map_err(text) }
    };
    let calls: JoinSet<_> = (0..count).map(submit).collect();
    calls.join_all().await.into_iter().collect::<Result<()>>()?;
    Ok(nth_start(&ledger, count).await? - called)
}

/// Waits until a ledger has `count` starts, and returns the time of the last of those.
pub(crate) async fn nth_start(ledger: &Path, count: usize) -> Result<f64> {
    eventually("all jobs have started", Duration::from_millis(20), async || {
        Ok(fs::read_to_string(ledger).is_ok_and(|text| text.matches('\n').count() >= count))
    })
    .await?;
    let mut times = starts(ledger)?;
    times.sort_by(f64::total_cmp);
    Ok(times[count - 1])
}
