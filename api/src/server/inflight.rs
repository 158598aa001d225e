//! Writes in progress on this node, by idempotency key.
//!
//! The log can deduplicate a retry only after the first request has a result. Until then, the retry
//! waits here. Most writes finish quickly, so waiting is faster than another round trip.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_wire::error::Code;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::error::ApiError;

/// How long a retry waits for the first request. Most take milliseconds, and this covers an
/// election.
pub const PATIENCE: Duration = Duration::from_secs(3);

/// The idempotency keys of the writes in progress.
#[derive(Debug, Default)]
pub(crate) struct Inflight {
    keys: Mutex<BTreeSet<String>>,
    ended: Notify,
}

/// Guard held while a write is in progress.
#[derive(Debug)]
pub(crate) struct InflightGuard {
    of: Arc<Inflight>,
    key: String,
}

impl Inflight {
    /// Waits until no other write with this key is in progress, then claims the key.
    pub(crate) async fn begin(self: &Arc<Self>, key: &str) -> Result<InflightGuard, ApiError> {
        let until = Instant::now() + PATIENCE;
        loop {
            // Register before checking, so that no notification is missed.
            let ended = self.ended.notified();
            if self.keys().insert(key.to_owned()) {
                return Ok(InflightGuard { of: Arc::clone(self), key: key.to_owned() });
            }
            if timeout_at(until, ended).await.is_err() {
                return Err(in_progress());
            }
        }
    }

    fn keys(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the error for a retry whose first request has not finished.
pub(crate) fn in_progress() -> ApiError {
    let detail = "an earlier request with this idempotency key is still in progress; retry shortly";
    ApiError::new(Code::UnderWay, detail)
}

impl Drop for InflightGuard {
    fn drop(&mut self) {
        self.of.keys().remove(&self.key);
        self.of.ended.notify_waiters();
    }
}
