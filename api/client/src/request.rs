//! Sends a request, with retries, backoff and failover between addresses.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{Stream, TryStreamExt as _};
use quorate_model::Namespace;
pub(crate) use quorate_wire::encoding::percent_encode as segment;
use quorate_wire::error::Problem;
use quorate_wire::header::{IDEMPOTENCY_KEY, NAMESPACE};
use reqwest::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue};
use reqwest::{Method, Response, StatusCode, Url};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::address::{urls, with_path};
use crate::error::Error;
use crate::members::{Discovery, Search};
use crate::names::{LOOKUP_MAX, Names};
use crate::tls::{TlsFailure, Trust};
use crate::upload::Upload;

/// Timeout of one try, on top of any long-poll wait. It is a second longer than the server's own
/// timeout, so that the server gets to report the outcome.
const TRY_TIMEOUT: Duration = Duration::from_secs(6);

/// Connect timeout. This is ample on a data center network.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Initial backoff after every address has been tried. It doubles each round.
const BACKOFF_MIN: Duration = Duration::from_millis(50);

/// Maximum backoff: about the duration of an election.
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Maximum size of a buffered response, in bytes: enough for 1,000 tasks with full outputs.
const RESPONSE_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Tries per address whose duration does not count against the deadline of an upload.
const UPLOAD_ROUNDS: usize = 2;

/// The server addresses and the HTTP client. Shared by the clones of a client.
#[derive(Clone, Debug)]
pub(crate) struct Endpoints {
    http: reqwest::Client,
    names: Names,
    pub(crate) addresses: Vec<String>,
    pub(crate) urls: Vec<Url>,
    pub(crate) discovery: Discovery,
    pub(crate) bearer: Option<HeaderValue>,
    pub(crate) trust: Trust,
    /// Index of the address that last responded successfully.
    preferred: Arc<AtomicUsize>,
    pub(crate) selection: Selection,
}

/// The namespace that every request selects.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selection {
    pub(crate) namespace: Namespace,
    pub(crate) lists_all: bool,
}

/// A request.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    method: Method,
    path: String,
    query: Vec<(Cow<'static, str>, String)>,
    headers: Vec<(HeaderName, String)>,
    body: Option<Bytes>,
    /// A file that is sent instead of `body`.
    upload: Option<Arc<Upload>>,
    /// How long the server is asked to hold the request in a long poll.
    long_poll: Duration,
    /// Whether it is safe to retry when the outcome of a try is unknown.
    is_repeatable: bool,
    /// Whether the request may change something.
    is_write: bool,
}

impl Request {
    /// Creates a request without an idempotency key.
    pub(crate) fn new(method: Method, path: String) -> Self {
        Self {
            is_write: method != Method::GET,
            method,
            path,
            query: Vec::new(),
            headers: Vec::new(),
            body: None,
            upload: None,
            long_poll: Duration::ZERO,
            is_repeatable: true,
        }
    }

    /// Creates a read request.
    pub(crate) fn get(path: impl Into<String>) -> Self {
        Self::new(Method::GET, path.into())
    }

    /// Creates a read request that takes its arguments in a body.
    pub(crate) fn lookup(path: &str) -> Self {
        Self { is_write: false, ..Self::new(Method::POST, path.to_owned()) }
    }

    /// Creates a write request with a fresh idempotency key, so that it can be retried.
    pub(crate) fn write(method: Method, path: impl Into<String>) -> Self {
        Self::new(method, path.into()).key(Uuid::now_v7().to_string())
    }

    /// Creates a request from a path and query, such as `/v1/runs?limit=2`.
    pub(crate) fn raw(method: Method, target: &str) -> Self {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let request =
            if method == Method::GET { Self::get(path) } else { Self::write(method, path) };
        let query = form_urlencoded::parse(query.as_bytes()).into_owned();
        Self { query: query.map(|(name, value)| (name.into(), value)).collect(), ..request }
    }

    /// Replaces the idempotency key.
    pub(crate) fn key(mut self, key: String) -> Self {
        self.headers.retain(|(name, _)| *name != IDEMPOTENCY_KEY);
        self.header(IDEMPOTENCY_KEY, key)
    }

    /// Marks a write that the server does not deduplicate by its key.
    pub(crate) fn once(self) -> Self {
        Self { is_repeatable: false, ..self }
    }

