//! The progress bar of an upload, a download or an import.

use std::io::IsTerminal as _;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// Smaller transfers end before a bar could be read.
const BYTES_MIN: u64 = 4 << 20;

/// Work on this many files or workflows is too quick to show progress.
pub(crate) const FEW_ITEMS: usize = 100;

/// Returns a bar on stderr that disappears when it is dropped. It is hidden unless the transfer is
/// large and stderr is a terminal.
pub(crate) fn bar(label: &str, bytes: u64) -> ProgressBar {
    if bytes < BYTES_MIN {
        return ProgressBar::hidden();
    }
    styled(label, bytes, "{msg} {bar:30} {bytes} of {total_bytes}, {bytes_per_sec}")
}

/// Like [`bar`], for steps whose number the caller sets later.
pub(crate) fn counter(label: &str) -> ProgressBar {
    styled(label, 0, "{msg:11} {bar:30} {percent}%")
}

/// Like [`bar`], for work on many files or workflows.
pub(crate) fn items(label: &str, count: usize) -> ProgressBar {
    if count <= FEW_ITEMS {
        return ProgressBar::hidden();
    }
    styled(label, count as u64, "{msg} {bar:30} {pos} of {len}")
}

fn styled(label: &str, length: u64, template: &str) -> ProgressBar {
    let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
    if is_dumb || !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template(template).expect("the template is a constant");
    let bar = ProgressBar::new(length).with_style(style.progress_chars("━━─"));
    bar.with_message(label.to_owned()).with_finish(ProgressFinish::AndClear)
}
