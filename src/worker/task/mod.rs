//! Task kinds. Each kind has its own module and an entry in [`Kinds::single`]. A kind that Quorate
//! executes itself, instead of running an external program, also has an arm in [`execute`].

mod child;
mod email;
pub(super) mod escort;
mod file;
mod http;
pub(super) mod python;
mod sensor;
mod shell;
#[cfg(feature = "sql")]
mod sql;
pub(super) mod uses;
pub(super) mod yarn;

use std::cell::RefCell;
use std::collections::HashMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use quorate_model::workflow::{KindFacts, WorkKind};
use quorate_runtime::http::Network;
use quorate_spec::job_kinds;
use serde_json::Value;

use crate::workspace::{Printed, Workspace};
use quorate_runtime::task::{AttemptIdentity, Failure, Outputs};

pub use child::run as run_child;
pub(crate) use quorate_runtime::task::{INVALID_POLL, SPEC, permit, task_command};

/// Turns the parameters of a task into a command.
pub(crate) trait TaskKind: Send + Sync {
    /// Returns the name of the kind, as used in a workflow.
    fn name(&self) -> &'static str;

    /// Builds the invocation for an attempt.
    ///
    /// # Errors
    ///
    /// A human-readable reason if the parameters are invalid.
    fn prepare(&self, params: &Value, context: &Context<'_>) -> Result<Invocation, String>;
}

/// Information about an attempt that a task kind may need.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Context<'a> {
    /// The attempt's workspace.
    pub(crate) workspace: &'a Workspace,
    /// The attempt's `PATH`.
    pub(crate) path: &'a str,
    /// Whether `PATH` changes before the program starts, for example in a setup script.
    pub(crate) is_path_pending: bool,
}

impl Context<'_> {
    /// Finds a program. If `PATH` is pending, returns its name, to be looked up at the start.
    pub(crate) fn find_program(&self, name: &str) -> Result<String, String> {
        if self.is_path_pending && !name.is_empty() && !name.contains('/') {
            return Ok(name.to_owned());
        }
        find_program(name, self.path)
    }
}

/// How to start an attempt. It may contain secrets, so it does not implement `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Invocation {
    /// A program and its arguments. The path is absolute unless [`Context::is_path_pending`].
    pub(crate) argv: Vec<String>,
    /// Written to [`Workspace::script`] before the program starts.
    pub(crate) script: Option<String>,
    /// How stdout is captured as outputs, in addition to the explicit outputs.
    pub(crate) printed: Option<Printed>,
    /// Whether the program can read `script` from [`SPEC`] instead. Only then may it hold secrets.
    pub(crate) takes_spec: bool,
    /// The variables that carry a template's inputs. If set, `script` holds no secret.
    pub(crate) inputs: Option<Vec<(String, String)>>,
}

impl Invocation {
    /// Returns an invocation of this executable that runs `spec`.
    fn of_child(kind: &str, spec: &Value, context: &Context<'_>) -> Self {
        let file = context.workspace.script().to_string_lossy().into_owned();
        let argv = [task_command(), vec![kind.to_owned(), file]].concat();
        Self { argv, script: Some(spec.to_string()), takes_spec: true, printed: None, inputs: None }
    }
}

/// Runs a built-in task in its child process.
async fn execute(kind: &str, spec: Value, identity: &AttemptIdentity) -> Result<Outputs, Failure> {
    match WorkKind::named(kind) {
        Some(WorkKind::Http) => http::execute(spec, identity).await,
        Some(WorkKind::File) => file::execute(&spec).await,
        Some(WorkKind::Look) => sensor::execute(spec, identity).await,
        #[cfg(feature = "sql")]
        Some(WorkKind::Sql) => {
            quorate_sql::execute(spec, identity, crate::artifacts::selects).await
        }
        #[cfg(feature = "sql")]
        Some(WorkKind::Copy) => {
            Box::pin(quorate_sql::copy::execute(spec, identity, crate::artifacts::selects)).await
        }
        None if kind == email::PROGRAM => Box::pin(email::execute(&spec, identity)).await,
        _ => Err(Failure::permanent(format!("{kind:?} is not a built-in task kind"))),
    }
}

/// Worker settings for the task kinds.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Networks that `http` tasks may reach in addition to the default ones.
    pub http_allow: Vec<Network>,
}

/// The task kinds that this worker supports.
pub(crate) struct Kinds {
    kinds: Vec<Box<dyn TaskKind>>,
}

