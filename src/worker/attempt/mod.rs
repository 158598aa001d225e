//! One attempt of a task, from the start request to the report.

mod adopt;
pub(crate) mod controls;
pub(crate) mod driver;
mod exit;
mod gather;
mod grace;
mod hint;
mod journal;
pub(crate) mod launch;
mod permits;
mod preload;
pub(crate) mod remote;
mod replication;

use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use quorate_model::command::ReportTask;
use quorate_model::format::Since;
use quorate_model::workflow::{KindFacts, Limits, OnMasterLoss, WorkKind};
use quorate_model::{AttemptFiles, CallEnd, Dispatch, ExitCodes, Namespace, Outcome, Usage};
use quorate_runtime::protocol::mask::Masks;
use quorate_runtime::protocol::messages::StartTask;
use quorate_runtime::protocol::project::Project;
use quorate_runtime::protocol::secret::Secret;
use serde::{Deserialize, Serialize};
use tokio::net::unix::pipe;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::env::BaseEnv;
use super::error::Refusal;
use super::isolation::{Isolated, Isolator, Protected};
use super::keeper::{
    self, Abilities, Cause, Exit, Hidden, Key, LimitRequest, Spawn, Status, TaskSettings,
    Termination,
};
use super::logs::{Capture, Checkpoints, FetchedSecrets, Logs};
use super::outbox::SavedResults;
use super::project::Stager;
use super::remote::spark_driver;
use super::replicator::DurableCopier;
use super::task::{Context, Invocation, Kinds};
use super::workspace::{AttemptDir, Printed, Workspace, Workspaces};
use launch::Launcher;
use permits::BuiltIn;
use replication::Replication;

pub use adopt::collect;
pub(crate) use adopt::{AGENT_LOCK, take_over};

/// How long to keep reading the pipes after a task has exited. Only a process that escaped the
/// keeper can still hold them open.
const DRAIN_MAX: Duration = Duration::from_millis(250);

/// State shared by all attempts on this worker.
pub(crate) struct Host {
    /// The directory for the logs and artifacts of all attempts.
    pub(crate) attempts: PathBuf,
    /// The directories in which attempts run.
    pub(crate) workspaces: Arc<Workspaces>,
    /// The base environment of every task.
    pub(crate) env: BaseEnv,
    /// The supported task kinds.
    pub(crate) kinds: Kinds,
    /// The task logs.
    pub(crate) logs: Arc<Logs>,
    /// Fetches project files and inputs.
    pub(crate) stager: Arc<Stager>,
    /// Adds setup scripts and virtual environments to commands.
    pub(crate) launcher: Launcher,
    /// Copies the artifacts that later tasks need.
    pub(crate) copier: Arc<DurableCopier>,
    /// Results that are not in the outbox yet.
    pub(crate) results: SavedResults,
    /// Decides how attempts are isolated.
    pub(crate) isolator: Arc<Isolator>,
    /// Whether a task runs with a warning if its limits cannot be enforced.
    pub(crate) are_limits_optional: bool,
}

impl Host {
    /// Returns an attempt's settings for a keeper with these abilities, and the directory of its
    /// virtual environments.
    fn settings(
        &self,
        isolated: Isolated,
        limits: Limits,
        abilities: Option<Abilities>,
    ) -> Result<(Option<TaskSettings>, PathBuf), String> {
        let Isolated { confinement: isolation, view, venvs } = isolated;
        let (limits, view) = (self.limit(limits, abilities)?, Since(view));
        let all = TaskSettings { isolation, limits, view, warm_scope: Since(None) };
        Ok((Some(all).filter(|it| *it != TaskSettings::default()), venvs))
    }

