//! Extractors for the query, headers and body of a request. Unknown or invalid input is rejected,
//! so that a typo never widens a listing or a deletion.

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{FromRequest, FromRequestParts, Query as Pairs, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, Method, Uri, header};
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use quorate_model::{IdempotencyKey, KEY_BYTES_MAX};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};
use xxhash_rust::xxh3::xxh3_64;

use crate::body::{self, Nothing};
use crate::edge::Edge;
use crate::error::{Code, Failure, Fault};
use crate::gate::Caller;
use crate::page::{self, PAGE_LIMIT_DEFAULT, PAGE_LIMIT_MAX, Page};
use crate::time::{Span, Time};
use crate::under_way::Turn;

/// Maximum body size in bytes. A workflow with 10,000 tasks takes about 2 MB.
pub const BODY_BYTES_MAX: usize = 4 * 1024 * 1024;

/// How much of an oversized body is drained, so that the client gets to read the error response.
const BODY_BYTES_DRAINED: usize = 4 * BODY_BYTES_MAX;

/// Timeout for reading a body: enough for 4 MiB at 1 Mbit/s.
pub const BODY_TIME_MAX: Duration = Duration::from_secs(34);

/// Header that identifies a request across retries.
pub const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// Parameters that control paging and freshness. They are not filters.
const READING: [&str; 6] = ["limit", "page_token", "count", "stale", "index", "wait"];

/// Minimum Jaro-Winkler similarity for a "did you mean" suggestion: 1 is identical, 0 is unrelated.
const SIMILARITY_MIN: f64 = 0.6;

/// A request without its body.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) edge: Arc<Edge>,
    pub(crate) headers: HeaderMap,
    pub(crate) caller: Caller,
    method: Method,
    uri: Uri,
    pairs: Vec<(String, String)>,
}

impl FromRequestParts<Arc<Edge>> for Call {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, edge: &Arc<Edge>) -> Result<Self, Failure> {
        let Pairs(pairs) = Pairs::try_from_uri(&parts.uri)
            .map_err(|error| Failure::new(Code::BadQuery, error.body_text()))?;
        let (method, uri) = (parts.method.clone(), parts.uri.clone());
        let caller = parts.extensions.get().cloned().unwrap_or_default();
        let (edge, headers) = (Arc::clone(edge), parts.headers.clone());
        Ok(Self { edge, headers, caller, method, uri, pairs })
    }
}

impl Call {
    /// Returns the query, or an error if it has a parameter that is not in `known`.
    pub(crate) fn query(&self, known: &[&str]) -> Result<Query<'_>, Failure> {
        match self.pairs.iter().find(|(name, _)| !known.contains(&name.as_str())) {
            Some((name, _)) => {
                let detail = format!("unknown query parameter {name:?}{}", nearest(name, known));
                Err(Failure::new(Code::UnknownParameter, detail))
            }
            None => Ok(Query { call: self }),
        }
    }

    /// Returns a header's value as a string.
    pub(crate) fn header(&self, name: &HeaderName) -> Result<Option<&str>, Failure> {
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
    fn key(&self, body: &[u8]) -> Result<Option<IdempotencyKey>, Failure> {
        let Some(key) = self.header(&IDEMPOTENCY_KEY)? else { return Ok(None) };
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            let detail = format!("the idempotency key must have 1 to {KEY_BYTES_MAX} characters");
            return Err(Failure::new(Code::BadKey, detail));
        }
        let mut hashed = format!("{} {}\n", self.method, self.uri.path());
        if let Some(query) = self.uri.query() {
            hashed.push_str(query);
        }
        let mut hashed = hashed.into_bytes();
        hashed.push(0);
        hashed.extend_from_slice(body);
        Ok(Some(IdempotencyKey { key: key.to_owned(), request_hash: xxh3_64(&hashed) }))
    }
}

pub(crate) fn bad_header(name: &HeaderName, why: impl Display) -> Failure {
    Failure::new(Code::BadHeader, format!("header {name}: {why}"))
}

/// A query that contains only known parameters.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Query<'a> {
    call: &'a Call,
}

