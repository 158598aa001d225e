//! Repairs the dates that changed rows have made stale, in the workflows that have `repair_stale`.
//!
//! Only the leader does so. It keeps nothing but a guard against loops, because the dates stay stale
//! until a repair has run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate_model::{Actor, LogIndex, Name, Namespace, Role, State};
use quorate_wire::error::Code;
use quorate_wire::request::{Attribution, RepairRequest};
use tokio::time::Instant;
use tracing::warn;

use super::{Planned, plan_for};
use crate::backend::StoreError;
use crate::server::caller::{Caller, Selection};
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;

/// The author of the repairs.
const AUTHOR: &str = "repair_stale";

/// The shortest rest between two searches.
const REST_MIN: Duration = Duration::from_secs(1);

/// A rest is this many times as long as the search before it.
const REST_FACTOR: u32 = 20;

/// The same plan or problem comes up again only after this time.
const REPEAT_AFTER: Duration = Duration::from_secs(600);

/// The recent plans and problems, each with its time.
type Recent = BTreeMap<String, Instant>;

/// Runs until the API server is dropped.
pub(crate) async fn run(app: Weak<AppState>) {
    let (mut rest, mut seen, mut recent) = (REST_MIN, LogIndex::default(), Recent::new());
    loop {
        tokio::time::sleep(rest).await;
        let Some(app) = app.upgrade() else { return };
        let (began, cluster, known) = (Instant::now(), app.backend.cluster(), recent.len());
        recent.retain(|_, since| since.elapsed() < REPEAT_AFTER);
        if cluster.leader != Some(cluster.node) || seen == app.applied() && known == recent.len() {
            continue;
        }
        seen = app.applied();
        for (namespace, names) in app.with_state(workflows) {
            // One workflow that cannot be repaired must not hold up the others.
            if repair(&app, &namespace, names.clone(), &mut recent).await.is_ok() {
                continue;
            }
            for name in names {
                let done = repair(&app, &namespace, [name.clone()].into(), &mut recent).await;
                if let Err(ApiError { detail, .. }) = done
                    && is_new(&mut recent, format!("{name} {detail}"))
                {
                    warn!(workflow = %name, error = %detail, "could not repair its stale dates");
                }
            }
        }
        rest = REST_MIN.max(began.elapsed() * REST_FACTOR).min(REPEAT_AFTER / 10);
    }
}

fn is_new(recent: &mut Recent, key: String) -> bool {
    let count = recent.len();
    recent.entry(key).or_insert_with(Instant::now);
    recent.len() > count
}

fn workflows(state: &State) -> BTreeMap<Namespace, BTreeSet<Name>> {
    let mut all = BTreeMap::<_, BTreeSet<_>>::new();
    for (name, stored) in state.workflows().iter().filter(|(_, it)| it.pause.is_none()) {
        if *state.definition(stored.latest().1.definition).repairs_stale {
            all.entry(name.namespace()).or_default().insert(name.clone());
        }
    }
    all
}

/// Acts as an operator, so that no safeguard is passed over.
async fn repair(
    app: &Arc<AppState>,
    namespace: &Namespace,
    names: BTreeSet<Name>,
    recent: &mut Recent,
) -> Result<(), ApiError> {
    let asker = Actor { who: AUTHOR.to_owned(), ..Actor::default() };
    let caller = Caller {
        asker: asker.clone(),
        roles: [(namespace.clone(), Role::Operator)].into(),
        selection: Selection::One(namespace.clone()),
        ..Caller::default()
    };
    let context = RequestContext::internal(Arc::clone(app), caller);
    let planned = tokio::task::spawn_blocking(move || {
        let mut request = RepairRequest::default();
        request.stale = true;
        let word = Attribution { by: AUTHOR.to_owned(), reason: "rows have changed".to_owned() };
        plan_for(&context, (None, &[], names), &request, word)
    });
    let Planned { plan, start, .. } = planned.await.map_err(|it| StoreError(it.to_string()))??;
    let Some(start) = start.filter(|_| !recent.contains_key(&plan.digest)) else { return Ok(()) };
    app.backend.check_caps(&start).map_err(|why| ApiError::new(Code::LimitReached, why))?;
    let request = quorate_model::Request { asker: Some(asker), ..start.into() };
    app.backend.propose(request).await?.answer.reply?;
    recent.insert(plan.digest, Instant::now());
    Ok(())
}
