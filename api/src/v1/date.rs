//! The state of a workflow's logical dates.

use quorate_model::Name;
use quorate_wire::view::DateView;

use crate::resource::date::{BATCH_DATES_MAX, Cursor, States, read};
use crate::server::request::{Path, RequestContext};
use crate::server::response::{ApiResult, found};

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
    let (states, has_tasks, limit) = (States::of(query)?, query.flag("tasks")?, query.limit()?);
    context.refresh(query).await?;
    let (index, mut cursor) = (context.app.applied(), Cursor::new(&context.app, &name)?);
    cursor.narrow(query)?;
    cursor.searches_upstream = !query.flag("skip_upstream")?;
    let limit = if has_tasks { limit.min(cursor.batch_max) } else { limit };
    let (items, rest) = read(&context.app, move |dates| {
        let mut items: Vec<DateView> = Vec::new();
        while items.len() < limit && cursor.can_continue() {
            let count = if states.is_empty() { limit } else { BATCH_DATES_MAX };
            let batch = cursor.next(dates, count)?;
            items.extend(batch.iter().filter(|date| states.accepts(date)).map(|date| {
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
