//! Notification channel kinds: the messages that each kind receives. The leader does the sending,
//! outside this module.
//!
//! Most receivers accept an HTTP request and differ only in the body. Each kind is therefore a row
//! of [`KINDS`]. Its options are a row in `quorate-wire`, because the CLI checks them too.

mod payload;
mod retry;
mod sentence;
mod text;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use quorate_expression::{Context, secrets};
use quorate_model::{AlertKind, NOTIFICATIONS_MAX, Notification, UnixMs};
use quorate_wire::channel::{self as options, HEADER, LANGUAGE, Options, RESEND, parse_resend};
use serde_json::Value;

pub use payload::AlertPayload;
use payload::{Builder, PAYLOAD_ALERTS_MAX, Phase};
pub use quorate_wire::channel::BODY;
use retry::ErrorCodes;
pub use retry::Retry;

#[doc(hidden)]
use crate::language::Language;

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
    http(options::WEBHOOK, "${{ channel.url }}",
        "${{ message | json }}", None).with_batch_limit(NOTIFICATIONS_MAX),
    // Slack treats `&`, `<` and `>` as markup, as in `<!channel>`.
    http(options::SLACK, "${{ channel.url }}",
        r#"{"text": ${{ message.text | replace("&", "&amp;") | replace("<", "&lt;") | replace(">", "&gt;") | json }}}"#, None).with_text_limit(4_000),
    http(options::DINGTALK, "${{ channel.url }}${{ channel.signature | default('') }}",
        TEXT, Some("response.json.errcode == 0")).signed(SignatureScheme::DingTalk)
        .with_text_limit(19_000).with_codes(&retry::DINGTALK),
    http(options::WECOM, "${{ channel.url }}",
        TEXT, Some("response.json.errcode == 0")).with_text_limit(2_048).with_codes(&retry::WECOM),
    http(options::FEISHU, "${{ channel.url }}",
        r#"{${{ channel.signature | default('') }}"msg_type": "text", "content": {"text": ${{ ("quorate: " ~ message.text) | json }}}}"#,
        Some("response.json.code | default(response.json.StatusCode) == 0")).signed(SignatureScheme::Feishu)
        .with_text_limit(19_000).with_codes(&retry::FEISHU),
    http(options::TELEGRAM,
        "${{ channel.url | default('https://api.telegram.org') | trim('/') }}/bot${{ channel.token }}/sendMessage",
        r#"{"chat_id": ${{ channel.chat | json }}, "text": ${{ message.text | json }}}"#,
        Some("response.json.ok")).with_text_limit(4_096),
    http(options::PAGERDUTY,
        "${{ channel.url | default('https://events.pagerduty.com') }}",
        r#"{"routing_key": ${{ channel.key | json }}, "event_action": ${{ ("resolve" if message.is_over else "trigger") | json }}, "dedup_key": ${{ message.group | json }}, "payload": {"summary": ${{ message.title | json }}, "source": "quorate", "severity": ${{ message.severity | json }}, "custom_details": ${{ message | json }}}}"#, None)
        .with_path("/v2/enqueue").by_group().with_batch_limit(100),
    http(options::ALERTMANAGER, "${{ channel.url }}",
        "${{ message.labelled | json }}", None).with_path("/api/v2/alerts")
        .with_batch_limit(NOTIFICATIONS_MAX),
    kind(options::EMAIL, Transport::Mail),
    kind(options::SCRIPT, Transport::Script).with_batch_limit(NOTIFICATIONS_MAX),
    kind(options::LOG, Transport::Log),
];

const fn http(
    options: Options,
    url: &'static str,
    body: &'static str,
    taken: Option<&'static str>,
) -> Kind {
    let way = Transport::Http(RequestTemplate {
        url,
        path: "",
        body,
        text_max: TEXT_BYTES_MAX,
        needs_reminders: options.needs_reminders,
        codes: None,
        taken,
    });
    kind(options, way)
}

const fn kind(Options { name, needs, takes, .. }: Options, way: Transport) -> Kind {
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

/// The interval at which Prometheus sends firing alerts again.
const RESEND_DEFAULT: Duration = Duration::from_secs(60);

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
        let known = Options::of(name)?;
        let found = KINDS.iter().find(|kind| kind.name == known.name);
        found.copied().ok_or_else(|| format!("channel kind {name:?} has no delivery method"))
    }

    /// Validates the options of a channel of this kind.
    ///
    /// # Errors
    ///
    /// A human-readable description of the invalid option.
    pub fn check(&self, options: &BTreeMap<String, String>) -> Result<(), String> {
        let (is_http, needs_reminders) = (self.template().is_some(), self.needs_reminders());
        let Self { name, needs, takes, .. } = *self;
        Options { name, needs, takes, is_http, needs_reminders }.check(options)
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

    /// Builds the payloads that resolve problems, from the last alert about each. A receiver that
    /// does not track problems gets only the `recovery` of workflows.
    #[must_use]
    pub fn resolutions(
        &self,
        key: &str,
        cluster: &str,
        console: &str,
        resolved: &[Notification],
    ) -> Vec<AlertPayload> {
        let (mut builder, mut notices) = (Builder::new(cluster, console), resolved.to_vec());
        if self.is_by_group || self.needs_reminders() {
            builder.phase = Phase::Resolved;
        } else {
            let mut seen = BTreeSet::new();
            // A failure and a timeout end with the same success.
            let is_new = |it: &&Notification| {
                seen.insert((it.workflow().cloned(), it.kind == AlertKind::Overdue))
            };
            let recovery = |it: &Notification| {
                Notification::new(AlertKind::Recovery, it.at, it.about.clone(), String::new())
            };
            notices = resolved
                .iter()
                .filter(|it| it.has_recovery())
                .filter(is_new)
                .map(recovery)
                .collect();
        }
        if notices.is_empty() {
            return Vec::new();
        }
        self.build(builder, &format!("{key}-resolved"), &notices, notices.len() as u64)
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

fn render(name: &str, text: &str, context: &Context) -> Result<String, String> {
    quorate_expression::render(text, context).map_err(|error| format!("{name}: {error}"))
}

/// Returns the secrets that a channel's options refer to.
#[must_use]
pub fn secrets_of(options: &BTreeMap<String, String>) -> BTreeSet<&str> {
    options.values().flat_map(|value| secrets(value)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_options_and_a_delivery_method() {
        let delivered = KINDS.iter().map(|kind| (kind.name, kind.template().is_some()));
        let checked = options::KINDS.iter().map(|kind| (kind.name, kind.is_http));
        assert_eq!(Vec::from_iter(delivered), Vec::from_iter(checked));
    }

    #[test]
    fn missed_time_is_named_in_the_time_zone_of_its_workflow() {
        let (schedule, first) = ("nightly".parse().unwrap(), UnixMs(1_711_476_000_000));
        let about = quorate_model::Subject::Schedule { schedule, first, count: 1, run: None };
        let mut notice = Notification::new(AlertKind::Missed, first, about, String::new());
        let timezone = Some("Asia/Shanghai".to_owned());
        let facts = quorate_model::AlertFacts { logical_time: first, timezone, cause: None };
        notice.facts.0 = Some(Box::new(facts));
        let expected = "nightly did not run for 2024-03-27T02:00:00+08:00 Asia/Shanghai";
        assert_eq!(AlertPayload::new("", "", "", &[notice], 1).title(), expected);
    }

    #[test]
    fn options_know_every_language_and_every_field_of_a_message() {
        assert_eq!(Language::ALL.map(Language::tag), options::LANGUAGES);
        let payload = AlertPayload::new("", "", "", &[], 0);
        let fields = Vec::from_iter(payload.value().as_object().unwrap().keys());
        assert_eq!(fields, options::MESSAGE_FIELDS);
    }
}
