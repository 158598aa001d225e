//! Queries about `fresh_within`.

use crate::state::State;
use crate::types::freshness::{Overdue, Watchlist};
use crate::types::id::Name;

impl State {
    /// Returns the workflows that have `fresh_within`.
    #[must_use]
    pub fn watchlist(&self) -> &Watchlist {
        &self.watchlist
    }

    /// Returns the overdue dates of a workflow, as the leader last found them.
    #[must_use]
    pub fn overdue(&self, workflow: &Name) -> Option<&Overdue> {
        self.watchlist.workflows.get(workflow)?.overdue.as_ref()
    }

    /// Checks that exactly the workflows with `fresh_within` are watched.
    pub(super) fn check_watchlist(&self) -> Result<(), String> {
        let has_key =
            |name: &&Name| self.latest_definition(name).is_some_and(|it| it.fresh_within.is_some());
        let watched = self.watchlist.workflows.keys();
        if self.workflows.keys().filter(has_key).eq(watched.clone()) {
            return Ok(());
        }
        Err(format!("the wrong workflows are watched: {watched:?}"))
    }
}
