//! The contract between the [driver](crate::attempt::driver) and an engine.
//!
//! ```text
//! prepare ─► commit "submitting" ─► submit ─► commit the id ─► follow ─► report ─► remove
//!                                     │             ▲            │
//!             take-over, or any doubt └──► find ────┘            └─ stop request ─► cancel
//! ```
//! The driver calls one method of a [`Job`] at a time. It may drop any call, for example when the
//! lease ends, so state that must survive belongs in the job and not in the call. The driver
//! repeats a call that answers "cannot tell", with backoff, and shows the reason in `why`. Every
//! request to an engine needs a timeout.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use super::JobContext;

/// A system that runs jobs. A worker has one value per task kind, which all jobs share.
#[async_trait]
pub trait Engine: Send + Sync {
    /// Returns the task kind, as used in a workflow.
    fn kind(&self) -> &'static str;

    /// Checks whether this worker can use the engine. It runs at every worker start, so it may look
    /// for files but must not start programs or use the network.
    ///
    /// # Errors
    ///
    /// A human-readable description of the missing part.
    fn detect(&self) -> Result<(), String>;

    /// Reads the parameters of an attempt, without contacting the engine. The workspace may not
    /// exist yet.
    ///
    /// # Errors
    ///
    /// A human-readable reason if the parameters are invalid or this worker does not allow them.
    fn open(&self, context: Arc<JobContext>) -> Result<Box<dyn Job>, String>;

    /// Lists the jobs that are labelled with `cluster`. The worker removes those that no task uses.
    async fn list(&self, _cluster: &str) -> Result<Vec<Listed>, String> {
        Ok(Vec::new())
    }

    /// Removes a listed job that no task uses, even if it still runs.
    async fn remove_listed(&self, _job: &Listed) -> Result<(), String> {
        Ok(())
    }
}

/// One attempt's view of a job. An `Err(String)` means "cannot tell", and gives the reason.
#[async_trait]
pub trait Job: Send {
    /// Returns how the driver must treat the job.
    fn traits(&self) -> Traits;

    /// Does slow work that starts nothing, such as pulling an image. The driver calls it before it
    /// commits "submitting", so a worker that dies here leaves no doubt.
    async fn prepare(&mut self) -> Result<(), Fault> {
        Ok(())
    }

    /// Looks for the job by its name, or by `known` if an id is committed. The driver calls it
    /// first in a take-over, and after every `submit` or `follow` that could not tell.
    async fn find(&mut self, known: Option<&Handle>) -> Result<Found, String>;

    /// Waits for a job that must stop and that `find` does not see, for as long as an earlier
    /// submission can still start it. The default suits jobs that are created stopped.
    async fn await_late(&mut self) -> Result<Found, String> {
        Ok(Found::Absent)
    }

    /// Waits for the job of an earlier submission, which may have caused the refusal of this one.
    /// The default suits engines that show a job as soon as its name is taken.
    async fn await_rival(&mut self) -> Result<Found, String> {
        Ok(Found::Absent)
    }

    /// Creates the job. If the engine allows it, the job is created stopped and `follow` starts it,
    /// so that a worker that has lost its lease cannot start anything.
    ///
    /// After a stop request or a drain, the driver waits a limited time for this call.
    async fn submit(&mut self) -> Result<Handle, Fault>;

    /// Starts the job if it was created stopped and never ran, copies its output to the log, and
    /// waits until it is over. The id is committed under this attempt's fencing token by now.
    ///
    /// An attempt that adopts a job copies the output from the beginning, so that no `::output`
    /// line is missed. A repeated call in one attempt continues where the last one stopped.
    async fn follow(&mut self, handle: &Handle) -> Result<End, String>;

    /// Stops the job, and waits until the engine confirms that it is over and cannot start. It may
    /// never have started. A job that had already finished returns its own result.
    async fn cancel(&mut self, handle: &Handle, grace: Duration) -> Result<End, String>;

    /// Removes the finished job, once its result is committed. The log is closed by then.
    async fn remove(&mut self, _handle: &Handle) -> Result<(), String> {
        Ok(())
    }

    /// Called when the lease has ended while the job may exist, for a few seconds at most. No
    /// program can start any more. The default leaves the job to be adopted.
    async fn on_lease_end(&mut self) {}
}

/// Properties of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traits {
    /// Only this worker can reach the job, as with a container. No other worker takes it over.
    pub is_pinned: bool,
    /// No other worker can continue the job, as with a container or an SSH session. A draining
    /// worker waits for it and then cancels it, instead of handing it over.
    pub is_tied_to_worker: bool,
    /// The project files and inputs must be in the workspace.
    pub needs_files: bool,
}

/// Identifies a job that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handle {
    /// The engine's id, which users see. It is not masked, because a take-over needs it intact.
    pub id: String,
    /// The URL of the job's page.
    pub link: Option<String>,
}

/// The result of [`Job::find`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// The job exists, in any state.
    Present(Handle),
    /// The job does not exist, and an earlier submission that is still on its way can do no harm:
    /// names are unique and jobs are created stopped, or the workflow accepts the risk. Without a
    /// committed id the driver submits the job. With one, the attempt is lost.
    Absent,
    /// The job may have run and is certainly over, and its result is unknown. The attempt is lost.
    Gone(String),
    /// The job is not visible, but it may be running or may still appear. The driver submits
    /// nothing and keeps looking, until the job appears or an operator abandons it.
    Unsure(String),
}

/// Why [`Job::prepare`] or [`Job::submit`] failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It is certain that nothing was created. The attempt fails.
    Refused(String),
    /// It is certain that nothing was sent, as when the connection is refused. The driver repeats
    /// the call, or gives the task to another worker.
    Unreachable(String),
    /// The engine created nothing, because it has no room for now. The driver repeats the call.
    Full(String),
    /// The job may or may not exist. After `submit`, the driver calls [`Job::find`].
    Unknown(String),
}

/// How a job ended. Each value states that the job is over and cannot start again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// It exited with this code. With 0, the driver collects the outputs and artifacts.
    Exited(i32),
    /// It was killed by this signal.
    Signalled(i32),
    /// It was killed for exceeding its memory limit.
    OutOfMemory,
    /// It failed without an exit code. The reason goes to the log, and the code is 1.
    Failed(String),
    /// [`Job::cancel`] stopped it.
    Stopped,
    /// Its result is unknown, so `on_lost` decides. The reason goes to the log.
    Lost(String),
}

/// A job that [`Engine::list`] found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The job's [name](JobContext::name).
    pub name: String,
    /// Any further text that the engine needs to remove it, such as a namespace.
    pub place: String,
}
