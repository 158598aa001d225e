//! The queue of ready tasks, and what each is waiting for.

use std::collections::BTreeSet;

use quorate_model::{QueueKey, State};
use quorate_wire::page::Page;
use quorate_wire::view::QueuedView;

use crate::server::error::ApiError;
use crate::server::feed::Topic;
use crate::server::middleware::auth::Caller;
use crate::server::request::{Paging, RequestContext};
use crate::server::response::{ApiResult, found};

/// `GET /v1/queue`: list queued tasks in dispatch order.
pub(super) async fn list(context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&["stuck"])?;
    let only_stuck = query.flag("stuck")?;
    let after: Option<QueueKey> = position.and_then(|place| serde_json::from_slice(&place).ok());
    // Worker changes also affect the result, so watch every topic.
    let index = context.refresh_list(query, Topic::All).await?;
    let page = context.app.with_state(|state| {
        let view = |place: &QueueKey| QueuedView::of(state, place.task);
        let is_stuck = |place: &QueueKey| view(place).is_some_and(|task| task.stuck);
        let all: Vec<QueueKey> = if only_stuck {
            heads(state, &context.caller).into_iter().filter(is_stuck).collect()
        } else {
            readable(state, &context.caller)
        };
        let mut rest = all.iter().skip_while(|place| Some(**place) <= after);
        let places: Vec<&QueueKey> = rest.by_ref().take(limit).collect();
        let last = places.last().filter(|_| rest.next().is_some());
        let end =
            last.map(|last| serde_json::to_vec(last).expect("a queue key contains only numbers"));
        let items = places.into_iter().filter_map(view).collect();
        let total = query.total(|| all.len())?;
        Ok::<_, ApiError>(Page { total, ..query.page(items, end.as_deref()) })
    })?;
    Ok(found(index, &page))
}

/// Returns the queued tasks that the caller may read.
fn readable(state: &State, caller: &Caller) -> Vec<QueueKey> {
    let mut keys = state.ready_keys();
    keys.retain(|key| caller.may_read_run(state, key.task.run));
    keys
}

/// Returns the first readable task of each queue. Tasks with equal requirements share a queue.
fn heads(state: &State, caller: &Caller) -> Vec<QueueKey> {
    if !caller.is_read_limited() {
        return state.ready_heads();
    }
    let (mut keys, mut seen) = (readable(state, caller), BTreeSet::new());
    keys.retain(|key| state.task_definition(key.task).is_ok_and(|task| seen.insert(&task.demand)));
    keys
}