impl Kinds {
    /// Returns all built-in kinds. Programs are looked up in `path`.
    pub(crate) fn new(path: &str, settings: Settings) -> Self {
        // An upgrade may replace the executable, so its path is resolved now.
        drop(task_command());
        let mut all = Self::single(path, settings.clone());
        all.kinds.push(Box::new(sensor::Sensor::new(path, settings)));
        all
    }

    /// Returns every kind except `look`, which combines the others.
    fn single(path: &str, settings: Settings) -> Self {
        let kinds: Vec<Box<dyn TaskKind>> = vec![
            Box::new(shell::Shell::new(path)),
            Box::new(http::Http::new(settings.http_allow.clone())),
            #[cfg(feature = "sql")]
            Box::new(sql::CopyRows { allowed: settings.http_allow.clone() }),
            Box::new(file::File { allowed: settings.http_allow }),
            #[cfg(feature = "sql")]
            Box::new(sql::Sql),
            Box::new(uses::Uses::new(path)),
        ];
        Self { kinds }
    }

    /// Builds the invocation for an attempt of the given kind.
    ///
    /// # Errors
    ///
    /// A human-readable reason if the attempt cannot be started.
    pub(crate) fn prepare(
        &self,
        kind: &str,
        params: &Value,
        context: &Context<'_>,
    ) -> Result<Invocation, String> {
        self.find(kind)?.prepare(params, context)
    }

    fn find(&self, kind: &str) -> Result<&dyn TaskKind, String> {
        let found = self.kinds.iter().find(|known| known.name() == kind);
        found.map(Box::as_ref).ok_or_else(|| {
            if KindFacts::of(kind).has_session {
                return format!(
                    "this worker was built without support for {kind} tasks; rebuild it \
                     with `cargo build --release --features sql`"
                );
            }
            if job_kinds().contains(&kind) {
                return format!(
                    "this {kind} task was stored by an earlier release; apply its workflow again"
                );
            }
            let known: Vec<_> = self.kinds.iter().map(|known| known.name()).collect();
            format!("unknown task kind {kind:?}; this worker supports {}", known.join(", "))
        })
    }
}

/// Capacity of the program path cache. No worker is expected to use more interpreters than this.
const FOUND_MAX: usize = 64;

thread_local! {
    /// Cached program locations, keyed by name and `PATH`.
    static FOUND: RefCell<HashMap<(String, String), String>> = RefCell::default();
}

/// Finds the executable `name` in the directories of `path`, or at `name` if that is absolute.
pub(crate) fn find_program(name: &str, path: &str) -> Result<String, String> {
    let key = (name.to_owned(), path.to_owned());
    let known = FOUND.with_borrow(|found| found.get(&key).cloned());
    // Searching a long `PATH` would slow down every start. If the program is later installed in an
    // earlier directory, the worker finds it there after a restart.
    if let Some(known) = known.filter(|known| is_executable(Path::new(known))) {
        return Ok(known);
    }
    let program = search(name, path)?;
    FOUND.with_borrow_mut(|found| {
        if found.len() >= FOUND_MAX {
            found.clear();
        }
        found.insert(key, program.clone());
    });
    Ok(program)
}

fn is_executable(file: &Path) -> bool {
    let found = file.metadata();
    found.is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
}

fn search(name: &str, path: &str) -> Result<String, String> {
    let mut candidates: Box<dyn Iterator<Item = PathBuf>> = if name.starts_with('/') {
        Box::new(std::iter::once(name.into()))
    } else if name.is_empty() || name.contains('/') {
        return Err(format!(
            "invalid program {name:?}; use a name without slashes or an absolute path"
        ));
    } else {
        Box::new(path.split(':').filter(|dir| !dir.is_empty()).map(|dir| Path::new(dir).join(name)))
    };
    let found = candidates.find(|file| is_executable(file));
    let found = found.and_then(|file| file.into_os_string().into_string().ok());
    found.ok_or_else(|| {
        format!("program {name:?} not found on this worker; install it or check PATH")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disabled_task_kind_explains_how_to_enable_it() {
        let mut kinds = Kinds::new("/bin", Settings::default());
        kinds.kinds.retain(|kind| kind.name() != "sql");
        let error = kinds.find("sql").err().unwrap();
        assert!(error.contains("cargo build --release --features sql"), "{error}");
    }
}
