//! Extractors for the query, headers and body of a request. Unknown or invalid input is rejected,
//! so that a typo never widens a listing or a deletion.

use std::borrow::Cow;
use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{self, FromRequest, FromRequestParts, Query as Pairs, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, Method, Uri, header};
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use quorate_model::{IdempotencyKey, KEY_BYTES_MAX};
use quorate_wire::error::Code;
use quorate_wire::header::IDEMPOTENCY_KEY;
use quorate_wire::page::{self, PAGE_LIMIT_DEFAULT, PAGE_LIMIT_MAX, Page};
use quorate_wire::request::{BODY_BYTES_MAX, Empty};
use quorate_wire::suggest::nearest;
use quorate_wire::time::{Span, Time};
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::body;
use super::caller::Caller;
use super::context::AppState;
use super::error::{ApiError, bad_header, bad_query};
use super::inflight::InflightGuard;
use super::roles::creation_of;
use super::selection::{self, Resolve};

/// How much of an oversized body is drained, so that the client gets to read the error response.
const BODY_BYTES_DRAINED: usize = 4 * BODY_BYTES_MAX;

/// Timeout for reading a body: enough for 4 MiB at 1 Mbit/s.
pub const BODY_TIME_MAX: Duration = Duration::from_secs(34);

/// Parameters that control paging and freshness. They are not filters.
const NON_FILTERS: [&str; 6] = ["limit", "page_token", "count", "stale", "index", "wait"];

/// Starts an idempotency key outside `default`. No header can contain it.
const SCOPED: &str = "\n";

/// Extractor for path parameters. On an API route, a name arrives as the stored name.
#[derive(Clone, Debug)]
pub(crate) struct Path<T>(pub(crate) T);

impl<S: Send + Sync, T: DeserializeOwned + Resolve + Send> FromRequestParts<S> for Path<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let path = extract::Path::<T>::from_request_parts(parts, state).await;
        let extract::Path(names) = path.map_err(|error| {
            // A form's field may have become this part of the path.
            ApiError::new(Code::BadPath, error.body_text().trim_start_matches("Invalid URL: "))
        })?;
        Ok(Self(match parts.extensions.get::<Caller>() {
            Some(caller) => names.resolved(caller.namespace()),
            None => names,
        }))
    }
}

/// A request without its body.
#[derive(Clone, Debug)]
pub(crate) struct RequestContext {
    pub(crate) app: Arc<AppState>,
    pub(crate) headers: HeaderMap,
    pub(crate) caller: Caller,
    method: Method,
    uri: Uri,
    pairs: Vec<(String, String)>,
}

impl FromRequestParts<Arc<AppState>> for RequestContext {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<AppState>) -> Result<Self, ApiError> {
        let Pairs(pairs) = Pairs::try_from_uri(&parts.uri)
            .map_err(|error| ApiError::new(Code::BadQuery, error.body_text()))?;
        let (method, uri) = (parts.method.clone(), parts.uri.clone());
        let caller = parts.extensions.get().cloned().unwrap_or_default();
        let (app, headers) = (Arc::clone(app), parts.headers.clone());
        Ok(Self { app, headers, caller, method, uri, pairs })
    }
}

impl RequestContext {
    /// Returns the context of work that the server starts by itself.
    pub(crate) fn internal(app: Arc<AppState>, caller: Caller) -> Self {
        let (headers, uri, pairs) = Default::default();
        Self { app, headers, caller, method: Method::POST, uri, pairs }
    }

