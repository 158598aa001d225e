//! Search by partial name or run ID.

use quorate_model::{State, WorkerId};
use quorate_wire::encoding::ascii_url;
use quorate_wire::page::Page;
use quorate_wire::view::{HitView, RunState, SearchKind};

use crate::resource::listing;
use crate::resource::setting::SETTINGS;
use crate::server::caller::Caller;
use crate::server::error::bad_query;
use crate::server::feed::Topic;
use crate::server::long_poll::READ_PARAMETERS;
use crate::server::request::RequestContext;
use crate::server::response::{ApiResult, found};

pub(super) async fn find(context: RequestContext) -> ApiResult {
    let query = context.query(&[
        "q",
        "limit",
        READ_PARAMETERS[0],
        READ_PARAMETERS[1],
        READ_PARAMETERS[2],
    ])?;
    let wanted = query.one("q")?.unwrap_or_default().trim().to_lowercase();
    if wanted.is_empty() {
        return Err(bad_query("q", "a search term is required"));
    }
    let limit = query.limit()?;
    let index = context.refresh_list(query, Topic::All).await?;
    let mut hits = context.app.with_state(|state| named(state, &context.caller, &wanted));
    let runs = listing::by_id(&context, &wanted, limit).await;
    hits.extend(runs.iter().map(|run| {
        let state = RunState::from(&*run.run);
        let found = hit(SearchKind::Run, &run.id, format!("{} {state}", run.run.workflow), "runs");
        HitView { workflow: Some(run.run.workflow.to_string()), state: Some(state), ..found }
    }));
    hits.sort_by_cached_key(|hit| (distance(&hit.id, &wanted), hit.clone()));
    hits.truncate(limit);
    Ok(found(index, &Page::whole(hits)))
}

/// Ranks a match: 0 for exact, 1 for a prefix, 2 for any other substring.
fn distance(name: &str, wanted: &str) -> u8 {
    let local = name.split_once("::").filter(|_| !wanted.contains("::"));
    let name = local.map_or(name, |(_, local)| local).to_lowercase();
    if name == wanted { 0 } else { 2 - u8::from(name.starts_with(wanted)) }
}

fn hit(kind: SearchKind, id: &impl ToString, about: String, folder: &str) -> HitView {
    let id = id.to_string();
    HitView {
        kind,
        path: ascii_url(&format!("/v1/{folder}/{id}")),
        id,
        about,
        workflow: None,
        state: None,
    }
}

/// Finds the readable resources whose name contains `wanted`.
fn named(state: &State, caller: &Caller, wanted: &str) -> Vec<HitView> {
    let suits = |text: &str| text.to_lowercase().contains(wanted);
    let mut hits = Vec::new();
    for (name, workflow) in state.workflows().iter().filter(|(name, _)| caller.lists(name)) {
        let about = &state.definition(workflow.latest().1.definition).description;
        if suits(name.as_str()) || suits(about) {
            hits.push(hit(SearchKind::Workflow, name, about.clone(), "workflows"));
        }
        for schedule in workflow.schedules.keys() {
            let id = quorate_model::ScheduleId { workflow: name.clone(), name: schedule.clone() };
            if suits(&id.to_string()) {
                hits.push(hit(SearchKind::Schedule, &id, String::new(), "schedules"));
            }
        }
    }
    for (&WorkerId(id), worker) in state.workers() {
        if !worker.has_departed() && suits(worker.name.as_str()) {
            hits.push(hit(SearchKind::Worker, &id, worker.name.to_string(), "workers"));
        }
    }
    let pools =
        state.pools().keys().filter(|name| caller.lists_object(name) && suits(name.as_str()));
    hits.extend(pools.map(|name| hit(SearchKind::Pool, name, String::new(), "pools")));
    for (kind, find, folder) in SETTINGS {
        let settings = state.settings(kind);
        let visible =
            settings.iter().filter(|(name, found)| caller.may_see_setting(name, &found.workflows));
        let names = visible.map(|(name, _)| name).filter(|name| suits(name.as_str()));
        hits.extend(names.map(|name| hit(find, name, String::new(), folder)));
    }
    hits
}
