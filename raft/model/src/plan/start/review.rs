//! Lists the successes that a start would repeat although nobody selected them, or keeps them.
//!
//! A selected task repeats with its downstream tasks. The exception is a copy that appends, because
//! a repeat then adds rows instead of recomputing them: only its own name selects it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::carry_over::carry_over;
use super::changes::NewValues;
use super::rerun::{reachable, resumable, reused};
use super::resume::{generated_params, latest_repeat, passes_run_id, resumed_results};
use super::successes::{History, appends, calls_any, functions, has_effects};
use crate::apply::command::StartRun;
use crate::plan::dates::{DateSource, Dates};
use crate::plan::event_params;
use crate::types::date::Date;
use crate::types::date_record::hash_vars;
use crate::types::id::{Json, Name, RunId, UnixMs};
use crate::types::repair::KeptTasks;
use crate::types::reuse::{ReusedTask, ReusedTasks};
use crate::types::run::{ArchivedRun, Trigger};
use crate::types::task::TaskEnd;
use crate::types::workflow::{Action, Definition, Graph, TaskDefinition};

/// The most calls of one loop whose own date is read. That date has the records of all of them.
const DATED_CALLS_MAX: usize = 50;

/// What a start would repeat, one sentence for each piece of work.
type Repeats = Vec<String>;

/// The work that a caller has selected for one run, and the earlier work of its date.
#[derive(Debug)]
pub struct Review<'a> {
    /// Supplies the earlier runs.
    pub history: History<'a>,
    /// The definition that the run executes.
    pub definition: &'a Arc<Definition>,
    /// The runs of the date that do the same work.
    pub date: Option<&'a Date>,
    /// The run that a rerun continues.
    pub original: Option<&'a ArchivedRun>,
    /// The tasks that the caller has named.
    pub named: Vec<u32>,
    /// The other tasks that the request asks for, such as all tasks, or the stale ones.
    pub implied: Vec<u32>,
    /// Why an unselected task must run again, such as "params.x has changed".
    pub causes: BTreeMap<u32, String>,
    /// The workflow, if messages should name it.
    pub workflow: Option<&'a Name>,
}

/// The part of a task's successful work that must not repeat without consent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Guarded {
    Nothing,
    /// An unselected sensor. It may repeat, but what it saw may be gone, so it is kept on request.
    Sensor,
    Copies,
    All,
}

impl<'a> Review<'a> {
    /// Creates the review of a run without a selection or a past.
    #[must_use]
    pub fn new(source: &'a dyn DateSource, definition: &'a Arc<Definition>) -> Self {
        let (date, original, named, implied, causes, workflow) = Default::default();
        let history = History::new(source);
        Self { history, definition, date, original, named, implied, causes, workflow }
    }

    /// Creates the review of a run that selects all tasks.
    #[must_use]
    pub fn of_all(source: &'a dyn DateSource, definition: &'a Arc<Definition>) -> Self {
        let new = Self::new(source, definition);
        Self { implied: new.tasks().map(|(at, _)| at).collect(), ..new }
    }

    /// Whether any task could need consent. If none could, the date need not be read.
    #[must_use]
    pub fn guards_any(&self) -> bool {
        self.guarded().iter().any(|it| matches!(it, Guarded::Copies | Guarded::All))
    }

