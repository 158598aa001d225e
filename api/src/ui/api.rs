//! An in-process client for this server's API.

use std::net::SocketAddr;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::ConnectInfo;
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Method, Request, header};
use axum::response::{IntoResponse, Response};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tower::ServiceExt;

use crate::error::{Code, Failure, Problem};
use crate::gate;
use crate::site::cookie;

/// Calls the `/v1` routes on behalf of a console user.
#[derive(Clone, Debug)]
pub(super) struct Api {
    router: Router,
    /// The user's token.
    token: Option<HeaderValue>,
    /// The address of the user's browser.
    from: Option<ConnectInfo<SocketAddr>>,
}

/// An error from the API or the console, shown instead of the page.
#[derive(Clone, Debug)]
pub(super) struct Trouble(pub(super) Box<Problem>);

impl Api {
    pub(super) fn new(router: Router) -> Self {
        Self { router, token: None, from: None }
    }

    /// Returns a client with the token and address of a request's sender.
    pub(super) fn on_behalf_of(&self, parts: &Parts) -> Self {
        let token = cookie(&parts.headers, gate::COOKIE);
        let from = parts.extensions.get().copied();
        Self { from, ..self.clone() }.with_token(token.as_deref())
    }

    /// Replaces the token.
    pub(super) fn with_token(self, token: Option<&str>) -> Self {
        // A token that is not a valid header value is treated as missing.
        let token = token.and_then(|token| HeaderValue::from_str(&format!("Bearer {token}")).ok());
        Self { token, ..self }
    }

    /// Sends a `GET` request and parses the JSON response.
    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<T, Trouble> {
        parse(self.open(path, query).await?).await
    }

    /// Sends a `GET` request and returns the response for streaming.
    pub(super) async fn open(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<Response, Trouble> {
        let uri = with_query(path, query);
        self.call(Method::GET, &uri, &[], Body::empty()).await
    }

    /// Sends a write request with a JSON body.
    pub(super) async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        headers: &[(HeaderName, &str)],
        body: &Value,
    ) -> Result<T, Trouble> {
        let mut all = vec![(header::CONTENT_TYPE, "application/json")];
        all.extend_from_slice(headers);
        parse(self.call(method, path, &all, Body::from(body.to_string())).await?).await
    }

    /// Sends a workflow file.
    pub(super) async fn send_file<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        headers: &[(HeaderName, &str)],
        text: &str,
    ) -> Result<T, Trouble> {
        parse(self.call(method, path, headers, Body::from(text.to_owned())).await?).await
    }

    async fn call(
        &self,
        method: Method,
        uri: &str,
        headers: &[(HeaderName, &str)],
        body: Body,
    ) -> Result<Response, Trouble> {
        let mut request = Request::builder().method(method).uri(uri);
        for (name, value) in headers {
            request = request.header(name, *value);
        }
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, token);
        }
        if let Some(from) = self.from {
            request = request.extension(from);
        }
        let request = request.body(body).map_err(|error| {
            // A console path that makes an invalid API path is the user's error.
            Failure::new(Code::BadPath, format!("invalid path {uri}: {error}"))
        })?;
        let result = self.router.clone().oneshot(request).await;
        let response = result.unwrap_or_else(|never| match never {});
        if response.status().is_success() {
            return Ok(response);
        }
        let problem: Problem = parse(response).await?;
        Err(Trouble(Box::new(problem)))
    }
}

fn with_query(path: &str, query: &[(&str, &str)]) -> String {
    let text = form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish();
    format!("{path}?{text}")
}

async fn parse<T: DeserializeOwned>(response: Response) -> Result<T, Trouble> {
    let broken =
        |error: String| Failure::new(Code::Internal, format!("invalid API response: {error}"));
    let body = to_bytes(response.into_body(), usize::MAX).await;
    let body = body.map_err(|error| broken(error.to_string()))?;
    // An empty body is parsed as `null`.
    let body = if body.is_empty() { &b"null"[..] } else { &body[..] };
    Ok(serde_json::from_slice(body).map_err(|error| broken(error.to_string()))?)
}

impl From<Failure> for Trouble {
    fn from(failure: Failure) -> Self {
        Self(Box::new(failure.problem()))
    }
}

impl IntoResponse for Trouble {
    /// Only attaches the error. The outermost layer knows the user and renders the error page.
    fn into_response(self) -> Response {
        let mut response = Response::default();
        response.extensions_mut().insert(self);
        response
    }
}