    /// Returns the limits for a keeper with these abilities.
    fn limit(&self, limits: Limits, abilities: Option<Abilities>) -> Result<LimitRequest, String> {
        if limits.is_empty() {
            return Ok(LimitRequest::default());
        }
        let outdated = "cannot enforce `limits`: this worker's keeper is from before the upgrade; \
                        restart the worker once its tasks have finished";
        let request = LimitRequest { limits, is_optional: self.are_limits_optional };
        abilities.map(|_| request).ok_or_else(|| outdated.to_owned())
    }
}

/// An attempt that is about to start.
pub(crate) struct Prepared {
    /// For the keeper.
    pub(crate) spawn: Spawn,
    /// For the keeper: the write ends of the task's stdout and stderr.
    pub(crate) pipes: [OwnedFd; 2],
    /// For [`Attempt::watch`].
    pub(crate) attempt: Attempt,
}

/// The agent's state for a running attempt.
pub(crate) struct Attempt {
    dispatch: Dispatch,
    artifacts: Vec<String>,
    printed: Option<Printed>,
    place: AttemptDir,
    workspace: Workspace,
    capture: Capture,
    /// The secrets to mask in the attempt's report.
    masks: Masks,
    workdir: Option<String>,
    limits: Limits,
    built_in: Option<BuiltIn>,
    has_journal: bool,
    omits_previews: bool,
    /// Whether the script fails if its background jobs have to be killed.
    requires_jobs: bool,
    /// The row count of a success.
    rows: Option<u64>,
    exit_codes: ExitCodes,
    /// The paths from which no artifact may be taken.
    protected: Arc<Protected>,
    /// Set if the artifacts must be on another node before the attempt succeeds.
    replication: Option<Replication>,
    /// The result that was saved before this agent adopted the attempt.
    saved: Option<(Outcome, Usage)>,
    /// Ends the waits for the disk and for a copy of the artifacts.
    interrupt: CancellationToken,
}

/// The memo's data about project settings. It follows the [`Memo`] as JSON, and only if it is not
/// the default. The memo's own encoding stays the same, and older agents ignore the extra bytes.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct MemoExtension {
    workdir: Option<String>,
    replicate_artifacts: bool,
    #[serde(skip_serializing_if = "Limits::is_empty")]
    limits: Limits,
    #[serde(skip_serializing_if = "ExitCodes::is_empty")]
    exit_codes: ExitCodes,
    /// For a collector: the size at which the log is cut. `None` from an older agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    log_bytes_max: Option<u64>,
    /// For a collector: the files that no artifact may be copied from.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hidden: Vec<Hidden>,
    #[serde(skip_serializing_if = "Option::is_none")]
    built_in: Option<BuiltIn>,
    #[serde(skip_serializing_if = "Namespace::is_default")]
    namespace: Namespace,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_journal: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    omits_previews: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    requires_jobs: bool,
}

/// The attempt data that the keeper stores so that a later agent can adopt the attempt.
#[derive(Debug, Serialize, Deserialize)]
pub struct Memo {
    dispatch: Dispatch,
    artifacts: Vec<String>,
    printed: Option<Printed>,
    workspace: u32,
    /// The secrets to mask in the attempt's output.
    secrets: Vec<Secret>,
}

/// A finished attempt.
pub(crate) struct Finished {
    /// Identifies the attempt.
    pub(crate) dispatch: Dispatch,
    /// How it ended.
    pub(crate) outcome: Outcome,
    /// Its resource usage.
    pub(crate) usage: Usage,
    /// Whether the database session of a `sql` task needs no take-over.
    pub(crate) is_job_over: bool,
    /// The endings of a flow's calls that the cluster may lack.
    calls: Vec<(u32, CallEnd)>,
    /// The workspace, which the caller must give back.
    pub(crate) workspace: Workspace,
}

impl Finished {
    /// Builds the report, and returns it with the workspace.
    pub(crate) fn into_report(self, files: Option<AttemptFiles>) -> (ReportTask, Workspace) {
        let Self { dispatch, outcome, usage, is_job_over, calls, workspace } = self;
        let report = job_report(dispatch, outcome, usage, is_job_over, files);
        (ReportTask { calls: Since(calls), ..report }, workspace)
    }
}

