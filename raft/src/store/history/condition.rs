//! Whether the history can be trusted, and the check that every public read passes.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, PoisonError};

use quorate_model::RunId;
use quorate_model::plan::HISTORY_REPAIRING;

use super::History;
use crate::error::HistoryError;
use crate::platform::damage::Findings;

const ACCEPT: &str = "restore a backup, or run `quorate cluster accept-loss`";

/// The most runs that the description of a loss names.
const NAMED_MAX: usize = 3;

/// The state of a node's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistoryCondition {
    /// No damage is known.
    Complete,
    /// The history is damaged, and refuses reads until its repair ends.
    Repairing,
    /// No node could supply some records. The others are readable.
    Lost(Arc<HistoryLoss>),
}

/// The records that no node has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HistoryLoss {
    /// The finished runs that are known to be lost, or to have lost their latest change.
    pub runs: BTreeSet<RunId>,
    /// The number of missing audit records.
    pub audit_records: u64,
    /// Whether other runs may be missing, because every list of the runs is damaged too.
    pub has_unknown_runs: bool,
    /// Whether the state of some dates may be wrong.
    pub affects_dates: bool,
}

impl fmt::Display for HistoryLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counted =
            |count: u64, noun| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
        let mut parts = Vec::new();
        if !self.runs.is_empty() {
            let named: Vec<_> = self.runs.iter().take(NAMED_MAX).map(ToString::to_string).collect();
            let more = if self.runs.len() > NAMED_MAX { ", ..." } else { "" };
            let runs = counted(self.runs.len() as u64, "finished run");
            parts.push(format!("{runs} ({}{more})", named.join(", ")));
        }
        if self.audit_records > 0 {
            parts.push(counted(self.audit_records, "audit record"));
        }
        if self.has_unknown_runs {
            parts.push("an unknown number of finished runs".to_owned());
        } else if self.affects_dates {
            parts.push("the state of some dates".to_owned());
        }
        f.write_str(&parts.join(" and "))
    }
}

/// The part of the history that a read cannot do without.
#[derive(Clone, Copy, Debug)]
pub(super) enum Need {
    /// The records that still exist on any node.
    Remains,
    Run(RunId),
    /// Proof that a run which was not found does not exist.
    Absence,
    Dates,
    Everything,
}

impl History {
    /// Returns the state of the history.
    pub fn condition(&self) -> HistoryCondition {
        self.condition_at(self.damage.findings())
    }

    /// Runs `decide`, which may read runs and dates. Returns `None` if the history could not be
    /// trusted throughout, so that a failed read postpones the decision instead of changing it.
    pub fn decide<T>(&self, decide: impl FnOnce() -> T) -> Option<T> {
        self.checked(Need::Dates, || Ok(decide())).ok()
    }

    fn condition_at(&self, findings: Findings) -> HistoryCondition {
        if findings.trees.is_empty() {
            return HistoryCondition::Complete;
        }
        match &*self.loss.lock().unwrap_or_else(PoisonError::into_inner) {
            Some((cause, loss)) if *cause == findings => HistoryCondition::Lost(Arc::clone(loss)),
            Some(_) | None => HistoryCondition::Repairing,
        }
    }

    /// Runs `read`, and fails if damage may have changed its result.
    pub(super) fn checked<T>(
        &self,
        need: Need,
        read: impl FnOnce() -> Result<T, HistoryError>,
    ) -> Result<T, HistoryError> {
        let verify = self.begin_read(need)?;
        let result = read();
        verify().and(result)
    }

    /// Admits a read, and returns the check to make after it.
    pub(super) fn begin_read(
        &self,
        need: Need,
    ) -> Result<impl Fn() -> Result<(), HistoryError> + use<>, HistoryError> {
        let (damage, before) = (Arc::clone(&self.damage), self.damage.findings());
        match self.condition_at(before) {
            HistoryCondition::Complete => {}
            HistoryCondition::Repairing => return Err(repairing()),
            HistoryCondition::Lost(loss) => {
                let is_affected = match need {
                    Need::Remains => false,
                    Need::Run(id) => loss.runs.contains(&id),
                    Need::Absence => loss.has_unknown_runs,
                    Need::Dates => loss.affects_dates,
                    Need::Everything => true,
                };
                if is_affected {
                    return Err(HistoryError(format!("it has lost {loss}; {ACCEPT}")));
                }
            }
        }
        Ok(move || if damage.findings() == before { Ok(()) } else { Err(repairing()) })
    }
}

pub(crate) fn repairing() -> HistoryError {
    HistoryError(format!("{HISTORY_REPAIRING}; try again, or use another node"))
}
