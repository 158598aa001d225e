//! Set the log time back.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::apply::propagate;
use crate::format::Since;
use crate::state::State;
pub use crate::state::log_time::RESET_MIN;
use crate::types::effect::Event;
use crate::types::id::{DurationMs, LogIndex, RunId, TaskId, UnixMs};
use crate::types::reason::Reason;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::run::{Run, RunStatus, Trigger};
use crate::types::schedule::{Next, Schedule};
use crate::types::task::{Task, TaskStatus};
use crate::types::token_terms::SIGN_IN_LIFETIME;
use crate::types::wait::Progress;
use crate::types::workflow::{Action, TaskDefinition, Term, Wait};

/// Sets the log time back, after the cluster has accepted the time of a clock that was ahead.
///
/// Everything that was recorded after `to` moves back with the log time, together with the timers
/// that count from it. Schedules continue from `to`. Whatever has already ended stays ended, and
/// logical dates do not change, but a run that came before its date stops counting for it. Leases
/// do not depend on the log time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResetClock {
    /// The correct time. Nothing happens unless the log time is at least [`RESET_MIN`] later.
    pub to: UnixMs,
}

impl ResetClock {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { to } = self;
        let shift = Shift { to, by: state.now().since(to) };
        if shift.by < RESET_MIN {
            return Ok(Reply::Done);
        }
        state.set_time_back(to);
        for id in state.runs.keys().copied().collect::<Vec<_>>() {
            shift.run(state, id);
            output.events.push(Event::Run(id));
        }
        shift.workflows(state);
        shift.credentials(state);
        shift.outboxes(state);
        for bundle in state.bundles.0.values_mut() {
            shift.past(&mut bundle.created_at);
            bundle.last_used.iter_mut().for_each(|at| shift.past(at));
        }
        let orphan = |&(due, task): &(UnixMs, TaskId)| (due.min(to), task);
        state.orphans = Since(state.orphans.iter().map(orphan).collect());
        let timers = std::mem::take(&mut state.timers).into_iter();
        state.timers =
            timers.map(|(at, timer)| (state.timer_due(timer).unwrap_or(at), timer)).collect();
        cancel_early_runs(state, output);
        output.schedules_advanced = true;
        output.events.push(Event::Settings);
        Ok(Reply::Done)
    }
}

/// Cancels the scheduled runs for future dates that have started no task. They would start too
/// early, and their schedules run them again.
fn cancel_early_runs(state: &mut State, output: &mut Output) {
    let has_started = |task: &Task| {
        !task.attempts.is_empty()
            || matches!(task.status, TaskStatus::Running(_) | TaskStatus::Nested)
    };
    let early = state.runs.iter().filter(|(_, run)| {
        matches!(run.trigger, Trigger::Schedule { .. })
            && run.logical_time > state.now()
            && !run.tasks.iter().any(has_started)
    });
    // The latest go first, so that none is admitted in the place of an earlier one.
    let mut early: Vec<_> = early.map(|(&id, run)| (run.logical_time, id)).collect();
    early.sort_unstable();
    for (_, id) in early.into_iter().rev() {
        propagate::cancel_run(state, output, id, &Reason::clock_was_reset());
    }
}

/// The correction. A timer that it moves may fire late, but never ends any work early.
#[derive(Clone, Copy)]
struct Shift {
    to: UnixMs,
    by: DurationMs,
}

impl Shift {
    /// Corrects a time that counts from `origin`, if the wrong clock showed `origin`.
    fn since(self, origin: UnixMs, at: &mut UnixMs) {
        if origin > self.to {
            at.0 = at.0.saturating_sub(self.by.0);
        }
    }

    /// Corrects the time of a past event.
    fn past(self, at: &mut UnixMs) {
        self.since(*at, at);
    }

    /// Corrects the end of a period whose start is not recorded.
    fn within(self, period: Option<DurationMs>, end: &mut UnixMs) {
        *end = (*end).min(self.to.after(period.unwrap_or_default()));
    }

    fn run(self, state: &mut State, id: RunId) {
        // The index of live runs is ordered by their creation time.
        let Some(mut shared) = state.runs.remove(&id) else { return };
        let definition = Arc::clone(state.definition(shared.definition));
        let run: &mut Run = Arc::make_mut(&mut shared);
        for at in [&mut run.created.at, &mut run.changed.at, &mut run.timed_from] {
            self.past(at);
        }
        if let RunStatus::Ended { mark, .. } = &mut run.status {
            self.past(&mut mark.at);
        }
        run.pause.iter_mut().for_each(|pause| self.past(&mut pause.mark.at));
        let preemption = run.turn.iter_mut().flat_map(|turn| &mut turn.preemption);
        preemption.for_each(|preemption| self.past(&mut preemption.since));
        run.turn_wait.0.iter_mut().for_each(|since| self.past(since));
        for (task, spec) in run.tasks.iter_mut().zip(&definition.tasks) {
            self.task(task, spec);
        }
        state.runs.insert(id, shared);
        let tasks = (0..definition.tasks.len()).map(|position| TaskId::new(id, position));
        for task in tasks {
            let is_offered = state.task(task).is_ok_and(|found| found.offered_until.is_some());
            if is_offered {
                let timeout = state.dispatch_timeout(task);
                state
                    .task_mut(task)
                    .offered_until
                    .iter_mut()
                    .for_each(|at| self.within(timeout, at));
            }
        }
    }

