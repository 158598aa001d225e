//! One attempt of a task, from the start request to the report.

pub(crate) mod artifacts;
pub(crate) mod directory;
mod env;
pub(crate) mod outputs;
mod printed;
mod workspace;

use std::fs;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_model::command::ReportTask;
use quorate_model::workflow::OnMasterLoss;
use quorate_model::{Dispatch, Outcome, Usage};
use serde::{Deserialize, Serialize};
use tokio::net::unix::pipe;
use tokio::sync::oneshot;

use super::keeper::{self, Cause, Exit, Key, Spawn, Status};
use super::logs::{Capture, Checkpoints, Logs};
use super::task::{Context, Kinds};
use crate::protocol::mask::Masks;
use crate::protocol::messages::StartTask;
use crate::protocol::secret::Secret;

pub(crate) use directory::{AttemptDir, open_plain, run_directory};
pub(crate) use env::BaseEnv;
pub(crate) use printed::Printed;
pub(crate) use workspace::{Workspace, Workspaces};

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
}

/// How an attempt ended.
#[derive(Debug)]
pub(crate) enum Termination {
    /// Its process exited.
    Exited(Exit),
    /// It could not be started.
    Refused(String),
    /// It never started, because the lease had expired or the machine was short of resources.
    NotBegun,
    /// The keeper died, and its tasks with it.
    KeeperLost,
}

/// Why an attempt could not be started.
#[derive(Debug)]
pub(crate) enum Refusal {
    /// The task itself is the cause, so no worker could start it.
    Task(String),
    /// This machine is the cause. The attempt may start elsewhere or later.
    Machine(io::Error),
}

impl From<String> for Refusal {
    fn from(reason: String) -> Self {
        Self::Task(reason)
    }
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        Self::Machine(error)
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
    on_master_loss: OnMasterLoss,
    artifacts: Vec<String>,
    printed: Option<Printed>,
    place: AttemptDir,
    workspace: Workspace,
    capture: Capture,
    /// The secrets to mask in the attempt's report.
    masks: Masks,
}

/// The attempt data that the keeper stores so that a later agent can adopt the attempt.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Memo {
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
    /// The workspace, which the caller must give back.
    pub(crate) workspace: Workspace,
}

/// Prepares everything that an attempt needs, without starting it.
///
/// # Errors
///
/// If the attempt cannot be started.
pub(crate) fn prepare(start: StartTask, key: Key, host: &Host) -> Result<Prepared, Refusal> {
    let secrets = start.secrets.as_ref().map(|secrets| secrets.values.values().cloned().collect());
    let secrets: Vec<Secret> = secrets.unwrap_or_default();
    let masks = Masks::new(&secrets);
    prepare_with(start, key, host, secrets, &masks).map_err(|refusal| match refusal {
        Refusal::Task(reason) => Refusal::Task(masks.text(&reason)),
        machine @ Refusal::Machine(_) => machine,
    })
}

fn prepare_with(
    start: StartTask,
    key: Key,
    host: &Host,
    secrets: Vec<Secret>,
    masks: &Masks,
) -> Result<Prepared, Refusal> {
    #[rustfmt::skip]
    let StartTask {
        dispatch, workflow, id, kind, params, mut env, artifacts, on_master_loss, secrets: told,
    } = start;
    let place = AttemptDir::of(&host.attempts, dispatch.task, dispatch.attempt);
    // Do this first, so that an attempt that cannot start has an empty log, not a missing one.
    place.prepare()?;
    let (told, mut params) = (told?, params.value());
    told.fill(&mut params, &mut env)?;
    let mut env = host.env.complete(&dispatch, &workflow, &id, env)?;
    let workspace = WorkspaceGuard::take(&host.workspaces, on_master_loss)?;
    let context = Context { workspace: workspace.get(), path: env.path() };
    let invocation = host.kinds.prepare(kind.as_str(), &params, &context)?;
    match invocation.script {
        _ if told.are_in_params() && !invocation.takes_spec => {
            let reason = "a secret cannot be used directly in a script; pass it through `env`";
            return Err(Refusal::Task(reason.to_owned()));
        }
        Some(spec) if told.are_in_params() => env.put_spec(spec)?,
        Some(script) => fs::write(workspace.get().script(), script)?,
        None => {}
    }
    let (stdout, stdout_writer) = pipe()?;
    let (stderr, stderr_writer) = pipe()?;
    let workspace = workspace.keep();
    env.put_output(&workspace.output());
    let program = keeper::Invocation {
        argv: invocation.argv,
        env: env.into_variables(),
        directory: workspace.work().to_string_lossy().into_owned(),
    };
    let printed = invocation.printed;
    let memo = Memo { dispatch, artifacts, printed, workspace: workspace.number(), secrets };
    let noted = keeper::Memo(memo.encode());
    let spawn = Spawn { key, epoch: dispatch.epoch, program, memo: noted, forget: Vec::new() };
    let follow = host.logs.begin(dispatch.task, dispatch.attempt);
    let capture = Capture::new(stdout, stderr, place.clone(), follow, masks)
        .with_checkpoints(Checkpoints::new(workspace.checkpoint(), dispatch, masks));
    let (artifacts, masks) = (memo.artifacts, masks.clone());
    #[rustfmt::skip]
    let attempt = Attempt {
        dispatch, on_master_loss, artifacts, printed, place, workspace, capture, masks,
    };
    Ok(Prepared { spawn, pipes: [stdout_writer, stderr_writer], attempt })
}

/// A guard that returns its workspace to the pool on drop, unless `keep` is called.
struct WorkspaceGuard<'a> {
    workspaces: &'a Arc<Workspaces>,
    workspace: Option<Workspace>,
}

