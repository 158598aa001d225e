//! The cost of TLS and task isolation: W3, W4 and T1 with both, against the same with neither.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_client::Trust;
use quorate_raft::codec::ClusterKey;

use crate::compare::subject;
use crate::report::{Figure, median};
use crate::servers::{Launch, Servers};
use crate::works::{self, Result, Scale, text};

/// The time that a workload may take with TLS and isolation, relative to neither.
const COST_MAX: f64 = 1.10;

/// It starts faster than bash, so it shows a fixed cost per task more clearly.
const SHELL: &str = "sh";

/// The flags that turn isolation off.
const NO_ISOLATION: [&str; 2] = ["--isolation", "none"];

/// The samples of one workload: with neither, and with TLS and isolation.
type Samples = [Vec<f64>; 2];

/// The cluster key and the trusted CA of a cluster that uses TLS.
struct Secure {
    key: ClusterKey,
    key_file: String,
    trust: Trust,
}

impl Secure {
    fn create(folder: &Path) -> Result<Self> {
        let key_file = folder.join("cluster.key").display().to_string();
        quorate(&["cluster", "key", "new", &key_file])?;
        let key = ClusterKey::of(&fs::read_to_string(&key_file).map_err(text)?);
        let ca = quorate(&["cluster", "ca", "--cluster-key", &key_file])?;
        Ok(Self { key, key_file, trust: Trust::certificates(&ca).map_err(text)? })
    }

    /// Starts a cluster with TLS and isolation, or with neither.
    async fn start(&self, is_secure: bool, nodes: usize, extra: &[&str]) -> Result<Servers> {
        if !is_secure {
            return Servers::start(nodes, &[&NO_ISOLATION[..], extra].concat()).await;
        }
        let flags = [&["--tls", "--cluster-key", &self.key_file], extra].concat();
        let launch = Launch { trust: Some(self.trust.clone()), ..Launch::of(subject()) };
        Servers::launch(launch, nodes, &flags).await
    }
}

fn quorate(args: &[&str]) -> Result<Vec<u8>> {
    let output = Command::new(subject()).args(args).output().map_err(text)?;
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    if output.status.success() { Ok(output.stdout) } else { Err(error) }
}

/// Measures the three workloads with one node and with three.
pub(crate) async fn costs(scale: Scale) -> Result<Vec<Figure>> {
    let folder = tempfile::tempdir().map_err(text)?;
    let secure = Secure::create(folder.path())?;
    let mut figures = Vec::new();
    for nodes in [1, 3] {
        let (mut fan_out, mut chain) = (Samples::default(), Samples::default());
        for _ in 0..scale.rounds {
            tasks(&secure, nodes, scale, &mut fan_out, &mut chain).await?;
        }
        let transitions = transitions(&secure, nodes, scale).await?;
        for (work, unit, samples) in
            [("W3", "s", fan_out), ("W4", "ms", chain), ("T1", "us", transitions)]
        {
            figures.extend(compare(work, nodes, unit, samples, scale));
        }
    }
    Ok(figures)
}

/// The sides to measure, in order. They take turns to go first, so that drift affects both alike.
fn turns(scale: Scale) -> impl Iterator<Item = usize> {
    (0..=2 * scale.rounds).flat_map(|round| [round % 2, 1 - round % 2])
}

/// Adds samples of W3 and W4, from two new clusters that run side by side. One pair is too few,
/// because a cluster keeps its leader and its place on the disk for all its rounds.
async fn tasks(
    secure: &Secure,
    nodes: usize,
    scale: Scale,
    fan_out: &mut Samples,
    chain: &mut Samples,
) -> Result<()> {
    let clusters = [secure.start(false, nodes, &[]).await?, secure.start(true, nodes, &[]).await?];
    // The first run also starts the sandboxes, so it does not count.
    for servers in &clusters {
        works::fan_out_seconds(servers, SHELL, scale.parallel).await?;
    }
    check_isolation(&clusters[1]).await?;
    for side in turns(scale) {
        fan_out[side].push(works::fan_out_seconds(&clusters[side], SHELL, scale.parallel).await?);
        chain[side].push(works::hop_ms(&clusters[side], SHELL, scale.chain / 2).await?);
    }
    Ok(())
}

/// Fails if tasks can read a data folder, because the comparison would then leave out isolation.
async fn check_isolation(servers: &Servers) -> Result<()> {
    let key = servers.folder().join("0/cluster.key");
    let source = format!("runs_on: {{bench: node-0}}\nrun: test ! -r '{}'\n", key.display());
    let checked = works::run(&servers.client()?, "isolated", source).await;
    checked.map(drop).map_err(|error| format!("tasks are not isolated on this machine: {error}"))
}

/// T1, as microseconds per transition. Each sample has a new cluster, as in the full benchmark.
async fn transitions(secure: &Secure, nodes: usize, scale: Scale) -> Result<Samples> {
    let mut samples = Samples::default();
    for side in turns(scale) {
        let servers = secure.start(side == 1, nodes, &["--no-worker"]).await?;
        let key = (side == 1).then_some(secure.key);
        samples[side].push(1e6 / works::transition_rate(&servers, key, scale).await?);
    }
    Ok(samples)
}

/// Reports the median times, and the median ratio of the two samples of each round.
fn compare(
    work: &str,
    nodes: usize,
    unit: &'static str,
    [mut plain, mut secure]: Samples,
    scale: Scale,
) -> [Figure; 2] {
    let mut ratios: Vec<f64> =
        secure.iter().zip(&plain).map(|(with, without)| with / without).collect();
    [
        Figure::new(work, nodes, "time with TLS and isolation", median(&mut secure), unit)
            .against("neither", Some(median(&mut plain))),
        Figure::new(work, nodes, "ratio within a round, p50", median(&mut ratios), "x")
            .within(COST_MAX * scale.limit_factor),
    ]
}
