//! The driver: runs one attempt of a remote job, with the same protocol for every engine.
//!
//! - The engine is asked to create a job only after "submitting" is committed under this attempt's
//!   fencing token, and to start it only after its id is.
//! - After any doubt, the driver looks for the job before it does anything else.
//! - A report says that the job is over only if the engine has confirmed that, or was never asked
//!   to create it. Otherwise the leader gives the job to another attempt.

use std::sync::Arc;
use std::time::Duration;

use quorate_model::command::JobChange;
use quorate_model::workflow::OnMasterLoss;
use quorate_model::{DurationMs, Outcome, Usage};
use quorate_raft::platform;
use quorate_runtime::protocol::job::JobVerdict;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::attempt::controls::{Controls, Drain, Dropped, until};
use crate::attempt::remote::Files;
use crate::remote::{
    End, Engine, Fault, Found, Handle, Job, JobContext, Mark, SHUTDOWN_PATIENCE, Submission, Traits,
};

/// The pause before a call is repeated. It doubles with each failure.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// How long a submission may last after a stop request or the start of a drain. Cutting it short
/// leaves doubt, which some engines cannot resolve.
const SUBMIT_PATIENCE: Duration = Duration::from_secs(120);

/// How long an engine must be unreachable before an unsubmitted task is given back.
const GIVE_BACK_AFTER: Duration = Duration::from_secs(1);

/// How long the calls for a job that must stop may fail before the job needs an operator.
const STOP_PATIENCE: Duration = Duration::from_secs(60);

/// How long a worker that shuts down waits for a commit.
const LAST_PATIENCE: Duration = Duration::from_secs(4);

/// How long [`Job::on_lease_end`] may delay the next registration.
const LEASE_END_MAX: Duration = Duration::from_secs(10);

/// How long a worker that cannot use the engine holds a job before it lets another worker try.
const UNUSABLE_PAUSE: Duration = Duration::from_secs(60);

/// Poll interval while the lease has expired and the agent has not dropped the attempt yet.
const LEASE_RECHECK: Duration = Duration::from_millis(100);

/// A finished attempt.
pub(crate) struct Done {
    pub(crate) context: Arc<JobContext>,
    /// `None` if the attempt no longer belongs to this worker.
    pub(crate) report: Option<(Outcome, Usage)>,
    /// Whether the job is certainly over, or never existed.
    pub(crate) is_over: bool,
    /// The job to remove once the report is committed.
    pub(crate) finished: Option<(Box<dyn Job>, Handle)>,
    /// Keeps the worker from exiting between a failed submission and its report.
    pub(crate) submission: Option<Submission>,
}

/// How the protocol ended.
#[derive(Debug)]
enum Verdict {
    /// The job is over, or was stopped before it existed.
    Ended(End),
    /// The job cannot be created.
    Refused(String),
    /// The job is left to another attempt.
    HandedOver,
    /// The leader has refused a change, so this attempt may know too little about the job.
    Stale,
    /// The attempt no longer belongs to this worker.
    Dropped(Dropped),
}

/// Runs an attempt to its end. No program of the attempt runs any more when this returns.
pub(crate) async fn drive(
    context: Arc<JobContext>,
    engine: Result<Arc<dyn Engine>, String>,
    files: Files,
    controls: watch::Receiver<Controls>,
) -> Done {
    let begun = Instant::now();
    let problem = context.problem.clone().map_or(Ok(()), Err);
    let opened = problem.and(engine).and_then(|engine| engine.open(Arc::clone(&context)));
    let mut driver = Driver::new(Arc::clone(&context), controls.clone());
    let (verdict, mut job) = match opened {
        // The report of an earlier agent may still be committed, so this one must start nothing.
        _ if context.has_mark(Mark::Reported) => {
            driver.may_exist = true;
            (Verdict::HandedOver, None)
        }
        Ok(mut job) => (driver.run(job.as_mut(), &files).await, Some(job)),
        Err(reason) => (driver.give_up(reason).await, None),
    };
    let is_kept = context.on_master_loss == OnMasterLoss::Continue;
    if matches!(verdict, Verdict::Dropped(Dropped::LeaseOver))
        && let Some(job) = job.take_if(|_| driver.may_exist && context.grace.is_some())
    {
        platform::spawn(super::grace::await_lease(Arc::clone(&context), job));
    }
    if let (Verdict::Dropped(why), Some(job)) = (&verdict, &mut job)
        && driver.may_exist
        && (*why == Dropped::Abandoned || !is_kept)
    {
        let _ = timeout(LEASE_END_MAX, job.on_lease_end()).await;
    }
    context.stop_programs().await;
    let wall = DurationMs(u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX));
    let usage = Usage { wall, ..Usage::default() };
    let is_over = match verdict {
        Verdict::Ended(_) | Verdict::Refused(_) => true,
        Verdict::HandedOver => !driver.may_exist,
        Verdict::Stale | Verdict::Dropped(_) => false,
    };
    let report = match verdict {
        Verdict::Ended(end) => {
            context.end_lines(true, true);
            let interrupt = until(&controls, |it| {
                it.stop.is_some() || it.dropped.is_some() || it.drain == Some(Drain::Due)
            });
            Some(Box::pin(files.conclude(&context, end, usage, interrupt)).await)
        }
        Verdict::Refused(reason) => {
            Some((Outcome::Broken { reason: context.mask(&reason) }, usage))
        }
        Verdict::HandedOver | Verdict::Stale => Some((Outcome::Returned, usage)),
        Verdict::Dropped(_) => None,
    };
    drop(context.take_capture());
    if let Err(error) = context.mark(Mark::Reported) {
        tracing::warn!(job = context.name(), %error, "cannot record that an attempt has ended");
    }
    let finished = job.zip(driver.handle).filter(|_| is_over);
    Done { context, report, is_over, finished, submission: driver.submission }
}

