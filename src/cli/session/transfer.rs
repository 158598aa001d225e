//! The progress bar of an upload or a download.

use std::io::IsTerminal as _;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// Smaller transfers end before a bar could be read.
const BYTES_MIN: u64 = 4 << 20;

/// Returns a bar on stderr that disappears when it is dropped. It is hidden unless the transfer is
/// large and stderr is a terminal.
pub(crate) fn bar(label: &str, bytes: u64) -> ProgressBar {
    let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
    if bytes < BYTES_MIN || is_dumb || !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let template = "{msg} {bar:30} {bytes} of {total_bytes}, {bytes_per_sec}";
    let style = ProgressStyle::with_template(template).expect("the template is a constant");
    let bar = ProgressBar::new(bytes).with_style(style.progress_chars("━━─"));
    bar.with_message(label.to_owned()).with_finish(ProgressFinish::AndClear)
}
