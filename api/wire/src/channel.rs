//! The options of each kind of notification channel. The server and the CLI both check them.

use std::collections::BTreeMap;
use std::time::Duration;

use http::Uri;
use quorate_expression::{Piece, is_template, pieces, references, secrets};

use crate::suggest::nearest;
use crate::time::Span;

/// The options that a kind of channel accepts.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The name of the kind.
    pub name: &'static str,
    /// Required options.
    pub needs: &'static [&'static str],
    /// Optional options.
    pub takes: &'static [&'static str],
    /// Whether the kind sends an HTTP request, which gives it the [`HEADER`] options.
    pub is_http: bool,
    /// Whether the receiver needs firing alerts again, which gives it the [`RESEND`] option.
    pub needs_reminders: bool,
}

const URL: &[&str] = &["url"];

/// The option for chat bots that verify a signature.
const SECRET: &[&str] = &["secret"];

pub const WEBHOOK: Options = http("webhook", URL, &["body"]);
pub const SLACK: Options = http("slack", URL, &[]);
pub const DINGTALK: Options = http("dingtalk", URL, SECRET);
pub const WECOM: Options = http("wecom", URL, &[]);
pub const FEISHU: Options = http("feishu", URL, SECRET);
pub const TELEGRAM: Options = http("telegram", &["token", "chat"], URL);
pub const PAGERDUTY: Options = http("pagerduty", &["key"], URL);
pub const ALERTMANAGER: Options =
    Options { needs_reminders: true, ..http("alertmanager", URL, &[]) };
pub const EMAIL: Options =
    other("email", &["server", "from", "to"], &["user", "password", "tls", "auth", "hello"]);
pub const SCRIPT: Options = other("script", &["program"], &[]);
pub const LOG: Options = other("log", &[], &[]);

/// All channel kinds.
pub const KINDS: &[Options] = &[
    WEBHOOK,
    SLACK,
    DINGTALK,
    WECOM,
    FEISHU,
    TELEGRAM,
    PAGERDUTY,
    ALERTMANAGER,
    EMAIL,
    SCRIPT,
    LOG,
];

const fn http(
    name: &'static str,
    needs: &'static [&'static str],
    takes: &'static [&'static str],
) -> Options {
    Options { is_http: true, ..other(name, needs, takes) }
}

const fn other(
    name: &'static str,
    needs: &'static [&'static str],
    takes: &'static [&'static str],
) -> Options {
    Options { name, needs, takes, is_http: false, needs_reminders: false }
}

/// The option that sets the base URL of links. Every kind accepts it.
const CONSOLE: &str = "console";

/// The option that sets the language of alerts. Every kind accepts it.
pub const LANGUAGE: &str = "language";

/// Prefix of the options that set request headers.
pub const HEADER: &str = "header.";

/// The webhook option that holds the body template.
pub const BODY: &str = "body";

/// The option that sets how often a receiver gets the firing alerts again.
pub const RESEND: &str = "resend";

/// An alert that was sent again lasts for an hour, so three tries in a row may fail.
const RESEND_MAX: Duration = Duration::from_secs(15 * 60);

/// The BCP 47 tags of the languages of alerts and of the console.
pub const LANGUAGES: [&str; 2] = ["en", "zh-CN"];

/// The fields of `message` in a [`BODY`] template.
pub const MESSAGE_FIELDS: &[&str] =
    &["alerts", "count", "group", "is_over", "key", "labelled", "severity", "text", "title"];

impl Options {
    /// Looks up a kind by name.
    ///
    /// # Errors
    ///
    /// If the kind is unknown. The message suggests valid kinds.
    pub fn of(name: &str) -> Result<Self, String> {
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
        if let Some(missing) = self.needs.iter().find(|name| !options.contains_key(**name)) {
            return Err(format!(
                "a channel of kind {} requires the option {missing}=...",
                self.name
            ));
        }
        let mut known: Vec<&str> = [self.needs, self.takes, &[CONSOLE, LANGUAGE]].concat();
        known.extend(self.needs_reminders.then_some(RESEND));
        for (name, value) in options {
            let is_header = self.is_http && name.starts_with(HEADER);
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
                check_language(value)?;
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
}

/// Finds a tag in [`LANGUAGES`], ignoring its script and region.
#[must_use]
pub fn language(tag: &str) -> Option<&'static str> {
    let primary = |tag: &str| tag.trim().split(['-', '_']).next().map(str::to_lowercase);
    LANGUAGES.into_iter().find(|known| primary(known) == primary(tag))
}

fn check_language(tag: &str) -> Result<(), String> {
    let why = || format!("{LANGUAGE}: {tag:?} is not supported; use {}", LANGUAGES.join(" or "));
    language(tag).map(drop).ok_or_else(why)
}

/// Parses the [`RESEND`] option.
///
/// # Errors
///
/// If the text is not a duration in the allowed range.
pub fn parse_resend(text: &str) -> Result<Duration, String> {
    let span: Span = text.parse().map_err(|error| format!("{RESEND}: {error}"))?;
    let is_valid = (Duration::from_secs(1)..=RESEND_MAX).contains(&span.duration());
    let why = || format!("{RESEND}: {text} is out of range; use a duration from 1s to 15m");
    is_valid.then(|| span.duration()).ok_or_else(why)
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
    let of_message = names.iter().filter_map(|name| name.strip_prefix("message."));
    let mut of_message = of_message.filter_map(|name| name.split(['.', '[']).next());
    match of_message.find(|name| !MESSAGE_FIELDS.contains(name)) {
        Some(name) => Err(format!(
            "{BODY} refers to the unknown field message.{name}{}",
            nearest(name, MESSAGE_FIELDS)
        )),
        None => Ok(()),
    }
}