/// The state of the protocol.
struct Driver {
    context: Arc<JobContext>,
    controls: watch::Receiver<Controls>,
    traits: Traits,
    /// Whether any attempt may have asked the engine to create the job.
    may_exist: bool,
    /// The job, once it is known to have existed.
    handle: Option<Handle>,
    /// The id that is committed under this attempt's token.
    committed: Option<String>,
    /// The leader has answered that the task is being stopped.
    is_stopping: bool,
    /// Why the engine has refused a repeated submission.
    refusal: Option<String>,
    pause: Duration,
    /// The last problem that was written to the log.
    problem: Option<String>,
    /// Since when the calls to the engine have failed.
    failing_since: Option<Instant>,
    /// Held from before "submitting" is committed until the id is, or the submission has failed.
    submission: Option<Submission>,
}

/// A result, or the verdict that ends the protocol.
type Step<T> = Result<T, Verdict>;

impl Driver {
    fn new(context: Arc<JobContext>, controls: watch::Receiver<Controls>) -> Self {
        Self {
            may_exist: context.was_submitted_earlier(),
            handle: context.committed(),
            context,
            controls,
            traits: Traits::default(),
            committed: None,
            is_stopping: false,
            refusal: None,
            pause: PAUSE_MIN,
            problem: None,
            failing_since: None,
            submission: None,
        }
    }

    /// Handles an attempt that cannot use the engine. It must not fail a task whose job may run.
    async fn give_up(&self, reason: String) -> Verdict {
        if !self.may_exist {
            return Verdict::Refused(reason);
        }
        let text = format!("this worker cannot look for the job: {reason}");
        self.context.note(&text);
        self.context.show(&text, true);
        tokio::select! {
            biased;
            verdict = self.dropped() => verdict,
            () = until(&self.controls, |it| it.drain.is_some()) => Verdict::HandedOver,
            () = sleep(UNUSABLE_PAUSE) => Verdict::HandedOver,
        }
    }

    /// Commits status changes until the attempt no longer belongs to this worker.
    fn dropped(&self) -> impl Future<Output = Verdict> + use<> {
        let (context, controls) = (Arc::clone(&self.context), self.controls.clone());
        async move {
            tokio::select! {
                biased;
                () = until(&controls, |it| it.dropped.is_some()) => {}
                () = context.publish() => {}
            }
            let why = controls.borrow().dropped;
            why.map_or(Verdict::Stale, Verdict::Dropped)
        }
    }

    async fn run(&mut self, job: &mut dyn Job, files: &Files) -> Verdict {
        self.traits = job.traits();
        let (dropped, halt) = (self.dropped(), CancellationToken::new());
        let mut dropped = std::pin::pin!(dropped);
        // Staging must not be dropped halfway, or it could write to the next attempt's workspace.
        let staged = {
            let mut staging = Box::pin(self.stage(files, &halt));
            tokio::select! {
                biased;
                verdict = &mut dropped => {
                    halt.cancel();
                    drop(staging.await);
                    Err(verdict)
                }
                staged = &mut staging => staged,
            }
        };
        if let Err(verdict) = staged {
            return verdict;
        }
        tokio::select! {
            biased;
            verdict = dropped => verdict,
            verdict = Box::pin(self.rounds(job)) => verdict,
        }
    }

