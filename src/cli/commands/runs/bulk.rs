//! `bulk`: reruns, cancels or deletes several runs at once.
//!
//! The command previews the action first, and then sends only the IDs of the previewed runs.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;

use anyhow::bail;
use quorate_client::{self as client, Bulk, BulkAction, Client, RunSearch};
use quorate_spec::Warning;
use quorate_wire::error::ValidationIssue;
use quorate_wire::request::{BULK_RUNS_MAX, BulkCancelOptions, BulkRetryOptions, RetryScope};
use quorate_wire::time::Span;
use quorate_wire::view::{BulkItem, BulkOutcome, BulkReport, RunState};

use super::control::ReasonArgs;
use super::retry::Version;
use crate::render::local_time;
use crate::render::output::{Cell, Item, OutputArgs, counted, print_list};
use crate::render::stdio::{eprint_issue, eprint_line, eprint_unfiltered, eprint_warning, stdout};
use crate::session::confirm::{confirm, confirm_attended, has_terminal, is_attended};
use crate::session::connect::{self, now_ms};
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;
use crate::session::run_filter::RunFilterArgs;

/// The largest value of `--limit`.
const LIMIT_MAX: u32 = 100_000;

/// Runs per request. Small requests keep an interrupted command from doing much more.
const RUNS_PER_REQUEST: usize = 50;

/// How many workflows the summary names.
const WORKFLOWS_NAMED_MAX: usize = 5;

/// Subcommands of `quorate bulk`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum BulkVerb {
    /// Rerun finished runs, oldest logical date first
    Retry(RetryArgs),
    /// Cancel unfinished runs
    Cancel(CancelArgs),
    /// Delete finished runs
    Delete(SelectionArgs),
}

/// Arguments of `quorate bulk retry`.
#[derive(Clone, Debug, clap::Args)]
pub struct RetryArgs {
    /// Rerun every task, not only failed tasks and their downstream tasks
    #[arg(long)]
    all: bool,
    /// Keep the results of successful tasks, even if their values have changed
    #[arg(long)]
    keep_results: bool,
    /// Include runs that already have a rerun
    #[arg(long)]
    again: bool,
    /// Workflow version to run [default: original]
    #[arg(long, value_enum)]
    version: Option<Version>,
    #[command(flatten)]
    why: ReasonArgs,
    #[command(flatten)]
    selection: SelectionArgs,
}

/// Arguments of `quorate bulk cancel`.
#[derive(Clone, Debug, clap::Args)]
pub struct CancelArgs {
    /// Kill running tasks with no grace period
    #[arg(long, conflicts_with = "grace")]
    force: bool,
    /// Grace period before running tasks are killed, such as 30s [default: the worker's grace
    /// period, 5s]
    #[arg(long, value_name = "TIME")]
    grace: Option<Span>,
    #[command(flatten)]
    why: ReasonArgs,
    #[command(flatten)]
    selection: SelectionArgs,
}

