//! Runs a PyDolphinScheduler script with a recorder in place of the gateway.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use quorate_runtime::text_file;

const RECORDER: &str = include_str!("record.py");

/// The largest recording of one script.
const RECORDING_BYTES_MAX: usize = 256 << 20;

const POLL: Duration = Duration::from_millis(10);

/// Returns the calls that the script made. Its own output goes to stderr.
pub(super) fn record(script: &Path, folder: &Path, timeout: Duration) -> io::Result<String> {
    let scratch = tempfile::tempdir()?;
    let (recorder, recording) = (scratch.path().join("_record.py"), scratch.path().join("calls"));
    fs::write(&recorder, RECORDER)?;
    fs::write(&recording, "")?;
    let python = crate::session::python::interpreter(folder);
    let mut command = Command::new(&python);
    command.args([&recorder, &recording]).arg(script).stdin(Stdio::null()).stdout(io::stderr());
    // The library keeps edges and resources in sets, whose order must not vary.
    command.env("PYTHONHASHSEED", "0").env("PYTHONDONTWRITEBYTECODE", "1");
    let mut child = command.spawn().map_err(|error| {
        io::Error::other(format!(
            "could not start {}: {error}; set QUORATE_PYTHON",
            python.display()
        ))
    })?;
    let started = Instant::now();
    while child.try_wait()?.is_none() {
        if started.elapsed() > timeout {
            child.kill()?;
            child.wait()?;
            return Err(io::Error::other(format!(
                "the script did not end in {timeout:?}; raise --timeout"
            )));
        }
        std::thread::sleep(POLL);
    }
    let status = child.wait()?;
    if !status.success() {
        return Err(io::Error::other(format!(
            "the script failed ({status}); its error is on stderr"
        )));
    }
    text_file::decode(&text_file::bytes(File::open(recording)?, RECORDING_BYTES_MAX)?)
}