/// Prepares everything that an attempt needs, without starting it. `staged` is the workspace with
/// its files, if it has any. `abilities` are those of its keeper.
///
/// # Errors
///
/// If the attempt cannot be started.
pub(crate) fn prepare(
    start: StartTask,
    staged: Option<WorkspaceGuard>,
    key: Key,
    abilities: Option<Abilities>,
    host: &Host,
) -> Result<Prepared, Refusal> {
    let secrets = start.secrets.as_ref().map(|secrets| secrets.values.values().cloned().collect());
    let secrets: Vec<Secret> = secrets.unwrap_or_default();
    let masks = Masks::new(&secrets);
    prepare_with(start, staged, key, abilities, host, secrets, &masks).map_err(|refusal| {
        match refusal {
            Refusal::Task(reason) => Refusal::Task(masks.text(&reason)),
            machine @ Refusal::Machine(_) => machine,
        }
    })
}

/// Writes the script to its file, or to the environment if it holds a secret.
fn pass_script(
    invocation: &mut Invocation,
    has_secret: bool,
    workspace: &Workspace,
    env: &mut super::env::Env,
) -> Result<(), Refusal> {
    match invocation.script.take() {
        _ if has_secret && !invocation.takes_spec => {
            let reason = "a secret cannot be used directly in a script; pass it through `env`";
            return Err(Refusal::Task(reason.to_owned()));
        }
        Some(spec) if has_secret => env.put_spec(spec)?,
        Some(script) => fs::write(workspace.script(), script)?,
        None => {}
    }
    Ok(())
}

/// Sets the variables that name project files, and returns the folder in which the task starts.
fn enter_project(project: &Project, workspace: &Workspace, env: &mut super::env::Env) -> PathBuf {
    let mut directory = workspace.work();
    if project.bundle.is_some() {
        env.put_project_dir(&project.folder_in(&directory));
    }
    if *project.resumes {
        env.put_resume(&directory.join(crate::project::RESUME_FILE));
    }
    directory.extend(&project.workdir);
    directory
}

/// Sets the variables by which a task talks to its agent. Returns whether it has a journal.
fn put_variables(
    env: &mut super::env::Env,
    built_in: Option<BuiltIn>,
    project: &Project,
    workspace: &Workspace,
) -> Result<bool, Refusal> {
    env.put_own(built_in.and_then(BuiltIn::variable).into_iter().collect())?;
    env.put_own(exit::variables(project))?;
    env.put_own(journal::variables(project, workspace))?;
    Ok(*project.has_journal)
}

