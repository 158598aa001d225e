//! `events`: streams state changes.

use std::io::Write as _;

use futures_util::StreamExt as _;
use quorate_client::Watch;
use quorate_wire::view::ChangeView;

use crate::commands::admin::raft_log;
use crate::render::output::{OutputArgs, PLAIN, paint, print_id};
use crate::render::rows;
use crate::render::stdio::stdout;
use crate::render::worker_names::WorkerNames;
use crate::session::connect;
use crate::session::exit::Exit;
use crate::session::options::Global;

/// Arguments of `quorate events`.
#[derive(Clone, Debug, clap::Args)]
#[command(
    after_help = "Streams events until you press Ctrl-C, and reconnects if the connection is lost."
)]
pub struct EventsArgs {
    /// Filter by run: IDs, unique parts of IDs, or @last
    runs: Vec<String>,
    /// Filter by workflow, including its runs and versions (repeatable)
    #[arg(short = 'W', long = "workflow", value_name = "NAME")]
    workflows: Vec<String>,
    /// Start with the events after this log index, if they are still retained
    #[arg(long, value_name = "ENTRY", value_parser = raft_log::entry)]
    from: Option<u64>,
    /// Accepted for consistency with `logs`; events are always streamed
    #[arg(short, long, hide = true)]
    follow: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Prints events until interrupted.
///
/// # Errors
///
/// Fails if a run does not exist, the cluster stays unreachable, or stdout cannot be written.
pub(crate) async fn events(global: &Global, args: EventsArgs) -> anyhow::Result<Exit> {
    let EventsArgs { runs: texts, workflows, from, follow: _, output } = args;
    let client = connect::client(global).await?;
    let mut runs = Vec::new();
    for text in &texts {
        runs.push(connect::find_run(&client, text).await?);
    }
    let mut changes = client.changes(Watch { runs, workflows, cluster: false, index: from });
    let mut names = WorkerNames::fetch(&client).await;
    while let Some(change) = changes.next().await {
        let change = change?;
        let mut out = stdout();
        if output.is_human_readable() {
            if let ChangeView::Worker { worker: Some(_), .. } = &change {
                names = WorkerNames::fetch(&client).await;
            }
            writeln!(out, "{}", sentence(&change, &names))?;
        } else {
            print_id(&mut out, &output, "event", &change.name(), &change)?;
        }
        out.flush()?;
    }
    Ok(Exit::Done)
}

fn sentence(change: &ChangeView, names: &WorkerNames) -> String {
    let index = change.index().map(|index| format!("@{index}")).unwrap_or_default();
    let what = match change {
        ChangeView::Run { run, .. } => {
            let state = run.state.text();
            format!("run {} of {} {}{state}{PLAIN}", run.id, run.workflow, paint(state))
        }
        ChangeView::Task { run, task, .. } => {
            let state = task.state.text();
            format!("task {run}/{} {}{state}{PLAIN}", task.id, paint(state))
        }
        ChangeView::Workflow { name: Some(name), .. } => format!("workflow {name} changed"),
        ChangeView::Workflow { name: None, .. } => "a workflow was deleted".to_owned(),
        ChangeView::Schedules { .. } => "a schedule or backfill changed".to_owned(),
        ChangeView::Settings { .. } => "a setting or a token changed".to_owned(),
        ChangeView::Worker { id, worker, .. } => {
            let state = worker.as_ref().map_or("removed", |worker| rows::state_of(worker));
            format!("worker {} {state}", names.of(*id))
        }
        ChangeView::Leader { leader: Some(leader), term } => {
            format!("node {leader} is the leader in term {term}")
        }
        ChangeView::Leader { leader: None, .. } => "the cluster has no leader".to_owned(),
        ChangeView::Reset { .. } => "some earlier events were missed".to_owned(),
    };
    format!("{index:<8} {what}")
}
