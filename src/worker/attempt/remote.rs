//! The parts of an attempt that a remote job shares with a local task: its files, the commands of
//! its programs, and its outputs and artifacts.

use std::collections::BTreeMap;
use std::fs;
use std::future::ready;
use std::path::Path;
use std::sync::Arc;

use quorate_model::format::Since;
use quorate_model::workflow::{LimitReached, WorkKind};
use quorate_model::{Outcome, Usage};
use quorate_raft::platform;
use tokio_util::sync::CancellationToken;

use super::{Attempt, Host, broken, hint};
use crate::artifacts;
use crate::attempt::launch;
use crate::disk_fault::{Fault, patiently};
use crate::error::Refusal;
use crate::keeper::{self, Abilities, Key, Spawn};
use crate::project::{Plan, Stager};
use crate::remote::{CONTAINER_WORK, End, JobContext, Reports};
use crate::replicator::DurableCopier;
use crate::task::find_program;
use crate::workspace::remove_all;

/// The memo of a program that runs on an engine's behalf. No attempt's memo is this short.
pub(crate) const PROGRAM_MEMO: &[u8] = b"program";

/// The file in a job's workspace that says that its files are complete.
const STAGED: &str = "staged";

/// Brings a job's files into its workspace, and takes its results out.
pub(crate) struct Files {
    plan: Option<Plan>,
    stager: Arc<Stager>,
    copier: Arc<DurableCopier>,
}

impl Files {
    pub(crate) fn new(plan: Option<Plan>, host: &Host) -> Self {
        let (stager, copier) = (Arc::clone(&host.stager), Arc::clone(&host.copier));
        Self { plan, stager, copier }
    }

    /// Creates the workspace, unless an earlier attempt of the job has done so.
    ///
    /// # Errors
    ///
    /// A human-readable reason if that fails, or if `cancel` fired.
    pub(crate) async fn stage(
        &self,
        context: &JobContext,
        needs_files: bool,
        is_in_use: bool,
        cancel: CancellationToken,
    ) -> Result<(), String> {
        let failed = |error| Fault::new("cannot prepare the job's workspace", &error);
        let workspace = context.workspace();
        let (marker, work) = (workspace.directory().join(STAGED), workspace.work());
        if marker.exists() || is_in_use && work.exists() {
            return Ok(());
        }
        let Some(plan) = self.plan.clone().filter(|_| needs_files) else {
            let folder = context.project().folder_in(work);
            return patiently(&cancel, || ready(fs::create_dir_all(&folder).map_err(failed))).await;
        };
        let renew = || {
            let workspace = workspace.clone();
            let renewed = platform::blocking(move || {
                remove_all(workspace.directory())
                    .and_then(|()| fs::create_dir_all(workspace.work()))
            });
            async move { renewed.await.map_err(|error| error.to_string())?.map_err(failed) }
        };
        patiently(&cancel, renew).await?;
        context.masks.add(&self.stager.stage(plan, work, cancel.clone()).await?);
        patiently(&cancel, || ready(fs::write(&marker, "").map_err(failed))).await
    }

    /// Turns the end of a job into the outcome of its attempt, and completes the log. `interrupt`
    /// ends the wait for a copy of the artifacts.
    pub(crate) async fn conclude(
        self,
        context: &JobContext,
        end: End,
        mut usage: Usage,
        interrupt: impl Future<Output = ()>,
    ) -> (Outcome, Usage) {
        let (project, reports) = (context.project(), context.take_reports());
        let is_unfinished = reports.has_killed_job && *project.requires_jobs;
        let end = conclude_script(context, &reports, end, &mut usage);
        match &end {
            End::Failed(reason) | End::Lost(reason) => context.note(reason),
            End::OutOfMemory if project.limits.memory_bytes.is_none() => {
                context.note("error: the job was killed because it ran out of memory");
            }
            End::Exited(_) | End::Signalled(_) | End::OutOfMemory | End::Stopped => {}
        }
        let mut attempt = Attempt {
            exit_codes: quorate_model::ExitCodes::default(),
            dispatch: context.dispatch(),
            artifacts: context.artifacts.clone(),
            printed: context.printed,
            place: context.place.clone(),
            workspace: context.workspace().clone(),
            capture: context.take_capture().expect("only the end of an attempt takes its log"),
            masks: context.masks.clone(),
            workdir: project.workdir.clone(),
            limits: project.limits,
            built_in: None,
            has_journal: false,
            omits_previews: *project.omits_previews,
            requires_jobs: *project.requires_jobs,
            rows: None,
            protected: context.services.boundaries.closed_to_artifacts(&context.namespace()),
            replication: None,
            saved: None,
            interrupt: CancellationToken::new(),
        };
        attempt.await_log().await;
        let mut outcome = match end {
            End::Exited(0) if is_unfinished => attempt.leave_unfinished().await,
            End::Exited(0) => {
                attempt.collect().await.unwrap_or_else(|reason| broken(context.mask(&reason)))
            }
            End::Exited(code) => Outcome::Exited { code },
            End::Failed(_) => Outcome::Exited { code: 1 },
            End::Signalled(signal) => Outcome::Signalled { signal },
            End::OutOfMemory => {
                if project.limits.memory_bytes.is_some() {
                    attempt
                        .capture
                        .note(&hint::limit_reached(LimitReached::Memory, project.limits));
                }
                usage.limit_reached = Since(Some(LimitReached::Memory));
                Outcome::Signalled { signal: libc::SIGKILL }
            }
            End::Stopped => Outcome::Stopped,
            End::Lost(_) => Outcome::Lost,
        };
        if matches!(outcome, Outcome::Exited { .. } | Outcome::Signalled { .. }) {
            // The failure of the job is the one to report.
            let _ = attempt.save_artifacts(artifacts::save_existing).await;
            attempt.save_previews().await;
        }
        let needs_copy = project.replicate_artifacts
            && !context.artifacts.is_empty()
            && matches!(outcome, Outcome::Succeeded { .. });
        attempt.capture.seal(needs_copy, attempt.rows).await;
        if needs_copy {
            let copy = self.copier.copy(context.dispatch(), &context.place, interrupt);
            outcome = Box::pin(copy).await.map_or_else(broken, |()| outcome);
        }
        (outcome, usage)
    }
}

