//! `cancel`, `pause` and `resume`: manual control of runs and workflows.

use std::io::Write as _;

use quorate_client::Attribution;
use quorate_wire::time::Span;

use super::target::{self, Target};
use crate::commands::workflows::schedule::report_backlogs;
use crate::render::output::{OutputArgs, counted, print_id};
use crate::render::stdio::{eprint_line, stdout};
use crate::session::connect;
use crate::session::exit::Exit;
use crate::session::options::{Global, user};

/// Arguments of `quorate cancel`.
#[derive(Clone, Debug, clap::Args)]
pub struct CancelArgs {
    /// Run IDs, unique parts of IDs, or @last
    #[arg(required = true)]
    runs: Vec<String>,
    /// Kill running tasks with no grace period, even if the run is already stopping
    #[arg(long, conflicts_with = "grace")]
    force: bool,
    /// Grace period before running tasks are killed, such as 30s [default: the worker's grace
    /// period, 5s]
    #[arg(long, value_name = "TIME")]
    grace: Option<Span>,
    #[command(flatten)]
    why: ReasonArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate pause`.
#[derive(Clone, Debug, clap::Args)]
pub struct PauseArgs {
    /// Run IDs, unique parts of IDs, @last, or a workflow (NAME or workflow/NAME) for all its runs
    #[arg(value_name = "TARGET", required = true)]
    what: Vec<String>,
    #[command(flatten)]
    why: ReasonArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate resume`.
#[derive(Clone, Debug, clap::Args)]
#[command(mut_arg("what", |arg| arg.required(false).required_unless_present("restored")))]
pub struct ResumeArgs {
    #[command(flatten)]
    paused: PauseArgs,
    /// Resume what `snapshot restore` or `recover` paused, in all namespaces or in that
    /// of --namespace
    #[arg(long, conflicts_with = "what")]
    restored: bool,
    /// Show what the workflow's schedules would catch up on, without resuming
    #[arg(long)]
    dry_run: bool,
}

/// The `--reason` flag.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ReasonArgs {
    /// Reason to record with the action
    #[arg(long, default_value = "", hide_default_value = true)]
    reason: String,
}

impl ReasonArgs {
    /// Returns the current user and the reason.
    pub(crate) fn words(self) -> Attribution {
        Attribution { by: user(), reason: self.reason }
    }
}

/// Cancels runs. Their tasks are killed asynchronously; `quorate wait` blocks until they stop.
///
/// # Errors
///
/// Fails if a run does not exist or has already finished.
pub(crate) async fn cancel(global: &Global, args: CancelArgs) -> anyhow::Result<Exit> {
    let client = connect::client(global).await?;
    let (mut out, words) = (stdout(), args.why.words());
    let grace = if args.force { Some(Span::default()) } else { args.grace };
    let mut cancelled = std::collections::BTreeSet::new();
    for run in &args.runs {
        let id = connect::find_run(&client, run).await?;
        // A second cancel would stop the teardowns.
        if !cancelled.insert(id) {
            continue;
        }
        let accepted = client.cancel(id, &words, grace).await?;
        print_id(&mut out, &args.output, "run", &id, &accepted)?;
        out.flush()?;
    }
    Ok(Exit::Done)
}

/// Pauses runs, or all runs of a workflow, so that they start no new tasks.
///
/// # Errors
///
/// Fails if a run or workflow does not exist, or a run has already finished.
pub(crate) async fn pause(global: &Global, args: PauseArgs) -> anyhow::Result<Exit> {
    let client = connect::client(global).await?;
    let (mut out, words) = (stdout(), args.why.words());
    for what in &args.what {
        match target::resolve_for_change(&client, what).await? {
            Target::Workflow(name) => {
                let accepted = client.pause_workflow(name, &words).await?;
                print_id(&mut out, &args.output, "workflow", &name, &accepted)?;
            }
            Target::Run(id) => {
                let accepted = client.pause(id, &words).await?;
                print_id(&mut out, &args.output, "run", &id, &accepted)?;
            }
        }
        out.flush()?;
    }
    Ok(Exit::Done)
}

/// Resumes paused runs or workflows. For a workflow, first prints what its schedules will catch up
/// on.
///
/// # Errors
///
/// Fails if a run or workflow does not exist, or a run has already finished.
pub(crate) async fn resume(global: &Global, args: ResumeArgs) -> anyhow::Result<Exit> {
    let ResumeArgs { paused: mut args, restored, dry_run } = args;
    let client = connect::client(global).await?;
    if restored {
        let super::restored::Paused { workflows, runs } = super::restored::paused(global).await?;
        let mut count = counted(workflows.len(), "workflow");
        if !runs.is_empty() {
            count = format!("{count} and {}", counted(runs.len(), "run"));
        }
        super::restored::confirm_catch_up(global, &client, &workflows, dry_run).await?;
        args.what = [workflows, runs].concat();
        let verb = if dry_run { "would resume" } else { "resuming" };
        eprint_line(format_args!("{verb} {count} that the restore paused"));
    }
    let (mut out, words) = (stdout(), args.why.words());
    for what in &args.what {
        match target::resolve_for_change(&client, what).await? {
            Target::Workflow(name) => {
                if !restored {
                    report_backlogs(&client, name).await?;
                }
                if dry_run {
                    continue;
                }
                let accepted = client.resume_workflow(name).await?;
                print_id(&mut out, &args.output, "workflow", &name, &accepted)?;
            }
            Target::Run(id) => {
                if dry_run {
                    eprint_line(format_args!("would resume run {id}"));
                    continue;
                }
                let accepted = client.resume(id, &words).await?;
                print_id(&mut out, &args.output, "run", &id, &accepted)?;
            }
        }
        out.flush()?;
    }
    Ok(Exit::Done)
}
