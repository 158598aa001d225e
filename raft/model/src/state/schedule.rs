//! Queries about schedules and the calendars that they use.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::state::State;
use crate::types::id::{Name, UnixMs};
use crate::types::namespace::Namespace;
use crate::types::schedule::{PriorVersion, Schedule, ScheduleId};
use crate::types::setting::{SettingKind, Settings};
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
        self.ready_schedules().next().map(|&(due, _)| due)
    }

    /// Returns the upcoming schedules, except paced ones that know their next time and have no room.
    pub(crate) fn ready_schedules(&self) -> impl Iterator<Item = &(UnixMs, ScheduleId)> {
        self.due_schedules.iter().filter(|(due, id)| due.0 == 0 || self.paced_room(id) != Some(0))
    }

    /// Returns how many runs a paced schedule may start now. Runs that yield to it do not count.
    pub(crate) fn paced_room(&self, id: &ScheduleId) -> Option<usize> {
        let latest = self.definition(self.workflows.get(&id.workflow)?.latest().1.definition);
        latest.schedules.iter().find(|it| it.name == id.name && it.catch_up.pacing.is_some())?;
        self.room_under_limit(&id.workflow)
    }

    /// Returns how many more runs a concurrency limit without a key admits.
    pub(crate) fn room_under_limit(&self, workflow: &Name) -> Option<usize> {
        let spec = self.latest_definition(workflow)?.concurrency.as_ref();
        let limit = spec.filter(|it| it.key.is_none())?.limit as usize;
        let runs = self.groups.of(workflow).flat_map(|(_, group)| group.all());
        Some(limit - runs.filter(|(place, _)| !place.gives_way).take(limit).count())
    }

    /// Returns the upcoming schedules with their due times, soonest first. A calendar may still
    /// exclude that day when it arrives.
    pub fn upcoming_schedules(&self) -> impl Iterator<Item = &(UnixMs, ScheduleId)> {
        self.due_schedules.iter()
    }

    /// Returns the calendars in a map in which these schedules of a namespace find theirs by its bare
    /// name. The map may hold others too.
    #[must_use]
    pub fn calendars_for<'a>(
        &self,
        namespace: &Namespace,
        schedules: impl IntoIterator<Item = &'a ScheduleDefinition>,
    ) -> Settings {
        let all = self.settings(SettingKind::Calendar);
        let names: BTreeSet<_> =
            schedules.into_iter().filter_map(|it| it.calendar.as_ref()).collect();
        let find = |name: &Name| namespace.setting(&all, name.as_str());
        if names.iter().all(|name| find(name).is_some_and(|(stored, _)| stored == *name)) {
            return all;
        }
        Arc::new(
            names.into_iter().filter_map(|it| Some((it.clone(), find(it)?.1.clone()))).collect(),
        )
    }

    /// Returns a workflow whose latest version has a schedule with a matching calendar, if any.
    pub(crate) fn workflow_using_calendar(
        &self,
        matches: impl Fn(&Name, &Name) -> bool,
    ) -> Option<&Name> {
        let found = self.workflows.iter().find(|(name, workflow)| {
            let schedules = self.definition(workflow.latest().1.definition).schedules.iter();
            schedules.filter_map(|it| it.calendar.as_ref()).any(|calendar| matches(name, calendar))
        });
        found.map(|(name, _)| name)
    }

    /// Returns a schedule with unprocessed times from an earlier version with a matching calendar.
    pub(crate) fn schedule_needing_calendar(
        &self,
        matches: impl Fn(&Name, &Name) -> bool,
    ) -> Option<ScheduleId> {
        let used_calendar = |workflow: &Name, name: &Name, before: &PriorVersion| {
            let version = self.version_outlines(workflow).find(|it| it.number == before.version);
            version.is_some_and(|version| {
                let mut spec = version.schedules.iter();
                spec.any(|spec| {
                    spec.name == *name && spec.calendar.iter().any(|it| matches(workflow, it))
                })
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
