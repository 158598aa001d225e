//! Asynchronous HTTP jobs: remote work that outlives the request that starts it.
//!
//! The job's status URL is built from the run id, so it is the same for every attempt of the task.
//! An attempt first polls that URL. If the job exists, an earlier attempt started it and then lost
//! its worker, so this attempt only waits for it. Otherwise this attempt sends the start request.
//! If two start requests race, the server can deduplicate them by `Idempotency-Key`.

use std::collections::BTreeMap;
use std::time::Duration;

use hyper::StatusCode;
use quorate_runtime::http::{HttpRequest, Response, address};
use serde::Deserialize;

use super::{Expected, Requester, header_map, holds, judge, show};
use quorate_runtime::task::{Failure, in_run_zone, log_line};

/// Default poll interval.
const EVERY_DEFAULT_MS: u64 = 5_000;

/// Consecutive poll failures that are tolerated, for example during a server restart.
const FAILED_LOOKS_MAX: u32 = 10;

/// The longest pause between polls that a server can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);

/// The `job` parameter.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Job {
    /// The job's status URL.
    poll: String,
    #[serde(default)]
    every_ms: Option<u64>,
    /// Headers for the polls only.
    #[serde(default)]
    headers: BTreeMap<String, String>,
}

/// Starts the job unless it already exists, waits for it to finish, and returns its last status.
pub(super) async fn start_and_wait(
    job: &Job,
    requester: &Requester<'_>,
    start: HttpRequest,
    expected: &Expected,
) -> Result<Response, Failure> {
    let poll = poll(job, &start)?;
    let mut latest = steadily(requester, &poll, job).await?;
    let mut pause = job.pause(Some(&latest));
    if latest.status == StatusCode::NOT_FOUND {
        latest = requester.ask_patiently(&start, expected).await?;
        judge(&latest, expected, &in_run_zone(latest.known()))?;
        log_line(format_args!("started job {}", poll.url));
        // Until a poll has seen the job, a stop of this attempt is final.
        pause = latest.retry_after().unwrap_or_default().min(RETRY_AFTER_MAX);
    } else {
        log_line(format_args!("job {} already exists; waiting for it to finish", poll.url));
        if has_ended(&latest, expected)? {
            return Ok(latest);
        }
    }
    loop {
        tokio::time::sleep(pause).await;
        latest = steadily(requester, &poll, job).await?;
        pause = job.pause(Some(&latest));
        if latest.status != StatusCode::NOT_FOUND && has_ended(&latest, expected)? {
            return Ok(latest);
        }
    }
}

impl Job {
    /// Returns the time until the next poll. `Retry-After` can only make it longer.
    fn pause(&self, latest: Option<&Response>) -> Duration {
        let asked = latest.and_then(Response::retry_after).unwrap_or_default();
        let every = Duration::from_millis(self.every_ms.unwrap_or(EVERY_DEFAULT_MS));
        every.max(asked.min(RETRY_AFTER_MAX))
    }
}

/// Builds the poll request. It has the start request's headers only if both have the same origin.
fn poll(job: &Job, start: &HttpRequest) -> Result<HttpRequest, Failure> {
    let mut poll = start.clone();
    poll.change_to_get();
    // The leader adds `traceparent`, and no server needs it.
    let header_count = poll.headers.len() - poll.headers.get_all("traceparent").iter().count();
    poll.change_url(address(&job.poll)?);
    if poll.headers.len() < header_count && job.headers.is_empty() {
        log_line(
            "`job.poll` has another origin than `url`, so polls do not carry `headers`; set \
             `job.headers` if they need any",
        );
    }
    poll.headers.extend(header_map(&job.headers)?);
    Ok(poll)
}

/// Polls the job, retrying transient failures. Returns a success or a 404.
async fn steadily(
    requester: &Requester<'_>,
    poll: &HttpRequest,
    job: &Job,
) -> Result<Response, Failure> {
    let mut failed = 0;
    loop {
        let (failure, pause) = match requester.ask(poll.clone()).await {
            Ok(response) => {
                let status = response.status;
                if status.is_success() {
                    requester.tracker.find_job();
                }
                if status.is_success() || status == StatusCode::NOT_FOUND {
                    return Ok(response);
                }
                show(&response);
                let message = format!("polling the job returned HTTP {status}");
                (Failure::of_status(status, message), job.pause(Some(&response)))
            }
            Err(failure) => (failure, job.pause(None)),
        };
        if !failure.is_transient() || failed == FAILED_LOOKS_MAX {
            return Err(failure);
        }
        failed += 1;
        log_line(failure.message());
        tokio::time::sleep(pause).await;
    }
}

fn has_ended(response: &Response, expected: &Expected) -> Result<bool, Failure> {
    let known = in_run_zone(response.known());
    if let Some(failed) = &expected.failed
        && holds(failed, response, &known)?
    {
        show(response);
        let failed = quorate_expression::with_values(failed, "response", &known);
        return Err(Failure::permanent(format!(
            "the job failed; its status matches the `failed` condition: {failed}"
        )));
    }
    expected.done.as_ref().map_or(Ok(true), |done| holds(done, response, &known))
}
