//! Requests to the web interface of a cluster manager, and the poll that its jobs share.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, StatusCode};
use quorate_runtime::http::failure::Failure;
use quorate_runtime::http::{HttpRequest, Network, RequestOptions, Response, TlsOptions, address};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until};
use url::Url;

use super::spnego::SignIns;

/// The time between two polls of one cluster manager.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(2);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

const REDIRECTS_MAX: usize = 3;

/// The addresses of one cluster manager, of which one is active.
pub(super) struct Web {
    /// The name of the server in messages.
    title: &'static str,
    urls: Vec<Url>,
    headers: HeaderMap,
    allowed: Vec<Network>,
    /// The index of the address that answered last.
    preferred: AtomicUsize,
    pub(super) sign_ins: SignIns,
}

impl Web {
    pub(super) fn new(
        title: &'static str,
        urls: &[String],
        headers: &BTreeMap<String, String>,
        allowed: &[Network],
    ) -> Result<Self, String> {
        let url = |text: &String| {
            let url =
                address(text).ok().filter(|url| url.query().is_none() && url.fragment().is_none());
            url.ok_or_else(|| {
                format!("the address of {title} is invalid; set `web_url` to http://HOST:PORT")
            })
        };
        let header = |(name, value): (&String, &String)| {
            let header = HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok());
            header.ok_or_else(|| format!("{name:?} in `web_headers` has an invalid name or value"))
        };
        Ok(Self {
            title,
            urls: urls.iter().map(url).collect::<Result<_, _>>()?,
            headers: headers.iter().map(header).collect::<Result<_, _>>()?,
            allowed: allowed.to_vec(),
            preferred: AtomicUsize::new(0),
            sign_ins: SignIns::default(),
        })
    }

    /// Returns the address that answered last, without a slash at the end.
    pub(super) fn base(&self) -> &str {
        let url = self.urls.get(self.preferred.load(Ordering::Relaxed));
        url.map_or("", |url| url.as_str().trim_end_matches('/'))
    }

    /// Sends a request to each address in turn, until `read` accepts a response. A body is JSON,
    /// and makes the request a PUT.
    pub(super) async fn ask<T>(
        &self,
        path: &str,
        body: Option<&'static str>,
        read: impl Fn(&Response) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (first, count) = (self.preferred.load(Ordering::Relaxed), self.urls.len());
        let (mut reasons, mut may_pass) = (Vec::new(), false);
        for index in (first..count).chain(0..first) {
            let base = self.urls[index].as_str().trim_end_matches('/');
            let response = self.send(&format!("{base}{path}"), body).await;
            match response.and_then(|response| read(&response)) {
                Ok(answer) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok(answer);
                }
                Err(failure) => {
                    may_pass |= failure.is_transient();
                    reasons.push(format!("at {base}: {}", failure.message()));
                }
            }
        }
        // The order is fixed, so that the status text does not change with every poll.
        reasons.sort();
        let message = format!("cannot ask {} {}", self.title, reasons.join("; "));
        Err(if may_pass { Failure::transient(message) } else { Failure::permanent(message) })
    }

    /// Sends a request to any server of the cluster. Only the listed addresses get the headers.
    pub(super) async fn send(
        &self,
        url: &str,
        body: Option<&'static str>,
    ) -> Result<Response, Failure> {
        let trust = TlsOptions::default();
        // The HTTP client would not take a body to another server, but a standby redirects a PUT.
        let (allowed, redirects_max, timeout) = (&self.allowed, 0, REQUEST_TIMEOUT);
        let options = RequestOptions { allowed, trust: &trust, redirects_max, timeout };
        let mut url = address(url)?;
        for _ in 0..=REDIRECTS_MAX {
            let mut response = Box::pin(options.ask(self.request(&url, body))).await?;
            if wants_kerberos(&response) && Box::pin(self.sign_ins.renew(&url)).await? {
                response = Box::pin(options.ask(self.request(&url, body))).await?;
            }
            let location = response.header("location").filter(|_| response.status.is_redirection());
            let Some(to) = location.and_then(|to| url.join(to).ok()) else { return Ok(response) };
            if url.scheme() == "https" && to.scheme() != "https" {
                return Err(Failure::permanent("refused a redirect from HTTPS to HTTP"));
            }
            url = address(to.as_str())?;
        }
        Err(Failure::transient(format!("more than {REDIRECTS_MAX} redirects")))
    }

    fn request(&self, url: &Url, body: Option<&'static str>) -> HttpRequest {
        let is_listed = self.urls.iter().any(|listed| listed.origin() == url.origin());
        let mut headers = if is_listed { self.headers.clone() } else { HeaderMap::new() };
        headers.insert(header::ACCEPT, HeaderValue::from_static("application/json, */*;q=0.5"));
        headers.extend(self.sign_ins.cookie(url).map(|cookie| (header::COOKIE, cookie)));
        if body.is_some() {
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        }
        let method = if body.is_some() { Method::PUT } else { Method::GET };
        HttpRequest { method, url: url.clone(), headers, body: Bytes::from(body.unwrap_or("")) }
    }
}

