//! Keeps the result of a task true to what its request did. A request cannot be taken back.

use std::cell::Cell;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::Method;
use quorate_model::OUTPUT_BYTES_MAX;
use quorate_runtime::http::Response;
use quorate_runtime::protocol::sql::SENDS_ONCE_VARIABLE;
use tokio::time::timeout;

use quorate_runtime::task::{Failure, Outputs, log_line, stop_signal};

/// How long a stopped task waits for the response to a request that changes something. The task
/// must exit before it is killed, because only its exit code says that the request was accepted.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(4);

/// Follows the requests of one attempt that can change something.
#[derive(Debug, Default)]
pub(super) struct Tracker {
    /// Set from when such a request is sent until its response is complete.
    is_unanswered: Cell<bool>,
    is_in_flight: Cell<bool>,
    is_accepted: AtomicBool,
    /// Whether a poll has seen the job, so that a retry would find it.
    is_found: Cell<bool>,
    is_stopping: Cell<bool>,
}

fn stopped() -> Failure {
    Failure::transient("the task was stopped")
}

impl Tracker {
    /// Sends a request, unless the task was stopped.
    pub(super) async fn send(
        &self,
        method: &Method,
        request: impl AsyncFnOnce(&AtomicBool) -> Result<Response, Failure>,
    ) -> Result<Response, Failure> {
        if self.is_stopping.get() {
            return Err(stopped());
        }
        if method.is_safe() {
            return request(&AtomicBool::default()).await;
        }
        self.is_in_flight.set(true);
        self.is_unanswered.set(true);
        let response = request(&self.is_accepted).await;
        self.is_in_flight.set(false);
        self.is_unanswered.set(response.is_err());
        response
    }

    /// Notes that the job's status URL knows the job.
    pub(super) fn find_job(&self) {
        self.is_found.set(true);
        self.is_accepted.store(true, Ordering::Relaxed);
    }

    /// Runs the task until it ends or is stopped, and logs what a failure leaves behind.
    pub(super) async fn run(
        &self,
        task: impl Future<Output = Result<Outputs, Failure>>,
    ) -> Result<Outputs, Failure> {
        let (mut signal, mut task) = (stop_signal()?, pin!(task));
        let done = tokio::select! {
            done = &mut task => done,
            _ = signal.recv() => {
                self.is_stopping.set(true);
                if self.is_in_flight.get() {
                    log_line("asked to stop; waiting for the response to the request");
                    timeout(RESPONSE_WAIT_MAX, task).await.unwrap_or_else(|_| Err(stopped()))
                } else {
                    Err(stopped())
                }
            }
        };
        if !self.is_accepted.load(Ordering::Relaxed) {
            if self.is_unanswered.get() {
                log_line(
                    "note: the outcome is unknown; a request that reached the server may take effect",
                );
            }
            return done;
        }
        let sends_once = std::env::var_os(SENDS_ONCE_VARIABLE).is_some();
        done.and_then(within_limit).map_err(|failure| {
            log_line("note: the server accepted the request, and its effect is not undone");
            // A retry goes on polling, but a server may forget a job that has ended.
            if !sends_once || self.is_found.get() && failure.is_transient() {
                return failure;
            }
            log_line("note: no retry follows, because it would send the request again");
            failure.after_effect()
        })
    }
}

/// Refuses outputs that the cluster would refuse, because that failure would be retried.
fn within_limit(outputs: Outputs) -> Result<Outputs, Failure> {
    match serde_json::json!(outputs).to_string().len() {
        ..=OUTPUT_BYTES_MAX => Ok(outputs),
        bytes => Err(Failure::permanent(format!(
            "the outputs are {bytes} bytes, over the limit of {OUTPUT_BYTES_MAX}; select less \
             under `outputs`"
        ))),
    }
}