    /// Returns the query, or an error if it has a parameter that is not in `known`.
    pub(crate) fn query(&self, known: &[&str]) -> Result<Query<'_>, ApiError> {
        let is_known = |name: &str| name == selection::PARAMETER || known.contains(&name);
        match self.pairs.iter().find(|(name, _)| !is_known(name)) {
            Some((name, _)) => {
                let detail = format!("unknown query parameter {name:?}{}", nearest(name, known));
                Err(ApiError::new(Code::UnknownParameter, detail))
            }
            None => Ok(Query { context: self }),
        }
    }

    /// Reads the query of a list that takes `filters`, besides paging and read parameters.
    pub(crate) fn paging(&self, filters: &[&str]) -> Result<Paging<'_>, ApiError> {
        let query = self.query(&[filters, &NON_FILTERS].concat())?;
        Ok(Paging { query, limit: query.limit()?, position: query.page_position()? })
    }

    /// Returns a header's value as a string.
    pub(crate) fn header(&self, name: &HeaderName) -> Result<Option<&str>, ApiError> {
        let Some(value) = self.headers.get(name) else { return Ok(None) };
        let text = value.to_str();
        Ok(Some(text.map_err(|_| bad_header(name, "use visible ASCII characters"))?))
    }

    /// Whether the `Accept` header lists `media`.
    pub(crate) fn accepts(&self, media: &str) -> bool {
        let accept = self.headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
        let offers = accept.unwrap_or_default().split(',');
        offers.map(|offer| offer.split(';').next().unwrap_or_default().trim()).any(|m| m == media)
    }

    /// Returns the idempotency key with a hash of the method, path, query and body. The hash
    /// detects reuse of a key for a different request.
    fn key(&self, body: &[u8]) -> Result<Option<IdempotencyKey>, ApiError> {
        let Some(key) = self.header(&IDEMPOTENCY_KEY)? else { return Ok(None) };
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            let detail = format!("the idempotency key must have 1 to {KEY_BYTES_MAX} characters");
            return Err(ApiError::new(Code::BadKey, detail));
        }
        // Trigger events share the cache of keys, so a client could otherwise block an event.
        let is_hash = |rest: &str| rest.len() == 32 && rest.bytes().all(|b| b.is_ascii_hexdigit());
        if key.strip_prefix("event/").is_some_and(is_hash) {
            let detail = "`event/` followed by 32 hex digits is reserved for trigger events; use \
                          another idempotency key";
            return Err(ApiError::new(Code::BadKey, detail));
        }
        let mut hashed = format!("{} {}\n", self.method, self.uri.path());
        if let Some(query) = self.uri.query() {
            hashed.push_str(query);
        }
        let mut hashed = hashed.into_bytes();
        hashed.push(0);
        hashed.extend_from_slice(body);
        Ok(Some(IdempotencyKey { key: self.scoped(key), request_hash: xxh3_64(&hashed) }))
    }

    /// Gives each namespace its own idempotency keys. A caller who may not write to the selected
    /// namespace gets private keys, so that it can neither replay nor block those of the members.
    fn scoped(&self, key: &str) -> String {
        let namespace = self.caller.namespace();
        let owner = if self.caller.check_role(namespace.as_str()).is_err() {
            self.caller.asker.who.clone()
        } else if namespace.is_default() {
            return key.to_owned();
        } else {
            // A new namespace with the same name does not inherit the keys.
            self.app.with_state(|state| creation_of(state, namespace)).to_string()
        };
        format!("{SCOPED}{namespace}/{:032x}", xxh3_128(format!("{owner}\n{key}").as_bytes()))
    }
}

/// Returns the idempotency key for one `part` of a bulk request, in the namespace of `key`.
pub(crate) fn bulk_key(key: &str, part: &str) -> String {
    let scope = if key.starts_with(SCOPED) { SCOPED } else { "" };
    format!("{scope}bulk/{:032x}", xxh3_128(format!("{part}{key}").as_bytes()))
}

/// The request for one page of a list.
#[derive(Debug)]
pub(crate) struct Paging<'a> {
    pub(crate) query: Query<'a>,
    /// The page size.
    pub(crate) limit: usize,
    /// The position at which the previous page ended.
    pub(crate) position: Option<Vec<u8>>,
}

/// A query that contains only known parameters.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Query<'a> {
    context: &'a RequestContext,
}

