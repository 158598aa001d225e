//! The agent: decides what runs on this worker.
//!
//! It lives on a thread of its own, which may wait for the disk, so that the session can
//! renew the lease whatever the disk does. All about attempts is here: which live, which
//! have ended, what is to be told. What may be told to start is judged by rule R6.

mod ended;
mod living;
mod wish;

use std::future::pending;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use quorate_model::workflow::OnMasterLoss;
use quorate_model::{Containment, Dispatch, DurationMs, Outcome, StopReason, Usage, mutant};
use quorate_raft::machine;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::attempt::{self, Attempt, Departure, Finished, Host, Prepared, Workspace};
use super::keeper::{Exit, Keepers, Key, Note, Order, Said};
use super::lease::Refusal;
use super::outbox::{Journal, Outbox};
use super::room::Lack;
use super::standing::Standing;
use super::status::Counters;
use crate::protocol::StartTask;
use ended::Ended;
use living::Living;

pub(crate) use wish::Wish;

/// How long what was accepted may wait for its keeper, or for room, before it is handed back: longer
/// than either takes where all is well.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// How the agent is set up.
pub(crate) struct Setup {
    /// How many attempts at once.
    pub(crate) slots: usize,
    /// Who starts tasks.
    pub(crate) keepers: Keepers,
    /// How long a task may take to end once it was asked to.
    pub(crate) kill_after: DurationMs,
    /// What attempts share.
    pub(crate) host: Host,
    /// The registration.
    pub(crate) standing: Arc<Standing>,
    /// Where reports go.
    pub(crate) outbox: Arc<Outbox>,
    /// Its file.
    pub(crate) journal: Journal,
    /// Told how tasks are contained once a keeper is ready.
    pub(crate) ready: watch::Sender<Option<Containment>>,
    /// What is missing for new work.
    pub(crate) lack: watch::Receiver<Option<Lack>>,
    /// Told of each start that this machine did not allow.
    pub(crate) failures: mpsc::Sender<()>,
    /// Told what happens.
    pub(crate) counters: Arc<Counters>,
}

/// See the [module](self).
pub(crate) struct Agent {
    setup: Setup,
    /// The keepers have told all that earlier agents had left, and work may begin. What this agent
    /// knows of the lease is newer from then on.
    has_begun: bool,
    living: Living,
    watched: JoinSet<Finished>,
    /// Those that were ready know the lease. Not so from when one gets ready until it is told.
    is_attached: bool,
    /// Accepted while there was no keeper, or no room.
    waiting: Vec<Waiting>,
    /// Of attempts whose reports are in memory only: the next agent may have to judge them again.
    unsettled: Vec<Workspace>,
    ended: Ended,
    quiesce: Vec<oneshot::Sender<()>>,
    drain: Option<Drain>,
}

/// An order to start, that may have to wait.
struct Waiting {
    start: StartTask,
    /// When it is handed back.
    until: Instant,
}

struct Drain {
    /// When what still runs is stopped; `None` once that was done.
    until: Option<Instant>,
    /// Taken when it is answered.
    done: Option<oneshot::Sender<()>>,
}

impl Agent {
    /// Sets it up; nothing happens before [`run`](Self::run).
    pub(crate) fn new(setup: Setup) -> Self {
        Self {
            setup,
            has_begun: false,
            living: Living::default(),
            watched: JoinSet::new(),
            is_attached: false,
            waiting: Vec::new(),
            unsettled: Vec::new(),
            ended: Ended::default(),
            quiesce: Vec::new(),
            drain: None,
        }
    }

    /// Works until the session has gone; then has the keeper kill what runs and end, unless it
    /// was told to leave it running.
    pub(crate) async fn run(mut self, mut wishes: mpsc::Receiver<Wish>) {
        let is_detached = loop {
            let timer = self.next_timer();
            tokio::select! {
                wish = wishes.recv() => match wish {
                    Some(Wish::Detach) => break true,
                    Some(wish) => self.grant(wish).await,
                    None => break false,
                },
                said = self.setup.keepers.next() => self.heed(said).await,
                Some(finished) = self.watched.join_next() => match finished {
                    Ok(finished) => self.finish(finished),
                    // A fault of ours, and nobody can tell how the attempt ended: better to
                    // fall over. What runs ends with the lease, or is taken over.
                    Err(error) => std::panic::resume_unwind(error.into_panic()),
                },
                Ok(()) = self.setup.lack.changed() => self.heed_room().await,
                () = sleep_until(timer) => self.tick().await,
            }
            self.attach().await;
            self.answer_who_waits();
        };
        self.setup.standing.detach();
        if is_detached {
            tracing::info!(running = self.living.count(), "leaving what runs to the next agent");
            self.forget_settled().await;
        } else {
            self.setup.keepers.end().await;
        }
        if let Err(error) = self.setup.journal.close(&self.setup.outbox) {
            tracing::warn!(%error, "the outbox cannot be closed");
        }
    }