/// The runs to change, and the options that all bulk actions share.
#[derive(Clone, Debug, clap::Args)]
pub struct SelectionArgs {
    /// Run IDs, unique parts of IDs, or @last; or select runs with filters instead
    runs: Vec<String>,
    #[command(flatten)]
    filter: RunFilterArgs,
    /// List the runs and the effect on each, without changing them
    #[arg(long)]
    dry_run: bool,
    /// Change nothing if more runs than this match the filters
    #[arg(
        short = 'n',
        long,
        default_value_t = 1_000,
        value_parser = clap::value_parser!(u32).range(1..=i64::from(LIMIT_MAX))
    )]
    limit: u32,
    /// Key that makes the command safe to repeat for 24 hours
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl BulkVerb {
    /// Returns the action, its runs, and its verb in the present and the past tense.
    fn into_parts(self) -> (BulkAction, SelectionArgs, [&'static str; 2]) {
        match self {
            Self::Retry(RetryArgs { all, keep_results, again, version, why, selection }) => {
                let (mut options, words) = (BulkRetryOptions::default(), why.words());
                (options.scope, options.again) = (all.then_some(RetryScope::All), again);
                (options.version, options.keep_results) = (version.map(Into::into), keep_results);
                (options.by, options.reason) = (words.by, words.reason);
                (BulkAction::Retry(options), selection, ["rerun", "reran"])
            }
            Self::Cancel(CancelArgs { force, grace, why, selection }) => {
                let (mut options, words) = (BulkCancelOptions::default(), why.words());
                (options.force, options.grace) = (force, grace.map(|grace| grace.to_string()));
                (options.by, options.reason) = (words.by, words.reason);
                (BulkAction::Cancel(options), selection, ["cancel", "cancelled"])
            }
            Self::Delete(selection) => (BulkAction::Delete, selection, ["delete", "deleted"]),
        }
    }
}

/// Previews an action, confirms it, applies it, and prints the result for each run.
///
/// # Errors
///
/// If the selection is invalid or too large, the user does not confirm, or any run fails.
pub(crate) async fn bulk(global: &Global, verb: BulkVerb) -> anyhow::Result<Exit> {
    let (action, args, [verb, past]) = verb.into_parts();
    let search = search(&args)?;
    let mut bulk = Bulk::new(action);
    if let Some(key) = &args.idempotency_key {
        bulk.key.clone_from(key);
    }
    let client = connect::client(global).await?;
    let mut items = match search {
        Some(search) => preview_search(&client, &bulk, search, args.limit).await?,
        None => preview_named(&client, &bulk, &args.runs).await?,
    };
    let preview = BulkReport::sorted(items);
    if matches!(&bulk.action, BulkAction::Retry(options) if options.version.is_none())
        && let old @ 1.. = preview.outdated()
    {
        let runs = counted(old, "run");
        eprint_warning(
            Warning::NewerVersion,
            format_args!("a newer version exists for {runs}; use it with --version latest"),
        );
    }
    print_warnings(&preview);
    if args.dry_run || preview.selected == 0 {
        let headline = match (preview.items.len(), preview.selected) {
            (0, _) => format!("no runs to {verb} match the filters"),
            (_, 0) => format!("no runs to {verb}"),
            _ => format!("would {verb} {}", describe(&preview)),
        };
        return finish(&args.output, &preview, &headline);
    }
    if matches!(bulk.action, BulkAction::Delete) {
        confirm(global, &format!("permanently delete {}?", describe(&preview)))?;
    } else if has_terminal() || (preview.repeating() > 0 && is_attended()) {
        let repeats = match preview.repeating() {
            0 => String::new(),
            runs => format!(", and repeat work that has succeeded in {}", counted(runs, "run")),
        };
        confirm_attended(global, &format!("{verb} {}{repeats}?", describe(&preview)))?;
    }
    if let BulkAction::Retry(options) = &mut bulk.action {
        options.repeat_successes = global.yes || (preview.repeating() > 0 && is_attended());
    }
    items = preview.items;
    let applied = apply(&client, &bulk, &mut items).await;
    let report = BulkReport::of(items);
    let finished =
        finish(&args.output, &report, &format!("{past} {}", counted(report.done, "run")));
    if applied.is_err() || report.items.iter().any(|item| item.retryable) {
        let key = &bulk.key;
        eprint_line(format_args!("to continue, repeat the command with --idempotency-key {key}"));
    }
    applied?;
    finished
}

/// Prints each warning of a workflow's reruns once, with the number of runs that have it.
fn print_warnings(preview: &BulkReport) {
    let (mut counts, mut order) = (BTreeMap::<_, usize>::new(), Vec::new());
    for item in &preview.items {
        let workflow = item.workflow.as_ref().map_or("", |name| name.as_str());
        for issue in &item.warnings {
            let runs = counts.entry((workflow, &issue.message)).or_default();
            order.extend((*runs == 0).then_some((workflow, issue)));
            *runs += 1;
        }
    }
    for (workflow, issue) in order {
        let runs = counted(counts[&(workflow, &issue.message)], "run");
        let message = format!("in {runs} of {workflow}, {}", issue.message);
        let print = if issue.repeats_success() { eprint_unfiltered } else { eprint_issue };
        print(&ValidationIssue { message, ..issue.clone() });
    }
}

/// Returns the filters, or `None` if runs are named. An empty selection never means every run.
fn search(args: &SelectionArgs) -> Result<Option<RunSearch>, Failure> {
    let refuse = |message: &str| {
        let hint = "pass either run IDs, or filters such as --workflow, --state, --from and --to";
        Err(Failure::new(Exit::Usage, message).hint(hint))
    };
    match (args.runs.is_empty(), args.filter.is_set()) {
        (true, true) => args.filter.search(now_ms()).map(Some),
        (false, false) => Ok(None),
        (true, false) => refuse("no runs or filters specified"),
        (false, true) => refuse("run IDs cannot be combined with filters"),
    }
}

async fn preview_search(
    client: &Client,
    bulk: &Bulk,
    mut search: RunSearch,
    limit: u32,
) -> anyhow::Result<Vec<BulkItem>> {
    let mut items = Vec::new();
    loop {
        let page = client.preview_bulk_search(bulk, &search).await?;
        items.extend(page.items);
        if items.len() > limit as usize {
            let message = format!("more than {} match; nothing was changed", counted(limit, "run"));
            let hint = format!("narrow the filters, or raise --limit (at most {LIMIT_MAX})");
            bail!(Failure::new(Exit::Usage, message).hint(hint));
        }
        if page.next_page_token.is_none() {
            return Ok(items);
        }
        search.query.page_token = page.next_page_token;
    }
}

async fn preview_named(
    client: &Client,
    bulk: &Bulk,
    names: &[String],
) -> anyhow::Result<Vec<BulkItem>> {
    let mut runs = BTreeSet::new();
    for name in names {
        runs.insert(connect::find_run(client, name).await?);
    }
    let mut items = Vec::new();
    for some in Vec::from_iter(runs).chunks(BULK_RUNS_MAX) {
        items.extend(client.preview_bulk(bulk, some).await?.items);
    }
    Ok(items)
}

/// Applies the action to the selected items, and replaces each with its result. After an outage,
/// the remaining items stay selected.
async fn apply(client: &Client, bulk: &Bulk, items: &mut [BulkItem]) -> Result<(), client::Error> {
    let mut selected: Vec<&mut BulkItem> =
        items.iter_mut().filter(|item| item.outcome == BulkOutcome::Selected).collect();
    // Cancelling a running run frees its slot, which would start a queued run of a later request.
    selected.sort_by_key(|item| item.state != Some(RunState::Queued));
    for some in selected.chunks_mut(RUNS_PER_REQUEST) {
        let runs: Vec<_> = some.iter().map(|item| item.id).collect();
        let results = client.apply_bulk(bulk, &runs).await?.items;
        let has_outage = results.iter().any(|result| result.retryable);
        for (item, mut result) in some.iter_mut().zip(results) {
            result.describe_as(item);
            **item = result;
        }
        if has_outage {
            break;
        }
    }
    Ok(())
}

/// Describes the selected runs, such as `7 runs (etl: 5, billing: 2)`.
fn describe(preview: &BulkReport) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for item in preview.items.iter().filter(|item| item.outcome == BulkOutcome::Selected) {
        *counts.entry(item.workflow.as_ref().map_or("", |name| name.as_str())).or_default() += 1;
    }
    let named = counts.iter().take(WORKFLOWS_NAMED_MAX);
    let mut parts: Vec<String> = named.map(|(name, count)| format!("{name}: {count}")).collect();
    if counts.len() > parts.len() {
        parts.push(format!("and {}", counted(counts.len() - parts.len(), "more workflow")));
    }
    format!("{} ({})", counted(preview.selected, "run"), parts.join(", "))
}

