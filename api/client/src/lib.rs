//! The typed API client, used by the CLI, by joining nodes and by tests.
//!
//! It tries each address in turn until one responds, and retries while the cluster elects a
//! leader. Every write carries an idempotency key, so retries are safe. It learns the cluster's
//! [members](Members) from responses, and turns to them if none of its addresses works.
//!
//! The client depends only on the wire types, not on the server. It caches no responses and reads
//! no configuration: the caller supplies the addresses, the token and any private CA ([`Trust`]).
//!
//! # Example
//!
//! Start a stored workflow and wait up to a minute for the run to finish:
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use quorate_client::{Client, Error, Start, WorkflowRef};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Error> {
//!     let client = Client::new(["127.0.0.1:7117"])?;
//!     let workflow = WorkflowRef::Stored { name: "billing".to_owned(), version: None };
//!     let started = client.start(&Start::of(workflow)).await?;
//!     let run = client.wait(started.id, Duration::from_secs(60)).await?;
//!     println!("run {} is {}", run.id, run.state);
//!     Ok(())
//! }
//! ```

mod account;
mod address;
mod asset;
mod backfill;
mod bulk;
mod bundle;
mod channel;
mod cluster;
mod connection;
mod control;
mod cursor;
mod date;
mod demand;
mod deploy;
mod download;
mod error;
mod members;
mod names;
mod namespace;
mod pool;
mod repair;
mod request;
mod retry;
mod run;
mod run_search;
mod schedule;
mod setting;
mod stream;
mod tls;
mod token;
mod upgrade;
mod upload;
mod worker_credential;
mod workflow;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use reqwest::header::HeaderValue;
use serde::de::DeserializeOwned;

pub use bulk::{Bulk, BulkAction};
pub use date::DateQuery;
pub use demand::WorkerDescription;
pub use error::{Error, UploadError};
pub use members::Members;
pub use retry::{Part, Retry};
pub use run::{ApprovalDecision, RunQuery, Start, TaskDecision, WorkflowRef};
pub use run_search::{LogSearch, RunSearch};
pub use stream::{LogQuery, Watch};
pub use tls::{Fingerprint, TlsFailure, Trust, TrustError};
pub use token::AuditQuery;

pub use quorate_wire::request::{
    Attribution, BackfillTimes, CreateBackfillRequest, CreateTokenRequest, Order, RUN_TRIGGERS,
    RunOrder, RunSortKey,
};

use quorate_wire::page::{PAGE_LIMIT_MAX, Page};

use request::{Endpoints, Request};

/// Default deadline of a call, including retries. It covers several elections in a row.
pub const DEADLINE_DEFAULT: Duration = Duration::from_secs(30);

/// A client for a cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Client {
    endpoints: Arc<Endpoints>,
    deadline: Duration,
    stale: bool,
}

impl Client {
    /// Creates a client for node addresses such as `127.0.0.1:7117` or `https://node-1:7117`. An
    /// address without a scheme uses HTTPS if another address does, and otherwise HTTP.
    ///
    /// # Errors
    ///
    /// If an address is invalid, or the list is empty or has both `http://` and `https://`.
    pub fn new(addresses: impl IntoIterator<Item = impl Into<String>>) -> Result<Self, Error> {
        let addresses = addresses.into_iter().map(Into::into).collect();
        let endpoints = Endpoints::new(addresses, None, Trust::system())?;
        Ok(Self { endpoints, deadline: DEADLINE_DEFAULT, stale: false })
    }

    /// Authenticates every call with a token.
    ///
    /// # Errors
    ///
    /// If the token contains invalid characters.
    pub fn with_token(self, token: &str) -> Result<Self, Error> {
        let bearer = HeaderValue::from_str(&format!("Bearer {token}"));
        let mut bearer = bearer.map_err(|_| Error::BadToken)?;
        bearer.set_sensitive(true);
        let endpoints =
            Endpoints::new(self.addresses().to_vec(), Some(bearer), self.trust().clone())?;
        Ok(Self { endpoints: endpoints.succeeding(&self.endpoints), ..self })
    }

    /// Verifies HTTPS servers against `trust` instead of the system's CAs.
    ///
    /// # Errors
    ///
    /// If the HTTP client cannot be created.
    pub fn with_trust(self, trust: Trust) -> Result<Self, Error> {
        let bearer = self.endpoints.bearer.clone();
        let endpoints = Endpoints::new(self.addresses().to_vec(), bearer, trust)?;
        Ok(Self { endpoints: endpoints.succeeding(&self.endpoints), ..self })
    }

    /// Returns the CAs that verify HTTPS servers.
    #[must_use]
    pub fn trust(&self) -> &Trust {
        &self.endpoints.trust
    }

    /// Whether the client uses HTTPS. Such a client never sends a request unencrypted.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.endpoints.is_encrypted()
    }

    /// Sets the deadline of each call, including retries.
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { deadline, ..self }
    }

    /// Allows stale reads, which the contacted node serves from its applied state.
    #[must_use]
    pub fn with_stale(self, stale: bool) -> Self {
        Self { stale, ..self }
    }

    /// Returns the server addresses.
    #[must_use]
    pub fn addresses(&self) -> &[String] {
        &self.endpoints.addresses
    }

    /// Sends a raw request to a target such as `/v1/runs?limit=2` and streams the response. A
    /// body that starts with `{` or `[` is sent as JSON, and any other as YAML.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn request(
        &self,
        method: reqwest::Method,
        target: &str,
        body: Option<String>,
    ) -> Result<impl Stream<Item = Result<Bytes, Error>> + Send + use<>, Error> {
        let request = Request::raw(method, target);
        let request = match body {
            Some(text) if text.trim_start().starts_with(['{', '[']) => {
                request.body("application/json", text)
            }
            Some(text) => request.body("application/yaml", text),
            None => request,
        };
        self.endpoints.chunks(request, self.deadline).await
    }

    async fn view<T: DeserializeOwned>(&self, request: Request) -> Result<T, Error> {
        self.endpoints.view(request, self.deadline).await
    }

    /// Creates a read request, which is stale if the client allows that.
    fn read(&self, path: impl Into<String>) -> Request {
        Request::get(path).query_if("stale", self.stale.then_some(true))
    }

    /// Fetches all pages of a list.
    async fn all<T: DeserializeOwned>(&self, request: Request) -> Result<Vec<T>, Error> {
        let (mut items, mut token) = (Vec::new(), None);
        loop {
            let request =
                request.clone().query("limit", &PAGE_LIMIT_MAX).query_if("page_token", token);
            let page: Page<T> = self.view(request).await?;
            items.extend(page.items);
            token = match page.next_page_token {
                Some(token) => Some(token),
                None => return Ok(items),
            };
        }
    }
}
