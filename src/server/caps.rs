//! Caps on the number of unfinished runs and of workflows.
//!
//! The caps are settings of a node, so apply cannot read them. Each proposer checks its own copy of
//! the state instead. Proposals that are in flight at the same time can therefore exceed a cap.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use quorate_model::command::{StartRun, WorkflowSource};
use quorate_model::{Command, Name, State, Trigger};
use tokio::time::Instant;
use tracing::warn;

/// The shortest time between two warnings in the log.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// With this many runs queued for its quota, a namespace accepts no more from clients. It could
/// otherwise use up `max_live_runs` for everybody.
const OVER_QUOTA_MAX: usize = 1_000;

/// The caps of a node.
#[derive(Debug)]
pub struct Caps {
    /// The setting `max_live_runs`.
    pub(crate) runs_max: u64,
    /// The setting `max_workflows`.
    pub(crate) workflows_max: u64,
    warned_at: Mutex<Option<Instant>>,
}

impl Caps {
    /// Creates the caps from the settings `max_live_runs` and `max_workflows`.
    pub fn new(runs_max: u64, workflows_max: u64) -> Self {
        Self { runs_max, workflows_max, warned_at: Mutex::default() }
    }

    /// Returns caps that refuse nothing.
    pub(crate) fn unlimited() -> Self {
        Self::new(u64::MAX, u64::MAX)
    }

    /// Returns how many more runs may start.
    pub(crate) fn room(&self, state: &State) -> u64 {
        let unfinished = state.unfinished_count() as u64;
        if unfinished < self.runs_max {
            return self.runs_max - unfinished;
        }
        let mut warned_at = self.warned_at.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        if warned_at.is_none_or(|last| now >= last + WARN_EVERY) {
            *warned_at = Some(now);
            warn!(
                unfinished,
                max_live_runs = self.runs_max,
                "too many unfinished runs; new runs are refused or delayed"
            );
        }
        0
    }

    /// Returns the reason why a run cannot start. It has no changing count, because triggers and
    /// schedules record a reason again whenever it differs.
    pub(crate) fn run_refusal(&self) -> String {
        format!(
            "the cluster has reached its limit of unfinished runs (max_live_runs = {}); wait for \
             runs to finish, cancel some, or raise the setting on every node",
            self.runs_max
        )
    }

    /// Checks a request from a client or a file trigger.
    ///
    /// # Errors
    ///
    /// The reason, if the command would add a run, a backfill or a workflow beyond a cap.
    pub fn check(&self, state: &State, command: &Command) -> Result<(), String> {
        let (adds_runs, saved) = if let Command::StartRun(start) = command {
            let is_saved = matches!(start.source, WorkflowSource::Inline { .. });
            (!is_repeated_event(state, start), is_saved.then(|| start.source.name()))
        } else if let Command::PutWorkflow(put) = command {
            (false, Some(&put.name))
        } else {
            (matches!(command, Command::StartBackfill(_)), None)
        };
        if adds_runs && self.room(state) == 0 {
            return Err(self.run_refusal());
        }
        if adds_runs && let Command::StartRun(start) = command {
            check_queue(state, start.source.name().namespace_str())?;
        }
        saved.map_or(Ok(()), |name| self.check_workflow(state, name))
    }

    fn check_workflow(&self, state: &State, name: &Name) -> Result<(), String> {
        let workflows = state.workflows();
        if workflows.contains_key(name) || (workflows.len() as u64) < self.workflows_max {
            return Ok(());
        }
        Err(format!(
            "cannot add workflow {name}: the cluster has reached its limit of workflows \
             (max_workflows = {}); delete a workflow, or raise the setting on every node",
            self.workflows_max
        ))
    }
}

fn check_queue(state: &State, namespace: &str) -> Result<(), String> {
    if state.runs_over_quota(namespace) < OVER_QUOTA_MAX {
        return Ok(());
    }
    Err(format!(
        "namespace {namespace} has reached its quota of live runs, and {OVER_QUOTA_MAX} more are \
         queued; wait for runs to finish, cancel some, or ask an admin to raise the quota"
    ))
}

/// Whether the run's event has already started a run. Apply then reports that, and starts nothing.
fn is_repeated_event(state: &State, start: &StartRun) -> bool {
    let Trigger::Event { trigger, event, .. } = &start.trigger else { return false };
    let workflow = state.workflows().get(start.source.name());
    let trigger = workflow.and_then(|workflow| workflow.triggers.get(trigger));
    trigger.is_some_and(|trigger| trigger.has_started_run(event))
}
