//! Wire types for notification channels and alerts.

use std::collections::{BTreeMap, BTreeSet};

use quorate_expression::{Piece, pieces};
use quorate_model::{
    Alert, AlertKind, AlertOutbox, Name, Setting, SettingKind, SettingValue, State,
};
use serde::{Deserialize, Serialize};

use super::setting::{Content, SettingView};
use super::text_and_ms;
use crate::time::Time;

/// The configuration of a notification channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Channel {
    /// Channel kind, such as `slack` or `email`.
    pub kind: Name,
    /// Options for this kind of channel. Secrets appear as references, never as values. Credentials
    /// that were set as plain values appear as `***`.
    pub options: BTreeMap<String, String>,
    /// Events to send, for the cluster and for workflows without `alerts`.
    pub when: BTreeSet<AlertKind>,
    /// Minimum interval between messages.
    pub every: String,
    /// `every` in milliseconds.
    pub every_ms: u64,
}

/// The shortest part of a URL that is treated as a credential in error messages.
const URL_PART_BYTES_MIN: usize = 12;

impl Channel {
    /// The text that replaces a credential.
    pub const MASK: &'static str = "***";

    /// Returns an option's value as the API shows it. A credential is masked, except for its
    /// references to secrets and the origin of a URL.
    #[must_use]
    pub fn masked(option: &str, value: &str) -> String {
        let shown = pieces(value).into_iter().enumerate().map(|(at, piece)| match piece {
            Piece::Secret(name) => format!("${{{{ secrets.{name} }}}}"),
            Piece::Text(text) => match split(option, text, at == 0) {
                (public, "") => public.to_owned(),
                (public, _) => format!("{public}{}", Self::MASK),
            },
        });
        if Self::credentials(option, value).is_empty() { value.to_owned() } else { shown.collect() }
    }

    /// Returns the texts that [`Self::masked`] hides, and the parts of them that a server might
    /// quote in an error.
    #[must_use]
    pub fn credentials<'v>(option: &str, value: &'v str) -> Vec<&'v str> {
        let mut found = Vec::new();
        for (at, piece) in pieces(value).into_iter().enumerate() {
            let Piece::Text(text) = piece else { continue };
            let (_, hidden) = split(option, text, at == 0);
            found.extend(Some(hidden).filter(|hidden| !hidden.is_empty()));
            if option == "url" {
                let parts = hidden.split(['/', '?', '&', '=']);
                found.extend(parts.filter(|part| part.len() >= URL_PART_BYTES_MIN));
            }
        }
        found
    }

    /// Masks the credentials among a channel's options.
    pub fn mask(options: &mut BTreeMap<String, String>) {
        for (option, value) in options {
            *value = Self::masked(option, value);
        }
    }
}

/// Splits literal text of an option into its public start and its confidential rest.
fn split<'t>(option: &str, text: &'t str, is_start: bool) -> (&'t str, &'t str) {
    let public = match option.to_ascii_lowercase().as_str() {
        "server"
        | "from"
        | "to"
        | "user"
        | "tls"
        | "auth"
        | "hello"
        | "chat"
        | "program"
        | "console"
        | "language"
        | "resend"
        | "header.content-type"
        | "header.accept" => text.len(),
        "url" if is_start => origin_bytes(text),
        header if is_start && header.starts_with("header.") => {
            let scheme = ["Bearer ", "Basic "].into_iter().find(|word| text.starts_with(word));
            scheme.map_or(0, str::len)
        }
        _ => 0,
    };
    text.split_at(public)
}

/// Returns the length of `https://host/`, or 0 if the URL names a user.
fn origin_bytes(url: &str) -> usize {
    let Some(host) = url.find("://").map(|at| at + "://".len()) else { return 0 };
    let end = url[host..].find(['/', '?', '#']).map_or(url.len(), |at| host + at + 1);
    if url[host..end].contains('@') { 0 } else { end }
}

