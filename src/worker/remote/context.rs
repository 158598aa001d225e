//! Everything about an attempt that its engine may use.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use quorate_model::workflow::OnMasterLoss;
use quorate_model::{Dispatch, DurationMs, JobPhase, Name, Namespace};
use quorate_runtime::protocol::job::JobOrder;
use quorate_runtime::protocol::mask::Masks;
use quorate_runtime::protocol::messages::StartTask;
use quorate_runtime::protocol::project::Project;
use serde_json::Value;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_util::task::TaskTracker;

use super::script::Reports;
use super::status::Shown;
use super::{Handle, ProgramOrder, Requests, Submissions};
use crate::env::BaseEnv;
use crate::isolation::Boundaries;
use crate::lease_handle::LeaseHandle;
use crate::logs::{Capture, Logs};
use crate::workspace::{AttemptDir, Printed, Workspace, Workspaces};

/// The parts of the worker that all jobs share.
pub(crate) struct Services {
    /// The directory for the logs and artifacts of all attempts.
    pub(crate) attempts: PathBuf,
    /// The directories in which attempts run.
    pub(crate) workspaces: Arc<Workspaces>,
    /// The paths and credentials that each namespace must not use.
    pub(crate) boundaries: Arc<Boundaries>,
    /// The task logs.
    pub(crate) logs: Arc<Logs>,
    /// Carries requests to the leader.
    pub(crate) requests: Arc<Requests>,
    /// The current registration and lease.
    pub(crate) lease_handle: Arc<LeaseHandle>,
    /// Carries requests to the agent. A job waits for each start, which bounds the queue.
    pub(crate) orders: mpsc::UnboundedSender<ProgramOrder>,
    /// Limits the number of short programs that run at once.
    pub(crate) turns: Arc<Semaphore>,
    /// Whether programs of an earlier agent may still be running.
    pub(crate) has_inherited_programs: watch::Sender<bool>,
    /// The variables that the worker adds to every job.
    pub(crate) env: BaseEnv,
    /// The default grace period between SIGTERM and SIGKILL.
    pub(crate) kill_after: Duration,
    /// The submissions that a shutdown waits for.
    pub(crate) submissions: Submissions,
    /// See [`Settings::engine_timeout`](super::Settings::engine_timeout).
    pub(crate) engine_timeout: Option<Duration>,
}

/// An output stream of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stream {
    /// Standard output, in which `::output` lines count.
    Stdout,
    /// Standard error.
    Stderr,
}

/// Everything that an engine knows about an attempt, and can do on its behalf.
pub struct JobContext {
    this: Weak<Self>,
    dispatch: Dispatch,
    workflow: Name,
    task: Name,
    pub(crate) kind: Name,
    order: JobOrder,
    cluster: String,
    params: Value,
    has_secret_in_params: bool,
    secret_variables: Vec<String>,
    /// The task's `env`, before any variable is added.
    pub(crate) given_env: BTreeMap<String, String>,
    env: BTreeMap<String, String>,
    project: Project,
    workspace: Workspace,
    pub(crate) artifacts: Vec<String>,
    pub(crate) printed: Option<Printed>,
    pub(crate) on_master_loss: OnMasterLoss,
    /// How long the job may run while this worker has no leader.
    pub(crate) grace: Option<DurationMs>,
    pub(crate) place: AttemptDir,
    pub(crate) masks: Masks,
    /// Why the attempt cannot use the engine, if it cannot.
    pub(crate) problem: Option<String>,
    /// An earlier agent has called the engine under this attempt's token.
    was_engaged: bool,
    /// `None` once the log is complete.
    capture: Mutex<Option<Capture>>,
    reports: Mutex<Reports>,
    pub(super) shown: watch::Sender<Shown>,
    /// The leader's last answer to whether another worker could take the task.
    pub(super) has_other_worker: watch::Sender<bool>,
    /// Held while a change is in flight, so that changes are committed in order.
    pub(super) updating: tokio::sync::Mutex<()>,
    pub(crate) services: Arc<Services>,
    pub(super) programs: TaskTracker,
    stops: Mutex<Vec<mpsc::WeakUnboundedSender<Duration>>>,
}

impl fmt::Debug for JobContext {
    /// Omits the parameters and the environment, which may contain secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JobContext").field("name", &self.name()).finish_non_exhaustive()
    }
}

/// A fact about an attempt that the next agent under the same registration must know. The leader
/// may repeat an outdated start request to that agent.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Mark {
    /// The engine may have been asked to create or start the job.
    Engaged,
    /// A report may be on its way.
    Reported,
}