impl<'a> Query<'a> {
    /// Returns all values of a repeatable parameter.
    pub(crate) fn all(self, name: &str) -> impl Iterator<Item = &'a str> {
        let pairs = self.call.pairs.iter().filter(move |pair| pair.0 == name);
        pairs.map(|pair| pair.1.as_str())
    }

    /// Returns the value of a parameter that must not be repeated.
    pub(crate) fn one(self, name: &str) -> Result<Option<&'a str>, Failure> {
        let mut values = self.all(name);
        let value = values.next();
        if values.next().is_some() {
            return Err(bad_query(name, "must not be repeated"));
        }
        Ok(value)
    }

    /// Parses all values of a repeatable parameter.
    pub(crate) fn each<T: FromStr<Err: Display>>(self, name: &str) -> Result<Vec<T>, Failure> {
        let parse = |text: &str| text.parse().map_err(|error| bad_query(name, error));
        self.all(name).map(parse).collect()
    }

    /// Parses the value of a parameter.
    pub(crate) fn parsed<T: FromStr<Err: Display>>(self, name: &str) -> Result<Option<T>, Failure> {
        let parse = |text: &str| text.parse().map_err(|error| bad_query(name, error));
        self.one(name)?.map(parse).transpose()
    }

    /// Parses a boolean parameter. A parameter without a value is true.
    pub(crate) fn flag(self, name: &str) -> Result<bool, Failure> {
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
    ) -> Result<Duration, Failure> {
        let span: Option<Span> = self.parsed(name)?;
        Ok(span.map_or(default, Span::duration).min(max))
    }

    /// Parses a timestamp.
    pub(crate) fn time(self, name: &str) -> Result<Option<Time>, Failure> {
        self.parsed(name)
    }

    /// Returns the page size.
    pub(crate) fn limit(self) -> Result<usize, Failure> {
        match self.parsed("limit")? {
            None => Ok(PAGE_LIMIT_DEFAULT),
            Some(limit @ 1..=PAGE_LIMIT_MAX) => Ok(limit),
            Some(_) => Err(bad_query("limit", format!("must be between 1 and {PAGE_LIMIT_MAX}"))),
        }
    }

    /// Returns the position at which the previous page ended.
    pub(crate) fn page_position(self) -> Result<Option<Vec<u8>>, Failure> {
        let Some(token) = self.one("page_token")? else { return Ok(None) };
        page::open(&self.list(), token).map(Some).ok_or_else(|| {
            let detail = "invalid page token; use one from this list, with the same filters";
            Failure::new(Code::BadPageToken, detail)
        })
    }

    /// Builds a page that ends at `end`, or the last page if `end` is `None`.
    pub(crate) fn page<T>(self, items: Vec<T>, end: Option<&[u8]>) -> Page<T> {
        let next_page_token = end.map(|position| page::seal(&self.list(), position));
        Page { items, next_page_token, total: None }
    }

    /// Returns the total number of items if the query has `count=true`.
    pub(crate) fn total(self, count: impl FnOnce() -> usize) -> Result<Option<u64>, Failure> {
        Ok(self.flag("count")?.then(|| count() as u64))
    }

    /// Identifies the list by its path and filters.
    fn list(self) -> String {
        let filters = self.call.pairs.iter().filter(|(name, _)| !READING.contains(&name.as_str()));
        let mut filters: Vec<_> = filters.collect();
        filters.sort_unstable();
        format!("{}?{filters:?}", self.call.uri.path())
    }
}

pub(crate) fn bad_query(name: &str, why: impl Display) -> Failure {
    Failure::new(Code::BadQuery, format!("parameter {name}: {why}"))
}

/// A request with its body.
#[derive(Clone, Debug)]
pub(crate) struct Write {
    pub(crate) call: Call,
    pub(crate) body: Bytes,
    /// The idempotency key.
    pub(crate) key: Option<IdempotencyKey>,
    /// Makes concurrent requests with the same key wait.
    _turn: Option<Arc<Turn>>,
}

impl FromRequest<Arc<Edge>> for Write {
    type Rejection = Failure;

    async fn from_request(request: Request, edge: &Arc<Edge>) -> Result<Self, Failure> {
        let (mut parts, body) = request.into_parts();
        let call = Call::from_request_parts(&mut parts, edge).await?;
        let body = body_in_time(body).await?;
        let key = call.key(&body)?;
        let turn = match &key {
            Some(key) => Some(Arc::new(edge.under_way.begin(&key.key).await?)),
            None => None,
        };
        Ok(Self { call, body, key, _turn: turn })
    }
}

/// Reads a body with a timeout.
pub(crate) async fn body_in_time(body: Body) -> Result<Bytes, Failure> {
    let read = tokio::time::timeout(BODY_TIME_MAX, read_body(body)).await;
    read.map_err(|_| {
        let detail =
            format!("the request body did not arrive within {}", Span::from(BODY_TIME_MAX));
        Failure::new(Code::BodyTimeout, detail)
    })?
}