/// Applies the reports of a script's wrapper, and adds the notes that a `run` task would get.
fn conclude_script(context: &JobContext, reports: &Reports, end: End, usage: &mut Usage) -> End {
    let params = context.params();
    let note = |text: &String| context.note(text.trim_start_matches("quorate: "));
    if let Some(warning) = hint::killed_processes(reports.killed, &reports.killed_names) {
        usage.killed_processes = Since(reports.killed);
        note(&warning);
    }
    let End::Exited(code) = end else { return end };
    if code == 0 {
        let save = |file: Option<&[u8]>| file.map_or(Ok(()), |file| context.save_output(file));
        return reports.output_file().and_then(save).map_or_else(End::Failed, |()| end);
    }
    if reports.was_stopped {
        context.note("the container got a stop signal before its script had finished");
        return end;
    }
    let directory = match WorkKind::named(context.kind.as_str()) {
        Some(WorkKind::Ssh | WorkKind::Kubernetes) => hint::Directory::Remote,
        Some(WorkKind::Docker)
            if ["run", "command", "entrypoint"].iter().any(|key| !params[key].is_null()) =>
        {
            let (work, workdir) = (context.workspace().work(), params["workdir"].as_str());
            let workdir = context.project().folder_in("").join(workdir.unwrap_or_default());
            hint::Directory::of(&work, Path::new(CONTAINER_WORK), workdir.to_str())
        }
        _ => hint::Directory::Other,
    };
    hint::failure(code, &context.place.log(), &directory).iter().for_each(note);
    end
}

/// Builds the keeper's order for a program of a job. `own` has the engine's variables.
///
/// # Errors
///
/// If the program cannot be started.
pub(crate) fn prepare_program(
    context: &JobContext,
    (mut argv, own): (Vec<String>, BTreeMap<String, String>),
    key: Key,
    abilities: Option<Abilities>,
    host: &Host,
) -> Result<Spawn, Refusal> {
    let (dispatch, workspace) = (context.dispatch(), context.workspace());
    let (mut project, mut env) = (context.project().clone(), context.given_env.clone());
    // Only a script records applications, and not the program that takes them over.
    project.escort.0.tracks_yarn = false;
    let namespace = context.namespace();
    let isolated =
        host.isolator.confine(abilities, &namespace, workspace, &mut project, &mut env)?;
    let (settings, venvs) = host.settings(isolated, project.limits, abilities)?;
    let mut env = host.env.complete(&dispatch, context.workflow(), context.task(), env)?;
    env.put_own(own)?;
    if project.bundle.is_some() {
        env.put_project_dir(&project.folder_in(workspace.work()));
    }
    env.put_output(&workspace.output());
    let program = argv.first_mut().ok_or_else(|| "the command is empty".to_owned())?;
    if !launch::changes_path(&project) || program.contains('/') {
        *program = find_program(program, env.path())?;
    }
    let directory = context.directory();
    let argv = host.launcher.wrap(argv, &project, workspace, &directory, venvs)?;
    let directory = directory.to_string_lossy().into_owned();
    Ok(Spawn {
        grace: Since(None),
        key,
        epoch: dispatch.epoch,
        program: keeper::Invocation { argv, env: env.into_variables(), directory },
        memo: keeper::Memo(PROGRAM_MEMO.to_vec()),
        forget: Vec::new(),
        settings: Since(settings.map(Box::new)),
    })
}