/// Masks credentials in a stored error message. Earlier releases stored them unmasked.
fn masked_reason(setting: &Setting, reason: &str) -> String {
    let SettingValue::Channel(channel) = &setting.value else { return reason.to_owned() };
    let all = channel.options.iter().flat_map(|(name, value)| Channel::credentials(name, value));
    // As in logs, masking very short values would only garble the text.
    let all = all.filter(|text| text.len() >= 4);
    all.fold(reason.to_owned(), |reason, text| reason.replace(text, Channel::MASK))
}

impl Content for Channel {
    const KIND: SettingKind = SettingKind::Channel;
    const PATH: &'static str = "channels";

    fn of(value: &SettingValue) -> Option<Self> {
        let SettingValue::Channel(channel) = value else { return None };
        let quorate_model::Channel { kind, mut options, when, pace, .. } = channel.clone();
        Self::mask(&mut options);
        let (every, every_ms) = text_and_ms(Some(pace));
        let (every, every_ms) = (every.unwrap_or_default(), every_ms.unwrap_or_default());
        Some(Self { kind, options, when, every, every_ms })
    }
}

/// A notification channel and its delivery status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChannelView {
    /// The channel's configuration.
    #[serde(flatten)]
    pub channel: SettingView<Channel>,
    /// Number of alerts not yet delivered.
    pub pending: u64,
    /// Number of messages delivered.
    pub sent: u64,
    /// Number of failed delivery attempts.
    pub failed: u64,
    /// When the last message was delivered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_sent_at: Option<Time>,
    /// Error of the last delivery attempt, if it failed. The message is retried unless it was
    /// dropped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// When that delivery attempt failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble_at: Option<Time>,
    /// Number of messages that were dropped as undeliverable, in whole or in part.
    #[serde(default)]
    pub dropped: u64,
    /// Why the last of those messages was dropped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drop_reason: Option<String>,
    /// When that message was dropped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dropped_at: Option<Time>,
}

impl ChannelView {
    /// Builds the view from the stored state.
    pub fn of(name: &Name, setting: &Setting, mailbox: Option<&AlertOutbox>) -> Option<Self> {
        let trouble = mailbox.and_then(|found| found.trouble.as_ref());
        let last_sent = mailbox.and_then(|found| found.last_sent);
        let last_drop = mailbox.and_then(|found| found.dropped.error.as_ref());
        Some(Self {
            channel: SettingView::of(name, setting)?,
            pending: mailbox.map_or(0, |found| found.messages().map(|one| one.count).sum()),
            sent: mailbox.map_or(0, |found| found.sent),
            failed: mailbox.map_or(0, |found| found.failed),
            last_sent_at: last_sent.map(|mark| Time(mark.at)),
            trouble: trouble.map(|trouble| masked_reason(setting, &trouble.reason)),
            trouble_at: trouble.map(|trouble| Time(trouble.mark.at)),
            dropped: mailbox.map_or(0, |found| found.dropped.count),
            drop_reason: last_drop.map(|error| masked_reason(setting, &error.reason)),
            dropped_at: last_drop.map(|error| Time(error.mark.at)),
        })
    }
}

/// An alert raised for a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AlertView {
    /// Event that caused the alert.
    pub event: AlertKind,
    /// When the event occurred.
    pub at: Time,
    /// Name of the notification channel.
    pub channel: Name,
    /// Whether the alert is still waiting for delivery.
    pub pending: bool,
    /// Whether the alert's message was dropped, in whole or in part. Known for the last 100 dropped
    /// messages of a channel.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dropped: bool,
}

impl AlertView {
    /// Builds the view from the stored state.
    pub fn of(alert: &Alert, state: &State) -> Self {
        let Alert { kind, at, channel, message } = alert;
        let mailbox = state.outboxes().get(channel);
        let pending = mailbox.is_some_and(|found| found.message(*message).is_some());
        let dropped = mailbox.is_some_and(|found| found.dropped.latest.contains(message));
        Self { event: *kind, at: Time(*at), channel: channel.clone(), pending, dropped }
    }
}

/// Confirms that the test notification was delivered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChannelTested {
    /// Name of the notification channel.
    pub channel: Name,
}