    /// Adds a query parameter.
    pub(crate) fn query(mut self, name: &'static str, value: &impl ToString) -> Self {
        self.query.push((name.into(), value.to_string()));
        self
    }

    /// Adds a query parameter if it has a value.
    pub(crate) fn query_if(self, name: &'static str, value: Option<impl ToString>) -> Self {
        match value {
            Some(value) => self.query(name, &value),
            None => self,
        }
    }

    /// Adds a header.
    pub(crate) fn header(mut self, name: HeaderName, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    /// Sets a JSON body.
    pub(crate) fn json(self, body: &impl Serialize) -> Self {
        let body = serde_json::to_vec(body).expect("bodies have string keys only");
        self.body("application/json", body)
    }

    /// Sets a JSON body that combines the fields of two structs, sorted by name. The order must not
    /// change, because the server binds an idempotency key to the bytes of the body.
    pub(crate) fn fields(self, first: &impl Serialize, second: &impl Serialize) -> Self {
        self.json(&merge([serde_json::to_value(first), serde_json::to_value(second)]))
    }

    /// Sets a body of the given media type.
    pub(crate) fn body(self, media: &str, body: impl Into<Bytes>) -> Self {
        Self { body: Some(body.into()), ..self.header(CONTENT_TYPE, media) }
    }

    /// Streams a file of the given media type as the body.
    pub(crate) fn upload(self, media: &str, upload: Arc<Upload>) -> Self {
        let request =
            self.header(CONTENT_TYPE, media).header(CONTENT_LENGTH, upload.size.to_string());
        Self { upload: Some(upload), ..request }
    }

    /// Returns the path and query for logging. Headers and body may contain secrets.
    fn target(&self) -> String {
        let query = self.query.iter().map(|(name, value)| format!("{name}={value}"));
        let query: Vec<String> = query.collect();
        format!("{}{}{}", self.path, if query.is_empty() { "" } else { "?" }, query.join("&"))
    }

    /// Extends the timeouts by the time that the server is asked to wait.
    pub(crate) fn long_poll(self, long_poll: Duration) -> Self {
        Self { long_poll, ..self }
    }
}

/// How much of a response a try reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadMode {
    /// The whole body. A try that is interrupted in the body fails.
    Whole,
    /// Only the status and headers.
    Head,
}

/// A successful response.
enum Received {
    Whole(Bytes),
    Head(Response),
}

/// The outcome of one try.
enum TryOutcome {
    Done(Received),
    /// The request did not reach the server.
    Unheard(String),
    /// The request may have reached the server.
    Lost(String),
    /// The server returned an error.
    Refused(Box<Problem>),
    /// The request could not be built, or the response did not come from Quorate.
    Odd(String),
}

impl fmt::Display for TryOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done(Received::Whole(bytes)) => write!(f, "{} bytes", bytes.len()),
            Self::Done(Received::Head(_)) => f.write_str("response started"),
            Self::Refused(problem) => write!(f, "{} {}", problem.status, problem.code),
            Self::Unheard(reason) | Self::Lost(reason) | Self::Odd(reason) => f.write_str(reason),
        }
    }
}

impl Endpoints {
    /// Creates an HTTP client for these addresses that sends `bearer` as its authorization.
    pub(crate) fn new(
        addresses: Vec<String>,
        bearer: Option<HeaderValue>,
        trust: Trust,
    ) -> Result<Arc<Self>, Error> {
        let urls = urls(&addresses)?;
        let mut tls = trust.client_config();
        let of_attempt = format!("Bearer {}", quorate_wire::token::ATTEMPT_PREFIX);
        if bearer.as_ref().is_some_and(|it| it.as_bytes().starts_with(of_attempt.as_bytes())) {
            // A task pins the cluster's CA, so it asks for the certificate that other nodes get.
            tls.alpn_protocols = vec![b"quorate-node/1".to_vec(), b"http/1.1".to_vec()];
        }
        let names = Names::default();
        // Connect to nodes directly: a proxy could not reach a loopback address.
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .connect_timeout(CONNECT_TIMEOUT)
            .dns_resolver(names.clone())
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .build()
            .map_err(|error| Error::BadAddress {
                address: addresses.join(","),
                reason: error.to_string(),
            })?;
        let (discovery, preferred, selection) = Default::default();
        #[rustfmt::skip]
        let endpoints = Self {
            http, names, addresses, urls, discovery, bearer, trust, preferred, selection,
        };
        Ok(Arc::new(endpoints))
    }

