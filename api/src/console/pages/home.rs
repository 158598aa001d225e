//! The home page: active runs, recent failures, overdue dates and pending approvals.

use std::collections::BTreeSet;

use askama::Template;
use futures_util::future::{join_all, try_join_all};
use quorate_model::{RunId, UnixMs};
use quorate_wire::page::Page;
use quorate_wire::time::Time;
use quorate_wire::view::{
    DateView, QueuedView, RunView, ScheduleView, ScheduledTimeView, TaskView, WorkflowSummary,
};

use super::approval::PendingDecision;
use super::cause::Cause;
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::widgets::bars::Bars;
use crate::language::t;

/// How far back failures are shown, in milliseconds: a day.
const RECENT_MS: u64 = 24 * 3_600_000;

/// The longest run duration covered by the search for recent failures, which is by creation time.
const LONG_MS: u64 = 7 * RECENT_MS;

/// Maximum failed workflows shown.
const FAILED_MAX: usize = 8;

/// Maximum characters of a failure reason.
const REASON_CHARS_MAX: usize = 160;

/// Maximum blocked tasks shown.
const BLOCKED_LIMIT: &str = "5";

/// Maximum overdue workflows shown.
const OVERDUE: &str = "20";

/// Maximum active runs shown.
const RUNNING: &str = "8";

/// Maximum runs awaiting approval shown. The approvals page lists the rest.
const ASKING: &str = "5";

/// Maximum upcoming scheduled times shown.
const UPCOMING_MAX: usize = 5;

#[derive(Template)]
#[template(path = "home.html")]
struct HomePage<'a> {
    context: &'a PageContext,
    running: Page<RunView>,
    /// The latest recent failure of each workflow, newest first.
    failed: Vec<Failed>,
    /// Number of recent failures. A lower bound if `has_more_failed` is set.
    failures: usize,
    has_more_failed: bool,
    /// Runs awaiting approval, each with its first request.
    asking: Vec<(RunView, Option<PendingDecision<'a>>)>,
    /// Total number of runs awaiting approval.
    asked: u64,
    /// The workflows that have overdue dates.
    overdue: Page<WorkflowSummary>,
    /// Tasks that no worker can currently run, one per missing requirement.
    stuck: Vec<QueuedView>,
    /// The next scheduled runs.
    coming: Vec<(ScheduledTimeView, ScheduleView)>,
    latest: Option<Bars>,
    is_empty: bool,
}

/// A run that failed or timed out.
struct Failed {
    run: RunView,
    /// Number of other failed runs of the same workflow.
    more: usize,
    /// The error of the first failed task, if known.
    why: Option<String>,
}

impl HomePage<'_> {
    /// Summarizes the page in one line.
    fn headline(&self) -> String {
        let failed = self.failures;
        match (self.asked, self.under_way()) {
            (0, _) if self.has_more_failed => {
                t!("More than {count} run{s} failed recently", failed)
            }
            (0, _) if !self.failed.is_empty() => t!("{count} run{s} failed recently", failed),
            (0, _) if self.late() > 0 => t!("{count} workflow{s} overdue", self.late()),
            (0, 0) if self.is_empty => t!("No runs yet"),
            (0, 0) => t!("No active runs"),
            (0, runs) => t!("{count} run{s} active", runs),
            (1, _) => t!("1 run needs a decision"),
            (asked, _) => t!("{count} runs need a decision", asked),
        }
    }

    /// Returns the number of overdue workflows.
    fn late(&self) -> u64 {
        self.overdue.total.unwrap_or(self.overdue.items.len() as u64)
    }

    /// Returns the number of active runs, excluding sub-workflow runs that a parent waits for.
    fn under_way(&self) -> u64 {
        self.running.total.unwrap_or(self.running.items.len() as u64)
    }
}

