//! `retry`: reruns all or part of a finished run, or retries a task in an active run.

use std::collections::BTreeMap;

use quorate_client::{Client, Error, Part, Retry};
use quorate_model::RunId;
use quorate_wire::error::ValidationIssue;
use quorate_wire::request::{RetryOptions, RetryVersion};
use serde_json::{Map, Value};

use super::control::ReasonArgs;
use super::date_args::DateArgs;
use super::decision;
use super::submit::{FollowArgs, show_preview, start_and_follow};
use crate::render::output::OutputArgs;
use crate::render::stdio::eprint_unfiltered;
use crate::session::confirm::{confirm_attended, is_attended};
use crate::session::connect;
use crate::session::exit::{Exit, Failure};
use crate::session::options::{Global, key_value};
use crate::session::params::param_value;

/// Arguments of `quorate retry`.
#[derive(Clone, Debug, clap::Args)]
pub struct RetryArgs {
    /// Run ID, a unique part of it, or @last
    run: String,
    /// Failed task to retry in an active run; for a finished run, use --only
    #[arg(conflicts_with_all = ["PartArgs", "DateArgs", "marked", "params", "version", "wait", "idempotency_key"])]
    task: Option<String>,
    #[command(flatten)]
    part: PartArgs,
    /// Workflow version to run [default: original]
    #[arg(long, value_enum)]
    version: Option<Version>,
    /// Keep the results of successful tasks, even if their values have changed
    #[arg(long, conflicts_with = "task")]
    keep_results: bool,
    /// Count this failed task as succeeded, and run its downstream tasks (repeatable)
    #[arg(long = "mark-success", value_name = "TASK", conflicts_with_all = ["all", "from", "only"])]
    marked: Vec<String>,
    /// Override a parameter (repeatable); @FILE reads the value from a file. Tasks that read it
    /// run again
    #[arg(
        short = 'p',
        long = "param",
        value_name = "NAME=VALUE",
        value_parser = key_value
    )]
    params: Vec<(String, String)>,
    #[command(flatten)]
    date: DateArgs,
    #[command(flatten)]
    follow_args: FollowArgs,
    #[command(flatten)]
    why: ReasonArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum Version {
    Original,
    Latest,
}

impl From<Version> for RetryVersion {
    fn from(version: Version) -> Self {
        match version {
            Version::Original => Self::Original,
            Version::Latest => Self::Latest,
        }
    }
}

#[derive(Clone, Debug, clap::Args)]
#[group(multiple = false)]
struct PartArgs {
    /// Rerun failed and cancelled tasks and their downstream tasks (default)
    #[arg(long)]
    failed: bool,
    /// Rerun every task
    #[arg(long)]
    all: bool,
    /// Rerun this task and its downstream tasks, whatever the upstream results
    #[arg(long, value_name = "TASK")]
    from: Option<String>,
    /// Rerun only this task, whatever the upstream results
    #[arg(long, value_name = "TASK")]
    only: Option<String>,
}

impl PartArgs {
    fn part(self) -> Part {
        match self {
            Self { all: true, .. } => Part::All,
            Self { from: Some(task), .. } => Part::From(task),
            Self { only: Some(task), .. } => Part::Only(task),
            Self { .. } => Part::Failed,
        }
    }
}

/// Starts a new run that repeats part of a finished run, or retries a task in an active run.
///
/// # Errors
///
/// If the run does not exist, or there is nothing to retry.
pub(crate) async fn retry(global: &Global, args: RetryArgs) -> anyhow::Result<Exit> {
    let RetryArgs { run, task, part, version, marked, params, date, why, output, .. } = args;
    let how = args.follow_args;
    if let Some(task) = task {
        if how.dry_run {
            let message = "--dry-run cannot preview a retry within an active run";
            let hint =
                format!("preview a new run with `quorate retry {run} --only {task} --dry-run`");
            return Err(Failure::new(Exit::Usage, message).hint(hint).into());
        }
        let retried =
            decision::retry(global, run.clone(), task.clone(), why.words().reason, output);
        return match retried.await {
            Err(error) => {
                Err(finished(global, &run, &task, &error).await.map_or(error, Into::into))
            }
            done => done,
        };
    }
    let value = |(name, text): (String, String)| {
        let text = param_value(&name, &text)?;
        anyhow::Ok((name, Value::String(text)))
    };
    let params: Map<String, Value> = params.into_iter().map(value).collect::<Result<_, _>>()?;
    let client = connect::client(global).await?;
    let id = connect::find_run(&client, &run).await?;
    let (words, key) = (why.words(), how.idempotency_key.clone());
    let retry = Retry { part: part.part(), params, words, key };
    let marks = marked.into_iter().map(|task| (task, Map::new())).collect();
    let mut options = RetryOptions::default();
    (options.version, options.keep_results) = (version.map(Into::into), args.keep_results);
    (options.replace, options.ignore_upstream) = (date.replace, date.ignore_upstream);
    if how.dry_run {
        return show_preview(&output, &client.preview_retry(id, &retry, &marks, &options).await?);
    }
    let shown = confirm_repeats(global, &client, id, (&retry, &marks, &mut options)).await?;
    let start = async {
        let mut started = client.retry(id, &retry, &marks, &options).await?;
        started.warnings.retain(|it| output.is_machine_readable() || !shown.contains(it));
        Ok(started)
    };
    start_and_follow(global, &client, start, async |_| (), &how, &output).await
}

/// The outputs of each task that counts as succeeded.
type Marks = BTreeMap<String, Map<String, Value>>;

/// In a terminal, asks before a rerun repeats a success, and notes the consent in its options.
/// Returns the warnings that it has shown.
pub(super) async fn confirm_repeats(
    global: &Global,
    client: &Client,
    id: RunId,
    (retry, marks, options): (&Retry, &Marks, &mut RetryOptions),
) -> anyhow::Result<Vec<ValidationIssue>> {
    if global.yes || !is_attended() {
        options.repeat_successes = global.yes;
        return Ok(Vec::new());
    }
    let unkeyed = Retry { key: None, ..retry.clone() };
    let mut repeats = match client.preview_retry(id, &unkeyed, marks, options).await {
        Ok(preview) => preview.warnings,
        // The request itself gets the same refusal, or the stored answer to its idempotency key.
        Err(error) if error.status() == Some(409) && retry.key.is_some() => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    repeats.retain(ValidationIssue::repeats_success);
    options.repeat_successes = ask_to_repeat(global, &repeats)?;
    Ok(repeats)
}

/// Shows the `repeats`, and fails unless the user confirms them. Returns whether there are any.
pub(super) fn ask_to_repeat(global: &Global, repeats: &[ValidationIssue]) -> anyhow::Result<bool> {
    if !repeats.is_empty() {
        repeats.iter().for_each(eprint_unfiltered);
        confirm_attended(global, "repeat work that has already succeeded?")?;
    }
    Ok(!repeats.is_empty())
}

/// Returns a clearer error if a task retry was rejected because its run has finished.
///
/// The error code does not tell: the server may report the task as ended rather than the run.
async fn finished(
    global: &Global,
    run: &str,
    task: &str,
    error: &anyhow::Error,
) -> Option<Failure> {
    error.downcast_ref::<Error>().filter(|error| error.status() == Some(409))?;
    let client = connect::client(global).await.ok()?;
    let id = connect::find_run(&client, run).await.ok()?;
    client.run(id).await.ok()?.state.is_final().then(|| {
        Failure::new(Exit::Conflict, format!("cannot retry task {task}: run {id} has finished"))
            .hint(format!("rerun the task in a new run with `quorate retry {id} --only {task}`"))
    })
}
