//! Sends S3 requests through Quorate's HTTP client, and explains the errors of the service.

use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::{Method, Response, StatusCode};
use object_store::ClientOptions;
use object_store::client::{
    self, HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpService,
};
use serde::Deserialize;

use super::Endpoint;
use crate::http::failure::Failure;
use crate::http::{self, HttpRequest, Pool, Route};

/// Enough for a segment, and for a page of a listing.
const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// The timeouts of a request with its retries.
const WRITE_MAX: Duration = Duration::from_secs(120);
const READ_MAX: Duration = Duration::from_secs(30);

/// The delays before the retries. All our requests are idempotent.
const RETRIES: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(200)];

/// Carries a [`Failure`] through `object_store`.
#[derive(Debug)]
pub(super) struct Cause(pub(super) Failure);

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.message())
    }
}

impl Error for Cause {}

/// Returns the [`Cause`] of an error, or else the error's own text.
pub(super) fn explain(error: impl Error + 'static) -> Failure {
    let mut chain = std::iter::successors(Some(&error as &dyn Error), |&it| it.source());
    let cause = chain.find_map(|it| it.downcast_ref::<Cause>());
    cause.map_or_else(|| Failure::permanent(error.to_string()), |cause| cause.0.clone())
}

/// Whether the service has said that it lacks a call.
pub(super) fn is_not_implemented(failure: &Failure) -> bool {
    failure.details().iter().any(|(name, _)| *name == NOT_IMPLEMENTED)
}

const NOT_IMPLEMENTED: &str = "not_implemented";

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ErrorBody {
    code: String,
}

/// The connections to one endpoint. It refuses to contact any other server.
#[derive(Clone)]
pub(super) struct Transport(Arc<Pool>);

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.origin())
    }
}

impl Transport {
    pub(super) fn new(endpoint: &Endpoint, route: Route) -> Self {
        Self(Arc::new(Pool::new(endpoint.url.clone(), route)))
    }

    /// Sends a signed request. The response is a success, or says that an object is missing.
    pub(super) async fn send(
        &self,
        signed: client::HttpRequest,
    ) -> Result<Response<Bytes>, Failure> {
        let (head, body) = signed.into_parts();
        let body = body.collect().await.map_err(explain)?.to_bytes();
        let url = http::address(&head.uri.to_string())?;
        let limit = if body.is_empty() { READ_MAX } else { WRITE_MAX };
        let request = HttpRequest { method: head.method, url, headers: head.headers, body };
        let attempts = Box::pin(async {
            for delay in RETRIES {
                match self.send_once(&request).await {
                    Err(failure) if failure.is_transient() => tokio::time::sleep(delay).await,
                    result => return result,
                }
            }
            self.send_once(&request).await
        });
        let late = |_| Failure::transient(format!("{self:?} did not respond within {limit:?}"));
        tokio::time::timeout(limit, attempts).await.map_err(late)?
    }

    async fn send_once(&self, request: &HttpRequest) -> Result<Response<Bytes>, Failure> {
        let response = self.0.send(request, RESPONSE_BYTES_MAX).await?;
        let status = response.status();
        if status.is_success() || status == StatusCode::NOT_FOUND && request.method == Method::HEAD
        {
            return Ok(response);
        }
        // The rest of the body may quote the keys.
        let ErrorBody { code } =
            quick_xml::de::from_reader(&response.body()[..]).unwrap_or_default();
        let code: String = code.chars().filter(char::is_ascii_alphanumeric).take(64).collect();
        let fix = match code.as_str() {
            "NoSuchKey" if request.url.query().is_some() => {
                "; remove the bucket from the endpoint's path"
            }
            "NoSuchKey" => return Ok(response),
            "InvalidAccessKeyId" => "; check the access key ID",
            "SignatureDoesNotMatch" => "; check the secret access key",
            "ExpiredToken" | "InvalidToken" | "InvalidTokenId" => "; renew the session token",
            "AccessDenied" => "; check the permissions of the key",
            "NoSuchBucket" => "; create the bucket, or correct its name",
            "AuthorizationHeaderMalformed" | "PermanentRedirect" => "; check the region",
            "SecondLevelDomainForbidden"
            | "PathStyleDomainForbidden"
            | "VirtualHostDomainRequired" => {
                "; put the bucket in the endpoint's host name, as in https://{bucket}.example.com"
            }
            "RequestTimeTooSkewed" => "; correct this machine's clock",
            "" if !status.is_server_error() => "; check that the endpoint is an S3 service",
            _ => "",
        };
        let detail = if code.is_empty() { String::new() } else { format!(" ({code})") };
        let message = format!("{self:?} returned {status}{detail}{fix}");
        Err(match code.as_str() {
            "ExpiredToken" | "RequestTimeTooSkewed" | "RequestTimeout" => {
                Failure::transient(message)
            }
            _ if status == StatusCode::NOT_IMPLEMENTED => {
                Failure::permanent(message).with_details(vec![(NOT_IMPLEMENTED, code)])
            }
            _ => Failure::of_status(status, message),
        })
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: client::HttpRequest) -> Result<client::HttpResponse, HttpError> {
        // `object_store` does not retry this kind of error.
        let failed = |failure| HttpError::new(HttpErrorKind::Unknown, Cause(failure));
        Ok(self.send(request).await.map_err(failed)?.map(Into::into))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
