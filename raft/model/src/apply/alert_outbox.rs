//! Delivery of alerts: batching, pacing and retries for each notification channel.
//!
//! ```text
//! alert ───► gathering ──when due──► going ──delivered──► removed
//!                                    ▲   │
//!                                    └───┴─failed: retried later with the same id
//! ```
//! Each channel has at most one message in flight (`going`) and one that collects new notifications
//! (`gathering`). Hundreds of failures therefore become a few messages, and a dead channel uses no
//! more memory than a working one. A message is retried until it is delivered, the leader drops it
//! as undeliverable, or its channel is deleted.

use std::collections::BTreeSet;

use crate::apply::alert;
use crate::format::{Feature, Since};
use crate::state::State;
use crate::types::alert::{Alert, AlertFacts, AlertKind, DETAIL_BYTES_MAX, Notification, Subject};
use crate::types::alert_outbox::{AlertOutbox, Channel, DeliveryError, NotificationBatch};
use crate::types::id::{DurationMs, MessageId, Name, UnixMs};
use crate::types::reason::Reason;
use crate::types::timer::Timer;

/// How long the first notification waits for others, so that related failures share a message.
const BATCH_DELAY: DurationMs = DurationMs(1_000);

/// The delay before the first delivery retry. It doubles with each further retry.
const RETRY_DELAY: DurationMs = DurationMs(1_000);

/// The maximum retry delay, so that a repaired channel resumes soon.
const RETRY_DELAY_MAX: DurationMs = DurationMs(300_000);

/// Consecutive failures after which a channel counts as dead; about one minute.
const DEAD_AFTER: u32 = 7;

/// How many dropped messages a channel remembers, so that runs can show the fate of their alerts.
const DROPPED_KEPT_MAX: usize = 100;

impl State {
    /// Queues a notification on the given channels, which must exist.
    pub(crate) fn notify(
        &mut self,
        to: &BTreeSet<Name>,
        kind: AlertKind,
        about: Subject,
        reason: &Reason,
        facts: Option<AlertFacts>,
    ) -> Vec<Alert> {
        let (mut detail, detail_code) = (reason.stored_text(), self.code_of(reason));
        detail.truncate(detail.floor_char_boundary(DETAIL_BYTES_MAX));
        let at = self.now();
        let facts = facts.filter(|_| self.has(Feature::FailureCauses));
        let facts = Since(facts.map(Box::new));
        let notification = Notification { kind, at, about, detail, detail_code, facts };
        let alert = |channel: &Name| {
            let message = self.add_to_batch(channel, notification.clone());
            Alert { kind, at, channel: channel.clone(), message }
        };
        to.iter().map(alert).collect()
    }

    fn add_to_batch(&mut self, channel: &Name, notification: Notification) -> MessageId {
        let id = self.begin_batch(channel);
        let settings = self.channel(channel.as_str());
        let notices_max = settings.map_or(1, |found| found.notices_max);
        let is_tracked =
            self.has(Feature::TrackedProblems) && settings.is_some_and(Channel::tracks_problems);
        let Some(found) = self.outboxes.get_mut(channel) else { return id };
        if is_tracked {
            found.track(&notification);
        }
        if let Some(gathering) = &mut found.gathering {
            gathering.add(notification, notices_max);
        }
        id
    }

    /// Returns the message that collects a channel's notifications, and creates it if necessary.
    pub(crate) fn begin_batch(&mut self, channel: &Name) -> MessageId {
        let gathering = self.outboxes.get(channel).and_then(|found| found.gathering.as_ref());
        if let Some(message) = gathering {
            return message.id;
        }
        let id = MessageId(self.allocate_id());
        let found = self.outboxes.entry(channel.clone()).or_default();
        found.gathering = Some(NotificationBatch::new(id));
        if found.going.is_none() {
            self.schedule_pending(channel, self.now().after(BATCH_DELAY));
        }
        id
    }

    /// Schedules the pending message, respecting the channel's pace and `earliest`.
    fn schedule_pending(&mut self, channel: &Name, earliest: UnixMs) {
        let pace = self.channel(channel.as_str()).map(|found| found.pace).unwrap_or_default();
        let Some(found) = self.outboxes.get_mut(channel) else { return };
        let Some(next) = &mut found.gathering else { return };
        let at = earliest.max(found.begun.after(pace));
        next.due = Some(at);
        let timer = Timer::Tell(next.id);
        self.set_timer(at, timer);
    }

