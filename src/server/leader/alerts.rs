//! Delivers pending alerts to their channels and records the results in the log. Also sends firing
//! alerts again to the receivers that would forget them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_model::command::{DropMessage, RecordDelivery};
use quorate_model::{
    AlertFacts, AlertKind, Command, DurationMs, MessageId, Name, Notification, NotificationBatch,
    Request, State, Subject, UnixMs,
};
use quorate_raft::{Node, platform};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::{DEADLINE, RETRY_AFTER};
use crate::notifier::{Batch, Destination, Notifier, Outcome, Progress, resend_every};

/// How long an alert is sent again if no event is expected to resolve it.
const ONE_OFF_FOR: DurationMs = DurationMs(24 * 3_600_000);

/// Work for one channel.
#[derive(Debug)]
enum Job {
    Send(NotificationBatch),
    Remind(Vec<Notification>),
}

/// A message that needs another attempt. Its progress holds only for the same channel settings.
#[derive(Debug)]
struct Unfinished {
    message: MessageId,
    to: Destination,
    progress: Progress,
}

/// The leader's record of the channels.
#[derive(Debug, Default)]
struct Channels {
    /// A channel has one job at a time, so that a reminder cannot overtake a resolution.
    busy: BTreeSet<Name>,
    unfinished: BTreeMap<Name, Unfinished>,
    /// When each channel with firing alerts gets them again.
    reminders: BTreeMap<Name, Instant>,
}

/// Sends all outgoing messages until the term ends.
///
/// Each channel has its own task, so an unresponsive channel blocks no other. If this leader dies
/// after a delivery but before recording it, the next leader resends the message with the same
/// idempotency key.
pub(super) async fn run(node: Node, notifier: Arc<Notifier>, term: u64, stop: CancellationToken) {
    let mut applied = node.applied();
    let (mut channels, mut jobs) = (Channels::default(), JoinSet::new());
    loop {
        applied.borrow_and_update();
        let now = node.log_time();
        for (channel, to, job) in node.with_state(|state| channels.due(state, now)) {
            let before = channels.unfinished.remove(&channel);
            let (node, notifier) = (node.clone(), Arc::clone(&notifier));
            jobs.spawn(platform::task(async move {
                let unfinished = match job {
                    Job::Send(message) => {
                        let before = before.filter(|one| one.message == message.id && one.to == to);
                        let progress = before.map(|one| one.progress).unwrap_or_default();
                        let attempt = Unfinished { message: message.id, to, progress };
                        send(&node, &notifier, term, &channel, &message, attempt).await
                    }
                    // Without a quorum, another leader may have resolved the problems.
                    Job::Remind(_) if !node.status().quorate => before,
                    Job::Remind(firing) => {
                        notifier.remind(&to, &firing, now).await;
                        before
                    }
                };
                (channel, unfinished)
            }));
        }
        let next = channels.next_reminder();
        let reminder = tokio::time::sleep_until(next.unwrap_or_else(Instant::now));
        tokio::select! {
            () = stop.cancelled() => return,
            // A task that panicked has logged the panic. Its channel is left to the next leader.
            Some(done) = jobs.join_next() => if let Ok((channel, unfinished)) = done {
                channels.busy.remove(&channel);
                channels.unfinished.extend(unfinished.map(|one| (channel, one)));
            },
            () = reminder, if next.is_some() => {}
            changed = applied.changed() => if changed.is_err() { return },
        }
    }
}

impl Channels {
    /// Returns the jobs to start, and marks their channels as busy.
    fn due(&mut self, state: &State, now: UnixMs) -> Vec<(Name, Destination, Job)> {
        let outboxes = state.outboxes();
        self.unfinished.retain(|name, _| outboxes.contains_key(name));
        self.reminders.retain(|name, _| outboxes.contains_key(name));
        let mut jobs = Vec::new();
        for (name, outbox) in outboxes.iter().filter(|(name, _)| !self.busy.contains(*name)) {
            let firing = || outbox.firing().filter(|notice| is_ongoing(state, notice, now));
            let every = firing().next().and_then(|_| resend_every(state.channel(name.as_str())?));
            let next = every.map(|every| {
                let latest = Instant::now() + every;
                self.reminders.get(name).map_or(latest, |&at| at.min(latest))
            });
            self.reminders.remove(name);
            let job = if next.is_some_and(|at| at <= Instant::now()) {
                Some(Job::Remind(firing().map(|it| with_zone(state, it)).collect()))
            } else {
                self.reminders.extend(next.map(|at| (name.clone(), at)));
                outbox.going.as_ref().filter(|going| going.due.is_none()).cloned().map(Job::Send)
            };
            jobs.extend(
                job.and_then(|job| Some((name.clone(), Destination::find(state, name)?, job))),
            );
        }
        self.busy.extend(jobs.iter().map(|(name, ..)| name.clone()));
        jobs
    }

