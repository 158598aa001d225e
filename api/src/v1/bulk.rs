//! Bulk actions: rerun, cancel or delete several runs in one request.
//!
//! Each run gets the command of the single-run route, and is committed on its own with its own
//! idempotency key. Authorization, safeguards, limits and audit records therefore apply per run.
//!
//! A filter is accepted only in a dry run, and the action itself takes IDs. It therefore cannot
//! reach a run that was not previewed, such as one that it has just created.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use quorate_model::command::{CancelRun, StartRun};
use quorate_model::format::{Feature, Since};
use quorate_model::{
    ArchivedRun, Command, DurationMs, IdempotencyKey, Name, Reply, Run, RunId, Trigger, UnixMs,
};
use quorate_spec::Warning;
use quorate_wire::error::{Code, ValidationIssue};
use quorate_wire::header::IDEMPOTENCY_KEY;
use quorate_wire::request::{
    Attribution, BULK_RUNS_MAX, BulkCancelOptions, BulkRequest, BulkRetryOptions, CancelOptions,
    Empty, RetryOptions, RetryRunRequest, RetryScope,
};
use quorate_wire::view::{BulkItem, BulkOutcome, BulkReport, RunState};
use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use crate::planning::date_check;
use crate::planning::deletion::plan_delete;
use crate::planning::issue::{drop_accepted, drop_accepted_from_plan};
use crate::planning::latest::newer_than;
use crate::planning::rerun::checked_rerun;
use crate::planning::safeguard::Safeguard;
use crate::resource::date;
use crate::resource::listing::{self, FILTER_PARAMETERS, Filter};
use crate::resource::run::{explain_not_found, grace_period};
use crate::server::body::invalid;
use crate::server::context::AppState;
use crate::server::error::{ApiError, bad_query, mark_replayed};
use crate::server::refusals;
use crate::server::request::{Query, RequestContext, WriteRequest, bulk_key};
use crate::server::response::ApiResult;

/// The errors which mean that the action does not apply to a run.
const SKIPPED: [Code; 4] =
    [Code::RunGoesOn, Code::RunEnded, Code::NothingFailed, Code::AlreadyRerun];

pub(super) async fn retry(write: WriteRequest) -> ApiResult {
    let (request, options) = write.fields()?;
    respond(write, request, Action::Retry(options)).await
}

pub(super) async fn cancel(write: WriteRequest) -> ApiResult {
    let (request, BulkCancelOptions { force, grace, by, reason, .. }) = write.fields()?;
    let grace = grace_period(CancelOptions { force, grace })?;
    respond(write, request, Action::Cancel(Attribution { by, reason }, grace)).await
}

pub(super) async fn delete(write: WriteRequest) -> ApiResult {
    let (request, Empty {}) = write.fields()?;
    respond(write, request, Action::Delete).await
}

#[derive(Clone, Debug)]
enum Action {
    Retry(BulkRetryOptions),
    /// With the grace period.
    Cancel(Attribution, Option<DurationMs>),
    Delete,
}

impl Action {
    /// Returns the states to select if a filter names none.
    fn states(&self) -> &'static [RunState] {
        use RunState::{Cancelled, Failed, Paused, Queued, Running, Succeeded, TimedOut};
        match self {
            Self::Retry(BulkRetryOptions { scope: Some(RetryScope::All), .. }) | Self::Delete => {
                &[Succeeded, Failed, Cancelled, TimedOut]
            }
            Self::Retry(_) => &[Failed, Cancelled, TimedOut],
            Self::Cancel(..) => &[Queued, Running, Paused],
        }
    }

    fn route(&self) -> &'static str {
        match self {
            Self::Retry(_) => "/v1/bulk/runs/retry",
            Self::Cancel(..) => "/v1/bulk/runs/cancel",
            Self::Delete => "/v1/bulk/runs/delete",
        }
    }

    /// Hashes the action without its runs, so that one idempotency key can cover several requests.
    fn request_hash(&self) -> u64 {
        let options = match self {
            Self::Retry(options) => {
                // The runs that were refused may be sent again with consent.
                let mut options = options.clone();
                options.repeat_successes = false;
                json!(options)
            }
            Self::Cancel(attribution, grace) => json!([attribution, grace]),
            Self::Delete => json!(null),
        };
        xxh3_64(format!("{} {options}", self.route()).as_bytes())
    }
}

