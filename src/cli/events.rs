//! `events`: changes as they happen.

use std::io::Write as _;

use futures_util::StreamExt as _;
use quorate_api::client::Watch;
use quorate_api::view::ChangeView;

use super::exit::Exit;
use super::output::{OutputArgs, PLAIN, paint, print_id};
use super::worker_names::WorkerNames;
use super::{Global, connect, entries, stdout};

/// What `quorate events` is told.
#[derive(Clone, Debug, clap::Args)]
#[command(
    after_help = "As in `quorate events @last`, or `quorate events --from 4711` for what came after \
                  an entry. It goes on, over lost connections too, until Ctrl-C."
)]
pub(super) struct EventsArgs {
    /// Only of these runs: ids, unique parts of them, or @last
    runs: Vec<String>,
    /// Only of the runs and versions of this workflow; repeat for more
    #[arg(short = 'W', long = "workflow", value_name = "NAME")]
    workflows: Vec<String>,
    /// Also those after this entry, as far as they are remembered
    #[arg(long, value_name = "ENTRY", value_parser = entries::entry)]
    from: Option<u64>,
    /// As with `logs`; changes go on by themselves
    #[arg(short, long, hide = true)]
    follow: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Prints changes until somebody ends it.
///
/// # Errors
///
/// If there is no such run, nobody answers for long, or stdout cannot be written.
pub(super) async fn events(global: &Global, args: EventsArgs) -> anyhow::Result<Exit> {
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
        if output.is_for_people() {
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
        ChangeView::Schedules { .. } => "schedules or backfills went on".to_owned(),
        ChangeView::Settings { .. } => "a setting or a token changed".to_owned(),
        ChangeView::Worker { id, worker, .. } => {
            let state =
                worker.as_ref().map_or("is forgotten", |worker| super::rows::state_of(worker));
            format!("worker {} {state}", names.of(*id))
        }
        ChangeView::Leader { leader: Some(leader), term } => {
            format!("node {leader} leads in term {term}")
        }
        ChangeView::Leader { leader: None, .. } => "there is no leader".to_owned(),
        ChangeView::Reset { .. } => "some changes were missed before this".to_owned(),
    };
    format!("{index:<8} {what}")
}
