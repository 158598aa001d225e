//! The backfills page: the list of backfills, and a calendar preview of a new one.

use askama::Template;
use axum::http::Method;
use quorate_expression::Zone;
use quorate_wire::error::Problem;
use quorate_wire::page::Page;
use quorate_wire::time::Time;
use quorate_wire::view::{BackfillAccepted, BackfillView, ScheduleView, ScheduledTimeView};
use serde_json::{Value, json};

use crate::console::actions::{Action, KEEP_RESULTS, REPEAT_SUCCESSES};
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::{Form, back_to};
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::widgets::calendar::Calendar;

/// The fields of the backfill form.
const FIELDS: [&str; 5] = ["schedule", "from", "to", "parallel", KEEP_RESULTS];

/// The most repeated successes that a preview lists.
const REPEATS_MAX: usize = 20;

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
    fn wishes() -> [&'static str; 5] {
        FIELDS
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
    let backfills = context.get("/v1/backfills", &[("limit", "1000")]).await?;
    let schedules = context.get("/v1/schedules", &[("limit", "1000")]).await?;
    let (mut plan, mut problem) = (None, None);
    if !context.param("from").is_empty() {
        let body = request_body(|name| context.param(name));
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

/// `POST /backfills`: starts the previewed backfill.
pub(crate) async fn start(context: PageContext, form: Form) -> PageResult {
    let mut body = request_body(|name| form.one(name));
    body[REPEAT_SUCCESSES] = (!form.one(REPEAT_SUCCESSES).is_empty()).into();
    body["by"] = Value::from(context.by.as_str());
    let api = &context.console.api;
    api.send::<BackfillAccepted>(Method::POST, "/v1/backfills", &[], &body).await?;
    Ok(back_to("/backfills"))
}

/// Builds the API request body from the form. Empty fields are omitted.
fn request_body<'a>(field: impl Fn(&'static str) -> &'a str) -> Value {
    let mut body = json!({});
    for name in FIELDS {
        let text = field(name);
        if name == KEEP_RESULTS {
            body[name] = (!text.is_empty()).into();
        } else if !text.is_empty() {
            // An invalid number is passed on, so that the API reports the error.
            let number = text.parse::<u32>().ok().filter(|_| name == "parallel");
            body[name] = number.map_or_else(|| Value::from(text), Value::from);
        }
    }
    body
}
