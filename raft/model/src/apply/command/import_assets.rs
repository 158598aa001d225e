//! Take over the pending events of assets from another scheduler.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::state::State;
use crate::types::asset::AssetEvent;
use crate::types::effect::Event;
use crate::types::namespace_error::NamespaceError;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::schedule::ScheduleId;

/// Replaces the imported events in the queue of a paused schedule. From then on, the events of this
/// pause count too, so the schedules of a cut-over can be resumed in any order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportAssets {
    /// Must be paused, and have `assets`.
    pub schedule: ScheduleId,
    /// The events, oldest first. They have no source.
    pub events: Vec<AssetEvent>,
}

impl ImportAssets {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { schedule, events } = self;
        let Some(found) = state.schedule(&schedule) else {
            return Err(Rejection::NoSuchSchedule { schedule });
        };
        let pause = found.rests_since.filter(|_| state.asset_queue(&schedule).is_some());
        if pause.is_none() {
            let why = format!("{schedule} is not a paused schedule on assets");
            return Err(NamespaceError::Invalid(why).into());
        }
        state.change_asset_queue(&schedule, |queue| {
            queue.cut_over = pause;
            queue.events.retain(|(_, event)| event.source.is_some());
            for event in events {
                queue.push(AssetEvent { source: None, ..event }, true);
            }
        });
        output.events.push(Event::Workflows);
        Ok(Reply::Done)
    }
}
