//! Reading, waiting for and cancelling a run.

use axum::Json;
use axum::http::StatusCode;
use quorate_model::command::CancelRun;
use quorate_model::{Command, DurationMs, LogIndex, Retired, RunId};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::{Haste, WAIT_DEFAULT, WAIT_MAX, Words};
use quorate_wire::time::{Span, SpanError};
use quorate_wire::view::{Accepted, RunView, Transition, TransitionView};

use crate::server::body::invalid;
use crate::server::context::Edge;
use crate::server::error::Failure;
use crate::server::feed::Topic;
use crate::server::long_poll::{READ, until};
use crate::server::request::{At, Call, Write};
use crate::server::response::{Answered, found};

/// Returns a run, or a not-found error.
pub(super) fn find(edge: &Edge, id: RunId) -> Result<Retired, Failure> {
    edge.run(id)?.ok_or_else(|| Failure::no_such_run(id))
}

/// Returns a run with the index of its last change, or a not-found error.
pub(super) fn look(edge: &Edge, id: RunId) -> Result<(LogIndex, Retired), Failure> {
    find(edge, id).map(|found| (found.run.changed.index, found))
}

/// `GET /v1/runs/{run}`: get a run.
pub(super) async fn get(At(id): At<RunId>, call: Call) -> Answered {
    let query = call.query(&READ)?;
    let (index, run) = call.read(query, Topic::Run(id), || look(&call.edge, id)).await?;
    Ok(found(index, &full(&call.edge, &run)))
}

/// Builds the detailed view of a run, including the runs that it waits for.
fn full(edge: &Edge, run: &Retired) -> RunView {
    let view = RunView::full(run);
    edge.look(|state| view.within(run, state))
}

/// `GET /v1/runs/{run}/wait`: wait for a run to finish. On timeout, the run is returned in its
/// current state.
pub(super) async fn wait(At(id): At<RunId>, call: Call) -> Answered {
    let query = call.query(&["timeout", "stale"])?;
    let timeout = query.span("timeout", WAIT_DEFAULT, WAIT_MAX)?;
    call.refresh(query).await?;
    let edge = &call.edge;
    let has_ended = |seen: &(LogIndex, Retired)| seen.1.run.has_ended();
    let (index, run) = until(edge, Topic::Run(id), timeout, || look(edge, id), has_ended).await?;
    Ok(found(index, &full(edge, &run)))
}

fn grace_period(body: Haste) -> Result<Option<DurationMs>, Failure> {
    let Some(text) = body.grace else { return Ok(body.force.then_some(DurationMs(0))) };
    let Span(grace) = text.parse().map_err(|error: SpanError| invalid("grace", error))?;
    if body.force && grace != DurationMs(0) {
        return Err(invalid(
            "grace",
            "cannot be combined with `force`, which allows no grace period",
        ));
    }
    Ok(Some(grace))
}

/// `POST /v1/runs/{run}/cancel`: cancel a run. Its state becomes `cancelled` after all of its tasks
/// have stopped.
pub(super) async fn cancel(At(run): At<RunId>, write: Write) -> Answered {
    write.call.query(&[])?;
    let (Words { by, reason }, haste): (_, Haste) = write.fields()?;
    let command = CancelRun { run, reason, by, grace: grace_period(haste)? };
    let committed = write.commit(Ok(Command::CancelRun(command))).await;
    let done = committed.map_err(|failure| of_finished(&write.call.edge, run, failure))?;
    Ok(done.on((StatusCode::ACCEPTED, Json(Accepted { id: run }))))
}

/// Turns "run not found" into "run has finished" if the run is in the history. The state machine
/// knows only live runs.
pub(super) fn of_finished(edge: &Edge, run: RunId, failure: Failure) -> Failure {
    let is_finished =
        failure.code == Code::NoSuchRun && matches!(edge.backend.finished_run(run), Ok(Some(_)));
    if !is_finished {
        return failure;
    }
    let detail = format!("run {run} has already finished");
    Failure { code: Code::RunEnded, detail, ..failure }
}

/// `GET /v1/runs/{run}/events`: list the events of a run, oldest first.
pub(super) async fn events(At(id): At<RunId>, call: Call) -> Answered {
    let query = call.query(&["limit", "page_token", "count", READ[0], READ[1], READ[2]])?;
    let (limit, position) = (query.limit()?, query.page_position()?);
    let after = position.and_then(|position| place(&position));
    let (index, run) = call.read(query, Topic::Run(id), || look(&call.edge, id)).await?;
    let mut all = TransitionView::all(&run);
    let total = query.total(|| all.len())?;
    if let Some(after) = after {
        all.retain(|transition| transition.place() > after);
    }
    let more = all.len() > limit;
    all.truncate(limit);
    name_leaders(&call.edge, &mut all).await;
    let end = all.last().filter(|_| more).map(|last| seal(last.place()));
    Ok(found(index, &Page { total, ..query.page(all, end.as_deref()) }))
}

/// Fills in the leader of each transition by bisection. All entries between two entries of the same
/// term have the same leader, so most runs need only two lookups.
async fn name_leaders(edge: &Edge, transitions: &mut [TransitionView]) {
    let mut open = vec![transitions];
    while let Some(some) = open.pop() {
        let [first, .., last] = some else {
            for one in some {
                one.leader = led(edge, one.index).await.map(|(_, leader)| leader);
            }
            continue;
        };
        let (before, after) = (led(edge, first.index).await, led(edge, last.index).await);
        if before == after {
            let leader = before.map(|(_, leader)| leader);
            some.iter_mut().for_each(|one| one.leader = leader);
        } else {
            let (earlier, later) = some.split_at_mut(some.len() / 2);
            open.extend([earlier, later]);
        }
    }
}

/// Returns the term and leader of an entry, or `None` if this node no longer has the entry.
async fn led(edge: &Edge, index: u64) -> Option<(u64, u64)> {
    let entries = edge.backend.entries(Some(LogIndex(index)), 1).await.ok()?;
    entries.first().map(|entry| (entry.term, entry.leader))
}

type Place = (u64, Transition, u32, u32);

/// Assigns each transition its number in page tokens.
const TRANSITIONS: [Transition; 16] = [
    Transition::RunCreated,
    Transition::AttemptAssigned,
    Transition::AttemptEnded,
    Transition::TaskLate,
    Transition::TaskHeld,
    Transition::TaskDecided,
    Transition::RunPaused,
    Transition::RunResumed,
    Transition::RunCancelled,
    Transition::TaskEnded,
    Transition::TaskReady,
    Transition::RunLate,
    Transition::RunEnded,
    Transition::ChildStarted,
    Transition::ChildEnded,
    Transition::RunAmended,
];

fn seal((index, event, position, attempt): Place) -> Vec<u8> {
    let number = TRANSITIONS.iter().position(|&known| known == event).unwrap_or_default();
    let mut bytes = index.to_be_bytes().to_vec();
    bytes.extend(u32::try_from(number).unwrap_or_default().to_be_bytes());
    bytes.extend(position.to_be_bytes());
    bytes.extend(attempt.to_be_bytes());
    bytes
}

fn place(bytes: &[u8]) -> Option<Place> {
    let (index, rest) = bytes.split_first_chunk()?;
    let (number, rest) = rest.split_first_chunk()?;
    let (position, attempt) = rest.split_first_chunk()?;
    let number = usize::try_from(u32::from_be_bytes(*number)).ok()?;
    let attempt = u32::from_be_bytes(attempt.try_into().ok()?);
    let event = *TRANSITIONS.get(number)?;
    Some((u64::from_be_bytes(*index), event, u32::from_be_bytes(*position), attempt))
}