/// A requested run. `None` if it does not exist or the caller may not read it.
type Target = (RunId, Option<ArchivedRun>);

async fn respond(write: WriteRequest, request: BulkRequest, action: Action) -> ApiResult {
    let (context, key) = (write.context.clone(), write.key.clone());
    // The log deduplicates each run's command, so a repeated request need not wait for this one.
    drop(write);
    let parameters = [&FILTER_PARAMETERS[..], &["page_token"]].concat();
    let query = context.query(&parameters)?;
    let (targets, end) = match request.runs {
        Some(runs) => {
            if let Some(name) = parameters.iter().find(|name| query.all(name).next().is_some()) {
                return Err(bad_query(name, "cannot be combined with the field `runs`"));
            }
            (named(&context, runs).await?, None)
        }
        None if request.dry_run => filtered(&context, query, &action).await?,
        None => {
            let why = "a value is required; to act on a filter, send it with `dry_run` first, and \
                       then send the IDs of the selected runs";
            return Err(invalid("runs", why));
        }
    };
    let batch = Batch::new(&context, key, action, &targets).await?;
    let (items, is_replayed) = batch.each(&targets, request.dry_run).await;
    let mut report =
        if request.dry_run { BulkReport::sorted(items) } else { BulkReport::of(items) };
    report.next_page_token = query.page(Vec::<()>::new(), end.as_deref()).next_page_token;
    let mut response = Json(report).into_response();
    if is_replayed {
        mark_replayed(response.headers_mut());
    }
    Ok(response)
}

/// Reads the runs with these IDs, each once.
async fn named(context: &RequestContext, mut runs: Vec<RunId>) -> Result<Vec<Target>, ApiError> {
    if runs.len() > BULK_RUNS_MAX {
        let why = format!(
            "{} runs exceed the limit of {BULK_RUNS_MAX} per request; send them in several requests",
            runs.len()
        );
        return Err(invalid("runs", why));
    }
    let mut seen = BTreeSet::new();
    runs.retain(|&id| seen.insert(id));
    context.app.backend.catch_up().await?;
    let caller = context.caller.clone();
    read_history(&context.app, move |app| {
        let read = |id| Ok((id, app.run(id)?.filter(|found| caller.may_read(&found.run.workflow))));
        runs.into_iter().map(read).collect()
    })
    .await
}

/// Reads a page of the runs that match the query, and the position at which it ends.
async fn filtered(
    context: &RequestContext,
    query: Query<'_>,
    action: &Action,
) -> Result<(Vec<Target>, Option<Vec<u8>>), ApiError> {
    let filter = Filter::of(&context.caller, query, None)?.or_states(action.states());
    let position = query.page_position()?;
    context.app.backend.catch_up().await?;
    let (runs, end) = listing::matching(context, filter, position, BULK_RUNS_MAX).await?;
    Ok((runs.into_iter().map(|found| (found.id, Some(found))).collect(), end))
}

/// Runs a closure that reads from disk on a thread that may block.
async fn read_history<T: Send + 'static>(
    app: &Arc<AppState>,
    read: impl FnOnce(&AppState) -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    let app = Arc::clone(app);
    let result = tokio::task::spawn_blocking(move || read(&app)).await;
    result.map_err(|error| ApiError::new(Code::Internal, format!("cannot read runs: {error}")))?
}

/// Returns the run that `run` repeats, if it is a rerun.
fn original_of(run: &Run) -> Option<RunId> {
    if let Trigger::Retry { of, .. } = run.trigger { Some(of) } else { None }
}

