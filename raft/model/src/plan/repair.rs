//! Plans the next steps of repairs.

use std::sync::Arc;

use super::backfill::{DueBackfill, Step};
use super::dates::{DateSource, Dates, window_ranges};
use super::start::{kept_results, output_bytes};
use super::{BYTES_PER_PASS, Budget, take_up_to};
use crate::apply::command::{AdvanceBackfill, Command, ResolvedParams};
use crate::format::Since;
use crate::types::backfill::{Backfill, BackfillTime};
use crate::types::date::{Date, DateState};
use crate::types::id::{Name, RunId, UnixMs};
use crate::types::repair::{RepairDate, RepairMode, RepairStep, RunValues};
use crate::types::reuse::ReusedTasks;
use crate::types::run::ArchivedRun;
use crate::types::task::TaskEnd;
use crate::types::workflow::{Definition, ExpectedResult};

/// The most dates of one repair that a pass decides. Each reads the history.
const STEPS_MAX: usize = 20;

const NOT_TRIGGERED: &str = "the workflow trigger started no run; check the upstream dates";

/// Finds a run in the live state or in the history.
pub type FindRun<'a> = &'a dyn Fn(RunId) -> Result<Option<ArchivedRun>, String>;

/// Resolves the parameters of a run, or returns why it cannot start.
type Complete<'a> = &'a dyn Fn(&Step<'_>, &RunValues) -> Result<ResolvedParams, String>;

/// The commands that advance the repairs among `due`. Reads the history, so do not call it under
/// the state's lock.
#[must_use]
pub fn repair_steps(
    due: &[DueBackfill],
    source: &dyn DateSource,
    find: FindRun<'_>,
    complete: Complete<'_>,
) -> Vec<Command> {
    let budget = &Budget::new();
    let steps = due.iter().flat_map(|due| {
        let Backfill { begun, parallel, live, instants, repair, .. } = &*due.backfill;
        let room = (*parallel as usize).saturating_sub(live.len()).min(STEPS_MAX);
        let dates = instants.iter().zip(repair.as_deref().unwrap_or_default());
        let next = (*begun..).zip(dates.skip(*begun as usize)).take(room);
        next.take_while(|_| budget.has_fuel()).map_while(move |(position, (&instant, plan))| {
            NextDate { due, position, instant, plan, source, find }.command(complete)
        })
    });
    let bytes = |step: &AdvanceBackfill| match step.repair.as_deref() {
        Some(RepairStep::Run(_, results)) => {
            output_bytes(results) + step.given.as_ref().map_or(0, ResolvedParams::bytes)
        }
        Some(RepairStep::Done) | None => 0,
    };
    take_up_to(steps, BYTES_PER_PASS, bytes).map(Command::AdvanceBackfill).collect()
}

/// A date whose turn has come.
struct NextDate<'a> {
    due: &'a DueBackfill,
    position: u32,
    instant: BackfillTime,
    plan: &'a RepairDate,
    source: &'a dyn DateSource,
    find: FindRun<'a>,
}

