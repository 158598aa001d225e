//! What somebody wants to know who has just come: what runs, what failed, what waits for them.

use askama::Template;
use futures_util::future::{join_all, try_join_all};
use quorate_model::UnixMs;
use quorate_wire::page::Page;
use quorate_wire::time::Time;
use quorate_wire::view::{
    InstantView, QueuedView, RunView, ScheduleView, TaskView, WorkflowSummary,
};

use super::api::Trouble;
use super::dress::{Drawn, draw};
use super::mark;
use super::run::Question;
use super::runs::Bars;
use super::visit::Visit;

/// How far back failures are shown, in milliseconds: a day.
const RECENT_MS: u64 = 24 * 3_600_000;

/// How long a run may have taken that ended in that time, and is still looked for.
const LONG_MS: u64 = 7 * RECENT_MS;

/// Workflows whose runs failed, on the page.
const FAILED_MAX: usize = 8;

/// Characters of the reason why one did.
const WHY_MAX: usize = 80;

/// Tasks that cannot begin, on the page.
const STUCK: &str = "5";

/// Runs that are under way, on the page.
const RUNNING: &str = "8";

/// Runs that ask something, on the page: who has many of them answers them elsewhere.
const ASKING: &str = "5";

/// Instants to come that are shown.
const COMING_MAX: usize = 5;

#[derive(Template)]
#[template(path = "home.html")]
struct HomePage<'a> {
    visit: &'a Visit,
    running: Page<RunView>,
    /// The last that ended badly of late of each workflow, the newest first.
    failed: Vec<Failed>,
    /// How many did in all, or so many at least.
    failures: usize,
    has_more_failed: bool,
    /// Those that ask something, with the first of their questions.
    asking: Vec<(RunView, Option<Question<'a>>)>,
    /// How many do.
    asked: u64,
    /// What no worker can take as things are: one for each thing that is missing.
    stuck: Vec<QueuedView>,
    /// What begins next by itself.
    coming: Vec<(InstantView, ScheduleView)>,
    latest: Option<Bars>,
    is_empty: bool,
}

/// A run that ended badly.
struct Failed {
    run: RunView,
    /// How many more of its workflow did.
    more: usize,
    /// What its first task that failed has to say, if that is known.
    why: Option<String>,
}

impl HomePage<'_> {
    /// All of it in a sentence.
    fn headline(&self) -> String {
        let counted = |count: u64, what: &str| match count {
            1 => format!("1 {what}"),
            _ => format!("{count} {what}s"),
        };
        let failed = counted(self.failures as u64, "run");
        match (self.asked, self.under_way()) {
            (0, _) if self.has_more_failed => format!("More than {failed} failed recently"),
            (0, _) if !self.failed.is_empty() => format!("{failed} failed recently"),
            (0, 0) if self.is_empty => "No runs yet".to_owned(),
            (0, 0) => "No active runs".to_owned(),
            (0, runs) => format!("{} active", counted(runs, "run")),
            (1, _) => "1 run needs a decision".to_owned(),
            (asked, _) => format!("{asked} runs need a decision"),
        }
    }

    /// How many runs have not ended, those aside that others wait for.
    fn under_way(&self) -> u64 {
        self.running.total.unwrap_or(self.running.items.len() as u64)
    }
}

/// `GET /`.
pub(super) async fn page(visit: Visit) -> Drawn {
    let ago = |ms: u64| Time(UnixMs(visit.now.0.0.saturating_sub(ms)));
    let begun = ago(RECENT_MS + LONG_MS).to_string();
    let states = [("state", "queued"), ("state", "running"), ("state", "paused")];
    let open = [&states[..], &[("limit", RUNNING), ("count", "true")]].concat();
    let running: Page<RunView> = visit.get("/v1/runs", &open).await?;
    let bad =
        [("state", "failed"), ("state", "timed_out"), ("created_after", &begun), ("limit", "100")];
    let mut failed: Page<RunView> = visit.get("/v1/runs", &bad).await?;
    let read = failed.items.len();
    failed.items.retain(|run| run.ended_at >= Some(ago(RECENT_MS)));
    let failures = failed.items.len();
    // Where some of those that were read are older, so are all that were not.
    let has_more_failed = failed.next_page_token.is_some() && failures == read;
    let stuck: Page<QueuedView> =
        visit.get("/v1/queue", &[("stuck", "true"), ("limit", STUCK)]).await?;
    let asks = [("asking", "true"), ("limit", ASKING), ("count", "true")];
    let asking: Page<RunView> = visit.get("/v1/runs", &asks).await?;
    let asked = asking.total.unwrap_or(asking.items.len() as u64);
    let asking = asking.items.into_iter().map(|run| first_question(&visit, run));
    let asking = try_join_all(asking).await?;
    let latest: Page<RunView> = visit.get("/v1/runs", &[("limit", "80")]).await?;
    let stored: Page<WorkflowSummary> = visit.get("/v1/workflows", &[("limit", "1")]).await?;
    let soonest = [("order_by", "next"), ("limit", "20")];
    let schedules: Page<ScheduleView> = visit.get("/v1/schedules", &soonest).await?;
    let with_next = |found: ScheduleView| Some((found.next.clone()?, found));
    let mut coming: Vec<_> = schedules.items.into_iter().filter_map(with_next).collect();
    coming.sort_by_key(|(next, _)| next.at);
    coming.truncate(COMING_MAX);
    let is_empty = latest.items.is_empty() && stored.items.is_empty();
    draw(&HomePage {
        visit: &visit,
        running,
        failed: join_all(by_workflow(failed.items).into_iter().map(|one| explain(&visit, one)))
            .await,
        failures,
        has_more_failed,
        asking,
        asked,
        stuck: stuck.items,
        coming,
        latest: (!latest.items.is_empty()).then(|| Bars::of(latest.items)),
        is_empty,
    })
}

/// The first run of each workflow, and how many more of it there are.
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

/// Says why, in the words of the first task that failed.
async fn explain(visit: &Visit, failed: Failed) -> Failed {
    let Some(first) = failed.run.failed_tasks.first() else { return failed };
    let path = format!("/v1/runs/{}/tasks/{first}", failed.run.id);
    let Ok(task) = visit.get::<TaskView>(&path, &[]).await else { return failed };
    let ending = task.attempts.last().map(mark::ending).filter(|ending| !ending.is_empty());
    let shown = |said: String| match said.char_indices().nth(WHY_MAX) {
        Some((at, _)) => format!("{}…", &said[..at]),
        None => said,
    };
    Failed { why: ending.or(task.note).map(shown), ..failed }
}

async fn first_question<'a>(
    visit: &'a Visit,
    run: RunView,
) -> Result<(RunView, Option<Question<'a>>), Trouble> {
    let question = Question::all(visit, &run).await?.into_iter().next();
    Ok((run, question))
}
