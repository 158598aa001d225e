//! Wire types for notification channels and alerts.

use std::collections::{BTreeMap, BTreeSet};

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
    #[cfg_attr(feature = "schema", schemars(with = "crate::schema::Name"))]
    pub kind: Name,
    /// Options for this kind of channel. Secrets appear as references, never as values.
    pub options: BTreeMap<String, String>,
    /// Events to send, for the cluster and for workflows without `alerts`.
    #[cfg_attr(feature = "schema", schemars(with = "BTreeSet<crate::schema::AlertKind>"))]
    pub when: BTreeSet<AlertKind>,
    /// Minimum interval between messages.
    pub every: String,
    /// `every` in milliseconds.
    pub every_ms: u64,
}

impl Content for Channel {
    const KIND: SettingKind = SettingKind::Channel;
    const PATH: &'static str = "channels";

    fn of(value: &SettingValue) -> Option<Self> {
        let SettingValue::Channel(channel) = value else { return None };
        let quorate_model::Channel { kind, options, when, pace, notices_max: _ } = channel.clone();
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
            trouble: trouble.map(|trouble| trouble.reason.clone()),
            trouble_at: trouble.map(|trouble| Time(trouble.mark.at)),
            dropped: mailbox.map_or(0, |found| found.dropped.count),
            drop_reason: last_drop.map(|error| error.reason.clone()),
            dropped_at: last_drop.map(|error| Time(error.mark.at)),
        })
    }
}

/// An alert raised for a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AlertView {
    /// Event that caused the alert.
    #[cfg_attr(feature = "schema", schemars(with = "crate::schema::AlertKind"))]
    pub event: AlertKind,
    /// When the event occurred.
    pub at: Time,
    /// Name of the notification channel.
    #[cfg_attr(feature = "schema", schemars(with = "crate::schema::Name"))]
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
    #[cfg_attr(feature = "schema", schemars(with = "crate::schema::Name"))]
    pub channel: Name,
}
