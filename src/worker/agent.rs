//! The agent: decides what runs on this worker.
//!
//! The agent has its own thread, which may block on the disk, so a slow disk never delays the
//! session's lease renewals. It tracks which attempts are running, which have finished and which
//! results must be reported. It checks every start request against rule R6.

mod command;
mod ended;
mod jobs;
mod keepers;
mod programs;
mod results;
mod running;
mod staging;
mod timers;

use std::future::pending;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use quorate_model::command::ReportTask;
use quorate_model::workflow::OnMasterLoss;
use quorate_model::{Containment, Dispatch, DurationMs, Outcome, StopReason, Usage};
use quorate_raft::platform;
use quorate_runtime::protocol::messages::StartTask;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::attempt::{self, Attempt, Finished, Host, Prepared, WorkspaceGuard};
use super::keeper::{Exit, KeeperEvent, KeeperRequest, Keepers, Key, Received};
use super::lease::Refusal;
use super::lease_handle::LeaseHandle;
use super::outbox::{Journal, Outbox};
use super::pressure::Shortage;
use super::status::Counters;
use crate::keeper::Termination;
use crate::workspace::Workspace;
use ended::Ended;
use programs::Programs;
use running::RunningAttempts;
use staging::Staging;

pub(crate) use command::AgentCommand;
pub(crate) use jobs::Jobs;

/// How long an accepted attempt may wait for its keeper or for resources before it is returned to
/// the leader. On a healthy machine neither takes this long.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Agent configuration and shared state.
pub(crate) struct Setup {
    /// Maximum number of concurrent attempts.
    pub(crate) slots: usize,
    /// The processes that start tasks.
    pub(crate) keepers: Keepers,
    /// Grace period between SIGTERM and SIGKILL.
    pub(crate) kill_after: DurationMs,
    /// State shared by all attempts.
    pub(crate) host: Host,
    /// The current registration and lease.
    pub(crate) lease_handle: Arc<LeaseHandle>,
    /// The queue of reports for the leader.
    pub(crate) outbox: Arc<Outbox>,
    /// The file that backs the outbox.
    pub(crate) journal: Journal,
    /// Receives the containment mode once a keeper is ready.
    pub(crate) ready: watch::Sender<Option<Containment>>,
    /// The resource shortage that blocks new attempts, if any.
    pub(crate) shortage: watch::Receiver<Option<Shortage>>,
    /// Notified whenever a start fails because of this machine.
    pub(crate) failures: mpsc::Sender<()>,
    /// Metrics.
    pub(crate) counters: Arc<Counters>,
}

/// See the [module](self).
pub(crate) struct Agent {
    setup: Setup,
    /// The keepers have listed everything that earlier agents left, so attempts may start. From
    /// then on this agent's view of the lease is newer than the keepers'.
    has_reconciled: bool,
    attempts: RunningAttempts,
    watched: JoinSet<Finished>,
    jobs: Jobs,
    programs: Programs,
    /// Every ready keeper knows the lease. False from when a keeper becomes ready until the lease
    /// is sent to it.
    is_attached: bool,
    /// Attempts accepted while a keeper or a resource was unavailable.
    waiting: Vec<Waiting>,
    staging: Staging,
    /// Workspaces of attempts whose reports are only in memory. The next agent may need them to
    /// determine the outcome again.
    unsettled: Vec<Workspace>,
    ended: Ended,
    quiesce: Vec<oneshot::Sender<()>>,
    drain: Option<Drain>,
}

/// A start request that may have to wait.
struct Waiting {
    start: StartTask,
    /// When the attempt is returned to the leader.
    until: Instant,
    /// The workspace, once the attempt's files are in it.
    staged: Option<WorkspaceGuard>,
}

struct Drain {
    /// When the remaining tasks are stopped; `None` after that.
    until: Option<Instant>,
    /// Taken when the drain completes.
    done: Option<oneshot::Sender<()>>,
}

impl Agent {
    /// Creates the agent. It does nothing until [`run`](Self::run) is called.
    pub(crate) fn new(mut setup: Setup, jobs: Jobs) -> Self {
        // Even after a report is committed, a keeper may still list its attempt, and an earlier
        // start request may still be in the queue.
        let mut ended = Ended::default();
        for dispatch in std::mem::take(&mut setup.journal.inherited) {
            ended.insert(&dispatch);
        }
        Self {
            setup,
            has_reconciled: false,
            attempts: RunningAttempts::default(),
            watched: JoinSet::new(),
            jobs,
            programs: Programs::default(),
            is_attached: false,
            waiting: Vec::new(),
            staging: Staging::default(),
            unsettled: Vec::new(),
            ended,
            quiesce: Vec::new(),
            drain: None,
        }
    }

