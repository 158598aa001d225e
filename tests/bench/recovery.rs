//! F2: checks how soon the task of a dead worker restarts, and how fast tasks run afterwards.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::time::Instant;

use quorate_test_support::user::until;

use crate::logs::find_log;
use crate::pages::{start, submit};
use crate::report::Figure;
use crate::servers::Servers;
use crate::works::Scale;

const NODES: usize = 3;

/// The budget for the restart: an election, twice the 2 s lease, and a margin.
const RESTART_MS_MAX: f64 = 12_000.0;

/// The budget for six tasks in sequence, which is two starts per second.
const CHAIN_MS_MAX: f64 = 3_000.0;

/// Kills the node that runs a task.
pub(crate) async fn lost_worker(scale: Scale) -> Result<Vec<Figure>, String> {
    let mut servers = Servers::start(NODES, &["--lease", "2s"]).await?;
    let ledger = servers.folder().join("starts");
    // The output creates a log, which shows where the task runs. Only the first attempt stays.
    let script =
        format!("echo hi; echo >> {}; test $QUORATE_ATTEMPT -gt 1 || sleep 60", ledger.display());
    submit(&servers.client()?, "lost", &format!("tasks: [{{id: a, retry: 1, run: '{script}'}}]"))
        .await?;
    await_starts(&ledger, 1);
    let holder = until("a node has the task's log", || {
        (0..NODES).find(|node| find_log(&servers.folder().join(node.to_string())).is_some())
    });
    servers.kill(holder);
    let killed = Instant::now();
    await_starts(&ledger, 2);
    let restart = killed.elapsed().as_secs_f64() * 1_000.0;

    let mut source = "tasks:\n  - {id: t0, run: 'true'}\n".to_owned();
    for at in 1..6 {
        let _ = writeln!(source, "  - {{id: t{at}, needs: t{}, run: 'true'}}", at - 1);
    }
    let begun = Instant::now();
    start(&servers.client()?, "afterwards", &source).await?;
    let chain = begun.elapsed().as_secs_f64() * 1_000.0;
    Ok(vec![
        Figure::new("F2", NODES, "worker killed to task restarted", restart, "ms")
            .within(RESTART_MS_MAX * scale.limit_factor),
        Figure::new("F2", NODES, "chain of 6 tasks afterwards", chain, "ms")
            .within(CHAIN_MS_MAX * scale.limit_factor),
    ])
}

fn await_starts(ledger: &Path, count: usize) {
    until("the task starts", || {
        (fs::read_to_string(ledger).ok()?.lines().count() >= count).then_some(())
    });
}
