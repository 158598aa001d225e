//! Lists runs, merging the live state with the history.

mod days;
mod sorted;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_model::workflow::Definition;
use quorate_model::{ArchivedRun, Name, Run, RunId, RunSummary, Trigger, UnixMs};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::{RUN_TRIGGERS, RunOrder};
use quorate_wire::time::Time;
use quorate_wire::view::{RunState, RunView};
use uuid::Uuid;

use self::days::Days;
use super::live::LiveQuery;
use super::run;
use super::task::awaits_decision;
use crate::backend::FinishedQuery;
use crate::server::caller::{Caller, Selection};
use crate::server::context::{AppState, live_run};
use crate::server::error::{ApiError, bad_query};
use crate::server::feed::Topic;
use crate::server::long_poll::READ_PARAMETERS;
use crate::server::request::{Query, RequestContext};
use crate::server::response::{ApiResult, found};

/// Finished runs per read when the history cannot apply all filters itself.
const FINISHED_READ: usize = 500;

/// Maximum history reads per page. At this limit the page ends early, and the next page continues
/// the scan.
const FINISHED_READS_MAX: usize = 20;

/// Maximum history reads for a count. Beyond this limit, `total` is omitted.
const COUNT_READS_MAX: usize = 200;

/// Summaries per read from the history.
const SUMMARY_READ: usize = 10_000;

/// Minimum length of a partial run ID.
const ID_PIECE_MIN: usize = 4;

/// The query parameters that select runs.
pub(crate) const FILTER_PARAMETERS: [&str; 16] = [
    "workflow",
    "asking",
    "parent",
    "children",
    "state",
    "trigger",
    "label",
    "retry_of",
    "created_after",
    "created_before",
    "logical_after",
    "logical_before",
    "logical_from",
    "logical_to",
    "skip_imported",
    "id",
];

/// The query parameters that shape the list.
const LIST_PARAMETERS: [&str; 5] = ["tasks", "order_by", "limit", "page_token", "count"];

/// A page of runs, and the position for the next page token if more may follow.
type RunPage = (Vec<ArchivedRun>, Option<Vec<u8>>);

pub(crate) async fn list(
    context: &RequestContext,
    filters: &[&str],
    workflow: Option<Name>,
) -> ApiResult {
    let query = context.query(&[filters, &LIST_PARAMETERS, &READ_PARAMETERS].concat())?;
    let order: RunOrder = query.parsed("order_by")?.unwrap_or_default();
    let mut filter = Filter::of(&context.caller, query, workflow)?;
    let (limit, position) = (query.limit()?, query.page_position()?);
    let index = context.refresh_list(query, Topic::Runs).await?;
    filter.narrow(&context.app)?;
    let app = Arc::clone(&context.app);
    let is_counted = query.flag("count")?;
    let read = move || {
        let listing = Listing { app: &app, filter: &filter, limit };
        let total = is_counted.then(|| listing.count()).transpose()?.flatten();
        Ok((listing.page_in(order, position.as_deref())?, total))
    };
    let ((runs, end), total) = blocking(read).await?;
    let view = if query.flag("tasks")? { RunView::with_tasks } else { RunView::brief };
    let page = query.page(runs.iter().map(view).collect(), end.as_deref());
    Ok(found(index, &Page { total, ..page }))
}

/// Returns a page of at most 1,000 matching runs, newest first. At the scan limit, the page is
/// short and has an end position.
pub(crate) async fn matching(
    context: &RequestContext,
    mut filter: Filter,
    position: Option<Vec<u8>>,
    limit: usize,
) -> Result<RunPage, ApiError> {
    filter.narrow(&context.app)?;
    let app = Arc::clone(&context.app);
    blocking(move || {
        let listing = Listing { app: &app, filter: &filter, limit };
        listing.page_in(RunOrder::default(), position.as_deref())
    })
    .await
}

