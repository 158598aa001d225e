//! Sends batches of spans to the OTLP/HTTP endpoint, one request at a time.
//!
//! As the OTLP specification requires, only connection failures and the statuses 429, 502, 503 and
//! 504 are retried, and spans that a receiver rejects in a partial success are not sent again.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::Method;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use quorate_raft::platform;
use quorate_runtime::http::{EVERYWHERE, HttpRequest, Proxies, RequestOptions, Response};
use tokio::sync::mpsc::Receiver;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::protobuf;
use super::settings::Settings;

/// The most spans in one request.
const BATCH_SPANS_MAX: usize = 512;

/// The statuses after which a request is repeated.
const RETRYABLE: [u16; 4] = [429, 502, 503, 504];

/// The default port of OTLP over gRPC, which is easy to confuse with the one for HTTP.
const GRPC_PORT: u16 = 4317;

/// The shortest time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// How many characters of a receiver's message are logged.
const MESSAGE_CHARS_MAX: usize = 200;

/// The exporter's timeouts and delays.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    /// The timeout of one request.
    request: Duration,
    /// The first delay between retries, which doubles up to `backoff_max`.
    backoff: Duration,
    backoff_max: Duration,
    /// How long one batch is retried.
    retries: Duration,
    /// How long a stopping server may spend on its queue. A restart must fit in the worker's lease.
    flush: Duration,
}

impl Timing {
    pub(super) const DEFAULT: Self = Self {
        request: Duration::from_secs(10),
        backoff: Duration::from_secs(1),
        backoff_max: Duration::from_secs(30),
        retries: Duration::from_secs(300),
        flush: Duration::from_secs(2),
    };
}

/// Counts spans and warns about export problems.
#[derive(Debug, Default)]
pub(super) struct Tally {
    exported: Counter,
    dropped: Counter,
    warned_at: Mutex<Option<Instant>>,
}

impl Tally {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Spans that the OTLP endpoint accepted";
        registry.register("spans_exported", help, self.exported.clone());
        let help = "Spans lost to a full queue, a failed export or a rejection";
        registry.register("spans_dropped", help, self.dropped.clone());
    }

    /// Counts spans that will never be exported.
    pub(super) fn lose(&self, spans: u64, reason: &str) {
        self.dropped.inc_by(spans);
        if self.may_warn(Instant::now()) {
            warn!(%reason, total = self.dropped.get(), "dropped trace spans");
        }
    }

    fn may_warn(&self, now: Instant) -> bool {
        let mut warned_at = self.warned_at.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = warned_at.is_none_or(|at| now.duration_since(at) >= WARNING_INTERVAL);
        if is_due {
            *warned_at = Some(now);
        }
        is_due
    }
}

/// The result of one request.
#[derive(Debug)]
enum Reply {
    /// The receiver took the batch, except for the number of spans that it rejected.
    Accepted {
        rejected: u64,
        message: String,
    },
    /// The request may succeed later, but not before `after`.
    Retry {
        reason: String,
        after: Duration,
    },
    Refused(String),
}

/// Sends spans.
pub(super) struct Exporter<'a> {
    pub(super) settings: &'a Settings,
    pub(super) tally: &'a Tally,
    /// The encoded resource.
    pub(super) resource: Vec<u8>,
    pub(super) proxies: Proxies,
    pub(super) timing: Timing,
}