    async fn grant(&mut self, wish: Wish) {
        match wish {
            Wish::Start(start) => {
                let until = Instant::now() + WAIT_MAX;
                self.grant_start(Waiting { start: *start, until }).await;
            }
            Wish::Stop(dispatch, reason) => self.stop(dispatch, reason).await,
            Wish::Quiesce { all, done } => {
                self.quiesce.push(done);
                self.quiesce(all).await;
            }
            Wish::Detach => {} // It ends the loop.
            Wish::Drain { patience, done } => {
                self.hand_back_waiting(|_| true);
                let until = Some(Instant::now() + patience);
                self.drain = Some(Drain { until, done: Some(done) });
            }
        }
    }

    /// Kills what must not outlive the registration, or everything.
    async fn quiesce(&mut self, all: bool) {
        self.hand_back_waiting(|_| true);
        let running = self.living.condemn(all);
        if running == 0 {
            return;
        }
        tracing::warn!(running, "killing what runs: no registration");
        self.order(OnMasterLoss::Stop, &Order::KillAll).await;
        if all {
            self.order(OnMasterLoss::Continue, &Order::KillAll).await;
        }
    }

    async fn grant_start(&mut self, waiting: Waiting) {
        let dispatch = waiting.start.dispatch;
        self.start(waiting).await;
        if !self.is_under_way(&dispatch) {
            // Nobody waits for a log that will not be written.
            self.setup.host.logs.end(dispatch.task, dispatch.attempt);
        }
    }

    /// Starts an attempt, if rule R6 allows it and it was not started before.
    async fn start(&mut self, Waiting { start, until }: Waiting) {
        let dispatch = start.dispatch;
        if let Err(refusal) = self.setup.standing.admits(&dispatch) {
            if refusal == Refusal::Earlier && start.on_master_loss == OnMasterLoss::Continue {
                self.disown(dispatch);
            } else {
                tracing::info!(%dispatch, %refusal, "not started");
            }
            return;
        }
        if self.knows(&dispatch) && !mutant::is("M24") {
            tracing::debug!(%dispatch, "already started");
            return;
        }
        if self.drain.is_some() && self.ended.admits(&dispatch) {
            tracing::info!(%dispatch, "handed back: this worker is stopping");
            self.tell(dispatch, Outcome::Returned, Usage::default());
            return;
        }
        let refusal = if self.living.has(dispatch.task) {
            Some("another attempt of the task is alive")
        } else if !self.ended.admits(&dispatch) {
            Some("its token is not newer than the last")
        } else if self.living.count() + self.waiting.len() >= self.setup.slots {
            Some("every slot is taken")
        } else {
            None
        };
        if let Some(reason) = refusal {
            tracing::error!(%dispatch, reason, "refused to start");
            self.tell(dispatch, Outcome::Lost, Usage::default());
        } else if !self.setup.keepers.provide(start.on_master_loss)
            || !self.is_attached
            || self.setup.lack.borrow().is_some()
        {
            self.waiting.push(Waiting { start, until });
        } else {
            self.launch(start).await;
        }
    }

    /// Says of an attempt of an earlier registration that it is not here, unless it is. It would have
    /// gone on without a leader, and the log waits for its end.
    fn disown(&mut self, dispatch: Dispatch) {
        if !self.knows(&dispatch) || mutant::is("M26") {
            tracing::warn!(%dispatch, "it was to go on without a leader, and is not here");
            self.tell(dispatch, Outcome::Lost, Usage::default());
        }
    }

    /// Whether this very attempt runs, or ran. If its report is not recorded, sends it again.
    fn knows(&self, dispatch: &Dispatch) -> bool {
        self.is_under_way(dispatch)
            || self.setup.outbox.send_again(dispatch)
            || self.ended.is(dispatch)
    }

    /// Whether this very attempt runs, or will.
    fn is_under_way(&self, dispatch: &Dispatch) -> bool {
        self.living.key_of(dispatch).is_some()
            || self.waiting.iter().any(|waiting| waiting.start.dispatch == *dispatch)
    }

