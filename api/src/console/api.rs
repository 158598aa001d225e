//! An in-process client for this server's API.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::ConnectInfo;
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Method, Request, header};
use axum::response::{IntoResponse, Response};
use quorate_model::Namespace;
use quorate_wire::encoding::{ascii_url, percent_encode};
use quorate_wire::error::{Code, Problem};
use quorate_wire::header::NAMESPACE;
use quorate_wire::view::CallerView;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tower::ServiceExt;

use super::selection::ALL;
use crate::server::caller::Caller;
use crate::server::error::ApiError;
use crate::server::middleware::auth;
use crate::server::middleware::csrf::cookie;

/// Calls the `/v1` routes on behalf of a console user.
#[derive(Clone, Debug)]
pub(crate) struct Api {
    router: Router,
    /// The user's token.
    token: Option<HeaderValue>,
    /// The address of the user's browser.
    from: Option<ConnectInfo<SocketAddr>>,
    /// `None` selects all namespaces that the user may read.
    namespace: Option<Namespace>,
}

/// An error from the API or the console, shown instead of the page.
#[derive(Clone, Debug)]
pub(crate) struct PageError(pub(crate) Box<Problem>);

impl Api {
    pub(crate) fn new(router: Router) -> Self {
        Self { router, token: None, from: None, namespace: Some(Namespace::DEFAULT) }
    }

    /// Returns a client with the token and address of a request's sender.
    pub(crate) fn on_behalf_of(&self, parts: &Parts) -> Self {
        let token = cookie(&parts.headers, auth::COOKIE);
        let from = parts.extensions.get().copied();
        Self { from, ..self.clone() }.with_token(token.as_deref())
    }

    /// Selects the namespace of lists and of bare names.
    pub(crate) fn within(self, namespace: Option<Namespace>) -> Self {
        Self { namespace, ..self }
    }

    /// Replaces the token.
    pub(crate) fn with_token(self, token: Option<&str>) -> Self {
        // A token that is not a valid header value is treated as missing.
        let token = token.and_then(|token| HeaderValue::from_str(&format!("Bearer {token}")).ok());
        Self { token, ..self }
    }

    /// Sends a `GET` request and parses the JSON response.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<T, PageError> {
        parse(self.open(path, query).await?).await
    }

    /// Returns the user, both as the API shows and as it checks them.
    pub(crate) async fn me(&self) -> Result<(CallerView, Arc<Caller>), PageError> {
        let mut response = self.open("/v1/auth/me", &[]).await?;
        let caller = response.extensions_mut().remove().unwrap_or_default();
        Ok((parse(response).await?, caller))
    }

    /// Sends a `GET` request and returns the response for streaming.
    pub(crate) async fn open(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<Response, PageError> {
        let uri = with_query(path, query);
        self.call(Method::GET, &uri, &[], Body::empty()).await
    }

    /// Reads up to `length` bytes of a file.
    pub(crate) async fn read_range(
        &self,
        path: &str,
        query: &[(&str, &str)],
        offset: u64,
        length: usize,
    ) -> Result<Bytes, PageError> {
        let range = format!("bytes={offset}-{}", offset.saturating_add(length.max(1) as u64 - 1));
        let (uri, headers) = (with_query(path, query), [(header::RANGE, range.as_str())]);
        let response = self.call(Method::GET, &uri, &headers, Body::empty()).await?;
        let failed = |error| ApiError::new(Code::Internal, format!("cannot read {path}: {error}"));
        Ok(to_bytes(response.into_body(), length.max(1)).await.map_err(failed)?)
    }

    /// Sends a write request with a JSON body.
    pub(crate) async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        headers: &[(HeaderName, &str)],
        body: &Value,
    ) -> Result<T, PageError> {
        let mut all = vec![(header::CONTENT_TYPE, "application/json")];
        all.extend_from_slice(headers);
        parse(self.call(method, path, &all, Body::from(body.to_string())).await?).await
    }

    /// Sends a workflow file.
    pub(crate) async fn send_file<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        headers: &[(HeaderName, &str)],
        text: &str,
    ) -> Result<T, PageError> {
        parse(self.call(method, path, headers, Body::from(text.to_owned())).await?).await
    }

    async fn call(
        &self,
        method: Method,
        uri: &str,
        headers: &[(HeaderName, &str)],
        body: Body,
    ) -> Result<Response, PageError> {
        let mut request = Request::builder().method(method).uri(ascii_url(uri));
        for (name, value) in headers {
            request = request.header(name, *value);
        }
        let namespace = self.namespace.as_ref().map_or(ALL, Namespace::as_str);
        request = request.header(NAMESPACE, percent_encode(namespace));
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, token);
        }
        if let Some(from) = self.from {
            request = request.extension(from);
        }
        let request = request.body(body).map_err(|error| {
            // A console path that makes an invalid API path is the user's error.
            ApiError::new(Code::BadPath, format!("invalid path {uri}: {error}"))
        })?;
        let result = self.router.clone().oneshot(request).await;
        let response = result.unwrap_or_else(|never| match never {});
        if response.status().is_success() {
            return Ok(response);
        }
        let problem: Problem = parse(response).await?;
        Err(PageError(Box::new(problem)))
    }
}

fn with_query(path: &str, query: &[(&str, &str)]) -> String {
    let text = form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish();
    format!("{path}?{text}")
}

async fn parse<T: DeserializeOwned>(response: Response) -> Result<T, PageError> {
    let broken =
        |error: String| ApiError::new(Code::Internal, format!("invalid API response: {error}"));
    let body = to_bytes(response.into_body(), usize::MAX).await;
    let body = body.map_err(|error| broken(error.to_string()))?;
    // An empty body is parsed as `null`.
    let body = if body.is_empty() { &b"null"[..] } else { &body[..] };
    Ok(serde_json::from_slice(body).map_err(|error| broken(error.to_string()))?)
}

impl From<ApiError> for PageError {
    fn from(failure: ApiError) -> Self {
        Self(Box::new(failure.problem()))
    }
}

impl IntoResponse for PageError {
    /// Only attaches the error. The outermost layer knows the user and renders the error page.
    fn into_response(self) -> Response {
        let mut response = Response::default();
        response.extensions_mut().insert(self);
        response
    }
}
