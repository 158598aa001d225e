//! Manual actions on runs and workflows, and their records.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::types::id::Name;
use crate::types::reason::ReasonCode;
use crate::types::run::Run;
use crate::types::task::LogStamp;

/// Maximum number of manual actions kept per run; the oldest is dropped. Users perform few, and a
/// script that performs many adds little information with each.
pub const INTERVENTIONS_KEPT_MAX: usize = 32;

/// The record of a manual action on a run.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Intervention {
    /// The action.
    pub act: InterventionKind,
    /// The self-reported name of the user; may be empty.
    pub by: String,
    /// The reason given; may be empty.
    pub reason: String,
    /// When the action was applied.
    pub mark: LogStamp,
}

/// A manual action on a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum InterventionKind {
    /// The run was paused.
    Pause,
    /// The run was resumed.
    Resume,
    /// The run was cancelled.
    Cancel,
    /// A note was added, or the run's labels or priority were changed.
    Amend,
}

/// A change to a run's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amendment {
    /// A note to record on the run; may be empty.
    pub note: String,
    /// Labels and their new values. `None` removes a label.
    pub labels: BTreeMap<Name, Option<String>>,
    /// The new priority; `None` leaves it unchanged.
    pub priority: Option<i32>,
    /// The self-reported name of the user; may be empty.
    pub by: String,
}

impl Amendment {
    /// Returns the size of the labels in bytes.
    pub(crate) fn label_bytes(&self) -> usize {
        let bytes = |(name, value): (&Name, &Option<String>)| {
            name.as_str().len() + value.as_ref().map_or(0, String::len)
        };
        self.labels.iter().map(bytes).sum()
    }
}

impl Run {
    /// Applies and records an amendment. Idempotent, because entries are replayed after a crash.
    pub fn amend(&mut self, amendment: &Amendment, stamp: LogStamp) {
        let Amendment { note, labels, priority, by } = amendment.clone();
        let made = Intervention { act: InterventionKind::Amend, by, reason: note, mark: stamp };
        for (name, value) in labels {
            match value {
                Some(value) => drop(self.labels.insert(name, value)),
                None => drop(self.labels.remove(&name)),
            }
        }
        self.priority = priority.unwrap_or(self.priority);
        self.changed = stamp;
        if !self.interventions.contains(&made) {
            self.note(made);
        }
    }
}

/// The record of a pause.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Pause {
    /// What was paused.
    pub scope: PauseScope,
    /// The self-reported name of the user; may be empty.
    pub by: String,
    /// The reason given; may be empty.
    pub reason: String,
    /// When the pause began.
    pub mark: LogStamp,
    /// The code of a schedule's `reason`; see [`Self::reason()`].
    #[serde(default, skip_serializing_if = "ReasonCode::is_omitted")]
    pub reason_code: ReasonCode,
}

/// The object that was paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum PauseScope {
    /// The run itself. Resume the run to continue.
    Run,
    /// The workflow. Resume the workflow or the run to continue.
    Workflow,
    /// The schedule itself. Resume the schedule to continue.
    Schedule,
    /// The parent run. Resume the parent or this run to continue.
    Parent,
}

impl fmt::Display for InterventionKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Cancel => "cancel",
            Self::Amend => "amend",
        })
    }
}

/// Who performed an action, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Attribution {
    /// The self-reported name of the user; may be empty.
    pub by: String,
    /// The reason given; may be empty.
    pub reason: String,
}
