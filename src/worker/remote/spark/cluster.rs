//! Cluster mode, in which the driver outlives `spark-submit` and the worker.
//!
//! No cluster manager rejects a second submission of the same job, and both forget finished jobs.
//! A job that is not listed may therefore be on its way, or may have run already. It counts as not
//! submitted in only two cases:
//!
//! - This attempt saw `spark-submit` fail, and the cluster answered without the job from then on,
//!   for [`SETTLE`].
//! - The task has `if_not_found: submit`, and nothing proves that the submission succeeded.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_runtime::http::failure::Failure;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};

use super::launcher::{Launcher, ending};
use super::spec::Properties;
use super::web::POLL_INTERVAL;
use crate::remote::{End, Fault, Found, Handle, Job, Program, ProgramExit, Running, Traits};

/// How long a submission may take to appear after its sender has exited.
const SETTLE: Duration = Duration::from_secs(10);

/// The result of a search for the job.
pub(super) enum Search {
    Present(Handle),
    /// The cluster does not know the job.
    Missing(String),
    /// The job may be one of those that the cluster lists.
    Ambiguous(String),
}

/// One job's view of a cluster manager.
#[async_trait]
pub(super) trait Cluster: Send {
    /// Returns the task's properties, and those that mark the job and make `spark-submit` return.
    fn properties(&self) -> Properties;

    /// Checks that the worker will be able to follow the job, and waits until it may submit.
    async fn begin_submission(&mut self) -> Result<(), Failure>;

    /// Lets other jobs submit.
    fn end_submission(&mut self) {}

    /// Looks for the job. `is_accepted` says that this attempt's `spark-submit` succeeded.
    async fn search(
        &mut self,
        known: Option<&Handle>,
        is_accepted: bool,
    ) -> Result<Search, Failure>;

    /// Waits until the job is over.
    async fn follow(&mut self, id: &str) -> Result<End, Failure>;

    /// Kills the job, and waits until it is over.
    async fn cancel(&mut self, id: &str) -> Result<End, Failure>;
}

/// The progress of this attempt's `spark-submit`.
enum Submission {
    /// It has not run, or its result proves nothing.
    Unknown,
    Running(Running),
    Accepted,
    /// It failed, and the cluster has answered every search since.
    Failed(ProgramExit),
    /// It failed, and created no job.
    Refused(ProgramExit),
}

pub(super) struct ClusterJob<C> {
    launcher: Arc<Launcher>,
    cluster: C,
    submissions: Arc<Semaphore>,
    /// The command, and the permission to start its JVM.
    prepared: Option<(Program, OwnedSemaphorePermit)>,
    submission: Submission,
}

impl<C: Cluster> ClusterJob<C> {
    pub(super) fn new(launcher: Arc<Launcher>, cluster: C, submissions: Arc<Semaphore>) -> Self {
        Self { launcher, cluster, submissions, prepared: None, submission: Submission::Unknown }
    }

    /// Waits until `spark-submit` has exited.
    async fn await_exit(&mut self) {
        let Submission::Running(running) = &mut self.submission else { return };
        self.submission = match running.wait().await.exit {
            ProgramExit::Code(0) => Submission::Accepted,
            ProgramExit::Lost => Submission::Unknown,
            exit @ (ProgramExit::Code(_)
            | ProgramExit::Signal(_)
            | ProgramExit::Stopped
            | ProgramExit::TimedOut) => Submission::Failed(exit),
        };
        self.prepared = None;
    }

