//! The planner of starts: which tasks a new run executes, and which results it reuses.
//!
//! A command only selects work. [`rerun`] turns the selection of a retry into a start, and a repair
//! or a backfill names its results in [`KeptTasks`]. Every such start then goes through [`review`],
//! which lists the unselected successes that it would repeat, or keeps them. [`resume`] decides what
//! a child run reuses, once the leader starts it.
//!
//! The planner reads the history through a [`DateSource`](super::DateSource). It knows no caller, so
//! the API asks for consent and applies the safeguards.

pub(super) mod additions;
pub(super) mod carry_over;
pub(super) mod changes;
pub(super) mod rerun;
pub(super) mod resume;
pub(super) mod review;
pub(super) mod successes;

use std::sync::Arc;

use self::carry_over::carry_over;
use self::rerun::{excluded, resumable, reused};
use super::repair::FindRun;
use crate::apply::command::{BackfillSegment, StartRun, WorkflowSource};
use crate::types::backfill::BackfillTime;
use crate::types::id::{BackfillId, RunId};
use crate::types::repair::KeptTasks;
use crate::types::reuse::ReusedTasks;
use crate::types::run::Trigger;
use crate::types::workflow::Definition;

/// The most output bytes that one run reuses. They must fit in one log entry.
const REUSED_BYTES_MAX: u64 = 8 << 20;

/// Reads the results that a run starts with.
///
/// # Errors
///
/// If an earlier run cannot be read, or the outputs are too large.
pub fn kept_results(
    kept: &KeptTasks,
    definition: &Arc<Definition>,
    find: FindRun<'_>,
) -> Result<ReusedTasks, String> {
    let load = |run: RunId| {
        let gone = || format!("run {run} is no longer in the history; repair the date again");
        Ok::<_, String>(carry_over(&find(run)?.ok_or_else(gone)?, definition))
    };
    let mut ended: Vec<_> = kept.excluded.iter().copied().map(excluded).collect();
    for (&run, tasks) in &kept.reused {
        let earlier = load(run)?;
        ended.extend(tasks.iter().map(|&at| reused(&earlier, at)));
    }
    for (&run, tasks) in &kept.resumed {
        let earlier = load(run)?;
        ended.extend(tasks.iter().filter_map(|&at| resumable(&earlier, at)));
    }
    ended.iter_mut().for_each(|it| it.keeps_results.0 = kept.keeping.contains(&it.task));
    let results = ReusedTasks { ended, first: None };
    if output_bytes(&results) > REUSED_BYTES_MAX {
        let limit = REUSED_BYTES_MAX >> 20;
        return Err(format!("the reused outputs exceed {limit} MiB; backfill the date instead"));
    }
    Ok(results)
}

pub(super) fn output_bytes(results: &ReusedTasks) -> u64 {
    let outputs = results.ended.iter().filter_map(|task| task.outputs.as_ref());
    outputs.map(|outputs| outputs.as_str().len() as u64).sum()
}

impl BackfillSegment {
    /// Returns a stand-in for the run of a date, with the parameters as they were given.
    #[must_use]
    pub fn start_at(&self, BackfillTime { at, since }: BackfillTime) -> StartRun {
        let (name, version) = (self.schedule.workflow.clone(), self.version);
        let source = match self.changed.as_deref().cloned() {
            None => WorkflowSource::Stored { name, version },
            Some(definition) => WorkflowSource::Executed { name, version, definition },
        };
        let (backfill, schedule) = (BackfillId(0), self.schedule.name.clone());
        StartRun {
            params: self.params.clone(),
            vars: self.vars.0.clone(),
            trigger: Trigger::Backfill { backfill, schedule, since },
            logical_time: at,
            head_start: self.runs.head_start(),
            options: self.options,
            ..StartRun::new(RunId::default(), source)
        }
    }
}
