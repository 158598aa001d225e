//! Runs the Python package on the client, and adds its runtime to bundles.
//!
//! The binary embeds the package. It therefore needs no `pip install`, and the code that compiles
//! a workflow always matches the code that runs its tasks.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use anyhow::{Context as _, anyhow, ensure};
use quorate_api::python::{COMPILER, RUNTIME};
use serde::de::DeserializeOwned;

use super::selection::{SelectedFile, Selection};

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

/// Runs a module of the package with two arguments: `input`, and a file for its JSON result.
/// Everything that Python prints goes to stderr.
///
/// # Errors
///
/// Fails if Python cannot start, or ends without a result.
pub(crate) fn run<T: DeserializeOwned>(module: &str, input: &Path) -> anyhow::Result<T> {
    let scratch = unpack().context("could not unpack the Python package")?;
    let (python, result) =
        (interpreter(input.parent().unwrap_or(input)), scratch.path().join("result.json"));
    let mut command = Command::new(&python);
    command.arg("-Bu").arg(scratch.path().join("launch")).arg(module).arg(input).arg(&result);
    // A loop over a set must give the same workflow each time.
    command.env("PYTHONHASHSEED", "0").stdin(Stdio::null()).stdout(io::stderr());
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
    for (path, text) in RUNTIME.iter().chain(COMPILER) {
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
pub(super) fn add_runtime(files: &mut Selection) -> Result<(), String> {
    // These files have no names, so they vanish with the process.
    static WRITTEN: LazyLock<io::Result<Vec<File>>> = LazyLock::new(|| {
        let write = |text: &str| {
            tempfile::tempfile().and_then(|mut file| file.write_all(text.as_bytes()).map(|()| file))
        };
        RUNTIME.iter().map(|(_, text)| write(text)).collect()
    });
    let written =
        WRITTEN.as_ref().map_err(|error| format!("could not write a temporary file: {error}"))?;
    for ((path, text), file) in RUNTIME.iter().zip(written) {
        let source = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
        let file = SelectedFile { source, size: text.len() as u64, is_executable: false };
        let key = files.key(&format!("{RUNTIME_FOLDER}/{path}"));
        files.files.insert(key, file);
    }
    Ok(())
}
