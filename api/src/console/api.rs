//! The API of this very process, asked without a network.

use std::net::SocketAddr;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::ConnectInfo;
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Method, Request, header};
use axum::response::{IntoResponse, Response};
use quorate_wire::error::{Code, Problem};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tower::ServiceExt;

use crate::server::error::Failure;
use crate::server::middleware::auth;
use crate::server::middleware::csrf::cookie;

/// Asks the routes of `/v1`, for somebody.
#[derive(Clone, Debug)]
pub(super) struct Api {
    router: Router,
    /// What they signed in with.
    token: Option<HeaderValue>,
    /// Where their browser is.
    from: Option<ConnectInfo<SocketAddr>>,
}

/// Why there is no page: what the API, or the console itself, has to say instead.
#[derive(Clone, Debug)]
pub(super) struct Trouble(pub(super) Box<Problem>);

impl Api {
    pub(super) fn new(router: Router) -> Self {
        Self { router, token: None, from: None }
    }

    /// The same for whoever has sent a request.
    pub(super) fn on_behalf_of(&self, parts: &Parts) -> Self {
        let token = cookie(&parts.headers, auth::COOKIE);
        let from = parts.extensions.get().copied();
        Self { from, ..self.clone() }.with_token(token.as_deref())
    }

    /// The same for whoever has this token.
    pub(super) fn with_token(self, token: Option<&str>) -> Self {
        // What cannot be in a header is no token, and then there is none.
        let token = token.and_then(|token| HeaderValue::from_str(&format!("Bearer {token}")).ok());
        Self { token, ..self }
    }

    /// Reads something.
    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<T, Trouble> {
        parse(self.open(path, query).await?).await
    }

    /// Reads something whose answer may be long.
    pub(super) async fn open(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<Response, Trouble> {
        let uri = with_query(path, query);
        self.ask(Method::GET, &uri, &[], Body::empty()).await
    }

    /// Changes something.
    pub(super) async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        headers: &[(HeaderName, &str)],
        body: &Value,
    ) -> Result<T, Trouble> {
        let mut all = vec![(header::CONTENT_TYPE, "application/json")];
        all.extend_from_slice(headers);
        parse(self.ask(method, path, &all, Body::from(body.to_string())).await?).await
    }

    /// Sends a workflow file.
    pub(super) async fn send_file<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        headers: &[(HeaderName, &str)],
        text: &str,
    ) -> Result<T, Trouble> {
        parse(self.ask(method, path, headers, Body::from(text.to_owned())).await?).await
    }

    async fn ask(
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
            // What a path of the console names can be no more than what the API takes.
            Failure::new(Code::BadPath, format!("invalid path {uri}: {error}"))
        })?;
        let answered = self.router.clone().oneshot(request).await;
        let response = answered.unwrap_or_else(|never| match never {});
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
    // Nothing to say is `null`.
    let body = if body.is_empty() { &b"null"[..] } else { &body[..] };
    Ok(serde_json::from_slice(body).map_err(|error| broken(error.to_string()))?)
}

impl From<Failure> for Trouble {
    fn from(failure: Failure) -> Self {
        Self(Box::new(failure.problem()))
    }
}

impl IntoResponse for Trouble {
    /// Only carries it: the outermost layer knows who asks, and draws the page.
    fn into_response(self) -> Response {
        let mut response = Response::default();
        response.extensions_mut().insert(self);
        response
    }
}
