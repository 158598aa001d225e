//! Finds the dates whose upstream dates have changed since they were read.
//!
//! A record tells which dates a wait or a trigger read, and at which log index. The read is stale if
//! one of those dates has a later result, was being rewritten while the reader worked, or has a
//! stale read itself. Nothing is marked when a date is recomputed, so no mark can be lost in a
//! failover.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use super::rows::Rows;
use super::{Dates, instant, is_previous, window_ranges};
use crate::types::date::{Date, DateState, Staleness};
use crate::types::date_record::{Part, RunRecord};
use crate::types::id::{LogIndex, Name, UnixMs};
use crate::types::run::RunEnd;
use crate::types::standing::Standing;
use crate::types::task::TaskEnd;

/// One search reads at most about this many upstream records.
const SEARCH_RECORDS_MAX: usize = 100_000;

/// The positions of the outdated tasks of a date, each with its cause.
type Outdated = Vec<(usize, Staleness)>;

/// A range of dates of a workflow, or of one of its tasks.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Span {
    workflow: Name,
    task: Option<Name>,
    from: UnixMs,
    to: UnixMs,
    /// For a call, the end of the calling task. Later runs of a sub-workflow serve other callers.
    until: Option<LogIndex>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Read {
    span: Span,
    index: LogIndex,
    /// When the last task of the reading date ended.
    worked_until: LogIndex,
    /// Dates up to this time count as read even if they had no result yet.
    expected_until: Option<UnixMs>,
    /// The reader's date, if the span is of its own workflow.
    own_date: Option<UnixMs>,
    rows: Rows,
}

/// The facts about an upstream date that its readers need.
struct Upstream {
    at: UnixMs,
    first_result: Option<LogIndex>,
    last_success: Option<LogIndex>,
    /// The periods in which a task that did not succeed may have changed the data.
    damaged: Vec<Range<LogIndex>>,
    is_stale: bool,
    /// For a call, whether a user has repeated work that it had finished.
    was_rerun: bool,
    reads: Vec<usize>,
}

/// A graph of reads, identified by position. It may have cycles and very long chains.
#[derive(Default)]
struct Search {
    ids: BTreeMap<Read, usize>,
    reads: Vec<Read>,
    /// For each read, the reads of its date, each with that date.
    readers: Vec<Vec<(usize, UnixMs)>>,
    spans: BTreeMap<Span, Rc<[Upstream]>>,
}