impl Exporter<'_> {
    /// Exports encoded spans until the queue is closed and empty. After `stop` is cancelled, it
    /// gives up at the first failure or at the flush timeout.
    pub(super) async fn run(&self, mut queue: Receiver<Vec<u8>>, stop: &CancellationToken) {
        let mut batch = Vec::new();
        let export = async {
            while queue.recv_many(&mut batch, BATCH_SPANS_MAX).await > 0 {
                if !self.deliver(&batch, stop).await {
                    return;
                }
                batch.clear();
            }
        };
        let timeout = async {
            stop.cancelled().await;
            tokio::time::sleep(self.timing.flush).await;
        };
        tokio::select! {
            () = export => {}
            () = timeout => {}
        }
        let spans = (batch.len() + queue.len()) as u64;
        if spans > 0 {
            self.tally.dropped.inc_by(spans);
            warn!(spans, "dropped trace spans that could not be exported before shutdown");
        }
    }

    /// Exports or drops a batch. Returns `false` if a shutdown cut its retries short.
    async fn deliver(&self, batch: &[Vec<u8>], stop: &CancellationToken) -> bool {
        let body = Bytes::from(protobuf::request(&self.resource, batch));
        let (spans, began, mut backoff) = (batch.len() as u64, Instant::now(), self.timing.backoff);
        loop {
            let (reason, after) = match self.send(body.clone()).await {
                Reply::Retry { reason, after } => (reason, after),
                Reply::Accepted { rejected, message } => {
                    self.count(spans, rejected.min(spans), &message);
                    return true;
                }
                Reply::Refused(reason) => {
                    self.tally.lose(spans, &reason);
                    return true;
                }
            };
            if stop.is_cancelled() {
                return false;
            }
            let is_last = began.elapsed() >= self.timing.retries;
            if is_last {
                self.tally.lose(spans, &reason);
            } else if self.tally.may_warn(Instant::now()) {
                let dropped = self.tally.dropped.get();
                warn!(%reason, dropped, "cannot export traces; retrying");
            }
            // The next batch must wait too, so pause even after the last try.
            let pause = with_jitter(backoff).max(after.min(self.timing.retries));
            stop.run_until_cancelled(tokio::time::sleep(pause)).await;
            if is_last {
                return true;
            }
            backoff = (backoff * 2).min(self.timing.backoff_max);
        }
    }

    fn count(&self, spans: u64, rejected: u64, message: &str) {
        self.tally.exported.inc_by(spans - rejected);
        if rejected > 0 {
            self.tally.lose(rejected, &format!("the OTLP endpoint rejected them: {message}"));
        } else if !message.is_empty() && self.tally.may_warn(Instant::now()) {
            warn!(warning = %message, "the OTLP endpoint accepted spans with a warning");
        }
    }

    async fn send(&self, body: Bytes) -> Reply {
        let Settings { url, headers, trust, .. } = self.settings;
        let mut headers = headers.clone();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
        let request = HttpRequest { method: Method::POST, url: url.clone(), headers, body };
        // The operator chose the endpoint, so it may be anywhere. A redirect is not their choice.
        let timeout = self.timing.request;
        let options = RequestOptions { allowed: &EVERYWHERE, trust, redirects_max: 0, timeout };
        match options.ask_through(&self.proxies, request).await {
            Ok(response) => self.reply(&response),
            Err(failure) if failure.is_transient() => {
                let mut reason = failure.message().to_owned();
                if url.port() == Some(GRPC_PORT) {
                    reason.push_str("; port 4317 is usually gRPC, and OTLP/HTTP uses 4318");
                }
                Reply::Retry { reason, after: Duration::ZERO }
            }
            Err(failure) => Reply::Refused(failure.message().to_owned()),
        }
    }

    fn reply(&self, response: &Response) -> Reply {
        let (status, url) = (response.status, &self.settings.url);
        if status.is_success() {
            // A backend's web interface may answer every path with its start page.
            if response.header("content-type").is_some_and(|kind| kind.starts_with("text/html")) {
                return Reply::Refused(format!(
                    "{url} is a web page; set --otlp-endpoint to the OTLP/HTTP port, usually 4318"
                ));
            }
            let (rejected, message) =
                protobuf::partial_success(response.body()).unwrap_or_default();
            return Reply::Accepted { rejected, message: self.loggable(message) };
        }
        let mut reason = format!("{url} responded with {status}");
        if let Some(message) = protobuf::message_of(response.body()) {
            reason = format!("{reason}: {}", self.loggable(message));
        }
        if matches!(status.as_u16(), 401 | 403) {
            reason.push_str("; check the credentials in OTEL_EXPORTER_OTLP_HEADERS");
        }
        if RETRYABLE.contains(&status.as_u16()) {
            return Reply::Retry { reason, after: response.retry_after().unwrap_or_default() };
        }
        Reply::Refused(reason)
    }

    /// Shortens a receiver's message, and removes any credentials that it quotes.
    fn loggable(&self, mut message: String) -> String {
        for value in self.settings.headers.values() {
            // Skip a scheme such as `Bearer`, because the message may quote only the token.
            let value = String::from_utf8_lossy(value.as_bytes());
            if let Some(secret) = value.split_whitespace().next_back() {
                message = message.replace(secret, "***");
            }
        }
        message.chars().take(MESSAGE_CHARS_MAX).collect()
    }
}

