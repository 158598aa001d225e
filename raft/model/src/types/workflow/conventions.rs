//! The settings whose defaults an edition has changed. The default of each field is the older one.

use serde::{Deserialize, Serialize};

use super::{Action, Definition, EventSource, OnLost, TaskDefinition, TriggerDefinition, WorkKind};
use crate::format::Since;
use crate::types::id::DurationMs;
use crate::types::run::RunEnd;

/// Settings of a whole workflow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Conventions {
    /// Whether the declared types decide what an expression means.
    pub checks_types: bool,
    /// Whether scripts and SQL sessions get the workflow's time zone, and whether a workflow without
    /// one takes that of the run which starts it.
    pub shares_timezone: bool,
    /// How long the tasks that [outlast a stop](Conduct::after_stop) may take together.
    pub teardown_timeout: Option<DurationMs>,
    /// Whether the start of an empty data interval is undefined.
    pub hides_empty_interval: bool,
    /// Whether the dates of an `all` trigger read the upstream dates in their data interval.
    pub reads_upstream_interval: bool,
}

/// The periods of an `all` trigger, each with the window of the upstream dates in its data interval.
/// That is the period before the logical date, with its end and without its start.
pub(crate) const INTERVAL_WINDOWS: [(&str, &str); 2] =
    [("same_day", "interval_day"), ("same_hour", "interval_hour")];

impl Definition {
    /// Whether an earlier release compiled it from a file of edition 1 or 2, and it is not converted.
    #[must_use]
    pub fn is_older(&self) -> bool {
        !self.conventions.checks_types && !self.source.is_empty()
    }

    /// Whether it is [older](Self::is_older), or was converted from such a definition.
    #[must_use]
    pub fn is_from_older_edition(&self) -> bool {
        self.is_older() || self.converted_from.is_some()
    }

    /// Whether it is the same workflow as `earlier`: equal, or made from the same file with newer
    /// rules, by the upgrade or by a later `apply`. The results of `earlier` are then its own.
    #[must_use]
    pub fn restates(&self, earlier: &Self) -> bool {
        self == earlier
            || (earlier.is_from_older_edition()
                || self.has_safe_defaults > earlier.has_safe_defaults)
                && (&self.source, self.bundle) == (&earlier.source, earlier.bundle)
                && self.tasks.iter().map(|it| &it.id).eq(earlier.tasks.iter().map(|it| &it.id))
    }

    /// Whether one of its tasks fails if the background jobs of its script have to be killed.
    #[must_use]
    pub fn requires_jobs_of(&self, task: &TaskDefinition) -> bool {
        let scripts = [WorkKind::Run, WorkKind::Ssh, WorkKind::Docker, WorkKind::Kubernetes];
        *self.has_safe_defaults
            && !*task.conduct.allows_background
            && scripts.iter().any(|it| it.is(task.action.kind()))
    }

    /// Removes the defaults of 0.6.0, which a cluster of the previous version cannot store.
    pub fn omit_safe_defaults(&mut self) {
        self.has_safe_defaults.0 = false;
        let implied = self.schedules.iter_mut().filter(|it| *it.catch_up.is_implied);
        implied.for_each(|it| it.catch_up = super::CatchUp::default());
        for task in &mut self.tasks {
            task.conduct.0.allows_background.0 = false;
            if std::mem::take(&mut task.conduct.0.holds_by_default.0) {
                task.on_lost = OnLost::Retry;
            }
            if let Action::Workflow(call) = &mut task.action {
                call.restarts.0 = false;
            }
        }
    }

    /// Returns the window that the date of an `all` trigger reads besides the one that fires it.
    #[must_use]
    pub fn interval_window(&self, trigger: &TriggerDefinition) -> Option<&'static str> {
        let EventSource::AllRuns { window, .. } = &trigger.source else { return None };
        let (_, found) = INTERVAL_WINDOWS.iter().find(|(period, _)| period == window)?;
        self.conventions.reads_upstream_interval.then_some(found)
    }
}

