//! Staging: puts an attempt's project files and inputs into its workspace before it starts.
//!
//! Staging runs beside the agent's main loop, starts no process and can be cancelled between any
//! two file operations. It grants nothing: the agent checks rule R6 again afterwards. The steps
//! that do start processes, a setup script and a virtual environment, are part of the task's own
//! command and so run under the keeper; see [`launch`](crate::attempt::launch).

mod bundles;
mod inputs;
mod source;

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_model::workflow::KindFacts;
use quorate_model::{BundleId, Dispatch, Namespace};
use quorate_raft::platform;
use quorate_runtime::output::replicas::ProjectRequest;
use quorate_runtime::protocol::messages::StartTask;
use quorate_runtime::protocol::secret::Secret;
use tokio_util::sync::CancellationToken;

use super::isolation::{Boundaries, Protected};
use crate::disk_fault::{Fault, patiently};
use crate::servers::Servers;
use crate::workspace::remove_all;
use bundles::BundleCache;
use source::{FetchError, Source};

/// The subdirectory of the worker directory that holds the bundle cache.
pub(super) const BUNDLES: &str = "bundles";

/// The file in an attempt's directory that holds the `::resume` lines of the last attempt.
pub(crate) const RESUME_FILE: &str = ".quorate-resume";

/// The buffer size for copying files.
const BUFFER_BYTES: usize = 256 * 1024;

/// The files to stage for an attempt.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    dispatch: Dispatch,
    bundle: Option<BundleId>,
    workdir: Option<String>,
    has_inputs: bool,
    resumes: bool,
    has_artifacts: bool,
    namespace: Namespace,
}

impl Plan {
    /// Returns the plan for an attempt, or `None` if it needs no staging.
    pub(crate) fn of(start: &StartTask) -> Option<Self> {
        // Without its secrets the attempt fails anyway.
        let project = start.project.as_deref().filter(|_| start.secrets.is_ok())?;
        let reads_files = project.setup.is_some() || KindFacts::of(start.kind.as_str()).reads_files;
        let bundle = project.bundle.filter(|_| reads_files);
        let (workdir, has_inputs) = (project.workdir.clone(), project.has_inputs);
        let is_needed = bundle.is_some() || workdir.is_some() || has_inputs || *project.resumes;
        is_needed.then(|| Self {
            dispatch: start.dispatch,
            bundle,
            workdir,
            has_inputs,
            resumes: *project.resumes,
            has_artifacts: !start.artifacts.is_empty(),
            namespace: start.workflow.namespace(),
        })
    }
}

/// Stages attempts. One is shared by all attempts of a worker.
pub(crate) struct Stager {
    servers: Arc<dyn Servers>,
    bundles: BundleCache,
    /// The directory with this worker's own artifacts.
    attempts: PathBuf,
    /// The paths to which no input may be written.
    boundaries: Arc<Boundaries>,
}

impl Stager {
    /// Creates the stager of the worker directory `dir`. It touches no file until it is used.
    pub(crate) fn new(
        dir: &Path,
        attempts: PathBuf,
        servers: Arc<dyn Servers>,
        boundaries: Arc<Boundaries>,
    ) -> Self {
        Self { servers, bundles: BundleCache::new(dir.join(BUNDLES)), attempts, boundaries }
    }

    /// Frees the space of the cached project files. Blocks.
    pub(crate) fn clear_cache(&self) {
        self.bundles.clear();
    }

    /// Fills the empty directory `root`. Nothing writes to it any more once this returns.
    /// Returns the secrets that its inputs hold.
    ///
    /// # Errors
    ///
    /// A human-readable reason if the attempt cannot run, or if `cancel` fired.
    pub(crate) async fn stage(
        &self,
        plan: Plan,
        root: PathBuf,
        cancel: CancellationToken,
    ) -> Result<Vec<Secret>, String> {
        let mut is_first = true;
        let step = || {
            let is_empty = std::mem::take(&mut is_first);
            self.fill(plan.clone(), root.clone(), is_empty, cancel.clone())
        };
        patiently(&cancel, step).await
    }