impl Mark {
    pub(super) fn path(self, place: &AttemptDir, dispatch: &Dispatch) -> PathBuf {
        let name = match self {
            Self::Engaged => "engaged",
            Self::Reported => "reported",
        };
        place.log().with_file_name(format!("{name}-{}", dispatch.token.0))
    }
}

impl JobContext {
    /// Builds the context of an attempt, and opens its log.
    pub(crate) fn new(start: StartTask, order: JobOrder, services: Arc<Services>) -> Arc<Self> {
        let StartTask { dispatch, workflow, id, params, mut env, secrets, project, .. } = start;
        let mut params = params.value();
        let masks = Masks::new(secrets.iter().flat_map(|secrets| secrets.values.values()));
        let has_secret_in_params = secrets.as_ref().is_ok_and(|secrets| secrets.are_in_params());
        let secret_variables = secrets.iter().flat_map(|it| it.variables()).cloned().collect();
        let complete = secrets
            .and_then(|secrets| secrets.fill(&mut params, &mut env))
            .and_then(|()| services.env.variables(&dispatch, &workflow, &id, env.clone()));
        let printed = params.get("capture").and_then(|it| serde_json::from_value(it.clone()).ok());
        let place = AttemptDir::of(&services.attempts, dispatch.task, dispatch.attempt);
        let was_engaged = Mark::Engaged.path(&place, &dispatch).exists();
        let follow = services.logs.begin(dispatch.task, dispatch.attempt);
        // The engine repeats the output from its beginning, and `capture` must not see it twice.
        let capture = Capture::fed(place.clone(), follow, &masks, was_engaged && printed.is_none());
        Arc::new_cyclic(|this| Self {
            this: this.clone(),
            dispatch,
            workflow,
            task: id,
            kind: start.kind,
            workspace: services.workspaces.of_job(&order.name),
            cluster: order.cluster.to_string(),
            order,
            params,
            has_secret_in_params,
            secret_variables,
            given_env: env,
            problem: complete.as_ref().err().cloned(),
            env: complete.unwrap_or_default(),
            project: project.0.map(|project| *project).unwrap_or_default(),
            artifacts: start.artifacts,
            printed,
            on_master_loss: start.on_master_loss,
            grace: start.grace.0,
            place,
            masks,
            was_engaged,
            capture: Mutex::new(Some(capture)),
            reports: Mutex::default(),
            shown: watch::Sender::default(),
            has_other_worker: watch::Sender::default(),
            updating: tokio::sync::Mutex::default(),
            services,
            programs: TaskTracker::new(),
            stops: Mutex::default(),
        })
    }

    /// The job's name: a DNS label of at most 52 characters that no other job ever has.
    pub fn name(&self) -> &str {
        &self.order.name
    }

    /// The id of the cluster, with which jobs are labelled.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Identifies the attempt.
    pub fn dispatch(&self) -> Dispatch {
        self.dispatch
    }

    /// The name of the workflow.
    pub(crate) fn workflow(&self) -> &Name {
        &self.workflow
    }

    /// The namespace of the workflow.
    pub(crate) fn namespace(&self) -> Namespace {
        self.workflow.namespace()
    }

    /// See [`Boundaries::require_trust`].
    pub(crate) fn require_trust(&self, what: &str) -> Result<(), String> {
        self.services.boundaries.require_trust(&self.namespace(), what)
    }

    /// The id of the task in the workflow.
    pub(crate) fn task(&self) -> &Name {
        &self.task
    }

    /// The parameters of the task kind, with secrets filled in.
    pub fn params(&self) -> &Value {
        &self.params
    }

    /// The task's `env` with secrets filled in, and the variables that identify the attempt. It has
    /// no paths or other variables of this machine.
    pub(crate) fn env(&self) -> &BTreeMap<String, String> {
        &self.env
    }

    /// Returns whether a secret was filled into the parameters.
    pub(crate) fn has_secret_in_params(&self) -> bool {
        self.has_secret_in_params
    }

    /// The names of the variables in [`env`](Self::env) that contain a secret, however short.
    pub(crate) fn secret_variables(&self) -> &[String] {
        &self.secret_variables
    }

    /// Masks the attempt's secrets in a string.
    pub(crate) fn mask(&self, text: &str) -> String {
        self.masks.text(text)
    }

    /// The task's limits, user, working directory and other project settings.
    pub(crate) fn project(&self) -> &Project {
        &self.project
    }

