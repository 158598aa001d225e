//! The attempts of remote jobs. Each is an async task that runs the driver.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_model::workflow::OnMasterLoss;
use quorate_model::{Dispatch, DurationMs, FencingToken, Outcome, TaskId, Usage};
use quorate_raft::platform;
use quorate_runtime::protocol::job::JobOrder;
use quorate_runtime::protocol::messages::StartTask;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;

use super::{Agent, Setup};
use crate::attempt;
use crate::attempt::controls::{Controls, Drain, Dropped};
use crate::attempt::driver::{Done, drive};
use crate::attempt::remote::Files;
use crate::env::BaseEnv;
use crate::lifecycle::Event;
use crate::project::Plan;
use crate::remote::{
    Chore, Engine, Janitor, JanitorHandle, JobContext, Leftover, ProgramOrder, Requests, Services,
    Submissions,
};
use crate::workspace::AttemptDir;

/// A worker runs as many short programs of jobs at once as it has slots, and at least this many.
const TURNS_MIN: usize = 8;

/// See the [module](self).
pub(crate) struct Jobs {
    engines: Vec<Arc<dyn Engine>>,
    services: Arc<Services>,
    janitor: JanitorHandle,
    unstarted: Option<(Janitor, mpsc::Receiver<Chore>)>,
    cleaning: JoinSet<()>,
    orders: mpsc::UnboundedReceiver<ProgramOrder>,
    /// The names of jobs that no task uses, from the janitor.
    unused: mpsc::UnboundedReceiver<String>,
    live: BTreeMap<(TaskId, FencingToken), Live>,
    drivers: JoinSet<Done>,
}

struct Live {
    name: String,
    controls: watch::Sender<Controls>,
}

/// An event for the agent's main loop.
pub(super) enum JobEvent {
    Done(Box<Done>),
    Order(ProgramOrder),
    Unused(String),
}

impl Jobs {
    /// Creates the empty set and its janitor. `env` has the worker's variables for every job.
    pub(crate) fn new(
        setup: &Setup,
        dir: PathBuf,
        engines: Vec<Arc<dyn Engine>>,
        requests: Arc<Requests>,
        env: BaseEnv,
        engine_timeout: Option<Duration>,
    ) -> Self {
        let ((order_sender, orders), (unused_sender, unused)) =
            (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        let services = Arc::new(Services {
            attempts: setup.host.attempts.clone(),
            workspaces: Arc::clone(&setup.host.workspaces),
            logs: Arc::clone(&setup.host.logs),
            requests: Arc::clone(&requests),
            lease_handle: Arc::clone(&setup.lease_handle),
            orders: order_sender,
            boundaries: Arc::clone(&setup.host.isolator.boundaries),
            turns: Arc::new(Semaphore::new(setup.slots.max(TURNS_MIN))),
            has_inherited_programs: watch::Sender::new(false),
            env,
            kill_after: Duration::from_millis(setup.kill_after.0),
            submissions: Submissions::default(),
            engine_timeout,
        });
        let (janitor, chores) = Janitor::channel();
        let unstarted = Janitor {
            dir,
            engines: engines.clone(),
            workspaces: Arc::clone(&setup.host.workspaces),
            requests,
            outbox: Arc::clone(&setup.outbox),
            unused: unused_sender,
        };
        let (live, drivers, cleaning) = (BTreeMap::new(), JoinSet::new(), JoinSet::new());
        let unstarted = Some((unstarted, chores));
        Self { engines, services, janitor, unstarted, cleaning, orders, unused, live, drivers }
    }

    /// Returns the janitor's queue.
    pub(crate) fn janitor(&self) -> JanitorHandle {
        self.janitor.clone()
    }

    /// Starts the janitor. It must share the agent's runtime, which owns the engines' connections.
    pub(super) fn start_janitor(&mut self) {
        if let Some((janitor, chores)) = self.unstarted.take() {
            self.cleaning.spawn(platform::task(janitor.run(chores)));
        }
    }

    pub(crate) fn services(&self) -> &Services {
        &self.services
    }

    /// Returns whether an attempt of an ended registration is still running.
    pub(super) fn has_outdated(&self) -> bool {
        self.live.values().any(|live| live.controls.borrow().dropped == Some(Dropped::LeaseOver))
    }

    /// Waits for the next event. Cancel-safe.
    pub(super) async fn next(&mut self) -> JobEvent {
        tokio::select! {
            Some(done) = self.drivers.join_next() => match done {
                Ok(done) => JobEvent::Done(Box::new(done)),
                // This is a bug. The next agent looks for the job.
                Err(error) => std::panic::resume_unwind(error.into_panic()),
            },
            Some(order) = self.orders.recv() => JobEvent::Order(order),
            Some(name) = self.unused.recv() => JobEvent::Unused(name),
        }
    }

    /// Asks an attempt to cancel its job.
    pub(super) fn stop(&self, dispatch: &Dispatch, grace: DurationMs) {
        let grace = Some(Duration::from_millis(grace.0));
        if let Some(live) = self.live.get(&(dispatch.task, dispatch.token)) {
            live.control(|controls| controls.stop = controls.stop.or(grace));
        }
    }

    /// Ends an attempt whose job an operator has abandoned.
    pub(super) fn abandon(&self, dispatch: &Dispatch) {
        if let Some(live) = self.live.get(&(dispatch.task, dispatch.token)) {
            live.abandon();
        }
    }

    /// Ends all attempts, because the registration has ended.
    pub(super) fn drop_all(&self) {
        for live in self.live.values() {
            live.control(|controls| controls.dropped = Some(Dropped::LeaseOver));
        }
    }

    /// Tells all attempts how far the shutdown has come.
    pub(super) fn drain(&self, stage: Drain) {
        self.live.values().for_each(|live| live.control(|controls| controls.drain = Some(stage)));
    }

    /// Drops all drivers, so that none acts beside the next agent.
    pub(super) async fn shut_down(&mut self) {
        self.drivers.shutdown().await;
        self.cleaning.shutdown().await;
    }
}

impl Live {
    fn control(&self, change: impl FnOnce(&mut Controls)) {
        self.controls.send_modify(change);
    }