impl Dates<'_> {
    /// Marks the tasks whose upstream dates were recomputed, directly or transitively. Returns
    /// `false` if the search reached its limit, so that more tasks may be stale.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn mark_stale(&self, workflow: &Name, dates: &mut [Date]) -> Result<bool, String> {
        let (outdated, is_complete) = self.search(workflow, dates)?;
        dates.iter_mut().zip(outdated).for_each(|(date, tasks)| date.mark_stale(tasks));
        Ok(is_complete)
    }

    /// Returns the tasks that have themselves read an outdated upstream date. This includes a
    /// failed task, whose finished items or sub-workflow tasks must then not be reused.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn outdated_reads(
        &self,
        workflow: &Name,
        date: &Date,
    ) -> Result<BTreeMap<Name, Staleness>, String> {
        let (outdated, _) = self.search(workflow, std::slice::from_ref(date))?;
        let named = |(task, cause): (usize, _)| (date.outline.tasks[task].id.clone(), cause);
        Ok(outdated.into_iter().flatten().map(named).collect())
    }

    /// Returns the outdated tasks of each date, and whether the search was complete.
    fn search(&self, workflow: &Name, dates: &[Date]) -> Result<(Vec<Outdated>, bool), String> {
        let mut search = Search::default();
        let own = dates.iter().map(|date| search.add(self, workflow, date, 0..date.cells.len()));
        let own = own.collect::<Result<Vec<_>, _>>()?;
        let limit = self.records_read.get() + SEARCH_RECORDS_MAX;
        let (mut next, mut open) = (0, Vec::new());
        while next < search.reads.len() && self.records_read.get() < limit {
            open.extend(search.examine(self, next)?.map(|changed| (next, changed)));
            next += 1;
        }
        let mut causes = vec![None; search.reads.len()];
        while let Some((read, at)) = open.pop() {
            if causes[read].is_none() {
                causes[read] = Some(at);
                open.append(&mut search.readers[read]);
            }
        }
        let stale = |(task, read): (usize, usize)| {
            let at = causes[read]?;
            Some((task, Staleness::Upstream(search.reads[read].span.workflow.clone(), at)))
        };
        let outdated = own.into_iter().map(|reads| reads.into_iter().filter_map(stale).collect());
        let all = dates.iter().map(|date| self.withdrawn(workflow, date)).zip(outdated);
        let all = all.map(|(own, read): (_, Outdated)| [own, read].concat());
        Ok((all.collect(), next == search.reads.len()))
    }

    fn withdrawn(&self, workflow: &Name, date: &Date) -> Outdated {
        let live = self.live(workflow);
        let all = self.withdrawals.get(workflow).unwrap_or(&live.withdrawals);
        if all.is_empty() || self.ignores_withdrawals.get() {
            return Vec::new();
        }
        let cells = date.outline.tasks.iter().zip(&date.cells).enumerate();
        let variants = self.withdrawn_variants(workflow, date);
        let withdrawn = cells.filter_map(|(at, (task, cell))| {
            let own = date.holder(cell).filter(|run| {
                cell.end.is_some() && all.iter().any(|it| it.covers(run, task, cell.ended))
            });
            let run = own.or_else(|| variants.first().copied().filter(|_| !task.is_hook))?;
            Some((at, Staleness::Withdrawn(run.version)))
        });
        withdrawn.collect()
    }

    /// Returns the withdrawn runs of a date that did other work than its newest run, and that no run
    /// has repeated. A triggered or called run is repeated through the run that started it.
    #[must_use]
    pub fn withdrawn_variants<'d>(&self, workflow: &Name, date: &'d Date) -> Vec<&'d RunRecord> {
        let (live, mut seen) = (self.live(workflow), BTreeSet::new());
        let all = self.withdrawals.get(workflow).unwrap_or(&live.withdrawals);
        let counting = date.runs.iter().rev().filter(|run| run.counts());
        let last = counting.filter(|run| seen.insert(run.params_hash)).skip(1);
        let is_withdrawn = |run: &&RunRecord| {
            let ended = run.ended.map_or(run.created, |it| it.1).index;
            let mut tasks = run.named_tasks();
            (*run.is_requested || run.schedule.is_some())
                && tasks.any(|(task, it)| {
                    it.part == Part::Executed
                        && it.end == Some(TaskEnd::Succeeded)
                        && all.iter().any(|one| one.covers(run, task, ended))
                })
                && date.like(run.run).runs.last().is_some_and(|it| it.run == run.run)
        };
        last.filter(is_withdrawn).collect()
    }

    /// Returns the tasks of a date whose results come from withdrawn code or settings.
    #[must_use]
    pub fn withdrawn_tasks<'d>(&self, workflow: &Name, date: &'d Date) -> BTreeSet<&'d Name> {
        self.withdrawn(workflow, date)
            .into_iter()
            .map(|(at, _)| &date.outline.tasks[at].id)
            .collect()
    }
}

impl Search {
    /// Adds the reads of some tasks of a date. Returns pairs of a task and a read.
    fn add(
        &mut self,
        dates: &Dates<'_>,
        workflow: &Name,
        date: &Date,
        tasks: impl Iterator<Item = usize>,
    ) -> Result<Vec<(usize, usize)>, String> {
        let mut added = Vec::new();
        let worked_until = date.tasks().map(|(_, task)| task.ended).max().unwrap_or_default();
        for task in tasks {
            for read in reads_of(dates, (workflow, date), task, worked_until)? {
                let id = self.ids.entry(read).or_insert_with_key(|read| {
                    self.reads.push(read.clone());
                    self.readers.push(Vec::new());
                    self.reads.len() - 1
                });
                added.push((task, *id));
            }
        }
        Ok(added)
    }

