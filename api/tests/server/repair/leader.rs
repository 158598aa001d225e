//! Plays the leader's part in a repair, with the product's planning functions.

use std::collections::BTreeSet;
use std::ops::Range;

use quorate_api::backend::Backend;
use quorate_model::command::UpgradeCluster;
use quorate_model::plan::{self, DateSource, Dates};
use quorate_model::{
    ArchivedRun, Command, FormatVersion, Name, RunId, RunRecord, State, TaskId, TaskStatus, UnixMs,
};

use crate::bare::Bare;

pub(crate) struct Leader<'a>(pub(crate) &'a Bare);

impl DateSource for Leader<'_> {
    fn with_state(&self, read: &mut dyn FnMut(&State)) {
        Backend::with_state(self.0, read);
    }

    fn archived(
        &self,
        name: &Name,
        range: Range<UnixMs>,
        max: usize,
    ) -> Result<Vec<RunRecord>, String> {
        self.0.date_records(name, range, max).map_err(|error| error.0)
    }

    fn run(&self, id: RunId) -> Result<Option<ArchivedRun>, String> {
        Ok(Leader::run(self, id))
    }
}

impl Leader<'_> {
    pub(crate) fn upgrade(&self) {
        let upgrade = UpgradeCluster { to: FormatVersion::LATEST, release_hold: false };
        self.0.commit(Command::UpgradeCluster(upgrade));
    }

    pub(crate) fn read<T>(&self, read: impl Fn(&State) -> T) -> T {
        let mut result = None;
        self.with_state(&mut |state| result = Some(read(state)));
        result.unwrap()
    }

    pub(crate) fn run(&self, id: RunId) -> Option<ArchivedRun> {
        self.read(|state| state.live_run(id)).or_else(|| self.0.finished_run(id).unwrap())
    }

    /// Returns the tasks that wait for a worker, in the order in which their runs were created.
    pub(crate) fn ready(&self) -> Vec<TaskId> {
        self.read(|state| {
            let mut runs: Vec<_> =
                state.runs().iter().filter(|(_, run)| run.can_start_tasks()).collect();
            runs.sort_by_key(|(_, run)| run.created.index);
            let tasks = runs.into_iter().flat_map(|(&id, run)| {
                let ready =
                    (0..run.tasks.len()).filter(|&at| run.tasks[at].status == TaskStatus::Ready);
                ready.map(move |at| TaskId::new(id, at))
            });
            tasks.collect()
        })
    }

    /// Commits decisions, lookups of waits and steps of backfills until none is due.
    pub(crate) fn settle(&self) {
        while let Some(command) = self.next() {
            self.0.commit(command);
        }
    }

    fn next(&self) -> Option<Command> {
        let dates = Dates::new(self);
        if let Some(mut command) = self.read(|state| plan::decisions(state, &BTreeSet::new())).pop()
        {
            if let Command::BeginWait(begin) = &mut command {
                dates.complete_wait(begin).unwrap();
            } else if let Command::StartChild(start) = &mut command
                && let Some(begun) = self.read(|state| plan::Resumption::find(state, start))
            {
                begun.apply(&mut start.work, self).unwrap();
            }
            return Some(command);
        }
        let (due, find) = (self.read(plan::due_backfills), |run| Ok(self.run(run)));
        let steps = plan::steps(&due, &|step| Ok(step.due.backfill.params.clone().into()));
        let repairs =
            plan::repair_steps(&due, self, &find, &|_, values| Ok(values.params.clone().into()));
        dates.refresh_waits().unwrap().into_iter().chain(steps).chain(repairs).next()
    }
}
