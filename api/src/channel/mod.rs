//! Notification channel kinds: the options of each kind and the messages it receives. The leader
//! does the sending, outside this module.
//!
//! Most receivers accept an HTTP request and differ only in the body. Each kind is therefore a row
//! of [`KINDS`], and a new kind needs only a new row.

mod payload;
mod retry;
mod text;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use axum::http::Uri;
use quorate_expression::{Context, Piece, is_template, pieces, references, secrets};
use quorate_model::{AlertKind, NOTIFICATIONS_MAX, Notification, UnixMs};
use quorate_wire::time::Span;
use serde_json::Value;

pub use payload::AlertPayload;
use payload::{Builder, PAYLOAD_ALERTS_MAX, Phase};
use retry::ErrorCodes;
pub use retry::Retry;

#[doc(hidden)]
pub use crate::compat::channel::*;

use crate::language::Language;
use crate::suggest::nearest;

/// A kind of channel.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    /// The name of the kind.
    pub name: &'static str,
    /// Required options.
    pub needs: &'static [&'static str],
    /// Optional options.
    pub takes: &'static [&'static str],
    /// The delivery method.
    pub way: Transport,
    /// The signature scheme, used if the `secret` option is set.
    pub seal: Option<SignatureScheme>,
    /// Whether each message covers one problem, which the receiver tracks until it is resolved.
    pub is_by_group: bool,
    /// Maximum alerts per message. Further alerts are only counted.
    pub notices_max: u16,
}

/// A webhook signature scheme.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignatureScheme {
    /// DingTalk bots expect the signature in the URL.
    DingTalk,
    /// Feishu bots expect the signature in the body.
    Feishu,
}

/// The delivery method of a channel.
#[derive(Clone, Copy, Debug)]
pub enum Transport {
    /// An HTTP `POST` request.
    Http(RequestTemplate),
    /// An email.
    Mail,
    /// A program that runs on the leader and reads the payload from stdin.
    Script,
    /// A line in the leader's server log.
    Log,
}

/// The templates of a request. Both can use `channel` (the options). The body can also use
/// `message` (the [`AlertPayload`]).
#[derive(Clone, Copy, Debug)]
pub struct RequestTemplate {
    url: &'static str,
    /// The API path, which is added to the URL unless it is already there.
    path: &'static str,
    body: &'static str,
    /// The most bytes of text that one request may carry. Longer messages are split.
    text_max: usize,
    /// Whether the receiver needs firing alerts again, which gives it the `resend` option.
    needs_reminders: bool,
    /// How the receiver reports errors in the response body.
    codes: Option<&'static ErrorCodes>,
    /// An extra success condition, for receivers that return 200 even for errors.
    taken: Option<&'static str>,
}

const URL: &[&str] = &["url"];

/// The option for chat bots that verify a signature.
const SECRET: &[&str] = &["secret"];

/// Template variable for the signature, which follows the URL or precedes the body's first field.
pub const SIGNATURE: &str = "signature";

/// DingTalk and Feishu bots without a signature accept only messages that contain their keyword,
/// so the text starts with `quorate`.
const TEXT: &str =
    r#"{"msgtype": "text", "text": {"content": ${{ ("quorate: " ~ message.text) | json }}}}"#;

/// The text limit for receivers without one of their own. A payload holds its text three times, and
/// must stay below the size limit of a rendered template.
const TEXT_BYTES_MAX: usize = 40_000;