impl<'a> WorkspaceGuard<'a> {
    fn take(workspaces: &'a Arc<Workspaces>, on_master_loss: OnMasterLoss) -> io::Result<Self> {
        Ok(Self { workspaces, workspace: Some(workspaces.take(on_master_loss)?) })
    }

    fn get(&self) -> &Workspace {
        self.workspace.as_ref().expect("only keep and drop take the workspace")
    }

    fn keep(mut self) -> Workspace {
        self.workspace.take().expect("only keep and drop take the workspace")
    }
}

impl Drop for WorkspaceGuard<'_> {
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
    Memo::decode(memo).map(|memo| memo.dispatch)
}

/// Builds the memo for an attempt that a test starts directly, in an otherwise unused workspace.
#[cfg(test)]
pub(crate) fn memo_of(dispatch: Dispatch, workspace: u32) -> Vec<u8> {
    let (artifacts, secrets) = (Vec::new(), Vec::new());
    Memo { dispatch, artifacts, printed: None, workspace, secrets }.encode()
}

impl Memo {
    fn encode(&self) -> Vec<u8> {
        let bytes = bincode::serde::encode_to_vec(self, bincode::config::standard());
        bytes.expect("encoding a memo into memory cannot fail")
    }

    fn decode(memo: &[u8]) -> Result<Self, String> {
        bincode::serde::decode_from_slice(memo, bincode::config::standard())
            .map(|(memo, _)| memo)
            .map_err(|error| error.to_string())
    }
}

/// Adopts an attempt that an earlier agent started, from the memo and pipes that the keeper held.
///
/// # Errors
///
/// A human-readable reason if the memo or the pipes are invalid.
pub(crate) fn take_over(
    memo: &[u8],
    on_master_loss: OnMasterLoss,
    pipes: Vec<OwnedFd>,
    host: &Host,
) -> Result<Attempt, String> {
    let Memo { dispatch, artifacts, printed, workspace, secrets } = Memo::decode(memo)?;
    let masks = Masks::new(&secrets);
    let pipes = pipes.into_iter().map(pipe::Receiver::from_owned_fd);
    let pipes = pipes.collect::<Result<Vec<_>, _>>().map_err(|error| error.to_string())?;
    let Ok([stdout, stderr]) = <[_; 2]>::try_from(pipes) else {
        return Err("the task's stdout and stderr pipes are missing".to_owned());
    };
    let place = AttemptDir::of(&host.attempts, dispatch.task, dispatch.attempt);
    let workspace = host.workspaces.inherit(workspace, on_master_loss);
    let follow = host.logs.begin(dispatch.task, dispatch.attempt);
    let checkpoints = Checkpoints::new(workspace.checkpoint(), dispatch, &masks);
    let capture = Capture::recover(stdout, stderr, place.clone(), follow, checkpoints);
    #[rustfmt::skip]
    let attempt = Attempt {
        dispatch, on_master_loss, artifacts, printed, place, workspace, capture, masks,
    };
    Ok(attempt)
}

fn pipe() -> io::Result<(pipe::Receiver, OwnedFd)> {
    let (reader, writer) = io::pipe()?;
    Ok((pipe::Receiver::from_owned_fd(reader.into())?, writer.into()))
}

impl Attempt {
    /// Identifies the attempt.
    pub(crate) fn dispatch(&self) -> Dispatch {
        self.dispatch
    }

    /// What happens to the attempt when the lease expires.
    pub(crate) fn on_master_loss(&self) -> OnMasterLoss {
        self.on_master_loss
    }

    /// The read ends of the task's stdout and stderr.
    pub(crate) fn pipes(&self) -> [BorrowedFd<'_>; 2] {
        self.capture.pipes()
    }

    /// Captures the attempt's output until it ends, then determines its outcome.
    pub(crate) async fn watch(mut self, departure: oneshot::Receiver<Termination>) -> Finished {
        let departure = self.capture_until(departure).await;
        let Self { dispatch, artifacts, printed, place, workspace, mut capture, masks, .. } = self;
        let (outcome, usage) = match departure {
            Termination::Exited(Exit { status, cause, usage, .. }) => {
                let outcome = match (cause, status) {
                    (Cause::Stopped, _) => Outcome::Stopped,
                    (Cause::LeaseOver, _) => Outcome::Lost,
                    (Cause::Itself, Status::Code(0)) => {
                        let mut outputs = std::mem::take(&mut capture.outputs);
                        if let Some(printed) = printed {
                            outputs.take_printed(printed, &place.log());
                        }
                        let outputs = outputs.finish(&workspace.output());
                        outputs
                            .and_then(|outputs| {
                                artifacts::keep(&workspace, &place, &artifacts).map(|()| outputs)
                            })
                            .map(|outputs| outputs.map(|outputs| masks.json(outputs)))
                            .map_err(|reason| masks.text(&reason))
                            .map_or_else(broken, |outputs| Outcome::Succeeded { outputs })
                    }
                    (Cause::Itself, failure) => {
                        artifacts::save_existing(&workspace, &place, &artifacts);
                        match failure {
                            Status::Code(code) => Outcome::Exited { code },
                            Status::Signal(signal) => Outcome::Signalled { signal },
                        }
                    }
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
        Finished { dispatch, outcome, usage, workspace }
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

/// Builds the report for an attempt.
pub(crate) fn report(dispatch: Dispatch, outcome: Outcome, usage: Usage) -> ReportTask {
    let Dispatch { task, attempt, token, worker, epoch } = dispatch;
    ReportTask { task, attempt, token, worker, epoch, outcome, usage }
}
