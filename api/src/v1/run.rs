//! Reading, waiting for and cancelling a run.

use axum::Json;
use axum::http::StatusCode;
use quorate_model::command::CancelRun;
use quorate_model::format::Since;
use quorate_model::{ArchivedRun, Command, LogIndex, RunId};
use quorate_wire::page::Page;
use quorate_wire::request::{Attribution, CancelOptions, WAIT_DEFAULT, WAIT_MAX};
use quorate_wire::view::{Accepted, RunView, Transition, TransitionKey, TransitionView};

use crate::planning::latest;
use crate::resource::run::{explain_not_found, find_indexed, grace_period};
use crate::server::context::AppState;
use crate::server::feed::Topic;
use crate::server::long_poll::{READ_PARAMETERS, until};
use crate::server::request::{Paging, Path, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};

pub(super) async fn get(Path(id): Path<RunId>, context: RequestContext) -> ApiResult {
    let query = context.query(&READ_PARAMETERS)?;
    let (index, run) =
        context.read(query, Topic::Run(id), || find_indexed(&context.app, id)).await?;
    Ok(found(index, &full(&context.app, &run)))
}

/// Builds the detailed view of a run, including the runs that it waits for.
fn full(app: &AppState, run: &ArchivedRun) -> RunView {
    let newer_version = latest::newer_than(app, &run.run).filter(|_| run.run.has_ended());
    let view = RunView { newer_version, ..RunView::full(run) };
    app.with_state(|state| view.within(run, state))
}

pub(super) async fn wait(Path(id): Path<RunId>, context: RequestContext) -> ApiResult {
    let query = context.query(&["timeout", "stale"])?;
    let timeout = query.span("timeout", WAIT_DEFAULT, WAIT_MAX)?;
    context.refresh(query).await?;
    let app = &context.app;
    let has_ended = |seen: &(LogIndex, ArchivedRun)| seen.1.run.has_ended();
    let (index, run) =
        until(app, Topic::Run(id), timeout, || find_indexed(app, id), has_ended).await?;
    Ok(found(index, &full(app, &run)))
}

pub(super) async fn cancel(Path(run): Path<RunId>, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let (Attribution { by, reason }, options): (_, CancelOptions) = write.fields()?;
    let command =
        CancelRun { run, reason, by, grace: grace_period(options)?, is_bulk: Since(false) };
    let committed = write.commit(Ok(Command::CancelRun(command))).await;
    let done = committed.map_err(|failure| explain_not_found(&write.context.app, run, failure))?;
    Ok(done.on((StatusCode::ACCEPTED, Json(Accepted { id: run }))))
}

pub(super) async fn events(Path(id): Path<RunId>, context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&[])?;
    let after = position.and_then(|position| decode_position(&position));
    let (index, run) =
        context.read(query, Topic::Run(id), || find_indexed(&context.app, id)).await?;
    let mut all = TransitionView::all(&run);
    let total = query.total(|| all.len())?;
    if let Some(after) = after {
        all.retain(|transition| transition.sort_key() > after);
    }
    let more = all.len() > limit;
    all.truncate(limit);
    name_leaders(&context.app, &mut all).await;
    let end = all.last().filter(|_| more).map(|last| encode_position(last.sort_key()));
    Ok(found(index, &Page { total, ..query.page(all, end.as_deref()) }))
}

/// Fills in the leader of each transition by bisection. All entries between two entries of the same
/// term have the same leader, so most runs need only two lookups.
async fn name_leaders(app: &AppState, transitions: &mut [TransitionView]) {
    let mut open = vec![transitions];
    while let Some(some) = open.pop() {
        let [first, .., last] = some else {
            for one in some {
                one.leader = leader_at(app, one.index).await.map(|(_, leader)| leader);
            }
            continue;
        };
        let (before, after) = (leader_at(app, first.index).await, leader_at(app, last.index).await);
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
async fn leader_at(app: &AppState, index: u64) -> Option<(u64, u64)> {
    let entries = app.backend.entries(Some(LogIndex(index)), 1).await.ok()?;
    entries.first().map(|entry| (entry.term, entry.leader))
}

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

fn encode_position((index, event, position, attempt): TransitionKey) -> Vec<u8> {
    let number = TRANSITIONS.iter().position(|&known| known == event).unwrap_or_default();
    let mut bytes = index.to_be_bytes().to_vec();
    bytes.extend(u32::try_from(number).unwrap_or_default().to_be_bytes());
    bytes.extend(position.to_be_bytes());
    bytes.extend(attempt.to_be_bytes());
    bytes
}

fn decode_position(bytes: &[u8]) -> Option<TransitionKey> {
    let (index, rest) = bytes.split_first_chunk()?;
    let (number, rest) = rest.split_first_chunk()?;
    let (position, attempt) = rest.split_first_chunk()?;
    let number = usize::try_from(u32::from_be_bytes(*number)).ok()?;
    let attempt = u32::from_be_bytes(attempt.try_into().ok()?);
    let event = *TRANSITIONS.get(number)?;
    Some((u64::from_be_bytes(*index), event, u32::from_be_bytes(*position), attempt))
}
