//! `quorate cluster upgrade check`: the stored workflows and settings that an upgrade affects.
//!
//! The command only reads, through routes that the old releases have. It compiles each stored
//! workflow with this release, and applies the rows of [`changes`] that the cluster does not have yet.

mod changes;
mod fetch;
mod inventory;
mod releases;
mod report;
mod rules;
#[cfg(test)]
mod tests;

use std::io::Write;

use quorate_client::Client;

use crate::render::output::OutputArgs;
use crate::session::exit::Exit;
use crate::session::options::Global;
use fetch::Remote;
use inventory::Inventory;
use releases::Running;
use report::Report;

/// Prints the report. Returns [`Exit::Error`] if it names anything, or is incomplete.
///
/// # Errors
///
/// If the cluster does not respond.
pub(super) async fn run(
    out: &mut dyn Write,
    global: &Global,
    client: &Client,
    args: &OutputArgs,
) -> anyhow::Result<Exit> {
    let status = super::upgrade::status(global, client).await?;
    let remote = Remote::new(client, releases::format_of(&status));
    let running = Running::of(&status, &remote.workers().await?)?;
    let is_current = changes::pending(&running).next().is_none();
    let contents = if is_current { Default::default() } else { remote.contents().await? };
    // The compiler and the rules ask for project files as they need them, and block meanwhile.
    let check = move || {
        let report = Report::of(&Inventory::new(running, contents, &remote));
        remote.finish().map(|()| report)
    };
    let report = tokio::task::spawn_blocking(check).await??;
    report.print(out, args)?;
    Ok(if report.is_clear() { Exit::Done } else { Exit::Error })
}
