//! Notification channels and their delivery queues.
//!
//! ```text
//! notice ──► gathering ──when due──► going ──delivered──► removed
//!                                    ▲   │
//!                                    └───┴─failed: retried later with the same id
//! ```
//! Each channel has at most one message in flight (`going`) and one that collects new notices
//! (`gathering`). Hundreds of failures therefore become a few messages, and a dead channel uses no
//! more memory than a working one. A message is retried until it is delivered or its channel is
//! deleted.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::alert::DETAIL_BYTES_MAX;
use crate::state::{State, Timer};
use crate::{
    Alert, AlertKind, DurationMs, Mark, MessageId, Name, Notice, SettingKind, SettingValue,
    Subject, UnixMs, alert,
};

/// Maximum number of channels. Routing an alert scans all of them.
pub const CHANNELS_MAX: usize = 100;

/// Maximum number of notices in a message. Further notices are only counted.
pub const NOTICES_MAX: u16 = 1_000;

/// How long the first notice waits for others, so that related failures share a message.
const GATHER: DurationMs = DurationMs(1_000);

/// The delay before the first delivery retry. It doubles with each further retry.
const AGAIN_AFTER: DurationMs = DurationMs(1_000);

/// The maximum retry delay, so that a repaired channel resumes soon.
const AGAIN_AFTER_MAX: DurationMs = DurationMs(300_000);

/// Consecutive failures after which a channel counts as dead; about one minute.
const DEAD_AFTER: u32 = 7;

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
    /// Maximum number of notices per message, up to [`NOTICES_MAX`]. Low for human readers, and
    /// high for a program that tracks each problem.
    pub notices_max: u16,
}

/// A channel's delivery queue and statistics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Mailbox {
    /// The message in flight. It is resent unchanged until it is delivered.
    pub going: Option<Message>,
    /// The message that collects new notices in the meantime.
    pub gathering: Option<Message>,
    /// When the latest message was first sent.
    pub begun: UnixMs,
    /// The number of delivered messages.
    pub sent: u64,
    /// The number of failed delivery attempts.
    pub failed: u64,
    /// When the last message was delivered.
    pub last_sent: Option<Mark>,
    /// The error of the last delivery attempt, if it failed.
    pub trouble: Option<Trouble>,
}

/// A batch of notices.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Message {
    /// Lets the receiver detect duplicates.
    pub id: MessageId,
    /// The notices. A full message prefers the latest notice of each problem, and at least one
    /// notice of each kind.
    pub notices: Vec<Notice>,
    /// The total number of notices, including dropped ones.
    pub count: u64,
    /// The number of failed delivery attempts.
    pub failures: u32,
    /// When to send or resend. `None` means now, or after the previous message is delivered.
    pub due: Option<UnixMs>,
}

/// A delivery error.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Trouble {
    /// A human-readable reason.
    pub reason: String,
    /// When the failure was recorded.
    pub mark: Mark,
}

impl Message {
    fn new(id: MessageId) -> Self {
        Self { id, notices: Vec::new(), count: 0, failures: 0, due: None }
    }

    fn add(&mut self, notice: Notice, notices_max: u16) {
        self.count = self.count.saturating_add(1);
        let is_full = self.notices.len() >= usize::from(notices_max.clamp(1, NOTICES_MAX));
        if !is_full || self.forget_older(&notice) || self.make_room(notice.kind) {
            self.notices.push(notice);
        }
    }

    /// Drops a superseded notice, preferably about the same problem as `notice`. Returns whether
    /// one was dropped.
    fn forget_older(&mut self, notice: &Notice) -> bool {
        let same = self.notices.iter().position(|told| told.concern() == notice.concern());
        let older = same.or_else(|| {
            let mut later = BTreeSet::new();
            self.notices.iter().rposition(|told| !later.insert(told.concern()))
        });
        older.map(|at| self.notices.remove(at)).is_some()
    }

    /// Drops a notice of the most common kind if `kind` is not present yet. This keeps a lost node
    /// from being hidden by the failures it causes.
    fn make_room(&mut self, kind: AlertKind) -> bool {
        let mut counts = BTreeMap::new();
        self.notices.iter().for_each(|told| *counts.entry(told.kind).or_insert(0) += 1);
        let most = counts.iter().max_by_key(|(_, count)| **count).map(|(kind, _)| *kind);
        let last = self.notices.iter().rposition(|told| Some(told.kind) == most);
        let last = last.filter(|_| !counts.contains_key(&kind));
        last.map(|at| self.notices.remove(at)).is_some()
    }
}

impl Mailbox {
    /// Returns the undelivered message with this id.
    #[must_use]
    pub fn message(&self, id: MessageId) -> Option<&Message> {
        self.messages().find(|message| message.id == id)
    }

    /// Returns the undelivered messages.
    pub fn messages(&self) -> impl Iterator<Item = &Message> {
        self.going.iter().chain(&self.gathering)
    }
}

impl State {
    /// Looks up a channel by name.
    #[must_use]
    pub fn channel(&self, name: &str) -> Option<&Channel> {
        match &self.settings.get(&SettingKind::Channel)?.get(name)?.value {
            SettingValue::Channel(channel) => Some(channel),
            SettingValue::Variable(_)
            | SettingValue::Environment(_)
            | SettingValue::Secret(_)
            | SettingValue::Calendar(_) => None,
        }
    }

