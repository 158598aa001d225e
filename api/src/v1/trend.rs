//! Run statistics of a workflow over time.

use std::sync::Arc;

use quorate_expression::ZONE_DEFAULT;
use quorate_model::{Course, DurationMs, Name, State, UnixMs};
use quorate_wire::error::Code;
use quorate_wire::view::TrendView;

use crate::server::error::{Failure, no_such_workflow};
use crate::server::request::{At, Call};
use crate::server::response::{Answered, found};

/// The period covered: one year and one day.
const SINCE: DurationMs = DurationMs(366 * 24 * 3_600_000);

/// `GET /v1/workflows/{name}/trend`: get run statistics for the last year. Only runs still in the
/// history are counted.
pub(super) async fn get(At(name): At<Name>, call: Call) -> Answered {
    let query = call.query(&["stale"])?;
    call.refresh(query).await?;
    let (index, since, seen) = call.edge.look(|state| {
        let since = UnixMs(state.now().0.saturating_sub(SINCE.0));
        (state.applied(), since, look(state, &name, since))
    });
    let (timezone, mut courses) = seen.ok_or_else(|| no_such_workflow(&name))?;
    let (edge, of) = (Arc::clone(&call.edge), name.clone());
    let read = tokio::task::spawn_blocking(move || edge.backend.courses(&of, since)).await;
    let broken =
        |error| Failure::new(Code::Internal, format!("cannot read the run history: {error}"));
    // A run archived in the meantime appears in both lists.
    courses.extend(read.map_err(broken)??);
    courses.sort_unstable_by_key(|course| course.run);
    courses.dedup_by_key(|course| course.run);
    Ok(found(index, &TrendView::of(name, &timezone, courses)))
}

/// Returns the workflow's time zone, and summaries of its finished runs that are not yet archived.
fn look(state: &State, name: &Name, since: UnixMs) -> Option<(String, Vec<Course>)> {
    let (_, latest) = state.workflows().get(name)?.latest();
    let timezone = state.definition(latest.definition).timezone.clone();
    let runs = state.runs_of(name.as_str()).filter(|(_, run)| !run.is_awaited());
    let courses = runs.filter_map(|(id, run)| Course::of(id, run));
    let courses = courses.filter(|course| course.created_at >= since).collect();
    Some((timezone.unwrap_or_else(|| ZONE_DEFAULT.to_owned()), courses))
}
