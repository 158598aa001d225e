//! W17 and W20: chains of calls in a flow, against the same chains in Prefect, DBOS and Restate.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use quorate_client::{Start, WorkflowRef};

use crate::compare;
use crate::copy::Postgres;
use crate::report::{Figure, Goal, median};
use crate::servers::Servers;
use crate::works::{RUN_WITHIN, Result, Scale, text};

/// Names a Python that has the packages of the peers, which `scripts/bench` lists.
pub(crate) const PEERS: &str = "QUORATE_BENCH_PEERS_PYTHON";

/// Names the program `restate-server`.
const RESTATE: &str = "QUORATE_BENCH_RESTATE";

/// How many clients start short flows at once. `restate_peer.py` has the same number.
const CLIENTS: usize = 16;

const SHORT: &str = "
from quorate import flow, task
@task(replay='reuse')
def advance(value: int) -> int: return value + 1
def chain(length):
    value = 0
    for _ in range(length): value = advance(value)
    assert value == length
@flow
def short() -> None: chain(3)
@flow
def long() -> None: chain(CALLS)
";

/// Each program writes the seconds of its chain to `took`, so that no start-up time counts.
const CHAIN: &str = "
import sys, time
@step
def advance(value: int) -> int: return value + 1
@whole
def chain(length: int, took: str) -> None:
    begun, value = time.perf_counter(), 0
    for _ in range(length): value = advance(value)
    assert value == length
    open(took, 'w').write(str(time.perf_counter() - begun))
";

const QUORATE: &str = "from quorate import flow as whole, task\nstep = task(replay='reuse')";

/// Prefect starts its own server, on loopback.
const PREFECT: [&str; 2] =
    ["from prefect import flow as whole, task as step", "chain(int(sys.argv[1]), sys.argv[2])"];

const DBOS: [&str; 2] = [
    "import os\nfrom dbos import DBOS\n\
     DBOS(config={'name': 'bench', 'system_database_url': os.environ['DATABASE'], \
     'run_admin_server': False})\nwhole, step = DBOS.workflow(), DBOS.step()",
    "DBOS.launch()\nchain(int(sys.argv[1]), sys.argv[2])\nDBOS.destroy()",
];

/// Measures chains of 1,000 and 10,000 calls on one node.
pub(crate) async fn chain(scale: Scale) -> Result<Vec<Figure>> {
    let servers = Servers::start(1, &[]).await?;
    let (folder, length) = (servers.folder(), if scale.is_smoke { 10 } else { 1_000 });
    let (file, took) = (folder.join("chain.quorate.py"), folder.join("took"));
    fs::write(&file, format!("{QUORATE}{CHAIN}")).map_err(text)?;
    let own = |length: usize| {
        let mut submit = Command::new(compare::subject());
        submit.arg("submit").arg(&file).arg("--wait").env("QUORATE_ADDR", servers.address(0));
        submit
            .args([format!("--param=length={length}"), format!("--param=took={}", took.display())]);
        seconds(submit.env("HOME", folder), &took)
    };
    let mut short = (0..scale.rounds).map(|_| own(length)).collect::<Result<Vec<_>>>()?;
    let (short, long) = (median(&mut short), own(10 * length)?);
    let figure =
        |calls, value| Figure::new("W17", 1, &format!("a flow of {calls} calls"), value, "s");
    let name = format!("{length} calls");
    let mut figures = vec![
        figure(10 * length, long).against(&name, Some(short)).aiming(Goal::TimesYardstick(12.0)),
    ];
    let (Some(python), Some(programs)) = (std::env::var_os(PEERS), Postgres::programs()) else {
        println!(
            "W17 has no other schedulers, because {PEERS} is not set or PostgreSQL is missing"
        );
        return Ok(figures);
    };
    let postgres = Postgres::start(programs, "-c listen_addresses=")?;
    let database = postgres.url("postgres").replacen("postgres:", "postgresql:", 1);
    for (name, [head, tail], times) in [("Prefect", PREFECT, 1.0 / 3.0), ("DBOS", DBOS, 1.0)] {
        let mut peer = Command::new(&python);
        let script = folder.join("peer.py");
        fs::write(&script, format!("{head}{CHAIN}{tail}\n")).map_err(text)?;
        peer.arg(&script).arg(length.to_string()).arg(&took).env("DATABASE", &database);
        peer.env("HOME", folder).env("PREFECT_SERVER_ANALYTICS_ENABLED", "false");
        peer.env("DO_NOT_TRACK", "1")
            .env("PREFECT_SERVER_EPHEMERAL_STARTUP_TIMEOUT_SECONDS", "120");
        let other = Some(seconds(peer.env_remove("PREFECT_API_URL"), &took)?);
        figures
            .push(figure(length, short).against(name, other).aiming(Goal::TimesYardstick(times)));
    }
    Ok(figures)
}

