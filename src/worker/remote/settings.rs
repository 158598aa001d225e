//! The operator's settings for remote jobs.

use std::path::PathBuf;
use std::time::Duration;

use quorate_runtime::http::Network;
use quorate_spec::job_kinds;

/// The default number of concurrent jobs that only wait for an engine.
const REMOTE_SLOTS_DEFAULT: u32 = 1_000;

/// The largest number of such jobs.
const REMOTE_SLOTS_MAX: u32 = 10_000;

/// The worker settings that concern remote jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The kinds to advertise. `None` means those that are detected.
    pub kinds: Option<Vec<String>>,
    /// Maximum number of concurrent jobs that only wait for an engine.
    pub remote_slots: u32,
    /// The container program, as a name or an absolute path. `None` means `docker` or `podman`.
    pub container_cli: Option<String>,
    /// The exact host paths that a container may mount. The suffix `:ro` allows only reading.
    pub container_mounts: Vec<PathBuf>,
    /// Whether a container may ask for privileges.
    pub container_privileged: bool,
    /// The kubeconfig file. `None` means the usual places.
    pub kubeconfig: Option<PathBuf>,
    /// The namespaces in which tasks may create Jobs. Empty if the operator named none.
    pub kubernetes_namespaces: Vec<String>,
    /// How long an unsubmitted job waits for its engine before it fails. `None` means no limit.
    pub engine_timeout: Option<Duration>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            kinds: None,
            remote_slots: REMOTE_SLOTS_DEFAULT,
            container_cli: None,
            container_mounts: Vec::new(),
            container_privileged: false,
            kubeconfig: None,
            kubernetes_namespaces: Vec::new(),
            engine_timeout: None,
        }
    }
}

impl Settings {
    /// Checks the values.
    ///
    /// # Errors
    ///
    /// A message that names the invalid setting.
    pub fn check(&self) -> Result<(), String> {
        let is_valid = |kind: &&String| job_kinds().contains(&kind.as_str()) || *kind == "none";
        if let Some(kind) = self.kinds.iter().flatten().find(|kind| !is_valid(kind)) {
            return Err(format!(
                "unknown kind {kind:?} in --kinds; use {} or none",
                job_kinds().join(", ")
            ));
        }
        if !(1..=REMOTE_SLOTS_MAX).contains(&self.remote_slots) {
            let slots = self.remote_slots;
            return Err(format!("--remote-slots {slots} is not between 1 and {REMOTE_SLOTS_MAX}"));
        }
        match self.container_mounts.iter().find(|path| !path.is_absolute()) {
            Some(path) => Err(format!("--container-mount {path:?} must be an absolute path")),
            None => Ok(()),
        }
    }
}

/// Everything about the worker that an engine is built from.
#[derive(Clone, Debug)]
pub(crate) struct Site {
    /// The operator's settings.
    pub(crate) settings: Settings,
    /// The `PATH` of tasks.
    pub(crate) path: String,
    /// The canonical worker directory.
    pub(crate) dir: PathBuf,
    /// Networks that HTTP requests may reach in addition to the default ones.
    pub(crate) http_allow: Vec<Network>,
}
