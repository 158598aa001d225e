//! Wraps a task's command in the steps that set up its environment.
//!
//! ```text
//! shell: source the setup script, extend PATH ─► quorate task escort: Kerberos and YARN
//!   ─► quorate task python: activate the venv ─► task
//! ```
//! Each step is left out if the task does not need it. All but the escort `exec` the next one.
//! The keeper therefore sees one ordinary task, and the output of every step is in the task log.

use std::path::{Path, PathBuf};

use quorate_runtime::protocol::project::{Escort, Project};

use crate::error::Refusal;
use crate::task::{escort, find_program, python};
use crate::workspace::Workspace;

/// Reports that the setup script exited. Even code 0 is a failure, since the task has not run.
const SETUP_ENDED: &str = "code=$?; echo \"quorate: the setup script of the environment ended \
     with exit code $code before the task started\" >&2";

/// Builds the commands of attempts.
#[derive(Debug)]
pub(crate) struct Launcher {
    /// The command that runs `quorate task`.
    pub(crate) task_command: Vec<String>,
    /// The `PATH` in which to find the shell.
    pub(crate) path: String,
}

/// Returns whether the steps can change `PATH`. The task's program must then be found afterwards.
pub(crate) fn changes_path(project: &Project) -> bool {
    project.setup.is_some() || project.requirements.is_some() || !project.path.is_empty()
}

impl Launcher {
    /// Returns the command that sets up the environment and then runs `argv` in `directory`.
    ///
    /// # Errors
    ///
    /// If a file cannot be written to the workspace, or the worker has no shell.
    pub(crate) fn wrap(
        &self,
        mut argv: Vec<String>,
        project: &Project,
        workspace: &Workspace,
        directory: &Path,
        venvs: PathBuf,
    ) -> Result<Vec<String>, Refusal> {
        let root = workspace.work();
        let folder = project.folder_in(&root);
        let modules = python::module_folders(project, &root, directory);
        python::allow_imports(&mut argv, &workspace.script(), project, modules);
        if let Some(file) = project.requirements.as_ref().map(|path| root.join(path)) {
            // Local packages are relative to the nearest folder that holds the file.
            let mut above = folder.ancestors();
            let found = above.find_map(|above| Some((above, file.strip_prefix(above).ok()?)));
            let (base, path) = found.unwrap_or((&root, &file));
            let (root, requirements) = (base.to_owned(), path.to_string_lossy().into_owned());
            let spec = python::Spec { venvs, root, requirements, bundle: project.bundle, argv };
            let file = workspace.python_spec();
            workspace
                .write(&file, serde_json::to_vec(&spec).map_err(|error| error.to_string())?)?;
            argv = self.task_command.clone();
            argv.extend([python::KIND.to_owned(), file.to_string_lossy().into_owned()]);
        }
        if *project.escort != Escort::default() {
            let spec = serde_json::json!(escort::Spec::Run(project.escort.0.clone(), argv));
            argv = self.task_command.clone();
            argv.extend([escort::KIND.to_owned(), spec.to_string()]);
        }
        if project.setup.is_none() && project.path.is_empty() {
            return Ok(argv);
        }
        let mut lines = Vec::new();
        if let Some(setup) = &project.setup {
            // The final `:` keeps a last line such as `test -f x && . x` from failing the script.
            workspace.write(&workspace.setup(), format!("{setup}\n\n:\n"))?;
            let (file, directory) = (quote_path(&workspace.setup()), quote_path(directory));
            // The code of a failed setup script must not skip the task.
            let code = if project.exit_codes().is_empty() { "$((code ? code : 1))" } else { "1" };
            // `-a` exports every assignment. Stdout is reserved for the task's outputs.
            lines.push(format!(
                "trap '{SETUP_ENDED}; exit {code}' EXIT\nset -ae\n. {file} >&2\n\
                 command cd {directory}\nset +ae\ntrap - EXIT"
            ));
        }
        if !project.path.is_empty() {
            let folders = project.path.iter().map(|folder| root.join(folder));
            let folders = std::env::join_paths(folders).map_err(|_| {
                format!("cannot extend PATH with {:?}: a folder contains ':'", project.path)
            })?;
            lines
                .push(format!("export PATH={}\"${{PATH:+:$PATH}}\"", quote_path(folders.as_ref())));
        }
        let words: Vec<String> = argv.iter().map(|word| quote(word)).collect();
        lines.push(format!("exec {}", words.join(" ")));
        let shell = find_program("bash", &self.path).or_else(|_| find_program("sh", &self.path))?;
        // Bash reads `~/.bashrc` if its stdin is a socket, as it is with `preload`.
        let option = shell.ends_with("bash").then(|| "--norc".to_owned());
        let script = ["-c".to_owned(), lines.join("\n"), "quorate".to_owned()];
        Ok([shell].into_iter().chain(option).chain(script).collect())
    }
}

fn quote(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

fn quote_path(path: &Path) -> String {
    quote(&path.to_string_lossy())
}