fn prepare_with(
    start: StartTask,
    staged: Option<WorkspaceGuard>,
    key: Key,
    abilities: Option<Abilities>,
    host: &Host,
    secrets: Vec<Secret>,
    masks: &Masks,
) -> Result<Prepared, Refusal> {
    let preload = preload::Plan::of(&start, masks);
    #[rustfmt::skip]
    let StartTask {
        dispatch, workflow, id, kind, params, mut env, artifacts, on_master_loss, secrets: told,
        project, job, grace,
    } = start;
    let mut project = project.0.map(|project| *project).unwrap_or_default();
    let place = AttemptDir::of(&host.attempts, dispatch.task, dispatch.attempt);
    // Do this first, so that an attempt that cannot start has an empty log, not a missing one.
    place.prepare()?;
    let (told, mut params) = (told?, params.value());
    told.fill(&mut params, &mut env)?;
    let workspace =
        staged.map_or_else(|| WorkspaceGuard::take(&host.workspaces, on_master_loss), Ok)?;
    let namespace = workflow.namespace();
    let own = host.isolator.confine(abilities, &namespace, workspace.get(), &mut project, &mut env);
    host.isolator.name_occupant(workspace.get(), dispatch.task);
    let (mut settings, venvs) = host.settings(own?, project.limits, abilities)?;
    let protected = host.isolator.boundaries.closed_to_artifacts(&namespace);
    let mut env = host.env.complete(&dispatch, &workflow, &id, env)?;
    let is_path_pending = launch::changes_path(&project);
    let context = Context { workspace: workspace.get(), path: env.path(), is_path_pending };
    let mut invocation = if WorkKind::Spark.is(kind.as_str()) && job.is_some() {
        spark_driver(&params, told.are_in_params(), masks, &context)?
    } else {
        host.kinds.prepare(kind.as_str(), &params, &context)?
    };
    if KindFacts::of(kind.as_str()).uses_proxies {
        env.put_worker_proxies();
    }
    let built_in = BuiltIn::of(&kind, job.as_deref());
    let has_journal = put_variables(&mut env, built_in, &project, workspace.get())?;
    let has_secret = told.are_in_params() && invocation.inputs.is_none();
    pass_script(&mut invocation, has_secret, workspace.get(), &mut env)?;
    if let Some(preload) = preload {
        preload.apply(&mut invocation.argv, workspace.get(), settings.as_mut())?;
    }
    let directory = enter_project(&project, workspace.get(), &mut env);
    let argv = host.launcher.wrap(invocation.argv, &project, workspace.get(), &directory, venvs)?;
    let ((stdout, stdout_writer), (stderr, stderr_writer)) = (pipe()?, pipe()?);
    let copies_artifacts = project.workdir.is_some() && !artifacts.is_empty();
    let hidden = if copies_artifacts { protected.locate()? } else { Vec::new() };
    let workspace = workspace.keep();
    env.put_output(&workspace.output());
    env.put_inputs(invocation.inputs.unwrap_or_default());
    let (directory, epoch) = (directory.to_string_lossy().into_owned(), dispatch.epoch);
    let program = keeper::Invocation { argv, env: env.into_variables(), directory };
    let replicate_artifacts = project.replicate_artifacts && !artifacts.is_empty();
    let (exit_codes, workdir, limits) = (project.exit_codes(), project.workdir, project.limits);
    let (log_bytes_max, printed) = (Some(host.logs.log_bytes_max), invocation.printed);
    let (omits_previews, requires_jobs) = (*project.omits_previews, *project.requires_jobs);
    #[rustfmt::skip]
    let extension = MemoExtension {
        workdir, replicate_artifacts, limits, log_bytes_max, hidden, built_in, namespace,
        exit_codes, has_journal, omits_previews, requires_jobs,
    };
    let memo = Memo { dispatch, artifacts, printed, workspace: workspace.number(), secrets };
    let (noted, settings) = (keeper::Memo(memo.encode(&extension)), Since(settings.map(Box::new)));
    let spawn = Spawn { key, epoch, program, memo: noted, forget: Vec::new(), settings, grace };
    let follow = host.logs.begin(dispatch.task, dispatch.attempt);
    follow.fetched.get_or_init(|| FetchedSecrets::new(masks, &memo.secrets, &workspace));
    let capture = Capture::new(stdout, stderr, place.clone(), follow, masks)
        .with_checkpoints(Checkpoints::new(workspace.checkpoint(), dispatch, masks));
    let (replication, workdir) = (Replication::of(&extension, host), extension.workdir);
    #[rustfmt::skip]
    let attempt = Attempt {
        dispatch, artifacts: memo.artifacts, printed, place, workspace, capture, workdir,
        replication, protected, limits, saved: None, built_in, exit_codes, has_journal, rows: None,
        omits_previews, requires_jobs, masks: masks.clone(), interrupt: CancellationToken::new(),
    };
    Ok(Prepared { spawn, pipes: [stdout_writer, stderr_writer], attempt })
}

