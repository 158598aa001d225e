//! `recover`: rebuilds a cluster from one node after a permanent loss of quorum.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use quorate_cli::render::output::{BOLD, Cell, Item, OutputArgs, PLAIN, RED, print_one};
use quorate_cli::render::stdio::{eprint_line, stdout};
use quorate_cli::session::confirm::confirm;
use quorate_cli::session::connect;
use quorate_cli::session::exit::Exit;
use quorate_cli::session::options::{Global, user};
use quorate_raft::{LocalData, RestoredCluster, finish_recovery, local_data, recover_as};
use serde::Serialize;

use crate::daemon::cluster_key;

/// Arguments of `quorate recover`.
#[derive(Clone, Debug, clap::Args)]
#[command(
    after_help = "Without --force-new-cluster, this command only reports the node's log position. \
                  Run it on every surviving node, then recover from the one with the highest \
                  TERM. If several tie, choose the one with the highest ENTRY."
)]
pub(crate) struct RecoverArgs {
    /// Data directory of the node, which must be stopped
    #[arg(long, value_name = "DIR", default_value = "quorate-data")]
    data: PathBuf,
    /// Create a new single-node cluster from this node's data
    #[arg(long)]
    force_new_cluster: bool,
    /// Let workflows and runs continue at once, although they may repeat work that was done since
    #[arg(long, requires = "force_new_cluster", conflicts_with = "paused")]
    no_pause: bool,
    /// Pause all workflows and runs, so that nothing starts until you resume them (default)
    #[arg(long, requires = "force_new_cluster")]
    paused: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// A stopped node's log position, for output.
#[derive(Debug, Serialize)]
struct View {
    node: u64,
    cluster: String,
    term: u64,
    last_index: u64,
    committed_index: u64,
}

impl From<LocalData> for View {
    fn from(local_data: LocalData) -> Self {
        Self {
            node: local_data.node,
            cluster: local_data.cluster.to_string(),
            term: local_data.term,
            last_index: local_data.last.0,
            committed_index: local_data.committed.0,
        }
    }
}

impl Item for View {
    const KIND: &'static str = "node";
    const HEADINGS: &'static [&'static str] = &["NODE", "TERM", "ENTRY", "COMMITTED", "CLUSTER"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.node.to_string()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        vec![
            self.id().into(),
            self.term.to_string().into(),
            format!("@{}", self.last_index).into(),
            format!("@{}", self.committed_index).into(),
            self.cluster.clone().into(),
        ]
    }
}

/// Prints a node's log position and, if requested, makes it a new single-node cluster.
///
/// # Errors
///
/// Fails if the directory holds no node, the node is running, its files are invalid, or the user
/// does not confirm.
pub(crate) async fn recover(global: &Global, args: RecoverArgs) -> anyhow::Result<Exit> {
    let RecoverArgs { data: folder, force_new_cluster, no_pause, paused: _, output } = args;
    let paused = !no_pause;
    if force_new_cluster && let Some((restored, aside, is_paused)) = finish_recovery(&folder)? {
        eprint_line("finished a recovery that was interrupted");
        if is_paused || !paused {
            print_next_steps(&folder, &restored, &aside, is_paused);
            return Ok(Exit::Done);
        }
    }
    let view = View::from(local_data(&folder).await?);
    let mut out = stdout();
    print_one(&mut out, &output, &view, connect::now_ms())?;
    out.flush()?;
    if !force_new_cluster {
        eprint_line(
            "nothing was changed; to recover from this node alone, pass --force-new-cluster",
        );
        return Ok(Exit::Done);
    }
    warn(&view);
    confirm(global, &format!("create a new cluster from node {} alone?", view.node))?;
    let (restored, aside) = recover_as(&folder, user(), paused).await?;
    print_next_steps(&folder, &restored, &aside, paused);
    Ok(Exit::Done)
}

fn print_next_steps(folder: &Path, restored: &RestoredCluster, aside: &Path, is_paused: bool) {
    eprint_line(format_args!("{BOLD}created cluster {} from this node{PLAIN}", restored.cluster));
    eprint_line(format_args!("  the node's previous data is saved in {}", aside.display()));
    eprint_line(format_args!("  start the node: quorate server --data {}", folder.display()));
    let key = cluster_key::file_in(folder);
    let key =
        if key.exists() { format!(" --cluster-key {}", key.display()) } else { String::new() };
    eprint_line(format_args!(
        "  then add nodes with empty data directories: quorate server --listen OWN:PORT --join \
         HOST:PORT{key}"
    ));
    if is_paused {
        eprint_line("  all workflows are paused; resume them with `quorate resume --restored`");
    }
}

/// Prints the risks of a forced recovery. This warning is the only safeguard against them.
fn warn(view: &View) {
    let View { cluster, last_index, committed_index, .. } = view;
    eprint_line(format_args!("{RED}this permanently replaces cluster {cluster}{PLAIN}"));
    eprint_line(format_args!("  - any entries it committed after @{last_index} will be lost"));
    if last_index > committed_index {
        let doubtful = last_index - committed_index;
        eprint_line(format_args!(
            "  - {doubtful} possibly uncommitted entries will become committed"
        ));
    }
    eprint_line("  - its other nodes must never start again with their current data directories");
    eprint_line(
        "  - do not continue if one of them is still running, or if you can restore a majority",
    );
}