    /// The job's workspace. Its path is the same for every attempt of the job on this worker, and
    /// it stays until no task uses the job.
    pub(crate) fn workspace(&self) -> &Workspace {
        &self.workspace
    }

    /// The directory in which programs start.
    pub(crate) fn directory(&self) -> PathBuf {
        let mut directory = self.workspace.work();
        directory.extend(&self.project.workdir);
        directory
    }

    /// Returns whether an earlier attempt or agent may have submitted the job.
    pub fn was_submitted_earlier(&self) -> bool {
        self.was_engaged || self.order.phase != JobPhase::Reserved
    }

    /// Returns the id that was committed when this attempt began.
    pub(crate) fn committed(&self) -> Option<Handle> {
        Some(Handle { id: self.order.id.clone()?, link: self.order.link.clone() })
    }

    /// Returns the state of the last checkpoint, if the job belongs to a local task.
    pub(super) fn checkpoint(&self) -> Option<&str> {
        self.order.tracking.as_ref()?.state.as_deref()
    }

    /// Adds output of the job to the log. Lines may be split across calls.
    pub(crate) fn log(&self, stream: Stream, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.feed(stream == Stream::Stdout, bytes);
        }
    }

    /// Writes the incomplete last lines of these streams.
    pub(crate) fn end_lines(&self, stdout: bool, stderr: bool) {
        let ended = [stdout.then_some(true), stderr.then_some(false)];
        ended.into_iter().flatten().for_each(|is_stdout| self.feed(is_stdout, &[]));
    }

    fn feed(&self, is_stdout: bool, bytes: &[u8]) {
        if let Some(capture) = lock(&self.capture).as_mut() {
            let log = |bytes: &[u8]| capture.feed(is_stdout, bytes);
            lock(&self.reports).filter(self.name(), is_stdout, bytes, log);
        }
    }

    /// Takes the reports that the wrapper of the job's script has sent.
    pub(crate) fn take_reports(&self) -> Reports {
        std::mem::take(&mut lock(&self.reports))
    }

    /// Saves a `$QUORATE_OUTPUT` that was written on another machine.
    pub(crate) fn save_output(&self, contents: &[u8]) -> Result<(), String> {
        let path = self.workspace.output();
        // A local program of the task could have put a link there.
        let _ = fs::remove_file(&path);
        fs::create_dir_all(self.workspace.directory())
            .and_then(|()| File::create_new(&path)?.write_all(contents))
            .map_err(|error| format!("cannot save the outputs: {error}"))
    }

    /// Adds a message of the worker's own to the log. Each line gets the prefix `quorate: `.
    pub(crate) fn note(&self, text: &str) {
        if let Some(capture) = lock(&self.capture).as_mut() {
            let text = self.mask(text);
            text.lines().for_each(|line| capture.note(&format!("quorate: {line}")));
            capture.rest();
        }
    }

    /// Takes the log. Later output is discarded.
    pub(crate) fn take_capture(&self) -> Option<Capture> {
        lock(&self.capture).take()
    }

    /// Sets the text that `why` shows, such as the reason why the job has not started. An empty
    /// text clears it.
    pub fn set_status(&self, text: &str) {
        self.show(text, false);
    }

    /// Returns whether this attempt has left a mark.
    pub(crate) fn has_mark(&self, mark: Mark) -> bool {
        mark.path(&self.place, &self.dispatch).exists()
    }

    /// Leaves a mark. It needs no fsync, because a registration does not survive a reboot.
    pub(crate) fn mark(&self, mark: Mark) -> io::Result<()> {
        self.place.create()?;
        File::create(mark.path(&self.place, &self.dispatch)).map(drop)
    }

    pub(super) fn shared(&self) -> Arc<Self> {
        self.this.upgrade().expect("a context exists only in an Arc")
    }

    pub(super) fn note_program(&self, stop: mpsc::WeakUnboundedSender<Duration>) {
        let mut stops = lock(&self.stops);
        stops.retain(|stop| stop.strong_count() > 0);
        stops.push(stop);
    }

    /// Stops all programs, and waits until their processes are gone.
    pub(crate) async fn stop_programs(&self) {
        for stop in lock(&self.stops).drain(..).filter_map(|stop| stop.upgrade()) {
            // The program may have exited.
            let _ = stop.send(self.services.kill_after);
        }
        self.programs.close();
        self.programs.wait().await;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A panic in a job ends the agent, so poisoning is never observed.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
