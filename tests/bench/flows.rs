//! W17: a chain of calls in a flow, against the same chain in Prefect and in DBOS.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::compare;
use crate::copy::Postgres;
use crate::report::{Figure, Goal, median};
use crate::servers::Servers;
use crate::works::{Result, Scale, text};

/// Names a Python that has the packages `prefect` and `dbos`.
const PEERS: &str = "QUORATE_BENCH_PEERS_PYTHON";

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

fn seconds(command: &mut Command, took: &Path) -> Result<f64> {
    let output = command.output().map_err(text)?;
    if !output.status.success() {
        return Err(format!("{command:?} failed: {}", String::from_utf8_lossy(&output.stderr)));
    }
    fs::read_to_string(took).map_err(text)?.parse().map_err(text)
}