    /// Runs until the session ends, then tells the keepers to kill all tasks and exit. After a
    /// detach, the keepers and their tasks keep running instead.
    pub(crate) async fn run(mut self, mut commands: mpsc::Receiver<AgentCommand>) {
        self.jobs.start_janitor();
        let is_detached = loop {
            let timer = self.next_timer();
            tokio::select! {
                command = commands.recv() => match command {
                    Some(AgentCommand::Detach) => break true,
                    Some(command) => self.handle_command(command).await,
                    None => break false,
                },
                said = self.setup.keepers.next() => self.handle_keeper_event(said).await,
                Some(finished) = self.watched.join_next() => match finished {
                    Ok(finished) => self.finish(finished),
                    // This is a bug, and the attempt's outcome is unknown, so crash. Running tasks
                    // are killed when the lease expires, or the next agent adopts them.
                    Err(error) => std::panic::resume_unwind(error.into_panic()),
                },
                event = self.jobs.next() => self.handle_job_event(event).await,
                Some(staged) = self.staging.next() => self.finish_staging(staged).await,
                Ok(()) = self.setup.shortage.changed() => self.handle_shortage().await,
                () = sleep_until(timer) => self.tick().await,
            }
            self.attach().await;
            self.replace_outdated_keepers().await;
            self.notify_waiters();
        };
        self.jobs.shut_down().await;
        // The logs must be flushed before a collector or the next agent continues them.
        self.watched.shutdown().await;
        self.setup.lease_handle.detach();
        if is_detached {
            tracing::info!(running = self.attempts.count(), "leaving tasks to the next agent");
            self.forget_settled().await;
        } else {
            self.setup.keepers.end().await;
        }
        self.staging.shut_down().await;
        if let Err(error) = self.setup.journal.close(&self.setup.outbox) {
            tracing::warn!(%error, "cannot close the outbox file");
        }
    }

    async fn handle_command(&mut self, command: AgentCommand) {
        match command {
            AgentCommand::Start(start) => {
                let until = Instant::now() + WAIT_MAX;
                self.grant_start(Waiting { start: *start, until, staged: None }).await;
            }
            AgentCommand::Stop(dispatch, reason) => self.stop(dispatch, reason).await,
            AgentCommand::Abandon(dispatch) => self.abandon(&dispatch).await,
            AgentCommand::Quiesce { all, done } => {
                self.jobs.drop_all();
                self.quiesce.push(done);
                self.quiesce(all).await;
            }
            AgentCommand::Detach => {} // Handled by the main loop.
            AgentCommand::Drain { patience, done } => {
                self.return_unstarted();
                self.jobs.drain(attempt::controls::Drain::Begun);
                let until = Some(Instant::now() + patience);
                self.drain = Some(Drain { until, done: Some(done) });
            }
        }
    }

    /// Kills the tasks that must not outlive the registration, or every task if `all` is set.
    async fn quiesce(&mut self, all: bool) {
        self.return_unstarted();
        let running = self.attempts.mark_killed(all);
        if running == 0 {
            return;
        }
        tracing::warn!(running, "the worker is no longer registered; killing running tasks");
        self.order(OnMasterLoss::Stop, &KeeperRequest::KillAll).await;
        if all {
            self.order(OnMasterLoss::Continue, &KeeperRequest::KillAll).await;
        }
    }

    async fn grant_start(&mut self, waiting: Waiting) {
        let dispatch = waiting.start.dispatch;
        self.start(waiting).await;
        if !self.is_in_progress(&dispatch) {
            // Wake readers of a log that will never be written.
            self.setup.host.logs.end(dispatch.task, dispatch.attempt);
        }
    }