/// Returns the position from which [`matching`] continues after a run.
pub(crate) fn position_after(found: &ArchivedRun) -> Vec<u8> {
    SortKey::of(found).bytes().to_vec()
}

async fn blocking<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    let broken = |error| ApiError::new(Code::Internal, format!("cannot list runs: {error}"));
    tokio::task::spawn_blocking(read).await.map_err(broken)?
}

/// Returns the newest runs whose ID starts or ends with `piece`, or none if `piece` is invalid.
pub(crate) async fn by_id(context: &RequestContext, piece: &str, limit: usize) -> Vec<ArchivedRun> {
    let (app, caller) = (&context.app, context.caller.clone());
    if let Ok(id) = Uuid::try_parse(piece) {
        let found = app.run(RunId(id)).ok().flatten();
        return found
            .filter(|found| caller.may_learn_of(&found.run.workflow))
            .into_iter()
            .collect();
    }
    let Ok(piece) = digits(piece) else { return Vec::new() };
    let filter = Filter { caller, id: Some(piece), children: true, ..Filter::default() };
    let app = Arc::clone(app);
    let read = move || Listing { app: &app, filter: &filter, limit }.page(None);
    let read = tokio::task::spawn_blocking(read).await;
    read.ok().and_then(Result::ok).map(|(runs, _)| runs).unwrap_or_default()
}

/// A run's sort key: creation time, then ID. It never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SortKey(UnixMs, RunId);

impl SortKey {
    fn of(found: &ArchivedRun) -> Self {
        Self(found.run.created.at, found.id)
    }

    fn of_summary(summary: &RunSummary) -> Self {
        Self(summary.created_at, summary.run)
    }

    fn bytes(self) -> [u8; 24] {
        let mut bytes = [0; 24];
        bytes[..8].copy_from_slice(&self.0.0.to_be_bytes());
        bytes[8..].copy_from_slice(self.1.0.as_bytes());
        bytes
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let (at, id) = bytes.split_first_chunk()?;
        let id = Uuid::from_slice(id).ok()?;
        Some(Self(UnixMs(u64::from_be_bytes(*at)), RunId(id)))
    }
}

/// A label filter. A label matches any of its listed values.
pub(crate) type Labels = BTreeMap<Name, Vec<String>>;

/// Parses the `label` parameters.
pub(crate) fn labels(query: Query<'_>) -> Result<Labels, ApiError> {
    let mut labels = Labels::new();
    for label in query.all("label") {
        let (name, value) = label
            .split_once('=')
            .ok_or_else(|| bad_query("label", "must have the form NAME=VALUE"))?;
        labels.entry(parse("label", name)?).or_default().push(value.to_owned());
    }
    Ok(labels)
}

/// Whether `labels` matches every label of the filter.
pub(crate) fn labels_match(labels: &BTreeMap<Name, String>, wanted: &Labels) -> bool {
    wanted.iter().all(|(name, values)| labels.get(name).is_some_and(|value| values.contains(value)))
}

/// A run must match every filter. Within one filter, any value matches.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    /// Only runs that this caller may read.
    caller: Caller,
    workflows: Vec<Name>,
    states: Vec<RunState>,
    /// Values from [`RUN_TRIGGERS`].
    triggers: Vec<String>,
    labels: Labels,
    created_after: Option<Time>,
    created_before: Option<Time>,
    logical_after: Option<Time>,
    logical_before: Option<Time>,
    days: Days,
    /// Leave out the results of another scheduler.
    skip_imported: bool,
    /// Prefix or suffix of the ID, in hexadecimal digits.
    id: Option<String>,
    /// Only runs with a task that waits for approval or a manual decision.
    asking: bool,
    /// Only reruns of this run.
    retry_of: Option<RunId>,
    /// Only runs started by tasks of this run.
    parent: Option<RunId>,
    /// Whether the request selects no namespace, so that its client may not know full names.
    is_unstated: bool,
    /// Include child runs that a task of another run waits for.
    children: bool,
}

