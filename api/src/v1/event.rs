//! The change stream, as server-sent events or newline-delimited JSON.
//!
//! An event's ID is the index of its log entry. A client that reconnects with that ID receives that
//! entry again and all later ones, so delivery is at least once. If the ring buffer no longer has
//! those events, the stream sends `reset` and continues from the present.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderName, HeaderValue, header};
use axum::response::IntoResponse;
use bytes::Bytes;
use futures_util::stream;
use quorate_model::{ArchivedRun, Event, LogIndex, Name, RunId, State, WorkerId};
use quorate_wire::header::INDEX;
use quorate_wire::view::{ChangeView, RunView, TaskView, WorkerView};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::{Instant, timeout_at};

use crate::server::caller::Caller;
use crate::server::context::{AppState, live_run};
use crate::server::error::{ApiError, bad_header, bad_query};
use crate::server::feed::{Cursor, Overrun, Topic};
use crate::server::request::{Query, RequestContext};
use crate::server::response::ApiResult;

/// Keep-alive interval. Proxies close connections that are idle for a minute.
const PING_EVERY: Duration = Duration::from_secs(15);

/// Polling interval for leader changes, which are not in the log.
const LEADER_EVERY: Duration = Duration::from_millis(100);

/// How long a browser waits before it reconnects.
const RECONNECT_MS: u32 = 2_000;

/// Maximum topics per stream.
const TOPICS_MAX: usize = 100;

/// The last event that a client has seen.
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

pub(super) async fn stream(context: RequestContext) -> ApiResult {
    let query = context.query(&["topics", "index"])?;
    let topics = Topics::of(&context.caller, query)?;
    let caller =
        if topics.is_everything() { context.caller.clone() } else { context.caller.everywhere() };
    let is_ndjson = context.accepts("application/x-ndjson");
    let permit = context.app.open_stream()?;
    let app = Arc::clone(&context.app);
    // Subscribe before taking the cursor, so that no change is missed.
    let changes = app.feed.watch(Topic::All);
    let applied = app.applied();
    let known = known(&context, query, applied)?;
    let cursor = app.feed.after(known);
    let streaming = EventStream {
        app,
        caller,
        topics,
        is_ndjson,
        cursor,
        known,
        changes,
        leader: None,
        ping_at: Instant::now() + PING_EVERY,
        is_new: true,
        _permit: permit,
    };
    let body = Body::from_stream(stream::unfold(streaming, EventStream::next));
    let media = if is_ndjson { "application/x-ndjson" } else { "text/event-stream" };
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static(media)),
        (header::CACHE_CONTROL, HeaderValue::from_static("no-store")),
        // Lets the client resume without a gap if the stream breaks before its first event.
        (INDEX, HeaderValue::from(applied.0)),
        // Turns off buffering in proxies.
        (HeaderName::from_static("x-accel-buffering"), HeaderValue::from_static("no")),
    ];
    Ok((headers, body).into_response())
}

/// Returns the last entry whose events the client has all seen. Defaults to `applied`.
fn known(
    context: &RequestContext,
    query: Query<'_>,
    applied: LogIndex,
) -> Result<LogIndex, ApiError> {
    let seen = context.header(&LAST_EVENT_ID)?.map(str::trim).filter(|id| !id.is_empty());
    if let Some(seen) = seen {
        let seen: u64 = seen.parse().map_err(|_| bad_header(&LAST_EVENT_ID, "must be a number"))?;
        // Send that entry again, because the client may have missed its other events.
        return Ok(LogIndex(seen.saturating_sub(1)));
    }
    Ok(query.parsed("index")?.map_or(applied, LogIndex))
}

/// The topics of a stream. Empty means all.
#[derive(Clone, Debug, Default)]
struct Topics {
    runs: BTreeSet<RunId>,
    workflows: BTreeSet<Name>,
    cluster: bool,
}

impl Topics {
    fn of(caller: &Caller, query: Query<'_>) -> Result<Self, ApiError> {
        let mut topics = Self::default();
        for topic in query.all("topics").flat_map(|topics| topics.split(',')).map(str::trim) {
            let bad = |why: &dyn std::fmt::Display| bad_query("topics", why);
            match topic.split_once(':') {
                Some(("run", id)) => {
                    topics.runs.insert(id.parse().map_err(|error| bad(&error))?);
                }
                Some(("workflow", name)) => {
                    topics.workflows.insert(caller.parse_name("topics", name)?);
                }
                None if topic == "cluster" => topics.cluster = true,
                None if topic.is_empty() => {}
                None | Some(_) => {
                    return Err(bad(&"each topic must be run:ID, workflow:NAME or cluster"));
                }
            }
        }
        if topics.runs.len() + topics.workflows.len() > TOPICS_MAX {
            return Err(bad_query("topics", format!("at most {TOPICS_MAX} topics are allowed")));
        }
        Ok(topics)
    }

