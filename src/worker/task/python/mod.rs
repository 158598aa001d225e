//! `quorate task python SPEC`: runs a command in the virtual environment of a requirements file.
//!
//! ```text
//! venvs/<key>-<generation>   locked shared by each task that uses it, and exclusively to remove it
//! ├── build.lock             locked by the one process that builds, and by its children
//! ├── venv                   the virtual environment
//! └── ready                  written last: the names of the installed packages
//! ```
//! This process is the task, as far as the keeper knows, so it can be killed at any point. The
//! kernel then releases its locks, and the next task rebuilds a `venv` that has no `ready`. If a
//! task installs or removes packages, `ready` no longer matches, and later tasks get a new build.

mod inline;
mod installer;
mod key;
mod lock;
mod pip_settings;
mod source;
mod uv_settings;

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, SystemTime};

use quorate_model::BundleId;
use rustix::io::{FdFlags, fcntl_dupfd_cloexec, fcntl_setfd};
use serde::{Deserialize, Serialize};

use self::installer::Step;
use self::key::NamedIndexes;
use super::find_program;
use crate::workspace::remove_all;
use quorate_runtime::task::log_line;

pub(crate) use inline::{allow_imports, module_folders, with_import_order};

/// The `KIND` argument of `quorate task`. Workflows cannot name it.
pub(crate) const KIND: &str = "python";

/// How many virtual environments a worker keeps, not counting those in use.
const VENVS_MAX: usize = 32;

/// An environment that was not used for this long is removed.
const UNUSED_MAX: Duration = Duration::from_secs(30 * 24 * 3_600);

/// The lowest descriptor for the lock that the task inherits. Scripts reuse the low numbers.
const LOCK_DESCRIPTOR_MIN: i32 = 100;

/// A command and the virtual environment that it runs in.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Spec {
    /// The directory of the worker's virtual environments.
    pub(crate) venvs: PathBuf,
    /// The folder of the project files in which the installer starts.
    pub(crate) root: PathBuf,
    /// The requirements file, relative to `root`.
    pub(crate) requirements: String,
    /// The id of the project files.
    pub(crate) bundle: Option<BundleId>,
    /// The command. Its program is looked up in `PATH`, which starts with the environment.
    pub(crate) argv: Vec<String>,
}

/// The programs that build an environment.
enum Tools {
    Lock { uv: String },
    Uv { uv: String, python: Option<String> },
    Pip { python: String },
}

/// One generation of an environment, locked against removal.
struct Entry {
    path: PathBuf,
    lock: File,
}

