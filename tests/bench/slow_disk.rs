//! Adds a delay to every fsync of a program, as on a cloud disk.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::http::metric;
use crate::servers::Servers;
use crate::works::{Result, text};

const DELAY_MS: u32 = 2;

/// The compiled `slow_fsync.c`, and the delay that it adds.
#[derive(Clone, Debug)]
pub(crate) struct SlowDisk {
    wrapper: PathBuf,
    pub(crate) delay_ms: u32,
}

impl SlowDisk {
    pub(crate) fn build(folder: &Path) -> Result<Self> {
        let (source, program) = (folder.join("slow_fsync.c"), folder.join("slow-fsync"));
        fs::write(&source, include_str!("slow_fsync.c")).map_err(text)?;
        succeed(Command::new("cc").args(["-O2", "-pthread", "-o"]).arg(&program).arg(&source))?;
        let disk = Self { wrapper: program, delay_ms: DELAY_MS };
        succeed(command(Some(&disk), Path::new("sync")).arg(&source))?;
        Ok(disk)
    }

    pub(crate) fn with_delay(&self, delay_ms: u32) -> Self {
        Self { wrapper: self.wrapper.clone(), delay_ms }
    }

    /// Fails if the mean duration of a program's fsyncs shows that the delay did not reach it.
    pub(crate) fn check_delay(&self, program: &str, fsync_ms: f64) -> Result<()> {
        let delay = self.delay_ms;
        if fsync_ms >= f64::from(delay) {
            return Ok(());
        }
        Err(format!("the delay of {delay} ms has no effect: {program} syncs in {fsync_ms:.2} ms"))
    }
}

fn succeed(command: &mut Command) -> Result<()> {
    let program = command.get_program().display().to_string();
    let output = command.output().map_err(|error| format!("{program}: {error}"))?;
    let error = String::from_utf8_lossy(&output.stderr);
    if output.status.success() { Ok(()) } else { Err(format!("{program}: {}", error.trim())) }
}

/// A command for `program`, with the delay if there is a `disk`.
pub(crate) fn command(disk: Option<&SlowDisk>, program: &Path) -> Command {
    let Some(SlowDisk { wrapper, delay_ms }) = disk else {
        return Command::new(program);
    };
    let mut command = Command::new(wrapper);
    command.arg((delay_ms * 1_000).to_string()).arg(program);
    command
}

/// The mean duration of the first node's log fsyncs in milliseconds, by its own metrics.
pub(crate) async fn fsync_ms(servers: &Servers) -> Result<f64> {
    let read = async |name: &str| metric(servers.address(0), name).await;
    let seconds = read("quorate_log_sync_seconds_sum").await?;
    Ok(seconds * 1_000.0 / read("quorate_log_sync_seconds_count").await?)
}
