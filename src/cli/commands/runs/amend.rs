//! `amend` and `delete`: edit run metadata, and delete workflows and runs.

use std::io::Write as _;

use anyhow::bail;
use quorate_model::{Amendment, Name};

use crate::commands::workflows::workflow;
use crate::render::output::{OutputArgs, print_done, print_id};
use crate::render::stdio::{eprint_line, stdout};
use crate::session::confirm::confirm;
use crate::session::connect;
use crate::session::exit::{Exit, Failure};
use crate::session::options::{Global, key_value, user};

/// Arguments of `quorate amend`.
#[derive(Clone, Debug, clap::Args)]
pub struct AmendArgs {
    /// Run IDs, unique parts of IDs, or @last
    #[arg(required = true)]
    runs: Vec<String>,
    /// Add a note to the runs
    #[arg(short = 'm', long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    note: String,
    /// Set a label (repeatable)
    #[arg(short, long = "label", value_name = "KEY=VALUE", value_parser = key_value)]
    labels: Vec<(String, String)>,
    /// Remove a label (repeatable)
    #[arg(long, value_name = "KEY")]
    unset: Vec<String>,
    /// Set the priority of active runs, from -1000 to 1000; higher is dispatched first
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    priority: Option<i32>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Adds a note to runs, or changes their labels or priority.
///
/// # Errors
///
/// Fails if a run does not exist or no change is given.
pub(crate) async fn amend(global: &Global, args: AmendArgs) -> anyhow::Result<Exit> {
    let AmendArgs { runs, note, labels, unset, priority, output } = args;
    if note.is_empty() && labels.is_empty() && unset.is_empty() && priority.is_none() {
        let failure = Failure::new(Exit::Usage, "no change specified");
        bail!(failure.hint("pass --note TEXT, --label KEY=VALUE, --unset KEY or --priority N"));
    }
    let set = labels.into_iter().map(|(name, value)| Ok((name.parse::<Name>()?, Some(value))));
    let taken = unset.iter().map(|name| Ok((name.parse::<Name>()?, None)));
    let labels = taken.chain(set).collect::<anyhow::Result<_>>()?;
    let amendment = Amendment { note, labels, priority, by: user() };
    let client = connect::client(global).await?;
    let mut out = stdout();
    for run in &runs {
        let id = connect::find_run(&client, run).await?;
        let accepted = client.amend(id, &amendment).await?;
        print_id(&mut out, &output, "run", &id, &accepted)?;
        out.flush()?;
    }
    Ok(Exit::Done)
}

/// Arguments of `quorate delete`.
#[derive(Clone, Debug, clap::Args)]
pub struct DeleteArgs {
    /// Workflow names (their runs continue and are kept), or run/ID for a finished run
    #[arg(value_name = "WORKFLOW", required = true)]
    what: Vec<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Deletes workflows and runs. The runs of a deleted workflow continue and are kept.
///
/// # Errors
///
/// Fails if a workflow or run does not exist, a run is still active, or the user does not confirm.
pub(crate) async fn delete(global: &Global, args: DeleteArgs) -> anyhow::Result<Exit> {
    let client = connect::client(global).await?;
    let (runs, workflows): (Vec<_>, Vec<_>) =
        args.what.into_iter().partition(|what| what.starts_with("run/") || what == "@last");
    if !workflows.is_empty() {
        workflow::delete_all(global, &client, &workflows, &args.output).await?;
    }
    let mut ids = Vec::new();
    for run in &runs {
        ids.push(connect::find_run(&client, run).await?);
    }
    if !ids.is_empty() {
        confirm(
            global,
            &format!("permanently delete {} and all related history?", runs.join(", ")),
        )?;
    }
    let mut out = stdout();
    for id in ids {
        client.delete_run(id).await?;
        eprint_line(format_args!("deleted run {id}"));
        print_done(&mut out, &args.output, "run", &id)?;
    }
    out.flush()?;
    Ok(Exit::Done)
}