    /// Returns a date that makes the read stale, or else links the read to those of its dates.
    fn examine(&mut self, dates: &Dates<'_>, id: usize) -> Result<Option<UnixMs>, String> {
        let read = self.reads[id].clone();
        let is_mended = || dates.live(&read.span.workflow).repairs_stale;
        if read.rows.missed.is_some() || dates.sees_only_rows && !is_mended() {
            return Ok(read.rows.missed);
        }
        let upstream = self.load(dates, &read.span)?;
        let was_read = |date: &&Upstream| {
            let had_result = date.first_result.is_some_and(|index| index <= read.index);
            read.own_date.is_none_or(|own| date.at < own)
                && (had_result || Some(date.at) <= read.expected_until)
        };
        for date in upstream.iter().filter(was_read) {
            let overlaps =
                |it: &Range<LogIndex>| it.start < read.worked_until && it.end > read.index;
            let was_torn = read.span.until.is_none() && date.damaged.iter().any(overlaps);
            let was_written = date.last_success > Some(read.index) || was_torn;
            let has_changed =
                date.is_stale || was_written && !read.rows.are_exact || date.was_rerun;
            if has_changed && !dates.sees_only_rows {
                return Ok(Some(date.at));
            }
            date.reads.iter().for_each(|&other| self.readers[other].push((id, date.at)));
        }
        Ok(None)
    }

    fn load(&mut self, dates: &Dates<'_>, span: &Span) -> Result<Rc<[Upstream]>, String> {
        if let Some(known) = self.spans.get(span) {
            return Ok(Rc::clone(known));
        }
        let mut found = Vec::new();
        let mut failure = Ok(());
        dates.scan(&span.workflow, span.from..span.to, span.until.is_some(), |date| {
            let was_rerun = span.until.is_some_and(|until| was_rerun_after(&date, until));
            let date = date.select(|run| {
                let has_ended = |until| run.ended.is_some_and(|(_, mark)| mark.index <= until);
                run.vars_hash.is_none() && span.until.is_none_or(has_ended)
            });
            let (at, task) = (date.at, span.task.as_ref());
            let (mut is_stale, mut reads) =
                (span.until.is_some() && kept_outdated(&date), Vec::new());
            for view in [Some(&date), as_last_written(&date, task).as_ref()].into_iter().flatten() {
                let tasks = with_ancestors(view, task);
                is_stale |= tasks.iter().any(|&task| view.cells[task].stale.is_some());
                let withdrawn = dates.withdrawn(&span.workflow, view);
                is_stale |= withdrawn.iter().any(|(task, _)| tasks.binary_search(task).is_ok());
                match self.add(dates, &span.workflow, view, tasks.into_iter()) {
                    Ok(added) => reads.extend(added.into_iter().map(|(_, read)| read)),
                    Err(error) => failure = Err(error),
                }
            }
            let ((first_result, last_success), damaged) =
                (results(&date, task), damaged(&date, task));
            found.push(Upstream {
                at,
                first_result,
                last_success,
                damaged,
                is_stale,
                was_rerun,
                reads,
            });
        })?;
        failure?;
        Ok(Rc::clone(self.spans.entry(span.clone()).or_insert_with(|| found.into())))
    }
}

