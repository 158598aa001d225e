//! The two sides of a migration.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::{Client, DateQuery};
use quorate_model::Name;
use quorate_wire::page::PAGE_LIMIT_MAX;
use quorate_wire::request::ImportDateRequest;
use quorate_wire::view::{DateView, ScheduleView, WorkflowView};
use tokio::runtime::Runtime;

use crate::session::namespace;

pub(super) type Names = BTreeSet<Name>;

/// The scheduler that a site comes from. Workflows have the names that they have in the cluster.
pub(super) trait Old {
    fn title(&self) -> &'static str;

    /// Returns the workflows that both sides have.
    fn names(&self) -> Names;

    /// Returns the workflows that it may start.
    fn active(&mut self) -> anyhow::Result<Names>;

    /// Stops as many of the active workflows as it can now. Returns what is still at work.
    fn stop(&mut self, active: &Names) -> anyhow::Result<Vec<String>>;

    fn start(&mut self, names: &Names) -> anyhow::Result<()>;

    /// Copies its results to the cluster. The final copy fails unless it has stopped.
    fn copy(&mut self, is_final: bool) -> anyhow::Result<()>;

    /// Returns the results of its finished runs.
    fn results(&mut self) -> anyhow::Result<BTreeMap<Name, Vec<ImportDateRequest>>>;

    /// Returns the differences in a date that only this kind of scheduler has.
    fn differences(&self, _: &ImportDateRequest, _: &DateView) -> anyhow::Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Fails if a move would stop at something that is known already. A move back has the workflows
    /// that are `staying` in the cluster.
    fn check_ready(&mut self, _moving: &Names, _staying: Option<&Names>) -> anyhow::Result<()> {
        Ok(())
    }

    /// Names the files that tasks have changed on the cluster's workers, and that no move copies.
    fn state_files(&self) -> anyhow::Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Tells it what has run in the cluster. Returns what it could not take.
    fn take_back(&mut self, _: &Names) -> anyhow::Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Whether it starts a run as soon as this schedule is on, whatever has run before.
    fn starts_at_once(&self, _: &WorkflowView, _: &ScheduleView) -> bool {
        false
    }

    /// Returns how many of the newest times of a pause it runs when a schedule starts again.
    fn catches_up(&self, _: &ScheduleView) -> usize {
        0
    }
}

/// The cluster.
pub(super) struct Here {
    pub(super) runtime: Runtime,
    pub(super) client: Client,
}

impl Here {
    pub(super) fn owner(&self, name: &Name) -> Client {
        namespace::owner(&self.client, name)
    }

    pub(super) fn schedules(&self, name: &Name) -> anyhow::Result<Vec<ScheduleView>> {
        Ok(self.runtime.block_on(self.owner(name).schedules(Some(name.as_str())))?)
    }

    /// Returns all dates of a workflow with their tasks, oldest first.
    pub(super) fn dates(&self, name: &Name) -> anyhow::Result<Vec<DateView>> {
        let mut query =
            DateQuery { limit: Some(PAGE_LIMIT_MAX), tasks: true, ..DateQuery::default() };
        let (client, mut dates) = (self.owner(name), Vec::new());
        loop {
            let page = self.runtime.block_on(client.dates(name.as_str(), &query))?;
            dates.extend(page.items);
            query.page_token = page.next_page_token;
            if query.page_token.is_none() {
                dates.reverse();
                return Ok(dates);
            }
        }
    }
}

/// Whether a date has run in the cluster.
pub(super) fn ran_here(date: &DateView) -> bool {
    date.runs.iter().any(|it| !it.imported && !it.ignored)
}