    /// What has not begun may begin elsewhere.
    fn hand_back_waiting(&mut self, is_due: impl Fn(&Waiting) -> bool) {
        let due: Vec<Waiting> = self.waiting.extract_if(.., |waiting| is_due(waiting)).collect();
        for Waiting { start, .. } in due {
            tracing::info!(dispatch = %start.dispatch, "handed back: it has not begun");
            self.setup.host.logs.end(start.dispatch.task, start.dispatch.attempt);
            self.tell(start.dispatch, Outcome::Returned, Usage::default());
        }
    }

    async fn launch(&mut self, start: StartTask) {
        let (dispatch, of, begun) = (start.dispatch, start.on_master_loss, Instant::now());
        // What has ended is forgotten with this start, so it must be told for good.
        if let Err(error) = self.catch_up() {
            return self.give_back(dispatch, &error);
        }
        let key = self.living.new_key();
        let Prepared { mut spawn, pipes, attempt } =
            match attempt::prepare(start, key, &self.setup.host) {
                Ok(prepared) => prepared,
                Err(attempt::Refusal::Task(reason)) => {
                    tracing::info!(%dispatch, %reason, "cannot be started");
                    self.tell(dispatch, Outcome::Broken { reason }, Usage::default());
                    return;
                }
                Err(attempt::Refusal::Machine(error)) => return self.give_back(dispatch, &error),
            };
        let fds: Vec<_> = pipes.iter().map(AsFd::as_fd).chain(attempt.pipes()).collect();
        // What these had is lent again from here on: an agent that comes next must not clear it.
        let settled = self.living.take_settled(of);
        spawn.forget.clone_from(&settled);
        let sent = self.setup.keepers.send(of, &Order::Start(spawn), &fds).await;
        drop(fds);
        drop(pipes);
        self.setup.counters.took(begun.elapsed());
        tracing::debug!(%dispatch, "starting");
        self.watch(key, attempt);
        let Err(error) = sent else { return };
        self.living.put_back_settled(of, settled);
        let departure = self.not_sent(&dispatch, &error);
        self.living.depart(key, departure);
    }

    /// What becomes of an attempt that its keeper was not given.
    fn not_sent(&self, dispatch: &Dispatch, error: &io::Error) -> Departure {
        use ErrorKind::{BrokenPipe, ConnectionReset, NotConnected, TimedOut};
        if error.kind() == ErrorKind::ArgumentListTooLong {
            return Departure::Refused(error.to_string());
        }
        // A keeper that is lost or stopped is no fault of the machine.
        if !matches!(error.kind(), BrokenPipe | ConnectionReset | NotConnected | TimedOut) {
            self.rest(dispatch, &error.to_string());
        }
        Departure::NotBegun
    }

    /// Hands an attempt back that this machine cannot start.
    fn give_back(&mut self, dispatch: Dispatch, error: &io::Error) {
        self.rest(&dispatch, &error.to_string());
        self.tell(dispatch, Outcome::Returned, Usage::default());
    }

    fn watch(&mut self, key: Key, attempt: Attempt) {
        let departure = self.living.begin(key, attempt.dispatch(), attempt.on_master_loss());
        self.watched.spawn(machine::task(attempt.watch(departure)));
        self.setup.counters.started(self.living.count());
    }

    /// Takes over a task that an earlier agent had started.
    async fn take_over(
        &mut self,
        (key, of): (Key, OnMasterLoss),
        memo: &[u8],
        exit: Option<Exit>,
        pipes: Vec<OwnedFd>,
    ) {
        // One may have ended for the earlier agent too, which had no time to say so.
        let is_known = self.living.confirm(key)
            || attempt::dispatch_of(memo).is_ok_and(|dispatch| self.knows(&dispatch));
        if !is_known {
            match attempt::take_over(memo, of, pipes, &self.setup.host) {
                Ok(attempt) => {
                    tracing::info!(dispatch = %attempt.dispatch(), "taken over");
                    self.watch(key, attempt);
                }
                // Nobody can tell what it is, so nobody could tell that it runs already.
                Err(reason) => {
                    tracing::error!(?key, reason, "a task cannot be taken over: all is given up");
                    let cleared = self.setup.keepers.clear(of).await;
                    warn_of_deaf_keeper(cleared);
                    self.setup.standing.forsake();
                }
            }
        }
        if let Some(exit) = exit {
            self.living.exited(of, exit);
        }
    }