/// Replaces this process with the command of the spec. Returns only on failure.
pub(super) fn run(spec: &Path) -> ExitCode {
    let read = fs::read(spec).and_then(|bytes| Ok(serde_json::from_slice::<Spec>(&bytes)?));
    let command = read.map(Spec::prefer_lock).and_then(|spec| activate(&provide(&spec)?, &spec));
    match command {
        Ok((mut command, _lock)) => {
            let error = command.exec();
            log_line(format_args!("quorate: cannot run {:?}: {error}", command.get_program()));
            // The codes that a shell uses.
            ExitCode::from(if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 })
        }
        Err(error) => {
            log_line(format_args!("quorate: cannot prepare the Python environment: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// Returns the command, and a copy of the entry's lock that stays open across `exec`.
fn activate(entry: &Entry, spec: &Spec) -> io::Result<(Command, File)> {
    let lock = fcntl_dupfd_cloexec(&entry.lock, LOCK_DESCRIPTOR_MIN)
        .or_else(|_| fcntl_dupfd_cloexec(&entry.lock, 3))?;
    fcntl_setfd(&lock, FdFlags::empty())?;
    let (program, arguments) = spec.argv.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let folders = [entry.venv().join("bin")].into_iter().chain(std::env::split_paths(&inherited));
    let path = std::env::join_paths(folders).map_err(io::Error::other)?;
    let mut command = Command::new(program);
    command.args(arguments).env("PATH", path).env("VIRTUAL_ENV", entry.venv());
    command.env_remove("PYTHONHOME");
    if spec.is_locked() {
        command.env("PYTHONPATH", lock::module_path(spec)?);
    }
    Ok((command, lock.into()))
}

/// Returns a complete environment for the spec, building it if necessary.
fn provide(spec: &Spec) -> io::Result<Entry> {
    let (tools, interpreter) = Tools::find(spec)?;
    let (key, named) = key::of(spec, &interpreter)?;
    let mut generation = 0_u32;
    loop {
        let entry = Entry::open(spec.venvs.join(format!("{key}-{generation}")))?;
        if !entry.ready().exists() {
            entry.build(spec, &tools, named)?;
            trim(&spec.venvs, VENVS_MAX);
        }
        if fs::read(entry.ready())? == entry.packages() {
            entry.lock.set_modified(SystemTime::now())?;
            return Ok(entry);
        }
        log_line("quorate: an earlier task changed the packages of the Python environment");
        let Entry { path, lock } = entry;
        drop(lock);
        if !remove_if_unused(&path) {
            generation += 1;
        }
    }
}

impl Tools {
    /// Finds the tools in `PATH`. Also returns a string that identifies the interpreter.
    fn find(spec: &Spec) -> io::Result<(Self, String)> {
        let path = std::env::var("PATH").unwrap_or_default();
        let identity = match find_program("python3", &path) {
            // uv selects the interpreter, and a shim may lack the project's `.python-version`.
            Ok(python) if spec.is_locked() => identify(&python, "/".as_ref()).unwrap_or_default(),
            Ok(python) => identify(&python, &spec.root)?,
            Err(_) => String::new(),
        };
        let python = identity.lines().next().map(str::to_owned);
        match (find_program("uv", &path), python) {
            (Ok(uv), _) if spec.is_locked() => Ok((Self::Lock { uv }, identity)),
            (Err(_), _) if spec.is_locked() || spec.requirements.ends_with(lock::PROJECT) => {
                Err(io::Error::other(format!(
                    "{} needs uv, which is not in PATH on this worker; install uv, or use a \
                     requirements file from `uv export`",
                    spec.requirements
                )))
            }
            (Ok(uv), python) => Ok((Self::Uv { uv, python }, identity)),
            (Err(_), Some(python)) => {
                let env = source::environment();
                let has_index = pip_settings::scope_of(&["index"], spec, &env).is_some();
                match uv_settings::index_variable(&env).filter(|_| !has_index) {
                    None => Ok((Self::Pip { python }, identity)),
                    Some(name) => Err(io::Error::other(format!(
                        "{name} names an index, but this worker has no uv; install uv, or set \
                     PIP_INDEX_URL too"
                    ))),
                }
            }
            (Err(_), None) => Err(io::Error::other(
                "neither python3 nor uv is in PATH on this worker; install one of them, or add \
                 its folder to `path`",
            )),
        }
    }

    /// Creates `venv` and installs the requirements, passing each command to `run`.
    fn install(
        &self,
        venv: &Path,
        spec: &Spec,
        named: NamedIndexes,
        run: impl Fn(Step) -> io::Result<()>,
    ) -> io::Result<()> {
        match self {
            Self::Lock { uv } => run(("uv sync", lock::sync(uv, venv))),
            Self::Uv { uv, python } => {
                let mut create = Command::new(uv);
                create.arg("venv");
                create.args(python.iter().flat_map(|python| ["--python", python.as_str()]));
                create.arg(venv);
                run(("uv venv", create))?;
                run(installer::choose(uv, python.as_deref(), venv, spec, named)?)
            }
            Self::Pip { python } => {
                let mut create = Command::new(python);
                create.args(["-Iu", "-m", "venv"]).arg(venv);
                run(("python3 -m venv", create))?;
                run(installer::with_pip(&["-m", "pip"], venv, spec)?)
            }
        }
    }
}

/// Returns the interpreter's real path and its version, on two lines. The program in `PATH` may be
/// a shim that selects one of several interpreters.
fn identify(python: &str, root: &Path) -> io::Result<String> {
    let script = "import sys; print(sys.executable); print(sys.version)";
    let mut command = Command::new(python);
    let output = command.args(["-IS", "-c", script]).current_dir(root).stderr(Stdio::inherit());
    let output = output.output()?;
    if !output.status.success() {
        return Err(io::Error::other(format!("{python} does not run ({})", output.status)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

impl Entry {
    /// Creates the entry's directory if necessary, and locks it against removal.
    fn open(path: PathBuf) -> io::Result<Self> {
        loop {
            fs::create_dir_all(&path)?;
            let lock = match File::open(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                opened => opened?,
            };
            lock.lock_shared()?;
            if is_at(&lock, &path) {
                return Ok(Self { path, lock });
            }
        }
    }

    fn venv(&self) -> PathBuf {
        self.path.join("venv")
    }

    fn ready(&self) -> PathBuf {
        self.path.join("ready")
    }

    /// Lists the top level of `site-packages`, which names every package and its version.
    fn packages(&self) -> Vec<u8> {
        let entries = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten();
        let mut names: Vec<_> = entries(self.venv().join("lib"))
            .flat_map(|version| entries(version.path().join("site-packages")))
            .map(|package| package.file_name())
            .filter(|name| name != "__pycache__")
            .collect();
        names.sort_unstable();
        // Once the interpreter is uninstalled, `PATH` would lead to one without the packages.
        if !self.venv().join("bin/python").exists() {
            names.push("no interpreter".into());
        }
        names.join(OsStr::new("\n")).into_encoded_bytes()
    }

    /// Builds the environment, unless another process does so first.
    fn build(&self, spec: &Spec, tools: &Tools, named: NamedIndexes) -> io::Result<()> {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        let lock = options.open(self.path.join("build.lock"))?;
        if lock.try_lock().is_err() {
            log_line("quorate: waiting for another task to build the Python environment");
            lock.lock()?;
        }
        if self.ready().exists() {
            return Ok(());
        }
        let Spec { root, requirements, .. } = spec;
        log_line(format_args!("quorate: building the Python environment for {requirements}"));
        remove_all(&self.venv())?;
        tools.install(&self.venv(), spec, named, |(name, mut command)| {
            // As stdin, the lock stays held by a child that outlives this process. Stdout is
            // reserved for the task's outputs.
            command.current_dir(root).stdin(lock.try_clone()?).stdout(io::stderr());
            let status = command.env_remove("PYTHONHOME").status()?;
            if !status.success() {
                remove_all(&self.venv())?;
                return Err(io::Error::other(format!(
                    "`{name}` failed for {requirements} ({status}); see its output above"
                )));
            }
            Ok(())
        })?;
        let new = self.path.join("ready.new");
        fs::write(&new, self.packages())?;
        // After a power failure, `ready` must not exist without the files that it vouches for.
        rustix::fs::syncfs(&lock)?;
        fs::rename(new, self.ready())
    }
}

/// Returns whether `path` still names the open directory. It may be removed during a wait for it.
fn is_at(directory: &File, path: &Path) -> bool {
    let found = directory.metadata().ok().zip(fs::metadata(path).ok());
    found.is_some_and(|(open, named)| open.ino() == named.ino())
}

/// Locks an entry for its removal, unless a task uses it.
pub(crate) fn claim_unused(path: &Path) -> Option<File> {
    let lock = File::open(path).ok().filter(|lock| lock.try_lock().is_ok() && is_at(lock, path))?;
    // First the marker, so that an interrupted removal leaves nothing that looks complete.
    let ready = path.join("ready");
    (fs::remove_file(&ready).is_ok() || !ready.exists()).then_some(lock)
}

/// Removes an entry unless a task uses it, and returns whether it did.
fn remove_if_unused(path: &Path) -> bool {
    claim_unused(path).is_some_and(|_lock| remove_all(path).is_ok())
}

/// Removes the unused entries that are old, or not among the `kept` most recently used.
fn trim(venvs: &Path, kept: usize) {
    let entries = fs::read_dir(venvs).into_iter().flatten().flatten();
    let mut entries: Vec<_> = entries
        .filter_map(|entry| Some((entry.metadata().ok()?.modified().ok()?, entry.path())))
        .collect();
    entries.sort_unstable();
    for (rank, (used, path)) in entries.into_iter().rev().enumerate() {
        if rank >= kept || used.elapsed().is_ok_and(|unused| unused > UNUSED_MAX) {
            remove_if_unused(&path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trim_keeps_recent_environments_and_those_in_use() {
        let dir = tempfile::tempdir().unwrap();
        let entry = |name: &str, days: u64| {
            let entry = Entry::open(dir.path().join(name)).unwrap();
            fs::write(entry.ready(), "").unwrap();
            let used = SystemTime::now() - Duration::from_secs(days * 24 * 3_600);
            entry.lock.set_modified(used).unwrap();
            entry
        };
        let _in_use = entry("in-use", 50);
        for (name, days) in [("new", 1), ("older", 2), ("stale", 40)] {
            // A process that another test forks may hold the descriptor for a moment.
            entry(name, days).lock.unlock().unwrap();
        }
        let left = || ["in-use", "new", "older", "stale"].map(|it| dir.path().join(it).exists());
        trim(dir.path(), 9);
        assert_eq!(left(), [true, true, true, false]);
        trim(dir.path(), 1);
        assert_eq!(left(), [true, true, false, false]);
    }
}
