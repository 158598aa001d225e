//! The agent: decides what runs on this worker.
//!
//! The agent has its own thread, which may block on the disk, so a slow disk never delays the
//! session's lease renewals. It turns orders, exits and timers into events for its
//! [table of attempts](crate::lifecycle), and takes the actions that the table returns.

mod actions;
mod command;
mod jobs;
mod keepers;
mod launch;
mod programs;
mod results;
mod staging;
mod timers;

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use quorate_model::{Containment, Dispatch, DurationMs, StopReason};
use quorate_runtime::protocol::messages::StartTask;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::attempt::{self, Finished, Host, WorkspaceGuard};
use super::keeper::{Keepers, Termination};
use super::lease_handle::LeaseHandle;
use super::lifecycle::{Event, Table};
use super::outbox::{Journal, Outbox};
use super::pressure::Shortage;
use super::starts::Starts;
use super::status::Counters;
use crate::workspace::Workspace;
use programs::Programs;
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
    /// The duration of a new lease, if this process decides it.
    pub(crate) lease: Option<DurationMs>,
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
    /// Decides whether an attempt may still begin.
    pub(crate) starts: Arc<Starts>,
}

/// See the [module](self). Only `table` decides about an attempt. The other fields hold its data.
pub(crate) struct Agent {
    setup: Setup,
    table: Table,
    /// The keepers have listed everything that earlier agents left, so attempts may start. From
    /// then on this agent's view of the lease is newer than the keepers'.
    has_reconciled: bool,
    watchers: BTreeMap<Dispatch, Watcher>,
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
    quiesce: Vec<oneshot::Sender<()>>,
    drain: Option<Drain>,
}

/// The controls of the async task that captures a process's output and determines its outcome.
struct Watcher {
    /// Taken when the process is gone.
    departure: Option<oneshot::Sender<Termination>>,
    interrupt: CancellationToken,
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
        Self {
            table: Table::new(setup.slots, std::mem::take(&mut setup.journal.inherited)),
            setup,
            has_reconciled: false,
            watchers: BTreeMap::new(),
            watched: JoinSet::new(),
            jobs,
            programs: Programs::default(),
            is_attached: false,
            waiting: Vec::new(),
            staging: Staging::default(),
            unsettled: Vec::new(),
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
                    Ok(finished) => self.finish(finished).await,
                    // This is a bug, and the attempt's outcome is unknown, so crash. Running tasks
                    // are killed when the lease expires, or the next agent adopts them.
                    Err(error) => std::panic::resume_unwind(error.into_panic()),
                },
                event = self.jobs.next() => self.handle_job_event(event).await,
                Some(staged) = self.staging.next() => self.finish_staging(staged).await,
                Ok(()) = self.setup.shortage.changed() => self.handle_shortage().await,
                () = sleep_until(timer) => self.tick().await,
                () = self.setup.starts.poke.notified() => {}
            }
            self.return_withdrawn().await;
            self.attach().await;
            self.replace_outdated_keepers().await;
            self.notify_waiters();
            self.setup.starts.count_turn();
        };
        self.jobs.shut_down().await;
        // The logs must be flushed before a collector or the next agent continues them.
        self.watched.shutdown().await;
        self.setup.lease_handle.detach();
        if is_detached {
            // A late successor could not tell that the unstarted attempts never began.
            self.apply(Event::Drain).await;
            tracing::info!(running = self.table.running(), "leaving tasks to the next agent");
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
                self.start(Waiting { start: *start, until, staged: None }, Event::Start).await;
            }
            AgentCommand::Stop(dispatch, reason) => {
                tracing::info!(%dispatch, ?reason, "stopping attempt");
                let (grace, lease) =
                    (self.grace(reason), self.setup.lease_handle.admits(&dispatch));
                self.apply(Event::Stop { dispatch, grace, lease }).await;
            }
            AgentCommand::Abandon(dispatch) => {
                self.jobs.abandon(&dispatch);
                // A `sql` task is a local process.
                self.apply(Event::Abandon(dispatch, self.setup.kill_after)).await;
            }
            AgentCommand::Quiesce { all, done } => {
                self.jobs.drop_all();
                self.quiesce.push(done);
                self.apply(Event::Quiesce { all }).await;
            }
            AgentCommand::Kill { attempts, done } => {
                self.quiesce.push(done);
                for dispatch in attempts {
                    if !self.table.is_process(&dispatch) {
                        self.setup.starts.forget(&dispatch);
                    }
                    self.apply(Event::Condemn(dispatch)).await;
                }
            }
            AgentCommand::Detach => {} // Handled by the main loop.
            AgentCommand::Drain { patience, done } => {
                self.apply(Event::Drain).await;
                self.jobs.drain(attempt::controls::Drain::Begun);
                let until = Some(Instant::now() + patience);
                self.drain = Some(Drain { until, done: Some(done) });
            }
        }
    }

    /// Returns the time between the request to stop and the kill.
    fn grace(&self, reason: StopReason) -> DurationMs {
        match reason {
            StopReason::CancelledWithin(grace) => grace,
            StopReason::Cancelled | StopReason::TimedOut | StopReason::Preempted => {
                self.setup.kill_after
            }
        }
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

    /// Pauses new starts for a while, because this machine is short of resources.
    fn back_off(&self, dispatch: &Dispatch, reason: &str) {
        tracing::error!(%dispatch, reason, "this machine cannot start the attempt; returning it");
        // A full channel means that a failure is already pending.
        let _ = self.setup.failures.try_send(());
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => pending().await,
    }
}
