//! Exports OpenLineage events over HTTP.
//!
//! The runs hold the facts of their events, and the state holds the position up to which those were
//! delivered. A new leader continues there, so an event may arrive twice, with the same ids. Scheduling
//! never waits for the receiver.

mod events;

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use hyper::{Method, StatusCode};
use quorate_model::command::{LINEAGE_BACKLOG_MAX, RecordLineage};
use quorate_model::workflow::WorkKind;
use quorate_model::{Command, Feature, Json, LogIndex, RunId, SettingKind};
use quorate_raft::{Node, platform};
use quorate_runtime::http::{EVERYWHERE, HttpRequest, RequestOptions, TlsOptions, address};
use quorate_runtime::protocol::messages::StartTask;
use serde_json::{Value, json};
use tracing::warn;
use url::Url;
use uuid::Uuid;

use super::leader::{find_run, propose};
use events::{Event, Events};

/// The path of the endpoint, unless the URL has one.
const PATH: &str = "/api/v1/lineage";

const SCAN_INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(30);

/// The delay between two tries doubles up to this.
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// How often an event is sent that the receiver answers with 500, so that it cannot block the others.
const FAILURES_MAX: u32 = 10;

/// How many runs are exported at a time. The events of one run are sent in their order.
const RUNS_AT_ONCE: usize = 8;

/// How many runs are scanned under one lock of the state, which blocks apply.
const RUNS_PER_LOCK: usize = 1_000;

/// The receiver of the events.
#[derive(Debug)]
pub struct Exporter {
    url: Url,
    /// The values are marked as sensitive, so `Debug` hides them.
    headers: HeaderMap,
    /// The namespace of the jobs.
    namespace: String,
}

impl Exporter {
    /// Turns the export on if there is a URL. Only then are the `OPENLINEAGE_*` variables read.
    ///
    /// # Errors
    ///
    /// If the URL or the key is invalid.
    pub fn of(url: Option<&str>) -> Result<Option<Arc<Self>>, String> {
        let Some(url) = url else { return Ok(None) };
        let mut url = address(url).map_err(|failure| failure.message().to_owned())?;
        if url.path() == "/" {
            url.set_path(PATH);
        }
        let variable = |name| std::env::var(name).ok().filter(|it| !it.trim().is_empty());
        let mut headers =
            HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        if let Some(key) = variable("OPENLINEAGE_API_KEY") {
            let value = HeaderValue::from_str(&format!("Bearer {}", key.trim()));
            let mut value = value.map_err(|_| "OPENLINEAGE_API_KEY is not a valid header value")?;
            value.set_sensitive(true);
            headers.insert(AUTHORIZATION, value);
        }
        let namespace = variable("OPENLINEAGE_NAMESPACE").unwrap_or_else(|| "quorate".to_owned());
        Ok(Some(Arc::new(Self { url, headers, namespace })))
    }

    /// Tells a task which run is the parent of the events that its own tools send.
    pub(crate) fn propagate(&self, node: &Node, task: &mut StartTask) {
        let id = task.dispatch.task;
        let Some(found) = node.with_state(|state| state.live_run(id.run)) else { return };
        let Some((name, run)) = events::running(&found, id.position()) else { return };
        let parent =
            json!({"run": {"runId": run}, "job": {"namespace": self.namespace, "name": name}});
        let context = || json!({"parent": parent}).to_string();
        task.env.entry("OPENLINEAGE_CONTEXT".to_owned()).or_insert_with(context);
        let mut params = task.params.value();
        if let Some(own) = params.as_object_mut().filter(|_| WorkKind::Spark.is(task.kind.as_str()))
            && let Some(conf) = own.entry("conf").or_insert_with(|| json!({})).as_object_mut()
        {
            let values = [self.namespace.clone(), name, run.to_string()];
            for (key, value) in ["JobNamespace", "JobName", "RunId"].into_iter().zip(values) {
                conf.entry(format!("spark.openlineage.parent{key}")).or_insert(value.into());
            }
            task.params = Json::new(&params);
        }
    }

