//! Queries about schedules and the calendars that they use.

use std::sync::Arc;

use crate::state::State;
use crate::types::id::{Name, UnixMs};
use crate::types::schedule::{PriorVersion, Schedule, ScheduleId};
use crate::types::workflow::ScheduleDefinition;

impl State {
    /// Returns a schedule by id.
    #[must_use]
    pub fn schedule(&self, id: &ScheduleId) -> Option<&Arc<Schedule>> {
        self.workflows.get(&id.workflow)?.schedules.get(&id.name)
    }

    /// Returns when the leader next has to process any schedule.
    #[must_use]
    pub fn next_schedule(&self) -> Option<UnixMs> {
        self.due_schedules.first().map(|&(due, _)| due)
    }

    /// Returns the upcoming schedules with their due times, soonest first. A calendar may still
    /// exclude that day when it arrives.
    pub fn upcoming_schedules(&self) -> impl Iterator<Item = &(UnixMs, ScheduleId)> {
        self.due_schedules.iter()
    }

    /// Returns a workflow whose latest version has a schedule that uses `calendar`, if any.
    pub(crate) fn workflow_using_calendar(&self, calendar: &Name) -> Option<&Name> {
        let names = |schedule: &ScheduleDefinition| schedule.calendar.as_ref() == Some(calendar);
        let found = self.workflows.iter().find(|(_, workflow)| {
            self.definition(workflow.latest().1.definition).schedules.iter().any(names)
        });
        found.map(|(name, _)| name)
    }

    /// Returns a schedule with unprocessed times from an earlier version that uses `calendar`.
    pub(crate) fn schedule_needing_calendar(&self, calendar: &Name) -> Option<ScheduleId> {
        let used_calendar = |workflow: &Name, name: &Name, before: &PriorVersion| {
            let version = self.version_outlines(workflow).find(|it| it.number == before.version);
            version.is_some_and(|version| {
                let mut spec = version.schedules.iter();
                spec.any(|spec| spec.name == *name && spec.calendar.as_ref() == Some(calendar))
            })
        };
        self.workflows.iter().find_map(|(id, workflow)| {
            let mut schedules = workflow.schedules.iter();
            let found = schedules.find(|(name, schedule)| {
                schedule.before.iter().any(|before| used_calendar(id, name, before))
            });
            let (name, _) = found?;
            Some(ScheduleId { workflow: id.clone(), name: name.clone() })
        })
    }

    pub(crate) fn schedules_of(&self, workflow: &Name) -> Vec<ScheduleId> {
        let names =
            self.workflows.get(workflow).into_iter().flat_map(|found| found.schedules.keys());
        names.map(|name| ScheduleId { workflow: workflow.clone(), name: name.clone() }).collect()
    }
}