    /// Prepares the workspace, once the programs of an earlier agent are gone.
    async fn stage(&mut self, files: &Files, halt: &CancellationToken) -> Step<()> {
        let mut inherited = self.context.services.has_inherited_programs.subscribe();
        let _ = inherited.wait_for(|has_any| !has_any).await.map(drop);
        // A container has the workspace mounted.
        let is_in_use = self.traits.is_pinned && self.handle.is_some();
        let context = Arc::clone(&self.context);
        loop {
            let cancel = halt.child_token();
            let staging = files.stage(&context, self.traits.needs_files, is_in_use, cancel.clone());
            let mut staging = std::pin::pin!(staging);
            let interrupted = self.wait_for(|driver, it| {
                driver.must_leave(it) || !driver.may_exist && driver.grace(it).is_some()
            });
            let staged = tokio::select! {
                staged = &mut staging => staged,
                () = interrupted => {
                    cancel.cancel();
                    staging.await
                }
            };
            self.check()?;
            match staged {
                Ok(()) => return Ok(()),
                Err(reason) if halt.is_cancelled() || !self.may_exist => {
                    return Err(Verdict::Refused(reason));
                }
                Err(reason) => {
                    let text = format!("cannot prepare the files to look for the job: {reason}");
                    halt.run_until_cancelled(self.pause(&text, true)).await.transpose()?;
                }
            }
        }
    }

    async fn rounds(&mut self, job: &mut dyn Job) -> Verdict {
        loop {
            if let Err(verdict) = self.round(job).await {
                return verdict;
            }
        }
    }

    /// Finds or submits the job, and follows it. Returns `Ok` after a failure and a pause.
    async fn round(&mut self, job: &mut dyn Job) -> Step<()> {
        self.check()?;
        self.submission = None;
        let mut handle = None;
        if self.may_exist {
            let known = self.handle.clone();
            let mut found = self.unless_leaving(job.find(known.as_ref())).await?;
            let is_stopped = self.is_stopped();
            if found == Ok(Found::Absent) && known.is_none() && is_stopped {
                found = self.unless_leaving(job.await_late()).await?;
            } else if found == Ok(Found::Absent) && self.refusal.is_some() {
                let Some(rival) = self.unless_interrupted(job.await_rival()).await else {
                    return Ok(());
                };
                found = rival;
            }
            match found {
                Ok(Found::Present(found)) => handle = Some(found),
                Ok(Found::Absent) if known.is_none() && !is_stopped => {
                    self.refusal.take().map_or(Ok(()), |reason| Err(Verdict::Refused(reason)))?;
                }
                Ok(Found::Absent) => return Err(self.gone("the job no longer exists".to_owned())),
                Ok(Found::Gone(reason)) => return Err(self.gone(reason)),
                Ok(Found::Unsure(reason)) => return self.pause(&reason, true).await,
                Err(reason) => return self.pause(&reason, false).await,
            }
        }
        let is_found = handle.is_some();
        if !is_found {
            handle = self.submit(job).await?;
        }
        let Some(handle) = handle else { return Ok(()) };
        self.record(&handle, is_found).await?;
        self.submission = None;
        if self.committed.is_none() {
            return Ok(());
        }
        let begun = Instant::now();
        match self.follow(job, &handle).await? {
            Ok(end) => Err(Verdict::Ended(end)),
            Err(reason) => {
                if begun.elapsed() > 4 * PAUSE_MAX {
                    (self.pause, self.failing_since) = (PAUSE_MIN, None);
                }
                self.pause(&reason, false).await
            }
        }
    }

    fn gone(&self, reason: String) -> Verdict {
        Verdict::Ended(if self.is_stopped() { End::Stopped } else { End::Lost(reason) })
    }

