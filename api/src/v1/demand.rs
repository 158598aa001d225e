//! The demand for ephemeral workers.

use std::collections::BTreeMap;

use quorate_model::plan::{DEMAND_MAX, WorkerOffer, demand};
use quorate_model::workflow::{Resources, WorkKind};
use quorate_model::{Name, SLOTS_MAX};
use quorate_spec::job_kinds;
use quorate_wire::view::DemandView;

use crate::server::error::{ApiError, bad_query};
use crate::server::request::{Query, RequestContext};
use crate::server::response::{ApiResult, found};

const PARAMETERS: [&str; 9] =
    ["group", "label", "slots", "cpu", "memory", "kinds", "remote_slots", "namespaces", "max"];

/// A worker has at least this many slots by default.
const SLOTS_DEFAULT: u32 = 16;
const REMOTE_SLOTS_DEFAULT: u32 = 1_000;
const MAX_DEFAULT: u32 = 100;

pub(super) async fn get(context: RequestContext) -> ApiResult {
    let offer = read_offer(context.query(&PARAMETERS)?)?;
    // The answer would otherwise show the queue of another team.
    offer.namespaces.iter().try_for_each(|it| context.caller.check_role(it.as_str()))?;
    // Without a quorum this fails. An outdated zero would keep workers away.
    context.app.backend.catch_up().await?;
    let (index, needed) = context.app.with_state(|state| (state.applied(), demand(state, &offer)));
    Ok(found(index, &DemandView::from(needed)))
}

fn read_offer(query: Query<'_>) -> Result<WorkerOffer, ApiError> {
    let number = |name, default, max| match query.parsed(name)?.unwrap_or(default) {
        number if (1..=max).contains(&number) => Ok(number),
        _ => Err(bad_query(name, format!("must be between 1 and {max}"))),
    };
    let cpu = query.one("cpu")?.map_or(Some(u32::MAX), Resources::parse_cpu);
    let memory = query.one("memory")?.map_or(Some(u64::MAX), Resources::parse_memory);
    let mut offer = WorkerOffer::default();
    offer.labels = read_labels(query)?;
    offer.slots = number("slots", SLOTS_DEFAULT, SLOTS_MAX)?;
    offer.resources = Resources {
        cpu_millis: cpu.ok_or_else(|| bad_query("cpu", "expected a value such as 4 or 500m"))?,
        memory_bytes: memory.ok_or_else(|| bad_query("memory", "expected a value such as 8Gi"))?,
    };
    offer.kinds.kinds = read_kinds(query)?.iter().filter_map(|kind| kind.parse().ok()).collect();
    offer.kinds.remote_slots = number("remote_slots", REMOTE_SLOTS_DEFAULT, SLOTS_MAX)?;
    let namespaces = list(query, "namespaces").map(str::parse);
    offer.namespaces =
        namespaces.collect::<Result<_, _>>().map_err(|error| bad_query("namespaces", error))?;
    offer.max = number("max", MAX_DEFAULT, DEMAND_MAX)?;
    Ok(offer)
}

/// Returns the values of a parameter that may be repeated, or separated by commas.
fn list<'q>(query: Query<'q>, name: &str) -> impl Iterator<Item = &'q str> {
    query.all(name).flat_map(|values| values.split(','))
}

fn read_labels(query: Query<'_>) -> Result<BTreeMap<Name, String>, ApiError> {
    let group = query.one("group")?.map(|group| Some(("group", group)));
    let labels = query.all("label").map(|label| label.split_once('=')).chain(group);
    let read = |label: Option<(&str, &str)>| {
        let (key, value) = label.ok_or_else(|| bad_query("label", "expected NAME=VALUE"))?;
        Ok((key.parse().map_err(|error| bad_query("label", error))?, value.to_owned()))
    };
    labels.map(read).collect()
}

fn read_kinds(query: Query<'_>) -> Result<Vec<&str>, ApiError> {
    let (mut kinds, known): (Vec<&str>, _) = (list(query, "kinds").collect(), job_kinds());
    if kinds.is_empty() {
        kinds.clone_from(&known);
    }
    kinds.retain(|kind| *kind != "none");
    if let Some(kind) = kinds.iter().find(|kind| !known.contains(kind)) {
        let problem = format!("unknown kind {kind:?}; use none, or any of: {}", known.join(", "));
        return Err(bad_query("kinds", problem));
    }
    // Every worker can talk to databases.
    kinds.extend(WorkKind::ALL.iter().filter(|it| it.facts().has_session).map(|it| it.name()));
    Ok(kinds)
}
