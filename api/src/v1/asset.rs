//! Assets, and the waits that their readers lack.

use quorate_wire::page::Page;

use crate::resource::asset::{Asset, Catalog, STATES, details, missing_waits, read};
use crate::server::error::bad_query;
use crate::server::feed::Topic;
use crate::server::request::{Paging, Path, RequestContext};
use crate::server::response::{ApiResult, found};

/// The assets in a lineage by default, and at most.
const NODES_DEFAULT: usize = 40;
const NODES_MAX: usize = 1_000;

pub(super) async fn list(context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&["q", "state"])?;
    let piece = query.one("q")?.unwrap_or_default().trim().to_lowercase();
    let states = Vec::from_iter(query.all("state").map(str::to_owned));
    if let Some(unknown) = states.iter().find(|it| !STATES.contains(&it.as_str())) {
        return Err(bad_query(
            "state",
            format!("unknown state {unknown:?}; use one of {}", STATES.join(", ")),
        ));
    }
    let (is_counted, index) =
        (query.flag("count")?, context.refresh_list(query, Topic::All).await?);
    let (catalog, caller) = (Catalog::read(&context.app).await?, context.caller.clone());
    let after = String::from_utf8_lossy(&position.unwrap_or_default()).into_owned();
    let (mut items, count) = read(&context.app, move |_, summaries| {
        let has = |text: &str| text.to_lowercase().contains(&piece);
        let matches = |it: &Asset| {
            piece.is_empty() || has(&it.name) || it.dataset.as_ref().is_some_and(|it| has(&it.name))
        };
        let after = after.split_once(' ');
        let (mut items, mut count) = (Vec::new(), 0);
        for asset in &catalog.assets {
            let is_wanted = items.len() <= limit
                && Some((asset.namespace.as_str(), asset.name.as_str())) > after;
            if !(is_wanted || is_counted)
                || !caller.selects(asset.namespace.as_str())
                || !matches(asset)
                || !asset.is_visible(&caller)
            {
                continue;
            }
            let view = (is_wanted || !states.is_empty())
                .then(|| asset.view(&caller, summaries))
                .transpose()?;
            if view.as_ref().is_none_or(|it| states.is_empty() || states.contains(&it.state)) {
                items.extend(view.filter(|_| is_wanted));
                count += 1;
            }
        }
        Ok((items, count))
    })
    .await?;
    let has_more = items.len() > limit;
    items.truncate(limit);
    let end = items.last().filter(|_| has_more).map(|it| format!("{} {}", it.namespace, it.name));
    let total = query.total(|| count)?;
    Ok(found(index, &Page { total, ..query.page(items, end.as_deref().map(str::as_bytes)) }))
}

pub(super) async fn get(Path(name): Path<String>, context: RequestContext) -> ApiResult {
    let query = context.query(&["limit", "stale"])?;
    let nodes = query.parsed("limit")?.unwrap_or(NODES_DEFAULT);
    if !(1..=NODES_MAX).contains(&nodes) {
        return Err(bad_query("limit", format!("must be between 1 and {NODES_MAX}")));
    }
    context.refresh(query).await?;
    let (index, catalog) = (context.app.applied(), Catalog::read(&context.app).await?);
    let (at, caller) = (catalog.find(&context.caller, &name)?, context.caller.clone());
    let view =
        read(&context.app, move |_, summaries| details(&catalog, &caller, summaries, (at, nodes)));
    Ok(found(index, &view.await?))
}

pub(super) async fn missing(context: RequestContext) -> ApiResult {
    context.refresh(context.query(&["stale"])?).await?;
    let (index, catalog) = (context.app.applied(), Catalog::read(&context.app).await?);
    let (app, caller) = (std::sync::Arc::clone(&context.app), context.caller.clone());
    let all = read(&context.app, move |dates, _| missing_waits(&app, dates, (&catalog, &caller)));
    Ok(found(index, &Page::whole(all.await?)))
}
