//! Calendars, which select the days on which schedules fire.
//!
//! Only [`plan`](crate::plan) interprets day patterns. Apply never does.

use serde::{Deserialize, Serialize};

use crate::schedule::{Next, ScheduleId};
use crate::state::State;
use crate::{Name, SettingKind, SettingValue, Settings};

/// The days on which a schedule may fire.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Calendar {
    /// The days to include, such as `MON-FRI` or `2026-12-24`. If empty, all days are included.
    pub include: Vec<String>,
    /// The days to exclude.
    pub exclude: Vec<String>,
    /// How to handle a scheduled time on an excluded day.
    pub shift: Shift,
}

/// How to handle a scheduled time on a day that the calendar excludes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shift {
    /// Skip the run.
    #[default]
    Skip,
    /// Run at the same time on the next included day, unless the schedule already fires that day.
    Next,
    /// Run at the same time on the previous included day, unless the schedule already fires that
    /// day.
    Previous,
}

impl Calendar {
    /// Returns the size in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.include.iter().chain(&self.exclude).map(String::len).sum()
    }
}

/// Looks up a calendar by name.
#[must_use]
pub fn calendar<'s>(calendars: &'s Settings, name: &str) -> Option<&'s Calendar> {
    match &calendars.get(name)?.value {
        SettingValue::Calendar(calendar) => Some(calendar),
        SettingValue::Variable(_)
        | SettingValue::Environment(_)
        | SettingValue::Secret(_)
        | SettingValue::Channel(_) => None,
    }
}

impl State {
    /// Makes the leader recompute the schedules that use a changed calendar. Linear in the number
    /// of workflows, which is acceptable because calendars rarely change.
    pub(crate) fn follow_calendar(&mut self, kind: SettingKind, calendar: &Name) {
        if kind != SettingKind::Calendar {
            return;
        }
        let workflows = self.workflows.iter().filter(|(_, found)| !found.schedules.is_empty());
        let ids = workflows.flat_map(|(workflow, found)| {
            let said = &self.definition(found.latest().1.definition).schedules;
            let said = said.iter().filter(|one| one.calendar.as_ref() == Some(calendar));
            said.map(|one| ScheduleId { workflow: workflow.clone(), name: one.name.clone() })
        });
        let (ids, now) = (ids.collect::<Vec<_>>(), self.now());
        let settings = self.settings(kind);
        let found = self::calendar(&settings, calendar.as_str());
        // A future time that shifts back into the past must still be processed.
        let moves_back = found.is_some_and(|found| found.shift == Shift::Previous);
        for id in ids {
            self.change_schedule(&id, |schedule| {
                if moves_back {
                    schedule.next = Next::Unknown;
                } else {
                    schedule.look_again(now);
                }
            });
        }
    }
}
