//! Skips a test that this machine cannot run.
//!
//! Decide a skip by probing the machine. A skip that depends on the product's answer hides the
//! very fault that the test should find.

use std::cell::Cell;
use std::io::Write as _;

use crate::machine::Need;
use crate::shared;

/// If set, a test that cannot run fails. CI sets it.
const COMPULSORY: &str = "QUORATE_TESTS_COMPULSORY";

thread_local! {
    static HAS_REASON: Cell<bool> = const { Cell::new(false) };
}

/// Prints why a test is skipped, or fails the test in CI.
#[track_caller]
pub fn skip(reason: &str) {
    let is_compulsory = std::env::var_os(COMPULSORY).is_some_and(|value| !value.is_empty());
    assert!(!is_compulsory, "the test cannot run, and {COMPULSORY} is set: {reason}");
    HAS_REASON.set(true);
    let line = format!("skipped {}: {reason}\n", std::thread::current().name().unwrap_or("a test"));
    // The runner counts this test as passed. `scripts/test` corrects its count from this list.
    let [binary, test] = ["NEXTEST_BINARY_ID", "NEXTEST_TEST_NAME"]
        .map(|name| std::env::var(name).unwrap_or_default());
    shared::append("skipped", &format!("{binary} {test}\t{}", reason.replace('\n', " ")));
    // Write to stderr directly, because the test runner hides the output of passing tests.
    drop(std::io::stderr().write_all(line.as_bytes()));
}

/// Probes the machine. Calls [`skip`] and returns `true` if the need is not met.
#[track_caller]
#[must_use]
pub fn lacks(need: Need) -> bool {
    let Err(reason) = need.probe() else { return false };
    skip(&reason);
    true
}

/// Calls [`skip`] for a program or package that is not installed, and returns `None`.
#[track_caller]
pub fn missing<T>(what: &str) -> Option<T> {
    skip(&format!("{what} is not installed"));
    None
}

/// Ends a test early, as `return skipped()`. Fails the test unless [`skip`] has given a reason.
#[track_caller]
pub fn skipped() {
    assert!(HAS_REASON.get(), "the test returned early without a reason; call `skip` first");
}
