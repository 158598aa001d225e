//! `approve` and `reject`: respond to an approval task.

use std::io::Write as _;

use quorate_client::ApprovalDecision;
use serde_json::{Map, Value};

use crate::render::output::{OutputArgs, print_id};
use crate::render::stdio::stdout;
use crate::session::connect;
use crate::session::exit::Exit;
use crate::session::options::{Global, key_value, user};

/// Arguments of `quorate approve`.
#[derive(Clone, Debug, clap::Args)]
pub struct ApproveArgs {
    #[command(flatten)]
    question: QuestionArgs,
    /// Set an input that the approval asks for (repeatable)
    #[arg(short = 'i', long = "input", value_name = "NAME=VALUE", value_parser = key_value)]
    inputs: Vec<(String, String)>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate reject`.
#[derive(Clone, Debug, clap::Args)]
pub struct RejectArgs {
    #[command(flatten)]
    question: QuestionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Clone, Debug, clap::Args)]
struct QuestionArgs {
    /// Run ID, a unique part of the ID, or @last
    run: String,
    /// Task that is waiting for approval
    task: String,
    /// Reason to record with the decision
    #[arg(
        short = 'm',
        long,
        visible_alias = "reason",
        default_value = "",
        hide_default_value = true
    )]
    comment: String,
}

/// Approves a task, so that the run continues.
///
/// # Errors
///
/// Fails if the task does not exist or is not waiting for approval.
pub(crate) async fn approve(global: &Global, args: ApproveArgs) -> anyhow::Result<Exit> {
    let values = args.inputs.into_iter().map(|(name, value)| (name, Value::String(value)));
    answer(global, args.question, Some(values.collect()), &args.output).await
}

/// Rejects a task, which marks it as failed.
///
/// # Errors
///
/// Same as [`approve`].
pub(crate) async fn reject(global: &Global, args: RejectArgs) -> anyhow::Result<Exit> {
    answer(global, args.question, None, &args.output).await
}

async fn answer(
    global: &Global,
    question: QuestionArgs,
    inputs: Option<Map<String, Value>>,
    output: &OutputArgs,
) -> anyhow::Result<Exit> {
    let QuestionArgs { run, task, comment } = question;
    let client = connect::client(global).await?;
    let id = connect::find_run(&client, &run).await?;
    let answered = ApprovalDecision { inputs, by: user(), comment };
    let accepted = client.answer(id, &task, &answered).await?;
    let mut out = stdout();
    print_id(&mut out, output, "run", &id, &accepted)?;
    out.flush()?;
    Ok(Exit::Done)
}
