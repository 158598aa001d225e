//! Runs the Python package on the client, and adds its runtime to bundles.
//!
//! The binary embeds the package. It therefore needs no `pip install`, and the code that compiles
//! a workflow always matches the code that runs its tasks.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{LazyLock, OnceLock};

use anyhow::{Context as _, anyhow, ensure};
use quorate_python::{MODULES, read_modules};
use serde::de::DeserializeOwned;

use super::selection::{SelectedFile, Selection};
use super::temporary::TemporaryFile;

/// The place of the runtime in a bundle, relative to the workflow file.
const RUNTIME_FOLDER: &str = "_quorate/quorate";

/// Runs a module of the package. Unlike `-m`, it does not import from the current directory.
const LAUNCHER: &str = "import os, runpy, sys
if sys.version_info < (3, 9):
    sys.exit('Quorate needs Python 3.9 or newer, but this is ' + sys.version.split()[0])
sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))
runpy.run_module(sys.argv.pop(1), run_name='__main__')
";

const ADVICE: &str = "set QUORATE_PYTHON to Python 3.9 or newer";

/// Names a checkout of `api/python` that replaces the embedded package.
const SOURCE_VARIABLE: &str = "QUORATE_PYTHON_SOURCE";

/// The modules that the tasks of a Python workflow import.
const TASK_MODULES: [&str; 13] = [
    "__init__.py",
    "_api.py",
    "_base.py",
    "_kinds.py",
    "_foreign.py",
    "_frames.py",
    "_runtime.py",
    "_scopes.py",
    "_support.py",
    "_tables.py",
    "_types.py",
    "_values.py",
    "context.py",
];

/// The package that runs flows. Any task may call a flow as a function.
const FLOW_MODULES: &str = "_flow/";

/// The contents of a generated workflow's bundle, as changes to the files that it selects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Runtime {
    /// The prefixes of the modules to ship in addition to [`TASK_MODULES`].
    pub(crate) with: &'static [&'static str],
    /// The exceptions to `with`.
    pub(crate) without: &'static [&'static str],
    /// Ignore rules for the user's files, which the user's own rules override.
    pub(crate) ignored: &'static str,
}

impl Runtime {
    fn has(&self, path: &str) -> bool {
        let is_in = |prefixes: &[&str]| prefixes.iter().any(|prefix| path.starts_with(prefix));
        TASK_MODULES.contains(&path)
            || path.starts_with(FLOW_MODULES)
            || is_in(self.with) && !is_in(self.without)
    }
}

struct Module {
    path: String,
    text: String,
    /// A copy to pack.
    file: OnceLock<io::Result<TemporaryFile>>,
}

fn package() -> Result<&'static [Module], String> {
    static PACKAGE: LazyLock<Result<Vec<Module>, String>> = LazyLock::new(|| {
        let modules = match std::env::var_os(SOURCE_VARIABLE).filter(|it| !it.is_empty()) {
            Some(folder) => read_modules(&Path::new(&folder).join("quorate")).map_err(|error| {
                format!(
                    "could not read the package in {folder:?}: {error}; unset {SOURCE_VARIABLE}"
                )
            })?,
            None => {
                MODULES.iter().map(|&(path, text)| (path.to_owned(), text.to_owned())).collect()
            }
        };
        let module = |(path, text)| Module { path, text, file: OnceLock::new() };
        Ok(modules.into_iter().map(module).collect())
    });
    PACKAGE.as_deref().map_err(String::clone)
}

/// Chooses the user's Python for the files in `dir`.
pub(crate) fn interpreter(dir: &Path) -> PathBuf {
    let variable = |name: &str| std::env::var_os(name).filter(|it| !it.is_empty());
    if let Some(chosen) = variable("QUORATE_PYTHON") {
        return chosen.into();
    }
    // A wheel installs the binary into the `bin` folder of a virtual environment.
    let own = std::env::current_exe().ok().and_then(|it| Some(it.parent()?.parent()?.to_owned()));
    let active = variable("VIRTUAL_ENV").map(PathBuf::from);
    [active, Some(dir.join(".venv")), Some(".venv".into()), own]
        .into_iter()
        .flatten()
        .find(|it| it.join("pyvenv.cfg").is_file() && it.join("bin/python").is_file())
        .map_or_else(|| "python3".into(), |it| it.join("bin/python"))
}

/// Compiles a workflow file.
pub(super) fn compile<T: DeserializeOwned>(file: &Path) -> anyhow::Result<T> {
    run_with(&interpreter(file.parent().unwrap_or(file)), "quorate._compiler", file, Stdio::null())
}

/// Runs a module of the package with two arguments: `input`, and a file for its JSON result.
/// Everything that Python prints goes to stderr.
///
/// # Errors
///
/// Fails if Python cannot start, or ends without a result.
pub(crate) fn run_with<T: DeserializeOwned>(
    python: &Path,
    module: &str,
    input: &Path,
    stdin: Stdio,
) -> anyhow::Result<T> {
    let mut command = Command::new(python);
    let scratch = unpack().context("could not unpack the Python package")?;
    let result = scratch.path().join("result.json");
    command.arg("-Bu").arg(scratch.path().join("launch")).arg(module).arg(input).arg(&result);
    // A loop over a set must give the same workflow each time.
    command.env("PYTHONHASHSEED", "0").stdin(stdin).stdout(io::stderr());
    let python = python.display();
    let status =
        command.status().map_err(|error| anyhow!("could not start {python}: {error}; {ADVICE}"))?;
    ensure!(
        status.success() && result.exists(),
        "{python} ended without a result ({status}); see its output above, or {ADVICE}"
    );
    serde_json::from_slice(&fs::read(result)?).context("could not read the result of Python")
}

fn unpack() -> io::Result<tempfile::TempDir> {
    let scratch = tempfile::Builder::new().prefix("quorate-python-").tempdir()?;
    fs::write(scratch.path().join("launch"), LAUNCHER)?;
    for Module { path, text, .. } in package().map_err(io::Error::other)? {
        let path = scratch.path().join("quorate").join(path);
        path.parent().map(fs::create_dir_all).transpose()?;
        fs::write(path, text)?;
    }
    Ok(scratch)
}

/// Adds the modules that Python tasks import, so that workers need no package.
///
/// # Errors
///
/// Fails if temporary files cannot be written.
pub(super) fn add_runtime(files: &mut Selection, runtime: Runtime) -> Result<(), String> {
    for Module { path, text, file } in package()?.iter().filter(|it| runtime.has(&it.path)) {
        let file = file.get_or_init(|| {
            let mut copy = TemporaryFile::new()?;
            copy.file.write_all(text.as_bytes()).map(|()| copy)
        });
        let file =
            file.as_ref().map_err(|error| format!("could not write a temporary file: {error}"))?;
        let source = file.path();
        let file = SelectedFile {
            source,
            size: text.len() as u64,
            is_executable: false,
            is_incidental: false,
        };
        let key = files.key(&format!("{RUNTIME_FOLDER}/{path}"));
        files.files.insert(key, file);
    }
    Ok(())
}
