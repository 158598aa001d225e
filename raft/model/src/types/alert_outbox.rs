//! Notification channels and their delivery queues.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::format::Since;
use crate::types::alert::{AlertKind, Notification};
use crate::types::id::{DurationMs, MessageId, Name, UnixMs};
use crate::types::secret::Sealed;
use crate::types::task::LogStamp;

/// Maximum number of channels. Routing an alert scans all of them.
pub const CHANNELS_MAX: usize = 100;

/// Maximum number of notifications in a message. Further notifications are only counted.
pub const NOTIFICATIONS_MAX: u16 = 1_000;

/// Maximum number of open problems per channel. The oldest is forgotten without a resolution.
pub const OPEN_PROBLEMS_MAX: usize = 1_000;

/// A notification channel, which delivers alerts to people or programs.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Channel {
    /// The channel type. Apart from [`Channel::tracks_problems`], only the API and the sender
    /// interpret it.
    pub kind: Name,
    /// The options for the channel type. Values may contain secret placeholders.
    pub options: BTreeMap<String, String>,
    /// The alerts to receive about the cluster and about workflows without alert rules.
    pub when: BTreeSet<AlertKind>,
    /// The minimum interval between messages.
    pub pace: DurationMs,
    /// Maximum number of notifications per message, up to [`NOTIFICATIONS_MAX`]. Low for human
    /// readers, and high for a program that tracks each problem.
    pub notices_max: u16,
    /// The complete options as encrypted JSON, if `options` has credentials masked.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub sealed: Since<6, Option<Sealed>>,
}

impl Channel {
    /// Whether the receiver shows each problem until Quorate resolves it.
    #[must_use]
    pub fn tracks_problems(&self) -> bool {
        matches!(self.kind.as_str(), "alertmanager" | "pagerduty")
    }
}

/// A channel's delivery queue and statistics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AlertOutbox {
    /// The message in flight. It is resent unchanged until it is delivered or dropped.
    pub going: Option<NotificationBatch>,
    /// The message that collects new notifications in the meantime.
    pub gathering: Option<NotificationBatch>,
    /// When the latest message was first sent.
    pub begun: UnixMs,
    /// The number of delivered messages.
    pub sent: u64,
    /// The number of failed delivery attempts.
    pub failed: u64,
    /// When the last message was delivered.
    pub last_sent: Option<LogStamp>,
    /// The error of the last delivery attempt, if it failed.
    pub trouble: Option<DeliveryError>,
    /// The problems whose resolution has not been sent yet, oldest first.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub open: Since<2, Vec<Problem>>,
    /// The messages that could not be delivered.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub dropped: Since<2, DroppedMessages>,
}

/// A problem that a channel was alerted about.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Problem {
    /// The latest alert about the problem.
    pub notice: Notification,
    /// When the problem ended, if it has.
    pub resolved_at: Option<UnixMs>,
}

/// The messages that a receiver rejected for good, in whole or in part.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DroppedMessages {
    /// The number of such messages.
    pub count: u64,
    /// The ids of the latest ones, oldest first.
    pub latest: Vec<MessageId>,
    /// Why the last one was dropped.
    pub error: Option<DeliveryError>,
    /// Whether the other channels were alerted, and no message has been delivered since.
    pub is_reported: bool,
}

/// A batch of notifications.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NotificationBatch {
    /// Lets the receiver detect duplicates.
    pub id: MessageId,
    /// The notifications. A full message prefers the latest notification of each problem, and at
    /// least one notification of each kind.
    pub notices: Vec<Notification>,
    /// The total number of notifications, including dropped ones.
    pub count: u64,
    /// The number of failed delivery attempts.
    pub failures: u32,
    /// When to send or resend. `None` means now, or after the previous message is delivered.
    pub due: Option<UnixMs>,
    /// The problems that this message resolves: the last alert about each, with the time of the
    /// resolution. None of them has the key of one of `notices`.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub resolved: Since<2, Vec<Notification>>,
}

/// A delivery error.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DeliveryError {
    /// A human-readable reason.
    pub reason: String,
    /// When the failure was recorded.
    pub mark: LogStamp,
}

impl NotificationBatch {
    pub(crate) fn new(id: MessageId) -> Self {
        Self {
            id,
            notices: Vec::new(),
            count: 0,
            failures: 0,
            due: None,
            resolved: Since::default(),
        }
    }

    pub(crate) fn add(&mut self, notification: Notification, notices_max: u16) {
        self.count = self.count.saturating_add(1);
        let is_full = self.notices.len() >= usize::from(notices_max.clamp(1, NOTIFICATIONS_MAX));
        if !is_full
            || self.drop_superseded(&notification)
            || self.drop_most_common(notification.kind)
        {
            self.notices.push(notification);
        }
    }

    /// Drops a superseded notification, preferably about the same problem as `notification`.
    /// Returns whether one was dropped.
    fn drop_superseded(&mut self, notification: &Notification) -> bool {
        let same =
            self.notices.iter().position(|queued| queued.alert_key() == notification.alert_key());
        let older = same.or_else(|| {
            let mut later = BTreeSet::new();
            self.notices.iter().rposition(|queued| !later.insert(queued.alert_key()))
        });
        older.map(|at| self.notices.remove(at)).is_some()
    }

    /// Drops a notification of the most common kind if `kind` is not present yet. This keeps a lost
    /// node from being hidden by the failures it causes.
    fn drop_most_common(&mut self, kind: AlertKind) -> bool {
        let mut counts = BTreeMap::new();
        self.notices.iter().for_each(|queued| *counts.entry(queued.kind).or_insert(0) += 1);
        let most = counts.iter().max_by_key(|(_, count)| **count).map(|(kind, _)| *kind);
        let last = self.notices.iter().rposition(|queued| Some(queued.kind) == most);
        let last = last.filter(|_| !counts.contains_key(&kind));
        last.map(|at| self.notices.remove(at)).is_some()
    }
}

impl AlertOutbox {
    /// Returns the undelivered message with this id.
    #[must_use]
    pub fn message(&self, id: MessageId) -> Option<&NotificationBatch> {
        self.messages().find(|message| message.id == id)
    }

    /// Returns the latest alert about each unresolved problem.
    pub fn firing(&self) -> impl Iterator<Item = &Notification> {
        self.open.iter().filter(|known| known.resolved_at.is_none()).map(|known| &known.notice)
    }

    /// Returns the undelivered messages.
    pub fn messages(&self) -> impl Iterator<Item = &NotificationBatch> {
        self.going.iter().chain(&self.gathering)
    }
}