/// A wait reads when it succeeds. A trigger supplies the first tasks when their run is created.
fn reads_of(
    dates: &Dates<'_>,
    (own, date): (&Name, &Date),
    task: usize,
    worked_until: LogIndex,
) -> Result<Vec<Read>, String> {
    let (spec, cell, mut reads) = (&date.outline.tasks[task], &date.cells[task], Vec::new());
    let Some(run) = date.holder(cell).filter(|_| !spec.is_hook) else { return Ok(reads) };
    let triggers = run.triggers.iter().filter(|_| spec.needs.is_empty());
    // A task that failed later has still read its previous date, or called its sub-workflow.
    let has_failed = cell.end.is_some_and(TaskEnd::is_failure);
    let waits = spec.inputs.iter().filter(|it| {
        cell.end == Some(TaskEnd::Succeeded) || has_failed && (it.is_call || cell.read < cell.ended)
    });
    let waits = waits.map(|it| (it, if it.is_call { cell.ended } else { cell.read }));
    let added = dates.added_waits(own, run);
    let added = added.get(&spec.id).filter(|_| cell.end == Some(TaskEnd::Succeeded));
    let waits = waits.chain(added.into_iter().flatten().map(|it| (it, cell.ended)));
    let inputs = triggers.map(|it| (it, run.created.index)).chain(waits);
    for (input, index) in inputs {
        let expected_until = (!input.is_optional).then_some(run.created.at);
        let own_date = (input.workflow == *own).then_some(date.at);
        let ranges = if is_previous(&input.window) {
            let of = (&input.workflow, input.task.as_ref(), input.window.as_str());
            let previous = dates.previous(of, (date.at, run.since), |date| date)?;
            let is_later = |run: &RunRecord| run.created.index > index;
            // A date that is being rerun may have been skipped when the task looked back.
            let then = if previous.as_ref().is_some_and(|it| it.runs.iter().any(is_later)) {
                dates.previous(of, (date.at, run.since), |it| it.select(|run| !is_later(run)))?
            } else {
                None
            };
            Vec::from_iter([previous, then].into_iter().flatten().map(|date| instant(date.at)))
        } else {
            window_ranges(&input.window, date.at, run.since, run.outline.timezone.as_deref())
        };
        let rows = dates.rows((own, run), input, index);
        for range in ranges {
            let (workflow, task) = (input.workflow.clone(), input.task.clone());
            let until = input.is_call.then_some(index);
            let span = Span { workflow, task, from: range.start, to: range.end, until };
            reads.push(Read { span, index, worked_until, expected_until, own_date, rows });
        }
    }
    Ok(reads)
}

/// Returns the date without the runs after the last success of one task, or else of any task.
/// Until they succeed, its readers still have the data of that success, which may be stale.
fn as_last_written(date: &Date, task: Option<&Name>) -> Option<Date> {
    let last = date.runs.iter().rposition(|run| {
        run.named_tasks().any(|(spec, it)| {
            task.map_or(!spec.is_hook, |id| spec.is(id))
                && it.part == Part::Executed
                && it.end == Some(TaskEnd::Succeeded)
        })
    })?;
    (last + 1 < date.runs.len()).then(|| Date::fold(date.at, date.runs[..=last].to_vec()))
}

/// Whether the run that ended last has resumed an earlier one, and kept a result that a run in
/// between has damaged.
fn kept_outdated(date: &Date) -> bool {
    let last = date.runs.iter().max_by_key(|run| run.ended.map(|(_, mark)| mark.index));
    last.filter(|run| !run.decides_date()).is_some_and(|run| {
        let alike = date.like(run.run);
        let mut reused = run.named_tasks().filter(|(_, it)| matches!(it.part, Part::Reused(_)));
        reused.any(|(spec, _)| {
            alike.task(spec.id.as_str()).is_some_and(|cell| cell.state == DateState::Failed)
        })
    })
}