    /// Stops an attempt, or sees to it that it never begins.
    async fn stop(&mut self, dispatch: Dispatch, reason: StopReason) {
        if let Some(key) = self.living.key_of(&dispatch) {
            tracing::info!(%dispatch, ?reason, "stopping");
            let grace = match reason {
                StopReason::CancelledWithin(grace) => grace,
                StopReason::Cancelled | StopReason::TimedOut | StopReason::Preempted => {
                    self.setup.kill_after
                }
            };
            self.stop_living(key, grace).await;
            return;
        }
        if self.waiting.extract_if(.., |waiting| waiting.start.dispatch == dispatch).count() > 0 {
            self.setup.host.logs.end(dispatch.task, dispatch.attempt);
        }
        if self.knows(&dispatch) || !self.ended.admits(&dispatch) {
            return;
        }
        match self.setup.standing.admits(&dispatch) {
            Ok(()) => {}
            Err(Refusal::Earlier) => return self.disown(dispatch),
            Err(refusal) => {
                tracing::info!(%dispatch, %refusal, "nothing to stop");
                return;
            }
        }
        tracing::info!(%dispatch, ?reason, "stopped before it began");
        self.tell(dispatch, Outcome::Stopped, Usage::default());
    }

    async fn stop_living(&mut self, key: Key, grace: DurationMs) {
        if let Some(of) = self.living.stop(key, grace) {
            self.order(of, &Order::Stop { key, grace }).await;
        }
    }

    /// Takes in that an attempt has ended and everything about it is written.
    fn finish(&mut self, finished: Finished) {
        let Finished { dispatch, outcome, usage, workspace } = finished;
        let is_asked_for = self.living.end(&dispatch);
        self.setup.host.logs.end(dispatch.task, dispatch.attempt);
        self.setup.counters.ended(self.living.count());
        tracing::debug!(%dispatch, ?outcome, "ended");
        // Without a registration there is nobody to tell: the next one says that it is lost.
        if is_asked_for {
            self.tell(dispatch, outcome, usage);
        } else {
            self.ended.insert(&dispatch);
        }
        if self.setup.journal.is_behind() {
            self.unsettled.push(workspace);
        } else {
            self.setup.host.workspaces.give_back(workspace);
        }
    }

    /// Reports the end of an attempt, which then never starts again.
    fn tell(&mut self, dispatch: Dispatch, outcome: Outcome, usage: Usage) {
        self.ended.insert(&dispatch);
        let report = attempt::report(dispatch, outcome, usage);
        let Setup { outbox, journal, .. } = &mut self.setup;
        // On its way while it is written down: the log is the better place for it.
        let sequence = outbox.add(report.clone());
        if let Err(error) = journal.append(sequence, &report, outbox) {
            tracing::warn!(%error, "a report is in memory only until it is recorded");
        }
    }

    /// Goes on where there was no room.
    async fn heed_room(&mut self) {
        if self.setup.lack.borrow_and_update().is_some() {
            return;
        }
        if let Err(error) = self.catch_up() {
            tracing::warn!(%error, "reports are in memory only until they are recorded");
        }
        self.grant_waiting().await;
    }

    /// Writes down the reports that are in memory only.
    fn catch_up(&mut self) -> io::Result<()> {
        self.setup.journal.catch_up(&self.setup.outbox)?;
        for workspace in self.unsettled.drain(..) {
            self.setup.host.workspaces.give_back(workspace);
        }
        Ok(())
    }

    async fn heed(&mut self, (of, note, fds): Said) {
        match note {
            Note::Welcome { .. } => self.living.doubt(of),
            Note::Held { key, memo, exit } => {
                self.take_over((key, of), &memo.0, exit, fds).await;
            }
            Note::Over { epoch } => {
                tracing::warn!(%epoch, "the lease is over");
                self.setup.standing.expire(epoch);
            }
            Note::Ready => self.take_stock(of).await,
            Note::Exited(exit) => self.living.exited(of, exit),
            Note::Refused { key, reason } => self.living.depart(key, Departure::Refused(reason)),
            Note::Late { key } => self.living.depart(key, Departure::NotBegun),
            Note::Unable { key, reason } => {
                if let Some(dispatch) = self.living.called(key) {
                    self.rest(&dispatch, &reason);
                }
                self.living.depart(key, Departure::NotBegun);
            }
        }
    }