/// All channel kinds.
// DingTalk takes 20,000 bytes and Feishu 20 KB per request. WeCom takes 2,048 bytes and Telegram
// 4,096 characters of text. Slack may split text of more than 4,000 characters inside a link.
#[rustfmt::skip]
pub const KINDS: &[Kind] = &[
    // A generic webhook. `header.NAME` options set headers.
    http("webhook", URL, &["body"], "${{ channel.url }}",
        "${{ message | json }}", None).with_batch_limit(NOTIFICATIONS_MAX),
    // Slack treats `&`, `<` and `>` as markup, as in `<!channel>`.
    http("slack", URL, &[], "${{ channel.url }}",
        r#"{"text": ${{ message.text | replace("&", "&amp;") | replace("<", "&lt;") | replace(">", "&gt;") | json }}}"#, None).with_text_limit(4_000),
    http("dingtalk", URL, SECRET, "${{ channel.url }}${{ channel.signature | default('') }}",
        TEXT, Some("response.json.errcode == 0")).signed(SignatureScheme::DingTalk)
        .with_text_limit(19_000).with_codes(&retry::DINGTALK),
    http("wecom", URL, &[], "${{ channel.url }}",
        TEXT, Some("response.json.errcode == 0")).with_text_limit(2_048).with_codes(&retry::WECOM),
    http("feishu", URL, SECRET, "${{ channel.url }}",
        r#"{${{ channel.signature | default('') }}"msg_type": "text", "content": {"text": ${{ ("quorate: " ~ message.text) | json }}}}"#,
        Some("response.json.code | default(response.json.StatusCode) == 0")).signed(SignatureScheme::Feishu)
        .with_text_limit(19_000).with_codes(&retry::FEISHU),
    http("telegram", &["token", "chat"], URL,
        "${{ channel.url | default('https://api.telegram.org') | trim('/') }}/bot${{ channel.token }}/sendMessage",
        r#"{"chat_id": ${{ channel.chat | json }}, "text": ${{ message.text | json }}}"#,
        Some("response.json.ok")).with_text_limit(4_096),
    http("pagerduty", &["key"], URL,
        "${{ channel.url | default('https://events.pagerduty.com') }}",
        r#"{"routing_key": ${{ channel.key | json }}, "event_action": ${{ ("resolve" if message.is_over else "trigger") | json }}, "dedup_key": ${{ message.group | json }}, "payload": {"summary": ${{ message.title | json }}, "source": "quorate", "severity": ${{ message.severity | json }}, "custom_details": ${{ message | json }}}}"#, None)
        .with_path("/v2/enqueue").by_group().with_batch_limit(100),
    http("alertmanager", URL, &[], "${{ channel.url }}",
        "${{ message.labelled | json }}", None).with_path("/api/v2/alerts")
        .with_reminders().with_batch_limit(NOTIFICATIONS_MAX),
    Kind { name: "email", needs: &["server", "from", "to"], takes: &["user", "password", "tls"], way: Transport::Mail, seal: None, is_by_group: false, notices_max: PAYLOAD_ALERTS_MAX },
    Kind { name: "script", needs: &["program"], takes: &[], way: Transport::Script, seal: None, is_by_group: false, notices_max: NOTIFICATIONS_MAX },
    Kind { name: "log", needs: &[], takes: &[], way: Transport::Log, seal: None, is_by_group: false, notices_max: PAYLOAD_ALERTS_MAX },
];

const fn http(
    name: &'static str,
    needs: &'static [&'static str],
    takes: &'static [&'static str],
    url: &'static str,
    body: &'static str,
    taken: Option<&'static str>,
) -> Kind {
    let way = Transport::Http(RequestTemplate {
        url,
        path: "",
        body,
        text_max: TEXT_BYTES_MAX,
        needs_reminders: false,
        codes: None,
        taken,
    });
    Kind {
        name,
        needs,
        takes,
        way,
        seal: None,
        is_by_group: false,
        notices_max: PAYLOAD_ALERTS_MAX,
    }
}

/// The option that sets the base URL of links. Every kind accepts it.
const CONSOLE: &str = "console";

/// The option that sets the language of alerts. Every kind accepts it.
const LANGUAGE: &str = "language";

/// Prefix of the options that set request headers.
const HEADER: &str = "header.";

/// The webhook option that holds the body template.
const BODY: &str = "body";

/// The option that sets how often a receiver gets the firing alerts again.
const RESEND: &str = "resend";

/// The interval at which Prometheus sends firing alerts again.
const RESEND_DEFAULT: Duration = Duration::from_secs(60);

/// An alert that was sent again lasts for an hour, so three tries in a row may fail.
const RESEND_MAX: Duration = Duration::from_secs(15 * 60);

