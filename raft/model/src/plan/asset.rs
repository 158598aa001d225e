//! Plans the runs that the events of assets start.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::apply::command::{ConsumeAssets, ResolvedParams, StartRun, WorkflowSource};
use crate::state::State;
use crate::types::asset::{ASSET_EVENTS, AssetQueue};
use crate::types::id::{Json, RunId, UnixMs};
use crate::types::run::Trigger;
use crate::types::schedule::ScheduleId;
use crate::types::workflow::Definition;

/// The most runs per pass, so that they fit in one entry with their events.
const RUNS_MAX: usize = 8;

/// A schedule whose condition on assets holds.
#[derive(Clone, Debug)]
pub struct DueAssets {
    /// The schedule.
    pub id: ScheduleId,
    /// The latest version of its workflow.
    pub definition: Arc<Definition>,
    version: u32,
    queue: Arc<AssetQueue>,
    now: UnixMs,
}

/// Returns the schedules whose events start a run now.
#[must_use]
pub fn due_assets(state: &State) -> Vec<DueAssets> {
    let due = state.asset_queues.iter().filter(|(id, queue)| state.has_due_assets(id, queue));
    let plan = |(id, queue): (&ScheduleId, &Arc<AssetQueue>)| {
        let (version, latest) = state.workflows.get(&id.workflow)?.latest();
        let (definition, queue) = (state.definition(latest.definition).clone(), queue.clone());
        Some(DueAssets { id: id.clone(), definition, version, queue, now: state.now() })
    };
    due.filter_map(plan).take(RUNS_MAX).collect()
}

impl DueAssets {
    /// Builds the command. `complete` resolves the given parameters for a logical date, which is
    /// the time of the last event.
    pub fn command(
        &self,
        run: RunId,
        complete: impl FnOnce(&Json, UnixMs) -> Result<ResolvedParams, String>,
    ) -> ConsumeAssets {
        let Self { id, definition, version, queue, now } = self;
        let mut events: Vec<_> = queue.events.iter().map(|(_, event)| event).collect();
        events.sort_by_key(|event| event.at);
        let at = events.last().map_or(*now, |last| last.at.min(*now));
        let spec = definition.schedules.iter().find(|it| it.name == id.name);
        let given = spec.map_or_else(|| Json::new(&json!({})), |it| it.params.clone());
        let start = complete(&given, at).map(|resolved| {
            // The events are added last, so that no text in them is taken for a template.
            let mut params = resolved.params.value();
            if let Some(own) = params.get_mut(ASSET_EVENTS) {
                let items: Value = events.iter().map(|event| event.value()).collect();
                *own = json!({"items": items, "dropped": queue.dropped});
            }
            let (trigger, event) = (id.name.clone(), format!("assets-{}", queue.last));
            let source = WorkflowSource::Stored { name: id.workflow.clone(), version: *version };
            Box::new(StartRun {
                params: Json::new(&params),
                concurrency_key: resolved.concurrency_key,
                labels: definition.labels.clone(),
                trigger: Trigger::Event { trigger, event, since: at, depth: 0 },
                logical_time: at,
                ..StartRun::new(run, source)
            })
        });
        ConsumeAssets { schedule: id.clone(), after: queue.consumed, through: queue.last, start }
    }
}
