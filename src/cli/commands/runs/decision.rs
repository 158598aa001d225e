//! `decide`, `skip`, `kill` and `mark-success`: manual actions on a task.

use std::io::Write as _;

use quorate_api::client::TaskDecision;
use quorate_model::ManualAction;
use serde_json::{Map, Value};

use crate::cli::render::output::{OutputArgs, print_id};
use crate::cli::render::stdio::stdout;
use crate::cli::session::connect;
use crate::cli::session::exit::{Exit, Failure};
use crate::cli::session::options::{Global, key_value, user};

/// Arguments that identify a task and give the reason for an action.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct TaskArgs {
    /// Run ID, a unique part of the ID, or @last
    run: String,
    /// Unfinished task in the run
    task: String,
    /// Comment to record with the action
    #[arg(short = 'm', long, default_value = "", hide_default_value = true)]
    comment: String,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate mark-success`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct MarkArgs {
    #[command(flatten)]
    task: TaskArgs,
    /// Set an output of the task (repeatable)
    #[arg(long = "output-value", value_name = "NAME=VALUE", value_parser = key_value)]
    outputs: Vec<(String, String)>,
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

/// Marks a task as succeeded.
///
/// # Errors
///
/// Same as [`skip`].
pub(crate) async fn mark_success(global: &Global, args: MarkArgs) -> anyhow::Result<Exit> {
    send_decision(global, args.task, ManualAction::Succeeded, args.outputs, false).await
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
    let values = outputs.into_iter().map(|(name, value)| (name, Value::String(value)));
    let outputs: Map<String, Value> = values.collect();
    let outputs = (!outputs.is_empty()).then_some(outputs);
    let decided = TaskDecision { verdict, only_held, by: user(), comment, outputs };
    let accepted = client.decide(id, &task, &decided).await?;
    let mut out = stdout();
    print_id(&mut out, &output, "run", &id, &accepted)?;
    out.flush()?;
    Ok(Exit::Done)
}

/// Arguments of `quorate decide`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DecideArgs {
    /// Run ID, a unique part of the ID, or @last
    run: String,
    /// Held task in the run
    task: String,
    /// Decision for the task
    #[arg(value_enum)]
    verdict: VerdictArg,
    /// Comment to record with the decision
    #[arg(short = 'm', long, default_value = "", hide_default_value = true)]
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