/// Prints the items and a summary. Fails if any run failed, even if stdout is closed.
fn finish(output: &OutputArgs, report: &BulkReport, headline: &str) -> anyhow::Result<Exit> {
    let mut shown = report.items.clone();
    // A list of bare IDs cannot say which of them were left alone.
    if !output.is_human_readable() && !output.is_machine_readable() {
        shown.retain(|item| matches!(item.outcome, BulkOutcome::Selected | BulkOutcome::Done));
    }
    let mut out = stdout();
    let printed = if shown.is_empty() && output.is_human_readable() {
        Ok(())
    } else {
        print_list(&mut out, output, &shown, report, now_ms()).and_then(|()| out.flush())
    };
    let skipped = (report.skipped > 0).then(|| format!("; skipped {}", report.skipped));
    eprint_line(format_args!("{headline}{}", skipped.unwrap_or_default()));
    if report.items.iter().any(|item| item.outcome == BulkOutcome::Skipped && item.rerun.is_some())
    {
        eprint_line("add --again to include runs that already have a rerun");
    }
    if let Some(first) = report.items.iter().find(|item| item.outcome == BulkOutcome::Failed) {
        let (failed, all) = (report.failed, counted(report.items.len(), "run"));
        let detail = quorate_runtime::escape::line(first.detail.as_deref().unwrap_or_default());
        let message = format!("the action failed for {failed} of {all}; first error: {detail}");
        bail!(Failure::new(Exit::Error, message));
    }
    printed?;
    Ok(Exit::Done)
}

impl Item for BulkItem {
    const KIND: &'static str = "run";
    const HEADINGS: &'static [&'static str] =
        &["RUN", "WORKFLOW", "STATE", "LOGICAL DATE", "RESULT", "DETAIL"];
    const WIDE: usize = 0;

    /// A rerun prints the new run, as `quorate retry` does, so that a script can wait for it.
    fn id(&self) -> String {
        self.rerun.filter(|_| self.outcome == BulkOutcome::Done).unwrap_or(self.id).to_string()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        let rerun = || self.rerun.map(|rerun| format!("new run {rerun}"));
        vec![
            self.id.to_string().into(),
            Cell::maybe(self.workflow.as_ref()),
            Cell::state(self.state.map_or("-", |state| state.text())),
            Cell::maybe(
                self.logical_time.map(|at| local_time::logical(at, self.timezone.as_deref())),
            ),
            Cell::state(self.outcome.text()),
            Cell::maybe(self.detail.clone().or_else(rerun)),
        ]
    }
}
