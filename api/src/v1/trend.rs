//! Run statistics of a workflow over time.

use std::sync::Arc;

use quorate_expression::ZONE_DEFAULT;
use quorate_model::{DurationMs, Name, RunSummary, State, UnixMs};
use quorate_wire::error::Code;
use quorate_wire::view::TrendView;

use crate::resource::date;
use crate::server::error::{ApiError, no_such_workflow};
use crate::server::request::{Path, RequestContext};
use crate::server::response::{ApiResult, found};

/// The period covered: one year and one day.
const SINCE: DurationMs = DurationMs(366 * 24 * 3_600_000);

pub(super) async fn get(Path(name): Path<Name>, context: RequestContext) -> ApiResult {
    let query = context.query(&["stale"])?;
    context.refresh(query).await?;
    let (index, since, seen) = context.app.with_state(|state| {
        let since = UnixMs(state.now().0.saturating_sub(SINCE.0));
        (state.applied(), since, live_summaries(state, &name, since))
    });
    let (timezone, mut courses) = seen.ok_or_else(|| no_such_workflow(&name))?;
    let (app, of) = (Arc::clone(&context.app), name.clone());
    let read = tokio::task::spawn_blocking(move || app.backend.courses(&of, since)).await;
    let broken =
        |error| ApiError::new(Code::Internal, format!("cannot read the run history: {error}"));
    // A run archived in the meantime appears in both lists.
    courses.extend(read.map_err(broken)??);
    courses.sort_unstable_by_key(|course| course.run);
    courses.dedup_by_key(|course| course.run);
    let dates = date::by_day(&context.app, &name).await?;
    Ok(found(index, &TrendView { dates, ..TrendView::of(name, &timezone, courses) }))
}

/// Returns the workflow's time zone, and summaries of its finished runs that are not yet archived.
fn live_summaries(state: &State, name: &Name, since: UnixMs) -> Option<(String, Vec<RunSummary>)> {
    let (_, latest) = state.workflows().get(name)?.latest();
    let timezone = state.definition(latest.definition).timezone.clone();
    let runs = state.runs_of(name.as_str()).filter(|(_, run)| !run.is_part_of_parent());
    let courses = runs.filter_map(|(id, run)| RunSummary::of(id, run));
    let courses = courses.filter(|course| course.created_at >= since).collect();
    Some((timezone.unwrap_or_else(|| ZONE_DEFAULT.to_owned()), courses))
}
