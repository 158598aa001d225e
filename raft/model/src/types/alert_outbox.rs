//! Notification channels and their delivery queues.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::types::alert::{AlertKind, Notification};
use crate::types::id::{DurationMs, MessageId, Name, UnixMs};
use crate::types::task::LogStamp;

/// Maximum number of channels. Routing an alert scans all of them.
pub const CHANNELS_MAX: usize = 100;

/// Maximum number of notifications in a message. Further notifications are only counted.
pub const NOTIFICATIONS_MAX: u16 = 1_000;

/// A notification channel, which delivers alerts to people or programs.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Channel {
    /// The channel type. Only the API and the sender interpret it.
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
}

/// A channel's delivery queue and statistics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AlertOutbox {
    /// The message in flight. It is resent unchanged until it is delivered.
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
        Self { id, notices: Vec::new(), count: 0, failures: 0, due: None }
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

    /// Returns the undelivered messages.
    pub fn messages(&self) -> impl Iterator<Item = &NotificationBatch> {
        self.going.iter().chain(&self.gathering)
    }
}