/// Whether a user has repeated work that the call had finished by `until`. Other calls and
/// scheduled runs do not count, or two readers would keep making each other stale.
fn was_rerun_after(date: &Date, until: LogIndex) -> bool {
    let end = |run: &RunRecord| run.ended.map(|(_, mark)| mark.index);
    let ended = date.runs.iter().filter(|run| end(run).is_some_and(|end| end <= until));
    let Some(call) =
        ended.max_by_key(|run| end(run)).filter(|run| run.standing() != Standing::Guest)
    else {
        return false;
    };
    let sibling = |run: &RunRecord| run.sibling_call.map(|task| task.run);
    let is_called = |run: &&RunRecord| {
        run.run == call.run || sibling(call).is_some_and(|parent| sibling(run) == Some(parent))
    };
    let called: BTreeSet<_> =
        date.runs.iter().filter(is_called).map(|run| run.params_hash).collect();
    let finished = call.named_tasks().filter(|(_, it)| it.end == Some(TaskEnd::Succeeded));
    let finished: BTreeSet<_> =
        finished.filter(|(spec, _)| !spec.is_hook).map(|(spec, _)| &spec.id).collect();
    let has_succeeded = call.ended.is_some_and(|(end, _)| end == RunEnd::Succeeded);
    date.runs.iter().any(|run| {
        let mut executed = run.named_tasks().filter(|(_, it)| it.part == Part::Executed);
        let repeats = has_succeeded || executed.any(|(spec, _)| finished.contains(&spec.id));
        let has_worked =
            !run.is_idle && !run.was_withdrawn && end(run).is_none_or(|end| end > until);
        *run.is_requested
            && run.standing() != Standing::Guest
            && has_worked
            && repeats
            && called.contains(&run.params_hash)
    })
}

/// Returns the periods in which a date or its task was being rewritten, without a success so far.
fn damaged(date: &Date, task: Option<&Name>) -> Vec<Range<LogIndex>> {
    let runs = date.runs.iter().filter(|run| !run.was_withdrawn && !run.is_idle);
    let periods = runs.filter_map(|run| {
        let read = run.named_tasks().filter(|(it, _)| task.map_or(!it.is_hook, |id| it.is(id)));
        let ends =
            read.filter(|(_, it)| it.part == Part::Executed).filter_map(|(_, it)| match it.end {
                None => Some(LogIndex(u64::MAX)),
                Some(end) => (end.is_failure() && it.has_worked()).then(|| run.end_index(it)),
            });
        Some(run.created.index..ends.max()?)
    });
    periods.collect()
}

/// Returns a task and everything upstream of it, or else all tasks.
fn with_ancestors(date: &Date, task: Option<&Name>) -> Vec<usize> {
    let tasks = &date.outline.tasks;
    let Some(id) = task else { return (0..tasks.len()).collect() };
    let mut open = Vec::from_iter(tasks.iter().position(|task| task.is(id)));
    let mut found = BTreeSet::new();
    while let Some(at) = open.pop() {
        if let Some(task) = tasks.get(at).filter(|_| found.insert(at)) {
            open.extend(task.needs.iter().map(|&need| need as usize));
        }
    }
    found.into_iter().collect()
}

/// Returns when a date or its task first had a result, and when it last produced data. Importing a
/// result changes no data.
fn results(date: &Date, task: Option<&Name>) -> (Option<LogIndex>, Option<LogIndex>) {
    let runs = || date.runs.iter().filter(|run| !run.was_withdrawn);
    let ends = || {
        runs().flat_map(|run| {
            run.named_tasks()
                .filter(move |(spec, _)| task.map_or(!spec.is_hook, |id| spec.is(id)))
                .filter(|(_, found)| found.part == Part::Executed)
                .filter_map(move |(_, found)| {
                    Some((
                        found.end? == TaskEnd::Succeeded && run.standing() != Standing::Imported,
                        run.end_index(found),
                    ))
                })
        })
    };
    let first = match task {
        Some(_) => ends().map(|(_, index)| index).min(),
        None => runs().filter_map(|run| Some(run.ended?.1.index)).min(),
    };
    (first, ends().filter(|(has_produced, _)| *has_produced).map(|(_, index)| index).max())
}
