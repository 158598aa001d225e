//! The kinds of channel on which people and programs are told what has happened: what each takes,
//! and what it is sent. Sending is for whoever leads.
//!
//! Most receivers take a request, each with a body of its own. So a kind is a row of [`KINDS`]: to
//! add one is to add a row.

mod letter;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use axum::http::Uri;
use quorate_expression::{Context, Piece, is_template, pieces, references, secrets};
use quorate_model::{NOTICES_MAX, Notice};
use serde_json::Value;

pub use letter::Letter;

use crate::suggest::nearest;

/// A kind of channel.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    /// The word for it.
    pub name: &'static str,
    /// The options that it must be given.
    pub needs: &'static [&'static str],
    /// Those that it may be given.
    pub takes: &'static [&'static str],
    /// How it is told.
    pub way: Way,
    /// How it has that signed, if it is given a `secret`.
    pub seal: Option<Seal>,
    /// Whether it is told of one trouble at a time: it keeps each until that is over.
    pub is_by_group: bool,
    /// How many alerts one message has: what is beyond is only counted.
    pub notices_max: u16,
}

/// Who wants a signature, and where.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seal {
    /// A robot of DingTalk: in the address.
    DingTalk,
    /// A robot of Feishu: in the body.
    Feishu,
}

/// How a channel is told.
#[derive(Clone, Copy, Debug)]
pub enum Way {
    /// By a `POST` request.
    Http(Form),
    /// By a mail.
    Mail,
    /// By a program on the node that leads, which has the letter on its standard input.
    Script,
    /// By a line in the log of the node that leads.
    Log,
}

/// What a request looks like: templates over `channel`, the options, and for its body also over
/// `message`, the [`Letter`].
#[derive(Clone, Copy, Debug)]
pub struct Form {
    url: &'static str,
    body: &'static str,
    /// What the response must be besides a success, for those who answer 200 to everything.
    taken: Option<&'static str>,
}

const URL: &[&str] = &["url"];

/// The option of robots that check who writes to them.
const SECRET: &[&str] = &["secret"];

/// Where a template has the signature: behind an address, or in front of the body's first field.
pub const SIGNATURE: &str = "signature";

/// Robots of DingTalk and Feishu that ask for no signature take what has their keyword in it:
/// `quorate`.
const TEXT: &str = r#"{"msgtype": "text", "text": {"content": ${{ ("quorate: " ~ message.text[:2000]) | json }}}}"#;

/// The same for WeCom, which takes 2,048 bytes, refuses more, and is mostly written to in Chinese.
const SHORT_TEXT: &str =
    r#"{"msgtype": "text", "text": {"content": ${{ ("quorate: " ~ message.text[:670]) | json }}}}"#;

/// Alerts in a letter, and all that people are told of at once: more are read by nobody, and some
/// receivers take no more than 4,000 characters.
const LETTER_ALERTS_MAX: u16 = 50;

/// Every kind that there is.
#[rustfmt::skip]
pub const KINDS: &[Kind] = &[
    // Whatever a program wants, with `header.NAME` for headers.
    http("webhook", URL, &["body"], "${{ channel.url }}",
        "${{ message | json }}", None).keeps_track(NOTICES_MAX),
    // Three characters mean something to it, as <!channel> does.
    http("slack", URL, &[], "${{ channel.url }}",
        r#"{"text": ${{ message.text | replace("&", "&amp;") | replace("<", "&lt;") | replace(">", "&gt;") | json }}}"#, None),
    http("dingtalk", URL, SECRET, "${{ channel.url }}${{ channel.signature | default('') }}",
        TEXT, Some("response.json.errcode == 0")).signed(Seal::DingTalk),
    http("wecom", URL, &[], "${{ channel.url }}",
        SHORT_TEXT, Some("response.json.errcode == 0")),
    http("feishu", URL, SECRET, "${{ channel.url }}",
        r#"{${{ channel.signature | default('') }}"msg_type": "text", "content": {"text": ${{ ("quorate: " ~ message.text) | json }}}}"#,
        Some("response.json.code | default(response.json.StatusCode) == 0")).signed(Seal::Feishu),
    http("telegram", &["token", "chat"], URL,
        "${{ channel.url | default('https://api.telegram.org') }}/bot${{ channel.token }}/sendMessage",
        r#"{"chat_id": ${{ channel.chat | json }}, "text": ${{ message.text[:4000] | json }}}"#,
        Some("response.json.ok")),
    http("pagerduty", &["key"], URL,
        "${{ channel.url | default('https://events.pagerduty.com') }}/v2/enqueue",
        r#"{"routing_key": ${{ channel.key | json }}, "event_action": ${{ ("resolve" if message.is_over else "trigger") | json }}, "dedup_key": ${{ message.group | json }}, "payload": {"summary": ${{ message.title[:1000] | json }}, "source": "quorate", "severity": ${{ message.severity | json }}, "custom_details": ${{ message | json }}}}"#, None).by_group().keeps_track(100),
    http("alertmanager", URL, &[], "${{ channel.url }}/api/v2/alerts",
        "${{ message.labelled | json }}", None).keeps_track(NOTICES_MAX),
    Kind { name: "email", needs: &["server", "from", "to"], takes: &["user", "password", "tls"], way: Way::Mail, seal: None, is_by_group: false, notices_max: LETTER_ALERTS_MAX },
    Kind { name: "script", needs: &["program"], takes: &[], way: Way::Script, seal: None, is_by_group: false, notices_max: NOTICES_MAX },
    Kind { name: "log", needs: &[], takes: &[], way: Way::Log, seal: None, is_by_group: false, notices_max: LETTER_ALERTS_MAX },
];

const fn http(
    name: &'static str,
    needs: &'static [&'static str],
    takes: &'static [&'static str],
    url: &'static str,
    body: &'static str,
    taken: Option<&'static str>,
) -> Kind {
    let way = Way::Http(Form { url, body, taken });
    Kind { name, needs, takes, way, seal: None, is_by_group: false, notices_max: LETTER_ALERTS_MAX }
}