/// W20: measures whole runs of a short and a long flow on three nodes, as their client sees them.
pub(crate) async fn short(scale: Scale) -> Result<Vec<Figure>> {
    let (runs, calls) = if scale.is_smoke { (5, 10) } else { (50, 1_000) };
    let own = own_runs(runs, calls).await?;
    let peer = restate_runs(runs, calls)?;
    let rows = [
        ("a flow of 3 calls".to_owned(), "ms", Goal::TimesYardstick(0.5)),
        (format!("such flows from {CLIENTS} clients"), "1/s", Goal::AtLeastTimesYardstick(2.0)),
        (format!("a flow of {calls} calls"), "s", Goal::TimesYardstick(0.5)),
    ];
    let figures = rows.into_iter().enumerate().map(|(at, (name, unit, goal))| {
        let figure = Figure::new("W20", 3, &name, own[at], unit);
        figure.against("Restate", peer.map(|it| it[at])).aiming(goal)
    });
    Ok(figures.collect())
}

async fn own_runs(runs: u32, calls: u32) -> Result<[f64; 3]> {
    let servers = Servers::start(3, &[]).await?;
    let (client, file) = (servers.client()?, servers.folder().join("flows/chains.quorate.py"));
    fs::create_dir(servers.folder().join("flows")).map_err(text)?;
    fs::write(&file, SHORT.replace("CALLS", &calls.to_string())).map_err(text)?;
    let mut apply = Command::new(compare::subject());
    apply.arg("apply").arg(&file).env("QUORATE_ADDR", servers.address(0));
    succeed(apply.env("HOME", servers.folder()))?;
    let run = async |name: &str| -> Result<f64> {
        let start = Start::of(WorkflowRef::Stored { name: name.to_owned(), version: None });
        let begun = Instant::now();
        let id = client.start(&start).await.map_err(text)?.id;
        let state = client.wait(id, RUN_WITHIN).await.map_err(text)?.state.to_string();
        let took = begun.elapsed().as_secs_f64();
        if state == "succeeded" { Ok(took) } else { Err(format!("{name} ended as {state}")) }
    };
    let many = |count, clients| stream::iter(0..count).map(|_| run("short")).buffered(clients);
    many(runs, CLIENTS).try_collect::<Vec<_>>().await?;
    let mut times: Vec<f64> = many(runs, 1).try_collect().await?;
    let begun = Instant::now();
    many(4 * runs, CLIENTS).try_collect::<Vec<_>>().await?;
    let rate = f64::from(4 * runs) / begun.elapsed().as_secs_f64();
    Ok([1_000.0 * median(&mut times), rate, run("long").await?])
}

fn restate_runs(runs: u32, calls: u32) -> Result<Option<[f64; 3]>> {
    let Some((python, program)) = std::env::var_os(PEERS).zip(std::env::var_os(RESTATE)) else {
        println!("W20 has no yardstick, because {PEERS} or {RESTATE} is not set");
        return Ok(None);
    };
    let folder = tempfile::tempdir().map_err(text)?;
    let script = folder.path().join("restate_peer.py");
    fs::write(&script, include_str!("restate_peer.py")).map_err(text)?;
    let mut peer = Command::new(python);
    peer.arg(script).arg(program).arg(folder.path()).args([runs, calls].map(|it| it.to_string()));
    serde_json::from_slice(&succeed(&mut peer)?).map_err(text)
}

/// Returns what a command has printed.
fn succeed(command: &mut Command) -> Result<Vec<u8>> {
    let output = command.output().map_err(text)?;
    if !output.status.success() {
        return Err(format!("{command:?} failed: {}", String::from_utf8_lossy(&output.stderr)));
    }
    Ok(output.stdout)
}

fn seconds(command: &mut Command, took: &Path) -> Result<f64> {
    succeed(command)?;
    fs::read_to_string(took).map_err(text)?.parse().map_err(text)
}