    fn task(self, task: &mut Task, spec: &TaskDefinition) {
        let ready = task.ready.map(|ready| ready.at).unwrap_or_default();
        let attempted = task.attempts.last().map(|attempt| attempt.ended.at.max(ready));
        match (&mut task.status, attempted) {
            (TaskStatus::Running(running), _) => {
                self.past(&mut running.assigned_at);
                if let Some(job) = &mut running.job.0 {
                    self.past(&mut job.started_at);
                    job.orphan.iter_mut().for_each(|orphan| self.within(None, &mut orphan.due));
                }
            }
            (TaskStatus::Delayed { at } | TaskStatus::Retrying { at }, Some(origin)) => {
                self.since(origin, at);
            }
            (TaskStatus::Delayed { at } | TaskStatus::Retrying { at }, None) => {
                self.within(Some(spec.delay), at);
            }
            (TaskStatus::Asking { until: Some(until) }, _) => {
                if let Action::Approval(approval) = &spec.action {
                    self.within(approval.timeout, until);
                }
            }
            (
                TaskStatus::Asking { until: None }
                | TaskStatus::Waiting(_)
                | TaskStatus::Deciding
                | TaskStatus::Ready
                | TaskStatus::Held
                | TaskStatus::Nested
                | TaskStatus::Awaiting
                | TaskStatus::Ended(_),
                _,
            ) => {}
        }
        if let Some(wait) = &mut task.awaited {
            wait.until.iter_mut().for_each(|until| self.since(ready, until));
            for term in spec.wait().into_iter().flat_map(Wait::terms).zip(&mut wait.terms) {
                if let (Term::For(_), Progress::Time(at)) = term {
                    self.since(ready, at);
                }
            }
            // The wait is evaluated again at once, which sets its next timer.
            wait.wakes.iter_mut().chain([&mut wait.next_look]).for_each(|at| self.within(None, at));
        }
        task.ready.iter_mut().chain(&mut task.ended).for_each(|stamp| self.past(&mut stamp.at));
        for attempt in &mut task.attempts {
            self.past(&mut attempt.assigned_at);
            self.past(&mut attempt.ended.at);
        }
    }

    fn workflows(self, state: &mut State) {
        let index = state.applied();
        for name in state.workflows.keys().cloned().collect::<Vec<_>>() {
            for id in state.schedules_of(&name) {
                state.change_schedule(&id, |schedule| self.schedule(schedule, index));
            }
        }
        for removed in state.removed_schedules.0.values_mut().flatten() {
            self.schedule(Arc::make_mut(&mut removed.schedule), index);
        }
        for workflow in state.workflows.values_mut() {
            // The versions must stay in the order of their creation.
            for version in workflow.versions.values_mut() {
                self.within(None, &mut version.created_at);
            }
            workflow.triggers.values_mut().for_each(|trigger| self.past(&mut trigger.since.at));
        }
        state.watchlist.0.workflows.values_mut().for_each(|watch| self.past(&mut watch.since));
        state.note_due_dates_changed();
    }

    /// Makes the scheduled times after `to` due again. Their earlier runs came before their data.
    fn schedule(self, schedule: &mut Schedule, index: LogIndex) {
        if schedule.ticks.iter().any(|tick| tick.last > self.to) {
            schedule.generation = Since(index.0);
        }
        schedule.ticks.retain(|tick| tick.first <= self.to);
        let ticks = schedule.ticks.iter_mut().map(|tick| &mut tick.last);
        let versions = schedule.before.iter_mut().map(|before| &mut before.until);
        let rested = schedule.rested.iter_mut().flat_map(|rest| [&mut rest.from, &mut rest.to]);
        let own = [&mut schedule.cursor, &mut schedule.owed_until.0, &mut schedule.resumes_from.0];
        for at in ticks.chain(versions).chain(rested).chain(&mut schedule.rests_since).chain(own) {
            self.within(None, at);
        }
        schedule.not_owed.0.retain(|at| *at <= self.to);
        schedule.next = Next::Unknown;
    }

    /// Gives tokens and sessions the lifetime that they were meant to have.
    fn credentials(self, state: &mut State) {
        for token in state.tokens.values_mut() {
            token.expires_at.iter_mut().for_each(|at| self.since(token.created.at, at));
            // The job of a sign-in that was dated ahead exchanges its ID token again.
            token.sign_ins.0.retain(|(_, until)| *until <= self.to.after(SIGN_IN_LIFETIME));
            token.used_at.iter_mut().chain([&mut token.created.at]).for_each(|at| self.past(at));
        }
        for session in state.accounts.0.sessions.values_mut().map(Arc::make_mut) {
            self.since(session.created.at, &mut session.expires_at);
            self.past(&mut session.created.at);
        }
    }

    fn outboxes(self, state: &mut State) {
        for outbox in state.outboxes.values_mut() {
            self.past(&mut outbox.begun);
            let messages = outbox.going.iter_mut().chain(&mut outbox.gathering);
            messages.flat_map(|message| &mut message.due).for_each(|due| self.within(None, due));
        }
    }
}
