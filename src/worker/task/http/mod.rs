//! The task kind `http`: sends a request, checks the response and extracts outputs from it.
//!
//! ```json
//! {
//!   "method": "GET", "url": "https://rates.example/v1", "query": {"day": "2026-11-23"},
//!   "headers": {"accept": "application/json"}, "body": {"json": {"a": 1}},
//!   "timeout_ms": 30000, "redirects": 5, "tls": {"ca": null, "verify": true},
//!   "response": {"status": [200], "condition": "response.json.eur > 0",
//!                "outputs": {"eur": "${{ response.json.eur }}"}}
//! }
//! ```
//! The expressions under `response` are evaluated on the worker when the response arrives. With
//! `job`, the request starts asynchronous work: see [`job`].

mod job;
mod outcome;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, StatusCode};
use quorate_expression::Context as Known;
use quorate_model::plan::expectation::Given;
use quorate_model::workflow::WorkKind;
use quorate_runtime::http::{
    HttpRequest, Network, Proxies, RequestOptions, Response, TlsOptions, address, becomes_get,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Context, Invocation, TaskKind};
use quorate_runtime::task::expectation;
use quorate_runtime::task::{AttemptIdentity, Failure, Outputs, evaluate, in_run_zone, log_line};

/// Default request timeout.
const TIMEOUT_DEFAULT_MS: u64 = 30_000;

/// Default maximum number of redirects to follow.
const REDIRECTS_DEFAULT: u32 = 5;

/// How often a request is repeated at the server's invitation, with `Retry-After`.
const REPEATS_MAX: u32 = 3;

/// The total wait for `Retry-After` in a request without a `timeout`.
const WAIT_DEFAULT: Duration = Duration::from_secs(300);

/// Lets a server distinguish an older attempt from a newer one.
const FENCING_TOKEN: HeaderName = HeaderName::from_static("quorate-fencing-token");

/// Lets a server detect a repeated request.
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// How many characters of an unexpected response are written to the task log.
const SHOWN_CHARS_MAX: usize = 2_000;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Params {
    #[serde(default = "get")]
    method: String,
    url: String,
    #[serde(default)]
    query: BTreeMap<String, Value>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    #[serde(default)]
    body: Option<Body>,
    #[serde(default)]
    timeout_ms: Option<u64>,
    /// Replaces `timeout_ms` for the task's own request, but not for the polls of a job.
    #[serde(default)]
    start_timeout_ms: Option<u64>,
    #[serde(default)]
    max_wait_ms: Option<u64>,
    #[serde(default)]
    redirects: Option<u32>,
    /// Whether a redirect that would change the method is not followed.
    #[serde(default)]
    keeps_method: bool,
    #[serde(default)]
    tls: TlsOptions,
    #[serde(default)]
    response: Expected,
    #[serde(default)]
    job: Option<job::Job>,
}

fn get() -> String {
    "GET".to_owned()
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Body {
    Text(String),
    Json(Value),
    Form(BTreeMap<String, Value>),
}

/// Checks and outputs for a response. The expressions are evaluated against `response`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Expected {
    /// Accepted status codes. If empty, 200 to 299 are accepted.
    #[serde(default)]
    status: Vec<u16>,
    #[serde(default)]
    condition: Option<String>,
    #[serde(default)]
    given: Given,
    #[serde(default)]
    outputs: BTreeMap<String, String>,
    /// For a job: the condition that means success.
    #[serde(default)]
    done: Option<String>,
    /// For a job: the condition that means failure.
    #[serde(default)]
    failed: Option<String>,
}

impl Expected {
    fn accepts(&self, status: StatusCode) -> bool {
        match self.status.as_slice() {
            [] => status.is_success(),
            some => some.contains(&status.as_u16()),
        }
    }
}

/// The spec for the child process.
#[derive(Debug, Deserialize)]
struct Spec {
    params: Params,
    allowed: Vec<Network>,
}

/// The kind `http`.
pub(super) struct Http {
    /// Networks that may be reached in addition to the default ones.
    allowed: Vec<Network>,
}

impl Http {
    pub(super) fn new(allowed: Vec<Network>) -> Self {
        Self { allowed }
    }
}

impl TaskKind for Http {
    fn name(&self) -> &'static str {
        WorkKind::Http.name()
    }

    fn prepare(&self, params: &Value, context: &Context<'_>) -> Result<Invocation, String> {
        let read = Params::deserialize(params)
            .map_err(|error| format!("invalid parameters for an http task: {error}"))?;
        question(&read).map_err(|failure| failure.message().to_owned())?;
        let spec = json!({ "params": params, "allowed": self.allowed });
        Ok(Invocation::of_child(self.name(), &spec, context))
    }
}