    fn is_everything(&self) -> bool {
        self.runs.is_empty() && self.workflows.is_empty() && !self.cluster
    }

    fn has_cluster(&self) -> bool {
        self.cluster || self.is_everything()
    }

    /// Whether the run may match, judging only by its ID.
    fn may_match(&self, run: RunId) -> bool {
        self.is_everything() || !self.workflows.is_empty() || self.runs.contains(&run)
    }

    fn matches_run(&self, found: &ArchivedRun) -> bool {
        self.is_everything()
            || self.runs.contains(&found.id)
            || self.workflows.contains(&found.run.workflow)
    }

    fn matches_workflow(&self, name: Option<&Name>) -> bool {
        let is_named = || name.is_none_or(|name| self.workflows.contains(name));
        self.is_everything() || (!self.workflows.is_empty() && is_named())
    }
}

/// The state of one open stream.
struct EventStream {
    app: Arc<AppState>,
    caller: Caller,
    topics: Topics,
    is_ndjson: bool,
    cursor: Result<Cursor, Overrun>,
    /// Events up to this index are not sent, even if they reach the ring later.
    known: LogIndex,
    changes: watch::Receiver<()>,
    /// The last leader sent to the client. `None` before the first leader event.
    leader: Option<Option<u64>>,
    ping_at: Instant,
    is_new: bool,
    _permit: OwnedSemaphorePermit,
}

impl EventStream {
    /// The next bytes to send.
    async fn next(mut self) -> Option<(io::Result<Bytes>, Self)> {
        let mut text = Vec::new();
        if std::mem::take(&mut self.is_new) && !self.is_ndjson {
            text.extend(format!("retry: {RECONNECT_MS}\n\n").into_bytes());
        }
        loop {
            self.changes.mark_unchanged();
            for change in self.take() {
                self.write(&change, &mut text);
            }
            if text.is_empty() && Instant::now() >= self.ping_at {
                text.extend_from_slice(if self.is_ndjson { b"\n" } else { b": ping\n\n" });
            }
            if !text.is_empty() {
                self.ping_at = Instant::now() + PING_EVERY;
                return Some((Ok(text.into()), self));
            }
            self.wait().await;
        }
    }

    /// Waits until there may be something to send.
    async fn wait(&mut self) {
        let mut until = self.ping_at;
        if self.topics.has_cluster() {
            until = until.min(Instant::now() + LEADER_EVERY);
        }
        if let Ok(Err(_)) = timeout_at(until, self.changes.changed()).await {
            self.changes = self.app.feed.watch(Topic::All);
        }
    }

    /// Takes the next batch of changes.
    fn take(&mut self) -> Vec<ChangeView> {
        let mut changes: Vec<ChangeView> = self.new_leader().into_iter().collect();
        loop {
            match self.cursor.and_then(|cursor| self.app.feed.read(cursor)) {
                Ok((events, _)) if events.is_empty() => return changes,
                Ok((events, next)) => {
                    self.cursor = Ok(next);
                    changes.extend(self.to_changes(events));
                }
                Err(Overrun) => {
                    // Take the cursor before the index, so that changes in between are also sent.
                    self.cursor = Ok(self.app.feed.end());
                    let LogIndex(index) = self.app.applied();
                    changes.push(ChangeView::Reset { index });
                }
            }
            if !changes.is_empty() {
                return changes;
            }
        }
    }

    fn new_leader(&mut self) -> Option<ChangeView> {
        if !self.topics.has_cluster() {
            return None;
        }
        let cluster = self.app.backend.cluster();
        let is_new = self.leader != Some(cluster.leader);
        self.leader = Some(cluster.leader);
        is_new.then_some(ChangeView::Leader { leader: cluster.leader, term: cluster.term })
    }

    /// Converts events to the changes that this client receives.
    fn to_changes(&self, events: Vec<(LogIndex, Event)>) -> Vec<ChangeView> {
        // A change carries the object's current state, so only its last event needs to be sent.
        let last: BTreeMap<Event, LogIndex> = events.iter().map(|&(i, e)| (e, i)).collect();
        let mut events: Vec<_> = events;
        events.retain(|&(index, event)| {
            // Workflow events are all kept, because only the log index identifies the workflow.
            let is_last = last.get(&event) == Some(&index) || event == Event::Workflows;
            index > self.known && is_last && self.may_affect(event)
        });
        events.dedup();
        let mut found = Referenced::default();
        self.app.with_state(|state| found.collect_from(state, &events));
        events.into_iter().flat_map(|(index, event)| self.changes(index, event, &found)).collect()
    }

