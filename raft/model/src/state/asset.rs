//! Queries about the schedules on assets, and the check of their queues.

use crate::state::State;
use crate::types::asset::AssetQueue;
use crate::types::id::Name;
use crate::types::namespace::Namespace;
use crate::types::schedule::ScheduleId;

impl State {
    /// Returns the events that the next run of a schedule will take.
    #[must_use]
    pub fn asset_queue(&self, id: &ScheduleId) -> Option<&AssetQueue> {
        self.asset_queues.get(id).map(|queue| &**queue)
    }

    /// Returns the workflows and tasks of a namespace that have an outlet. Linear in its tasks.
    #[must_use]
    pub fn producers(&self, namespace: &Namespace, asset: &str) -> Vec<(Name, Name)> {
        let all = namespace.entries(&self.workflows).flat_map(|(name, found)| {
            let outlets = self.definition(found.latest().1.definition).outlets();
            outlets.filter(|(own, _)| *own == asset).map(|(_, task)| (name.clone(), task.clone()))
        });
        all.collect()
    }

    /// Whether a schedule's events start a run now. At the concurrency limit they stay queued.
    pub(crate) fn has_due_assets(&self, id: &ScheduleId, queue: &AssetQueue) -> bool {
        queue.is_met
            && self.schedule(id).is_some_and(|it| it.rests_since.is_none())
            && self.room_under_limit(&id.workflow) != Some(0)
    }

    /// Checks that exactly the schedules with `assets` have a queue.
    pub(super) fn check_asset_queues(&self) -> Result<(), String> {
        let latest = self.workflows.keys().filter_map(|it| Some((it, self.latest_definition(it)?)));
        let wanted = latest.flat_map(|(workflow, definition)| {
            let specs = definition.schedules.iter().filter(|it| it.assets.is_some());
            specs.map(|it| ScheduleId { workflow: workflow.clone(), name: it.name.clone() })
        });
        let wanted: std::collections::BTreeSet<_> = wanted.collect();
        if wanted.iter().eq(self.asset_queues.keys()) {
            return Ok(());
        }
        Err(format!("the wrong schedules have asset queues: {:?}", self.asset_queues.keys()))
    }
}