/// A guard that returns its workspace to the pool on drop, unless `keep` is called.
pub(crate) struct WorkspaceGuard {
    workspaces: Arc<Workspaces>,
    workspace: Option<Workspace>,
}

impl WorkspaceGuard {
    /// Takes a clean workspace from the pool.
    pub(crate) fn take(
        workspaces: &Arc<Workspaces>,
        on_master_loss: OnMasterLoss,
    ) -> io::Result<Self> {
        let workspace = Some(workspaces.take(on_master_loss)?);
        Ok(Self { workspaces: Arc::clone(workspaces), workspace })
    }

    /// The workspace.
    pub(crate) fn get(&self) -> &Workspace {
        self.workspace.as_ref().expect("only keep and drop take the workspace")
    }

    fn keep(mut self) -> Workspace {
        self.workspace.take().expect("only keep and drop take the workspace")
    }
}

impl Drop for WorkspaceGuard {
    fn drop(&mut self) {
        if let Some(workspace) = self.workspace.take() {
            self.workspaces.put_back(workspace);
        }
    }
}

/// Returns the attempt that a memo belongs to.
///
/// # Errors
///
/// A human-readable reason if the memo cannot be decoded.
pub fn dispatch_of(memo: &[u8]) -> Result<Dispatch, String> {
    Memo::decode(memo).map(|(memo, _)| memo.dispatch)
}

/// Builds the memo for an attempt that a test starts directly, in an otherwise unused workspace.
#[cfg(test)]
pub(crate) fn memo_of(dispatch: Dispatch, workspace: u32) -> Vec<u8> {
    let (artifacts, secrets) = (Vec::new(), Vec::new());
    Memo { dispatch, artifacts, printed: None, workspace, secrets }
        .encode(&MemoExtension::default())
}

impl Memo {
    fn encode(&self, extension: &MemoExtension) -> Vec<u8> {
        let bytes = bincode::serde::encode_to_vec(self, bincode::config::standard());
        let mut bytes = bytes.expect("encoding a memo into memory cannot fail");
        if *extension != MemoExtension::default() {
            serde_json::to_writer(&mut bytes, extension).expect("the extension is plain data");
        }
        bytes
    }

    fn decode(bytes: &[u8]) -> Result<(Self, MemoExtension), String> {
        let (memo, size) = bincode::serde::decode_from_slice(bytes, bincode::config::standard())
            .map_err(|error| error.to_string())?;
        let extension = match &bytes[size..] {
            [] => MemoExtension::default(),
            rest => serde_json::from_slice(rest).map_err(|error| error.to_string())?,
        };
        Ok((memo, extension))
    }
}

/// Creates a pipe that the agent reads.
pub(crate) fn pipe() -> io::Result<(pipe::Receiver, OwnedFd)> {
    let (reader, writer) = io::pipe()?;
    Ok((pipe::Receiver::from_owned_fd(reader.into())?, writer.into()))
}

impl Attempt {
    /// Identifies the attempt.
    pub(crate) fn dispatch(&self) -> Dispatch {
        self.dispatch
    }

    /// The read ends of the task's stdout and stderr.
    pub(crate) fn pipes(&self) -> [BorrowedFd<'_>; 2] {
        self.capture.pipes()
    }

    /// Returns the token that ends the waits that delay the result.
    pub(crate) fn interrupt(&self) -> CancellationToken {
        self.interrupt.clone()
    }