    /// Describes the successes that `start` repeats or overwrites without a selection. `None` stands
    /// for a run that reuses nothing.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn repeats(&self, start: Option<&StartRun>) -> Result<Vec<String>, String> {
        let none = ReusedTasks::default();
        let kept = start.map_or(&none, |it| &it.head_start);
        let (mut found, mut seen) = (self.list(kept, start)?, BTreeSet::new());
        found.retain(|message| seen.insert(message.clone()));
        Ok(found)
    }

    /// Describes the copies that have succeeded for the date in a run with other parameters or
    /// variables, which they do not read. Another schedule does other work.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn appends_for_other_values(&self, start: &StartRun) -> Result<Vec<String>, String> {
        let (source, mut found) = (self.history.source, Vec::new());
        let mut date = Dates::new(source).get(start.source.name(), start.logical_time)?;
        if let Trigger::Backfill { schedule, .. } = &start.trigger {
            date = date.of_schedule(schedule);
        }
        let values = NewValues::of(start, self.definition, source);
        let is_other =
            |id: &RunId| !self.date.is_some_and(|it| it.runs.iter().any(|r| r.run == *id));
        for (_, spec) in self.tasks().filter(|(_, spec)| appends(spec)) {
            let has_inputs = spec.workspace.as_ref().is_some_and(|it| !it.inputs.is_empty());
            for id in date.successes(&spec.id).into_iter().filter(|id| !has_inputs && is_other(id))
            {
                let Some(run) = self.history.run(id)? else { continue };
                if values.against(run).of_task(&spec.id).is_none() {
                    found.push(format!("{} appends its rows again", self.label(spec)));
                    break;
                }
            }
        }
        Ok(found)
    }

    /// Returns the results that let a run with `kept` repeat nothing, as far as there are any. They
    /// replace those of the same tasks in `kept`.
    ///
    /// Keeps nothing behind an approval or one of the `gates` that runs again, because the tasks
    /// after a kept task would not wait for it.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn keep(&self, kept: &ReusedTasks, gates: &[u32]) -> Result<KeptTasks, String> {
        let (entries, graph) = (by_task(kept), Graph::new(&self.definition.tasks));
        let is_done = |at: u32| entries.get(&at).is_some_and(|it| !it.resumes());
        let asked = self.tasks().filter(|&(at, spec)| {
            (matches!(spec.action, Action::Approval(_)) || gates.contains(&at)) && !is_done(at)
        });
        let asked = asked.map(|(at, _)| at).collect();
        let is_gated = reachable(self.definition, asked, |at| graph.successors(at as usize));
        let (guarded, mut more, mut moved) =
            (self.guarded(), KeptTasks::default(), BTreeMap::new());
        for (at, spec) in self.tasks().filter(|(at, _)| !is_gated[*at as usize]) {
            let is_wanted = match entries.get(&at).filter(|it| !it.resumes()) {
                Some(entry) => self.replaced_by(entry, spec)?.is_some(),
                None if guarded[at as usize] == Guarded::Copies => self.has_appended(spec)?,
                None => guarded[at as usize] != Guarded::Nothing,
            };
            for holder in if is_wanted { self.holders(spec)? } else { Vec::new() } {
                let moved: &ArchivedRun = match moved.entry(holder.id) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(entry) => entry.insert(carry_over(&holder, self.definition)),
                };
                if !holder.run.has_ended() || holder.run.is_imported() {
                    continue;
                } else if moved.run.tasks[at as usize].end() == Some(TaskEnd::Succeeded) {
                    more.reused.entry(holder.id).or_default().push(at);
                    break;
                } else if !is_done(at) && !self.is_foreign(spec) && resumable(moved, at).is_some() {
                    more.resumed.entry(holder.id).or_default().push(at);
                    more.keeping.0.push(at);
                    break;
                }
            }
        }
        Ok(more)
    }

    /// Whether a task calls a workflow of another namespace, whose results only it may judge.
    fn is_foreign(&self, spec: &TaskDefinition) -> bool {
        let namespace = &self.definition.namespace;
        matches!(&spec.action, Action::Workflow(call) if !call.workflow.is_in(namespace))
    }

    fn tasks(&self) -> impl Iterator<Item = (u32, &'a TaskDefinition)> + use<'a> {
        (0..).zip(&self.definition.tasks)
    }

    fn guarded(&self) -> Vec<Guarded> {
        let (tasks, graph) = (&self.definition.tasks, Graph::new(&self.definition.tasks));
        let asked = [&self.named[..], &self.implied].concat();
        let is_selected = reachable(self.definition, asked, |at| graph.successors(at as usize));
        let setups: BTreeSet<_> = tasks.iter().flat_map(|it| &it.rules().teardown_of).collect();
        let guard = |(at, spec): (u32, &TaskDefinition)| {
            if spec.poll.is_some() && spec.hook.is_none() && !is_selected[at as usize] {
                Guarded::Sensor
            } else if !has_effects(spec) || setups.contains(&at) {
                Guarded::Nothing
            } else if !is_selected[at as usize] {
                Guarded::All
            } else if self.may_append(spec) && !(appends(spec) && self.named.contains(&at)) {
                Guarded::Copies
            } else {
                Guarded::Nothing
            }
        };
        self.tasks().map(guard).collect()
    }

    fn may_append(&self, spec: &TaskDefinition) -> bool {
        !self.is_foreign(spec) && self.history.read(|state| calls_any(state, spec, &appends))
    }

    /// Returns the run that has the date's result of a task, unless it precedes the original.
    fn newest(&self, spec: &TaskDefinition) -> Option<(RunId, Option<TaskEnd>)> {
        let date = self.date?;
        let cell = date.task(spec.id.as_str())?;
        let record = date.holder(cell)?;
        let is_newer = self.original.is_none_or(|it| record.created.index > it.run.created.index);
        is_newer.then_some((record.run, cell.end))
    }

    /// Returns the stored runs that may have a result of a task, newest first.
    fn holders(&self, spec: &TaskDefinition) -> Result<Vec<ArchivedRun>, String> {
        let newest = self.newest(spec).map(|(run, _)| run);
        // Appended rows stay, whatever later runs did.
        let all = self.date.filter(|_| self.may_append(spec)).map(|date| date.successes(&spec.id));
        let ids = newest.into_iter().chain(all.into_iter().flatten());
        let runs = ids.filter_map(|id| self.history.run(id).transpose());
        runs.chain(self.original.cloned().map(Ok)).collect()
    }

    fn has_appended(&self, spec: &TaskDefinition) -> Result<bool, String> {
        if self.date.is_some_and(|date| !date.successes(&spec.id).is_empty()) {
            return Ok(true);
        }
        if self.history.has_appended_as_other_task(self.date, self.definition, spec)? {
            return Ok(true);
        }
        for holder in self.holders(spec)? {
            if let Some(at) = holder.definition.position(spec.id.as_str())
                && self.history.has_success((&holder, at), None, &|it| self.may_append(it))?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the later run that has replaced a result which a rerun reuses, or is about to.
    fn replaced_by(
        &self,
        entry: &ReusedTask,
        spec: &TaskDefinition,
    ) -> Result<Option<RunId>, String> {
        let origin = entry.origin.filter(|_| self.original.is_some() && has_effects(spec));
        let Some((origin, (run, end))) = origin.zip(self.newest(spec)) else { return Ok(None) };
        let holder = self.history.run(run)?;
        let source = holder.as_ref().and_then(|it| {
            let at = u32::try_from(it.definition.position(spec.id.as_str())?).ok()?;
            Some(reused(it, at).origin?.run)
        });
        let is_replaced = end.is_none_or(|end| end == TaskEnd::Succeeded);
        Ok((is_replaced && source.unwrap_or(run) != origin.run).then_some(run))
    }

    fn label(&self, spec: &TaskDefinition) -> String {
        let of = self.workflow.map(|name| format!(" of {name}")).unwrap_or_default();
        format!("task {}{of}", spec.id)
    }

    /// `start` is unknown for a child run.
    fn list(&self, kept: &ReusedTasks, start: Option<&StartRun>) -> Result<Repeats, String> {
        let (entries, guarded, causes) =
            (by_task(kept), self.guarded(), self.inherited_causes(kept));
        let runs = |at: &u32| entries.get(at).is_none_or(|it| it.resumes());
        let working = self.tasks().filter(|(at, spec)| has_effects(spec) && runs(at));
        let needs = |at: u32| &self.definition.tasks[at as usize].needs[..];
        let is_read = reachable(self.definition, working.map(|(at, _)| at).collect(), needs);
        let mut found = Vec::new();
        for (at, spec) in self.tasks() {
            let (entry, task) = (entries.get(&at).copied(), self.label(spec));
            // The start cancels the runs that it replaces.
            let is_replacing = start.is_some_and(|it| it.options.replaces);
            let newest = self.newest(spec).filter(|(_, end)| end.is_some() || !is_replacing);
            if let (None, Some(start)) = (entry, start) {
                found.extend(self.done_elsewhere(
                    spec,
                    guarded[at as usize],
                    start.logical_time,
                )?);
            }
            match (entry.filter(|it| !it.resumes()), guarded[at as usize], newest) {
                (Some(entry), _, Some(_)) if is_read[at as usize] => {
                    found.extend(self.replaced_by(entry, spec)?.map(|run| {
                        format!(
                            "run {run} has a newer result of {task}; the rerun reuses the older one"
                        )
                    }));
                }
                (Some(_), ..) | (None, Guarded::Nothing | Guarded::Sensor, _) => {}
                (None, _, Some((run, None))) => {
                    found.push(format!("run {run} is working on {task}, and this run repeats it"));
                }
                (None, Guarded::Copies, _) if entry.is_none() => {
                    let message = format!("{task} appends its rows again");
                    found.extend(self.has_appended(spec)?.then_some(message));
                }
                (None, _, Some((run, Some(TaskEnd::Succeeded)))) if self.original.is_some() => {
                    found.push(format!(
                        "run {run} has completed {task} since, and the rerun repeats it"
                    ));
                }
                (None, _, newest) => {
                    let cause = causes.get(&at).copied();
                    let is_done = newest.is_some_and(|(_, end)| end == Some(TaskEnd::Succeeded));
                    found.extend(match entry {
                        Some(entry) => self.in_resumed(entry, spec, start)?,
                        None => Vec::from_iter(self.in_full(spec, is_done, cause)?),
                    });
                }
            }
        }
        Ok(found)
    }

    /// Describes the work of a task that the date has under another name, or in another workflow.
    fn done_elsewhere(
        &self,
        spec: &TaskDefinition,
        guarded: Guarded,
        at: UnixMs,
    ) -> Result<Option<String>, String> {
        if !matches!(guarded, Guarded::Copies | Guarded::All) || self.is_foreign(spec) {
            return Ok(None);
        }
        if self.history.has_appended_as_other_task(self.date, self.definition, spec)? {
            return Ok(Some(format!("{} appends its rows again", self.label(spec))));
        }
        let counts = |it: &TaskDefinition| guarded == Guarded::All || self.may_append(it);
        Ok(self.history.run_without_caller(spec, at, &counts)?.map(|name| already_run(&name)))
    }

    /// Describes the successes that a call or a loop repeats if it is retried within its run.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn repeats_in_task(&self, run: &ArchivedRun, at: u32) -> Result<Vec<String>, String> {
        let spec = &self.definition.tasks[at as usize];
        let Some(mut entry) = resumable(run, at).filter(|it| it.journal.is_none()) else {
            return Ok(Vec::new());
        };
        entry.keeps_results.0 = true;
        self.in_parts(&entry, spec, None, false)
    }

    /// Describes the successes of a task that starts over. `is_done` holds even if its run is gone.
    fn in_full(
        &self,
        spec: &TaskDefinition,
        mut is_done: bool,
        cause: Option<&str>,
    ) -> Result<Option<String>, String> {
        let cause = cause.unwrap_or("an upstream task runs again");
        for holder in self.holders(spec)? {
            let Some(at) = holder.definition.position(spec.id.as_str()) else { continue };
            let task = &holder.run.tasks[at];
            let calls = task.calls().iter().filter(|_| task.end() != Some(TaskEnd::Succeeded));
            if let Some(names) = functions(calls) {
                return Ok(Some(format!("the successful calls of {names} run again")));
            }
            is_done = is_done || self.history.has_success((&holder, at), None, &|_| true)?;
        }
        Ok(is_done.then(|| format!("{} runs again in full, because {cause}", self.label(spec))))
    }

    fn in_resumed(
        &self,
        entry: &ReusedTask,
        spec: &TaskDefinition,
        start: Option<&StartRun>,
    ) -> Result<Repeats, String> {
        let position = |found: &ArchivedRun| found.definition.position(spec.id.as_str());
        let since = self.original.and_then(|it| it.run.tasks[position(it)?].ended);
        let later = self.newest(spec).filter(|_| since.is_some());
        if let Some(later) = later.map(|(run, _)| self.history.run(run)).transpose()?.flatten()
            && let Some(at) = position(&later)
            && u32::try_from(at).ok().and_then(|at| resumable(&later, at)?.origin) != entry.origin
            && self.history.has_success((&later, at), since, &|_| true)?
        {
            let (run, task) = (later.id, self.label(spec));
            return Ok(vec![format!(
                "run {run} has completed part of {task} since, and the rerun repeats it"
            )]);
        }
        self.in_parts(entry, spec, start, true)
    }

    /// Describes the successes that a task repeats although it resumes.
    fn in_parts(
        &self,
        entry: &ReusedTask,
        spec: &TaskDefinition,
        start: Option<&StartRun>,
        reads_date: bool,
    ) -> Result<Repeats, String> {
        let again = |names| format!("the successful calls of {names} run again");
        if let Some(journal) = entry.journal.as_deref() {
            // A failed step resumes its child run.
            let lost = journal.calls.iter().filter(|it| it.has_succeeded() && !it.is_recorded());
            let names = functions(lost);
            return Ok(Vec::from_iter(names.map(again)));
        }
        let task = self.label(spec);
        let Some(child) = entry.origin.map(|it| self.history.run(it.run)).transpose()?.flatten()
        else {
            let cause = "its result has expired";
            return Ok(vec![format!("{task} runs again in full, because {cause}")]);
        };
        if child.run.items().is_none() {
            return self.in_call(child, spec, *entry.keeps_results, reads_date);
        }
        let mut found = Vec::new();
        if start.is_some_and(|it| self.history.has_moved_item((it, self.definition), spec, &child))
        {
            found.push(format!("successful items of {task} have moved, and run again"));
        }
        let open = (0..).zip(&child.run.tasks).filter(|it| it.1.end() != Some(TaskEnd::Succeeded));
        for (count, (at, item)) in open.enumerate() {
            found.extend(match resumable(&child, at) {
                Some(part) => {
                    let part = ReusedTask { keeps_results: entry.keeps_results, ..part };
                    self.in_parts(&part, spec, None, count < DATED_CALLS_MAX)?
                }
                None => Vec::from_iter(functions(item.calls().iter()).map(again)),
            });
        }
        Ok(found)
    }

    /// Describes the successes of a sub-workflow run that its next call repeats.
    fn in_call(
        &self,
        child: ArchivedRun,
        spec: &TaskDefinition,
        keeps: bool,
        reads_date: bool,
    ) -> Result<Repeats, String> {
        let (source, is_own) = (self.history.source, !self.is_foreign(spec));
        let child = if keeps && reads_date { latest_repeat(source, child)? } else { child };
        let Action::Workflow(call) = &spec.action else { return Ok(Vec::new()) };
        let name = &call.workflow;
        let later =
            if reads_date { Dates::new(source).repeats_of_call(&child)? } else { Vec::new() };
        // Of another namespace, a caller may learn only what became of its own call.
        for (id, _) in later.into_iter().filter(|&(_, is_rerun)| is_rerun || is_own) {
            let Some(later) = self.history.run(id)? else { continue };
            let since = child.run.tasks.iter().filter_map(|it| it.ended).max_by_key(|it| it.index);
            if !later.run.has_ended() || self.history.has_any_success(&later, since, &|_| true)? {
                return Ok(vec![already_run(name)]);
            }
        }
        let called = self.history.read(|state| {
            let latest = state.workflows().get(name)?.latest().0;
            let version = call.version.unwrap_or(latest);
            state.version_definition(name, version).filter(|_| version != child.run.version)
        });
        let newer = called.filter(|it| !it.restates(&child.definition));
        let callee = newer.as_ref().unwrap_or(&child.definition);
        let cause = match &newer {
            Some(_) => Some(format!("sub-workflow {name} has a new version")),
            None => passes_run_id(spec, callee).then(|| "run.id has changed".to_owned()),
        };
        if !is_own {
            let restart =
                |cause| format!("{} runs again in full, because {cause}", self.label(spec));
            return Ok(Vec::from_iter(cause.map(restart)));
        }
        let resumes = keeps || cause.is_none();
        let kept = resumes.then(|| resumed_results(source, &child, callee, keeps)).transpose()?;
        let mut inner = Review::new(source, callee);
        (inner.original, inner.workflow) = (Some(&child), Some(name));
        inner.causes = inner.tasks().filter_map(|(at, _)| Some((at, cause.clone()?))).collect();
        inner.list(&kept.unwrap_or_default(), None)
    }

    /// Returns the cause of each task that has one and starts over, and of its downstream tasks.
    fn inherited_causes(&self, kept: &ReusedTasks) -> BTreeMap<u32, &str> {
        let (graph, entries) = (Graph::new(&self.definition.tasks), by_task(kept));
        let own = self.causes.iter().filter(|(at, _)| !entries.contains_key(at));
        let mut open: Vec<_> = own.map(|(&at, cause)| (at, cause.as_str())).collect();
        let mut causes: BTreeMap<_, _> = open.iter().copied().collect();
        while let Some((at, cause)) = open.pop() {
            for &next in graph.successors(at as usize) {
                causes.entry(next).or_insert_with(|| {
                    open.push((next, cause));
                    cause
                });
            }
        }
        causes
    }
}

fn already_run(name: &Name) -> String {
    format!("sub-workflow {name} has already run for this date, and this run repeats that work")
}

fn by_task(kept: &ReusedTasks) -> BTreeMap<u32, &ReusedTask> {
    kept.ended.iter().map(|it| (it.task, it)).collect()
}

/// Returns the runs of a date that have done the work of a new run, whose parameters were `given`.
///
/// # Errors
///
/// If the history cannot be read.
pub fn same_work(
    source: &dyn DateSource,
    (start, definition): (&StartRun, &Definition),
    given: &Json,
) -> Result<Date, String> {
    let mut date = Dates::new(source).get(start.source.name(), start.logical_time)?;
    let (vars, params) = (hash_vars(&start.vars), start.params.value());
    let mut incidental = event_params(definition);
    incidental.extend(generated_params(given, definition));
    date = date.select(|run| run.vars_hash == vars);
    let mut others = BTreeSet::new();
    for record in &date.runs {
        let Some(found) = source.run(record.run)? else { continue };
        let before = found.run.params.value();
        let mut values = params.as_object().into_iter().flatten();
        let differs = |(name, value): (&String, _)| {
            !incidental.contains(name) && before.get(name).is_some_and(|it| it != value)
        };
        others.extend(values.any(differs).then_some(record.run));
    }
    Ok(date.select(|run| run.vars_hash == vars && !others.contains(&run.run)))
}