    fn abandon(&self) {
        self.control(|controls| controls.dropped = controls.dropped.or(Some(Dropped::Abandoned)));
    }
}

impl Agent {
    pub(super) async fn handle_job_event(&mut self, event: JobEvent) {
        match event {
            JobEvent::Done(done) => self.finish_job(*done).await,
            JobEvent::Order(order) => self.handle_program_order(order).await,
            JobEvent::Unused(name) => {
                self.jobs.live.values().filter(|live| live.name == name).for_each(Live::abandon);
            }
        }
    }

    /// Starts the driver of an admitted attempt.
    pub(super) async fn start_job(&mut self, start: StartTask, order: JobOrder) {
        let stop = order.stop.map(|reason| Duration::from_millis(self.grace(reason).0));
        let (dispatch, host, jobs) = (start.dispatch, &self.setup.host, &mut self.jobs);
        let older = (dispatch.task, FencingToken::default())..(dispatch.task, dispatch.token);
        jobs.live.range(older).for_each(|(_, live)| live.abandon());
        // The driver deals with a directory that cannot be written.
        let _ = AttemptDir::of(&host.attempts, dispatch.task, dispatch.attempt).prepare();
        if !self.setup.starts.claim(dispatch) {
            let returned = attempt::report(dispatch, Outcome::Returned, Usage::default());
            self.apply(Event::Finished(dispatch, Some(Box::new(returned)))).await;
            return;
        }
        let engine = jobs.engines.iter().find(|engine| engine.kind() == start.kind.as_str());
        let engine = engine.cloned().ok_or_else(|| {
            format!("this worker cannot run {} tasks; upgrade it, or check --kinds", start.kind)
        });
        if let Ok(engine) = &engine {
            // The next job of the kind repeats this if the queue is full.
            let _ = jobs.janitor.try_send(Chore::Used(engine.kind()));
        }
        let is_script = start.project.as_ref().is_some_and(|it| it.escort.tracks_yarn);
        let engine = if is_script { Ok(Arc::new(crate::remote::YarnScript) as _) } else { engine };
        let (controls, watched) = watch::channel(Controls { stop, ..Controls::default() });
        let files = Files::new(Plan::of(&start), host);
        let context = JobContext::new(start, order, Arc::clone(&jobs.services));
        let live = Live { name: context.name().to_owned(), controls };
        jobs.live.insert((dispatch.task, dispatch.token), live);
        jobs.drivers.spawn(platform::task(Box::pin(drive(context, engine, files, watched))));
        self.setup.counters.started(self.table.running());
    }

    async fn finish_job(&mut self, done: Done) {
        let Done { context, report, is_over, finished, submission: _submission } = done;
        let dispatch = context.dispatch();
        self.jobs.live.remove(&(dispatch.task, dispatch.token));
        let files = self.setup.host.logs.end(dispatch.task, dispatch.attempt);
        tracing::debug!(%dispatch, ?report, is_over, "attempt of a job finished");
        // The next registration implies nothing about such an attempt, so it is always reported.
        let is_lasting = context.on_master_loss == OnMasterLoss::Continue;
        let report = report.or_else(|| is_lasting.then(|| (Outcome::Returned, Usage::default())));
        let report = report.map(|(outcome, usage)| {
            Box::new(attempt::job_report(dispatch, outcome, usage, is_over, files))
        });
        let (sequence, is_reported) = (self.setup.outbox.next_sequence(), report.is_some());
        self.apply(Event::Finished(dispatch, report)).await;
        self.setup.counters.ended(self.table.running());
        if is_reported && is_over {
            let leftover = Leftover { name: context.name().to_owned(), sequence, job: finished };
            // If the queue is full, a sweep removes the job.
            let _ = self.jobs.janitor.try_send(Chore::Remove(leftover));
        }
    }
}