    fn next_reminder(&self) -> Option<Instant> {
        let idle = self.reminders.iter().filter(|(name, _)| !self.busy.contains(*name));
        idle.map(|(_, &at)| at).min()
    }
}

/// Whether an unresolved problem is still worth sending. Some alerts have no recovery, and a
/// workflow that is not stored may never run again.
fn is_ongoing(state: &State, notice: &Notification, now: UnixMs) -> bool {
    use AlertKind::{Approval, Certificate, Clock, Copies, StatesDiffer};
    let is_unsaved = notice.workflow().is_some_and(|name| !state.workflows().contains_key(name));
    let is_one_off = matches!(notice.kind, Certificate | Clock | Copies | StatesDiffer)
        || (is_unsaved && notice.kind != Approval);
    !is_one_off || now < notice.at.after(ONE_OFF_FOR)
}

/// Adds the workflow's time zone to an alert about a schedule, which is stored without it.
fn with_zone(state: &State, notice: &Notification) -> Notification {
    let mut notice = notice.clone();
    if let Subject::Schedule { schedule, first, .. } = &notice.about
        && let Some(workflow) = state.workflows().get(&schedule.workflow)
        && let timezone @ Some(_) =
            state.definition(workflow.latest().1.definition).timezone.clone()
    {
        notice.facts.0 = Some(Box::new(AlertFacts { logical_time: *first, timezone, cause: None }));
    }
    notice
}

/// Makes one attempt, then retries recording the result until it is committed or the term ends.
/// Returns the progress if the message needs another attempt.
async fn send(
    node: &Node,
    notifier: &Notifier,
    term: u64,
    channel: &Name,
    message: &NotificationBatch,
    mut attempt: Unfinished,
) -> Option<Unfinished> {
    let NotificationBatch { id, notices, count, resolved, .. } = message;
    let key = notifier.key(id);
    let notices: Vec<_> =
        node.with_state(|state| notices.iter().map(|it| with_zone(state, it)).collect());
    let batch = Batch { key: &key, notices: &notices, count: *count };
    let outcome = notifier.attempt(&attempt.to, batch, resolved, &mut attempt.progress).await;
    if let Outcome::Dropped { reason } = &outcome {
        warn!(%channel, %reason, "dropped an alert message that cannot be delivered");
    }
    let requests = record(channel, *id, &outcome);
    while let Err(error) = node.propose_as(term, &requests, DEADLINE).await {
        debug!(%error, "could not record an alert delivery");
        tokio::time::sleep(RETRY_AFTER).await;
    }
    let Outcome::Failed { wait, .. } = outcome else { return None };
    // The channel stays busy meanwhile, which delays the retry.
    tokio::time::sleep(wait).await;
    Some(attempt)
}

/// Returns the requests that record the outcome of an attempt.
fn record(channel: &Name, message: MessageId, outcome: &Outcome) -> Vec<Request> {
    let delivery = |failure: Option<&String>| -> Request {
        let (channel, failure) = (channel.clone(), failure.cloned());
        Command::RecordDelivery(RecordDelivery { channel, message, failure }).into()
    };
    match outcome {
        Outcome::Delivered => vec![delivery(None)],
        Outcome::Failed { reason, .. } => vec![delivery(Some(reason))],
        Outcome::Dropped { reason } => {
            let (channel, reason) = (channel.clone(), reason.clone());
            vec![Command::DropMessage(DropMessage { channel, message, reason }).into()]
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::RunId;

    use super::*;

    #[test]
    fn only_alerts_that_nothing_will_resolve_stop_after_a_day() {
        let workflow = "unsaved".parse().unwrap();
        let run = Subject::Run { workflow, run: RunId::default(), task: None };
        for (kind, about, lasts) in [
            (AlertKind::Disk, Subject::Node(1), true),
            (AlertKind::Clock, Subject::Node(1), false),
            (AlertKind::Approval, run.clone(), true),
            (AlertKind::Failure, run, false),
        ] {
            let notice = Notification::new(kind, UnixMs(0), about, String::new());
            let at = |now| is_ongoing(&State::default(), &notice, UnixMs(now));
            assert_eq!((at(ONE_OFF_FOR.0 - 1), at(ONE_OFF_FOR.0)), (true, lasts), "{kind:?}");
        }
    }
}
