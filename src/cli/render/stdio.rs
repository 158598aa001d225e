//! Access to stdout and stderr. Colours are stripped where the stream does not support them.

use std::fmt;
use std::io::Write as _;

/// Prints a line to stderr, ignoring write errors.
pub(crate) fn eprint_line(line: impl fmt::Display) {
    let _ = writeln!(anstream::stderr().lock(), "{line}");
}

/// Returns a buffered stdout. The caller must flush it.
pub(crate) fn stdout() -> impl std::io::Write {
    std::io::BufWriter::new(anstream::stdout())
}
