//! The side effects and pending work that the commands of one entry accumulate.

use std::collections::{BTreeMap, BTreeSet};

use crate::state::concurrency::GroupKey;
use crate::state::turns::LineKey;
use crate::types::audit::{AuditAction, AuditRecord};
use crate::types::date_record::Expiry;
use crate::types::effect::{Dispatch, Effect, Event};
use crate::types::id::RunId;
use crate::types::intervention::Amendment;
use crate::types::late_result::LateReport;
use crate::types::run::ArchivedRun;
use crate::types::task::{LogStamp, StopReason};

/// Collects everything that the commands of an entry produce besides their replies.
#[derive(Clone, Debug, Default)]
pub(crate) struct Output {
    pub(crate) effects: Vec<Effect>,
    pub(crate) events: Vec<Event>,
    pub(crate) retired: Vec<ArchivedRun>,
    pub(crate) pruned: Vec<RunId>,
    pub(crate) expired: Vec<Expiry>,
    pub(crate) amended: Vec<(RunId, Amendment, LogStamp)>,
    pub(crate) late_reports: Vec<LateReport>,
    pub(crate) deeds: Vec<AuditRecord>,
    /// The changes that the current command has made for its caller, if it is a deploy.
    pub(crate) actions: Vec<AuditAction>,
    /// Whether a schedule or a backfill made progress.
    pub(crate) schedules_advanced: bool,
    /// Concurrency groups in which a queued run may now be able to start.
    pub(crate) changed_groups: BTreeSet<GroupKey>,
    /// Lines that a run has left without ending.
    pub(crate) changed_lines: BTreeSet<LineKey>,
    /// The number of events whose runs have been filed in their lines.
    pub(crate) events_seen: usize,
    /// Changed runs whose waiting tasks have not been notified yet.
    pub(crate) changed_runs: BTreeMap<RunId, RunChange>,
    /// The run that may start although its namespace has reached its quota of live runs.
    pub(crate) beyond_quota: Option<RunId>,
}

/// The part of a run that has changed.
#[derive(Clone, Debug)]
pub(crate) enum RunChange {
    /// Only the tasks at these positions, which have ended.
    Tasks(Vec<usize>),
    Whole,
}

impl Output {
    /// Adds an effect that stops an attempt, replacing an earlier one for the same attempt.
    pub(crate) fn stop(&mut self, dispatch: Dispatch, why: StopReason) {
        let is_same_attempt =
            |effect: &&mut Effect| matches!(effect, Effect::Stop(other, _) if *other == dispatch);
        match self.effects.iter_mut().find(is_same_attempt) {
            Some(earlier) => *earlier = Effect::Stop(dispatch, why),
            None => self.effects.push(Effect::Stop(dispatch, why)),
        }
    }
}
