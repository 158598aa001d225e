//! Notification channel kinds: the options of each kind and the messages it receives. The leader
//! does the sending, outside this module.
//!
//! Most receivers accept an HTTP request and differ only in the body. Each kind is therefore a row
//! of [`KINDS`], and a new kind needs only a new row.

mod payload;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use axum::http::Uri;
use quorate_expression::{Context, Piece, is_template, pieces, references, secrets};
use quorate_model::{NOTIFICATIONS_MAX, Notification};
use serde_json::Value;

pub use payload::AlertPayload;

#[doc(hidden)]
pub use crate::compat::channel::*;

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
    body: &'static str,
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
const TEXT: &str = r#"{"msgtype": "text", "text": {"content": ${{ ("quorate: " ~ message.text[:2000]) | json }}}}"#;

/// A shorter body for WeCom, which rejects more than 2,048 bytes. Its messages are often Chinese,
/// with three bytes per character.
const SHORT_TEXT: &str =
    r#"{"msgtype": "text", "text": {"content": ${{ ("quorate: " ~ message.text[:670]) | json }}}}"#;

/// Maximum alerts per payload, and per notification meant for people. Nobody reads more, and some
/// receivers accept only 4,000 characters.
const PAYLOAD_ALERTS_MAX: u16 = 50;

/// All channel kinds.
#[rustfmt::skip]
pub const KINDS: &[Kind] = &[
    // A generic webhook. `header.NAME` options set headers.
    http("webhook", URL, &["body"], "${{ channel.url }}",
        "${{ message | json }}", None).with_batch_limit(NOTIFICATIONS_MAX),
    // Slack treats `&`, `<` and `>` as markup, as in `<!channel>`.
    http("slack", URL, &[], "${{ channel.url }}",
        r#"{"text": ${{ message.text | replace("&", "&amp;") | replace("<", "&lt;") | replace(">", "&gt;") | json }}}"#, None),
    http("dingtalk", URL, SECRET, "${{ channel.url }}${{ channel.signature | default('') }}",
        TEXT, Some("response.json.errcode == 0")).signed(SignatureScheme::DingTalk),
    http("wecom", URL, &[], "${{ channel.url }}",
        SHORT_TEXT, Some("response.json.errcode == 0")),
    http("feishu", URL, SECRET, "${{ channel.url }}",
        r#"{${{ channel.signature | default('') }}"msg_type": "text", "content": {"text": ${{ ("quorate: " ~ message.text) | json }}}}"#,
        Some("response.json.code | default(response.json.StatusCode) == 0")).signed(SignatureScheme::Feishu),
    http("telegram", &["token", "chat"], URL,
        "${{ channel.url | default('https://api.telegram.org') }}/bot${{ channel.token }}/sendMessage",
        r#"{"chat_id": ${{ channel.chat | json }}, "text": ${{ message.text[:4000] | json }}}"#,
        Some("response.json.ok")),
    http("pagerduty", &["key"], URL,
        "${{ channel.url | default('https://events.pagerduty.com') }}/v2/enqueue",
        r#"{"routing_key": ${{ channel.key | json }}, "event_action": ${{ ("resolve" if message.is_over else "trigger") | json }}, "dedup_key": ${{ message.group | json }}, "payload": {"summary": ${{ message.title[:1000] | json }}, "source": "quorate", "severity": ${{ message.severity | json }}, "custom_details": ${{ message | json }}}}"#, None).by_group().with_batch_limit(100),
    http("alertmanager", URL, &[], "${{ channel.url }}/api/v2/alerts",
        "${{ message.labelled | json }}", None).with_batch_limit(NOTIFICATIONS_MAX),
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
    let way = Transport::Http(RequestTemplate { url, body, taken });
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

/// Prefix of the options that set request headers.
const HEADER: &str = "header.";

/// The webhook option that holds the body template.
const BODY: &str = "body";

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
        let known: Vec<&str> = [self.needs, self.takes, &[CONSOLE]].concat();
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
        if self.is_by_group {
            return AlertPayload::by_group(key, cluster, console, notices, count);
        }
        if notices.len() <= PAYLOAD_ALERTS_MAX.into() {
            return vec![AlertPayload::new(key, cluster, console, notices, count)];
        }
        let more = count.saturating_sub(notices.len() as u64);
        let pieces = notices.chunks(PAYLOAD_ALERTS_MAX.into()).enumerate();
        let last = pieces.len().saturating_sub(1);
        let letter = |(at, piece): (usize, &[Notification])| {
            let key = if at == 0 { key.to_owned() } else { format!("{key}-{at}") };
            let more = if at == last { more } else { 0 };
            AlertPayload::new(&key, cluster, console, piece, piece.len() as u64 + more)
        };
        pieces.map(letter).collect()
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
        let Transport::Http(RequestTemplate { body, taken, .. }) = self.way else { return None };
        let mut context = Context::default();
        context.set("message", letter.value());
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
        let Transport::Http(RequestTemplate { url, .. }) = self.way else { return None };
        let mut context = Context::default();
        context.set("channel", &Value::from_iter(options.clone()));
        Some(render("url", url, &context))
    }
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
    let why = || format!("url: invalid URL {url:?}; use a URL like https://example.com/hook");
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