/// `GET /`.
pub(crate) async fn page(context: PageContext) -> PageResult {
    let ago = |ms: u64| Time(UnixMs(context.now.0.0.saturating_sub(ms)));
    let begun = ago(RECENT_MS + LONG_MS).to_string();
    let states = [("state", "queued"), ("state", "running"), ("state", "paused")];
    let open = [&states[..], &[("limit", RUNNING), ("count", "true")]].concat();
    let running: Page<RunView> = context.get("/v1/runs", &open).await?;
    let bad = [("state", "failed"), ("state", "timed_out"), ("skip_imported", "true")];
    let bad = [&bad[..], &[("created_after", begun.as_str()), ("limit", "100")]].concat();
    let mut failed: Page<RunView> = context.get("/v1/runs", &bad).await?;
    let read = failed.items.len();
    failed.items.retain(|run| run.ended_at >= Some(ago(RECENT_MS)));
    // If this page already had older runs, later pages have only older runs.
    let has_more_failed = failed.next_page_token.is_some() && failed.items.len() == read;
    let repaired = superseded(&context, &failed.items).await;
    failed.items.retain(|run| !repaired.contains(&run.id));
    let failures = failed.items.len();
    let has_more_failed = has_more_failed && failures > 0;
    let stuck: Page<QueuedView> =
        context.get("/v1/queue", &[("stuck", "true"), ("limit", BLOCKED_LIMIT)]).await?;
    let asks = [("asking", "true"), ("limit", ASKING), ("count", "true")];
    let asking: Page<RunView> = context.get("/v1/runs", &asks).await?;
    let asking_total = asking.total.unwrap_or(asking.items.len() as u64);
    let asking = asking.items.into_iter().map(|run| first_question(&context, run));
    let asking = try_join_all(asking).await?;
    let latest: Page<RunView> = context.get("/v1/runs", &[("limit", "80")]).await?;
    let stored: Page<WorkflowSummary> = context.get("/v1/workflows", &[("limit", "1")]).await?;
    let soonest = [("order_by", "next"), ("limit", "20")];
    let schedules: Page<ScheduleView> = context.get("/v1/schedules", &soonest).await?;
    let with_next = |found: ScheduleView| Some((found.next.clone()?, found));
    let mut upcoming: Vec<_> = schedules.items.into_iter().filter_map(with_next).collect();
    upcoming.sort_by_key(|(next, _)| next.at);
    upcoming.truncate(UPCOMING_MAX);
    let is_empty = latest.items.is_empty() && stored.items.is_empty();
    render(&HomePage {
        context: &context,
        running,
        failed: join_all(by_workflow(failed.items).into_iter().map(|one| explain(&context, one)))
            .await,
        failures,
        has_more_failed,
        asking,
        asked: asking_total,
        overdue: context
            .get("/v1/workflows", &[("overdue", "true"), ("limit", OVERDUE), ("count", "true")])
            .await?,
        stuck: stuck.items,
        coming: upcoming,
        latest: (!latest.items.is_empty()).then(|| Bars::of(latest.items)),
        is_empty,
    })
}

/// Returns the runs whose work a later run of the same date has taken over. If a date cannot be
/// read, as for a deleted workflow, its runs still count as failures.
async fn superseded(context: &PageContext, runs: &[RunView]) -> BTreeSet<RunId> {
    let dates: BTreeSet<_> = runs.iter().map(|run| (&run.workflow, run.logical_time)).collect();
    let mut reads = Vec::new();
    for (workflow, at) in dates {
        let (path, at) = (format!("/v1/workflows/{workflow}/dates"), at.to_string());
        reads.push(async move {
            let query = [("from", &*at), ("to", &*at), ("skip_upstream", "true")];
            context.get::<Page<DateView>>(&path, &query).await
        });
    }
    let dates = join_all(reads).await.into_iter().flatten().flat_map(|page| page.items);
    dates.flat_map(|date| date.runs).filter_map(|run| run.superseded_by.map(|_| run.id)).collect()
}

/// Keeps the first run of each workflow and counts the others.
fn by_workflow(runs: Vec<RunView>) -> Vec<Failed> {
    let mut found: Vec<Failed> = Vec::new();
    for run in runs {
        match found.iter_mut().find(|first| first.run.workflow == run.workflow) {
            Some(first) => first.more += 1,
            None => found.push(Failed { run, more: 0, why: None }),
        }
    }
    found.truncate(FAILED_MAX);
    found
}

/// Adds the failure reason, taken from the cause of the first failed task.
async fn explain(context: &PageContext, failed: Failed) -> Failed {
    let Some(first) = failed.run.failed_tasks.first() else { return failed };
    let path = format!("/v1/runs/{}/tasks/{first}", failed.run.id);
    let Ok(task) = context.get::<TaskView>(&path, &[]).await else { return failed };
    let cause = Cause::of(context, failed.run.id, &task).await;
    let mut parts: Vec<_> = cause.inner.iter().cloned().chain([cause.error()]).collect();
    parts.retain(|part| !part.is_empty());
    let why = widgets::clip(&parts.join(": "), REASON_CHARS_MAX);
    Failed { why: (!why.is_empty()).then_some(why), ..failed }
}

async fn first_question<'a>(
    context: &'a PageContext,
    run: RunView,
) -> Result<(RunView, Option<PendingDecision<'a>>), PageError> {
    let question = PendingDecision::all(context, &run).await?.into_iter().next();
    Ok((run, question))
}