/// Sends the request, checks the response and returns the outputs.
pub(super) async fn execute(spec: Value, identity: &AttemptIdentity) -> Result<Outputs, Failure> {
    let Spec { params, allowed } =
        Spec::deserialize(spec).map_err(|error| Failure::permanent(error.to_string()))?;
    let way = RequestOptions {
        allowed: &allowed,
        trust: &params.tls,
        redirects_max: params.redirects.unwrap_or(REDIRECTS_DEFAULT),
        timeout: Duration::from_millis(params.timeout_ms.unwrap_or(TIMEOUT_DEFAULT_MS)),
    };
    let wait_max =
        params.max_wait_ms.or(params.timeout_ms).map_or(WAIT_DEFAULT, Duration::from_millis);
    let tracker = outcome::Tracker::default();
    let start_timeout = params.start_timeout_ms.map_or(way.timeout, Duration::from_millis);
    let (proxies, keeps_method) = (Proxies::of_task(), params.keeps_method);
    let way =
        Requester { way, start_timeout, keeps_method, proxies, told: identity, wait_max, tracker };
    way.tracker.run(Box::pin(request(&way, &params))).await
}

async fn request(way: &Requester<'_>, params: &Params) -> Result<Outputs, Failure> {
    let question = question(params)?;
    let response = match &params.job {
        None => way.ask_patiently(&question, &params.response).await?,
        Some(job) => job::start_and_wait(job, way, question, &params.response).await?,
    };
    let known = in_run_zone(response.known());
    if params.job.is_none() {
        judge(&response, &params.response, &known)?;
    }
    let outputs = outputs(&params.response.outputs, &response, &known)?;
    Ok(expectation::with_compared(outputs, &params.response.given, &known))
}

/// Evaluates the outputs. Refuses one in which undecodable bytes were replaced.
fn outputs(
    texts: &BTreeMap<String, String>,
    response: &Response,
    known: &Known,
) -> Result<Outputs, Failure> {
    let outputs = evaluate(texts, known).map_err(|failure| {
        let why = texts.values().find_map(|text| response.why_missing(text));
        explained(failure.message(), why)
    })?;
    let is_altered = |value: &Value| value.to_string().contains(char::REPLACEMENT_CHARACTER);
    if let Some((name, _)) = outputs.iter().find(|(_, value)| is_altered(value))
        && let Some(charset) = response.violated_charset()
    {
        return Err(Failure::permanent(format!(
            "outputs.{name}: the response is not valid {charset}; the server must name its \
             charset in Content-Type, or else download it in a task of kind `run`"
        )));
    }
    Ok(outputs)
}

/// The failure of an expression, with its likely cause.
fn explained(message: &str, why: Option<String>) -> Failure {
    Failure::permanent(why.map_or_else(|| message.to_owned(), |why| format!("{message}; {why}")))
}

/// Sends an attempt's requests, adding its identifying headers and logging each response.
struct Requester<'a> {
    way: RequestOptions<'a>,
    /// The timeout in [`Self::ask_patiently`].
    start_timeout: Duration,
    keeps_method: bool,
    proxies: Proxies,
    told: &'a AttemptIdentity,
    /// The longest total wait for `Retry-After` in one call of [`Self::ask_patiently`].
    wait_max: Duration,
    tracker: outcome::Tracker,
}

