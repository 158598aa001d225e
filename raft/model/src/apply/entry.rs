//! Log entries, and [`State::apply`], which applies them.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::apply::command::Command;
use crate::apply::output::Output;
use crate::apply::{concurrency, quota, turns};
use crate::format::Since;
use crate::state::State;
use crate::state::fence::Fence;
use crate::state::idempotency::IdempotencyKey;
use crate::types::audit::{Actor, AuditRecord};
use crate::types::date_record::Expiry;
use crate::types::effect::{Effect, Event};
use crate::types::id::{LogIndex, RunId, UnixMs};
use crate::types::intervention::Amendment;
use crate::types::late_result::LateReport;
use crate::types::rejection::Rejection;
use crate::types::reply::{Answer, Reply};
use crate::types::run::ArchivedRun;
use crate::types::task::LogStamp;

/// One log entry: a batch of requests and the time they were proposed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The leader's clock when it proposed the entry.
    pub proposed_at: UnixMs,
    /// The requests, in the order they are applied.
    pub requests: Vec<Request>,
}

/// A command with its idempotency key and its caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// If this key was seen before, the cached reply is returned and the command is not applied.
    pub key: Option<IdempotencyKey>,
    /// The caller, for the audit trail. `None` if the cluster itself proposed the command.
    pub asker: Option<Actor>,
    /// The command to apply.
    pub command: Command,
    /// The attempt that sent the request. The request is rejected unless that attempt is running.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub fence: Since<3, Option<Box<Fence>>>,
}

impl From<Command> for Request {
    fn from(command: Command) -> Self {
        Self { key: None, asker: None, command, fence: Since(None) }
    }
}

/// The results of applying one entry.
#[derive(Debug, Default)]
pub struct Applied {
    /// One answer per request, in order.
    pub answers: Vec<Answer>,
    /// Side effects for the leader to perform, in order.
    pub effects: Vec<Effect>,
    /// Change notifications for watchers.
    pub events: Vec<Event>,
    /// Finished runs that left the live state, to be stored in the history.
    pub retired: Vec<ArchivedRun>,
    /// Runs to delete from the history.
    pub pruned: Vec<RunId>,
    /// Those of the pruned runs whose records the history keeps.
    pub expired: Vec<Expiry>,
    /// Amendments to runs that are not live. The history ignores those for unknown runs.
    pub amended: Vec<(RunId, Amendment, LogStamp)>,
    /// Results for runs that are not live. See [`ArchivedRun::accept_late_report`].
    pub late_reports: Vec<LateReport>,
    /// Audit records, to be stored in the history.
    pub deeds: Vec<AuditRecord>,
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} requests at {}", self.requests.len(), self.proposed_at)
    }
}

impl State {
    /// Applies one committed entry.
    ///
    /// Runs on every node, in log order, and must leave every node in the same state. A rejected
    /// request still counts as applied. It changes only the log time and, if it has an idempotency
    /// key, the cache of replies.
    ///
    /// # Panics
    ///
    /// If an invariant is broken, because halting is safer than diverging. No entry can break one,
    /// however malformed it is.
    pub fn apply(&mut self, index: LogIndex, entry: Entry) -> Applied {
        self.advance(index, entry.proposed_at);
        let mut output = Output::default();
        let answers =
            entry.requests.into_iter().map(|request| self.answer(request, &mut output)).collect();
        turns::release_stalled(self, &mut output);
        while !output.events.is_empty() {
            let before = output.events.len();
            concurrency::hand_over(self, &mut output);
            quota::prevent_deadlocks(self, &mut output);
            if output.events.len() == before || !turns::release_stalled(self, &mut output) {
                break;
            }
        }
        self.runs.update_index();
        #[rustfmt::skip]
        let Output {
            effects, mut events, retired, pruned, expired, amended, late_reports, deeds,
            schedules_advanced, changed_groups: _, changed_runs: _, beyond_quota: _,
            changed_lines: _, events_seen: _, actions: _,
        } = output;
        events.extend(schedules_advanced.then_some(Event::Schedules));
        Applied { answers, effects, events, retired, pruned, expired, amended, late_reports, deeds }
    }

    /// Applies a request, or returns the cached answer if it is a repeat.
    fn answer(&mut self, request: Request, output: &mut Output) -> Answer {
        let Request { key, asker: actor, command, fence } = request;
        // This rejection is not cached, because the next attempt may use the same key.
        if let Some(Err(rejection)) = fence.0.map(|fence| self.check_fence(*fence)) {
            return Answer { reply: Err(rejection), replayed: false };
        }
        let Some(key) = key else {
            return Answer {
                reply: self.execute(command, actor.as_ref(), output),
                replayed: false,
            };
        };
        self.idempotency.evict_expired(self.now());
        match self.idempotency.cached_answer(self.now(), &key) {
            Ok(Some(reply)) => Answer { reply, replayed: true },
            Err(rejection) => Answer { reply: Err(rejection), replayed: false },
            Ok(None) => {
                let is_final = !command.is_event_start();
                let reply = self.execute(command, actor.as_ref(), output);
                if is_final || reply.is_ok() {
                    self.idempotency.insert(self.now(), key, reply.clone());
                }
                Answer { reply, replayed: false }
            }
        }
    }

    /// Applies a command and its consequences.
    fn execute(
        &mut self,
        command: Command,
        actor: Option<&Actor>,
        output: &mut Output,
    ) -> Result<Reply, Rejection> {
        // Describe the action first, because the command may delete the object that it names.
        let action = actor.and_then(|_| command.audit_action(self));
        let reply = command.apply(self, output)?;
        concurrency::settle(self, output);
        let actions = std::mem::take(&mut output.actions).into_iter();
        for gist in actions.chain(action.filter(|_| reply.changed())) {
            let Some(asker) = actor.cloned() else { break };
            let number = self.next_audit_number();
            output.deeds.push(AuditRecord { number, mark: self.stamp(), asker, gist });
        }
        Ok(reply)
    }
}