impl Filter {
    /// Reads the [`FILTER_PARAMETERS`] of a query.
    pub(crate) fn of(
        caller: &Caller,
        query: Query<'_>,
        workflow: Option<Name>,
    ) -> Result<Self, ApiError> {
        let workflows = query.all("workflow").map(|text| caller.parse_name("workflow", text));
        let mut workflows = workflows.collect::<Result<Vec<_>, _>>()?;
        workflows.extend(workflow);
        workflows.iter().try_for_each(|name| caller.check_readable(name))?;
        let triggers: Vec<String> = query.all("trigger").map(str::to_owned).collect();
        if !triggers.iter().all(|one| RUN_TRIGGERS.contains(&one.as_str())) {
            let why = format!("must be one of {}", RUN_TRIGGERS.join(", "));
            return Err(bad_query("trigger", why));
        }
        let id = query.one("id")?.map(digits).transpose()?;
        let parent = query.parsed("parent")?;
        let asking = query.flag("asking")?;
        // A lookup by ID or parent, or for pending approvals, must also find child runs.
        let named = id.is_some() || parent.is_some();
        let children = named || asking || query.flag("children")?;
        let retry_of: Option<RunId> = query.parsed("retry_of")?;
        let is_lookup = named || retry_of.is_some() || !workflows.is_empty();
        if !is_lookup && caller.selection != Selection::All {
            caller.check_role(caller.namespace().as_str())?;
        }
        let days = Days::of(query)?;
        let bounds = days.bounds();
        Ok(Self {
            caller: if is_lookup { caller.everywhere() } else { caller.clone() },
            workflows,
            states: query.each("state")?,
            triggers,
            labels: labels(query)?,
            created_after: query.time("created_after")?,
            created_before: query.time("created_before")?,
            logical_after: query.time("logical_after")?.max(bounds.start),
            logical_before: query.time("logical_before")?.into_iter().chain(bounds.end).min(),
            days,
            skip_imported: query.flag("skip_imported")?,
            id,
            asking,
            retry_of,
            parent,
            is_unstated: caller.selection == Selection::Unstated,
            children,
        })
    }

    /// Filters by these states, unless the query names states itself.
    pub(crate) fn or_states(self, states: &[RunState]) -> Self {
        if self.states.is_empty() { Self { states: states.to_vec(), ..self } } else { self }
    }

    /// Includes the runs that a task of another run waits for.
    pub(crate) fn with_children(self) -> Self {
        Self { children: true, ..self }
    }

    /// Narrows a `retry_of` scan: a rerun is newer than the original and has the same workflow.
    fn narrow(&mut self, app: &AppState) -> Result<(), ApiError> {
        let Some(earlier) = self.retry_of else { return Ok(()) };
        let earlier = app.run(earlier)?.filter(|found| self.caller.may_read(&found.run.workflow));
        let Some(earlier) = earlier else { return Ok(()) };
        if self.workflows.is_empty() {
            self.workflows.push(earlier.run.workflow.clone());
        }
        self.created_after = self.created_after.max(Some(Time(earlier.run.created.at)));
        Ok(())
    }

    fn matches(&self, id: RunId, run: &Run, definition: &Definition) -> bool {
        let state = RunState::from(run);
        self.caller.lists(&run.workflow)
            && (self.workflows.is_empty() || self.workflows.contains(&run.workflow))
            && (self.children || !run.is_part_of_parent())
            && (self.states.is_empty() || self.states.contains(&state))
            && (self.triggers.is_empty() || self.triggers.contains(&run.trigger.to_string()))
            && self.times_match(run.created.at, run.logical_time)
            && self.days.contains(run.logical_time, definition)
            && !(self.skip_imported && run.is_imported())
            && labels_match(&run.labels, &self.labels)
            && self.retry_of.is_none_or(
                |earlier| matches!(run.trigger, Trigger::Retry { of, .. } if of == earlier),
            )
            && self.id.as_ref().is_none_or(|piece| {
                let mut buffer = Uuid::encode_buffer();
                let id = id.0.simple().encode_lower(&mut buffer);
                id.starts_with(piece) || id.ends_with(piece)
            })
            && (!self.asking || run.tasks.iter().any(awaits_decision))
    }

