//! Delivery of alerts: batching, pacing and retries for each notification channel.
//!
//! ```text
//! alert ───► gathering ──when due──► going ──delivered──► removed
//!                                    ▲   │
//!                                    └───┴─failed: retried later with the same id
//! ```
//! Each channel has at most one message in flight (`going`) and one that collects new notifications
//! (`gathering`). Hundreds of failures therefore become a few messages, and a dead channel uses no
//! more memory than a working one. A message is retried until it is delivered or its channel is
//! deleted.

use std::collections::BTreeSet;

use crate::apply::alert;
use crate::state::State;
use crate::types::alert::{Alert, AlertKind, DETAIL_BYTES_MAX, Notification, Subject};
use crate::types::alert_outbox::{AlertOutbox, DeliveryError, NotificationBatch};
use crate::types::id::{DurationMs, MessageId, Name, UnixMs};
use crate::types::timer::Timer;

/// How long the first notification waits for others, so that related failures share a message.
const BATCH_DELAY: DurationMs = DurationMs(1_000);

/// The delay before the first delivery retry. It doubles with each further retry.
const RETRY_DELAY: DurationMs = DurationMs(1_000);

/// The maximum retry delay, so that a repaired channel resumes soon.
const RETRY_DELAY_MAX: DurationMs = DurationMs(300_000);

/// Consecutive failures after which a channel counts as dead; about one minute.
const DEAD_AFTER: u32 = 7;

impl State {
    /// Queues a notification on the given channels, which must exist.
    pub(crate) fn notify(
        &mut self,
        to: &BTreeSet<Name>,
        kind: AlertKind,
        about: Subject,
        mut detail: String,
    ) -> Vec<Alert> {
        detail.truncate(detail.floor_char_boundary(DETAIL_BYTES_MAX));
        let at = self.now();
        let notification = Notification { kind, at, about, detail };
        let alert = |channel: &Name| {
            let message = self.add_to_batch(channel, notification.clone());
            Alert { kind, at, channel: channel.clone(), message }
        };
        to.iter().map(alert).collect()
    }

    fn add_to_batch(&mut self, channel: &Name, notification: Notification) -> MessageId {
        let gathering = self.outboxes.get(channel).and_then(|found| found.gathering.as_ref());
        let id = gathering.map(|message| message.id);
        let id = id.unwrap_or_else(|| MessageId(self.allocate_id()));
        let earliest = self.now().after(BATCH_DELAY);
        let notices_max = self.channel(channel.as_str()).map_or(1, |found| found.notices_max);
        let found = self.outboxes.entry(channel.clone()).or_default();
        let is_next = found.gathering.is_none() && found.going.is_none();
        found
            .gathering
            .get_or_insert_with(|| NotificationBatch::new(id))
            .add(notification, notices_max);
        if is_next {
            self.schedule_pending(channel, earliest);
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
        let now = self.now();
        for found in self.outboxes.values_mut() {
            if found.gathering.as_ref().is_some_and(|next| next.id == id) {
                (found.going, found.begun) = (found.gathering.take(), now);
            }
            if let Some(going) = found.going.as_mut().filter(|going| going.id == id) {
                going.due = None;
            }
        }
    }

    /// Records a successful delivery and schedules the next message.
    pub(crate) fn end_delivery(&mut self, channel: &Name) {
        let stamp = self.stamp();
        self.cancel_retry_delay(channel);
        let Some(found) = self.outboxes.get_mut(channel) else { return };
        let was_dead = found.going.take().is_some_and(|going| going.failures >= DEAD_AFTER);
        found.sent = found.sent.saturating_add(1);
        (found.last_sent, found.trouble) = (Some(stamp), None);
        self.schedule_pending(channel, stamp.at);
        if was_dead {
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
        let (timer, is_dead) = (Timer::Tell(going.id), going.failures == DEAD_AFTER);
        self.set_timer(at, timer);
        if is_dead {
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

    /// Discards a channel's undelivered messages.
    pub(crate) fn drop_outbox(&mut self, channel: &Name) {
        let dropped = self.outboxes.remove(channel);
        for message in dropped.iter().flat_map(AlertOutbox::messages) {
            if let Some(at) = message.due {
                self.unset_timer(at, Timer::Tell(message.id));
            }
        }
    }
}
