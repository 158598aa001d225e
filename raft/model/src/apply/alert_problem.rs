//! Open problems: alerts that a receiver shows until Quorate resolves them.
//!
//! A channel that [tracks problems](crate::Channel::tracks_problems) remembers each problem that it
//! was alerted about. A cluster problem usually ends with its own recovery alert. Other problems
//! are marked as resolved here, and their resolution travels in a later message than their alert.
//! A receiver that got both at once would notify nobody.

use std::collections::BTreeSet;

use crate::format::Feature;
use crate::state::State;
use crate::types::alert::{AlertFacts, AlertKind, Notification, Subject};
use crate::types::alert_outbox::{AlertOutbox, Channel, OPEN_PROBLEMS_MAX, Problem};
use crate::types::id::{Name, WorkerId};

impl AlertOutbox {
    /// Updates the open problems for a notification that is being queued.
    pub(crate) fn track(&mut self, notice: &Notification) {
        let open = &mut self.open.0;
        if notice.kind.ended().is_some() {
            open.retain(|known| known.notice.alert_key() != notice.alert_key());
        } else if notice.kind.is_problem() {
            // Each approval is answered separately.
            let is_replaced = |known: &Problem| {
                is_same_alert(&known.notice, notice)
                    && (notice.kind != AlertKind::Approval
                        || known.resolved_at.is_some()
                        || known.notice.about == notice.about)
            };
            open.retain(|known| !is_replaced(known));
            if open.len() >= OPEN_PROBLEMS_MAX {
                open.remove(0);
            }
            open.push(Problem { notice: notice.clone(), resolved_at: None });
        }
    }

    /// Returns the positions of the problems whose resolution can be sent, except those about the
    /// same thing as `alerts`. Problems with one key share an incident, so they are sent together.
    fn resolvable(&self, alerts: &[Notification]) -> Vec<usize> {
        let blocked: BTreeSet<_> =
            self.firing().chain(alerts).map(Notification::alert_key).collect();
        let is_free = |at: &usize| !blocked.contains(&self.open[*at].notice.alert_key());
        (0..self.open.len()).filter(is_free).collect()
    }

    /// Whether a resolution needs a message.
    pub(crate) fn has_resolutions(&self) -> bool {
        !self.resolvable(&[]).is_empty()
    }

    /// Moves up to `count_max` resolutions into the message in flight.
    pub(crate) fn load_resolutions(&mut self, count_max: usize) {
        let Some(going) = &self.going else { return };
        let mut positions = self.resolvable(&going.notices);
        positions.truncate(count_max);
        let Some(going) = &mut self.going else { return };
        for position in positions.into_iter().rev() {
            let Problem { notice, resolved_at } = self.open.0.remove(position);
            going.resolved.0.push(Notification { at: resolved_at.unwrap_or(notice.at), ..notice });
        }
        going.resolved.0.reverse();
    }
}

/// Whether a receiver sees two notifications as the same alert.
fn is_same_alert(one: &Notification, other: &Notification) -> bool {
    one.alert_key() == other.alert_key() && task_of(one) == task_of(other)
}

fn task_of(notice: &Notification) -> Option<&Name> {
    if let Subject::Run { task, .. } = &notice.about { task.as_ref() } else { None }
}

impl State {
    /// Makes channels for people remember a problem, so that they report its end.
    pub(crate) fn await_recovery(
        &mut self,
        channels: &BTreeSet<Name>,
        kind: AlertKind,
        about: &Subject,
        facts: &AlertFacts,
    ) {
        for channel in channels {
            let mut notice = Notification::new(kind, self.now(), about.clone(), String::new());
            notice.facts.0 = Some(Box::new(AlertFacts { cause: None, ..facts.clone() }));
            if notice.has_recovery() && !self.tracks_problems(channel) {
                self.outboxes.entry(channel.clone()).or_default().track(&notice);
            }
        }
    }

    /// Makes those channels forget a problem that ends without a recovery.
    pub(crate) fn forget_recoveries(&mut self, workflow: &Name, kind: AlertKind) {
        if !self.has(Feature::Recoveries) {
            return;
        }
        let channels = self.outboxes.keys().filter(|channel| !self.tracks_problems(channel));
        for channel in channels.cloned().collect::<Vec<_>>() {
            let open = &mut self.outboxes.entry(channel).or_default().open.0;
            open.retain(|it| {
                it.resolved_at.is_some()
                    || (it.notice.kind, it.notice.workflow()) != (kind, Some(workflow))
            });
        }
    }

    /// Replaces the former names in the alerts that await a recovery. An incident keeps its name,
    /// because the receiver knows it by a key that contains the name.
    pub(crate) fn rename_recoveries(&mut self) {
        let channels = self.outboxes.keys().filter(|channel| !self.tracks_problems(channel));
        for channel in channels.cloned().collect::<Vec<_>>() {
            for known in &mut self.outboxes.entry(channel).or_default().open.0 {
                known.notice = known.notice.followed(&self.renames).into_owned();
            }
        }
    }

    fn tracks_problems(&self, channel: &Name) -> bool {
        self.channel(channel.as_str()).is_some_and(Channel::tracks_problems)
    }

    /// Resolves the open problems that `is_over` selects, on every channel.
    pub(crate) fn resolve_problems(&mut self, is_over: impl Fn(&Notification) -> bool) {
        let (now, mut waiting) = (self.now(), Vec::new());
        for (channel, outbox) in &mut self.outboxes {
            let firing = outbox.open.0.iter_mut().filter(|known| known.resolved_at.is_none());
            let mut has_changed = false;
            for known in firing.filter(|known| is_over(&known.notice.followed(&self.renames))) {
                (known.resolved_at, has_changed) = (Some(now), true);
            }
            if has_changed && outbox.has_resolutions() {
                waiting.push(channel.clone());
            }
        }
        for channel in &waiting {
            self.begin_batch(channel);
        }
    }

    /// Resolves the loss of a worker that is being forgotten. It can only return as a new worker.
    pub(crate) fn resolve_worker(&mut self, id: WorkerId) {
        self.resolve_problems(
            |notice| matches!(notice.about, Subject::Worker { worker, .. } if worker == id),
        );
    }
}