/// Settings of one task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Conduct {
    /// Whether an attempt runs to its end although other work needs its place.
    pub refuses_preemption: bool,
    /// The edges to this task that have no say in whether an upstream failure is handled.
    pub bystands: Bystands,
    /// The stops of its run after which the task still runs.
    pub after_stop: AfterStop,
    /// Whether the script writes its outputs as JSON, so that expressions can trust their types.
    pub has_typed_outputs: bool,
    /// Keeps the task from workers that would refuse its parameters.
    pub has_new_params: bool,
    /// Whether the script is a flow, which records its calls in a [`Journal`](crate::Journal).
    pub has_journal: bool,
    /// Whether the script's YARN applications are checkpoints, so that they end with it.
    pub tracks_yarn: bool,
    /// Whether `depends_on_past` passes over the dates that have no run.
    pub awaits_last_run: bool,
    /// Whether the worker stores no previews of the task's results.
    pub omits_previews: bool,
    /// Whether the script succeeds although its background jobs are killed.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub allows_background: Since<6, bool>,
    /// Whether `on_lost` is `hold` only because the author has not allowed a repeat.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub holds_by_default: Since<6, bool>,
}

/// Edges that neither handle a failure nor keep it from being handled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Bystands {
    /// None.
    #[default]
    Nowhere,
    /// The edges that come only from `requires`. `order: sequential` adds such edges.
    Indirectly,
    /// All: the task only reports a failure.
    Everywhere,
}

/// Whether a task runs although its run is stopped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AfterStop {
    /// It is cancelled.
    #[default]
    Never,
    /// It runs after a failure or a timeout, but not after a cancel.
    IfFailed,
    /// It runs after any stop.
    Always,
}

impl TaskDefinition {
    /// Whether the author has written `on_lost: fail` or `hold`.
    #[must_use]
    pub fn declares_once(&self) -> bool {
        self.on_lost != OnLost::Retry && !*self.conduct.holds_by_default
    }

    /// Whether the task still runs when its run is stopped with this result.
    pub(crate) fn outlasts(&self, end: RunEnd) -> bool {
        match self.conduct.after_stop {
            AfterStop::Never => false,
            AfterStop::IfFailed => end != RunEnd::Cancelled,
            AfterStop::Always => true,
        }
    }

    /// Whether the edge from `before` is left out when that task's failure is judged.
    #[must_use]
    pub fn is_bystander_of(&self, before: u32) -> bool {
        match self.conduct.bystands {
            Bystands::Nowhere => false,
            Bystands::Indirectly => self.rules().indirect.binary_search(&before).is_ok(),
            Bystands::Everywhere => true,
        }
    }
}

impl Definition {
    /// Whether a run takes its zone from the run which starts it. A schedule fixes the dates of a
    /// workflow, so such a workflow keeps its own.
    #[must_use]
    pub fn takes_zone(&self) -> bool {
        self.conventions.shares_timezone && self.timezone.is_none() && self.schedules.is_empty()
    }

    /// Returns the zone that a run takes from the run which starts or precedes it, if it takes one.
    #[must_use]
    pub fn zone_taken_from<'s>(&self, starter: &'s Self) -> Option<&'s str> {
        starter.timezone.as_deref().filter(|_| self.takes_zone())
    }

    /// Returns a copy in a zone that a run has taken, if there is one.
    #[must_use]
    pub fn in_zone(&self, taken: Option<&str>) -> Option<Self> {
        Some(Self { timezone: Some(taken?.to_owned()), ..self.clone() })
    }

    /// Returns a copy in the zone of `starter`, if the workflow [takes it](Self::zone_taken_from).
    #[must_use]
    pub fn started_by(&self, starter: &Self) -> Option<Self> {
        self.in_zone(self.zone_taken_from(starter))
    }
}
