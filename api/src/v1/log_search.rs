//! Searches the logs of a workflow's runs. There is no index, so every search has limits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_model::{ArchivedRun, DurationMs, Name, Outcome, RunId, State, TaskId};
use quorate_wire::suggest::nearest;
use quorate_wire::time::Time;
use quorate_wire::view::{LogGap, LogMatch, LogSearchView, LogStream};
use regex::bytes::{Regex, RegexBuilder};
use tokio::time::{Instant, timeout};

use crate::backend::{READ_BYTES_MAX, ReadError, ReadFrom};
use crate::resource::file::Source;
use crate::resource::listing::{self, Filter};
use crate::server::error::{ApiError, bad_query, no_such_workflow};
use crate::server::log_lines::{Line, Lines};
use crate::server::request::{Path, Query, RequestContext};
use crate::server::response::{ApiResult, found};

const PARAMETERS: [&str; 10] = [
    "text",
    "ignore_case",
    "task",
    "state",
    "created_after",
    "logical_after",
    "logical_before",
    "limit",
    "page_token",
    "stale",
];

const TEXT_BYTES_MAX: usize = 1_000;

/// How much of a line is returned on each side of a match.
const CONTEXT_BYTES: usize = 500;

/// The pieces of a line are joined up to this size.
const LINE_BYTES_MAX: usize = 1024 * 1024;

/// The most matches of one run. A page that has as many takes no further run.
const MATCHES_MAX: usize = 1_000;

/// The time after which a page takes no further run.
const PAGE_TIME: Duration = Duration::from_secs(2);

/// The limits for the logs of one run.
const RUN_TIME: Duration = Duration::from_secs(5);
const RUN_BYTES_MAX: usize = 256 * 1024 * 1024;

pub(super) async fn search(Path(name): Path<Name>, context: RequestContext) -> ApiResult {
    let query = context.query(&PARAMETERS)?;
    let (pattern, task) = (pattern(query)?, query.parsed::<Name>("task")?);
    let filter = Filter::of(&context.caller, query, Some(name.clone()))?.with_children();
    let (limit, position) = (query.limit()?, query.page_position()?);
    context.refresh(query).await?;
    let _permit = context.app.open_stream()?;
    let is_first_page = position.is_none();
    let is_known =
        !is_first_page || context.app.with_state(|state| state.workflows().contains_key(&name));
    let (runs, mut end) = listing::matching(&context, filter, position, limit).await?;
    if runs.is_empty() && end.is_none() && !is_known {
        return Err(no_such_workflow(&name));
    }
    if let Some(task) = task.as_ref().filter(|_| is_first_page) {
        check_task(task.as_str(), &runs)?;
    }
    let (mut view, mut seen, begun) = (LogSearchView::default(), BTreeSet::new(), Instant::now());
    // The items of a loop are searched with their parent.
    let mut runs = runs.into_iter().filter(|one| one.run.items().is_none()).peekable();
    while let Some(run) = runs.next() {
        let mut search =
            Search { context: &context, pattern: &pattern, items: Vec::new(), bytes: 0, gap: None };
        let finished = timeout(RUN_TIME, search.run(&run, task.as_ref(), &mut seen)).await;
        let late = finished.is_err().then(|| format!("stopped after {RUN_TIME:?}"));
        let reason = late.or_else(|| search.limit_reached()).or(search.gap);
        view.incomplete.extend(reason.map(|reason| LogGap { run: run.id, reason }));
        view.items.extend(search.items.into_iter().take(MATCHES_MAX));
        view.runs += 1;
        let is_full = view.items.len() >= MATCHES_MAX || begun.elapsed() >= PAGE_TIME;
        if is_full && runs.peek().is_some() {
            end = Some(listing::position_after(&run));
            break;
        }
    }
    view.next_page_token = query.page(Vec::<()>::new(), end.as_deref()).next_page_token;
    Ok(found(context.app.with_state(State::applied), &view))
}

/// Rejects a task that none of the runs has, because a typing error would look like a clean log.
fn check_task(id: &str, runs: &[ArchivedRun]) -> Result<(), ApiError> {
    let Some(newest) = runs.iter().find(|one| one.run.items().is_none()) else { return Ok(()) };
    if runs.iter().any(|one| one.run.items().is_none() && one.definition.position(id).is_some()) {
        return Ok(());
    }
    let known: Vec<&str> = newest.definition.tasks.iter().map(|spec| spec.id.as_str()).collect();
    Err(bad_query(
        "task",
        format!("the newest matching runs have no task {id:?}{}", nearest(id, &known)),
    ))
}

fn pattern(query: Query<'_>) -> Result<Regex, ApiError> {
    let text = query.one("text")?.unwrap_or_default();
    if !(1..=TEXT_BYTES_MAX).contains(&text.len()) || text.contains('\n') {
        return Err(bad_query("text", format!("must be one line of 1 to {TEXT_BYTES_MAX} bytes")));
    }
    let mut builder = RegexBuilder::new(&regex::escape(text));
    builder.case_insensitive(query.flag("ignore_case")?);
    builder.build().map_err(|error| bad_query("text", error))
}