    /// Returns a copy with another selection, which shares the connections.
    pub(crate) fn selecting(&self, selection: Selection) -> Arc<Self> {
        Arc::new(Self { selection, ..self.clone() })
    }

    /// Returns a copy with the selection and the members of the endpoints that it replaces.
    pub(crate) fn succeeding(&self, old: &Self) -> Arc<Self> {
        let (selection, discovery) = (old.selection.clone(), old.discovery.clone());
        Arc::new(Self { selection, discovery, ..self.clone() })
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.urls.iter().all(|url| url.scheme() == "https")
    }

    /// Sends a request with retries and parses the response as JSON.
    pub(crate) async fn view<T: DeserializeOwned>(
        &self,
        request: Request,
        deadline: Duration,
    ) -> Result<T, Error> {
        let bytes = self.bytes(request, deadline).await?;
        let unexpected = |error: serde_json::Error| Error::Unexpected { reason: error.to_string() };
        serde_json::from_slice(&bytes).map_err(unexpected)
    }

    /// Sends a request with retries and returns the whole body.
    pub(crate) async fn bytes(&self, request: Request, deadline: Duration) -> Result<Bytes, Error> {
        match self.send(request, deadline, ReadMode::Whole).await? {
            Received::Whole(bytes) => Ok(bytes),
            Received::Head(_) => unreachable!("the whole body was requested"),
        }
    }

    /// Sends a request with retries and returns the response with its body unread.
    pub(crate) async fn open(
        &self,
        request: Request,
        deadline: Duration,
    ) -> Result<Response, Error> {
        match self.send(request, deadline, ReadMode::Head).await? {
            Received::Head(response) => Ok(response),
            Received::Whole(_) => unreachable!("only the head was requested"),
        }
    }

    /// Sends a request with retries and streams the body. An error in the body ends the stream
    /// and is not retried.
    pub(crate) async fn chunks(
        &self,
        request: Request,
        deadline: Duration,
    ) -> Result<impl Stream<Item = Result<Bytes, Error>> + Send + use<>, Error> {
        let response = self.open(request, deadline).await?;
        let broken = |error: reqwest::Error| Error::Unexpected { reason: root_cause(&error) };
        Ok(response.bytes_stream().map_err(broken))
    }