    /// Begins nothing for a while, as this machine lacks what that takes.
    fn rest(&self, dispatch: &Dispatch, reason: &str) {
        tracing::error!(%dispatch, reason, "handed back: this machine cannot start it");
        // If there is no room, it was told a moment ago.
        let _ = self.setup.failures.try_send(());
    }

    /// A keeper has told all that it holds: what else it held is lost.
    async fn take_stock(&mut self, of: OnMasterLoss) {
        for key in self.living.doubtful(of) {
            self.living.depart(key, Departure::KeeperLost);
        }
        for stop in self.living.stops(of) {
            self.order(of, &stop).await;
        }
        self.is_attached = false;
    }

    /// Lets work begin, at first once all keepers have told what they hold. What one has lost is to be
    /// reported before: by a lease the next agent would take a new one for the one that was lost.
    async fn attach(&mut self) {
        if self.is_attached || self.living.has_doubtful() {
            return;
        }
        let may_begin = match self.has_begun {
            true => self.catch_up().is_ok(),
            false => self.setup.keepers.are_ready(),
        };
        if !may_begin {
            return;
        }
        let keepers = &self.setup.keepers;
        if let Some(term) = keepers.term().filter(|_| !self.has_begun) {
            self.setup.standing.inherit(term);
        }
        (self.has_begun, self.is_attached) = (true, true);
        self.setup.standing.attach(keepers.line());
        if let Some(containment) = keepers.containment() {
            self.setup.ready.send_replace(Some(containment));
        }
        self.grant_waiting().await;
    }

    async fn grant_waiting(&mut self) {
        for waiting in std::mem::take(&mut self.waiting) {
            self.grant_start(waiting).await;
        }
    }

    async fn order(&mut self, of: OnMasterLoss, order: &Order) {
        warn_of_deaf_keeper(self.setup.keepers.send(of, order, &[]).await);
    }

    /// Has the keepers forget what has ended, if it is told for good: what is in memory only, the next
    /// agent has to tell.
    async fn forget_settled(&mut self) {
        if let Err(error) = self.catch_up() {
            tracing::warn!(%error, "reports are in memory only: the next agent makes them anew");
            return;
        }
        for of in [OnMasterLoss::Stop, OnMasterLoss::Continue] {
            let settled = self.living.take_settled(of);
            self.order(of, &Order::Forget(settled)).await;
        }
    }

    fn next_timer(&self) -> Option<Instant> {
        let waiting = self.waiting.iter().map(|waiting| waiting.until).min();
        let timers = [self.drain_until(), waiting, self.setup.journal.sync_due()];
        timers.into_iter().flatten().min()
    }

    /// When what still runs is stopped, once it is known what runs.
    fn drain_until(&self) -> Option<Instant> {
        self.drain.as_ref().filter(|_| self.has_begun)?.until
    }

    async fn tick(&mut self) {
        let now = Instant::now();
        let is_due = |at: Option<Instant>| at.is_some_and(|at| at <= now);
        if is_due(self.setup.journal.sync_due()) {
            self.sync();
        }
        self.hand_back_waiting(|waiting| waiting.until <= now);
        if is_due(self.drain_until()) {
            self.drain.as_mut().map(|drain| drain.until.take());
            let grace = self.setup.kill_after;
            for key in self.living.keys() {
                self.stop_living(key, grace).await;
            }
        }
    }

    /// Has the outbox synced, if it is needed, without waiting.
    fn sync(&mut self) {
        let Setup { outbox, journal, .. } = &mut self.setup;
        if let Some(file) = journal.take_unsynced(outbox) {
            let sync = machine::blocking(move || {
                if let Err(error) = file.and_then(|file| file.sync_data()) {
                    tracing::error!(%error, "reports that wait do not outlive a power cut");
                }
            });
            machine::spawn(sync);
        }
    }

    fn answer_who_waits(&mut self) {
        // Whoever waited may have given up.
        if !self.living.has_condemned() {
            for done in self.quiesce.drain(..) {
                let _ = done.send(());
            }
        }
        if self.has_begun
            && self.living.count() == 0
            && let Some(done) = self.drain.as_mut().and_then(|drain| drain.done.take())
        {
            let _ = done.send(());
        }
    }
}

fn warn_of_deaf_keeper(ordered: io::Result<()>) {
    if let Err(error) = ordered {
        tracing::warn!(%error, "a keeper takes no orders");
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => pending().await,
    }
}
