//! Delivers alerts to notification channels: by HTTP request, email, script or log line.
//!
//! The leader uses this for alerts in the Raft log, and any node uses it when it cannot write to
//! the log. A resent message keeps its idempotency key, so that the receiver can drop duplicates.

mod certificate;
mod mail;
mod progress;
mod script;
mod signature;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, StatusCode};
use quorate_api::channel::{
    AlertPayload, Kind, OutboundRequest, Retry, SIGNATURE, Transport as By, in_language, secrets_of,
};
use quorate_api::view;
use quorate_expression::{Piece, evaluate_condition, pieces};
use quorate_model::{AlertKind, Channel, Name, Notification, Sealed, SettingKind, State, UnixMs};
use quorate_raft::platform;
use tracing::{info, warn};

pub(crate) use progress::{Outcome, Progress};
use quorate_runtime::http::{HttpRequest, Network, RequestOptions, Response, TlsOptions, address};
use quorate_runtime::protocol::mask::Masks;
use quorate_runtime::protocol::secret::Secret;

use super::keyring::Keyring;
use progress::{Part, SendError};

/// The delivery timeout. It allows for mail servers that do slow sender lookups.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Concurrent messages to one receiver, for channel kinds where order does not matter.
const AT_ONCE: usize = 10;

/// Lets a receiver detect a duplicate message.
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// How many characters of an error response to include in the error.
const SHOWN_CHARS_MAX: usize = 200;

/// Delivers alerts on behalf of one node.
#[derive(Debug, Default)]
pub struct Notifier {
    pub(crate) keyring: Arc<Keyring>,
    /// Networks allowed in addition to the default egress policy.
    pub(crate) allowed: Vec<Network>,
    /// The directory of programs that `script` channels may run.
    scripts: Option<PathBuf>,
    cluster: String,
    /// The base URL for links, unless a channel overrides it.
    console: String,
    /// Whether the node belongs to a restore drill, and so contacts no channel.
    pub is_drill: bool,
}

/// A channel, with the secrets that it references.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Destination {
    name: Name,
    channel: Channel,
    secrets: BTreeMap<Name, Sealed>,
    /// Whether the template of its body must be converted.
    is_older: bool,
}

impl Destination {
    /// Looks up the current settings of a channel.
    pub(crate) fn find(state: &State, name: &Name) -> Option<Self> {
        let channel = state.channel(name.as_str())?.clone();
        let named = secrets_of(&channel.options).into_iter();
        let secrets = named.filter_map(|secret| state.channel_secret(&name.namespace(), secret));
        let secrets = secrets.map(|(name, sealed)| (name.clone(), sealed.clone())).collect();
        let is_older = state.settings(SettingKind::Channel).get(name)?.is_older();
        Some(Self { name: name.clone(), channel, secrets, is_older })
    }

    /// Brings the channel's opened options to today's rules.
    fn convert(&self, options: &mut BTreeMap<String, String>) -> Result<(), String> {
        if let Some(body) = options.get_mut(quorate_api::channel::BODY).filter(|_| self.is_older) {
            let converted = quorate_expression::convert(body, false, &());
            *body = converted.map_err(|error| format!("body: {error}"))?.into_owned();
        }
        Ok(())
    }

    /// Returns the channel's secrets that have a source.
    pub(crate) fn sources(&self) -> impl Iterator<Item = (&Name, quorate_model::SecretSource)> {
        self.secrets.iter().filter_map(|(name, sealed)| Some((name, sealed.source()?)))
    }

    /// Returns how often the receiver needs the firing alerts again, if it does.
    pub(crate) fn resend_every(&self) -> Option<Duration> {
        resend_every(&self.channel)
    }
}

/// Returns how often a channel's receiver needs the firing alerts again, if it does.
pub(crate) fn resend_every(channel: &Channel) -> Option<Duration> {
    Kind::named(channel.kind.as_str()).ok()?.resend_every(&channel.options)
}

/// A batch of notifications that are delivered together.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Batch<'a> {
    /// The idempotency key, which is the same for every retry.
    pub(crate) key: &'a str,
    /// The first notifications of the batch.
    pub(crate) notices: &'a [Notification],
    /// The total number of notifications in the batch.
    pub(crate) count: u64,
}

/// A channel whose secrets are filled in.
#[derive(Clone, Copy)]
struct Receiver<'a> {
    kind: Kind,
    name: &'a Name,
    options: &'a BTreeMap<String, String>,
    masks: &'a Masks,
}

impl Notifier {
    /// Creates a notifier for a node of `cluster` whose console URL is `console`.
    pub fn new(
        keyring: Arc<Keyring>,
        allowed: Vec<Network>,
        scripts: Option<PathBuf>,
        cluster: String,
        console: String,
    ) -> Self {
        Self { keyring, allowed, scripts, cluster, console, is_drill: false }
    }

