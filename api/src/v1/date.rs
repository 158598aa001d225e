//! The state of a workflow's logical dates.

use quorate_model::{Date, DateState, Name};
use quorate_wire::view::DateView;

use crate::resource::date::{BATCH_DATES_MAX, Cursor, read};
use crate::server::error::{ApiError, bad_query};
use crate::server::request::{Path, Query, RequestContext};
use crate::server::response::{ApiResult, found};

const STALE: &str = "stale";

pub(super) async fn list(Path(name): Path<Name>, context: RequestContext) -> ApiResult {
    let query = context.query(&[
        "from",
        "to",
        "state",
        "tasks",
        "skip_upstream",
        "limit",
        "page_token",
        "stale",
    ])?;
    let (states, has_tasks, limit) = (states(query)?, query.flag("tasks")?, query.limit()?);
    context.refresh(query).await?;
    let (index, mut cursor) = (context.app.applied(), Cursor::new(&context.app, &name)?);
    cursor.narrow(query)?;
    cursor.searches_upstream = !query.flag("skip_upstream")?;
    let limit = if has_tasks { limit.min(cursor.batch_max) } else { limit };
    let (items, rest) = read(&context.app, move |dates| {
        let has = |state: &str| states.is_empty() || states.contains(&state);
        let is_wanted = |date: &&Date| has(date.state.text()) || (has(STALE) && date.is_stale());
        let mut items: Vec<DateView> = Vec::new();
        while items.len() < limit && cursor.can_continue() {
            let count = if states.is_empty() { limit } else { BATCH_DATES_MAX };
            let batch = cursor.next(dates, count)?;
            items.extend(batch.iter().filter(is_wanted).map(|date| {
                let mut view = DateView::of(date, cursor.zone.date_time(date.at.0), has_tasks);
                view.stale = view.stale.filter(|&stale| stale || cursor.searches_upstream);
                view
            }));
        }
        if items.len() > limit {
            items.truncate(limit);
            cursor.range.end = items[limit - 1].logical_time.0;
        }
        Ok((items, cursor.range))
    })
    .await?;
    let end = rest.end.0.to_be_bytes();
    Ok(found(index, &query.page(items, (!rest.is_empty()).then_some(&end[..]))))
}

fn states(query: Query<'_>) -> Result<Vec<&'static str>, ApiError> {
    let known = [&DateState::ALL.map(DateState::text)[..], &[STALE]].concat();
    let parse = |text: &str| {
        let unknown = || format!("unknown state {text:?}; use one of {}", known.join(", "));
        known.iter().copied().find(|it| *it == text).ok_or_else(|| bad_query("state", unknown()))
    };
    query.all("state").map(parse).collect()
}