    /// Boxes the retry loop, so that its state machine is not embedded in that of every caller.
    fn send(
        &self,
        request: Request,
        deadline: Duration,
        mode: ReadMode,
    ) -> BoxFuture<'_, Result<Received, Error>> {
        Box::pin(self.retry(request, deadline, mode))
    }

    async fn retry(
        &self,
        request: Request,
        deadline: Duration,
        take: ReadMode,
    ) -> Result<Received, Error> {
        let mut deadline = Instant::now() + deadline + request.long_poll;
        let (mut backoff, mut tries, mut in_doubt) = (BACKOFF_MIN, 0, false);
        let mut at = self.preferred.load(Ordering::Relaxed);
        // The most severe error so far, and the longest time a server took to return an error.
        let (mut worst, mut refusal, mut unverified) = (None, Duration::ZERO, 0);
        let mut search = Search::new(&self.discovery, &self.http, &self.urls);
        loop {
            let detour = self.discovery.detour();
            let url = detour.as_ref().unwrap_or(&self.urls[at]);
            let now = self.look_up(url, tries, &mut deadline).await;
            let time =
                (TRY_TIMEOUT + request.long_poll).min(deadline.saturating_duration_since(now));
            let node = detour
                .as_ref()
                .map_or(&*self.addresses[at], |url| url.as_str().trim_end_matches('/'));
            tracing::trace!("sending {} {node}{}", request.method, request.target());
            let outcome = self.try_within(time, &request, (node, url), take).await;
            let mut took = now.elapsed();
            if request.upload.is_some() && tries < UPLOAD_ROUNDS * self.urls.len() {
                deadline += std::mem::take(&mut took);
            }
            let (method, elapsed) = (&request.method, now.elapsed());
            tracing::debug!("{method} {node}{}: {outcome} in {elapsed:.1?}", request.target());
            let error = match outcome {
                TryOutcome::Done(done) => {
                    self.preferred.store(at, Ordering::Relaxed);
                    return Ok(done);
                }
                TryOutcome::Odd(reason) => {
                    self.discovery.leave(url);
                    return Err(Error::Unexpected { reason });
                }
                TryOutcome::Refused(problem) => {
                    in_doubt |= problem.status == StatusCode::GATEWAY_TIMEOUT.as_u16();
                    if !problem.retryable || (in_doubt && !request.is_repeatable) {
                        return Err(Error::Problem(problem));
                    }
                    refusal = refusal.max(took);
                    Error::Problem(problem)
                }
                TryOutcome::Unheard(reason) => self.connection_error(in_doubt, reason),
                TryOutcome::Lost(reason) => {
                    in_doubt |= request.is_write;
                    if in_doubt && !request.is_repeatable {
                        return Err(Error::Unknown { reason });
                    }
                    self.connection_error(in_doubt, reason)
                }
            };
            unverified = if error.tls_failure().is_some() { unverified + 1 } else { 0 };
            let error = more_severe(worst, error);
            self.discovery.leave(url);
            tries += 1;
            at = (at + 1) % self.urls.len();
            let is_round_over = tries % self.urls.len() == 0;
            if is_round_over && !Box::pin(search.run(deadline)).await {
                // Do not start a round that cannot finish: it would leave a write in doubt.
                let is_late = Instant::now() + backoff + refusal >= deadline;
                if is_late || unverified >= self.urls.len() {
                    return Err(error);
                }
                sleep(backoff).await;
                backoff = (2 * backoff).min(BACKOFF_MAX);
            } else if Instant::now() >= deadline {
                return Err(error);
            }
            worst = Some(error);
        }
    }

    /// Resolves the name in `url`, and returns the time. The first round does not count against the
    /// deadline.
    async fn look_up(&self, url: &Url, tries: usize, deadline: &mut Instant) -> Instant {
        let (began, is_first) = (Instant::now(), tries < self.urls.len());
        let left = deadline.saturating_duration_since(began);
        self.names.prepare(url, if is_first { LOOKUP_MAX } else { left }).await;
        if is_first {
            *deadline += began.elapsed();
        }
        Instant::now()
    }

    fn connection_error(&self, in_doubt: bool, reason: String) -> Error {
        if in_doubt {
            return Error::Unknown { reason };
        }
        Error::Unreachable { addresses: self.addresses.join(", "), reason }
    }

    /// Makes one try. An upload is limited by its progress, and any other request by `time`.
    async fn try_within(
        &self,
        time: Duration,
        request: &Request,
        (node, url): (&str, &Url),
        take: ReadMode,
    ) -> TryOutcome {
        let attempt = Box::pin(self.try_once(request, url, take));
        let outcome = match &request.upload {
            Some(upload) => upload.unless_idle(attempt).await,
            None => timeout(time, attempt).await.ok(),
        };
        if request.upload.as_ref().is_some_and(|upload| upload.is_unreadable()) {
            return TryOutcome::Odd("cannot read the file to upload".to_owned());
        }
        let lost = || TryOutcome::Lost(format!("{node} did not respond in time"));
        outcome.unwrap_or_else(lost)
    }

    async fn try_once(&self, ask: &Request, url: &Url, take: ReadMode) -> TryOutcome {
        let url = with_path(url, &ask.path);
        let mut request = self.http.request(ask.method.clone(), url.clone()).query(&ask.query);
        if let Some(bearer) = &self.bearer {
            request = request.header(AUTHORIZATION, bearer.clone());
        }
        // An older node ignores the header and refuses the parameter, so a request for another
        // namespace never acts on `default`.
        let Selection { namespace, lists_all } = &self.selection;
        if namespace.is_default() {
            request = request.header(NAMESPACE, if *lists_all { "*" } else { namespace.as_str() });
        } else if ask.query.iter().all(|(name, _)| name != "namespace") {
            request = request.query(&[("namespace", namespace.as_str())]);
        }
        for (name, value) in &ask.headers {
            request = request.header(name, value);
        }
        if let Some(body) = &ask.body {
            request = request.body(body.clone());
        }
        if let Some(upload) = &ask.upload {
            request = request.body(upload.body());
        }
        let response = match request.send().await {
            Ok(response) => response,
            Err(error) if error.is_builder() => return TryOutcome::Odd(root_cause(&error)),
            Err(error) if error.is_connect() => {
                self.names.forget(&url);
                let reason = TlsFailure::describe(&error).unwrap_or_else(|| root_cause(&error));
                return TryOutcome::Unheard(reason);
            }
            Err(error) => return TryOutcome::Lost(root_cause(&error)),
        };
        if response.status().is_success() {
            self.discovery.learn(response.headers());
        }
        match take {
            _ if !response.status().is_success() => read_error(response).await,
            ReadMode::Head => TryOutcome::Done(Received::Head(response)),
            ReadMode::Whole => match read(response).await {
                Ok(bytes) => TryOutcome::Done(Received::Whole(bytes)),
                Err(reason) => TryOutcome::Lost(reason),
            },
        }
    }
}