    /// Returns a message's idempotency key, prefixed with the cluster id.
    pub fn key(&self, payload: impl std::fmt::Display) -> String {
        format!("{}-{payload}", self.cluster)
    }

    /// Tries once to deliver a batch to a channel.
    ///
    /// # Errors
    ///
    /// Returns a human-readable reason, with secrets masked.
    pub(crate) async fn deliver(&self, to: &Destination, batch: Batch<'_>) -> Result<(), String> {
        match self.attempt(to, batch, &[], &mut Progress::default()).await {
            Outcome::Delivered => Ok(()),
            Outcome::Failed { reason, .. } | Outcome::Dropped { reason } => Err(reason),
        }
    }

    /// Sends the parts of a batch, and of the resolutions that go with it, that are not finished
    /// yet. Secrets are masked in the outcome.
    pub(crate) async fn attempt(
        &self,
        to: &Destination,
        batch: Batch<'_>,
        resolved: &[Notification],
        progress: &mut Progress,
    ) -> Outcome {
        let Batch { key, notices, count } = batch;
        let build = |kind: Kind, console: &str| {
            let mut payloads = kind.resolutions(key, &self.cluster, console, resolved);
            if !notices.is_empty() {
                payloads.splice(..0, kind.payloads(key, &self.cluster, console, notices, count));
            }
            payloads
        };
        // The resolution of a test must follow its alert.
        let is_ordered = notices.iter().any(|notice| notice.kind == AlertKind::Test);
        self.send(to, build, is_ordered, progress).await
    }

    /// Sends the alerts that still fire at `now` again. A failure is only logged, because the next
    /// reminder follows soon.
    pub(crate) async fn remind(&self, to: &Destination, firing: &[Notification], now: UnixMs) {
        let key = self.key(format_args!("firing-{now}"));
        let build = |kind: Kind, url: &str| kind.reminders(&key, &self.cluster, url, firing, now);
        self.send(to, build, true, &mut Progress::default()).await;
    }

    /// Sends the payloads that `build` makes for the channel's kind and console URL.
    async fn send(
        &self,
        to: &Destination,
        build: impl FnOnce(Kind, &str) -> Vec<AlertPayload>,
        is_ordered: bool,
        progress: &mut Progress,
    ) -> Outcome {
        if self.is_drill {
            return Outcome::Dropped {
                reason: "a restore drill sends no notifications".to_owned(),
            };
        }
        let outcome = match self
            .open(to)
            .await
            .and_then(|mut open| to.convert(&mut open.0).map(|()| open))
            .and_then(|open| Ok((Kind::named(to.channel.kind.as_str())?, open)))
        {
            Ok((kind, (options, masks))) => {
                let console = options.get("console").unwrap_or(&self.console);
                let payloads = in_language(&options, || build(kind, console));
                let at_once = if kind.is_by_group && !is_ordered { AT_ONCE } else { 1 };
                let receiver = Receiver { kind, name: &to.name, options: &options, masks: &masks };
                self.send_all(receiver, payloads, at_once, progress).await
            }
            Err(reason) => Outcome::Failed { reason, wait: Duration::ZERO },
        };
        if let Outcome::Failed { reason, .. } | Outcome::Dropped { reason } = &outcome {
            warn!(channel = %to.name, %reason, "alert delivery failed");
        }
        outcome
    }

    async fn send_all(
        &self,
        to: Receiver<'_>,
        mut payloads: Vec<AlertPayload>,
        at_once: usize,
        progress: &mut Progress,
    ) -> Outcome {
        payloads.retain(|payload| !progress.is_finished(payload.key()));
        for chunk in payloads.chunks(at_once) {
            let sent = join_all(chunk.iter().map(|one| self.send_one(to, one, progress))).await;
            let mut must_stop = false;
            for (part, result) in sent.into_iter().flatten() {
                let mask =
                    |error: SendError| SendError { reason: to.masks.text(&error.reason), ..error };
                let retry = progress.record((part, result.map_err(mask)));
                // The remaining payloads would meet the same outage or rate limit, or overtake
                // this one.
                must_stop |= retry.is_some_and(|retry| retry == Retry::Forever || at_once == 1);
            }
            if must_stop {
                break;
            }
        }
        progress.end_attempt()
    }