/// A rendered notification request. It may contain secrets, so `Debug` hides its fields.
#[derive(Clone, PartialEq, Eq)]
pub struct OutboundRequest {
    /// The target URL.
    pub url: String,
    /// The headers, sorted by name.
    pub headers: BTreeMap<String, String>,
    /// The body: JSON, unless a header sets another content type.
    pub body: String,
    /// A condition on `response` that must hold for the delivery to succeed.
    pub taken: Option<&'static str>,
}

impl fmt::Debug for OutboundRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Telling")
    }
}

impl Kind {
    const fn signed(self, seal: SignatureScheme) -> Self {
        Self { seal: Some(seal), ..self }
    }

    const fn by_group(self) -> Self {
        Self { is_by_group: true, ..self }
    }

    /// Raises the batch limit for a receiver that tracks every problem. `PagerDuty` accepts 120
    /// events a minute.
    const fn with_batch_limit(self, notices_max: u16) -> Self {
        Self { notices_max, ..self }
    }

    const fn with_path(mut self, path: &'static str) -> Self {
        if let Transport::Http(template) = &mut self.way {
            template.path = path;
        }
        self
    }

    const fn with_text_limit(mut self, text_max: usize) -> Self {
        if let Transport::Http(template) = &mut self.way {
            template.text_max = text_max;
        }
        self
    }

    const fn with_codes(mut self, codes: &'static ErrorCodes) -> Self {
        if let Transport::Http(template) = &mut self.way {
            template.codes = Some(codes);
        }
        self
    }

    const fn with_reminders(mut self) -> Self {
        if let Transport::Http(template) = &mut self.way {
            template.needs_reminders = true;
        }
        self
    }

    fn needs_reminders(&self) -> bool {
        self.template().is_some_and(|template| template.needs_reminders)
    }

    fn template(&self) -> Option<&RequestTemplate> {
        if let Transport::Http(template) = &self.way { Some(template) } else { None }
    }

    /// Looks up a kind by name.
    ///
    /// # Errors
    ///
    /// If the kind is unknown. The message suggests valid kinds.
    pub fn named(name: &str) -> Result<Self, String> {
        let found = KINDS.iter().find(|kind| kind.name == name);
        let known: Vec<&str> = KINDS.iter().map(|kind| kind.name).collect();
        let unknown = || format!("unknown channel kind {name:?}{}", nearest(name, &known));
        found.copied().ok_or_else(unknown)
    }

    /// Validates the options of a channel of this kind.
    ///
    /// # Errors
    ///
    /// A human-readable description of the invalid option.
    pub fn check(&self, options: &BTreeMap<String, String>) -> Result<(), String> {
        let is_http = matches!(self.way, Transport::Http(_));
        if let Some(missing) = self.needs.iter().find(|name| !options.contains_key(**name)) {
            return Err(format!(
                "a channel of kind {} requires the option {missing}=...",
                self.name
            ));
        }
        let mut known: Vec<&str> = [self.needs, self.takes, &[CONSOLE, LANGUAGE]].concat();
        known.extend(self.needs_reminders().then_some(RESEND));
        for (name, value) in options {
            let is_header = is_http && name.starts_with(HEADER);
            if !is_header && !known.contains(&name.as_str()) {
                let near = nearest(name, &known);
                return Err(format!(
                    "a channel of kind {} has no option {name:?}{near}",
                    self.name
                ));
            }
            if name == BODY {
                check_body(value)?;
            } else if name == LANGUAGE {
                parse_language(value)?;
            } else if name == RESEND {
                parse_resend(value)?;
            } else if pieces(value)
                .iter()
                .any(|piece| matches!(piece, Piece::Text(text) if is_template(text)))
            {
                return Err(format!(
                    "{name}: the only template allowed here is ${{{{ secrets.NAME }}}}"
                ));
            }
        }
        check_url(options)
    }

