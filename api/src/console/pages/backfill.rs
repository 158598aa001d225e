//! The backfills page: the list of backfills, and a calendar preview of a new one.

use askama::Template;
use axum::http::Method;
use quorate_expression::Zone;
use quorate_wire::error::Problem;
use quorate_wire::page::Page;
use quorate_wire::time::Time;
use quorate_wire::view::{BackfillView, DateView, ScheduleView, ScheduledTimeView};

use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::{self, Action, Form, KEEP_RESULTS, REPEAT_SUCCESSES};
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::widgets::calendar::Calendar;
use crate::language::t;

/// The fields of the backfill form.
const FIELDS: [&str; 5] = ["schedule", "from", "to", "parallel", KEEP_RESULTS];

/// The most repeated successes that a preview lists.
const REPEATS_MAX: usize = 20;

/// The newest failed backfills whose dates are looked up.
const CHECKED_MAX: usize = 50;

#[derive(Template)]
#[template(path = "backfills.html")]
struct BackfillsPage<'a> {
    context: &'a PageContext,
    backfills: Page<BackfillView>,
    schedules: Page<ScheduleView>,
    /// The preview of the backfill described by the query.
    plan: Option<Plan>,
    problem: Option<Box<Problem>>,
}

impl BackfillsPage<'_> {
    fn form(&self, plan: &Plan) -> Action<'_> {
        let context = self.context;
        let form = Action::sheet("Backfills", context, "/backfills").only("by", &context.by);
        let form = FIELDS.into_iter().fold(form, |form, name| form.only(name, context.param(name)));
        let form = if self.repeats_success() { form.only(REPEAT_SUCCESSES, true) } else { form };
        form.says(t!("Start {runs} run{s}", plan.runs))
    }

    fn repeats_success(&self) -> bool {
        self.plan.as_ref().is_some_and(|plan| !plan.repeats.is_empty())
    }

    /// Returns the time zone of the previewed schedule.
    fn zone(&self) -> Option<&str> {
        let wanted = self.context.param("schedule");
        let found = self.schedules.items.iter().find(|known| known.id.to_string() == wanted);
        found.map(|known| known.timezone.as_str())
    }

    /// Converts a time to the time zone of the backfill's schedule.
    fn local(&self, backfill: &BackfillView, at: &Time) -> ScheduledTimeView {
        let schedule = self.schedules.items.iter().find(|known| known.id == backfill.schedule);
        let zone = schedule.and_then(|known| Zone::named(&known.timezone));
        ScheduledTimeView::of(at.0, &zone.unwrap_or_default())
    }

    /// Links to the runs for a scheduled time. Their IDs start with that timestamp.
    fn runs(backfill: &BackfillView, at: &Time) -> String {
        format!("/runs?workflow={}&id={:012x}", backfill.schedule.workflow, at.0.0)
    }
}

struct Plan {
    runs: usize,
    calendar: Calendar,
    /// The first of the successes that the backfill repeats.
    repeats: Vec<String>,
}

/// `GET /backfills`. Also previews a backfill if the query describes one.
pub(crate) async fn list(context: PageContext) -> PageResult {
    let mut backfills: Page<BackfillView> =
        context.get("/v1/backfills", &[("limit", "1000")]).await?;
    for failed in backfills.items.iter_mut().filter(|it| it.state == "failed").take(CHECKED_MAX) {
        drop_repaired(&context, failed).await;
    }
    let schedules = context.get("/v1/schedules", &[("limit", "1000")]).await?;
    let (mut plan, mut problem) = (None, None);
    if !context.param("from").is_empty() {
        let wishes =
            Form(FIELDS.map(|name| (name.to_owned(), context.param(name).to_owned())).into());
        let body = wishes.request(&context)?.body;
        let path = "/v1/backfills?dry_run=true";
        match context
            .console
            .api
            .send::<Page<ScheduledTimeView>>(Method::POST, path, &[], &body)
            .await
        {
            Ok(instants) => {
                let calendar = Calendar::of_planned(instants.items.iter().map(|one| &*one.local));
                let repeats = instants.items.iter().flat_map(|one| one.repeats.clone());
                let repeats = repeats.take(REPEATS_MAX).collect();
                plan = Some(Plan { runs: instants.items.len(), calendar, repeats });
            }
            Err(PageError(found)) => problem = Some(found),
        }
    }
    render(&BackfillsPage { context: &context, backfills, schedules, plan, problem })
}

/// Keeps only the failed times whose dates have not succeeded since.
async fn drop_repaired(context: &PageContext, backfill: &mut BackfillView) {
    let (from, to) = (backfill.first.min(backfill.last), backfill.first.max(backfill.last));
    let (from, to) = (from.to_string(), to.to_string());
    let states = ["failed", "missing", "incomplete", "running"].map(|state| ("state", state));
    let range = [("from", &*from), ("to", &*to), ("skip_upstream", "true"), ("limit", "1000")];
    let path = format!("/v1/workflows/{}/dates", backfill.schedule.workflow);
    let Ok(open) = context.get::<Page<DateView>>(&path, &[range, states].concat()).await else {
        return;
    };
    // The list of failed times has a limit, so other dates may be among them.
    let is_whole = backfill.failed == backfill.failed_instants.len() || open.items.is_empty();
    if is_whole && open.next_page_token.is_none() {
        backfill.failed_instants.retain(|at| open.items.iter().any(|it| it.logical_time == *at));
    }
}

/// `POST /backfills`: starts the previewed backfill.
pub(crate) async fn start(context: PageContext, form: Form) -> PageResult {
    form.request(&context)?.send::<serde_json::Value>().await?;
    Ok(form::back_to("/backfills"))
}