    /// Returns a channel's options with secrets filled in, and the masks that hide those secrets
    /// and the credentials that were set as plain values.
    async fn open(&self, to: &Destination) -> Result<(BTreeMap<String, String>, Masks), String> {
        join_all(to.secrets.iter().map(|(name, sealed)| self.keyring.load(name, sealed))).await;
        let (mut options, mut secrets) = (BTreeMap::new(), Vec::new());
        let written = match to.channel.sealed.as_ref() {
            None => to.channel.options.clone(),
            Some(sealed) => {
                let text = self.keyring.open(&to.name, sealed).map_err(|it| it.to_string())?;
                serde_json::from_str(text.reveal()).map_err(|_| "its stored options are invalid")?
            }
        };
        for (name, text) in &written {
            let mut filled = String::new();
            for piece in pieces(text) {
                match piece {
                    Piece::Text(text) => filled.push_str(text),
                    Piece::Secret(name) => {
                        let secret = self.secret(to, name)?;
                        filled.push_str(secret.reveal());
                        secrets.push(secret);
                    }
                }
            }
            secrets.extend(view::Channel::credentials(name, text).into_iter().map(Secret::new));
            options.insert(name.clone(), filled);
        }
        Ok((options, Masks::new(&secrets)))
    }

    fn secret(&self, to: &Destination, name: &str) -> Result<Secret, String> {
        let Some((name, sealed)) = to.secrets.iter().find(|(it, _)| it.local_str() == name) else {
            let name = to.name.namespace().resolve_text(name);
            return Err(format!(
                "secret {name} not found; set it with `quorate secret set {name}`"
            ));
        };
        self.keyring.open(name, sealed).map_err(|error| error.to_string())
    }

    /// Sends a payload. An email has a part for each recipient; any other payload is one part.
    async fn send_one(
        &self,
        to: Receiver<'_>,
        payload: &AlertPayload,
        progress: &Progress,
    ) -> Vec<Part> {
        let whole = |result| vec![(payload.key().to_owned(), result)];
        let send = async {
            match to.kind.way {
                By::Http(_) => whole(self.post(to, payload).await),
                By::Mail => {
                    let sent = mail::send(&self.allowed, to.options, payload, progress).await;
                    sent.unwrap_or_else(|error| whole(Err(error)))
                }
                By::Script => {
                    whole(script::run(self.scripts.as_deref(), to.options, payload).await)
                }
                By::Log => {
                    for sentence in payload.sentences() {
                        info!(channel = %to.name, "alert: {sentence}");
                    }
                    whole(Ok(()))
                }
            }
        };
        let timed_out = || SendError::outage(format!("delivery timed out after {TIMEOUT:?}"));
        let sent = tokio::time::timeout(TIMEOUT, Box::pin(send)).await;
        sent.unwrap_or_else(|_| whole(Err(timed_out())))
    }

    async fn post(&self, to: Receiver<'_>, payload: &AlertPayload) -> Result<(), SendError> {
        let mut options = to.options.clone();
        if let Some((seal, secret)) = to.kind.seal.zip(options.get("secret")) {
            let signature = signature::sign(seal, secret, platform::wall_clock());
            options.insert(SIGNATURE.to_owned(), signature);
        }
        let request = to.kind.outbound_request(&options, payload);
        let request =
            request.ok_or_else(|| SendError::outage("this channel kind does not use HTTP"))?;
        // A template gives the same error for the same message.
        let request = request.map_err(|reason| SendError::new(reason, Retry::NEVER))?;
        let taken = request.taken;
        let response = self.ask(request, payload.key()).await.map_err(SendError::outage)?;
        check_response(&response, taken, to.masks).map_err(|reason| SendError {
            reason,
            retry: to.kind.retry(response.status.as_u16(), &response.text()),
            wait: response.retry_after().unwrap_or_default(),
        })
    }

    async fn ask(&self, request: OutboundRequest, key: &str) -> Result<Response, String> {
        let OutboundRequest { url, headers: more, body, .. } = request;
        let url = address(&url).map_err(|failure| failure.message().to_owned())?;
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.extend(HeaderValue::from_str(key).ok().map(|key| (IDEMPOTENCY_KEY, key)));
        for (name, value) in more {
            // Leave the value out of the error, because it may be a secret.
            let bad = || format!("invalid name or value of header {name:?}");
            let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| bad())?;
            headers.insert(name, HeaderValue::from_str(&value).map_err(|_| bad())?);
        }
        let question = HttpRequest { method: Method::POST, url, headers, body: body.into() };
        let trust = TlsOptions::default();
        // Do not follow redirects: most would turn the POST into a GET and drop the alert. The
        // timeout here is longer than the caller's, so that the caller's fires first.
        let timeout = 2 * TIMEOUT;
        let way =
            RequestOptions { allowed: &self.allowed, trust: &trust, redirects_max: 0, timeout };
        way.ask(question).await.map_err(|failure| failure.message().to_owned())
    }
}

