//! Queues the events of assets for the schedules that name them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

use crate::apply::output::Output;
use crate::state::State;
use crate::types::asset::{ASSET_EVENTS, AssetEvent, AssetQueue, AssetSource};
use crate::types::effect::Event;
use crate::types::id::{Json, Name, TaskId};
use crate::types::schedule::ScheduleId;

impl State {
    /// Call this after a workflow got a new version, or was deleted.
    pub(crate) fn sync_asset_queues(&mut self, workflow: &Name) {
        let specs = self.latest_definition(workflow).into_iter().flat_map(|it| &it.schedules);
        let names: Vec<Name> =
            specs.filter(|it| it.assets.is_some()).map(|it| it.name.clone()).collect();
        self.asset_queues.0.retain(|id, _| id.workflow != *workflow || names.contains(&id.name));
        for name in names {
            self.change_asset_queue(&ScheduleId { workflow: workflow.clone(), name }, |_| {});
        }
    }

    /// Changes the queue of a schedule that has assets, and evaluates its condition again.
    pub(crate) fn change_asset_queue(
        &mut self,
        id: &ScheduleId,
        change: impl FnOnce(&mut AssetQueue),
    ) {
        let Some(definition) = self.latest_definition(&id.workflow).cloned() else { return };
        let spec = definition.schedules.iter().find(|it| it.name == id.name);
        let Some(condition) = spec.and_then(|it| it.assets.as_ref()) else { return };
        let queue = Arc::make_mut(self.asset_queues.0.entry(id.clone()).or_default());
        change(queue);
        queue.settle(condition);
    }

    /// Queues the events of a task that has succeeded. The entry that ends the task also holds its
    /// events, so a leader change neither loses nor repeats one.
    pub(crate) fn send_asset_events(&mut self, output: &mut Output, task: TaskId) {
        if self.asset_queues.is_empty() {
            return;
        }
        let Some((workflow, events)) = self.asset_events_of(task) else { return };
        let namespace = workflow.namespace();
        for event in events {
            let listeners = self.asset_queues.iter().filter(|(id, queue)| {
                queue.pending.contains_key(&event.asset) && id.workflow.is_in(&namespace)
            });
            for id in listeners.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
                let pause = self.schedule(&id).and_then(|it| it.rests_since);
                self.change_asset_queue(&id, |queue| {
                    queue.push(event.clone(), pause.is_none() || pause == queue.cut_over);
                });
                output.events.push(Event::Workflows);
            }
        }
    }

    /// Each item of a loop has events, and the loop itself has none.
    fn asset_events_of(&self, task: TaskId) -> Option<(Name, Vec<AssetEvent>)> {
        let (own, done, _) = self.task_in_run(task).ok()?;
        let parent = own.parent.as_deref().filter(|_| own.items().is_some() && !own.is_step());
        let (owner, item) = parent.map_or((task, None), |it| (it.task, Some(task.index)));
        let (run, _, spec) = self.task_in_run(owner).ok()?;
        if spec.outlets.is_empty()
            || spec.for_each.is_some() != item.is_some()
            || !self.standing(run).counts()
        {
            return None;
        }
        let mut extras: BTreeMap<_, _> = spec.outlets.iter().map(|it| (it.clone(), None)).collect();
        let outputs = done.outputs.as_ref().map(Json::value).unwrap_or_default();
        let given = outputs.get(ASSET_EVENTS).and_then(Value::as_object).into_iter().flatten();
        extras.extend(given.map(|(asset, extra)| (asset.clone(), Some(Json::new(extra)))));
        let source = AssetSource {
            workflow: run.workflow.local(),
            run: owner.run,
            task: spec.id.clone(),
            item,
        };
        let event = |(asset, extra)| AssetEvent {
            asset,
            at: self.now(),
            source: Some(source.clone()),
            extra,
        };
        Some((run.workflow.clone(), extras.into_iter().map(event).collect()))
    }
}
