//! The retention limits in force.

use quorate_model::Name;
use quorate_model::plan::RetentionPolicy;
use quorate_model::workflow::RetentionSpec;
use quorate_wire::view::RetentionView;

use crate::server::error::{ApiError, no_such_workflow};
use crate::server::request::{Path, RequestContext};
use crate::server::response::{ApiResult, found};

pub(super) async fn of_cluster(context: RequestContext) -> ApiResult {
    let members = members(&context).await?;
    let (index, policy) =
        context.app.with_state(|state| (state.applied(), RetentionPolicy::of(state, members)));
    let inherited = RetentionSpec::default();
    Ok(found(index, &RetentionView::of(&policy, None, inherited, policy.limits(inherited))))
}

pub(super) async fn of_workflow(Path(name): Path<Name>, context: RequestContext) -> ApiResult {
    let members = members(&context).await?;
    let now = quorate_wire::time::now();
    let read = context.app.with_state(|state| {
        let policy = RetentionPolicy::of(state, members);
        // The state's own clock stands still while the cluster is idle.
        let limits = policy.of_workflow(state, &name, now.max(state.now()))?;
        let (_, latest) = state.workflows().get(&name)?.latest();
        let requested = *state.definition(latest.definition).retention;
        Some((state.applied(), RetentionView::of(&policy, Some(name.clone()), requested, limits)))
    });
    let (index, view) = read.ok_or_else(|| no_such_workflow(&name))?;
    Ok(found(index, &view))
}

/// Brings the state up to date, and returns the ids of the members.
async fn members(context: &RequestContext) -> Result<Vec<u64>, ApiError> {
    context.refresh(context.query(&["stale"])?).await?;
    Ok(context.app.backend.cluster().members.iter().map(|member| member.id).collect())
}