/// An option that every kind takes: where the links in a letter lead.
const CONSOLE: &str = "console";

/// What the names of options begin with that are headers of a request.
const HEADER: &str = "header.";

/// The option of a webhook that is a template.
const BODY: &str = "body";

/// A request that tells a channel something. There may be secrets in it, so it is not printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Telling {
    /// Where it goes.
    pub url: String,
    /// In the order of their names.
    pub headers: BTreeMap<String, String>,
    /// JSON, unless a header says otherwise.
    pub body: String,
    /// What must hold of `response`.
    pub taken: Option<&'static str>,
}

impl fmt::Debug for Telling {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Telling")
    }
}

impl Kind {
    const fn signed(self, seal: Seal) -> Self {
        Self { seal: Some(seal), ..self }
    }

    const fn by_group(self) -> Self {
        Self { is_by_group: true, ..self }
    }

    /// It keeps track of each trouble, and takes so many at once: `PagerDuty` 120 a minute.
    const fn keeps_track(self, notices_max: u16) -> Self {
        Self { notices_max, ..self }
    }

    /// The kind that a word names.
    ///
    /// # Errors
    ///
    /// If there is none, with those that there are.
    pub fn named(name: &str) -> Result<Self, String> {
        let found = KINDS.iter().find(|kind| kind.name == name);
        let known: Vec<&str> = KINDS.iter().map(|kind| kind.name).collect();
        let unknown = || format!("unknown channel kind {name:?}{}", nearest(name, &known));
        found.copied().ok_or_else(unknown)
    }

    /// Checks what a channel of this kind is told of itself.
    ///
    /// # Errors
    ///
    /// What is wrong with it, in words for people.
    pub fn check(&self, options: &BTreeMap<String, String>) -> Result<(), String> {
        let is_http = matches!(self.way, Way::Http(_));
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

    /// What a channel of this kind is sent for `count` notices, of which there are some: see
    /// [`Letter::new`]. If that is more than a letter takes, the order in which they go counts.
    #[must_use]
    pub fn letters(
        &self,
        key: &str,
        cluster: &str,
        console: &str,
        notices: &[Notice],
        count: u64,
    ) -> Vec<Letter> {
        if self.is_by_group {
            return Letter::by_group(key, cluster, console, notices, count);
        }
        if notices.len() <= LETTER_ALERTS_MAX.into() {
            return vec![Letter::new(key, cluster, console, notices, count)];
        }
        let more = count.saturating_sub(notices.len() as u64);
        let pieces = notices.chunks(LETTER_ALERTS_MAX.into()).enumerate();
        let last = pieces.len().saturating_sub(1);
        let letter = |(at, piece): (usize, &[Notice])| {
            let key = if at == 0 { key.to_owned() } else { format!("{key}-{at}") };
            let more = if at == last { more } else { 0 };
            Letter::new(&key, cluster, console, piece, piece.len() as u64 + more)
        };
        pieces.map(letter).collect()
    }

    /// The request that tells a letter, if that is its way. `options` are open: no secret is left
    /// out. Where there is a [`seal`](Self::seal) for it, the [`SIGNATURE`] is among them.
    ///
    /// # Errors
    ///
    /// If a template does not evaluate.
    pub fn telling(
        &self,
        options: &BTreeMap<String, String>,
        letter: &Letter,
    ) -> Option<Result<Telling, String>> {
        let Way::Http(Form { body, taken, .. }) = self.way else { return None };
        let mut known = Context::default();
        known.set("message", letter.value());
        known.set("channel", &Value::from_iter(options.clone()));
        let headers = options.iter().filter_map(|(name, value)| {
            Some((name.strip_prefix(HEADER)?.to_ascii_lowercase(), value.clone()))
        });
        let headers = headers.collect();
        let body = options.get(BODY).map_or(body, String::as_str);
        let request = self.url(options)?;
        Some(
            request.and_then(|url| {
                Ok(Telling { url, headers, body: render(BODY, body, &known)?, taken })
            }),
        )
    }

    /// Where a channel of this kind has its requests sent, if that is its way. `options` as for
    /// [`telling`](Self::telling).
    ///
    /// # Errors
    ///
    /// If the template does not evaluate.
    #[must_use]
    pub fn url(&self, options: &BTreeMap<String, String>) -> Option<Result<String, String>> {
        let Way::Http(Form { url, .. }) = self.way else { return None };
        let mut known = Context::default();
        known.set("channel", &Value::from_iter(options.clone()));
        Some(render("url", url, &known))
    }
}

fn render(name: &str, text: &str, known: &Context) -> Result<String, String> {
    quorate_expression::render(text, known).map_err(|error| format!("{name}: {error}"))
}

/// Whether something can be sent there, as far as that is known: a secret may be anything.
fn check_url(options: &BTreeMap<String, String>) -> Result<(), String> {
    let Some(url) = options.get("url").filter(|url| secrets(url).next().is_none()) else {
        return Ok(());
    };
    let read = url.parse::<Uri>().ok();
    let is_web = read.is_some_and(|read| {
        read.host().is_some() && matches!(read.scheme_str(), Some("http" | "https"))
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
    let letter = Letter::new("", "", "", &[], 0);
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

/// The secrets that have a place in the options of a channel.
#[must_use]
pub fn secrets_of(options: &BTreeMap<String, String>) -> BTreeSet<&str> {
    options.values().flat_map(|value| secrets(value)).collect()
}
