//! Signs in to Hadoop's web servers with a task's Kerberos ticket.
//!
//! The ticket belongs to the task, so its `curl` negotiates. The server answers with a signed cookie,
//! which the worker's own requests then carry until it expires.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use hyper::header::HeaderValue;
use quorate_runtime::http::failure::Failure;
use url::{Origin, Url};

use super::launcher::Launcher;
use crate::remote::Program;

const COOKIE: &str = "hadoop.auth=";

/// The cookies of jobs that have the same identity.
#[derive(Default)]
pub(super) struct SignIns {
    jobs: Mutex<Vec<Weak<Launcher>>>,
    cookies: Mutex<HashMap<Origin, HeaderValue>>,
}

impl SignIns {
    /// Offers the ticket of a job for as long as that job runs.
    pub(super) fn offer(&self, job: &Arc<Launcher>) {
        let mut jobs = lock(&self.jobs);
        jobs.retain(|known| known.strong_count() > 0);
        jobs.push(Arc::downgrade(job));
    }

    pub(super) fn cookie(&self, url: &Url) -> Option<HeaderValue> {
        lock(&self.cookies).get(&url.origin()).cloned()
    }

    /// Gets a new cookie. Returns `false` if the server accepts no ticket of the task.
    pub(super) async fn renew(&self, url: &Url) -> Result<bool, Failure> {
        let Some(job) = lock(&self.jobs).iter().rev().find_map(Weak::upgrade) else {
            return Ok(false);
        };
        let words =
            ["curl", "-sSg", "--negotiate", "-u", ":", "-D", "-", "-o", "/dev/null", url.as_str()];
        let head = match job.helper(Program::new(words)).await {
            Ok(head) => head,
            Err(_) if job.context.project().escort.kerberos.is_none() => return Ok(false),
            Err(reason) => {
                return Err(Failure::transient(format!("`curl --negotiate` failed: {reason}")));
            }
        };
        let cookie = cookie_in(&head).and_then(|text| HeaderValue::try_from(text).ok());
        Ok(cookie.map(|cookie| lock(&self.cookies).insert(url.origin(), cookie)).is_some())
    }
}

/// Returns the last cookie that is not empty. A refusal clears the cookie.
fn cookie_in(head: &str) -> Option<&str> {
    let headers = head.lines().filter_map(|line| line.split_once(':'));
    let cookies = headers.filter(|(name, _)| name.eq_ignore_ascii_case("set-cookie"));
    let mut cookies = cookies.filter_map(|(_, value)| value.trim().split(';').next());
    cookies.rfind(|it| it.strip_prefix(COOKIE).is_some_and(|it| !it.trim_matches('"').is_empty()))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
