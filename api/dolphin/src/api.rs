//! Calls `/v1` in process, as the caller.

use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::http::request::Parts;
use axum::http::{Extensions, HeaderMap, HeaderValue, Method, Request, header};
use axum::response::{IntoResponse as _, Response};
use quorate_wire::encoding::percent_encode;
use quorate_wire::error::Problem;
use quorate_wire::page::Page;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{Instant, sleep};
use tower::ServiceExt as _;

use crate::codes;
use crate::failure::{Failure, Result};

/// How long a request is repeated during an election. DolphinScheduler's clients have no
/// idempotency keys, so they cannot safely do this themselves.
const PATIENCE: Duration = Duration::from_secs(8);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The headers by which `/v1` judges where a request comes from.
const PASSED_ON: [&str; 6] = [
    "host",
    "origin",
    "sec-fetch-site",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
];

pub(crate) const KEY: &str = "idempotency-key";
pub(crate) const JSON: (&str, &str) = ("content-type", "application/json");

#[derive(Clone)]
pub(crate) struct Api {
    node: Router,
    headers: HeaderMap,
    extensions: Extensions,
}

impl Api {
    /// A client without credentials.
    pub(crate) fn new(node: Router, request: &Parts) -> Self {
        let passed = request.headers.iter().filter(|(name, _)| PASSED_ON.contains(&name.as_str()));
        let headers = passed.map(|(name, value)| (name.clone(), value.clone())).collect();
        Self { node, headers, extensions: request.extensions.clone() }
    }

    /// Takes the token or the session from a request, and checks it.
    pub(crate) async fn authenticate(&mut self, headers: &HeaderMap) -> Result<()> {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let mut cookies = text("cookie").unwrap_or_default().split(';');
        let cookie = cookies.find_map(|pair| pair.trim().strip_prefix("sessionId="));
        let given = [text("token"), text("sessionid"), cookie];
        let token = given.into_iter().flatten().find(|token| !token.is_empty());
        let bearer = token.and_then(|token| HeaderValue::try_from(format!("Bearer {token}")).ok());
        self.headers.extend(bearer.map(|value| (header::AUTHORIZATION, value)));
        self.open("/v1/auth/me").await.map(drop).map_err(|mut failure| {
            if failure.http == 401 && token.is_none() {
                "send a Quorate token in the header `token`".clone_into(&mut failure.message);
            }
            failure
        })
    }

    pub(crate) async fn open(&self, uri: &str) -> Result<Response> {
        self.send(Method::GET, uri, &[], Bytes::new()).await
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, uri: &str) -> Result<T> {
        parse(self.open(uri).await?).await
    }

    /// Like `get`, for an object that may not exist.
    pub(crate) async fn find<T: DeserializeOwned>(&self, uri: &str) -> Result<Option<T>> {
        match self.get(uri).await {
            Err(failure) if failure.http == 404 => Ok(None),
            other => other.map(Some),
        }
    }

    /// Reads a page of a list. `uri` must contain `?`.
    pub(crate) async fn page<T: DeserializeOwned>(
        &self,
        uri: &str,
        token: Option<&str>,
    ) -> Result<Page<T>> {
        let token = token.map(|token| format!("&page_token={}", percent_encode(token)));
        self.get(&format!("{uri}&limit=1000{}", token.unwrap_or_default())).await
    }

    /// Reads all pages of a list. `uri` must contain `?`.
    pub(crate) async fn all<T: DeserializeOwned>(&self, uri: &str) -> Result<Vec<T>> {
        let (mut items, mut token) = (Vec::new(), None);
        loop {
            let page: Page<T> = self.page(uri, token.as_deref()).await?;
            items.extend(page.items);
            token = page.next_page_token;
            if token.is_none() {
                return Ok(items);
            }
        }
    }

    pub(crate) async fn post<T: DeserializeOwned>(&self, uri: &str, body: &Value) -> Result<T> {
        parse(self.write(Method::POST, uri, body).await?).await
    }

    pub(crate) async fn write(&self, method: Method, uri: &str, body: &Value) -> Result<Response> {
        self.send(method, uri, &[JSON], body.to_string().into()).await
    }

    /// Posts an action that has no options.
    pub(crate) async fn act(&self, uri: &str) -> Result<()> {
        self.send(Method::POST, uri, &[JSON], "{}".into()).await.map(drop)
    }

    pub(crate) async fn delete(&self, uri: &str) -> Result<()> {
        self.send(Method::DELETE, uri, &[], Bytes::new()).await.map(drop)
    }

    pub(crate) async fn send(
        &self,
        method: Method,
        uri: &str,
        headers: &[(&'static str, &str)],
        body: Bytes,
    ) -> Result<Response> {
        let (mut all, deadline) = (self.headers.clone(), Instant::now() + PATIENCE);
        let key = format!("dolphinscheduler/{:x}{:x}", codes::random(), codes::random());
        let key = (method != Method::GET).then_some((KEY, key.as_str()));
        for &(name, value) in key.iter().chain(headers) {
            all.insert(name, HeaderValue::try_from(value).map_err(Failure::internal)?);
        }
        loop {
            let request = Request::builder().method(&method).uri(uri);
            let mut request = request.body(Body::from(body.clone())).map_err(Failure::internal)?;
            request.headers_mut().clone_from(&all);
            request.extensions_mut().clone_from(&self.extensions);
            let response = self.node.clone().oneshot(request).await.into_response();
            if response.status().is_success() {
                return Ok(response);
            }
            let mut problem: Problem = parse(response).await?;
            if !problem.retryable || problem.status == 429 {
                return Err(problem.into());
            }
            if Instant::now() >= deadline {
                if key.is_some() {
                    problem.detail = format!(
                        "the change was not confirmed ({}); check whether it took effect before \
                         you repeat it",
                        problem.code
                    );
                }
                return Err(problem.into());
            }
            sleep(RETRY_DELAY).await;
        }
    }
}

pub(crate) async fn parse<T: DeserializeOwned>(response: Response) -> Result<T> {
    let body = to_bytes(response.into_body(), usize::MAX).await.map_err(Failure::internal)?;
    serde_json::from_slice(&body).map_err(Failure::internal)
}
