//! State shared by all handlers.

use std::sync::Arc;
use std::time::Duration;

use quorate_model::{LogIndex, Retired, RunId, State};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::backend::Backend;
use crate::error::{Code, Failure};
use crate::feed::Feed;
use crate::forward::CONNECT_MAX;
use crate::gate::Gate;
use crate::under_way::UnderWay;

/// Maximum open log and event streams per node. Each costs a connection and a few buffers.
pub const STREAMS_MAX: usize = 1_000;

/// Maximum blocking queries per node. Each costs little more than a connection.
pub const WAITS_MAX: usize = 10_000;

/// Maximum wait time of a blocking query, as in Nomad.
pub const WAIT_MAX: Duration = Duration::from_secs(300);

/// Default wait time of a blocking query. It is below common proxy timeouts.
pub const WAIT_DEFAULT: Duration = Duration::from_secs(30);

/// The backend and the API server's own state.
#[derive(Debug)]
pub(crate) struct Edge {
    pub(crate) backend: Shared,
    pub(crate) feed: Feed,
    /// The authentication mode.
    pub(crate) gate: Gate,
    /// Allows one proposal at a time to record a token's last use.
    pub(crate) noting: Arc<Semaphore>,
    /// Writes in progress, by idempotency key.
    pub(crate) under_way: Arc<UnderWay>,
    /// HTTP client for requests to other nodes.
    pub(crate) http: reqwest::Client,
    streams: Arc<Semaphore>,
    waits: Arc<Semaphore>,
}

/// Wraps the backend so that `Edge` can derive `Debug`.
#[derive(Clone)]
pub(crate) struct Shared(Arc<dyn Backend>);

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Backend")
    }
}

impl std::ops::Deref for Shared {
    type Target = dyn Backend;
    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

impl Edge {
    /// Subscribes to the backend's events. Must be called within a Tokio runtime.
    pub(crate) fn new(backend: Arc<dyn Backend>, gate: Gate) -> Self {
        let feed = Feed::follow(&backend);
        let (streams, waits) = (Semaphore::new(STREAMS_MAX), Semaphore::new(WAITS_MAX));
        let (streams, waits) = (Arc::new(streams), Arc::new(waits));
        let http = reqwest::Client::builder().no_proxy().connect_timeout(CONNECT_MAX).build();
        let http = http.expect("building a client without TLS cannot fail");
        let noting = Arc::new(Semaphore::new(1));
        let under_way = Arc::default();
        Self { backend: Shared(backend), feed, gate, noting, under_way, http, streams, waits }
    }

    /// Runs a closure on the locally applied state. This blocks apply, so keep the closure short.
    pub(crate) fn look<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        look_at(&*self.backend, read)
    }

    /// Returns a live or finished run with its workflow definition.
    pub(crate) fn run(&self, id: RunId) -> Result<Option<Retired>, Failure> {
        match self.look(|state| live_run(state, id)) {
            Some(found) => Ok(Some(found)),
            None => Ok(self.backend.finished_run(id)?),
        }
    }

    /// Returns the index of the last entry applied on this node.
    pub(crate) fn applied(&self) -> LogIndex {
        self.look(State::applied)
    }

    /// Acquires a permit to hold while a stream is open.
    pub(crate) fn open_stream(&self) -> Result<OwnedSemaphorePermit, Failure> {
        permit(&self.streams, STREAMS_MAX)
    }

    /// Acquires a permit to hold while a request waits for a change.
    pub(crate) fn open_wait(&self) -> Result<OwnedSemaphorePermit, Failure> {
        permit(&self.waits, WAITS_MAX)
    }
}

/// Runs a closure on a backend's applied state.
pub(crate) fn look_at<T>(backend: &dyn Backend, read: impl FnOnce(&State) -> T) -> T {
    let (mut read, mut result) = (Some(read), None);
    backend.with_state(&mut |state| {
        if let Some(read) = read.take() {
            result = Some(read(state));
        }
    });
    result.expect("with_state calls its closure")
}

/// Returns a run from the live state, with its workflow definition.
pub(crate) fn live_run(state: &State, id: RunId) -> Option<Retired> {
    let run = state.runs().get(&id)?;
    let definition = Arc::clone(state.definition(run.definition));
    Some(Retired { id, run: Arc::clone(run), definition })
}

fn permit(semaphore: &Arc<Semaphore>, max: usize) -> Result<OwnedSemaphorePermit, Failure> {
    Arc::clone(semaphore).try_acquire_owned().map_err(|_| {
        let detail = format!(
            "this node has reached its limit of {max} open streams or waiting requests; close one \
             or use another node"
        );
        Failure::new(Code::TooManyStreams, detail)
    })
}