/// Returns a random duration from half of `delay` up to `delay`.
fn with_jitter(delay: Duration) -> Duration {
    delay / 2 + delay / 512 * u32::from(platform::random().to_le_bytes()[0])
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use quorate_test_support::site::{MockResponse, Site, ok};
    use tokio::sync::mpsc;

    use super::*;

    /// Limits that no test reaches by accident.
    const PATIENT: Timing = Timing {
        request: Duration::from_secs(60),
        backoff: Duration::from_millis(1),
        backoff_max: Duration::from_millis(4),
        retries: Duration::from_secs(60),
        flush: Duration::from_secs(60),
    };

    /// The mock server reads only UTF-8, so the spans are empty and all lengths stay below 128.
    const SPANS: u64 = 5;

    /// Starts a receiver that gives these responses in turn, and then accepts everything.
    fn receiver(responses: Vec<MockResponse>) -> Site {
        let next = AtomicUsize::new(0);
        Site::start(move |_| {
            responses.get(next.fetch_add(1, Ordering::Relaxed)).cloned().unwrap_or_else(|| ok(""))
        })
    }

    fn status(code: u16) -> MockResponse {
        (code, Vec::new(), String::new())
    }

    fn settings(endpoint: &str) -> Settings {
        let env = |name: &str| {
            (name == "OTEL_EXPORTER_OTLP_HEADERS").then(|| "authorization=Bearer hunter2".into())
        };
        Settings::read(endpoint, &env).unwrap()
    }

    fn exporter<'a>(settings: &'a Settings, tally: &'a Tally, timing: Timing) -> Exporter<'a> {
        Exporter { settings, tally, resource: Vec::new(), proxies: Proxies::default(), timing }
    }

    /// Exports one batch, and returns the numbers of exported and dropped spans.
    async fn export(endpoint: &str, timing: Timing, is_stopping: bool) -> (u64, u64) {
        let (queue, queued) = mpsc::channel(8);
        (0..SPANS).for_each(|_| queue.try_send(Vec::new()).unwrap());
        drop(queue);
        let (settings, tally, stop) =
            (settings(endpoint), Tally::default(), CancellationToken::new());
        if is_stopping {
            stop.cancel();
        }
        exporter(&settings, &tally, timing).run(queued, &stop).await;
        (tally.exported.get(), tally.dropped.get())
    }

    #[tokio::test]
    async fn retryable_statuses_repeat_the_same_request() {
        let site = receiver(RETRYABLE.map(status).into());
        assert_eq!(export(&site.url(""), PATIENT, false).await, (SPANS, 0));
        let requests = site.requests();
        assert_eq!(site.count("POST", "/v1/traces"), 5);
        assert!(requests.iter().all(|request| request.body == requests[0].body));
        assert_eq!(requests[4].headers["content-type"], "application/x-protobuf");
        assert_eq!(requests[4].headers["authorization"], "Bearer hunter2");
    }

    #[tokio::test]
    async fn other_responses_drop_the_batch_at_once() {
        let page = (200, vec![("content-type", "text/html".to_owned())], "<html>".to_owned());
        let redirect = (307, vec![("location", "/elsewhere".to_owned())], String::new());
        for response in [status(400), status(401), status(413), status(500), page, redirect] {
            let site = receiver(vec![response.clone()]);
            assert_eq!(export(&site.url(""), PATIENT, false).await, (0, SPANS), "{response:?}");
            assert_eq!(site.requests().len(), 1);
        }
    }

    #[tokio::test]
    async fn partial_success_is_counted_and_not_retried() {
        for (rejected, counts) in [('\x02', (SPANS - 2, 2)), ('\x7f', (0, SPANS))] {
            let site = receiver(vec![ok(&format!("\x0a\x07\x08{rejected}\x12\x03old"))]);
            assert_eq!(export(&site.url(""), PATIENT, false).await, counts);
            assert_eq!(site.requests().len(), 1);
        }
    }

    #[tokio::test]
    async fn retry_waits_as_long_as_the_receiver_asks() {
        let site = receiver(vec![(429, vec![("retry-after", "1".to_owned())], String::new())]);
        let began = Instant::now();
        assert_eq!(export(&site.url(""), PATIENT, false).await, (SPANS, 0));
        assert!(began.elapsed() >= Duration::from_secs(1));
    }

    #[tokio::test]
    async fn batch_is_dropped_when_its_retries_run_out() {
        let site = Site::start(|_| (503, vec![("retry-after", "86400".to_owned())], String::new()));
        let timing = Timing { retries: Duration::from_millis(20), ..PATIENT };
        assert_eq!(export(&site.url(""), timing, false).await, (0, SPANS));
    }

    #[tokio::test]
    async fn shutdown_flushes_the_queue_without_retries() {
        let site = receiver(vec![status(503)]);
        assert_eq!(export(&site.url(""), PATIENT, true).await, (0, SPANS));
        assert_eq!(export(&site.url(""), PATIENT, true).await, (SPANS, 0));
    }

    #[tokio::test]
    async fn shutdown_does_not_wait_for_a_silent_receiver() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", silent.local_addr().unwrap());
        let (request, flush) = (Duration::from_secs(3_600), Duration::from_millis(20));
        let exported = export(&endpoint, Timing { request, flush, ..PATIENT }, true);
        assert_eq!(tokio::time::timeout(PATIENT.request, exported).await, Ok((0, SPANS)));
    }

    #[test]
    fn message_of_a_receiver_is_logged_without_credentials() {
        let (settings, tally) = (settings("http://localhost"), Tally::default());
        let exporter = exporter(&settings, &tally, PATIENT);
        assert_eq!(exporter.loggable("bad token hunter2".to_owned()), "bad token ***");
        assert_eq!(exporter.loggable("é".repeat(999)).chars().count(), MESSAGE_CHARS_MAX);
    }

    #[test]
    fn warns_at_most_once_a_minute() {
        let (tally, now) = (Tally::default(), Instant::now());
        let warned = [0, 1, 59, 60, 61].map(|s| tally.may_warn(now + Duration::from_secs(s)));
        assert_eq!(warned, [true, false, false, true, false]);
    }
}
