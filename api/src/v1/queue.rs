//! The queue of ready tasks, and what each is waiting for.

use std::collections::BTreeSet;
use std::ops::Bound;

use quorate_model::QueueKey;
use quorate_wire::page::Page;
use quorate_wire::view::QueuedView;

use crate::server::error::ApiError;
use crate::server::feed::Topic;
use crate::server::request::{Paging, RequestContext};
use crate::server::response::{ApiResult, found};

pub(super) async fn list(context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&["stuck"])?;
    let only_stuck = query.flag("stuck")?;
    let after: Option<QueueKey> = position.and_then(|place| serde_json::from_slice(&place).ok());
    // Worker changes also affect the result, so watch every topic.
    let index = context.refresh_list(query, Topic::All).await?;
    let page = context.app.with_state(|state| {
        let view = |place: &QueueKey| QueuedView::of(state, place.task);
        let is_readable = |place: &&QueueKey| context.caller.lists_run(state, place.task.run);
        // The tasks of a line have equal requirements, so all of them are stuck or none is.
        let is_stuck =
            |line: &&BTreeSet<QueueKey>| line.first().and_then(view).is_some_and(|task| task.stuck);
        let stuck = || {
            let lines = state.ready_lines().filter(is_stuck);
            lines.filter_map(|line| line.iter().find(is_readable))
        };
        let mut keys: Vec<&QueueKey> = if only_stuck {
            stuck().filter(|place| Some(**place) > after).collect()
        } else {
            let range = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
            let rests = state.ready_lines().map(|line| line.range::<QueueKey, _>(range));
            rests.flat_map(|rest| rest.filter(is_readable).take(limit + 1)).collect()
        };
        keys.sort_unstable();
        let mut rest = keys.into_iter();
        let places: Vec<&QueueKey> = rest.by_ref().take(limit).collect();
        let last = places.last().filter(|_| rest.next().is_some());
        let end =
            last.map(|last| serde_json::to_vec(last).expect("a queue key contains only numbers"));
        let items = places.into_iter().filter_map(view).collect();
        let total =
            query.total(|| match (only_stuck, !context.caller.lists_everything(state)) {
                (true, _) => stuck().count(),
                (false, true) => state.ready_lines().flatten().filter(is_readable).count(),
                (false, false) => state.ready_count(),
            })?;
        Ok::<_, ApiError>(Page { total, ..query.page(items, end.as_deref()) })
    })?;
    Ok(found(index, &page))
}
