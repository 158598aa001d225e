//! Backfills: runs for past scheduled times, with limited parallelism.
//!
//! ```text
//! Going ──all runs started and finished──► finished ──► the next dependent backfill starts
//!   │ ▲
//!   ▼ │                       Cancelled ──all runs stopped──► finished
//! Paused ──cancel, also from Going───────► ┘
//! ```
//!
//! The scheduled times and their order are fixed in the log when the backfill is created. Each
//! finished run frees a place for the next, so a new leader continues where the old one stopped.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::format::Since;
use crate::types::concurrency::DateOptions;
use crate::types::id::{BackfillId, Json, Name, RunId, UnixMs};
use crate::types::intervention::Attribution;
use crate::types::reason::ReasonCode;
use crate::types::repair::RepairDate;
use crate::types::reuse::{ReusedTask, ReusedTasks};
use crate::types::schedule::{ScheduleId, instant_id};
use crate::types::task::{LogStamp, TaskEnd};
use crate::types::workflow::DefinitionId;

/// Maximum number of scheduled times per request: enough for a year of hourly runs.
pub const BACKFILL_TIMES_MAX: usize = 10_000;

/// Maximum number of parallel runs of a backfill.
pub const PARALLEL_MAX: u32 = 1_000;

/// Maximum number of dependent schedules in a request: a third of [`BACKFILLS_MAX`].
pub const DEPENDENTS_MAX: usize = 32;

/// Maximum number of backfills kept, finished or not.
pub const BACKFILLS_MAX: usize = 100;

/// A set of runs for past scheduled times.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Backfill {
    /// The schedule being backfilled.
    pub schedule: ScheduleId,
    /// The workflow version that the runs execute.
    pub version: u32,
    /// The scheduled times, in the order they run.
    pub instants: Arc<[BackfillTime]>,
    /// The parameters of the runs, as a JSON object.
    pub params: Json,
    /// The maximum number of parallel runs.
    pub parallel: u32,
    /// The number of scheduled times processed so far.
    pub begun: u32,
    /// The unfinished runs, each with its position in `instants`.
    pub live: BTreeMap<RunId, u32>,
    /// The positions whose run did not succeed or did not start.
    pub failed: Vec<u32>,
    /// The reason for the most recent failure to start a run.
    pub refusal: Option<String>,
    /// The current status.
    pub status: BackfillStatus,
    /// The unfinished backfill that this one depends on. No run starts until it finishes.
    pub after: Option<BackfillId>,
    /// Who created the backfill or last changed its status, and why.
    pub word: Attribution,
    /// When the backfill was created.
    pub created: LogStamp,
    /// The code of `refusal`; see [`Self::refusal_reason()`].
    #[serde(default, skip_serializing_if = "ReasonCode::is_omitted")]
    pub refusal_code: ReasonCode,
    /// The variables of the runs.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub vars: Since<3, BTreeMap<Name, Json>>,
    /// For a repair, the plan for each of `instants`. Emptied when the repair finishes.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub repair: Since<3, Option<Arc<[RepairDate]>>>,
    /// The next backfill of the same request.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub next: Since<3, Option<BackfillId>>,
    /// The options of the runs.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub options: Since<4, DateOptions>,
    /// The definition of `version`, which an unfinished backfill keeps through any number of deploys.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub definition: Since<4, Option<DefinitionId>>,
    /// How the runs differ from whole runs of `version`.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub runs: Since<4, BackfillRuns>,
}

/// The settings that a request gives to each run of a backfill.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BackfillRuns {
    /// The priority. With `None`, the runs yield to all current work.
    pub priority: Option<i32>,
    /// The positions of the tasks that do not run.
    pub excluded: Vec<u32>,
    /// See [`ReusedTasks::first`].
    pub first: Option<u32>,
    /// Set if the runs execute a changed copy of the version.
    pub variant: Option<Variant>,
    /// The zones that the dates take from other runs. Each holds from its date until the next entry.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub timezones: Since<5, Vec<(UnixMs, Option<String>)>>,
}

/// The kind of a changed copy of a stored definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Variant {
    /// The copy has other settings. Its runs count as runs of the version.
    Changed,
    /// The copy executes nothing. Its runs are [unsaved](crate::Run::is_unsaved).
    Simulated,
}

impl BackfillRuns {
    /// Returns the zone that a date takes from other runs, if any.
    #[must_use]
    pub fn timezone(&self, at: UnixMs) -> Option<&str> {
        self.timezones.iter().rfind(|(from, _)| *from <= at)?.1.as_deref()
    }

    /// Returns the tasks that each run leaves out.
    #[must_use]
    pub fn head_start(&self) -> ReusedTasks {
        let ended = self.excluded.iter().map(|&at| ReusedTask::new(at, TaskEnd::Disabled, None));
        ReusedTasks { ended: ended.collect(), first: self.first }
    }
}

/// A past scheduled time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BackfillTime {
    /// The logical date of the run.
    pub at: UnixMs,
    /// The start of the data interval: the previous scheduled time.
    pub since: UnixMs,
}

/// The status of a backfill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackfillStatus {
    /// The backfill is starting runs.
    Going,
    /// No new runs start until the backfill is resumed. Active runs continue.
    Paused,
    /// The backfill was cancelled and starts no more runs.
    Cancelled,
}

impl fmt::Display for BackfillStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Going => "going",
            Self::Paused => "paused",
            Self::Cancelled => "cancelled",
        })
    }
}

impl Backfill {
    /// Whether the backfill has no active runs and will start no more.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        let has_more = self.status != BackfillStatus::Cancelled && self.has_more();
        self.live.is_empty() && !has_more
    }

    /// Returns the number of runs that succeeded.
    #[must_use]
    pub fn succeeded(&self) -> usize {
        let open = self.live.len().saturating_add(self.failed.len());
        (self.begun as usize).saturating_sub(open)
    }

    /// Whether the leader should start the next run.
    pub(crate) fn is_due(&self) -> bool {
        let has_room = self.live.len() < self.parallel as usize && self.after.is_none();
        self.status == BackfillStatus::Going && self.has_more() && has_room
    }

    /// Returns the earlier runs that the remaining dates of a repair will reuse.
    pub(crate) fn runs_to_reuse(&self) -> impl Iterator<Item = RunId> {
        let dates = self.repair.as_deref().unwrap_or_default().iter().skip(self.begun as usize);
        dates.flat_map(|date| date.kept.runs())
    }

    fn has_more(&self) -> bool {
        (self.begun as usize) < self.instants.len()
    }

    /// Returns the deterministic run id for the scheduled time at `position`.
    #[must_use]
    pub fn run(&self, id: BackfillId, position: u32) -> RunId {
        let at = self.instants.get(position as usize).map(|instant| instant.at);
        // Stored text: part of format 1, do not reword.
        let digest = Sha256::digest(format!("{id}\n{}\n{position}", self.created.index));
        instant_id(at.unwrap_or_default(), &digest)
    }
}
