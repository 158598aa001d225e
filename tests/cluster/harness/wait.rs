//! Polls for a condition with a deadline.

use std::thread;
use std::time::{Duration, Instant};

/// Short compared with anything the tests wait for.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Polls until `poll` returns a value. Panics with `what` on timeout.
#[track_caller]
pub(crate) fn until<T>(limit: Duration, what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    match within(limit, &mut poll) {
        Some(found) => found,
        None => panic!("timed out after {limit:?} waiting until: {what}"),
    }
}

/// Like [`until`], but returns `None` on timeout.
pub(crate) fn within<T>(limit: Duration, mut poll: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + limit;
    loop {
        if let Some(found) = poll() {
            return Some(found);
        }
        if Instant::now() >= deadline {
            return None;
        }
        thread::sleep(POLL_INTERVAL);
    }
}
