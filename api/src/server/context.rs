//! State shared by all handlers.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use quorate_model::{ArchivedRun, AuditAction, Fence, LogIndex, RunId, State};
use quorate_wire::error::Code;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::auth_mode::AuthMode;
use super::bundle::BundleReader;
use super::encryption::{NodeClient, NodeTls};
use super::error::ApiError;
use super::feed::Feed;
use super::inflight::Inflight;
use super::middleware::throttle::Throttle;
use super::password::Hasher;
use super::refusals::Refusals;
use super::shared_backend::SharedBackend;
use super::sign_in::{Directory, SignInOptions};
use crate::backend::{Backend, read_state};

/// Maximum open log and event streams per node. Each costs a connection and a few buffers.
pub const STREAMS_MAX: usize = 1_000;

/// Maximum blocking queries per node. Each costs little more than a connection.
pub const WAITS_MAX: usize = 10_000;

/// Maximum concurrent bundle uploads per node. Each may fill a temporary file up to the size limit.
const UPLOADS_MAX: usize = 16;

/// The backend and the API server's own state.
#[derive(Debug)]
pub(crate) struct AppState {
    pub(crate) backend: SharedBackend,
    pub(crate) feed: Feed,
    /// The authentication mode.
    pub(crate) auth_mode: AuthMode,
    pub(crate) sign_in: SignInOptions,
    pub(crate) directory: Option<Arc<dyn Directory>>,
    pub(crate) hasher: Hasher,
    /// Allows one proposal at a time to record a token's last use.
    pub(crate) token_use: Arc<Semaphore>,
    /// Rate limits for failed authentication.
    pub(crate) throttle: Throttle,
    pub(crate) refusals: Arc<Refusals>,
    /// The latest reads of secrets. A task that polls with a connection gets one audit record.
    pub(crate) audited_reads: Mutex<VecDeque<(Fence, AuditAction)>>,
    /// Writes in progress, by idempotency key.
    pub(crate) inflight: Arc<Inflight>,
    /// HTTP client for requests to other nodes.
    pub(crate) nodes: NodeClient,
    pub(crate) bundles: Arc<BundleReader>,
    pub(crate) numbers: super::numbers::NumberCache,
    pub(crate) assets: super::memory::Memory,
    uploads: Arc<Semaphore>,
    streams: Arc<Semaphore>,
    waits: Arc<Semaphore>,
}

impl AppState {
    /// Makes the backend read a secret's source, if it has one. Returns the outage, if the value
    /// is an old one.
    pub(crate) async fn load_secret(
        &self,
        name: &quorate_model::Name,
    ) -> Result<Option<String>, ApiError> {
        let loaded = self.backend.load_secret(name).await;
        loaded.map_err(|outage| ApiError::new(Code::SecretStoreUnavailable, outage))
    }

    /// Subscribes to the backend's events. Must be called within a Tokio runtime.
    pub(crate) fn new(
        backend: Arc<dyn Backend>,
        auth_mode: AuthMode,
        node_tls: Option<NodeTls>,
        sign_in: SignInOptions,
        directory: Option<Arc<dyn Directory>>,
    ) -> Self {
        let feed = Feed::follow(&backend);
        let (streams, waits) = (Semaphore::new(STREAMS_MAX), Semaphore::new(WAITS_MAX));
        let (streams, waits) = (Arc::new(streams), Arc::new(waits));
        let token_use = Arc::new(Semaphore::new(1));
        let inflight = Arc::default();
        let backend = SharedBackend(backend);
        let refusals = Arc::new(Refusals::new(backend.clone()));
        Self {
            backend,
            feed,
            auth_mode,
            sign_in,
            directory,
            hasher: Hasher::default(),
            token_use,
            throttle: Throttle::default(),
            refusals,
            audited_reads: Mutex::default(),
            inflight,
            nodes: NodeClient::new(node_tls),
            bundles: BundleReader::new(),
            numbers: super::numbers::NumberCache::default(),
            assets: super::memory::Memory::default(),
            uploads: Arc::new(Semaphore::new(UPLOADS_MAX)),
            streams,
            waits,
        }
    }

    /// Whether anybody can sign in with a password.
    pub(crate) fn accepts_passwords(&self) -> bool {
        self.directory.is_some() || self.with_state(|state| !state.users().is_empty())
    }

    /// Runs a closure on the locally applied state. This blocks apply, so keep the closure short.
    pub(crate) fn with_state<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read_state(&*self.backend, read)
    }

    /// Returns a live or finished run with its workflow definition.
    pub(crate) fn run(&self, id: RunId) -> Result<Option<ArchivedRun>, ApiError> {
        match self.with_state(|state| live_run(state, id)) {
            Some(found) => Ok(Some(found)),
            None => Ok(self.backend.finished_run(id)?),
        }
    }

    /// Returns the index of the last entry applied on this node.
    pub(crate) fn applied(&self) -> LogIndex {
        self.with_state(State::applied)
    }

    /// Acquires a permit to hold while a stream is open.
    pub(crate) fn open_stream(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        permit(&self.streams, STREAMS_MAX)
    }

    /// Acquires a permit to hold while a bundle is uploaded.
    pub(crate) fn open_upload(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        permit(&self.uploads, UPLOADS_MAX)
    }

    /// Acquires a permit to hold while a request waits for a change.
    pub(crate) fn open_wait(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        permit(&self.waits, WAITS_MAX)
    }
}

/// Returns a run from the live state, with its workflow definition.
pub(crate) fn live_run(state: &State, id: RunId) -> Option<ArchivedRun> {
    state.live_run(id)
}

fn permit(semaphore: &Arc<Semaphore>, max: usize) -> Result<OwnedSemaphorePermit, ApiError> {
    Arc::clone(semaphore).try_acquire_owned().map_err(|_| {
        let detail = format!(
            "this node has reached its limit of {max} open streams or waiting requests; close one \
             or use another node"
        );
        ApiError::new(Code::TooManyStreams, detail)
    })
}