/// Maps each run to the newest run of its family, unless it is that run. A family is a run with all
/// direct and indirect reruns of it. They share the workflow and the logical date, so an index of
/// the history names the few runs to read.
fn find_reruns(app: &AppState, runs: &[Arc<Run>]) -> Result<BTreeMap<RunId, RunId>, ApiError> {
    let mut workflows: BTreeMap<&Name, (UnixMs, BTreeSet<UnixMs>)> = BTreeMap::new();
    for run in runs {
        // The family of a rerun includes older runs.
        let start = if original_of(run).is_some() { UnixMs(0) } else { run.created.at };
        let (since, dates) =
            workflows.entry(&run.workflow).or_insert_with(|| (start, BTreeSet::new()));
        *since = start.min(*since);
        dates.insert(run.logical_time);
    }
    let link = |id: RunId, run: &Run| Some((run.created.index.0, id, original_of(run)?));
    let mut links: BTreeSet<(u64, RunId, RunId)> = BTreeSet::new();
    for (workflow, (since, dates)) in workflows {
        // Read live runs first. A run archived in between then appears in both, not in neither.
        app.with_state(|state| {
            links.extend(state.runs_of(workflow.as_str()).filter_map(|(id, run)| link(id, run)));
        });
        let summaries = app.backend.courses(workflow, since)?;
        for summary in summaries.iter().filter(|summary| dates.contains(&summary.logical_time)) {
            let found = app.backend.finished_run(summary.run)?;
            links.extend(found.and_then(|found| link(found.id, &found.run)));
        }
    }
    // The links are in the order of creation, so an original comes before its reruns.
    let (mut roots, mut newest) = (BTreeMap::<RunId, RunId>::new(), BTreeMap::new());
    for (_, rerun, original) in links {
        let root = *roots.entry(original).or_insert(original);
        roots.insert(rerun, root);
        newest.insert(root, rerun);
    }
    let pairs = roots.into_iter().filter_map(|(run, root)| Some((run, *newest.get(&root)?)));
    Ok(pairs.filter(|(run, newest)| run != newest).collect())
}

/// An action, with the facts that it needs about all of its runs.
struct Batch {
    /// The request, without a body or an idempotency key.
    write: WriteRequest,
    /// The start of each run's idempotency key, and the hash of the action.
    key: Option<(String, u64)>,
    action: Action,
    runs: BTreeSet<RunId>,
    /// The newest run of the family or the date of each run that is skipped as already rerun.
    reruns: BTreeMap<RunId, RunId>,
}

impl Batch {
    async fn new(
        context: &RequestContext,
        key: Option<IdempotencyKey>,
        action: Action,
        targets: &[Target],
    ) -> Result<Self, ApiError> {
        let found = || targets.iter().filter_map(|(_, found)| found.as_ref());
        let mut reruns = BTreeMap::new();
        if matches!(action, Action::Retry(BulkRetryOptions { again: false, .. })) {
            let runs: Vec<_> = found().map(|found| Arc::clone(&found.run)).collect();
            reruns = read_history(&context.app, move |app| find_reruns(app, &runs)).await?;
            let others = found().filter(|found| !reruns.contains_key(&found.id)).cloned().collect();
            reruns.extend(date::superseded(&context.app, others).await?);
        }
        let mut context = context.clone();
        context.headers.remove(IDEMPOTENCY_KEY);
        let write = WriteRequest::new(context, Bytes::new()).await?;
        let key = key.map(|key| (bulk_key(&key.key, ""), action.request_hash()));
        Ok(Self { write, key, action, runs: found().map(|found| found.id).collect(), reruns })
    }

    /// Returns the idempotency key of one run's command.
    fn key_of(&self, run: RunId) -> Option<IdempotencyKey> {
        let (key, request_hash) = self.key.clone()?;
        Some(IdempotencyKey { key: format!("{key}/{run}"), request_hash })
    }