    /// Builds the payloads for `count` alerts, of which `notices` are listed; see
    /// [`AlertPayload::new`].
    /// If there are several payloads, they must be sent in order.
    #[must_use]
    pub fn payloads(
        &self,
        key: &str,
        cluster: &str,
        console: &str,
        notices: &[Notification],
        count: u64,
    ) -> Vec<AlertPayload> {
        let builder = Builder::new(cluster, console);
        let mut payloads = self.build(builder, key, notices, count);
        if self.is_by_group && notices.iter().any(|notice| notice.kind == AlertKind::Test) {
            // No later event would close the incident of a test.
            let tests = notices.iter().filter(|notice| notice.kind == AlertKind::Test);
            let tests: Vec<_> = tests.cloned().collect();
            payloads.extend(self.resolutions(key, cluster, console, &tests));
        }
        payloads
    }

    /// Builds the payloads that resolve problems, from the last alert about each. There are none
    /// if the receiver does not track problems.
    #[must_use]
    pub fn resolutions(
        &self,
        key: &str,
        cluster: &str,
        console: &str,
        resolved: &[Notification],
    ) -> Vec<AlertPayload> {
        if resolved.is_empty() || !(self.is_by_group || self.needs_reminders()) {
            return Vec::new();
        }
        let builder = Builder { phase: Phase::Resolved, ..Builder::new(cluster, console) };
        self.build(builder, &format!("{key}-resolved"), resolved, resolved.len() as u64)
    }

    /// Builds the payloads that say that problems still exist at `now`.
    #[must_use]
    pub fn reminders(
        &self,
        key: &str,
        cluster: &str,
        console: &str,
        firing: &[Notification],
        now: UnixMs,
    ) -> Vec<AlertPayload> {
        let builder = Builder { phase: Phase::Ongoing(now), ..Builder::new(cluster, console) };
        self.build(builder, key, firing, firing.len() as u64)
    }

    fn build(
        &self,
        builder: Builder<'_>,
        key: &str,
        notices: &[Notification],
        count: u64,
    ) -> Vec<AlertPayload> {
        let text_max = self.template().map_or(usize::MAX, |template| template.text_max);
        let builder = Builder { text_max, ..builder };
        if self.is_by_group {
            builder.by_group(key, notices, count)
        } else {
            builder.split(key, notices, count)
        }
    }

    /// Returns how often the receiver needs [reminders](Self::reminders), if it does.
    #[must_use]
    pub fn resend_every(&self, options: &BTreeMap<String, String>) -> Option<Duration> {
        let given = || options.get(RESEND).and_then(|text| parse_resend(text).ok());
        self.needs_reminders().then(|| given().unwrap_or(RESEND_DEFAULT))
    }

    /// Returns how often to try a request, given a response that did not confirm its delivery.
    #[must_use]
    pub fn retry(&self, status: u16, body: &str) -> Retry {
        retry::classify(self.template().and_then(|template| template.codes), status, body)
    }

    /// Renders the request for a payload, or returns `None` if this kind does not use HTTP.
    /// `options` must have its secrets resolved, and must include the [`SIGNATURE`] if the channel
    /// is signed (see [`seal`](Self::seal)).
    ///
    /// # Errors
    ///
    /// If a template fails to evaluate.
    pub fn outbound_request(
        &self,
        options: &BTreeMap<String, String>,
        letter: &AlertPayload,
    ) -> Option<Result<OutboundRequest, String>> {
        let Transport::Http(RequestTemplate { body, taken, text_max, .. }) = self.way else {
            return None;
        };
        let mut context = Context::default();
        context.set("message", &letter.shortened(text_max));
        context.set("channel", &Value::from_iter(options.clone()));
        let headers = options.iter().filter_map(|(name, value)| {
            Some((name.strip_prefix(HEADER)?.to_ascii_lowercase(), value.clone()))
        });
        let headers = headers.collect();
        let body = options.get(BODY).map_or(body, String::as_str);
        let request = self.url(options)?;
        Some(request.and_then(|url| {
            Ok(OutboundRequest { url, headers, body: render(BODY, body, &context)?, taken })
        }))
    }