    fn times_match(&self, created: UnixMs, logical: UnixMs) -> bool {
        !self.is_too_old(created)
            && self.created_before.is_none_or(|Time(before)| created < before)
            && self.logical_after.is_none_or(|Time(after)| logical >= after)
            && self.logical_before.is_none_or(|Time(before)| logical < before)
    }

    /// Whether a scan from newest to oldest can stop at this creation time.
    fn is_too_old(&self, created: UnixMs) -> bool {
        self.created_after.is_some_and(|Time(after)| created < after)
    }

    /// Returns the names or patterns to read from the history. The scan must not touch runs that
    /// the caller may not read, because a page token holds the ID of the last run scanned.
    fn history_workflows(&self, app: &AppState) -> Vec<String> {
        if self.workflows.is_empty()
            && let Some(patterns) = app.with_state(|state| self.caller.listed_patterns(state))
        {
            return patterns.iter().map(ToString::to_string).collect();
        }
        self.workflows.iter().map(ToString::to_string).collect()
    }

    /// Whether the history and its summaries are enough to apply all of the filters.
    fn is_known_to_history(&self) -> bool {
        self.labels.is_empty()
            && self.triggers.is_empty()
            && self.id.is_none()
            && self.retry_of.is_none()
            && self.days.is_unset()
            && !self.skip_imported
    }

    fn live_query(&self) -> LiveQuery<'_> {
        let Self { caller, workflows, states, children, asking, .. } = self;
        LiveQuery { caller, workflows, states, children: *children, asking: *asking }
    }

    /// Whether [`live_query`](Self::live_query) applies all of the filters.
    fn is_known_to_live_index(&self) -> bool {
        let times =
            [self.created_after, self.created_before, self.logical_after, self.logical_before];
        self.is_known_to_history() && times.iter().all(Option::is_none)
    }

    /// Whether no finished run can match.
    fn is_for_live_only(&self) -> bool {
        let is_open = !self.states.is_empty() && !self.states.iter().any(|s| s.is_final());
        self.asking || is_open
    }
}

fn parse<T: std::str::FromStr<Err: std::fmt::Display>>(
    name: &str,
    text: &str,
) -> Result<T, ApiError> {
    text.parse().map_err(|error| bad_query(name, error))
}

fn digits(text: &str) -> Result<String, ApiError> {
    let digits = text.replace('-', "").to_ascii_lowercase();
    let fits = (ID_PIECE_MIN..=32).contains(&digits.len());
    if fits && digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        Ok(digits)
    } else {
        let why = format!("must be {ID_PIECE_MIN} to 32 hexadecimal digits of a run ID");
        Err(bad_query("id", why))
    }
}

/// The query for one page of runs.
#[derive(Clone, Copy)]
struct Listing<'a> {
    app: &'a AppState,
    filter: &'a Filter,
    limit: usize,
}

