//! Keeps the [`Watchlist`](crate::Watchlist) in step with the workflows.

use crate::state::State;
use crate::types::alert::AlertKind;
use crate::types::freshness::Freshness;
use crate::types::id::Name;

impl State {
    /// Call this after a workflow got a new version, or was deleted.
    pub(crate) fn sync_freshness(&mut self, workflow: &Name) {
        if self.latest_definition(workflow).is_some_and(|it| it.fresh_within.is_some()) {
            let new = Freshness { since: self.now(), overdue: None };
            self.watchlist.0.workflows.entry(workflow.clone()).or_insert(new);
        } else {
            self.unwatch(workflow);
        }
        self.note_due_dates_changed();
    }

    /// Ignores the dates of a workflow up to now, as if `fresh_within` had just been set.
    pub(crate) fn restart_freshness(&mut self, workflow: &Name) {
        self.unwatch(workflow);
        self.sync_freshness(workflow);
    }

    /// Makes the leader plan its checks again. An empty list stays at its default, which an older
    /// format can hold.
    pub(crate) fn note_due_dates_changed(&mut self) {
        let is_used = !self.watchlist.workflows.is_empty();
        self.watchlist.0.changed = if is_used { self.applied() } else { Default::default() };
    }

    fn unwatch(&mut self, workflow: &Name) {
        if self.watchlist.0.workflows.remove(workflow).is_some_and(|it| it.overdue.is_some()) {
            self.forget_recoveries(workflow, AlertKind::Overdue);
            self.resolve_overdue(workflow);
        }
    }

    pub(crate) fn resolve_overdue(&mut self, workflow: &Name) {
        self.resolve_problems(|it| {
            it.kind == AlertKind::Overdue && it.workflow() == Some(workflow)
        });
    }
}
