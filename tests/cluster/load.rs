//! Generates load while faults are injected.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::harness::Request;
use crate::harness::client::Client;

/// How long a client retries a submit.
pub(crate) const SUBMIT_LIMIT: Duration = Duration::from_secs(10);

/// Submits one run after another until stopped. The last run may still be active on return.
pub(crate) fn submit_until_stopped(
    client: &Client,
    mut next: impl FnMut() -> String,
    stop: &AtomicBool,
) {
    run_until_stopped(client, || client.submit_within(&next(), SUBMIT_LIMIT), stop);
}

/// Like [`submit_until_stopped`], but `submit` starts each run and returns its id if it is known.
pub(crate) fn run_until_stopped(
    client: &Client,
    mut submit: impl FnMut() -> Option<String>,
    stop: &AtomicBool,
) {
    while !stop.load(Ordering::Relaxed) {
        // An unknown outcome is fine as long as it creates at most one run.
        let Some(run) = submit() else { continue };
        let path = format!("/v1/runs/{run}/wait?timeout=1s");
        while !stop.load(Ordering::Relaxed) {
            let found = client.try_request(&Request::get(&path), Duration::from_secs(2));
            if found.is_ok_and(|found| found.is_ok() && found.json()["state"] != "running") {
                break;
            }
        }
    }
}

/// Stops the load threads on drop. Without it, a failing test would wait for them forever.
#[derive(Debug)]
pub(crate) struct StopOnDrop<'a>(pub(crate) &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