    /// Starts an attempt, if rule R6 allows it and it was not started before.
    async fn start(&mut self, Waiting { mut start, until, staged }: Waiting) {
        let dispatch = start.dispatch;
        if let Err(refusal) = self.setup.lease_handle.admits(&dispatch) {
            if refusal == Refusal::Earlier && start.on_master_loss == OnMasterLoss::Continue {
                self.disown(dispatch);
            } else {
                tracing::info!(%dispatch, %refusal, "attempt not started");
            }
            return;
        }
        if self.knows(&dispatch) {
            tracing::debug!(%dispatch, "ignoring duplicate start request");
            return;
        }
        if self.drain.is_some() && self.ended.admits(&dispatch) {
            tracing::info!(%dispatch, "worker is stopping; returning the attempt");
            self.report_outcome(dispatch, Outcome::Returned, Usage::default());
            return;
        }
        let is_driver = crate::remote::starts_spark_driver(&start, &self.setup.host.attempts);
        if let Some(order) = start.job.0.take_if(|order| !is_driver && !order.starts_process()) {
            return self.start_job(start, *order);
        }
        let staged = if self.fit_grace(&mut start).await { staged } else { None };
        let refusal = if self.attempts.has(dispatch.task) {
            Some("another attempt of the task is still running")
        } else if !self.ended.admits(&dispatch) {
            Some("the fencing token is not newer than that of the previous attempt")
        } else if self.attempts.count() + self.waiting.len() + self.staging.count()
            >= self.setup.slots
        {
            Some("all slots are in use")
        } else {
            None
        };
        if let Some(reason) = refusal {
            tracing::error!(%dispatch, reason, "refusing to start the attempt");
            self.report_outcome(dispatch, Outcome::Lost, Usage::default());
        } else if !self.setup.keepers.provide(start.on_master_loss)
            || !self.is_attached
            || self.setup.shortage.borrow().is_some()
        {
            self.waiting.push(Waiting { start, until, staged });
        } else {
            self.stage_or_launch(start, staged).await;
        }
    }

    /// Reports an attempt of an earlier registration as lost, unless its result is still to come.
    /// Such an attempt has `on_master_loss: continue`, so the cluster keeps waiting for it. A cluster
    /// that has the result ignores this report, but a restore may have removed the result.
    fn disown(&mut self, dispatch: Dispatch) {
        if !self.is_in_progress(&dispatch) && !self.setup.outbox.send_again(&dispatch) {
            tracing::warn!(%dispatch, "attempt lost: it should have continued and is not here");
            self.report_outcome(dispatch, Outcome::Lost, Usage::default());
        }
    }

    /// Returns whether this exact attempt is running or has run. Resends its report if that is not
    /// committed yet.
    fn knows(&self, dispatch: &Dispatch) -> bool {
        self.is_in_progress(dispatch)
            || self.setup.outbox.send_again(dispatch)
            || self.ended.is(dispatch)
    }

    /// Returns whether this exact attempt is running, being staged or waiting to start.
    fn is_in_progress(&self, dispatch: &Dispatch) -> bool {
        self.attempts.key_of(dispatch).is_some()
            || self.jobs.has(dispatch)
            || self.staging.has(dispatch)
            || self.waiting.iter().any(|waiting| waiting.start.dispatch == *dispatch)
    }

    async fn launch(&mut self, start: StartTask, staged: Option<WorkspaceGuard>) {
        let (dispatch, of, begun) = (start.dispatch, start.on_master_loss, Instant::now());
        // This start makes the keeper forget finished attempts, so persist their reports first.
        if let Err(error) = self.catch_up() {
            return self.put_back(dispatch, &error);
        }
        let (key, abilities) = (self.attempts.new_key(), self.setup.keepers.abilities(of));
        let Prepared { mut spawn, pipes, attempt } =
            match attempt::prepare(start, staged, key, abilities, &self.setup.host) {
                Ok(prepared) => prepared,
                Err(super::error::Refusal::Task(reason)) => {
                    tracing::info!(%dispatch, %reason, "cannot start the attempt");
                    self.report_outcome(dispatch, Outcome::Broken { reason }, Usage::default());
                    return;
                }
                Err(super::error::Refusal::Machine(error)) => {
                    return self.put_back(dispatch, &error);
                }
            };
        let fds: Vec<_> = pipes.iter().map(AsFd::as_fd).chain(attempt.pipes()).collect();
        // The workspaces of these attempts are reused from here on, so a later agent must not learn
        // of the attempts and clean those workspaces.
        let settled = self.attempts.take_settled(of);
        spawn.forget.clone_from(&settled);
        let sent = self.setup.keepers.send(of, &KeeperRequest::Start(spawn), &fds).await;
        drop(fds);
        drop(pipes);
        self.setup.counters.took(begun.elapsed());
        tracing::debug!(%dispatch, "starting attempt");
        self.watch(key, attempt);
        let Err(error) = sent else { return };
        self.attempts.put_back_settled(of, settled);
        let departure = self.not_sent(&dispatch, &error);
        self.attempts.notify_termination(key, departure);
    }

    /// Classifies a failure to send a start order to the keeper.
    fn not_sent(&self, dispatch: &Dispatch, error: &io::Error) -> Termination {
        use ErrorKind::{BrokenPipe, ConnectionReset, NotConnected, TimedOut};
        if error.kind() == ErrorKind::ArgumentListTooLong {
            return Termination::Refused(error.to_string());
        }
        // A lost or stopped keeper does not indicate a resource shortage.
        if !matches!(error.kind(), BrokenPipe | ConnectionReset | NotConnected | TimedOut) {
            self.back_off(dispatch, &error.to_string());
        }
        Termination::NotBegun
    }

