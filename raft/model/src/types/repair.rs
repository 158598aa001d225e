//! Repairs: backfills whose runs reuse the earlier results of their dates.
//!
//! The plan is fixed in the log, so the runs are those that the user confirmed and that the
//! safeguards checked. It names the reused runs, and the leader reads their outputs at each step.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::format::Since;
use crate::types::id::{Json, Name, RunId};
use crate::types::reuse::ReusedTasks;

/// The plan for one date of a repair.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RepairDate {
    /// Who starts the run.
    pub mode: RepairMode,
    /// The date's newest run when the plan was made. A newer run makes the plan invalid.
    pub newest: Option<RunId>,
    /// Whether other schedules do separate work at this time, so that their runs do not count.
    pub is_per_schedule: bool,
    /// The values of the run.
    pub values: RunValues,
    /// The tasks that the run does not execute in full.
    pub kept: KeptTasks,
}

/// How a repair treats a date.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RepairMode {
    /// Start a run, unless another run has repaired the date since the plan was made.
    Needed,
    /// Start a run of tasks that the user named.
    Requested,
    /// Wait for the run that is already active.
    Active,
    /// Wait for the run that a workflow trigger starts.
    Triggered {
        /// Whether the trigger's `when` condition may start no run.
        is_conditional: bool,
    },
}

/// The values that a run of a repair starts with.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RunValues {
    /// The schedule that the date belongs to.
    pub schedule: Name,
    /// The parameters that do not take their defaults, as a JSON object.
    pub params: Json,
    /// The variables of the run.
    pub vars: BTreeMap<Name, Json>,
    /// The labels in addition to those of the workflow.
    pub labels: BTreeMap<Name, String>,
    /// The time zone that the date has taken from the run which started it.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub timezone: Since<5, Option<String>>,
}

/// The tasks that keep earlier results, by their positions in the repair's version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KeptTasks {
    /// The tasks whose results each earlier run supplies.
    pub reused: BTreeMap<RunId, Vec<u32>>,
    /// The tasks that run again, but keep their successful items or sub-workflow tasks.
    pub resumed: BTreeMap<RunId, Vec<u32>>,
    /// The tasks that the run leaves out.
    pub excluded: Vec<u32>,
    /// The tasks that resume and keep all their successes, whatever has changed.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub keeping: Since<6, Vec<u32>>,
}

impl KeptTasks {
    /// Takes the results of `newer` in place of its own for the same tasks.
    pub fn replace(&mut self, newer: Self) {
        let tasks = newer.reused.values().chain(newer.resumed.values());
        let tasks: BTreeSet<u32> = tasks.flatten().copied().collect();
        for (own, more) in [(&mut self.reused, newer.reused), (&mut self.resumed, newer.resumed)] {
            own.values_mut().for_each(|all| all.retain(|at| !tasks.contains(at)));
            own.retain(|_, all| !all.is_empty());
            more.into_iter().for_each(|(run, all)| own.entry(run).or_default().extend(all));
        }
        self.keeping = newer.keeping;
    }

    /// Returns the earlier runs that must stay in the history.
    pub fn runs(&self) -> impl Iterator<Item = RunId> {
        self.reused.keys().chain(self.resumed.keys()).copied()
    }
}

/// The leader's decision for the next date of a repair.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepairStep {
    /// Start a run.
    Run(RunValues, ReusedTasks),
    /// Count the date as succeeded, because it needs no run.
    Done,
}