/// The search of one run and its child runs.
struct Search<'a> {
    context: &'a RequestContext,
    pattern: &'a Regex,
    items: Vec<LogMatch>,
    bytes: usize,
    /// The first log or child run that could not be read.
    gap: Option<String>,
}

impl Search<'_> {
    fn limit_reached(&self) -> Option<String> {
        if self.items.len() > MATCHES_MAX {
            return Some(format!("stopped after {MATCHES_MAX} matches"));
        }
        (self.bytes > RUN_BYTES_MAX).then(|| format!("stopped after {} MiB", RUN_BYTES_MAX >> 20))
    }

    async fn run(&mut self, root: &ArchivedRun, only: Option<&Name>, seen: &mut BTreeSet<RunId>) {
        let mut children = Vec::new();
        if seen.insert(root.id) {
            self.tasks(root, only, &mut children).await;
        }
        while let Some(id) = children.pop().filter(|_| self.limit_reached().is_none()) {
            let child = self.context.app.run(id).ok().flatten();
            match child.filter(|child| self.context.caller.may_read(&child.run.workflow)) {
                Some(child) if seen.insert(id) => self.tasks(&child, None, &mut children).await,
                Some(_) => {}
                None => {
                    self.gap.get_or_insert_with(|| format!("cannot read child run {id}"));
                }
            }
            tokio::task::yield_now().await;
        }
    }

    /// Searches every attempt of a run's tasks, and collects their child runs.
    async fn tasks(&mut self, of: &ArchivedRun, only: Option<&Name>, children: &mut Vec<RunId>) {
        for (position, (task, spec)) in of.run.tasks.iter().zip(&of.definition.tasks).enumerate() {
            if only.is_some_and(|only| *only != spec.id) {
                continue;
            }
            children.extend(task.children.iter().map(|child| child.run));
            let ended = task.attempts.iter().filter(|record| record.outcome != Outcome::Returned);
            let running = task.running_attempt().map(|running| running.attempt);
            let attempts: Vec<_> = ended.map(|record| record.attempt).chain(running).collect();
            for attempt in attempts {
                let source = Source { task: TaskId::new(of.id, position), attempt, artifact: None };
                if let Err(error) = self.log(&source, &spec.id, Time(of.run.logical_time)).await {
                    self.gap.get_or_insert_with(|| format!("task {}: {error}", spec.id));
                }
            }
        }
    }

    async fn log(
        &mut self,
        source: &Source,
        task: &Name,
        logical_time: Time,
    ) -> Result<(), ReadError> {
        let (mut lines, mut open, mut offset) = (Lines::new(0), BTreeMap::new(), 0);
        while self.limit_reached().is_none() {
            let from = ReadFrom::Offset(offset);
            let chunk = source.read(&self.context.app, from, READ_BYTES_MAX, DurationMs(0)).await?;
            offset = chunk.offset + chunk.bytes.len() as u64;
            self.bytes += chunk.bytes.len();
            let is_last = chunk.bytes.is_empty() || offset >= chunk.size;
            let mut pieces = lines.push(&chunk.bytes);
            pieces.extend(is_last.then(|| lines.rest()).flatten());
            let mut whole: Vec<Line> =
                pieces.into_iter().filter_map(|piece| join(&mut open, piece)).collect();
            if is_last {
                whole.extend(std::mem::take(&mut open).into_values());
            }
            self.items.extend(whole.iter().filter_map(|line| {
                Some(LogMatch {
                    line: excerpt(self.pattern, &line.text)?,
                    run: source.task.run,
                    logical_time,
                    task: task.clone(),
                    attempt: source.attempt.0,
                    ts: line.view().ts,
                    stream: line.stream,
                })
            }));
            if is_last {
                break;
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

/// Adds a piece to the open line of its stream. Returns the line once it is complete.
fn join(open: &mut BTreeMap<LogStream, Line>, mut piece: Line) -> Option<Line> {
    if let Some(mut start) = open.remove(&piece.stream) {
        start.text.append(&mut piece.text);
        piece.text = start.text;
    }
    if !piece.partial || piece.text.len() >= LINE_BYTES_MAX {
        return Some(piece);
    }
    open.insert(piece.stream, piece);
    None
}

/// Returns the part of a line around its first match.
fn excerpt(pattern: &Regex, line: &[u8]) -> Option<String> {
    let found = pattern.find(line)?;
    let from = found.start().saturating_sub(CONTEXT_BYTES);
    let to = line.len().min(found.end() + CONTEXT_BYTES);
    let mark = |is_cut: bool| if is_cut { "..." } else { "" };
    let text = String::from_utf8_lossy(&line[from..to]);
    Some(format!("{}{text}{}", mark(from > 0), mark(to < line.len())))
}