    /// Renders the request URL, or returns `None` if this kind does not use HTTP. `options` as for
    /// [`outbound_request`](Self::outbound_request).
    ///
    /// # Errors
    ///
    /// If the template fails to evaluate.
    #[must_use]
    pub fn url(&self, options: &BTreeMap<String, String>) -> Option<Result<String, String>> {
        let Transport::Http(RequestTemplate { url, path, .. }) = self.way else { return None };
        let mut context = Context::default();
        context.set("channel", &Value::from_iter(options.clone()));
        Some(render("url", url, &context).map(|url| with_path(&url, path)))
    }
}

/// Adds an API path to a base URL, which may end in a slash, have a query, or include the path.
fn with_path(url: &str, path: &str) -> String {
    if path.is_empty() {
        return url.to_owned();
    }
    let url = url.trim();
    let (base, query) = url.split_at(url.find('?').unwrap_or(url.len()));
    let base = base.trim_end_matches('/');
    format!("{}{path}{query}", base.strip_suffix(path).unwrap_or(base))
}

/// Calls `build`, whose payloads then use the language of a channel with these options.
pub fn in_language<T>(options: &BTreeMap<String, String>, build: impl FnOnce() -> T) -> T {
    let language = options.get(LANGUAGE).and_then(|tag| Language::parse(tag));
    language.unwrap_or_default().sync_scope(build)
}

fn parse_language(tag: &str) -> Result<Language, String> {
    let known = Language::ALL.map(Language::tag).join(" or ");
    Language::parse(tag).ok_or_else(|| format!("{LANGUAGE}: {tag:?} is not supported; use {known}"))
}

fn parse_resend(text: &str) -> Result<Duration, String> {
    let span: Span = text.parse().map_err(|error| format!("{RESEND}: {error}"))?;
    let is_valid = (Duration::from_secs(1)..=RESEND_MAX).contains(&span.duration());
    let why = || format!("{RESEND}: {text} is out of range; use a duration from 1s to 15m");
    is_valid.then(|| span.duration()).ok_or_else(why)
}

fn render(name: &str, text: &str, context: &Context) -> Result<String, String> {
    quorate_expression::render(text, context).map_err(|error| format!("{name}: {error}"))
}

/// Validates the `url` option. A URL that contains a secret cannot be checked here.
fn check_url(options: &BTreeMap<String, String>) -> Result<(), String> {
    let Some(url) = options.get("url").filter(|url| secrets(url).next().is_none()) else {
        return Ok(());
    };
    let uri = url.parse::<Uri>().ok();
    let is_web = uri.is_some_and(|uri| {
        uri.host().is_some() && matches!(uri.scheme_str(), Some("http" | "https"))
    });
    // The URL is not quoted, because it may be a credential.
    let why = || "url: invalid URL; use a URL like https://example.com/hook".to_owned();
    if is_web { Ok(()) } else { Err(why()) }
}

fn check_body(text: &str) -> Result<(), String> {
    let names =
        references(text).map_err(|error| format!("{BODY} is not a valid template: {error}"))?;
    let is_known = |name: &&String| matches!(name.split('.').next(), Some("message" | "channel"));
    if let Some(name) = names.iter().find(|name| !is_known(name)) {
        return Err(format!("{BODY} refers to {name}, but only message and channel are available"));
    }
    let letter = AlertPayload::new("", "", "", &[], 0);
    let fields: Vec<&str> =
        letter.value().as_object().into_iter().flatten().map(|(name, _)| name.as_str()).collect();
    let of_message = names.iter().filter_map(|name| name.strip_prefix("message."));
    let mut of_message = of_message.filter_map(|name| name.split(['.', '[']).next());
    match of_message.find(|name| !fields.contains(name)) {
        Some(name) => Err(format!(
            "{BODY} refers to the unknown field message.{name}{}",
            nearest(name, &fields)
        )),
        None => Ok(()),
    }
}

/// Returns the secrets that a channel's options refer to.
#[must_use]
pub fn secrets_of(options: &BTreeMap<String, String>) -> BTreeSet<&str> {
    options.values().flat_map(|value| secrets(value)).collect()
}
