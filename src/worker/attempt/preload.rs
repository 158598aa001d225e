//! Builds the command of a task with `preload`, and decides what a warm process may know of it.
//!
//! The command runs `preload.py`, which asks the keeper for a fork. If there is none to be had, it
//! imports the modules itself and logs the reason.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::format::Since;
use quorate_runtime::protocol::mask::Masks;
use quorate_runtime::protocol::messages::StartTask;
use quorate_runtime::protocol::project::Project;
use quorate_spec::is_plain_python;
use quorate_wire::view::Isolation;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::error::Refusal;
use crate::keeper::TaskSettings;
use crate::task::python;
use crate::workspace::Workspace;

const SOURCE: &str = include_str!("preload.py");

/// Runs the file in the first argument, and then as `__main__` the script that it names.
const LOADER: &str = r#"def load():
    import sys
    main, scope = globals(), {"__name__": "preload"}
    del main["load"]
    sys.path[:] = filter(None, sys.path)
    with open(sys.argv[1], "rb") as source:
        exec(compile(source.read(), sys.argv[1], "exec"), scope)
    main["__file__"] = scope["main"]()
    with open(__file__, "rb") as script:
        return script.read()
try:
    exec(compile(load(), __file__, "exec"))
except BaseException as error:
    error.__traceback__ = error.__traceback__.tb_next
    raise
"#;

/// The facts about an attempt that decide how it starts.
pub(super) struct Plan {
    project: Project,
    /// The variables that hold a secret or may differ between attempts.
    private: BTreeSet<String>,
    /// The others.
    constants: BTreeMap<String, String>,
    namespace: String,
}

impl Plan {
    /// Returns `None` for a task without `preload`.
    pub(super) fn of(start: &StartTask, masks: &Masks) -> Option<Self> {
        let project = start.project.as_deref()?;
        let preload = project.preload.0.as_ref()?;
        let secret: BTreeSet<&String> = start.secrets.as_ref().ok()?.variables().collect();
        let (constants, private): (BTreeMap<_, _>, BTreeMap<_, _>) =
            start.env.clone().into_iter().partition(|(name, value)| {
                preload.constants.contains(name)
                    && !secret.contains(name)
                    && masks.text(value) == *value
            });
        Some(Self {
            project: project.clone(),
            private: private.into_keys().collect(),
            constants,
            namespace: start.workflow.namespace_str().to_owned(),
        })
    }

    /// Rewrites `argv`, which passes the script to Python. If the attempt may be forked, says so in
    /// `settings`.
    ///
    /// # Errors
    ///
    /// If the program is not Python, or the workspace cannot be written.
    pub(super) fn apply(
        &self,
        argv: &mut Vec<String>,
        workspace: &Workspace,
        settings: Option<&mut TaskSettings>,
    ) -> Result<(), Refusal> {
        let Self { project, private, constants, namespace, .. } = self;
        let Some(preload) = &project.preload.0 else { return Ok(()) };
        argv.pop();
        if !is_plain_python(argv) {
            return Err(format!("`preload` needs `shell: python`, not {argv:?}").into());
        }
        argv.extend(["-c".to_owned(), python::with_import_order(project, LOADER)]);
        let cold = self.obstacle(settings.as_deref());
        if let Some(settings) = settings.filter(|_| cold.is_none()) {
            let owner = (namespace, *project.namespace_index, &preload.environments);
            let code = (project.bundle, &project.requirements, &project.path, &argv);
            let scope = format!("{owner:?} {code:?} {constants:?} {SOURCE}");
            settings.warm_scope = Since(Some(hex::encode(Sha256::digest(scope))));
        }
        // A warm process keeps this workspace mounted. The file makes the pool replace the
        // directory, and not give it to another attempt.
        let source = workspace.directory().join("preload");
        workspace.write(&source, SOURCE)?;
        let own = json!({"cold": cold, "options": argv[1..], "private": private}).to_string();
        argv.extend([source.to_string_lossy().into_owned(), own, preload.modules.join(",")]);
        let mut directory = workspace.work();
        directory.extend(&project.workdir);
        argv.extend(python::module_folders(project, &workspace.work(), &directory));
        Ok(())
    }

    /// Returns why a fork would differ from a cold start, if it would.
    fn obstacle(&self, settings: Option<&TaskSettings>) -> Option<String> {
        let isolation = settings.and_then(|it| it.isolation.as_ref());
        let reason = match isolation.filter(|it| it.mode == Isolation::Namespace) {
            None => "the worker's isolation is not `namespace`",
            Some(isolation) if isolation.user.is_some() => "the task runs as another user",
            Some(_) if !self.project.limits.is_empty() => "the task has `limits`",
            Some(_) if self.project.setup.is_some() => "the task's environment has a setup script",
            Some(_) => {
                let name = self.private.iter().find(|name| is_read_at_start(name))?;
                return Some(format!("${name} holds an expression or a secret"));
            }
        };
        Some(reason.to_owned())
    }
}

/// Whether Python or a common C library reads a variable, which `preload.py` would not notice.
fn is_read_at_start(name: &str) -> bool {
    let prefixes = ["PYTHON", "LC_", "OMP_", "MKL_", "OPENBLAS_", "OPENSSL_", "MALLOC_"];
    ["PATH", "HOME", "LANG", "TZ", "TMPDIR"].contains(&name)
        || prefixes.iter().any(|prefix| name.starts_with(prefix))
}
