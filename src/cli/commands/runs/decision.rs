//! `decide`, `skip`, `kill`, `mark-success` and `abandon`: manual actions on a task.

use std::io::Write as _;

use quorate_client::{Attribution, Error, Part, Retry, TaskDecision};
use quorate_model::ManualAction;
use quorate_wire::request::{AbandonJobRequest, RetryOptions};
use serde_json::{Map, Value};

use super::retry::confirm_repeats;
use crate::render::output::{OutputArgs, print_id};
use crate::render::stdio::{eprint_issue, eprint_line, stdout};
use crate::session::exit::{Exit, Failure};
use crate::session::options::{Global, key_value, user};
use crate::session::{connect, last_run};

/// Arguments that identify a task and give the reason for an action.
#[derive(Clone, Debug, clap::Args)]
pub struct TaskArgs {
    /// Run ID, a unique part of the ID, or @last
    run: String,
    /// Unfinished task in the run
    task: String,
    /// Reason to record with the action
    #[arg(
        short = 'm',
        long,
        visible_alias = "reason",
        default_value = "",
        hide_default_value = true
    )]
    comment: String,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate mark-success`.
#[derive(Clone, Debug, clap::Args)]
pub struct MarkArgs {
    #[command(flatten)]
    task: TaskArgs,
    /// Set an output of the task (repeatable)
    #[arg(long = "output-value", value_name = "NAME=VALUE", value_parser = key_value)]
    outputs: Vec<(String, String)>,
    /// If the run has finished, rerun the rest of it as a new run
    #[arg(long)]
    rerun: bool,
    /// Keep the results of successful tasks, even if their values have changed
    #[arg(long, requires = "rerun")]
    keep_results: bool,
}

/// Skips a task, regardless of what it is waiting for.
///
/// # Errors
///
/// Fails if the task does not exist or has already finished.
pub(crate) async fn skip(global: &Global, args: TaskArgs) -> anyhow::Result<Exit> {
    send_decision(global, args, ManualAction::Skipped, Vec::new(), false).await
}

/// Kills a task.
///
/// # Errors
///
/// Same as [`skip`].
pub(crate) async fn kill(global: &Global, args: TaskArgs) -> anyhow::Result<Exit> {
    send_decision(global, args, ManualAction::Killed, Vec::new(), false).await
}

/// Arguments of `quorate abandon`.
#[derive(Clone, Debug, clap::Args)]
pub struct AbandonArgs {
    #[command(flatten)]
    task: TaskArgs,
    /// Fail unless the task's current job has this name
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    job: String,
}

/// Stops waiting for the remote job of a task.
///
/// # Errors
///
/// Fails if the task does not exist or has no submitted job.
pub(crate) async fn abandon(global: &Global, args: AbandonArgs) -> anyhow::Result<Exit> {
    let AbandonArgs { task: TaskArgs { run, task, comment, output }, job } = args;
    let client = connect::client(global).await?;
    let id = connect::find_run(&client, &run).await?;
    let request = AbandonJobRequest { by: user(), comment, job };
    let accepted = client.abandon_job(id, &task, &request).await?;
    let mut out = stdout();
    print_id(&mut out, &output, "run", &id, &accepted)?;
    out.flush()?;
    if client.task(id, &task).await.is_ok_and(|task| task.held) {
        eprint_line(format_args!(
            "the task is held; once you know that its job has ended, run: quorate decide {id} \
             {task} retry|succeeded|failed"
        ));
    }
    Ok(Exit::Done)
}

/// Retries a failed task in an active run.
///
/// # Errors
///
/// Fails if the task does not exist or did not itself fail.
pub(crate) async fn retry(
    global: &Global,
    run: String,
    task: String,
    comment: String,
    output: OutputArgs,
) -> anyhow::Result<Exit> {
    let args = TaskArgs { run, task, comment, output };
    send_decision(global, args, ManualAction::Retry, Vec::new(), false).await
}

/// Marks a task as succeeded. A finished run never changes, so there it takes a rerun.
///
/// # Errors
///
/// Same as [`skip`].
pub(crate) async fn mark_success(global: &Global, args: MarkArgs) -> anyhow::Result<Exit> {
    let MarkArgs { task: args, outputs, rerun, keep_results } = args;
    let client = connect::client(global).await?;
    let id = connect::find_run(&client, &args.run).await?;
    let here = TaskArgs { run: id.to_string(), ..args.clone() };
    let Err(error) =
        send_decision(global, here, ManualAction::Succeeded, outputs.clone(), false).await
    else {
        return Ok(Exit::Done);
    };
    let is_refused = error.downcast_ref::<Error>().is_some_and(|one| one.status() == Some(409));
    if !is_refused || !client.run(id).await.is_ok_and(|run| run.state.is_final()) {
        return Err(error);
    }
    let TaskArgs { task, comment, output, .. } = args;
    if !rerun {
        let message = format!("cannot mark task {task}: run {id} has finished");
        let hint = "add --rerun to run the rest in a new run, in which the task has succeeded";
        return Err(Failure::new(Exit::Conflict, message).hint(hint).into());
    }
    let words = Attribution { by: user(), reason: comment };
    let retry = Retry { part: Part::Failed, params: Map::new(), words, key: None };
    let (marks, mut options) = ([(task, as_json(outputs))].into(), RetryOptions::default());
    options.keep_results = keep_results;
    let shown = confirm_repeats(global, &client, id, (&retry, &marks, &mut options)).await?;
    let started = client.retry(id, &retry, &marks, &options).await?;
    started.warnings.iter().filter(|it| !shown.contains(it)).for_each(eprint_issue);
    last_run::remember(&client, started.id).await;
    let mut out = stdout();
    print_id(&mut out, &output, "run", &started.id, &started)?;
    out.flush()?;
    Ok(Exit::Done)
}

fn as_json(outputs: Vec<(String, String)>) -> Map<String, Value> {
    outputs.into_iter().map(|(name, value)| (name, Value::String(value))).collect()
}

async fn send_decision(
    global: &Global,
    args: TaskArgs,
    verdict: ManualAction,
    outputs: Vec<(String, String)>,
    only_held: bool,
) -> anyhow::Result<Exit> {
    let TaskArgs { run, task, comment, output } = args;
    let client = connect::client(global).await?;
    let id = connect::find_run(&client, &run).await?;
    let outputs = (!outputs.is_empty()).then(|| as_json(outputs));
    let repeat_successes = global.yes && verdict == ManualAction::Retry;
    let decided =
        TaskDecision { verdict, only_held, by: user(), comment, outputs, repeat_successes };
    let accepted = client.decide(id, &task, &decided).await?;
    let mut out = stdout();
    print_id(&mut out, &output, "run", &id, &accepted)?;
    out.flush()?;
    Ok(Exit::Done)
}

/// Arguments of `quorate decide`.
#[derive(Clone, Debug, clap::Args)]
pub struct DecideArgs {
    /// Run ID, a unique part of the ID, or @last
    run: String,
    /// Held task in the run
    task: String,
    /// Decision for the task
    #[arg(value_enum)]
    verdict: VerdictArg,
    /// Reason to record with the decision
    #[arg(
        short = 'm',
        long,
        visible_alias = "reason",
        default_value = "",
        hide_default_value = true
    )]
    comment: String,
    /// Set an output of the task; only with `succeeded` (repeatable)
    #[arg(long = "output-value", value_name = "NAME=VALUE", value_parser = key_value)]
    outputs: Vec<(String, String)>,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum VerdictArg {
    /// Retry the task
    Retry,
    /// Mark the task as succeeded
    Succeeded,
    /// Mark the task as failed
    Failed,
}

/// Resolves a held task, whose outcome is unknown because its worker was lost.
///
/// # Errors
///
/// Fails if the task does not exist or is not held.
pub(crate) async fn decide(global: &Global, args: DecideArgs) -> anyhow::Result<Exit> {
    let verdict = match args.verdict {
        VerdictArg::Retry => ManualAction::Retry,
        VerdictArg::Succeeded => ManualAction::Succeeded,
        VerdictArg::Failed => ManualAction::Failed,
    };
    if verdict != ManualAction::Succeeded && !args.outputs.is_empty() {
        let failure = Failure::new(Exit::Usage, "--output-value requires the decision `succeeded`");
        return Err(failure.hint("remove --output-value, or decide `succeeded`").into());
    }
    let DecideArgs { run, task, verdict: _, comment, outputs, output } = args;
    let task = TaskArgs { run, task, comment, output };
    send_decision(global, task, verdict, outputs, true).await
}