impl NextDate<'_> {
    /// Returns `None` while the date has an active run.
    fn command(&self, complete: Complete<'_>) -> Option<AdvanceBackfill> {
        let &Self { due, position, instant, .. } = self;
        let decided = self.idle_date().transpose()?.and_then(|date| {
            let gone = || format!("version {} is no longer kept", due.backfill.version);
            let stored = due.definition.as_ref().ok_or_else(gone)?;
            let in_zone = |values: &RunValues| {
                let taken = stored.in_zone(values.timezone.as_deref());
                taken.map_or_else(|| Arc::clone(stored), Arc::new)
            };
            let step = self.decide(&date, &in_zone(&self.plan.values))?;
            let run = due.backfill.run(due.id, position);
            let given = match &step {
                RepairStep::Run(values, _) => {
                    complete(&Step { due, definition: &in_zone(values), run, instant }, values)?
                }
                RepairStep::Done => due.backfill.params.clone().into(),
            };
            Ok((given, step))
        });
        let (given, step) = match decided {
            Ok((given, step)) => (Ok(given), Some(Box::new(step))),
            Err(refusal) => (Err(refusal), None),
        };
        Some(AdvanceBackfill { backfill: due.id, position, given, repair: Since(step) })
    }

    fn idle_date(&self) -> Result<Option<Date>, String> {
        let workflow = &self.due.backfill.schedule.workflow;
        // Read the triggers first: one that fires in between then shows as a run.
        let mut is_triggered = false;
        self.source.with_state(&mut |state| {
            is_triggered = state.due_triggers.iter().any(|(_, (target, _))| target == workflow);
        });
        let dates = Dates::new(self.source);
        let mut date = dates.get(workflow, self.instant.at)?;
        if self.plan.is_per_schedule {
            date = date.of_schedule(&self.plan.values.schedule);
        }
        if is_triggered || date.runs.iter().any(|run| run.ended.is_none()) {
            return Ok(None);
        }
        if !self.runs_as_planned(&date) {
            dates.mark_stale(workflow, std::slice::from_mut(&mut date))?;
        }
        Ok(Some(date))
    }

    fn is_unchanged(&self, date: &Date) -> bool {
        date.runs.last().map(|record| record.run) == self.plan.newest
    }

    fn runs_as_planned(&self, date: &Date) -> bool {
        matches!(self.plan.mode, RepairMode::Needed | RepairMode::Requested)
            && self.is_unchanged(date)
    }

    fn decide(&self, date: &Date, definition: &Arc<Definition>) -> Result<RepairStep, String> {
        let RepairDate { mode, values, kept, .. } = self.plan;
        if self.runs_as_planned(date) {
            self.check_upstream(definition)?;
            let mut results = kept_results(kept, definition, self.find)?;
            if !kept.resumed.is_empty() {
                // An upstream date may have changed since the plan was made.
                let workflow = &self.due.backfill.schedule.workflow;
                let outdated = Dates::new(self.source).outdated_reads(workflow, date)?;
                let is_outdated =
                    |at: u32| outdated.contains_key(&definition.tasks[at as usize].id);
                results
                    .ended
                    .retain(|it| !it.resumes() || *it.keeps_results || !is_outdated(it.task));
            }
            return Ok(RepairStep::Run(values.clone(), results));
        }
        let is_good = date.is_green();
        match mode {
            RepairMode::Triggered { is_conditional: false } if self.is_unchanged(date) => {
                Err(NOT_TRIGGERED.to_owned())
            }
            RepairMode::Needed | RepairMode::Active | RepairMode::Triggered { .. } if is_good => {
                Ok(RepairStep::Done)
            }
            RepairMode::Needed | RepairMode::Requested => {
                Err("the date had another run after the plan was made; repair it again".to_owned())
            }
            RepairMode::Triggered { is_conditional: true } if date.runs.is_empty() => {
                Ok(RepairStep::Done)
            }
            RepairMode::Triggered { .. } if self.is_unchanged(date) => {
                Err(NOT_TRIGGERED.to_owned())
            }
            RepairMode::Active | RepairMode::Triggered { .. } => self.repeat(date, definition),
        }
    }

    /// Returns the dates that have failed in this repair so far.
    fn failed_dates(&self) -> Vec<(Name, UnixMs)> {
        let mut failed = Vec::new();
        self.source.with_state(&mut |state| {
            let mut part = self.due.id;
            for (&id, found) in state.backfills().iter().rev() {
                if id == part || *found.next == Some(part) {
                    part = id;
                    let times =
                        found.failed.iter().filter_map(|&at| found.instants.get(at as usize));
                    failed.extend(times.map(|time| (found.schedule.workflow.clone(), time.at)));
                }
            }
        });
        failed
    }

    /// Refuses a date that needs one whose repair failed. Its wait would accept a stale date, and
    /// a patient wait would hold up the repair until its timeout.
    fn check_upstream(&self, definition: &Definition) -> Result<(), String> {
        let (failed, dates) = (self.failed_dates(), Dates::new(self.source));
        let BackfillTime { at, since } = self.instant;
        let enabled = definition.tasks.iter().filter(|task| !task.disabled);
        let reads = enabled.clone().filter_map(|task| task.wait()).flat_map(|it| it.dependencies());
        let reads = reads.filter(|read| read.wanted == ExpectedResult::Succeeded);
        let reads = reads.map(|read| (&read.workflow, read.task.as_ref(), read.window.clone()));
        for (upstream, task, window) in reads.chain(enabled.flat_map(|task| task.linked_reads())) {
            let ranges = window_ranges(&window, at, since, definition.timezone.as_deref());
            let within = failed.iter().filter(|(workflow, time)| {
                workflow == upstream && ranges.iter().any(|range| range.contains(time))
            });
            for (workflow, time) in within {
                let mut date = dates.get(workflow, *time)?;
                dates.mark_stale(workflow, std::slice::from_mut(&mut date))?;
                let task = task.and_then(|id| date.task(id.as_str()));
                if !task.is_some_and(|it| it.state == DateState::Succeeded && it.stale.is_none()) {
                    return Err(format!("it reads a date of {workflow} whose repair failed"));
                }
            }
        }
        Ok(())
    }

    /// Repeats a run that the repair did not start, if it read an upstream date too early. Nobody
    /// has checked a plan for this run, so it reuses nothing and asks for every approval.
    fn repeat(&self, date: &Date, definition: &Definition) -> Result<RepairStep, String> {
        let mut waits = definition.tasks.iter().filter(|task| {
            task.action.wait().is_some_and(|wait| wait.dependencies().next().is_some())
        });
        let was_early = date.is_stale()
            || waits.any(|task| {
                let end = date.task(task.id.as_str()).and_then(|found| found.end);
                matches!(end, Some(TaskEnd::Failed | TaskEnd::TimedOut))
            });
        let newest = date.runs.last().map(|record| (self.find)(record.run)).transpose()?.flatten();
        let newest = newest.filter(|found| was_early && definition.restates(&found.definition));
        let Some(ArchivedRun { run, .. }) = newest else {
            let state = if date.is_stale() { "stale".to_owned() } else { date.state.to_string() };
            return Err(format!("the date is {state} after its own run; repair it again"));
        };
        let values = RunValues {
            schedule: self.plan.values.schedule.clone(),
            params: run.params.clone(),
            vars: run.vars.clone(),
            labels: run.labels.clone(),
            timezone: self.plan.values.timezone.clone(),
        };
        Ok(RepairStep::Run(values, ReusedTasks::default()))
    }
}
