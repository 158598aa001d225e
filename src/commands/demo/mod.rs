//! `demo`: demonstrates failover. Starts three real servers, runs a workflow, kills the leader with
//! SIGKILL mid-run, and computes a verdict from the recorded evidence.

mod ledger;
mod nodes;
mod project;
mod story;
mod verdict;

use std::path::Path;

use quorate_cli::render::stdio::eprint_line;
use quorate_cli::session::exit::{Exit, Failure};
use quorate_cli::session::signals::Interrupts;

use nodes::Nodes;

/// Arguments of `quorate demo`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DemoArgs {
    /// Keep the surviving servers running and print their addresses
    #[arg(long)]
    keep: bool,
}

/// Runs the demo. Returns [`Exit::Done`] only if every check passes.
///
/// # Errors
///
/// Fails if a server does not start or the run cannot be followed to its end.
pub(crate) async fn demo(args: DemoArgs) -> anyhow::Result<Exit> {
    let mut interrupts = Interrupts::new()?;
    let mut nodes = Nodes::new()?;
    let outcome = tokio::select! {
        outcome = story::narrate(&mut nodes) => outcome,
        () = interrupts.next() => {
            Err(Failure::new(Exit::Interrupted, "interrupted; stopping the servers").into())
        }
    };
    if args.keep && outcome.is_ok() {
        print_stop_hint(nodes);
    } else {
        nodes.stop().await;
    }
    outcome
}

fn print_stop_hint(mut nodes: Nodes) {
    let urls: Vec<_> = nodes.alive().map(|node| node.url.clone()).collect();
    let dir = nodes.path().to_owned();
    let pids = nodes.keep();
    eprint_line("");
    eprint_line("The surviving servers are still running. To use them:");
    eprint_line(format_args!("  export QUORATE_ADDR={}", urls.join(",")));
    eprint_line("To stop them:");
    eprint_line(format_args!("  {}", stop_line(&pids, &dir)));
}

/// Builds a POSIX shell command that stops the servers and their tasks, then removes their data
/// directory. The servers write there until they exit, and a shell can only `wait` for its own
/// children, so the command polls.
fn stop_line(pids: &[u32], dir: &Path) -> String {
    let all: Vec<_> = pids.iter().map(u32::to_string).collect();
    let any_runs: Vec<_> = pids.iter().map(|pid| format!("kill -0 {pid}")).collect();
    format!(
        "kill -INT {}; while {}; do sleep 1; done 2>/dev/null; rm -r {}",
        all.join(" "),
        any_runs.join(" || "),
        dir.display()
    )
}