/// Picks the error to report. An unknown write outcome ranks above a server error, which ranks
/// above a TLS failure and then an unreachable server. On a tie, the later error wins.
fn more_severe(before: Option<Error>, now: Error) -> Error {
    let rank = |error: &Error| match error {
        Error::Unknown { .. } => 3,
        Error::Problem(problem) if problem.status == StatusCode::GATEWAY_TIMEOUT.as_u16() => 3,
        Error::Problem(_) => 2,
        Error::Unreachable { .. } if error.tls_failure().is_some() => 1,
        Error::Unreachable { .. }
        | Error::Unexpected { .. }
        | Error::BadAddress { .. }
        | Error::BadToken
        | Error::NoSuchRun(_)
        | Error::Ambiguous { .. } => 0,
    };
    before.filter(|before| rank(before) > rank(&now)).unwrap_or(now)
}

async fn read(mut response: Response) -> Result<Bytes, String> {
    let mut read = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| root_cause(&error))? {
        if read.len() + chunk.len() > RESPONSE_BYTES_MAX {
            return Err(format!("the response exceeds {RESPONSE_BYTES_MAX} bytes"));
        }
        read.extend_from_slice(&chunk);
    }
    Ok(read.into())
}

async fn read_error(response: Response) -> TryOutcome {
    let status = response.status();
    match read(response).await {
        Ok(body) => match serde_json::from_slice(&body) {
            Ok(problem) => TryOutcome::Refused(Box::new(problem)),
            Err(_) => foreign_error(status),
        },
        Err(reason) => TryOutcome::Lost(reason),
    }
}

/// Explains an error that did not come from Quorate, but most likely from a reverse proxy.
fn foreign_error(status: StatusCode) -> TryOutcome {
    let fix = match status.as_u16() {
        // The proxy may have passed the request on before the node failed.
        502..=504 => {
            return TryOutcome::Lost(format!("a proxy got no response from the server ({status})"));
        }
        413 => {
            "; the request is too large for a proxy in front of the server, so raise its limit \
             (nginx: client_max_body_size)"
        }
        301..=308 | 404 | 405 => "; check the scheme and the path of the address",
        _ => "",
    };
    TryOutcome::Odd(format!("HTTP status {status} without a Quorate error body{fix}"))
}

/// Returns the root cause of an HTTP error. The outer errors only repeat the address.
pub(crate) fn root_cause(error: &dyn std::error::Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

pub(crate) fn merge(parts: [serde_json::Result<Value>; 2]) -> Map<String, Value> {
    let fields = |part| match part {
        Ok(Value::Object(fields)) => fields,
        Ok(_) | Err(_) => unreachable!("request bodies are structs with string keys"),
    };
    parts.into_iter().flat_map(fields).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raw_request_splits_query_and_adds_key_to_writes() {
        let request = Request::raw(Method::GET, "/v1/runs?label=a%3Db&limit=2");
        assert_eq!(request.path, "/v1/runs");
        assert_eq!(request.query, [("label".into(), "a=b".into()), ("limit".into(), "2".into())]);
        assert!(request.headers.is_empty());
        let write = Request::raw(Method::POST, "/v1/runs");
        assert!(write.headers.iter().any(|(name, _)| *name == IDEMPOTENCY_KEY));
    }

    #[test]
    fn segment_encodes_reserved_characters() {
        assert_eq!(segment("etl.v2_x-1"), "etl.v2_x-1");
        assert_eq!(segment("a/b?c é"), "a%2Fb%3Fc%20%C3%A9");
    }
}
