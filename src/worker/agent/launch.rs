//! Takes an attempt from its start order to its keeper.

use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::sync::Arc;

use quorate_model::workflow::OnMasterLoss;
use quorate_model::{Dispatch, Outcome};
use quorate_raft::platform;
use quorate_runtime::protocol::messages::StartTask;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Agent, Waiting, Watcher};
use crate::attempt::{self, Attempt, Prepared, WorkspaceGuard};
use crate::error::Refusal;
use crate::keeper::{KeeperRequest, Termination};
use crate::lifecycle::{Begin, Event, Order};

impl Agent {
    /// Puts a start order before the table, as a new one or after a wait.
    pub(super) async fn start(&mut self, waiting: Waiting, event: fn(Order) -> Event) {
        let Waiting { mut start, until, staged } = waiting;
        let dispatch = start.dispatch;
        let order = Order {
            dispatch,
            lease: self.setup.lease_handle.admits(&dispatch),
            is_lasting: start.on_master_loss == OnMasterLoss::Continue,
            is_withdrawn: self.setup.starts.is_withdrawn(&dispatch),
            lent_slots: start.project.as_ref().map_or(0, |it| *it.lent_slots as usize),
            is_job: start.job.as_ref().is_some_and(|job| !job.starts_process())
                && !crate::remote::starts_spark_driver(&start, &self.setup.host.attempts),
        };
        let Some(begin) = self.apply(event(order)).await else { return };
        if let Some(job) = start.job.0.take_if(|_| begin == Begin::Drive) {
            return self.start_job(start, *job).await;
        }
        let staged = if self.fit_grace(&mut start).await { staged } else { None };
        if !self.setup.keepers.is_ready(start.on_master_loss)
            || !self.is_attached
            || self.setup.shortage.borrow().is_some()
        {
            self.waiting.push(Waiting { start, until, staged });
        } else {
            self.stage_or_launch(start, staged).await;
        }
    }

    pub(super) async fn launch(&mut self, start: StartTask, staged: Option<WorkspaceGuard>) {
        let (dispatch, of, begun) = (start.dispatch, start.on_master_loss, Instant::now());
        // This start makes the keeper forget finished attempts, so persist their reports first.
        if let Err(error) = self.catch_up() {
            return self.put_back(dispatch, &error).await;
        }
        let (key, abilities) = (self.table.new_key(), self.setup.keepers.abilities(of));
        let Prepared { mut spawn, pipes, attempt } =
            match attempt::prepare(start, staged, key, abilities, &self.setup.host) {
                Ok(prepared) => prepared,
                Err(Refusal::Task(reason)) => {
                    self.apply(Event::Refuse(dispatch, Outcome::Broken { reason })).await;
                    return;
                }
                Err(Refusal::Machine(error)) => return self.put_back(dispatch, &error).await,
            };
        let launched = self.apply(Event::Launch { dispatch, key, of }).await;
        let Some(Begin::Spawn { forget }) = launched else { return };
        let failure = if self.setup.starts.claim(dispatch) {
            spawn.forget.clone_from(&forget);
            let fds: Vec<_> = pipes.iter().map(AsFd::as_fd).chain(attempt.pipes()).collect();
            let sent = self.setup.keepers.send(of, &KeeperRequest::Start(spawn), &fds).await;
            self.setup.counters.took(begun.elapsed());
            tracing::debug!(%dispatch, "starting attempt");
            sent.err().map(|error| self.not_sent(&dispatch, &error))
        } else {
            Some(Termination::NotBegun)
        };
        drop(pipes);
        self.watch(attempt);
        if let Some(termination) = failure {
            self.apply(Event::Unsent(of, forget)).await;
            self.apply(Event::Gone { of, key, termination }).await;
        }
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
    pub(super) async fn put_back(&mut self, dispatch: Dispatch, error: &io::Error) {
        self.back_off(&dispatch, &error.to_string());
        self.apply(Event::Refuse(dispatch, Outcome::Returned)).await;
    }

    pub(super) fn watch(&mut self, attempt: Attempt) {
        let (sender, departure) = oneshot::channel();
        let watcher = Watcher { departure: Some(sender), interrupt: attempt.interrupt() };
        self.watchers.insert(attempt.dispatch(), watcher);
        let leader = Arc::clone(&self.jobs.services().requests);
        self.watched.spawn(platform::task(attempt.supervise(departure, leader)));
        self.setup.counters.started(self.table.running());
    }
}
