//! The two helpers that the browser client takes from the tests that include it.

use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(10);

/// Skips a workload that needs a missing tool, or fails if `QUORATE_TESTS_COMPULSORY` is set.
pub(crate) fn missing<T>(what: &str) -> Option<T> {
    assert!(std::env::var_os("QUORATE_TESTS_COMPULSORY").is_none(), "{what} is not installed");
    println!("skipped: {what} is not installed");
    None
}

/// Polls until `poll` returns a value. Panics with `what` on timeout.
pub(crate) fn until<T>(what: &str, poll: impl Fn() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out waiting until: {what}");
        std::thread::sleep(POLL);
    }
}