    /// Previews or performs the action for one run after the other, so that reruns queue in order.
    /// Also returns whether the request only replayed the results of an earlier request.
    async fn each(&self, targets: &[Target], is_dry: bool) -> (Vec<BulkItem>, bool) {
        let (mut has_replay, mut has_change) = (false, false);
        let mut items = BTreeMap::new();
        // Without a leader, every remaining run would wait for its own timeout.
        let mut outage: Option<ApiError> = None;
        let mut order: Vec<_> = targets.iter().enumerate().collect();
        if matches!(self.action, Action::Cancel(..)) {
            // Cancelling a running run frees its slot, which would start a queued run.
            order.sort_by_key(|(_, (_, found))| {
                !found.as_ref().is_some_and(|it| it.run.is_queued())
            });
        }
        for (position, (id, found)) in order {
            let mut item = BulkItem::new(*id, found.as_ref().filter(|_| is_dry));
            let described = found.as_ref().filter(|_| is_dry);
            item.newer_version =
                described.and_then(|it| newer_than(&self.write.context.app, &it.run));
            let command = match found {
                Some(found) => self.plan(found, is_dry, &mut item.warnings).await,
                None => Err(ApiError::no_such_run(*id)),
            };
            let result = match &outage {
                Some(failure) => Err(failure.clone()),
                None if is_dry => self.preview(command).await.map(|()| false),
                None => self.commit(&mut item, command).await,
            };
            has_replay |= result.as_ref().map_or_else(|failure| failure.replayed, |is| *is);
            has_change |= matches!(result, Ok(false));
            if let Err(failure) = result {
                if failure.code.is_retryable() && outage.is_none() {
                    let detail =
                        format!("not attempted after an earlier error: {}", failure.detail);
                    outage = Some(ApiError::new(failure.code, detail));
                }
                self.explain(&mut item, failure);
            }
            items.insert(position, item);
            tokio::task::yield_now().await;
        }
        (items.into_values().collect(), has_replay && !has_change)
    }

    async fn preview(&self, command: Result<Command, ApiError>) -> Result<(), ApiError> {
        let RequestContext { app, caller, .. } = &self.write.context;
        caller.check_scope(app, &command?).await
    }

    /// Commits the command of one run. Returns whether the result was replayed.
    async fn commit(
        &self,
        item: &mut BulkItem,
        command: Result<Command, ApiError>,
    ) -> Result<bool, ApiError> {
        let RequestContext { app, caller, .. } = &self.write.context;
        let mut write = self.write.clone();
        write.key = self.key_of(item.id);
        let applied = write.commit(command).await.map_err(|failure| {
            refusals::record(
                &app.refusals,
                failure.code,
                caller.asker.clone(),
                self.action.route(),
            );
            // A run that the caller may not read must stay "not found".
            let is_readable = self.runs.contains(&item.id);
            if is_readable { explain_not_found(app, item.id, failure) } else { failure }
        })?;
        item.outcome = BulkOutcome::Done;
        if let Reply::RunStarted { run, .. } = applied.reply {
            item.rerun = Some(run);
        }
        Ok(applied.replayed)
    }

    fn explain(&self, item: &mut BulkItem, failure: ApiError) {
        let ApiError { code, detail, .. } = failure;
        let is_skipped = SKIPPED.contains(&code);
        item.outcome = if is_skipped { BulkOutcome::Skipped } else { BulkOutcome::Failed };
        item.rerun = self.reruns.get(&item.id).copied().filter(|_| code == Code::AlreadyRerun);
        item.code = Some(code.text().to_owned());
        // The single-run message repeats the ID, which is too long for a list.
        let is_short = code == Code::NothingFailed;
        item.detail = Some(if is_short { "no failed tasks".to_owned() } else { detail });
        item.retryable = code.is_retryable();
        item.warnings.clear();
    }

