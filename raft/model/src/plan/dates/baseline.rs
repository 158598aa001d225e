//! Reads the outputs that a task had on earlier dates, for `expect`.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use quorate_expression::RENDERED_BYTES_MAX;
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

use super::{Dates, PAGE_DATES};
use crate::apply::command::{Command, FailTask};
use crate::plan::expectation::{EARLIER, GIVEN, checks, compares_dates, too_large};
use crate::plan::expression::TaskScope;
use crate::state::State;
use crate::types::date::Date;
use crate::types::id::{Json, Name, RunId, TaskId, UnixMs};
use crate::types::run::ArchivedRun;
use crate::types::task::TaskEnd;

/// The number of dates that `expect` compares with.
const BASELINE_DATES: usize = 7;

/// The pages of dates in which they are sought. The first is enough unless many dates have failed.
const PAGES: [usize; 3] = [2 * BASELINE_DATES, PAGE_DATES - 2 * BASELINE_DATES, PAGE_DATES];

/// A task, and the properties of its run that decide which earlier runs did the same work.
struct Subject {
    workflow: Name,
    task: Name,
    at: UnixMs,
    item: Option<Json>,
    schedule: Option<Name>,
    params: Value,
    params_hash: u64,
    vars_hash: Option<u64>,
}

impl Subject {
    /// Returns `None` for a file that was never stored, because it has no dates.
    fn of(state: &State, id: TaskId) -> Option<Self> {
        let scope = TaskScope::of(state, id).filter(|scope| !scope.run.is_unsaved())?;
        Some(Self {
            workflow: scope.run.workflow.clone(),
            task: scope.task.id.clone(),
            at: scope.run.logical_time,
            item: scope.item_value().cloned(),
            schedule: scope.definition.schedule_with(&scope.run.params).cloned(),
            params: scope.run.params.value(),
            params_hash: xxh3_64(scope.run.params.as_str().as_bytes()),
            vars_hash: scope.run.vars_hash(),
        })
    }
}

/// Completes the assignments of one planning pass. It reads each earlier run once.
#[derive(Debug)]
pub struct Baselines<'a> {
    dates: &'a Dates<'a>,
    runs: BTreeMap<RunId, Option<ArchivedRun>>,
}

impl<'a> Baselines<'a> {
    /// Starts a pass.
    #[must_use]
    pub fn new(dates: &'a Dates<'a>) -> Self {
        Self { dates, runs: BTreeMap::new() }
    }

    /// Whether a command is an assignment that needs [`complete`](Self::complete).
    #[must_use]
    pub fn are_needed_by(command: &Command) -> bool {
        let Command::AssignTask(assign) = command else { return false };
        assign.rendered.as_ref().is_some_and(|rendered| compares_dates(&rendered.params))
    }