    /// Creates the job. Returns `None` if the next round must try again.
    async fn submit(&mut self, job: &mut dyn Job) -> Step<Option<Handle>> {
        match self.unless_interrupted(job.prepare()).await {
            None => return Ok(None),
            Some(Ok(())) => {}
            Some(Err(Fault::Refused(reason))) => return self.refused(reason, self.may_exist),
            Some(Err(Fault::Unreachable(reason) | Fault::Unknown(reason))) => {
                return self.await_engine(&reason).await.map(|()| None);
            }
            Some(Err(Fault::Full(reason))) => {
                return self.pause(&reason, false).await.map(|()| None);
            }
        }
        self.submission = self.unless_interrupted(self.context.services.submissions.begin()).await;
        if self.submission.is_none() {
            return Ok(None);
        }
        let change = JobChange::Submitting { is_pinned: self.traits.is_pinned };
        if !self.engage(change).await? || self.is_stopped() {
            return Ok(None);
        }
        self.check()?;
        let existed = std::mem::replace(&mut self.may_exist, true);
        let submitted = self.patiently(job.submit()).await;
        let reason = match submitted {
            Some(Ok(handle)) => return Ok(Some(handle)),
            Some(Err(Fault::Refused(reason))) => return self.refused(reason, existed),
            Some(Err(Fault::Unreachable(reason))) => {
                self.may_exist = existed;
                return self.await_engine(&reason).await.map(|()| None);
            }
            Some(Err(Fault::Full(reason))) => {
                self.failing_since = None;
                self.may_exist = existed;
                reason
            }
            Some(Err(Fault::Unknown(reason))) => reason,
            None => "the submission was interrupted".to_owned(),
        };
        self.pause(&reason, false).await.map(|()| None)
    }

    /// Waits for an engine that does not answer. A task without a job is given back if another
    /// worker can try.
    async fn await_engine(&mut self, reason: &str) -> Step<()> {
        let (context, waited) = (Arc::clone(&self.context), self.failing_for());
        if self.may_exist || waited < GIVE_BACK_AFTER {
            return self.pause(reason, false).await;
        }
        if let Some(limit) = context.services.engine_timeout.filter(|limit| waited >= *limit) {
            let text = format!("the engine did not answer for {} s: {reason}", limit.as_secs());
            return Err(Verdict::Refused(text));
        }
        tokio::select! {
            biased;
            paused = self.pause(reason, false) => return paused,
            () = context.offer_back() => {}
        }
        self.check()?;
        let reason = context.mask(reason);
        tracing::warn!(job = context.name(), reason, "no engine answers; returning the task");
        context.note("giving the task to another worker");
        Err(Verdict::HandedOver)
    }

    /// Notes that a call has failed, and returns for how long calls have failed.
    fn failing_for(&mut self) -> Duration {
        self.failing_since.get_or_insert_with(Instant::now).elapsed()
    }

    /// Handles a refusal. An earlier submission may have caused it, so the next round looks again.
    fn refused(&mut self, reason: String, is_repeated: bool) -> Step<Option<Handle>> {
        if !is_repeated {
            return Err(Verdict::Refused(reason));
        }
        self.refusal = Some(reason);
        Ok(None)
    }

    /// Commits the job's id, unless this attempt has done so.
    async fn record(&mut self, handle: &Handle, is_found: bool) -> Step<()> {
        self.handle = Some(handle.clone());
        if self.problem.is_some() {
            self.context.show("", false);
        }
        if self.committed.as_ref() == Some(&handle.id) {
            return Ok(());
        }
        (self.committed, self.failing_since) = (None, None);
        let link = handle.link.as_deref().map(|link| self.context.mask(link));
        let id = handle.id.clone();
        if self.engage(JobChange::Submitted { id: id.clone(), link }).await? {
            let verb = if is_found { "found" } else { "submitted" };
            self.context.note(&format!("{verb} job {id}"));
            self.committed = Some(handle.id.clone());
        }
        Ok(())
    }

    /// Commits a step that lets this attempt act on the engine, and waits until the lease allows
    /// that. Returns `false` if the step must be repeated.
    async fn engage(&mut self, change: JobChange) -> Step<bool> {
        let context = Arc::clone(&self.context);
        let committed = async {
            let verdict = context.commit(change).await;
            // Only after the commit. Otherwise the next agent could wait for an operator to abandon
            // a job that cannot exist according to the log, which the leader refuses.
            if matches!(verdict, JobVerdict::Accepted) || self.may_exist {
                context.mark(Mark::Engaged)?;
            }
            while context.services.lease_handle.admits(&context.dispatch()).is_err() {
                sleep(LEASE_RECHECK).await;
            }
            std::io::Result::Ok(verdict)
        };
        let late = async {
            let is_due = |it: &Controls| self.must_leave(it) || it.drain == Some(Drain::Due);
            tokio::select! {
                biased;
                () = until(&self.controls, is_due) => {}
                () = context.services.submissions.closed() => {}
            }
            sleep(LAST_PATIENCE).await;
        };
        let verdict = tokio::select! {
            biased;
            verdict = committed => verdict,
            () = late => return Err(Verdict::HandedOver),
        };
        match verdict {
            Ok(JobVerdict::Accepted) => {}
            Ok(JobVerdict::Stopping) => self.is_stopping = true,
            Ok(JobVerdict::Stale) => return Err(Verdict::Stale),
            Err(error) => {
                let text = format!("cannot write to the worker's directory: {error}");
                return self.pause(&text, false).await.map(|()| false);
            }
        }
        Ok(true)
    }