    /// Marks a due message as ready to send.
    pub(crate) fn mark_sendable(&mut self, id: MessageId) {
        let (now, mut begun) = (self.now(), None);
        for (channel, found) in &mut self.outboxes {
            if found.gathering.as_ref().is_some_and(|next| next.id == id) {
                (found.going, found.begun) = (found.gathering.take(), now);
                begun = Some(channel.clone());
            }
            if let Some(going) = found.going.as_mut().filter(|going| going.id == id) {
                going.due = None;
            }
        }
        let Some(channel) = begun else { return };
        let count_max = self.channel(channel.as_str()).map_or(1, |found| found.notices_max.max(1));
        let Some(found) = self.outboxes.get_mut(&channel) else { return };
        found.load_resolutions(count_max.into());
        if found.has_resolutions() {
            self.begin_batch(&channel);
        }
    }

    /// Records a successful delivery and schedules the next message.
    pub(crate) fn end_delivery(&mut self, channel: &Name) {
        let stamp = self.stamp();
        self.cancel_retry_delay(channel);
        let Some(found) = self.outboxes.get_mut(channel) else { return };
        let was_dead = found.going.take().is_some_and(|going| going.failures >= DEAD_AFTER);
        let was_reported = std::mem::take(&mut found.dropped.0.is_reported);
        found.sent = found.sent.saturating_add(1);
        (found.last_sent, found.trouble) = (Some(stamp), None);
        self.schedule_pending(channel, stamp.at);
        if was_dead || was_reported {
            let about = Subject::Channel(channel.clone());
            alert::for_cluster(self, AlertKind::ChannelBack, about, String::new());
        }
    }

    /// Records a failed delivery and schedules a retry.
    pub(crate) fn retry_delivery(&mut self, channel: &Name, reason: String) {
        let stamp = self.stamp();
        self.cancel_retry_delay(channel);
        let Some(found) = self.outboxes.get_mut(channel) else { return };
        found.failed = found.failed.saturating_add(1);
        found.trouble = Some(DeliveryError { reason: reason.clone(), mark: stamp });
        let Some(going) = &mut found.going else { return };
        going.failures = going.failures.saturating_add(1);
        let wait = RETRY_DELAY.0.saturating_mul(1 << (going.failures - 1).min(30));
        let at = stamp.at.after(DurationMs(wait.min(RETRY_DELAY_MAX.0)));
        going.due = Some(at);
        let is_dead = going.failures == DEAD_AFTER && !found.dropped.is_reported;
        let timer = Timer::Tell(going.id);
        self.set_timer(at, timer);
        if is_dead {
            let about = Subject::Channel(channel.clone());
            alert::for_cluster(self, AlertKind::Channel, about, reason);
        }
    }

    /// Gives up on the message in flight and schedules the next one. The other channels get one
    /// alert, however many messages are dropped in a row.
    pub(crate) fn drop_message(&mut self, channel: &Name, reason: String) {
        let stamp = self.stamp();
        self.cancel_retry_delay(channel);
        let Some(found) = self.outboxes.get_mut(channel) else { return };
        let Some(going) = found.going.take() else { return };
        found.failed = found.failed.saturating_add(1);
        found.trouble = Some(DeliveryError { reason: reason.clone(), mark: stamp });
        let dropped = &mut found.dropped.0;
        dropped.count = dropped.count.saturating_add(1);
        dropped.error.clone_from(&found.trouble);
        if dropped.latest.len() >= DROPPED_KEPT_MAX {
            dropped.latest.remove(0);
        }
        dropped.latest.push(going.id);
        let was_reported = std::mem::replace(&mut dropped.is_reported, true);
        self.schedule_pending(channel, stamp.at);
        if !was_reported && going.failures < DEAD_AFTER {
            let about = Subject::Channel(channel.clone());
            alert::for_cluster(self, AlertKind::Channel, about, reason);
        }
    }

    /// Cancels the retry delay, for example after the channel was changed.
    pub(crate) fn cancel_retry_delay(&mut self, channel: &Name) {
        let found = self.outboxes.get_mut(channel).and_then(|found| found.going.as_mut());
        if let Some((at, id)) = found.and_then(|going| Some((going.due.take()?, going.id))) {
            self.unset_timer(at, Timer::Tell(id));
        }
    }

    /// Discards a channel's undelivered messages, and resolves the alerts about it.
    pub(crate) fn drop_outbox(&mut self, channel: &Name) {
        let dropped = self.outboxes.remove(channel);
        for message in dropped.iter().flat_map(AlertOutbox::messages) {
            if let Some(at) = message.due {
                self.unset_timer(at, Timer::Tell(message.id));
            }
        }
        let about = Subject::Channel(channel.clone());
        self.resolve_problems(|notice| notice.about == about);
    }
}