fn wants_kerberos(response: &Response) -> bool {
    let challenge = response.header("www-authenticate").unwrap_or_default().to_ascii_lowercase();
    response.status == StatusCode::UNAUTHORIZED && challenge.contains("negotiate")
}

/// Fails unless the status says that the request succeeded.
pub(super) fn check(response: &Response) -> Result<(), Failure> {
    let status = response.status;
    let fix = if status.is_success() {
        return Ok(());
    } else if status.is_redirection() {
        // A standby ResourceManager that knows no active one redirects without a location.
        return Err(Failure::transient("it is a standby, and knows no active server"));
    } else if wants_kerberos(response) {
        "; it needs Kerberos (SPNEGO), so give the task a connection with `principal` and `keytab`"
    } else if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
        "; check the credentials in `web_headers`"
    } else {
        ""
    };
    Err(Failure::of_status(status, format!("it responded with {status}{fix}")))
}

/// Reads a successful response as JSON.
pub(super) fn json<T: DeserializeOwned>(response: &Response) -> Result<T, Failure> {
    check(response)?;
    serde_json::from_slice(response.body()).map_err(|error| {
        Failure::permanent(format!("unexpected response ({error}); check `web_url`"))
    })
}

/// Returns whether an id from a cluster manager is safe in a URL and as a program's argument.
pub(super) fn is_plain(id: &str) -> bool {
    id.len() <= 200
        && id.starts_with(|c: char| c.is_ascii_alphanumeric())
        && id.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

/// The latest answer to a question that many jobs ask.
pub(super) struct Poll<T>(tokio::sync::Mutex<Option<Answer<T>>>);

struct Answer<T> {
    asked_at: Instant,
    result: Result<Arc<T>, Failure>,
}

impl<T> Poll<T> {
    pub(super) fn new() -> Self {
        Self(tokio::sync::Mutex::new(None))
    }

    /// Returns an answer to a request that was sent after this call. All waiting jobs get the same
    /// answer, so only one of them awaits its `ask`, and at most once per [`POLL_INTERVAL`].
    pub(super) async fn next(
        &self,
        ask: impl Future<Output = Result<T, Failure>>,
    ) -> Result<Arc<T>, Failure> {
        let called_at = Instant::now();
        let mut latest = self.0.lock().await;
        if let Some(Answer { asked_at, result }) = &*latest {
            if *asked_at > called_at {
                return result.clone();
            }
            sleep_until(*asked_at + POLL_INTERVAL).await;
        }
        let asked_at = Instant::now();
        let result = ask.await.map(Arc::new);
        *latest = Some(Answer { asked_at, result: result.clone() });
        result
    }
}

/// The addresses of a cluster manager, and the headers and the user of the requests. Jobs with
/// other credentials see other answers.
type Key = (Vec<String>, BTreeMap<String, String>, Option<String>);

/// One value per cluster manager, for as long as a job uses it.
pub(super) struct Registry<T>(Mutex<HashMap<Key, Weak<T>>>);

impl<T> Registry<T> {
    pub(super) fn new() -> Self {
        Self(Mutex::new(HashMap::new()))
    }

    /// Returns the value that other jobs use under this key, or else `fresh`.
    pub(super) fn share(&self, key: Key, fresh: T) -> Arc<T> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|_, value| value.strong_count() > 0);
        known.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let value = Arc::new(fresh);
            known.insert(key, Arc::downgrade(&value));
            value
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn waiting_jobs_share_one_request() {
        let (poll, requests) = (Poll::new(), AtomicUsize::new(0));
        let ask = || async { Ok(requests.fetch_add(1, Ordering::Relaxed)) };
        assert_eq!(*poll.next(ask()).await.unwrap(), 0);
        let answers = join_all((0..1_000).map(|_| poll.next(ask()))).await;
        // A job that is first polled after the second request was sent needs a third.
        assert!(answers.into_iter().all(|answer| matches!(*answer.unwrap(), 1 | 2)));
    }

    #[test]
    fn headers_go_only_to_listed_addresses() {
        let headers = BTreeMap::from([("authorization".to_owned(), "Basic x".to_owned())]);
        let web = Web::new("it", &["https://gateway/yarn/".to_owned()], &headers, &[]).unwrap();
        let is_sent = |url: &str| {
            web.request(&url.parse().unwrap(), None).headers.contains_key("authorization")
        };
        assert!(is_sent("https://gateway/yarn/ws"));
        assert!(!is_sent("https://node:8042/ws") && !is_sent("http://gateway/yarn/ws"));
    }
}