/// Checks that a response confirms delivery.
fn check_response(response: &Response, taken: Option<&str>, masks: &Masks) -> Result<(), String> {
    let status: StatusCode = response.status;
    // Mask first, because half of a secret would not be recognized.
    let text = masks.text(&response.text());
    let shown: String = text.trim().chars().take(SHOWN_CHARS_MAX).collect();
    if status.is_redirection() {
        return Err(format!(
            "server returned {status}; set the channel's URL to the redirect target"
        ));
    }
    if !status.is_success() {
        return Err(format!("server returned {status}: {shown}"));
    }
    let holds = |condition: &str| evaluate_condition(condition, &response.known()) == Ok(true);
    if taken.is_none_or(holds) {
        Ok(())
    } else {
        Err(format!("server rejected the message: {shown}"))
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::{DurationMs, Subject};
    use quorate_runtime::http::LOOPBACK;
    use tokio::net::TcpListener;

    use super::*;
    use crate::keyring::KeySource;

    async fn deliver_test_alert(
        kind: &str,
        options: &[(&str, String)],
        allowed: &[Network],
    ) -> Result<(), String> {
        let notifier = Notifier { allowed: allowed.to_vec(), ..Notifier::default() };
        let options = options.iter().map(|(name, value)| ((*name).to_owned(), value.clone()));
        let channel = Channel {
            kind: kind.parse().unwrap(),
            options: options.collect(),
            when: [].into(),
            pace: DurationMs(0),
            notices_max: 50,
            sealed: Default::default(),
        };
        let to = Destination {
            name: "ops".parse().unwrap(),
            channel,
            secrets: [].into(),
            is_older: false,
        };
        let (kind, detail) = (AlertKind::Test, String::new());
        let notices = [Notification::new(kind, UnixMs(0), Subject::Node(1), detail)];
        notifier.deliver(&to, Batch { key: "k", notices: &notices, count: 1 }).await
    }

    /// The clock is paused and advances automatically, so the test takes no real time.
    #[tokio::test(start_paused = true)]
    async fn delivery_times_out_without_a_response() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let url = ("url", format!("http://{address}"));
        let reason = deliver_test_alert("webhook", &[url], &LOOPBACK).await.unwrap_err();
        assert!(reason.contains("20s"), "{reason}");
    }

    #[tokio::test]
    async fn alerts_obey_the_egress_policy() {
        let url = ("url", "http://127.0.0.1:1".to_owned());
        let reason = deliver_test_alert("webhook", &[url], &[]).await.unwrap_err();
        assert!(reason.contains("--http-allow 127.0.0.1"), "{reason}");
        let mail = [
            ("server", "127.0.0.1:25".to_owned()),
            ("from", "a@example.com".to_owned()),
            ("to", "b@example.com, c@example.com".to_owned()),
        ];
        let reason = deliver_test_alert("email", &mail, &[]).await.unwrap_err();
        assert!(reason.contains("--http-allow 127.0.0.1"), "{reason}");
        let secret = ("url", "http://x/${{ secrets.URL }}".to_owned());
        assert!(
            deliver_test_alert("slack", &[secret], &[])
                .await
                .unwrap_err()
                .contains("secret set URL")
        );
    }

    #[tokio::test]
    async fn delivery_error_masks_escaped_secrets() {
        let dir = tempfile::tempdir().unwrap();
        let keyring = Keyring::new(KeySource::Own(dir.path().join("keys"))).unwrap();
        let (key, keyring) = (keyring.newest().unwrap(), Arc::new(keyring));
        let name: Name = "FROM".parse().unwrap();
        let sealed = keyring.seal(key, &name, &Secret::new("half a \"secret")).unwrap();
        let option = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let options = [
            option("server", "mail.example.com"),
            option("from", "${{ secrets.FROM }}"),
            option("to", "b@example.com"),
        ];
        let (kind, when) = ("email".parse().unwrap(), [].into());
        let channel = Channel {
            kind,
            options: options.into(),
            when,
            pace: DurationMs(0),
            notices_max: 50,
            sealed: Default::default(),
        };
        let to = Destination {
            name: name.clone(),
            channel,
            secrets: [(name, sealed)].into(),
            is_older: false,
        };
        let notifier = Notifier { keyring, ..Notifier::default() };
        let (kind, detail) = (AlertKind::Test, String::new());
        let notices = [Notification::new(kind, UnixMs(0), Subject::Node(1), detail)];
        let batch = Batch { key: "k", notices: &notices, count: 1 };
        let reason = notifier.deliver(&to, batch).await.unwrap_err();
        assert!(reason.contains("invalid email address") && !reason.contains("secret"), "{reason}");
    }
}
