//! The task kind `run`: a script and its interpreter.
//!
//! ```json
//! { "run": "wc -l < in.csv", "shell": null }
//! ```
//! - `run`: the script, a string of 1 byte to 1 MiB without NUL.
//! - `shell`: the default is `bash -euo pipefail`, or `sh -eu` if bash is missing. `"bash"` and
//!   `"sh"` select one of these, and `"python"` selects `python3`. Any other program name, absolute
//!   path or argument list is run with the script file as its last argument.
//! - `capture`: `"stdout"` outputs the printed text. `"json"` parses it as a JSON object and
//!   outputs its fields.

use quorate_model::workflow::WorkKind;
use serde::Deserialize;
use serde_json::Value;

use super::{Context, Invocation, TaskKind, find_program};
use crate::workspace::Printed;

/// Maximum script size. A longer script belongs in a repository.
const SCRIPT_BYTES_MAX: usize = 1024 * 1024;

/// A shell script up to this size is passed on the command line. A file needs a create, write, open
/// and unlink, which add about 10% to a start. The kernel's limit is 128 KiB.
const INLINE_BYTES_MAX: usize = 16 * 1024;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Params {
    run: String,
    #[serde(default)]
    shell: Option<Interpreter>,
    #[serde(default)]
    capture: Option<Printed>,
}

#[derive(Deserialize)]
#[serde(
    untagged,
    expecting = "`shell` must be a program name, an absolute path or a list of strings"
)]
enum Interpreter {
    Name(String),
    Argv(Vec<String>),
}

/// The kind `run`.
pub(super) struct Shell {
    /// The default shell and its arguments, resolved at worker startup.
    default: Result<Vec<String>, String>,
}

impl Shell {
    /// Looks for the default shell in `path`.
    pub(super) fn new(path: &str) -> Self {
        let default =
            find_program("bash", path).map(bash).or_else(|_| find_program("sh", path).map(sh));
        if let Err(reason) = &default {
            tracing::warn!(%reason, "no default shell found; `run` tasks that need it will fail");
        }
        Self { default }
    }
}

fn bash(program: String) -> Vec<String> {
    vec![program, "-euo".to_owned(), "pipefail".to_owned()]
}

fn sh(program: String) -> Vec<String> {
    vec![program, "-eu".to_owned()]
}

impl TaskKind for Shell {
    fn name(&self) -> &'static str {
        WorkKind::Run.name()
    }

    fn prepare(&self, params: &Value, context: &Context<'_>) -> Result<Invocation, String> {
        let Params { run, shell, capture: printed } = Params::deserialize(params)
            .map_err(|error| format!("invalid parameters for a run task: {error}"))?;
        check(&run)?;
        let (mut argv, takes_text) = match shell {
            None => (self.default.clone()?, true),
            Some(Interpreter::Name(name)) => match name.as_str() {
                "bash" => (bash(context.find_program("bash")?), true),
                "sh" => (sh(context.find_program("sh")?), true),
                // Run from a file, so that tracebacks can show source lines.
                "python" => (vec![context.find_program("python3")?], false),
                other => (vec![context.find_program(other)?], false),
            },
            Some(Interpreter::Argv(mut argv)) => {
                let program = argv.first_mut().ok_or("`shell` must not be an empty list")?;
                *program = context.find_program(program)?;
                (argv, false)
            }
        };
        if takes_text && run.len() <= INLINE_BYTES_MAX {
            argv.extend(["-c".to_owned(), run]);
            return Ok(Invocation { argv, script: None, takes_spec: false, printed, inputs: None });
        }
        argv.push(context.workspace.script().to_string_lossy().into_owned());
        Ok(Invocation { argv, script: Some(run), takes_spec: false, printed, inputs: None })
    }
}

fn check(script: &str) -> Result<(), String> {
    if script.is_empty() || script.len() > SCRIPT_BYTES_MAX {
        return Err(format!("the script is {} bytes; it must be 1 byte to 1 MiB", script.len()));
    }
    if script.contains('\0') {
        return Err("the script must not contain a NUL character".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::process::Command;

    use super::*;

    #[test]
    fn falls_back_to_sh_without_bash() {
        let folder = tempfile::tempdir().unwrap();
        symlink("/bin/sh", folder.path().join("sh")).unwrap();
        let path = folder.path().to_str().unwrap();
        let argv = Shell::new(path).default.unwrap();
        assert_eq!(argv, [format!("{path}/sh"), "-eu".to_owned()]);
        let succeeds = |script: &str| {
            let ran = Command::new(&argv[0]).args(&argv[1..]).args(["-c", script]).output();
            ran.unwrap().status.success()
        };
        assert!(succeeds("echo on"));
        assert!(!succeeds("false; echo on"), "-e");
        assert!(!succeeds("echo $nothing; echo on"), "-u");
    }
}