    /// Adds the earlier values to an assignment. Fails the task if they are too large.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn complete(&mut self, command: &mut Command) -> Result<(), String> {
        let Command::AssignTask(assign) = command else { return Ok(()) };
        let task = assign.task;
        let rendered = assign.rendered.as_mut().filter(|it| compares_dates(&it.params));
        let Some(rendered) = rendered else { return Ok(()) };
        let subject = self.dates.read(|state| Subject::of(state, task));
        let outputs = subject.map(|it| self.earlier_outputs(&it)).transpose()?.unwrap_or_default();
        let mut params = rendered.params.value();
        let compared = checks(&mut params).filter_map(|it| it[GIVEN][EARLIER].as_object_mut());
        for (name, values) in compared.flatten() {
            let found = outputs.iter().filter_map(|outputs| outputs.get(name));
            *values = found.filter(|value| !value.is_null()).cloned().collect();
        }
        let params = Json::new(&params);
        let bytes = params.as_str().len().saturating_sub(rendered.params.as_str().len());
        rendered.params = params;
        if bytes > RENDERED_BYTES_MAX {
            *command = Command::FailTask(FailTask { task, reason: too_large(bytes).to_string() });
        }
        Ok(())
    }

    /// Returns the outputs on each of the last dates on which the task succeeded, newest first.
    fn earlier_outputs(&mut self, subject: &Subject) -> Result<Vec<Value>, String> {
        let (mut holders, mut end) = (Vec::new(), subject.at);
        for size in PAGES {
            let page = self.dates.with_runs(&subject.workflow, UnixMs(0)..end, size)?;
            let next = page.get(size - 1).map(|last| last.at);
            for date in page {
                if holders.len() < BASELINE_DATES {
                    holders.extend(self.holder(date, subject)?);
                }
            }
            let Some(next) = next.filter(|_| holders.len() < BASELINE_DATES) else { break };
            end = next;
        }
        holders.into_iter().filter_map(|run| self.outputs(run, subject).transpose()).collect()
    }

    /// Returns the run in which the task succeeded, whatever became of the other tasks.
    fn holder(&mut self, date: Date, subject: &Subject) -> Result<Option<RunId>, String> {
        let date = date.seen_by(subject.vars_hash);
        let date = match &subject.schedule {
            Some(schedule) => Some(date.of_schedule(schedule)),
            None => self.closest(&date, subject)?.map(|run| date.like(run)),
        };
        let cell = date.as_ref().and_then(|date| date.task(subject.task.as_str()));
        Ok(cell.and_then(|cell| cell.run.filter(|_| cell.end == Some(TaskEnd::Succeeded))))
    }

    /// Runs with different parameters can share a date, as for two regions. Returns the one that
    /// has the most values in common with the subject, or `None` after a tie.
    fn closest(&mut self, date: &Date, subject: &Subject) -> Result<Option<RunId>, String> {
        let newest: BTreeMap<_, _> = date.runs.iter().map(|it| (it.params_hash, it.run)).collect();
        let only = newest.values().next().filter(|_| newest.len() == 1);
        if let Some(run) = newest.get(&subject.params_hash).or(only) {
            return Ok(Some(*run));
        }
        let mut ranked = Vec::new();
        for id in newest.into_values() {
            let Some(found) = self.run(id)? else { continue };
            let (theirs, own) = (found.run.params.value(), subject.params.as_object());
            let same = own.into_iter().flatten().filter(|(name, it)| theirs.get(name) == Some(it));
            ranked.push((same.count(), id));
        }
        ranked.sort_unstable();
        let Some((most, best)) = ranked.pop() else { return Ok(None) };
        let alike = date.like(best);
        let is_rival = |(count, run): &(usize, RunId)| {
            *count == most && alike.runs.iter().all(|it| it.run != *run)
        };
        Ok((!ranked.iter().any(is_rival)).then_some(best))
    }

    /// An item is found by its value, because its position can differ between dates.
    fn outputs(&mut self, run: RunId, subject: &Subject) -> Result<Option<Value>, String> {
        let Some(ArchivedRun { run, definition, .. }) = self.run(run)? else { return Ok(None) };
        let task = definition.position(subject.task.as_str()).and_then(|at| run.tasks.get(at));
        let Some(task) = task else { return Ok(None) };
        let Some(item) = &subject.item else { return Ok(task.outputs.as_ref().map(Json::value)) };
        for child in task.children.iter().rev() {
            let Some(ArchivedRun { run, .. }) = self.run(child.run)? else { continue };
            let at = run.items().and_then(|items| items.values.iter().position(|it| it == item));
            if let Some(outputs) = at.and_then(|at| run.tasks.get(at)?.outputs.as_ref()) {
                return Ok(Some(outputs.value()));
            }
        }
        Ok(None)
    }

    /// Returns `None` for a run that retention has pruned.
    fn run(&mut self, id: RunId) -> Result<Option<ArchivedRun>, String> {
        Ok(match self.runs.entry(id) {
            Entry::Occupied(known) => known.get().clone(),
            Entry::Vacant(place) => place.insert(self.dates.source.run(id)?).clone(),
        })
    }
}
