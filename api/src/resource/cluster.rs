//! The status of this node.

use quorate_model::{Condition, LogIndex, State};
use quorate_wire::time::Time;
use quorate_wire::view::{ClusterView, ConditionView, SecretKeyView};

use crate::server::request::RequestContext;

/// Returns the status of this node, with the conditions that the caller may see.
pub(crate) fn status(context: &RequestContext, with_hash: bool) -> ClusterView {
    let mut view = ClusterView::of(context.app.backend.cluster());
    context.app.with_state(|state| {
        let LogIndex(applied) = state.applied();
        view.applied_index = applied;
        view.runs_live = state.unfinished_count();
        view.tasks_queued = state.ready_count();
        view.workers_live = state.workers().values().filter(|worker| worker.is_live()).count();
        view.retention_waits_until = state.retention_waits_until().map(Time);
        view.rollback = state.rollback().map(ToString::to_string);
        view.state_hash = with_hash.then(|| format!("{:016x}", State::hash(state)));
    });
    let measured = context.app.backend.measurements();
    view.log_ahead_ms = measured.log_ahead().map(|ahead| ahead.0);
    view.members.iter_mut().for_each(|it| it.measured = measured.members.get(&it.id).copied());
    view.history_damage = context.app.backend.history_damage();
    view.cut_off = context.app.backend.is_cut_off();
    view.object_store_problem = context.app.backend.object_store_problem();
    let key_ids = context.app.backend.key_ids();
    view.secret_key_ids = key_ids.map(|ids| ids.iter().map(ToString::to_string).collect());
    view.bundle_max_size = Some(context.app.backend.bundle_max_size());
    view.secret_key = context
        .app
        .with_state(State::secret_key)
        .map(|key| SecretKeyView { id: key.to_string(), held: context.app.backend.has_key(key) });
    view.conditions = ConditionView::of_status(&view);
    for (condition, mut shown) in context.app.backend.conditions() {
        if shown.namespace.as_ref().is_some_and(|it| context.caller.role_in(it.as_str()).is_none())
        {
            continue;
        }
        // Only an admin learns the names of tokens.
        if matches!(&condition, Condition::Token(name) if !context.caller.is_admin_of(name)) {
            "a token expires soon, or has expired; an admin sees which"
                .clone_into(&mut shown.message);
        }
        view.conditions.push(shown);
    }
    view
}