    /// Captures the attempt's output until it ends, then determines its outcome.
    pub(crate) async fn watch(mut self, departure: oneshot::Receiver<Termination>) -> Finished {
        let mut termination = self.capture_until(departure).await;
        self.await_log().await;
        let ending = self.interpret(&mut termination);
        if self.has_journal {
            journal::interpret(&mut termination);
        }
        let (mut outcome, usage) = match termination {
            _ if let Some(saved) = self.saved.take() => saved,
            Termination::Exited(exit) => {
                let killed = *exit.usage.killed_processes;
                if let Some(warning) = hint::killed_processes(killed, &exit.killed_names) {
                    self.capture.note(&self.masks.text(&warning));
                }
                if let Some(reached) = *exit.usage.limit_reached {
                    self.capture.note(&hint::limit_reached(reached, self.limits));
                }
                let Exit { status, cause, usage, has_killed_job, .. } = exit;
                let outcome = match (cause, status) {
                    (Cause::Stopped, _) => Outcome::Stopped,
                    (Cause::LeaseOver, _) => Outcome::Lost,
                    (Cause::Itself, Status::Code(code))
                        if *has_killed_job && self.requires_jobs && self.is_no_failure(code) =>
                    {
                        self.leave_unfinished().await
                    }
                    (Cause::Itself, Status::Code(0)) => {
                        let collected = self.collect().await;
                        collected.unwrap_or_else(|reason| self.without_result(&reason))
                    }
                    (Cause::Itself, failure) => self.fail(failure).await,
                };
                (outcome, usage)
            }
            Termination::Refused(reason) => {
                (broken(format!("cannot start the task: {reason}")), Usage::default())
            }
            // The task never started, and a slow or overloaded worker is no reason to fail it.
            Termination::NotBegun => (Outcome::Returned, Usage::default()),
            Termination::KeeperLost => (Outcome::Lost, Usage::default()),
        };
        let calls = self.has_journal.then(|| journal::unreported(&self.workspace, &self.masks));
        let Self { dispatch, place, workspace, capture, replication, interrupt, rows, .. } = self;
        let replication = replication.filter(|_| {
            matches!(outcome, Outcome::Succeeded { .. })
                || exit::is_declared(&outcome) && place.artifacts().exists()
        });
        let files = capture.seal(replication.is_some(), rows).await;
        if let Some(replication) = replication {
            let success = job_report(dispatch, outcome.clone(), usage, ending.is_some(), files);
            let copy = replication.copy(&place, success, &interrupt);
            let copied = Box::pin(copy).await;
            outcome = copied.map_or_else(broken, |()| outcome);
        }
        let is_job_over = permits::is_job_over(ending, &outcome);
        Finished {
            dispatch,
            outcome,
            usage,
            is_job_over,
            calls: calls.unwrap_or_default(),
            workspace,
        }
    }

    async fn capture_until(&mut self, departure: oneshot::Receiver<Termination>) -> Termination {
        let mut departure = pin!(departure);
        let mut pump = pin!(self.capture.pump());
        let mut is_drained = false;
        let departed = loop {
            tokio::select! {
                departed = &mut departure => break departed,
                () = &mut pump, if !is_drained => is_drained = true,
            }
        };
        if !is_drained {
            // Drain the pipes. Anything that arrives after the timeout is not from the task.
            let _ = tokio::time::timeout(DRAIN_MAX, pump).await;
        }
        // The agent drops the sender only when it exits, and then this result is unused.
        departed.unwrap_or(Termination::KeeperLost)
    }
}

fn broken(reason: String) -> Outcome {
    Outcome::Broken { reason }
}

/// Builds the report for an attempt that may have a job.
pub(crate) fn job_report(
    dispatch: Dispatch,
    outcome: Outcome,
    usage: Usage,
    is_over: bool,
    files: Option<AttemptFiles>,
) -> ReportTask {
    ReportTask {
        is_job_over: Since(is_over),
        files: Since(files),
        ..report(dispatch, outcome, usage)
    }
}

/// Builds the report for an attempt.
pub fn report(dispatch: Dispatch, outcome: Outcome, usage: Usage) -> ReportTask {
    let Dispatch { task, attempt, token, worker, epoch } = dispatch;
    ReportTask {
        task,
        attempt,
        token,
        worker,
        epoch,
        outcome,
        usage,
        is_job_over: Since(false),
        error: Since(None),
        files: Since(None),
        calls: Since::default(),
    }
}