    /// Returns the mailboxes by channel. A channel that never had an alert has no mailbox.
    #[must_use]
    pub fn mailboxes(&self) -> &BTreeMap<Name, Mailbox> {
        &self.mailboxes
    }

    /// Returns the messages to send now, each with its channel.
    pub fn outgoing(&self) -> impl Iterator<Item = (&Name, &Message)> {
        let mailboxes = self.mailboxes.iter();
        let going = mailboxes.filter_map(|(name, found)| Some((name, found.going.as_ref()?)));
        going.filter(|(_, message)| message.due.is_none())
    }

    /// Queues a notice on the given channels, which must exist.
    pub(crate) fn tell(
        &mut self,
        to: &BTreeSet<Name>,
        kind: AlertKind,
        about: Subject,
        mut detail: String,
    ) -> Vec<Alert> {
        detail.truncate(detail.floor_char_boundary(DETAIL_BYTES_MAX));
        let at = self.now();
        let notice = Notice { kind, at, about, detail };
        let alert = |channel: &Name| {
            let message = self.put_in(channel, notice.clone());
            Alert { kind, at, channel: channel.clone(), message }
        };
        to.iter().map(alert).collect()
    }

    fn put_in(&mut self, channel: &Name, notice: Notice) -> MessageId {
        let gathering = self.mailboxes.get(channel).and_then(|found| found.gathering.as_ref());
        let id = gathering.map(|message| message.id);
        let id = id.unwrap_or_else(|| MessageId(self.mint()));
        let earliest = self.now().after(GATHER);
        let notices_max = self.channel(channel.as_str()).map_or(1, |found| found.notices_max);
        let found = self.mailboxes.entry(channel.clone()).or_default();
        let is_next = found.gathering.is_none() && found.going.is_none();
        found.gathering.get_or_insert_with(|| Message::new(id)).add(notice, notices_max);
        if is_next {
            self.time_next(channel, earliest);
        }
        id
    }

    /// Schedules the pending message, respecting the channel's pace and `earliest`.
    fn time_next(&mut self, channel: &Name, earliest: UnixMs) {
        let pace = self.channel(channel.as_str()).map(|found| found.pace).unwrap_or_default();
        let Some(found) = self.mailboxes.get_mut(channel) else { return };
        let Some(next) = &mut found.gathering else { return };
        let at = earliest.max(found.begun.after(pace));
        next.due = Some(at);
        let timer = Timer::Tell(next.id);
        self.set_timer(at, timer);
    }

    /// Marks a due message as ready to send.
    pub(crate) fn send_out(&mut self, id: MessageId) {
        let now = self.now();
        for found in self.mailboxes.values_mut() {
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
        let mark = self.mark();
        self.hurry_delivery(channel);
        let Some(found) = self.mailboxes.get_mut(channel) else { return };
        let was_dead = found.going.take().is_some_and(|going| going.failures >= DEAD_AFTER);
        found.sent = found.sent.saturating_add(1);
        (found.last_sent, found.trouble) = (Some(mark), None);
        self.time_next(channel, mark.at);
        if was_dead {
            let about = Subject::Channel(channel.clone());
            alert::of_cluster(self, AlertKind::ChannelBack, about, String::new());
        }
    }

    /// Records a failed delivery and schedules a retry.
    pub(crate) fn repeat_delivery(&mut self, channel: &Name, reason: String) {
        let mark = self.mark();
        self.hurry_delivery(channel);
        let Some(found) = self.mailboxes.get_mut(channel) else { return };
        found.failed = found.failed.saturating_add(1);
        found.trouble = Some(Trouble { reason: reason.clone(), mark });
        let Some(going) = &mut found.going else { return };
        going.failures = going.failures.saturating_add(1);
        let wait = AGAIN_AFTER.0.saturating_mul(1 << (going.failures - 1).min(30));
        let at = mark.at.after(DurationMs(wait.min(AGAIN_AFTER_MAX.0)));
        going.due = Some(at);
        let (timer, is_dead) = (Timer::Tell(going.id), going.failures == DEAD_AFTER);
        self.set_timer(at, timer);
        if is_dead {
            let about = Subject::Channel(channel.clone());
            alert::of_cluster(self, AlertKind::Channel, about, reason);
        }
    }

    /// Cancels the retry delay, for example after the channel was changed.
    pub(crate) fn hurry_delivery(&mut self, channel: &Name) {
        let found = self.mailboxes.get_mut(channel).and_then(|found| found.going.as_mut());
        if let Some((at, id)) = found.and_then(|going| Some((going.due.take()?, going.id))) {
            self.unset_timer(at, Timer::Tell(id));
        }
    }

    /// Discards a channel's undelivered messages.
    pub(crate) fn drop_mailbox(&mut self, channel: &Name) {
        let dropped = self.mailboxes.remove(channel);
        for message in dropped.iter().flat_map(Mailbox::messages) {
            if let Some(at) = message.due {
                self.unset_timer(at, Timer::Tell(message.id));
            }
        }
    }
}
