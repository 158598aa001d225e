//! Asynchronous HTTP jobs: remote work that outlives the request that starts it.
//!
//! The job's status URL is built from the run id, so it is the same for every attempt of the task.
//! An attempt first polls that URL. If the job exists, an earlier attempt started it and then lost
//! its worker, so this attempt only waits for it. Otherwise this attempt sends the start request.
//! If two start requests race, the server can deduplicate them by `Idempotency-Key`.

use std::time::Duration;

use bytes::Bytes;
use hyper::header::{ACCEPT, AUTHORIZATION, HeaderMap};
use hyper::{Method, StatusCode};
use serde::Deserialize;

use super::super::child::{Failure, log_line};
use super::{Expected, Requester, holds, judge, of_status, show};
use crate::http::{HttpRequest, Response, address};

/// Default poll interval.
const EVERY_DEFAULT_MS: u64 = 5_000;

/// Consecutive poll failures that are tolerated, for example during a server restart.
const FAILED_LOOKS_MAX: u32 = 10;

/// The `job` parameter.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Job {
    /// The job's status URL.
    poll: String,
    #[serde(default)]
    every_ms: Option<u64>,
}

/// The result of one poll.
enum PollResult {
    Absent,
    There(Response),
}

/// Starts the job unless it already exists, waits for it to finish, and returns its last status.
pub(super) async fn start_and_wait(
    job: &Job,
    requester: &Requester<'_>,
    start: HttpRequest,
    expected: &Expected,
) -> Result<Response, Failure> {
    let poll = poll(job, &start.headers)?;
    let mut look = steadily(requester, &poll, job).await?;
    if matches!(look, PollResult::Absent) {
        let response = requester.ask(start).await?;
        judge(&response, expected, &response.known())?;
        log_line(format_args!("started job {}", poll.url));
    } else {
        log_line(format_args!("job {} already exists; waiting for it to finish", poll.url));
    }
    loop {
        if let PollResult::There(response) = look
            && has_ended(&response, expected)?
        {
            return Ok(response);
        }
        tokio::time::sleep(job.every()).await;
        look = steadily(requester, &poll, job).await?;
    }
}

impl Job {
    fn every(&self) -> Duration {
        Duration::from_millis(self.every_ms.unwrap_or(EVERY_DEFAULT_MS))
    }
}

/// Builds the poll request, reusing the start request's `Accept` and `Authorization` headers.
fn poll(job: &Job, headers: &HeaderMap) -> Result<HttpRequest, Failure> {
    let mut kept = HeaderMap::new();
    for name in [ACCEPT, AUTHORIZATION] {
        if let Some(value) = headers.get(&name) {
            kept.insert(name, value.clone());
        }
    }
    let url = address(&job.poll)?;
    Ok(HttpRequest { method: Method::GET, url, headers: kept, body: Bytes::new() })
}

/// Polls the job, retrying transient failures.
async fn steadily(
    requester: &Requester<'_>,
    poll: &HttpRequest,
    job: &Job,
) -> Result<PollResult, Failure> {
    let mut failed = 0;
    loop {
        let found = poll_once(requester, poll).await;
        match found {
            Err(failure) if failure.is_transient() && failed < FAILED_LOOKS_MAX => {
                failed += 1;
                log_line(failure.message());
                tokio::time::sleep(job.every()).await;
            }
            found => return found,
        }
    }
}

async fn poll_once(requester: &Requester<'_>, poll: &HttpRequest) -> Result<PollResult, Failure> {
    let response = requester.ask(poll.clone()).await?;
    let status = response.status;
    if status == StatusCode::NOT_FOUND {
        return Ok(PollResult::Absent);
    }
    if !status.is_success() {
        show(&response);
        return Err(of_status(status, format!("polling the job returned HTTP {status}")));
    }
    Ok(PollResult::There(response))
}

fn has_ended(response: &Response, expected: &Expected) -> Result<bool, Failure> {
    let known = response.known();
    if let Some(failed) = &expected.failed
        && holds(failed, &known)?
    {
        show(response);
        return Err(Failure::permanent(format!(
            "the job failed; its status matches the `failed` condition: {failed}"
        )));
    }
    expected.done.as_ref().map_or(Ok(true), |done| holds(done, &known))
}