    async fn fill(
        &self,
        plan: Plan,
        root: PathBuf,
        is_empty: bool,
        cancel: CancellationToken,
    ) -> Result<Vec<Secret>, Fault> {
        if !is_empty {
            let root = root.clone();
            let emptied = blocking(move || remove_all(&root).and_then(|()| fs::create_dir(&root)));
            emptied.await.map_err(|error| Fault::new("cannot empty the workspace", &error))?;
        }
        let Plan { dispatch, bundle, workdir, has_inputs, resumes, has_artifacts, namespace } =
            plan;
        let mut source = Source::new(Arc::clone(&self.servers), cancel);
        if let Some(id) = bundle {
            self.bundles.copy_to(id, &root, &mut source).await?;
        }
        if resumes {
            let failed = |error: FetchError| {
                error.fault("cannot get the `::resume` lines of the last attempt")
            };
            fetch_resume_lines(dispatch, root.join(RESUME_FILE), &mut source)
                .await
                .map_err(failed)?;
        }
        let is_shared = workdir.as_ref().is_some_and(|workdir| workdir.starts_with('/'));
        if is_shared
            && (has_inputs || has_artifacts)
            && !self.boundaries.may_copy_outside(&namespace)
        {
            return Err(format!(
                "namespace {namespace} has its own user, so a task with `artifacts` or `inputs` \
                 cannot have an absolute `workdir`; remove it, and copy the files in the script"
            )
            .into());
        }
        let protected = self.boundaries.protected(&namespace);
        let directory = match workdir {
            Some(workdir) => {
                blocking(move || Ok(working_directory(&root, &workdir, &protected))).await
            }
            None => Ok(Ok(root)),
        };
        let directory = directory.map_err(|error| error.to_string())??;
        if !has_inputs {
            return Ok(Vec::new());
        }
        let protected = is_shared.then(|| self.boundaries.protected(&namespace));
        inputs::fetch(dispatch, &directory, protected.as_ref(), &self.attempts, &mut source).await
    }
}

async fn fetch_resume_lines(
    dispatch: Dispatch,
    path: PathBuf,
    source: &mut Source,
) -> Result<(), FetchError> {
    let lines: Vec<u8> = source.ask(ProjectRequest::Resume(dispatch)).await?;
    // Never follow a link among the project files.
    Ok(blocking(move || fs::File::create_new(path)?.write_all(&lines)).await?)
}

/// Creates a relative `workdir`. An absolute one must exist, since it may be a missing mount.
fn working_directory(root: &Path, workdir: &str, protected: &Protected) -> Result<PathBuf, Fault> {
    let directory = root.join(workdir);
    if !Path::new(workdir).is_absolute() {
        fs::create_dir_all(&directory)
            .map_err(|error| Fault::new(&format!("cannot create workdir {workdir:?}"), &error))?;
    } else if !directory.is_dir() {
        return Err(format!(
            "workdir {workdir:?} is not a directory on this worker; create it, or use a path \
             relative to the project"
        )
        .into());
    } else if let Err(error) = protected.open_folder(&directory) {
        return Err(format!("cannot use workdir {workdir:?}: {error}").into());
    }
    Ok(directory)
}

/// Runs file operations off the agent's thread. Always await the result, so that no write outlives
/// the staging.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    platform::blocking(work).await.map_err(io::Error::other)?
}

/// Fails if the staging was cancelled.
fn check(cancel: &CancellationToken) -> io::Result<()> {
    if cancel.is_cancelled() { Err(io::Error::other("the attempt was stopped")) } else { Ok(()) }
}

/// A reader that fails once the staging is cancelled.
struct Cancellable<'a, R>(R, &'a CancellationToken);

impl<R: io::Read> io::Read for Cancellable<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        check(self.1)?;
        self.0.read(buffer)
    }
}