    /// Returns an attempt that this machine cannot start to the leader.
    fn put_back(&mut self, dispatch: Dispatch, error: &io::Error) {
        self.back_off(&dispatch, &error.to_string());
        self.report_outcome(dispatch, Outcome::Returned, Usage::default());
    }

    fn watch(&mut self, key: Key, attempt: Attempt) {
        let departure = self.attempts.begin(key, &attempt);
        let leader = Arc::clone(&self.jobs.services().requests);
        self.watched.spawn(platform::task(attempt.supervise(departure, leader)));
        self.setup.counters.started(self.running());
    }

    /// Adopts a task that an earlier agent started.
    async fn take_over(
        &mut self,
        (key, of): (Key, OnMasterLoss),
        memo: &[u8],
        exit: Option<Exit>,
        pipes: Vec<OwnedFd>,
    ) {
        // The earlier agent may have reported this attempt and exited before it could tell the
        // keeper to forget it.
        let is_known = self.attempts.confirm(key)
            || attempt::dispatch_of(memo).is_ok_and(|dispatch| self.knows(&dispatch));
        if !is_known {
            match attempt::take_over(memo, of, pipes, &self.setup.host) {
                Ok(attempt) => {
                    tracing::info!(dispatch = %attempt.dispatch(), "attempt taken over");
                    self.watch(key, attempt);
                }
                // An unidentified task could be started a second time, so kill everything.
                Err(reason) => {
                    tracing::error!(?key, reason, "cannot adopt a task; dropping the lease");
                    let cleared = self.setup.keepers.clear(of).await;
                    warn_if_unsent(cleared);
                    self.setup.lease_handle.drop_inherited();
                }
            }
        }
        if let Some(exit) = exit {
            self.attempts.exited(of, exit);
        }
    }

    /// Stops an attempt, or makes sure that it never starts.
    async fn stop(&mut self, dispatch: Dispatch, reason: StopReason) {
        if self.jobs.stop(&dispatch, reason) {
            return;
        }
        if let Some(key) = self.attempts.key_of(&dispatch) {
            tracing::info!(%dispatch, ?reason, "stopping attempt");
            let grace = match reason {
                StopReason::CancelledWithin(grace) => grace,
                StopReason::Cancelled | StopReason::TimedOut | StopReason::Preempted => {
                    self.setup.kill_after
                }
            };
            self.stop_if_running(key, grace).await;
            return;
        }
        let waiting = self.waiting.extract_if(.., |waiting| waiting.start.dispatch == dispatch);
        if waiting.count() > 0 || self.staging.remove(&dispatch).is_some() {
            self.setup.host.logs.end(dispatch.task, dispatch.attempt);
        }
        match self.setup.lease_handle.admits(&dispatch) {
            Err(Refusal::Earlier) => return self.disown(dispatch),
            _ if self.knows(&dispatch) || !self.ended.admits(&dispatch) => return,
            Ok(()) => {}
            Err(refusal) => {
                tracing::info!(%dispatch, %refusal, "ignoring stop request");
                return;
            }
        }
        tracing::info!(%dispatch, ?reason, "attempt stopped before it started");
        self.report_outcome(dispatch, Outcome::Stopped, Usage::default());
    }

    async fn stop_if_running(&mut self, key: Key, grace: DurationMs) {
        if let Some(of) = self.attempts.stop(key, grace) {
            self.order(of, &KeeperRequest::Stop { key, grace }).await;
        }
    }

    /// Handles an attempt that has finished and whose log and artifacts are written.
    fn finish(&mut self, finished: Finished) {
        let Finished { dispatch, outcome, usage, is_job_over, workspace } = finished;
        let is_asked_for = self.attempts.end(&dispatch);
        let files = self.setup.host.logs.end(dispatch.task, dispatch.attempt);
        self.setup.counters.ended(self.running());
        tracing::debug!(%dispatch, ?outcome, "attempt finished");
        // The next registration marks a killed attempt as lost. Any other result must precede it.
        if is_asked_for || !matches!(outcome, Outcome::Lost | Outcome::Stopped) {
            let report = attempt::job_report(dispatch, outcome, usage, is_job_over, files);
            self.report(dispatch, &report);
        } else {
            self.ended.insert(&dispatch);
        }
        if self.setup.journal.is_behind() {
            self.unsettled.push(workspace);
        } else {
            self.setup.host.workspaces.put_back(workspace);
        }
    }

