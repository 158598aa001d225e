//! Delivers alerts to notification channels: by HTTP request, email, script or log line.
//!
//! The leader uses this for alerts in the Raft log, and any node uses it when it cannot write to
//! the log. A resent message keeps its idempotency key, so that the receiver can drop duplicates.

mod certificate;
mod mail;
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
    AlertPayload, Kind, OutboundRequest, SIGNATURE, Transport as By, secrets_of,
};
use quorate_expression::{Piece, evaluate_condition, pieces};
use quorate_model::{Channel, Name, Notification, Sealed, State};
use quorate_raft::platform;
use tracing::{info, warn};

use super::keyring::Keyring;
use crate::http::{HttpRequest, Network, RequestOptions, Response, TlsOptions, address};
use crate::protocol::mask::Masks;
use crate::protocol::secret::Secret;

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
    keyring: Arc<Keyring>,
    /// Networks allowed in addition to the default egress policy.
    allowed: Vec<Network>,
    /// The directory of programs that `script` channels may run.
    scripts: Option<PathBuf>,
    cluster: String,
    /// The base URL for links, unless a channel overrides it.
    console: String,
}

/// A channel, with the secrets that it references.
#[derive(Clone, Debug)]
pub(crate) struct Destination {
    name: Name,
    channel: Channel,
    secrets: BTreeMap<Name, Sealed>,
}

impl Destination {
    /// Looks up the current settings of a channel.
    pub(crate) fn find(state: &State, name: &Name) -> Option<Self> {
        let channel = state.channel(name.as_str())?.clone();
        let named = secrets_of(&channel.options).into_iter();
        let secrets =
            named.filter_map(|name| Some((name.parse().ok()?, state.secret(name)?.clone())));
        let secrets = secrets.collect();
        Some(Self { name: name.clone(), channel, secrets })
    }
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

impl Notifier {
    /// Creates a notifier for a node of `cluster` whose console URL is `console`.
    pub(crate) fn new(
        keyring: Arc<Keyring>,
        allowed: Vec<Network>,
        scripts: Option<PathBuf>,
        cluster: String,
        console: String,
    ) -> Self {
        Self { keyring, allowed, scripts, cluster, console }
    }

    /// Returns a message's idempotency key, prefixed with the cluster id.
    pub(crate) fn key(&self, payload: impl std::fmt::Display) -> String {
        format!("{}-{payload}", self.cluster)
    }

    /// Delivers a batch to a channel.
    ///
    /// # Errors
    ///
    /// Returns a human-readable reason, with secrets masked.
    pub(crate) async fn deliver(&self, to: &Destination, batch: Batch<'_>) -> Result<(), String> {
        let (options, masks) = self.open(to)?;
        let console = options.get("console").unwrap_or(&self.console);
        let Batch { key, notices, count } = batch;
        let kind = Kind::named(to.channel.kind.as_str())?;
        let payloads = kind.payloads(key, &self.cluster, console, notices, count);
        // Send all messages even if one is rejected. On a retry, the accepted ones are
        // deduplicated.
        let at_once = if kind.is_by_group { AT_ONCE } else { 1 };
        let mut result = Ok(());
        for chunk in payloads.chunks(at_once) {
            let sends = chunk.iter().map(|payload| self.send_one(kind, to, &options, payload));
            let Ok(answers) = tokio::time::timeout(TIMEOUT, join_all(sends)).await else {
                // The remaining messages would time out too.
                result = Err(format!("delivery timed out after {TIMEOUT:?}"));
                break;
            };
            let taken = answers.into_iter().collect();
            result = result.and(taken);
        }
        result.map_err(|reason| {
            let reason = masks.text(&reason);
            warn!(channel = %to.name, %reason, "alert delivery failed");
            reason
        })
    }

    /// Returns a channel's options with secrets filled in, and the masks that hide those secrets.
    fn open(&self, to: &Destination) -> Result<(BTreeMap<String, String>, Masks), String> {
        let (mut options, mut secrets) = (BTreeMap::new(), Vec::new());
        for (name, text) in &to.channel.options {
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
            options.insert(name.clone(), filled);
        }
        Ok((options, Masks::new(&secrets)))
    }

    fn secret(&self, to: &Destination, name: &str) -> Result<Secret, String> {
        let Some((name, sealed)) = to.secrets.get_key_value(name) else {
            return Err(format!(
                "secret {name} not found; set it with `quorate secret set {name}`"
            ));
        };
        self.keyring.open(name, sealed).map_err(|error| error.to_string())
    }

    async fn send_one(
        &self,
        kind: Kind,
        to: &Destination,
        options: &BTreeMap<String, String>,
        payload: &AlertPayload,
    ) -> Result<(), String> {
        match kind.way {
            By::Http(_) => {
                let mut options = options.clone();
                if let Some((seal, secret)) = kind.seal.zip(options.get("secret")) {
                    let signature = signature::sign(seal, secret, platform::wall_clock());
                    options.insert(SIGNATURE.to_owned(), signature);
                }
                let request = kind.outbound_request(&options, payload).transpose()?;
                self.post(request.ok_or("this channel kind does not use HTTP")?, payload.key())
                    .await
            }
            By::Mail => mail::send(&self.allowed, options, payload).await,
            By::Script => script::run(self.scripts.as_deref(), options, payload).await,
            By::Log => {
                for sentence in payload.sentences() {
                    info!(channel = %to.name, "alert: {sentence}");
                }
                Ok(())
            }
        }
    }

    async fn post(&self, request: OutboundRequest, key: &str) -> Result<(), String> {
        let OutboundRequest { url, headers: more, body, taken } = request;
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
        let response = way.ask(question).await.map_err(|failure| failure.message().to_owned())?;
        check_response(&response, taken)
    }
}

/// Checks that a response confirms delivery.
fn check_response(response: &Response, taken: Option<&str>) -> Result<(), String> {
    let status: StatusCode = response.status;
    let text = response.text();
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
    use quorate_model::{AlertKind, DurationMs, Subject, UnixMs};
    use tokio::net::TcpListener;

    use super::*;
    use crate::http::LOOPBACK;
    use crate::server::keyring::KeySource;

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
        };
        let to = Destination { name: "ops".parse().unwrap(), channel, secrets: [].into() };
        let (kind, detail) = (AlertKind::Test, String::new());
        let notices = [Notification { kind, at: UnixMs(0), about: Subject::Node(1), detail }];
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
        let channel =
            Channel { kind, options: options.into(), when, pace: DurationMs(0), notices_max: 50 };
        let to = Destination { name: name.clone(), channel, secrets: [(name, sealed)].into() };
        let notifier = Notifier { keyring, ..Notifier::default() };
        let batch = Batch { key: "k", notices: &[], count: 0 };
        let reason = notifier.deliver(&to, batch).await.unwrap_err();
        assert!(reason.contains("invalid email address") && !reason.contains("secret"), "{reason}");
    }
}