/// Reads a body. An oversized body is drained up to a limit, because many clients do not read the
/// response until they have sent everything.
async fn read_body(body: Body) -> Result<Bytes, Failure> {
    let (mut chunks, mut bytes, mut read) = (body.into_data_stream(), 0, BytesMut::new());
    while let Some(chunk) = chunks.next().await {
        let broken =
            |error| Failure::new(Code::Syntax, format!("cannot read the request body: {error}"));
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
        return Err(Failure::new(Code::BodyTooLarge, detail));
    }
    Ok(read.freeze())
}

/// Maximum length of a reason or comment, in bytes. It is stored with the object it describes.
pub(crate) const REASON_BYTES_MAX: usize = 1_024;

/// Maximum length of a `by` name, in bytes.
pub(crate) const BY_BYTES_MAX: usize = 128;

/// The format of a request body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// YAML, the default. It is a superset of JSON.
    Yaml,
    /// Declared as JSON by `Content-Type`.
    Json,
}

impl Write {
    /// Recomputes the idempotency hash without the body. The hash is stored in the log, so anyone
    /// with the log could otherwise brute-force a short secret.
    pub(crate) fn of_secret(self) -> Result<Self, Failure> {
        let key = self.call.key(&[])?;
        Ok(Self { key, ..self })
    }

    /// Returns the body's format, based on `Content-Type`.
    pub(crate) fn format(&self) -> Result<Format, Failure> {
        let media = self.call.header(&header::CONTENT_TYPE)?.unwrap_or("application/yaml");
        match media.split(';').next().unwrap_or_default().trim() {
            "application/json" => Ok(Format::Json),
            "application/yaml" | "application/x-yaml" | "text/yaml" | "text/x-yaml" => {
                Ok(Format::Yaml)
            }
            other => {
                let detail = format!(
                    "unsupported content type {other}; use application/yaml or application/json"
                );
                Err(Failure::new(Code::UnsupportedMediaType, detail))
            }
        }
    }

    /// Returns the body as a string.
    pub(crate) fn text(&self) -> Result<&str, Failure> {
        std::str::from_utf8(&self.body)
            .map_err(|error| Failure::new(Code::Syntax, format!("the body is not UTF-8: {error}")))
    }

    /// Parses a JSON body on a route without query parameters. An empty body is treated as `{}`.
    pub(crate) fn read<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        self.call.query(&[])?;
        self.fields().map(|(body, Nothing {})| body)
    }

    /// Parses a JSON body into two structs that share its fields.
    pub(crate) fn fields<A, B>(&self) -> Result<(A, B), Failure>
    where
        A: DeserializeOwned,
        B: DeserializeOwned,
    {
        let bytes = if self.body.is_empty() { b"{}" } else { &self.body[..] };
        let fields: Map<String, Value> = serde_json::from_slice(bytes).map_err(|error| {
            let number = |at: usize| u32::try_from(at).ok();
            let (line, column) = (number(error.line()), number(error.column()));
            let fault = Fault { line, column, ..Fault::at("", error.to_string()) };
            Failure::new(Code::Syntax, "the body is not a JSON object").with_errors(vec![fault])
        })?;
        body::read(fields)
    }
}

/// Deserializes a string of at most `BYTES_MAX` bytes.
pub(crate) fn at_most<'de, const BYTES_MAX: usize, D: Deserializer<'de>>(
    text: D,
) -> Result<String, D::Error> {
    let text = String::deserialize(text)?;
    if text.len() > BYTES_MAX {
        return Err(D::Error::custom(format!("must be at most {BYTES_MAX} bytes")));
    }
    Ok(text)
}

/// Returns a suffix for an error message: the closest match, or else the list of valid values.
pub(crate) fn nearest(word: &str, known: &[&str]) -> String {
    let scored = known.iter().map(|&known| (strsim::jaro_winkler(word, known), known));
    let near = scored.filter(|&(score, _)| score >= SIMILARITY_MIN);
    match near.max_by(|a, b| a.0.total_cmp(&b.0)) {
        Some((_, known)) => format!("; did you mean {known:?}?"),
        None if known.is_empty() => "; none are accepted here".to_owned(),
        None => format!("; valid values: {}", known.join(", ")),
    }
}