    /// Reports the outcome of an attempt and prevents it from starting again.
    fn report_outcome(&mut self, dispatch: Dispatch, outcome: Outcome, usage: Usage) {
        self.report(dispatch, &attempt::report(dispatch, outcome, usage));
    }

    /// Queues a report and returns its sequence number.
    fn report(&mut self, dispatch: Dispatch, report: &ReportTask) -> u64 {
        self.ended.insert(&dispatch);
        self.setup.journal.report(&self.setup.outbox, report)
    }

    /// Resumes work after a resource shortage has ended.
    async fn handle_shortage(&mut self) {
        if self.setup.shortage.borrow_and_update().is_some() {
            return;
        }
        if let Err(error) = self.catch_up() {
            tracing::warn!(%error, "cannot save reports to disk; keeping them in memory");
        }
        self.grant_waiting().await;
    }

    /// Persists the reports that are only in memory.
    fn catch_up(&mut self) -> io::Result<()> {
        self.setup.journal.catch_up(&self.setup.outbox)?;
        for workspace in self.unsettled.drain(..) {
            self.setup.host.workspaces.put_back(workspace);
        }
        Ok(())
    }

    async fn handle_keeper_event(&mut self, (of, event, fds): Received) {
        if self.handle_program_event(of, &event).await {
            return;
        }
        match event {
            KeeperEvent::Welcome { .. } => self.attempts.mark_unconfirmed(of),
            KeeperEvent::Held { key, memo, exit } => {
                self.take_over((key, of), &memo.0, exit, fds).await;
            }
            KeeperEvent::Over { epoch } => {
                tracing::warn!(%epoch, "the lease has expired");
                self.setup.lease_handle.expire(epoch);
            }
            KeeperEvent::Ready => self.reconcile(of).await,
            KeeperEvent::Exited(exit) => self.attempts.exited(of, exit),
            KeeperEvent::Refused { key, reason } => {
                self.attempts.notify_termination(key, Termination::Refused(reason))
            }
            KeeperEvent::Late { key } => {
                self.attempts.notify_termination(key, Termination::NotBegun)
            }
            KeeperEvent::Unable { key, reason } => {
                if let Some(dispatch) = self.attempts.by_key(key) {
                    self.back_off(&dispatch, &reason);
                }
                self.attempts.notify_termination(key, Termination::NotBegun);
            }
        }
    }

    /// Pauses new starts for a while, because this machine is short of resources.
    fn back_off(&self, dispatch: &Dispatch, reason: &str) {
        tracing::error!(%dispatch, reason, "this machine cannot start the attempt; returning it");
        // A full channel means that a failure is already pending.
        let _ = self.setup.failures.try_send(());
    }

    /// Handles the end of a keeper's task list. Any task that it did not list is lost.
    async fn reconcile(&mut self, of: OnMasterLoss) {
        for key in self.attempts.unconfirmed(of) {
            self.attempts.notify_termination(key, Termination::KeeperLost);
        }
        for stop in self.attempts.stops(of) {
            self.order(of, &stop).await;
        }
        self.is_attached = false;
    }

    /// Sends the lease to the ready keepers and lets attempts start. The first time, this waits
    /// until every keeper has listed its tasks.
    ///
    /// Attempts that a keeper lost must be reported first. Once a replacement keeper holds the
    /// lease, the next agent would mistake it for the keeper that was lost.
    async fn attach(&mut self) {
        if self.is_attached || self.attempts.has_unconfirmed() {
            return;
        }
        let may_begin = match self.has_reconciled {
            true => self.catch_up().is_ok(),
            false => self.setup.keepers.are_ready(),
        };
        if !may_begin {
            return;
        }
        if !self.has_reconciled {
            self.report_saved();
            self.forget_settled().await;
        }
        let keepers = &self.setup.keepers;
        self.setup.host.isolator.set_abilities(keepers.common_abilities());
        if let Some(term) = keepers.term().filter(|_| !self.has_reconciled) {
            self.setup.lease_handle.inherit(term);
        }
        (self.has_reconciled, self.is_attached) = (true, true);
        self.setup.lease_handle.attach(keepers.sender());
        if let Some(containment) = keepers.containment() {
            self.setup.ready.send_replace(Some(containment));
        }
        self.grant_waiting().await;
    }

    async fn order(&mut self, of: OnMasterLoss, request: &KeeperRequest) {
        warn_if_unsent(self.setup.keepers.send(of, request, &[]).await);
    }
}

fn warn_if_unsent(ordered: io::Result<()>) {
    if let Err(error) = ordered {
        tracing::warn!(%error, "cannot send an order to the keeper");
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => pending().await,
    }
}
