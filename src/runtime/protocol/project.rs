//! Messages about project files: what a worker prepares for an attempt, and how it gets the bundle
//! and the inputs from a node's file service. All of them need format 2.

use std::path::PathBuf;

use bytes::Bytes;
use quorate_model::format::Since;
use quorate_model::workflow::Limits;
use quorate_model::{Attempt, BundleId, Checksum, ExitCodes, RunId, TaskId, WorkerId};
use serde::{Deserialize, Serialize};

/// The most bytes in a [`FilePart`].
pub(crate) const PART_BYTES_MAX: usize = 1 << 20;

/// The variable that names the file with the `::resume` lines of the last attempt.
pub const RESUME_VARIABLE: &str = "QUORATE_RESUME";

/// The files and settings that a worker prepares before it starts an attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Project {
    /// The files to copy into the attempt's directory.
    pub bundle: Option<BundleId>,
    /// The folder in which the task starts: relative to the attempt's directory, or absolute.
    pub workdir: Option<String>,
    /// The path in the bundle of a requirements file for a Python virtual environment.
    pub requirements: Option<String>,
    /// Folders to prepend to `PATH`, in order.
    pub path: Vec<String>,
    /// A shell script to source before the task.
    pub setup: Option<String>,
    /// Whether the task takes artifacts of other tasks. The file service lists them.
    pub has_inputs: bool,
    /// Whether a later task takes the artifacts, or the worker is ephemeral. They must then be
    /// fsynced, here and on another node if there is one, before the attempt is reported as
    /// succeeded.
    pub replicate_artifacts: bool,
    /// The user that the task runs as.
    pub user: Option<String>,
    /// The resource limits to enforce.
    pub limits: Limits,
    /// The log index at which the task's namespace was created. Zero for `default`.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub namespace_index: Since<3, u64>,
    /// Whether the script reads the `::resume` lines of the last attempt. The file service has them.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub resumes: Since<3, bool>,
    /// The Python modules to import before the script.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub preload: Since<3, Option<Preload>>,
    /// The task's exit codes, and what its earlier attempts left.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub script: Since<3, Option<Script>>,
    /// The folder of the workflow file in the bundle, unless it is the root.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub folder: Since<3, Option<String>>,
    /// Whether a Python script imports installed packages ahead of the task's own modules.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub prefers_installed: Since<4, bool>,
    /// Whether the script is a flow, whose calls the worker records.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub has_journal: Since<5, bool>,
    /// The duties of a process that stays beside the task.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub escort: Since<5, Escort>,
    /// Whether the worker stores no previews of the results.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub omits_previews: Since<5, bool>,
    /// Whether the script fails if its background jobs have to be killed.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub requires_jobs: Since<6, bool>,
    /// Whether the task is a flow that may have steps, and saves the endings of its calls.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub has_steps: Since<6, bool>,
    /// How many flows wait for a step on the worker, and so take no slot.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub lent_slots: Since<6, u32>,
}

/// The services that a task needs while it runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Escort {
    /// Whether to record the YARN applications that the task submits.
    pub tracks_yarn: bool,
    /// The principal for which to keep a Kerberos ticket, and the path of its keytab.
    pub kerberos: Option<(String, String)>,
}

impl Project {
    /// Whether the task's folders can hold Python modules when it starts.
    pub fn may_have_modules(&self) -> bool {
        self.bundle.is_some() || self.has_inputs || self.workdir.is_some()
    }

    /// Returns the exit codes that are not failures.
    pub fn exit_codes(&self) -> ExitCodes {
        self.script.as_ref().map(|script| script.exit_codes).unwrap_or_default()
    }

    /// Returns the workflow's folder in the copy of the bundle at `root`.
    pub fn folder_in(&self, root: impl Into<PathBuf>) -> PathBuf {
        let mut path = root.into();
        path.extend(&self.folder.0);
        path
    }
}

/// The `preload` of a task, and the facts that select its warm process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preload {
    /// The modules, in the order of their import.
    pub modules: Vec<String>,
    /// The variables that the workflow sets without an expression.
    pub constants: Vec<String>,
    /// The named environments of the workflow and the task.
    pub environments: Vec<String>,
}

/// The progress of a local task, and the ways in which its script can end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Script {
    /// The exit codes that are not failures.
    pub exit_codes: ExitCodes,
    /// The number of attempts that have failed or timed out.
    pub failures: u32,
    /// The number of retries that may follow this attempt.
    pub retries_left: u32,
    /// The state that a rescheduled attempt saved.
    pub state: Option<String>,
}

/// Identifies an artifact of a finished attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArtifactId {
    /// The task that produced the file.
    pub task: TaskId,
    /// Its successful attempt.
    pub attempt: Attempt,
    /// The worker that ran the attempt.
    pub worker: WorkerId,
    /// The path among the attempt's artifacts.
    pub path: String,
}

/// A file that an attempt takes from an upstream task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputFile {
    /// The id of the task that `inputs` names.
    pub producer: String,
    /// The run in which `producer` is a task.
    pub run: RunId,
    /// Where to read the file.
    pub artifact: ArtifactId,
    /// The path of the file to create, relative to the working directory. No other input of the
    /// attempt has this path or lies under it.
    pub destination: String,
    /// The checksum of the file, unless an earlier release produced it.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub checksum: Since<3, Option<Checksum>>,
    /// The bytes of the file that hold a secret of its producer.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub secrets: Since<6, Vec<std::ops::Range<u64>>>,
}

impl InputFile {
    /// Returns the failure message for a file that cannot be fetched. It names the task to rerun.
    pub fn lost(&self, reason: &str) -> String {
        lost_input(&self.artifact.path, &self.producer, self.run, reason)
    }
}

/// Returns the failure message for an artifact of `producer` that cannot be fetched.
pub fn lost_input(path: &str, producer: &str, run: RunId, reason: &str) -> String {
    format!(
        "cannot get input {path:?} from task {producer}: {reason}; rerun that task with \
         `quorate retry {run} --from {producer}`"
    )
}

/// A range of a bundle or an artifact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilePart {
    /// At most [`PART_BYTES_MAX`] bytes from the requested offset. Empty only at the end.
    pub bytes: Bytes,
    /// The size of the whole file.
    pub size: u64,
}