impl Requester<'_> {
    async fn ask(&self, question: HttpRequest) -> Result<Response, Failure> {
        self.ask_within(self.way.timeout, question).await
    }

    async fn ask_within(
        &self,
        timeout: Duration,
        mut question: HttpRequest,
    ) -> Result<Response, Failure> {
        let (began, method) = (Instant::now(), question.method.clone());
        question.headers.insert(FENCING_TOKEN, value(&self.told.token)?);
        if method != Method::GET && method != Method::HEAD {
            question.headers.insert(IDEMPOTENCY_KEY, value(&ascii_key(&self.told.key))?);
        }
        let way = RequestOptions { timeout, ..self.way };
        let request = async |is_accepted: &_| {
            Box::pin(way.ask_watched(&self.proxies, question, self.keeps_method, is_accepted)).await
        };
        let response = self.tracker.send(&method, request).await?;
        let method = match response.is_redirected_to_get {
            true => format!("{method} was redirected to GET"),
            false => method.to_string(),
        };
        let ((from, bytes), ms) = (response.source(), began.elapsed().as_millis());
        log_line(format_args!("{method} {from}: {}, {bytes} bytes in {ms} ms", response.status));
        Ok(response)
    }

    /// Sends a request. If an unexpected 429 or 503 has `Retry-After`, waits that long, and repeats
    /// the request if that is safe. It waits even without a repeat, so that the task's next attempt
    /// or poll does not come too early.
    async fn ask_patiently(
        &self,
        question: &HttpRequest,
        expected: &Expected,
    ) -> Result<Response, Failure> {
        let (mut repeats, mut left) = (0, self.wait_max);
        loop {
            let response = self.ask_within(self.start_timeout, question.clone()).await?;
            let (method, status) = (&question.method, response.status);
            if self.keeps_method && becomes_get(method, status) && !expected.accepts(status) {
                return Err(Failure::permanent(format!(
                    "the server answered the {method} with {status}, a redirect that drops the \
                     body; correct `url` or the credentials. If the server has done the work, add \
                     `redirect_to_get: true` or accept the status under `expect`"
                )));
            }
            let is_throttled = status == StatusCode::TOO_MANY_REQUESTS;
            let is_busy = is_throttled || status == StatusCode::SERVICE_UNAVAILABLE;
            let wait = response.retry_after().filter(|_| is_busy && !expected.accepts(status));
            let Some(wait) = wait else { return Ok(response) };
            let seconds = wait.as_secs_f64().ceil();
            let Some(rest) = left.checked_sub(wait) else {
                log_line(format_args!(
                    "Retry-After asks for {seconds}s, but this request may wait only {left:?} \
                     more; raise `http.max_wait` or the task's retry delay"
                ));
                return Ok(response);
            };
            log_line(format_args!("waiting {seconds}s, as Retry-After asks"));
            tokio::time::sleep(wait).await;
            // After a 503 or a redirect to GET, the server may have done the work already.
            let is_safe =
                question.method.is_idempotent() || (is_throttled && !response.is_redirected_to_get);
            if !is_safe || repeats == REPEATS_MAX {
                return Ok(response);
            }
            (repeats, left) = (repeats + 1, rest);
        }
    }
}

fn value(text: &str) -> Result<HeaderValue, Failure> {
    HeaderValue::from_str(text).map_err(|error| Failure::permanent(format!("{text:?}: {error}")))
}

/// Percent-encodes the non-ASCII letters of a task id, which many servers reject in a header.
fn ascii_key(key: &str) -> String {
    let encode = |byte: u8| match byte.is_ascii() {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    key.bytes().map(encode).collect()
}

/// Builds the request from the parameters.
fn question(params: &Params) -> Result<HttpRequest, Failure> {
    let method = Method::from_bytes(params.method.as_bytes())
        .map_err(|_| Failure::permanent(format!("invalid HTTP method {:?}", params.method)))?;
    let mut url = address(&params.url)?;
    let query = pairs(&params.query);
    if !query.is_empty() {
        url.query_pairs_mut().extend_pairs(query);
    }
    let mut headers = HeaderMap::new();
    let body = match &params.body {
        None => Bytes::new(),
        Some(Body::Text(text)) => text.clone().into(),
        Some(Body::Json(value)) => {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            value.to_string().into()
        }
        Some(Body::Form(fields)) => {
            let form = HeaderValue::from_static("application/x-www-form-urlencoded");
            headers.insert(CONTENT_TYPE, form);
            let mut text = url::form_urlencoded::Serializer::new(String::new());
            text.extend_pairs(pairs(fields)).finish().into()
        }
    };
    headers.extend(header_map(&params.headers)?);
    // The server would read only a part of the body, or wait for more.
    if headers.get(CONTENT_LENGTH).is_some_and(|given| *given != HeaderValue::from(body.len())) {
        return Err(Failure::permanent(format!(
            "the Content-Length header does not match the body of {} bytes; remove the header",
            body.len()
        )));
    }
    Ok(HttpRequest { method, url, headers, body })
}

/// Lists the pairs of a query or a form. A list repeats its key, and an expression in that list may
/// have added a list of its own.
fn pairs(fields: &BTreeMap<String, Value>) -> Vec<(&str, String)> {
    fn items(value: &Value) -> &[Value] {
        value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice)
    }
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => value.to_string(),
    };
    let all = fields.iter().flat_map(|(name, value)| {
        items(value).iter().flat_map(items).map(move |item| (name.as_str(), text(item)))
    });
    all.collect()
}