    /// Follows the job, and cancels it after a stop request.
    async fn follow(&self, job: &mut dyn Job, handle: &Handle) -> Step<Result<End, String>> {
        let following = async {
            // A worker that is about to exit leaves the start to the next one.
            drop(self.context.services.submissions.begin().await);
            job.follow(handle).await
        };
        if let Some(followed) = self.unless_interrupted(following).await {
            return Ok(followed);
        }
        self.check()?;
        let grace = self.grace(&self.controls()).unwrap_or(self.context.services.kill_after);
        self.unless_leaving(job.cancel(handle, grace)).await
    }

    fn controls(&self) -> Controls {
        *self.controls.borrow()
    }

    /// Returns the grace period, if the job must be cancelled.
    fn grace(&self, controls: &Controls) -> Option<Duration> {
        let is_due = self.traits.is_tied_to_worker && controls.drain == Some(Drain::Due);
        controls
            .stop
            .or_else(|| (is_due || self.is_stopping).then_some(self.context.services.kill_after))
    }

    fn is_stopped(&self) -> bool {
        self.grace(&self.controls()).is_some()
    }

    /// Returns whether the job must be left to another worker.
    fn must_leave(&self, controls: &Controls) -> bool {
        controls.drain.is_some() && !(self.traits.is_tied_to_worker && self.may_exist)
    }

    /// Ends the protocol if the controls leave nothing to do.
    fn check(&self) -> Step<()> {
        let controls = self.controls();
        if !self.may_exist && (controls.stop.is_some() || self.is_stopping) {
            Err(Verdict::Ended(End::Stopped))
        } else if self.must_leave(&controls) {
            Err(Verdict::HandedOver)
        } else {
            Ok(())
        }
    }

    async fn wait_for(&self, holds: impl Fn(&Self, &Controls) -> bool) {
        until(&self.controls, |it| holds(self, it)).await;
    }

    async fn interrupted(&self) {
        self.wait_for(|driver, it| driver.must_leave(it) || driver.grace(it).is_some()).await;
    }

    /// Runs a call, unless the job must be cancelled or handed over first.
    async fn unless_interrupted<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.interrupted() => None,
            result = call => Some(result),
        }
    }

    /// Runs a call, unless the job must be handed over first.
    async fn unless_leaving<T>(&self, call: impl Future<Output = T>) -> Step<T> {
        tokio::select! {
            biased;
            result = call => Ok(result),
            () = self.wait_for(Self::must_leave) => Err(Verdict::HandedOver),
        }
    }

    /// Runs a submission, and gives it some more time after an interruption.
    async fn patiently<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        let interrupted = async {
            self.interrupted().await;
            sleep(SUBMIT_PATIENCE).await;
        };
        let due = async {
            until(&self.controls, |it| it.drain == Some(Drain::Due)).await;
            sleep(SHUTDOWN_PATIENCE).await;
        };
        tokio::select! {
            biased;
            result = call => Some(result),
            () = interrupted => None,
            () = due => None,
        }
    }

    /// Shows why the attempt waits, and sleeps until the backoff has passed or the controls change.
    async fn pause(&mut self, reason: &str, needs_operator: bool) -> Step<()> {
        if self.problem.as_deref() != Some(reason) {
            self.context.note(&format!("{reason}; waiting"));
            self.problem = Some(reason.to_owned());
        }
        let patience = self
            .context
            .services
            .engine_timeout
            .or_else(|| self.is_stopped().then_some(STOP_PATIENCE));
        let waited = self.failing_for();
        let is_overdue = patience.is_some_and(|patience| waited >= patience);
        self.context.show(reason, needs_operator || is_overdue);
        let before = self.controls();
        if self.must_leave(&before) || before.drain == Some(Drain::Due) {
            return Err(Verdict::HandedOver);
        }
        self.submission = None;
        // Jitter keeps many jobs from asking an engine at the same moment.
        let percent = u32::try_from(platform::random() % 50).unwrap_or_default();
        let _ =
            timeout(self.pause * (75 + percent) / 100, until(&self.controls, |it| *it != before))
                .await;
        self.pause = PAUSE_MAX.min(2 * self.pause);
        Ok(())
    }
}
