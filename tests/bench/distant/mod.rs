//! F3: failover with slow disks and distant nodes, against etcd under the same delays.

mod client;
mod etcd;
mod quorate;
mod relay;

use std::time::{Duration, Instant};

use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skip};

use self::client::Nodes;
use self::etcd::Etcd;
use self::quorate::Quorate;
use self::relay::ROUND_TRIP;
use crate::report::{Figure, Goal, median, percentile};
use crate::servers::eventually;
use crate::slow_disk::SlowDisk;
use crate::works::{Result, Scale, text};

const NODES: usize = 3;

/// The milliseconds that are added to each fsync.
const DELAYS_MS: [u32; 3] = [2, 50, 250];
const SMOKE_DELAYS_MS: [u32; 1] = [50];

/// Leader kills for each delay. Each takes several seconds.
const FAILOVERS_MAX: usize = 7;

/// Failover should be no slower than etcd's.
const GOAL: Goal = Goal::TimesYardstick(1.0);

const POLL: Duration = Duration::from_millis(100);

/// Three nodes of either program.
trait Cluster {
    fn nodes(&self) -> &Nodes;

    /// Sends SIGKILL and reaps the process.
    fn kill(&mut self, node: usize);

    async fn restart(&mut self, node: usize) -> Result<()>;
}

pub(crate) async fn failover(scale: Scale) -> Result<Vec<Figure>> {
    let folder = tempfile::tempdir().map_err(text)?;
    let disk = match SlowDisk::build(folder.path()) {
        Ok(disk) => disk,
        Err(error) => {
            skip(&format!("F3: cannot delay fsyncs on this machine: {error}"));
            return Ok(Vec::new());
        }
    };
    let has_etcd = !lacks(Need::Program("etcd"));
    let mut figures = Vec::new();
    for &delay_ms in if scale.is_smoke { &SMOKE_DELAYS_MS[..] } else { &DELAYS_MS } {
        let disk = disk.with_delay(delay_ms);
        let failed = |error| format!("with {delay_ms} ms per fsync: {error}");
        let etcd = if has_etcd { Some(Etcd::start(&disk).await.map_err(failed)?) } else { None };
        let mut ours = Quorate::start(&disk).await.map_err(failed)?;
        let measured = compare(&mut ours, etcd, &disk, scale).await;
        figures.extend(measured.map_err(|error| failed(error + &ours.log_tails()))?);
    }
    Ok(figures)
}

/// Kills the leaders of both clusters in turn, while the long task runs.
async fn compare(
    ours: &mut Quorate,
    mut etcd: Option<Etcd>,
    disk: &SlowDisk,
    scale: Scale,
) -> Result<Vec<Figure>> {
    let run = ours.start_task().await?;
    let (mut gaps, mut etcd_gaps) = (Vec::new(), Vec::new());
    for _ in 0..scale.failovers.min(FAILOVERS_MAX) {
        gaps.push(one_failover(ours, disk, scale).await?);
        if let Some(etcd) = &mut etcd {
            etcd_gaps.push(one_failover(etcd, disk, scale).await?);
        }
    }
    let starts = ours.finish_task(run).await?;
    if starts > 1 {
        println!("the long task of F3 started again{}", ours.log_tails());
    }
    let new = |measure: &str, value, unit| {
        Figure::new("F3", NODES, &format!("+{} ms: {measure}", disk.delay_ms), value, unit)
    };
    Ok(vec![
        new("leader killed to next write, p50", median(&mut gaps), "ms")
            .against("etcd", Some(median(&mut etcd_gaps)))
            .aiming(GOAL),
        new("the same, worst", percentile(&mut gaps, 100), "ms")
            .against("etcd", Some(percentile(&mut etcd_gaps, 100))),
        new("starts of the long task", starts as f64, "").within(1.0),
    ])
}

/// The milliseconds from the leader's death until a survivor acknowledges a write.
async fn one_failover(cluster: &mut impl Cluster, disk: &SlowDisk, scale: Scale) -> Result<f64> {
    let nodes = cluster.nodes().clone();
    check_nodes(&nodes, disk).await?;
    tokio::time::sleep(scale.rest / 3).await;
    let leader = leader(&nodes).await?;
    let survivors: Vec<usize> = (0..NODES).filter(|&node| node != leader).collect();
    let killed = Instant::now();
    cluster.kill(leader);
    nodes.write(&survivors).await?;
    let gap = killed.elapsed();
    cluster.restart(leader).await?;
    Ok(gap.as_secs_f64() * 1_000.0)
}

/// Waits until every node serves writes, and fails if one of the delays has no effect.
async fn check_nodes(nodes: &Nodes, disk: &SlowDisk) -> Result<()> {
    let program = nodes.api.program;
    // A commit needs a round trip to a follower, and that follower's fsync.
    let least = ROUND_TRIP + Duration::from_millis(disk.delay_ms.into());
    for node in 0..NODES {
        let took = nodes.write(&[node]).await?;
        if took < least {
            return Err(format!("the delays have no effect: {program} commits in {took:.0?}"));
        }
        disk.check_delay(program, nodes.fsync_ms(node).await?)?;
    }
    Ok(())
}

/// Waits until exactly one node reports that it leads.
async fn leader(nodes: &Nodes) -> Result<usize> {
    let mut leaders = Vec::new();
    eventually(&format!("{} has one leader", nodes.api.program), POLL, async || {
        leaders.clear();
        for node in 0..NODES {
            leaders.extend(nodes.leads(node).await?.then_some(node));
        }
        Ok(leaders.len() == 1)
    })
    .await?;
    Ok(leaders[0])
}