impl<'a> Query<'a> {
    /// Returns all values of a repeatable parameter.
    pub(crate) fn all(self, name: &str) -> impl Iterator<Item = &'a str> {
        let pairs = self.context.pairs.iter().filter(move |pair| pair.0 == name);
        pairs.map(|pair| pair.1.as_str())
    }

    /// Returns the value of a parameter that must not be repeated.
    pub(crate) fn one(self, name: &str) -> Result<Option<&'a str>, ApiError> {
        let mut values = self.all(name);
        let value = values.next();
        if values.next().is_some() {
            return Err(bad_query(name, "must not be repeated"));
        }
        Ok(value)
    }

    /// Parses all values of a repeatable parameter.
    pub(crate) fn each<T: FromStr<Err: Display>>(self, name: &str) -> Result<Vec<T>, ApiError> {
        let parse = |text: &str| text.parse().map_err(|error| bad_query(name, error));
        self.all(name).map(parse).collect()
    }

    /// Parses the value of a parameter.
    pub(crate) fn parsed<T: FromStr<Err: Display>>(
        self,
        name: &str,
    ) -> Result<Option<T>, ApiError> {
        let parse = |text: &str| text.parse().map_err(|error| bad_query(name, error));
        self.one(name)?.map(parse).transpose()
    }

    /// Parses a boolean parameter. A parameter without a value is true.
    pub(crate) fn flag(self, name: &str) -> Result<bool, ApiError> {
        match self.one(name)? {
            None | Some("false") => Ok(false),
            Some("" | "true") => Ok(true),
            Some(_) => Err(bad_query(name, "must be true or false")),
        }
    }

    /// Parses a duration and caps it at `max`.
    pub(crate) fn span(
        self,
        name: &str,
        default: Duration,
        max: Duration,
    ) -> Result<Duration, ApiError> {
        let span: Option<Span> = self.parsed(name)?;
        Ok(span.map_or(default, Span::duration).min(max))
    }

    /// Parses a timestamp.
    pub(crate) fn time(self, name: &str) -> Result<Option<Time>, ApiError> {
        self.parsed(name)
    }

    /// Returns the page size.
    pub(crate) fn limit(self) -> Result<usize, ApiError> {
        match self.parsed("limit")? {
            None => Ok(PAGE_LIMIT_DEFAULT),
            Some(limit @ 1..=PAGE_LIMIT_MAX) => Ok(limit),
            Some(_) => Err(bad_query("limit", format!("must be between 1 and {PAGE_LIMIT_MAX}"))),
        }
    }

    /// Returns the position at which the previous page ended.
    pub(crate) fn page_position(self) -> Result<Option<Vec<u8>>, ApiError> {
        let Some(token) = self.one("page_token")? else { return Ok(None) };
        page::decode_token(&self.list(), token).map(Some).ok_or_else(|| {
            let detail = "invalid page token; use one from this list, with the same filters";
            ApiError::new(Code::BadPageToken, detail)
        })
    }

    /// Builds a page that ends at `end`, or the last page if `end` is `None`.
    pub(crate) fn page<T>(self, items: Vec<T>, end: Option<&[u8]>) -> Page<T> {
        let next_page_token = end.map(|position| page::encode_token(&self.list(), position));
        Page { items, next_page_token, total: None }
    }

    /// Returns the total number of items if the query has `count=true`.
    pub(crate) fn total(self, count: impl FnOnce() -> usize) -> Result<Option<u64>, ApiError> {
        Ok(self.flag("count")?.then(|| count() as u64))
    }

    /// Identifies the list by its path and filters.
    fn list(self) -> String {
        let filters =
            self.context.pairs.iter().filter(|(name, _)| !NON_FILTERS.contains(&name.as_str()));
        let mut filters: Vec<_> = filters.collect();
        filters.sort_unstable();
        Self::list_at(self.context.uri.path(), &filters)
    }

    /// Identifies a list in page tokens, by its path and its sorted filters.
    pub(crate) fn list_at(path: &str, filters: &[&(String, String)]) -> String {
        format!("{path}?{filters:?}")
    }
}

/// A request with its body.
#[derive(Clone, Debug)]
pub(crate) struct WriteRequest {
    pub(crate) context: RequestContext,
    pub(crate) body: Bytes,
    /// The idempotency key.
    pub(crate) key: Option<IdempotencyKey>,
    /// Makes concurrent requests with the same key wait.
    _guard: Option<Arc<InflightGuard>>,
}

impl FromRequest<Arc<AppState>> for WriteRequest {
    type Rejection = ApiError;

    async fn from_request(request: Request, app: &Arc<AppState>) -> Result<Self, ApiError> {
        let (mut parts, body) = request.into_parts();
        let context = RequestContext::from_request_parts(&mut parts, app).await?;
        Self::new(context, read_body_with_timeout(body).await?).await
    }
}

