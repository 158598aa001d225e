//! Backfills: those that there are, and a calendar of what one would run.

use askama::Template;
use axum::http::Method;
use quorate_expression::Zone;
use quorate_wire::error::Problem;
use quorate_wire::page::Page;
use quorate_wire::time::Time;
use quorate_wire::view::{BackfillAccepted, BackfillView, InstantView, ScheduleView};
use serde_json::{Value, json};

use super::act::Act;
use super::api::Trouble;
use super::calendar::Calendar;
use super::dress::{Drawn, draw};
use super::form::{Form, back_to};
use super::mark;
use super::visit::Visit;

/// What is asked of whoever wants one.
const WISHES: [&str; 4] = ["schedule", "from", "to", "parallel"];

#[derive(Template)]
#[template(path = "backfills.html")]
struct BackfillsPage<'a> {
    visit: &'a Visit,
    backfills: Page<BackfillView>,
    schedules: Page<ScheduleView>,
    /// What the wish of the query comes to.
    plan: Option<Plan>,
    problem: Option<Box<Problem>>,
}

impl BackfillsPage<'_> {
    fn wishes() -> [&'static str; 4] {
        WISHES
    }

    /// An instant by the clocks of the schedule that it is of.
    fn local(&self, backfill: &BackfillView, at: &Time) -> InstantView {
        let schedule = self.schedules.items.iter().find(|known| known.id == backfill.schedule);
        let zone = schedule.and_then(|known| Zone::named(&known.timezone));
        InstantView::of(at.0, &zone.unwrap_or_default())
    }

    /// The way to the runs about an instant: their ids begin with it.
    fn runs(backfill: &BackfillView, at: &Time) -> String {
        format!("/runs?workflow={}&id={:012x}", backfill.schedule.workflow, at.0.0)
    }
}

struct Plan {
    runs: usize,
    calendar: Calendar,
}

/// `GET /backfills`; with a wish in its query it shows what that would run.
pub(super) async fn list(visit: Visit) -> Drawn {
    let backfills = visit.get("/v1/backfills", &[("limit", "1000")]).await?;
    let schedules = visit.get("/v1/schedules", &[("limit", "1000")]).await?;
    let (mut plan, mut problem) = (None, None);
    if !visit.asked("from").is_empty() {
        let body = wish(|name| visit.asked(name));
        let path = "/v1/backfills?dry_run=true";
        match visit.console.api.send::<Page<InstantView>>(Method::POST, path, &[], &body).await {
            Ok(instants) => {
                let calendar =
                    Calendar::of("running", instants.items.iter().map(|one| (&*one.local, 1, 0)));
                plan = Some(Plan { runs: instants.items.len(), calendar });
            }
            Err(Trouble(found)) => problem = Some(found),
        }
    }
    draw(&BackfillsPage { visit: &visit, backfills, schedules, plan, problem })
}

/// `POST /backfills`: starts what was shown.
pub(super) async fn start(visit: Visit, form: Form) -> Drawn {
    let mut body = wish(|name| form.one(name));
    body["by"] = Value::from(visit.by.as_str());
    let api = &visit.console.api;
    api.send::<BackfillAccepted>(Method::POST, "/v1/backfills", &[], &body).await?;
    Ok(back_to("/backfills"))
}

/// The wish as the API takes it. What was left empty was not said.
fn wish<'a>(said: impl Fn(&'static str) -> &'a str) -> Value {
    let mut body = json!({});
    for name in WISHES {
        let text = said(name);
        if !text.is_empty() {
            // What is no number is refused by the API, in its words.
            let number = text.parse::<u32>().ok().filter(|_| name == "parallel");
            body[name] = number.map_or_else(|| Value::from(text), Value::from);
        }
    }
    body
}