    /// Sends an event until the receiver has accepted it, or refused it for its content.
    async fn deliver(&self, event: &Value) {
        let (mut backoff, mut failures, trust) = (SCAN_INTERVAL, 0, TlsOptions::with_ca(None));
        // The operator chose the URL, so it may be anywhere. A redirect is not their choice.
        let options = RequestOptions {
            allowed: &EVERYWHERE,
            trust: &trust,
            redirects_max: 0,
            timeout: TIMEOUT,
        };
        loop {
            let (url, headers, body) =
                (self.url.clone(), self.headers.clone(), event.to_string().into());
            let answer =
                options.ask(HttpRequest { method: Method::POST, url, headers, body }).await;
            let reason = match answer.map(|it| it.status) {
                Ok(status) if status.is_success() => return,
                Ok(status) => {
                    failures += u32::from(status == StatusCode::INTERNAL_SERVER_ERROR);
                    if matches!(status.as_u16(), 400 | 413 | 422) || failures == FAILURES_MAX {
                        return warn!(%status, job = %event["job"]["name"], "the OpenLineage receiver refused an event");
                    }
                    status.to_string()
                }
                Err(failure) => failure.message().to_owned(),
            };
            warn!(%reason, "cannot export lineage; retrying");
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    /// Returns the events of a run in a range of entries, or `None` if the history cannot be read. Blocks.
    fn events(&self, node: &Node, id: RunId, window: (LogIndex, LogIndex)) -> Option<Vec<Event>> {
        let Some(found) = find_run(node, id).ok()? else { return Some(Vec::new()) };
        let parent =
            found.run.parent.as_ref().map(|it| find_run(node, it.task.run)).transpose().ok()?;
        let connections = node.with_state(|state| state.settings(SettingKind::Connection));
        let (namespace, parent) = (&self.namespace, parent.flatten());
        Some(
            Events { namespace, found: &found, parent: parent.as_ref(), connections, window }.all(),
        )
    }

    /// Sends the events of the entries in `window`. Returns whether there were any.
    async fn export(
        self: &Arc<Self>,
        node: &Node,
        window: (LogIndex, LogIndex),
        started: &mut BTreeSet<Uuid>,
    ) -> bool {
        let known = &*started;
        let send = async |id: RunId| {
            let events = loop {
                let (this, node) = (Arc::clone(self), node.clone());
                match platform::blocking(move || this.events(&node, id, window)).await {
                    Ok(Some(events)) => break events,
                    Ok(None) | Err(_) => tokio::time::sleep(SCAN_INTERVAL).await,
                }
            };
            let mut sent = Vec::new();
            for event in events.into_iter().filter(|it| !it.is_start || !known.contains(&it.run)) {
                self.deliver(&event.body).await;
                sent.push((event.run, event.is_start));
            }
            sent
        };
        let all = Vec::from_iter(changed_runs(node, window.0).into_iter().map(send));
        let sent: Vec<_> = stream::iter(all).buffer_unordered(RUNS_AT_ONCE).concat().await;
        for &(run, is_start) in &sent {
            _ = if is_start { started.insert(run) } else { started.remove(&run) };
        }
        !sent.is_empty()
    }
}

/// Lists the runs that have changed after an entry, oldest first.
fn changed_runs(node: &Node, after: LogIndex) -> Vec<RunId> {
    let (mut found, mut from) = (BTreeSet::new(), Bound::Unbounded);
    while let Some(last) = node.with_state(|state| {
        let runs = state.runs().range((from, Bound::Unbounded)).take(RUNS_PER_LOCK);
        runs.fold(None, |_, (&id, run)| {
            found.extend((run.changed.index > after).then_some((run.changed.index, id)));
            Some(id)
        })
    }) {
        from = Bound::Excluded(last);
    }
    // Read after the live runs, so that a run which leaves in between is not missed.
    node.with_state(|state| {
        found.extend(state.lineage_backlog().into_iter().flat_map(|it| &it.archived))
    });
    let mut seen = BTreeSet::new();
    found.into_iter().map(|(_, id)| id).filter(|&id| seen.insert(id)).collect()
}

/// Exports events for as long as this node leads. Without a receiver, ends an export that was given up.
pub(crate) async fn run(exporter: Option<Arc<Exporter>>, node: Node, term: u64) {
    let record = async |position| {
        propose(&node, term, &[Command::RecordLineage(RecordLineage { position }).into()]).await
    };
    let (mut started, mut scanned, mut reported) = (BTreeSet::new(), LogIndex(0), 0);
    loop {
        let (applied, is_allowed, backlog) = node.with_state(|state| {
            let backlog =
                state.lineage_backlog().map(|it| (it.position, it.archived.len(), it.dropped));
            (state.applied(), state.has(Feature::AssetDates), backlog)
        });
        match (&exporter, backlog) {
            (None, Some((_, LINEAGE_BACKLOG_MAX.., _))) => record(None).await,
            (None, None) => return,
            (Some(_), None) if is_allowed => record(Some(applied)).await,
            (Some(exporter), Some((position, waiting, dropped))) if applied > scanned => {
                if dropped > std::mem::replace(&mut reported, dropped) {
                    warn!(
                        runs = dropped,
                        "dropped the lineage of runs, because the receiver fell behind"
                    );
                }
                if exporter.export(&node, (position.max(scanned), applied), &mut started).await
                    || waiting > 0
                {
                    record(Some(applied)).await;
                }
                scanned = applied;
            }
            _ => {}
        }
        tokio::time::sleep(SCAN_INTERVAL).await;
    }
}