impl WriteRequest {
    /// Waits until no other request with the same idempotency key is in progress.
    pub(crate) async fn new(context: RequestContext, body: Bytes) -> Result<Self, ApiError> {
        if context.headers.contains_key(IDEMPOTENCY_KEY) && !context.caller.namespace().is_default()
        {
            // The stored key depends on when the namespace was created, which may be news here.
            context.app.backend.catch_up().await?;
        }
        let key = context.key(&body)?;
        let guard = match &key {
            Some(key) => Some(Arc::new(context.app.inflight.begin(&key.key).await?)),
            None => None,
        };
        Ok(Self { context, body, key, _guard: guard })
    }
}

/// Reads a body with a timeout.
pub(crate) async fn read_body_with_timeout(body: Body) -> Result<Bytes, ApiError> {
    let read = tokio::time::timeout(BODY_TIME_MAX, read_body(body)).await;
    read.map_err(|_| {
        let detail =
            format!("the request body did not arrive within {}", Span::from(BODY_TIME_MAX));
        ApiError::new(Code::BodyTimeout, detail)
    })?
}

/// Reads a body. An oversized body is drained up to a limit, because many clients do not read the
/// response until they have sent everything.
async fn read_body(body: Body) -> Result<Bytes, ApiError> {
    let (mut chunks, mut bytes, mut read) = (body.into_data_stream(), 0, BytesMut::new());
    while let Some(chunk) = chunks.next().await {
        let broken =
            |error| ApiError::new(Code::Syntax, format!("cannot read the request body: {error}"));
        let chunk = chunk.map_err(broken)?;
        bytes += chunk.len();
        if bytes > BODY_BYTES_DRAINED {
            break;
        }
        if bytes <= BODY_BYTES_MAX {
            read.extend_from_slice(&chunk);
        }
    }
    if bytes > BODY_BYTES_MAX {
        let mib = BODY_BYTES_MAX / (1024 * 1024);
        let detail = format!("the request body exceeds the limit of {mib} MiB");
        return Err(ApiError::new(Code::BodyTooLarge, detail));
    }
    Ok(read.freeze())
}

/// The format of a request body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// YAML, the default. It is a superset of JSON.
    Yaml,
    /// Declared as JSON by `Content-Type`.
    Json,
}

impl WriteRequest {
    /// Recomputes the idempotency hash without the body. The hash is stored in the log, so anyone
    /// with the log could otherwise brute-force a short secret.
    pub(crate) fn without_body_hash(self) -> Result<Self, ApiError> {
        let key = self.context.key(&[])?;
        Ok(Self { key, ..self })
    }

    /// Returns the body's format, based on `Content-Type`.
    pub(crate) fn format(&self) -> Result<Format, ApiError> {
        let media = self.context.header(&header::CONTENT_TYPE)?.unwrap_or("application/yaml");
        match media.split(';').next().unwrap_or_default().trim() {
            "application/json" => Ok(Format::Json),
            "application/yaml" | "application/x-yaml" | "text/yaml" | "text/x-yaml" => {
                Ok(Format::Yaml)
            }
            other => {
                let detail = format!(
                    "unsupported content type {other}; use application/yaml or application/json"
                );
                Err(ApiError::new(Code::UnsupportedMediaType, detail))
            }
        }
    }

    /// Returns the body as a string. It is often a file, so it is decoded like one.
    pub(crate) fn text(&self) -> Result<Cow<'_, str>, ApiError> {
        let text = quorate_spec::text::decode(&self.body).map_err(|error| {
            ApiError::new(Code::Syntax, format!("cannot read the body as text: {error}"))
        })?;
        // Otherwise a failed export would pass for a request that omits its body on purpose.
        if text.is_empty() && !self.body.is_empty() {
            return Err(ApiError::new(Code::Syntax, "the body has only a byte-order mark"));
        }
        Ok(text)
    }

    /// Parses a JSON body on a route without query parameters. An empty body is treated as `{}`.
    pub(crate) fn read<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        self.context.query(&[])?;
        self.fields().map(|(body, Empty {})| body)
    }

    /// Parses a JSON body into two structs that share its fields.
    pub(crate) fn fields<A, B>(&self) -> Result<(A, B), ApiError>
    where
        A: DeserializeOwned,
        B: DeserializeOwned,
    {
        body::read(self.text()?.as_bytes())
    }
}
