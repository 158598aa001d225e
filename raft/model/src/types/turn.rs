//! The turn of a run that Quorate has started, and the rules for which runs take turns.

use serde::{Deserialize, Serialize};

use crate::types::id::{Json, Name};
use crate::types::run::{Run, Trigger};
use crate::types::workflow::{Definition, ScheduleDefinition, TaskDefinition};

/// The state of a run that takes turns with other runs. It covers the child runs that it waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TurnState {
    /// The first schedule with the run's parameters, unless that is the workflow's first schedule.
    pub(crate) line: Option<Name>,
    /// Whether the run has the turn.
    pub(crate) is_holder: bool,
    /// Whether a task has started that may write. Later tasks may depend on what it has left.
    pub(crate) has_worked: bool,
}

impl Run {
    /// Whether the run, or a run that waits for it, has work that needs its turn.
    #[must_use]
    pub fn waits_for_turn(&self) -> bool {
        self.turn_wait.is_some()
    }

    /// Returns the schedule that a rerun passes as [`StartRun::line`](crate::command::StartRun).
    #[must_use]
    pub fn line(&self) -> Option<Name> {
        self.turn_state.as_ref()?.line.clone()
    }
}

impl TaskDefinition {
    /// Whether an attempt starts only while its run has the turn. A sensor only looks.
    #[must_use]
    pub fn needs_turn(&self) -> bool {
        self.poll.is_none()
    }
}

impl Definition {
    /// Whether the runs that Quorate starts take turns, because the workflow has no limit of its own.
    #[must_use]
    pub fn takes_turns(&self) -> bool {
        *self.has_safe_defaults && self.concurrency.is_none()
    }

    /// Whether Quorate starts such a run, and no request or file from outside.
    pub(crate) fn is_own_start(&self, trigger: &Trigger) -> bool {
        match trigger {
            Trigger::Schedule { .. } | Trigger::Backfill { .. } | Trigger::Retry { .. } => true,
            // The events of assets have the name of a schedule.
            Trigger::Event { trigger, .. } => {
                let spec = self.triggers.iter().find(|it| it.name == *trigger);
                spec.is_none_or(|it| !it.source.upstreams().is_empty())
            }
            Trigger::Manual
            | Trigger::ManualAt { .. }
            | Trigger::Task { .. }
            | Trigger::Import { .. } => false,
        }
    }

    /// Returns the [line](TurnState::line) of a run. Templates give each date other values, so this
    /// compares the parameters as the schedules declare them. A run that no schedule has started
    /// joins the schedule whose fixed values it has, preferably `earlier` or the one that it names.
    pub(crate) fn line_of(&self, run: &Run, earlier: Option<&Name>) -> Option<Name> {
        let first = self.schedules.first().filter(|_| self.schedules.len() > 1)?;
        let keys: Vec<_> = self.schedules.iter().map(|it| it.params.value()).collect();
        let keys = keys.iter().filter_map(|it| it.as_object()).flat_map(|it| it.keys());
        let declared = |schedule: &ScheduleDefinition| {
            let given = schedule.params.value();
            let default = |key: &str| Some(self.params.get(key)?.default.as_ref()?.value());
            let value = |key: &String| given.get(key).cloned().or_else(|| default(key));
            keys.clone().filter_map(|key| Some((key, value(key)?))).collect::<Vec<_>>()
        };
        let values = run.params.value();
        let fits = |schedule: &&ScheduleDefinition| {
            let mut all = declared(schedule).into_iter();
            all.all(|(key, it)| values.get(key) == Some(&it) || Json::new(&it).may_have_template())
        };
        let (name, is_certain) = match &run.trigger {
            Trigger::Schedule { schedule, .. } => (Some(schedule), true),
            Trigger::Backfill { schedule, .. } | Trigger::Event { trigger: schedule, .. } => {
                (Some(schedule), false)
            }
            Trigger::Manual
            | Trigger::ManualAt { .. }
            | Trigger::Retry { .. }
            | Trigger::Task { .. }
            | Trigger::Import { .. } => (earlier, false),
        };
        let named = self.schedules.iter().find(|it| Some(&it.name) == name);
        let own = named.filter(|it| is_certain || fits(it));
        let own = declared(own.or_else(|| self.schedules.iter().find(fits)).or(named)?);
        let line = self.schedules.iter().find(|it| declared(it) == own)?;
        (line.name != first.name).then(|| line.name.clone())
    }
}
