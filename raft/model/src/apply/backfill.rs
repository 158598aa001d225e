//! Tracks the progress of backfills, and releases their dependents.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::apply::output::Output;
use crate::state::State;
use crate::types::backfill::{Backfill, BackfillStatus};
use crate::types::id::{BackfillId, RunId};
use crate::types::repair::RepairMode;
use crate::types::run::{Run, RunEnd, Trigger};

impl State {
    /// Changes a backfill and updates the due index. If the backfill finishes, its dependent is
    /// released. If it was cancelled, the dependent is cancelled too.
    pub(crate) fn change_backfill(&mut self, id: BackfillId, change: impl FnOnce(&mut Backfill)) {
        let (mut id, mut ended) = (id, self.change_one_backfill(id, change));
        while let Some(status) = ended {
            let next = self.backfills.iter().find(|(_, next)| next.after == Some(id));
            let Some((&next, _)) = next else { return };
            id = next;
            ended = self.change_one_backfill(id, |next| {
                next.after = None;
                // A repair is paused as a whole, even if its last run here was already active.
                let inherits_pause = next.repair.is_some() && next.status == BackfillStatus::Going;
                if status == BackfillStatus::Cancelled || inherits_pause {
                    next.status = status;
                }
            });
        }
    }

    /// Returns the backfill's status if it is finished after the change.
    fn change_one_backfill(
        &mut self,
        id: BackfillId,
        change: impl FnOnce(&mut Backfill),
    ) -> Option<BackfillStatus> {
        let found = Arc::make_mut(self.backfills.get_mut(&id)?);
        change(found);
        if found.is_due() {
            self.due_backfills.insert(id);
        } else {
            self.due_backfills.remove(&id);
        }
        if found.is_finished() && found.repair.is_some() {
            found.repair.0 = Some(Arc::from([]));
        }
        let status = found.is_finished().then_some(found.status);
        if let Some(definition) = found.definition.0.take_if(|_| status.is_some()) {
            self.release_definition(definition);
        }
        status
    }

    /// Drops the pending triggers that the rest of a repair waits for, and returns the unfinished
    /// runs that its triggers have started.
    pub(crate) fn withdraw_triggers(&mut self, id: BackfillId) -> Vec<RunId> {
        let next = |part: &Arc<Backfill>| self.backfills.get(&(*part.next)?).cloned();
        let chain: Vec<_> = std::iter::successors(self.backfills.get(&id).cloned(), next).collect();
        let mut started = Vec::new();
        for part in chain {
            let plans = part.instants.iter().zip(part.repair.as_deref().unwrap_or_default());
            let triggered = plans.filter(|(_, it)| matches!(it.mode, RepairMode::Triggered { .. }));
            let dates: BTreeSet<_> = triggered.map(|(time, _)| time.at).collect();
            // A triggered run inherits the low priority of the repair, unlike current work.
            let is_own = |run: &Run| {
                dates.contains(&run.logical_time)
                    && run.created.index > part.created.index
                    && run.is_preemptible()
            };
            let workflow = &part.schedule.workflow;
            self.due_triggers.retain(|(of, (target, _))| {
                target != workflow || !self.runs.get(of).is_some_and(|run| is_own(run))
            });
            let runs = self.runs_of(workflow.as_str()).filter(|(_, run)| {
                matches!(run.trigger, Trigger::Event { .. }) && !run.has_ended() && is_own(run)
            });
            started.extend(runs.map(|(run, _)| run));
        }
        started
    }

    /// Records the result of a run, if it belongs to a backfill.
    pub(crate) fn record_backfill_result(&mut self, output: &mut Output, run: RunId, end: RunEnd) {
        let trigger = self.runs.get(&run).map(|found| &found.trigger);
        let Some(&Trigger::Backfill { backfill, .. }) = trigger else { return };
        self.change_backfill(backfill, |found| {
            let position = found.live.remove(&run);
            found.failed.extend(position.filter(|_| end != RunEnd::Succeeded));
        });
        output.schedules_advanced = true;
    }
}