    async fn search(&mut self, known: Option<&Handle>) -> Result<Found, String> {
        let is_accepted = known.is_none() && matches!(self.submission, Submission::Accepted);
        let may_submit = self.launcher.spec.submits_if_not_found && !is_accepted;
        let mut settled_at = None;
        loop {
            let search = self.cluster.search(known, is_accepted).await;
            self.cluster.end_submission();
            let reason = match search {
                Ok(Search::Present(handle)) => {
                    self.submission = Submission::Accepted;
                    return Ok(Found::Present(handle));
                }
                Ok(Search::Missing(reason)) => reason,
                Ok(Search::Ambiguous(reason)) => return Err(reason),
                Err(failure) => {
                    // The cluster may have accepted the job, and lost it in a restart.
                    if matches!(self.submission, Submission::Failed(_)) {
                        self.submission = Submission::Unknown;
                    }
                    return Err(failure.message().to_owned());
                }
            };
            let failure = match self.submission {
                Submission::Failed(exit) | Submission::Refused(exit) => Some(exit),
                Submission::Unknown | Submission::Running(_) | Submission::Accepted => None,
            };
            if failure.is_none() && !may_submit {
                let risk = "the job may be running or may have run, so it is not submitted again";
                return Ok(Found::Unsure(format!("{reason}; {risk}")));
            }
            if Instant::now() >= *settled_at.get_or_insert_with(|| Instant::now() + SETTLE) {
                self.submission = failure.map_or(Submission::Unknown, Submission::Refused);
                return Ok(Found::Absent);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn refusal(&self) -> Result<(), Fault> {
        let Submission::Refused(exit) = self.submission else { return Ok(()) };
        Err(Fault::Refused(format!("spark-submit {}, and started no job", ending(exit))))
    }
}

#[async_trait]
impl<C: Cluster> Job for ClusterJob<C> {
    fn traits(&self) -> Traits {
        Traits { needs_files: true, ..Traits::default() }
    }

    async fn prepare(&mut self) -> Result<(), Fault> {
        self.refusal()?;
        if self.prepared.is_some() {
            return Ok(());
        }
        let properties = self.cluster.properties();
        let program = self.launcher.submission(&properties).await.map_err(Fault::Refused)?;
        if let Err(failure) = self.cluster.begin_submission().await {
            let reason = failure.message().to_owned();
            let fault = if failure.is_transient() { Fault::Unreachable } else { Fault::Refused };
            return Err(fault(reason));
        }
        if self.submissions.available_permits() == 0 {
            self.launcher.context.set_status("waiting for other Spark submissions on this worker");
        }
        let permit = Arc::clone(&self.submissions).acquire_owned().await;
        self.prepared = permit.ok().map(|permit| (program, permit));
        Ok(())
    }

    async fn find(&mut self, known: Option<&Handle>) -> Result<Found, String> {
        // A search proves nothing while an interrupted `submit` can still create the job.
        if let Submission::Running(running) = &self.submission {
            running.stop(Duration::ZERO);
        }
        self.await_exit().await;
        self.prepared = None;
        self.search(known).await
    }

    async fn submit(&mut self) -> Result<Handle, Fault> {
        self.prepare().await?;
        let program = self.prepared.as_ref().map(|(program, _)| program.clone());
        let program = program.ok_or_else(|| Fault::Unreachable("the worker stops".to_owned()))?;
        self.launcher.context.set_status("running spark-submit");
        let running = self.launcher.context.start(program).await;
        self.submission = Submission::Running(running.map_err(Fault::Refused)?);
        self.await_exit().await;
        match self.search(None).await.map_err(Fault::Unknown)? {
            Found::Present(handle) => Ok(handle),
            Found::Gone(reason) | Found::Unsure(reason) => Err(Fault::Unknown(reason)),
            Found::Absent => {
                self.refusal()?;
                Err(Fault::Unknown("spark-submit was interrupted".to_owned()))
            }
        }
    }

    async fn follow(&mut self, handle: &Handle) -> Result<End, String> {
        self.cluster.follow(&handle.id).await.map_err(|failure| failure.message().to_owned())
    }

    async fn cancel(&mut self, handle: &Handle, _: Duration) -> Result<End, String> {
        self.cluster.cancel(&handle.id).await.map_err(|failure| failure.message().to_owned())
    }
}
