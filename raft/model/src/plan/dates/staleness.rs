//! Finds the dates whose upstream dates have changed since they were read.
//!
//! A record tells which dates a wait or a trigger read, and at which log index. The read is stale if
//! one of those dates has a later result, or has a stale read itself. Nothing is marked when a date
//! is recomputed, so no mark can be lost in a failover.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::{Dates, window_ranges};
use crate::types::date::{Date, Staleness};
use crate::types::date_record::Part;
use crate::types::id::{LogIndex, Name, UnixMs};
use crate::types::task::TaskEnd;

/// One search reads at most about this many upstream records.
const SEARCH_RECORDS_MAX: usize = 100_000;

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
    /// Dates up to this time count as read even if they had no result yet.
    expected_until: Option<UnixMs>,
    /// The reader's date, if the span is of its own workflow.
    own_date: Option<UnixMs>,
}

/// The facts about an upstream date that its readers need.
struct Upstream {
    at: UnixMs,
    first_result: Option<LogIndex>,
    last_success: Option<LogIndex>,
    is_stale: bool,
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
        let mut search = Search::default();
        let own: Vec<_> =
            dates.iter().map(|date| search.add(workflow, date, 0..date.cells.len())).collect();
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
        for (date, reads) in dates.iter_mut().zip(own) {
            let stale = reads.into_iter().filter_map(|(task, read)| {
                let at = causes[read]?;
                Some((task, Staleness::Upstream(search.reads[read].span.workflow.clone(), at)))
            });
            date.mark_stale(stale.collect());
        }
        Ok(next == search.reads.len())
    }
}

impl Search {
    /// Adds the reads of some tasks of a date. Returns pairs of a task and a read.
    fn add(
        &mut self,
        workflow: &Name,
        date: &Date,
        tasks: impl Iterator<Item = usize>,
    ) -> Vec<(usize, usize)> {
        let mut added = Vec::new();
        for task in tasks {
            for read in reads_of(workflow, date, task) {
                let id = self.ids.entry(read).or_insert_with_key(|read| {
                    self.reads.push(read.clone());
                    self.readers.push(Vec::new());
                    self.reads.len() - 1
                });
                added.push((task, *id));
            }
        }
        added
    }

    /// Returns a date that makes the read stale, or else links the read to those of its dates.
    fn examine(&mut self, dates: &Dates<'_>, id: usize) -> Result<Option<UnixMs>, String> {
        let read = self.reads[id].clone();
        let upstream = self.load(dates, &read.span)?;
        let was_read = |date: &&Upstream| {
            let had_result = date.first_result.is_some_and(|index| index <= read.index);
            read.own_date.is_none_or(|own| date.at < own)
                && (had_result || Some(date.at) <= read.expected_until)
        };
        for date in upstream.iter().filter(was_read) {
            if date.is_stale || date.last_success > Some(read.index) {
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
        if span.until.is_some() && !dates.live(&span.workflow).has_inputs {
            return Ok(found.into());
        }
        dates.scan(&span.workflow, span.from..span.to, |date| {
            let date = date.select(|run| {
                let has_ended = |until| run.ended.is_some_and(|(_, mark)| mark.index <= until);
                run.vars_hash.is_none() && span.until.is_none_or(has_ended)
            });
            let tasks = with_ancestors(&date, span.task.as_ref());
            let is_stale = tasks.iter().any(|&task| date.cells[task].stale.is_some());
            let reads = self.add(&span.workflow, &date, tasks.into_iter());
            let reads = reads.into_iter().map(|(_, read)| read).collect();
            let (first_result, last_success) = results(&date, span.task.as_ref());
            found.push(Upstream { at: date.at, first_result, last_success, is_stale, reads });
        })?;
        Ok(Rc::clone(self.spans.entry(span.clone()).or_insert_with(|| found.into())))
    }
}

/// A wait reads when it succeeds. A trigger supplies the first tasks when their run is created.
fn reads_of(own: &Name, date: &Date, task: usize) -> Vec<Read> {
    let (spec, cell, mut reads) = (&date.outline.tasks[task], &date.cells[task], Vec::new());
    let Some(run) = date.holder(cell).filter(|_| !spec.is_hook) else { return reads };
    let triggers = run.triggers.iter().filter(|_| spec.needs.is_empty());
    let waits = spec.inputs.iter().filter(|_| cell.end == Some(TaskEnd::Succeeded));
    let waits = waits.map(|it| (it, if it.is_call { cell.ended } else { cell.read }));
    let inputs = triggers.map(|it| (it, run.created.index)).chain(waits);
    for (input, index) in inputs {
        let expected_until = (!input.is_optional).then_some(run.created.at);
        let own_date = (input.workflow == *own).then_some(date.at);
        let zone = run.outline.timezone.as_deref();
        for range in window_ranges(&input.window, date.at, run.since, zone) {
            let (workflow, task) = (input.workflow.clone(), input.task.clone());
            let until = input.is_call.then_some(index);
            let span = Span { workflow, task, from: range.start, to: range.end, until };
            reads.push(Read { span, index, expected_until, own_date });
        }
    }
    reads
}

/// Returns a task and everything upstream of it, or else all tasks.
fn with_ancestors(date: &Date, task: Option<&Name>) -> Vec<usize> {
    let tasks = &date.outline.tasks;
    let Some(id) = task else { return (0..tasks.len()).collect() };
    let mut open = Vec::from_iter(tasks.iter().position(|task| task.id == *id));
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
                .filter(move |(spec, _)| task.map_or(!spec.is_hook, |id| spec.id == *id))
                .filter(|(_, found)| found.part == Part::Executed)
                .filter_map(move |(_, found)| {
                    Some((
                        found.end? == TaskEnd::Succeeded && !run.is_imported,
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