    /// Builds and checks the command for one run. Keeps the `warnings` about its earlier results.
    async fn plan(
        &self,
        found: &ArchivedRun,
        is_dry: bool,
        warnings: &mut Vec<ValidationIssue>,
    ) -> Result<Command, ApiError> {
        let command = self.command(found, is_dry, warnings)?;
        if let Command::StartRun(start) = &command {
            warnings.extend(date_check::check(&self.write.context, start).await?);
        }
        warnings.retain(|it| it.repeats_success() || it.warning() == Some(Warning::OutdatedResult));
        let filter = if is_dry { drop_accepted_from_plan } else { drop_accepted };
        filter(warnings, &found.definition.source);
        Ok(command)
    }

    /// Builds the command for one run, or says why there is none.
    fn command(
        &self,
        found: &ArchivedRun,
        is_dry: bool,
        warnings: &mut Vec<ValidationIssue>,
    ) -> Result<Command, ApiError> {
        let (run, has_ended) = (found.id, found.run.has_ended());
        match &self.action {
            Action::Cancel(..) if has_ended => {
                Err(ApiError::new(Code::RunEnded, "already finished"))
            }
            Action::Retry(_) | Action::Delete if !has_ended => {
                Err(ApiError::new(Code::RunGoesOn, "not finished"))
            }
            Action::Retry(options) => self.rerun(found, (options, is_dry), warnings),
            Action::Cancel(attribution, grace) => {
                let Attribution { by, reason } = attribution.clone();
                let app = &self.write.context.app;
                let is_bulk = Since(app.with_state(|state| state.has(Feature::FirstCancels)));
                Ok(Command::CancelRun(CancelRun { run, reason, by, grace: *grace, is_bulk }))
            }
            Action::Delete => Ok(plan_delete(&self.write.context.app, found)),
        }
    }

    fn rerun(
        &self,
        found: &ArchivedRun,
        (options, dry_run): (&BulkRetryOptions, bool),
        warnings: &mut Vec<ValidationIssue>,
    ) -> Result<Command, ApiError> {
        if let Some(rerun) = self.reruns.get(&found.id) {
            return Err(ApiError::new(Code::AlreadyRerun, format!("already rerun as {rerun}")));
        }
        if self.has_created(found) {
            let detail = "created by an earlier request with this idempotency key";
            return Err(ApiError::new(Code::AlreadyRerun, detail));
        }
        let parent = found.run.owning_parent();
        if let Some(parent) = parent.map(|parent| parent.task.run)
            && self.runs.contains(&parent)
        {
            let detail = format!("part of run {parent}, which is in this request too");
            return Err(ApiError::new(Code::AlreadyRerun, detail));
        }
        let BulkRetryOptions { scope, version, keep_results, by, reason, .. } = options.clone();
        let body = RetryRunRequest { scope, dry_run, ..RetryRunRequest::default() };
        let (context, mut one) = (&self.write.context, RetryOptions::default());
        (one.version, one.keep_results) = (version, keep_results);
        one.repeat_successes = options.repeat_successes;
        let (start, remarks) =
            checked_rerun(context, body, &one, Attribution { by, reason }, found)?;
        *warnings = remarks;
        Safeguard::of(context).check_scripts(&start.source)?;
        Ok(Command::StartRun(Box::new(StartRun { must_queue: Since(true), ..start })))
    }

    /// Whether a request with the same key created this run. If that rerun has failed too, it
    /// matches the filter of a repeated command.
    fn has_created(&self, found: &ArchivedRun) -> bool {
        let Some(key) = original_of(&found.run).and_then(|original| self.key_of(original)) else {
            return false;
        };
        let answer = self.write.context.app.with_state(|state| state.cached_answer(&key));
        let reply = answer.and_then(|answer| answer.reply.ok());
        matches!(reply, Some(Reply::RunStarted { run, .. }) if run == found.id)
    }
}