impl Listing<'_> {
    /// Returns the page that follows the position in a page token.
    fn page_in(self, order: RunOrder, position: Option<&[u8]>) -> Result<RunPage, ApiError> {
        if order == RunOrder::default() {
            let (runs, end) = self.page_of(position.and_then(SortKey::read))?;
            return Ok((runs, end.map(|end| end.bytes().to_vec())));
        }
        let (runs, end) = self.sorted_page(order, position.and_then(|at| at.try_into().ok()))?;
        Ok((runs, end.map(Vec::from)))
    }

    fn unlimited(self) -> Self {
        Self { limit: usize::MAX - 1, ..self }
    }

    /// Returns the runs older than `before`, newest first, and the page's end if more follow.
    fn page_of(
        self,
        before: Option<SortKey>,
    ) -> Result<(Vec<ArchivedRun>, Option<SortKey>), ApiError> {
        match self.filter.parent {
            Some(parent) => self.children(parent, before),
            None => self.page(before),
        }
    }

    /// Lists the matching child runs of `parent`, whose tasks record all of them.
    fn children(
        self,
        parent: RunId,
        before: Option<SortKey>,
    ) -> Result<(Vec<ArchivedRun>, Option<SortKey>), ApiError> {
        let around = run::find(self.app, parent)?;
        if !self.filter.caller.may_read(&around.run.workflow) {
            return Err(ApiError::no_such_run(parent));
        }
        let tasks = around.run.tasks.iter().flat_map(|task| &task.children);
        let mut places: Vec<SortKey> =
            tasks.map(|child| SortKey(child.begun.at, child.run)).collect();
        let calls = around.run.tasks.iter().flat_map(|task| task.calls());
        for step in calls.filter(|call| call.attempt.0 > 0).filter_map(|call| *call.step) {
            places.extend(self.app.run(step)?.as_ref().map(SortKey::of));
        }
        places.retain(|&place| before.is_none_or(|before| place < before));
        places.sort_unstable_by(|one, other| other.cmp(one));
        let knows_full_names = !self.filter.is_unstated || around.run.workflow.is_full();
        let mut page = Vec::new();
        for SortKey(_, id) in places {
            // A child that the parent did not wait for may have been deleted already.
            let found = self
                .app
                .run(id)?
                .filter(|found| self.filter.matches(id, &found.run, &found.definition));
            page.extend(found.filter(|found| knows_full_names || !found.run.workflow.is_full()));
            if page.len() > self.limit {
                page.truncate(self.limit);
                let end = page.last().map(SortKey::of);
                return Ok((page, end));
            }
        }
        Ok((page, None))
    }

    fn page(
        self,
        before: Option<SortKey>,
    ) -> Result<(Vec<ArchivedRun>, Option<SortKey>), ApiError> {
        // Read live runs first. A run archived in between then appears in both, not in neither.
        let mut runs = self.live(before);
        let stopped =
            if self.filter.is_for_live_only() { None } else { self.finished(before, &mut runs)? };
        if let Some(stopped) = stopped {
            runs.retain(|&place, _| place >= stopped);
        }
        let mut page: Vec<ArchivedRun> = runs.into_values().rev().collect();
        let more = page.len() > self.limit;
        page.truncate(self.limit);
        let end = if more { page.last().map(SortKey::of) } else { stopped };
        Ok((page, end))
    }

    /// Collects matching live runs, up to one more than the page size.
    fn live(self, before: Option<SortKey>) -> BTreeMap<SortKey, ArchivedRun> {
        let mut runs = BTreeMap::new();
        let before = before.map(|SortKey(at, id)| (at, id));
        self.filter.live_query().visit(self.app, before, |state, id, run| {
            if self.filter.matches(id, run, state.definition(run.definition)) {
                runs.extend(live_run(state, id).map(|found| (SortKey::of(&found), found)));
            }
            if runs.len() > self.limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        runs
    }

    /// Adds finished runs until the page overflows. Returns the position reached if it hits the
    /// read limit first.
    fn finished(
        self,
        before: Option<SortKey>,
        runs: &mut BTreeMap<SortKey, ArchivedRun>,
    ) -> Result<Option<SortKey>, ApiError> {
        let mut before = self.newest(before);
        let mut found = 0;
        for _ in 0..FINISHED_READS_MAX {
            let (batch, reached) = self.read(before)?;
            found += batch.len();
            runs.extend(batch.into_iter().map(|run| (SortKey::of(&run), run)));
            if reached.is_none() || found > self.limit {
                return Ok(None);
            }
            before = reached;
        }
        Ok(before)
    }

    /// Returns the position from which to scan the history backwards.
    fn newest(self, before: Option<SortKey>) -> Option<SortKey> {
        let newest = self.filter.created_before.map(|Time(at)| SortKey(at, RunId::default()));
        before.into_iter().chain(newest).min()
    }

    /// Reads a batch from the history. Returns the matches, and the position reached unless the
    /// scan is complete.
    fn read(
        self,
        before: Option<SortKey>,
    ) -> Result<(Vec<ArchivedRun>, Option<SortKey>), ApiError> {
        let query = self.finished_query(before);
        if self.filter.logical_after.or(self.filter.logical_before).is_some() {
            // Most runs are outside the range, and a summary is much cheaper to read than a run.
            let (mut summaries, mut reached) = self.read_summaries(before)?;
            if summaries.len() > query.limit {
                summaries.truncate(query.limit);
                reached = summaries.last().map(SortKey::of_summary);
            }
            let runs = summaries.iter().filter_map(|one| self.load_match(one.run).transpose());
            return Ok((runs.collect::<Result<_, _>>()?, reached));
        }
        let mut batch = self.app.backend.finished_runs(&query)?;
        let is_last = batch.len() < query.limit;
        let last = batch.last().map(SortKey::of);
        batch.retain(|run| self.filter.matches(run.id, &run.run, &run.definition));
        Ok((batch, last.filter(|last| !is_last && !self.filter.is_too_old(last.0))))
    }

    /// Like [`read`](Self::read), but returns the summaries of the runs that may match.
    fn read_summaries(
        self,
        before: Option<SortKey>,
    ) -> Result<(Vec<RunSummary>, Option<SortKey>), ApiError> {
        let query = FinishedQuery { limit: SUMMARY_READ, ..self.finished_query(before) };
        let mut batch = self.app.backend.finished_summaries(&query)?;
        let is_last = batch.len() < query.limit;
        let last = batch.last().map(SortKey::of_summary);
        batch.retain(|one| self.filter.times_match(one.created_at, one.logical_time));
        Ok((batch, last.filter(|last| !is_last && !self.filter.is_too_old(last.0))))
    }

    /// Loads a run from the history. Returns `None` if it does not match or was just deleted.
    fn load_match(self, id: RunId) -> Result<Option<ArchivedRun>, ApiError> {
        Ok(self
            .app
            .backend
            .finished_run(id)?
            .filter(|found| self.filter.matches(id, &found.run, &found.definition)))
    }

    /// Counts the matching runs on all pages. Returns `None` if there are too many to count.
    fn count(self) -> Result<Option<u64>, ApiError> {
        let all = self.unlimited();
        if let Some(parent) = self.filter.parent {
            return Ok(Some(all.children(parent, None)?.0.len() as u64));
        }
        if self.filter.is_for_live_only() && self.filter.is_known_to_live_index() {
            return Ok(Some(self.filter.live_query().count(self.app) as u64));
        }
        let live = all.live(None);
        let mut count = live.len();
        let mut before = self.newest(None);
        if self.filter.is_for_live_only() {
            return Ok(Some(count as u64));
        }
        for _ in 0..COUNT_READS_MAX {
            let some = Self { limit: FINISHED_READ - 1, ..self };
            let (batch, reached) = some.read(before)?;
            count += batch.iter().filter(|run| !live.contains_key(&SortKey::of(run))).count();
            if reached.is_none() {
                return Ok(Some(count as u64));
            }
            before = reached;
        }
        Ok(None)
    }

    fn finished_query(self, before: Option<SortKey>) -> FinishedQuery {
        FinishedQuery {
            before: before.map(|SortKey(at, id)| (at, id)),
            workflows: self.filter.history_workflows(self.app),
            children: self.filter.children,
            ends: self.filter.states.iter().filter_map(|state| state.end()).collect(),
            limit: if self.filter.is_known_to_history() { self.limit + 1 } else { FINISHED_READ },
        }
    }
}
