//! The soft limit on open files: raised for a server or worker, and unchanged for its tasks.
//!
//! A keeper inherits the raised limit. It therefore gets the original one as an argument, and
//! restores that before it records the limit for its tasks.

use std::sync::OnceLock;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

static ORIGINAL: OnceLock<u64> = OnceLock::new();

/// Raises this process's soft limit to the hard limit.
pub fn raise() {
    let original = getrlimit(Resource::Nofile).current;
    match (super::sys::raise_file_limit(), original) {
        (Ok(_), Some(original)) => _ = ORIGINAL.set(original),
        (Ok(_), None) => {}
        (Err(error), _) => tracing::warn!(%error, "could not raise the limit on open files"),
    }
}

/// Returns the soft limit from before [`raise`], if that was called.
pub(super) fn original() -> Option<u64> {
    ORIGINAL.get().copied()
}

/// Sets the soft limit to `original`.
pub fn restore(original: u64) {
    let limit = Rlimit { current: Some(original), ..getrlimit(Resource::Nofile) };
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%error, "could not restore the limit on open files for tasks");
    }
}