fn header_map(texts: &BTreeMap<String, String>) -> Result<HeaderMap, Failure> {
    let mut headers = HeaderMap::new();
    for (name, value) in texts {
        // Omit the value, which may be a secret.
        let failed = || Failure::permanent(format!("invalid name or value in header {name:?}"));
        let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| failed())?;
        headers.insert(name, HeaderValue::from_bytes(value.as_bytes()).map_err(|_| failed())?);
    }
    Ok(headers)
}

fn judge(response: &Response, expected: &Expected, known: &Known) -> Result<(), Failure> {
    let status = response.status;
    if !expected.accepts(status) {
        show(response);
        let wanted: Vec<_> = expected.status.iter().map(u16::to_string).collect();
        let wanted = if wanted.is_empty() { "200 to 299".to_owned() } else { wanted.join(" or ") };
        let message = format!("unexpected HTTP status {status}; expected {wanted}");
        return Err(Failure::of_status(status, message));
    }
    let Some(condition) = &expected.condition else { return Ok(()) };
    let own = || evaluate(&expected.outputs, known).unwrap_or_default();
    let unmet = expectation::unmet((condition, &expected.given), known, own).map_err(|error| {
        explained(&format!("{condition}: {error}"), response.why_missing(condition))
    })?;
    let Some(condition) = unmet else { return Ok(()) };
    show(response);
    Err(Failure::permanent(format!("the response does not meet the condition: {condition}")))
}

fn holds(condition: &str, response: &Response, known: &Known) -> Result<bool, Failure> {
    quorate_expression::evaluate_condition(condition, known).map_err(|error| {
        explained(&format!("{condition}: {error}"), response.why_missing(condition))
    })
}

fn show(response: &Response) {
    let text = response.text();
    let shown: String = text.chars().take(SHOWN_CHARS_MAX).collect();
    log_line(shown.trim_end());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn question_of(params: &Value) -> Result<HttpRequest, String> {
        let params = Params::deserialize(params).map_err(|error| error.to_string())?;
        question(&params).map_err(|failure| failure.message().to_owned())
    }

    #[test]
    fn a_query_is_encoded_and_added_to_that_of_the_url() {
        let params = json!({"url": "http://x/a?b=1", "query": {"day": "1&2=3", "\u{e4}": "#"}});
        let url = question_of(&params).unwrap().url;
        assert_eq!(url.as_str(), "http://x/a?b=1&day=1%262%3D3&%C3%A4=%23");
    }

    #[test]
    fn body_sets_content_type_unless_overridden() {
        let of = |params: &Value| {
            let question = question_of(params).unwrap();
            let kind = question.headers.get(CONTENT_TYPE).map(|kind| kind.to_str().unwrap());
            let body = String::from_utf8(question.body.to_vec()).unwrap();
            (kind.map(str::to_owned), body)
        };
        let json = "application/json".to_owned();
        let form = "application/x-www-form-urlencoded".to_owned();
        let params = json!({"url": "http://x", "body": {"json": {"a": [1, "b"]}}});
        assert_eq!(of(&params), (Some(json), r#"{"a":[1,"b"]}"#.to_owned()));
        let params = json!({"url": "http://x", "body": {"form": {"a": "1 &"}}});
        assert_eq!(of(&params), (Some(form), "a=1+%26".to_owned()));
        let params = json!({"url": "http://x", "body": {"json": 1},
            "headers": {"content-type": "application/cbor"}});
        assert_eq!(of(&params).0.as_deref(), Some("application/cbor"));
        assert_eq!(of(&json!({"url": "http://x", "body": {"text": "t"}})).0, None);
    }

    #[test]
    fn rejects_invalid_requests() {
        for (params, word) in [
            (json!({"url": "ftp://x"}), "ftp:"),
            (json!({"url": "x"}), "not a valid URL"),
            (json!({"url": "http://u:p@x"}), "secret"),
            (json!({"url": "http://x", "method": "G T"}), "invalid HTTP method"),
            (json!({"url": "http://x", "headers": {"a b": "1"}}), "a b"),
            (json!({"url": "http://x", "headers": {"a": "1\n2"}}), "value"),
            (json!({"url": "http://x", "headers": {"Content-Length": "1"}}), "body of 0 bytes"),
            (json!({"url": "http://x", "urn": 1}), "urn"),
        ] {
            let refused = question_of(&params).unwrap_err();
            assert!(refused.contains(word), "{params}: {refused}");
        }
    }
}