    fn may_affect(&self, event: Event) -> bool {
        match event {
            Event::Run(run) => self.topics.may_match(run),
            Event::Task(task) => self.topics.may_match(task.run),
            Event::Workflows => self.topics.is_everything() || !self.topics.workflows.is_empty(),
            Event::Worker(_) => self.topics.has_cluster(),
            Event::Schedules | Event::Settings => self.topics.is_everything(),
        }
    }

    fn changes(
        &self,
        LogIndex(index): LogIndex,
        event: Event,
        found: &Referenced,
    ) -> Vec<ChangeView> {
        let run = |id| {
            let live = found.runs.get(&id).cloned();
            let run = live.or_else(|| self.app.backend.finished_run(id).ok().flatten());
            run.filter(|run| self.topics.matches_run(run) && self.caller.lists(&run.run.workflow))
        };
        match event {
            Event::Run(id) => {
                let run = run(id).map(|run| Box::new(RunView::brief(&run)));
                run.map(|run| ChangeView::Run { index, run }).into_iter().collect()
            }
            Event::Task(id) => {
                let task = run(id.run).and_then(|run| TaskView::of(&run, id.position()));
                let change = |task| ChangeView::Task { index, run: id.run, task: Box::new(task) };
                task.map(change).into_iter().collect()
            }
            Event::Workflows => {
                let names = found.workflows.get(&LogIndex(index)).cloned().unwrap_or_default();
                let named = names.into_iter().map(Some);
                let all: Vec<Option<Name>> = named.collect();
                let all = if all.is_empty() { vec![None] } else { all };
                let all =
                    all.into_iter().filter(|name| self.topics.matches_workflow(name.as_ref()));
                let all = all.filter(|name| name.iter().all(|name| self.caller.lists(name)));
                all.map(|name| ChangeView::Workflow { index, name }).collect()
            }
            Event::Worker(id) => {
                let worker = found.workers.get(&id).cloned();
                vec![ChangeView::Worker { index, id, worker: worker.map(Box::new) }]
            }
            Event::Schedules => vec![ChangeView::Schedules { index }],
            // The setting is not named, because some callers may not be allowed to see it.
            Event::Settings => vec![ChangeView::Settings { index }],
        }
    }

    fn write(&self, change: &ChangeView, out: &mut Vec<u8>) {
        let json = serde_json::to_string(change).expect("a change has string keys only");
        let text = if self.is_ndjson {
            format!("{json}\n")
        } else {
            let id = change.index().map(|index| format!("id: {index}\n")).unwrap_or_default();
            format!("{id}event: {}\ndata: {json}\n\n", change.name())
        };
        out.extend(text.into_bytes());
    }
}

/// The objects that a batch of events refers to, read from the state.
#[derive(Debug, Default)]
struct Referenced {
    runs: BTreeMap<RunId, ArchivedRun>,
    /// The workflows that each entry created or updated.
    workflows: BTreeMap<LogIndex, Vec<Name>>,
    workers: BTreeMap<WorkerId, WorkerView>,
}

impl Referenced {
    fn collect_from(&mut self, state: &State, events: &[(LogIndex, Event)]) {
        for &(index, event) in events {
            match event {
                Event::Run(run) => self.add_run(state, run),
                Event::Task(task) => self.add_run(state, task.run),
                Event::Workflows => {
                    self.workflows.insert(index, Vec::new());
                }
                Event::Worker(id) => {
                    let worker = state.workers().get(&id);
                    let view = worker.map(|it| WorkerView::brief(id, it).with_reservation(state));
                    self.workers.extend(view.map(|view| (id, view)));
                }
                Event::Schedules | Event::Settings => {}
            }
        }
        if !self.workflows.is_empty() {
            self.name_workflows(state);
        }
    }

    /// Finds the workflows that each entry wrote, in one pass over all workflows.
    fn name_workflows(&mut self, state: &State) {
        for (name, workflow) in state.workflows() {
            if let Some(put) = self.workflows.get_mut(&workflow.latest().1.created_index) {
                put.push(name.clone());
            }
        }
    }

    fn add_run(&mut self, state: &State, id: RunId) {
        if !self.runs.contains_key(&id) {
            self.runs.extend(live_run(state, id).map(|found| (id, found)));
        }
    }
}
