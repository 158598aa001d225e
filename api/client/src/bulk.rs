//! Bulk actions on runs. Preview an action first, and then apply it to the selected runs.

use std::time::Duration;

use quorate_model::RunId;
use quorate_wire::request::{BULK_RUNS_MAX, BulkCancelOptions, BulkRequest, BulkRetryOptions};
use quorate_wire::view::BulkReport;
use reqwest::Method;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::error::Error;
use crate::request::Request;
use crate::{Client, RunSearch};

/// Extends the timeout of a request for each of its runs, which the server commits one by one.
const TIME_PER_COMMIT: Duration = Duration::from_millis(150);

/// Extends the timeout of a dry run for each of its runs.
const TIME_PER_PREVIEW: Duration = Duration::from_millis(20);

/// Delay before repeating a request in which a run failed for a temporary reason.
const REPEAT_DELAY: Duration = Duration::from_millis(250);

/// An action on several runs.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum BulkAction {
    /// Rerun finished runs.
    Retry(BulkRetryOptions),
    /// Cancel unfinished runs.
    Cancel(BulkCancelOptions),
    /// Delete finished runs.
    Delete,
}

/// An action with its idempotency key. One value changes a run at most once within a day, however
/// often and in whichever batches the run is sent.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Bulk {
    /// The action.
    pub action: BulkAction,
    /// The idempotency key.
    pub key: String,
}

impl Bulk {
    /// Gives an action a new idempotency key.
    #[must_use]
    pub fn new(action: BulkAction) -> Self {
        Self { action, key: Uuid::now_v7().to_string() }
    }

    fn request(&self, runs: Option<&[RunId]>, dry_run: bool) -> Request {
        let mut body = BulkRequest::default();
        (body.runs, body.dry_run) = (runs.map(<[RunId]>::to_vec), dry_run);
        let post = |verb: &str| Request::write(Method::POST, format!("/v1/bulk/runs/{verb}"));
        let request = match &self.action {
            BulkAction::Retry(options) => post("retry").fields(&body, options),
            BulkAction::Cancel(options) => post("cancel").fields(&body, options),
            BulkAction::Delete => post("delete").json(&body),
        };
        let count = runs.map_or(BULK_RUNS_MAX, <[RunId]>::len).min(BULK_RUNS_MAX);
        let per_run = if dry_run { TIME_PER_PREVIEW } else { TIME_PER_COMMIT };
        let time = per_run * u32::try_from(count).unwrap_or_default();
        request.key(self.key.clone()).long_poll(time)
    }
}

impl Client {
    /// Previews an action on at most [`BULK_RUNS_MAX`] runs.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn preview_bulk(&self, bulk: &Bulk, runs: &[RunId]) -> Result<BulkReport, Error> {
        self.view(bulk.request(Some(runs), true)).await
    }

    /// Previews an action on the newest [`BULK_RUNS_MAX`] runs that match a search. For older runs,
    /// put the report's `next_page_token` into the search. Its order and page size are not used.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn preview_bulk_search(
        &self,
        bulk: &Bulk,
        search: &RunSearch,
    ) -> Result<BulkReport, Error> {
        let mut request = bulk.request(None, true);
        for (name, value) in search.filter_pairs() {
            request = request.query(name, &value);
        }
        self.view(request.query_if("page_token", search.query.page_token.as_ref())).await
    }

    /// Applies an action to at most [`BULK_RUNS_MAX`] runs, in their order. Runs that fail for a
    /// temporary reason, such as an election, are retried until the deadline.
    ///
    /// # Errors
    ///
    /// See [`Error`]. A run that fails is not an error: check the report's `failed` count.
    pub async fn apply_bulk(&self, bulk: &Bulk, runs: &[RunId]) -> Result<BulkReport, Error> {
        let mut plain = bulk.clone();
        if let BulkAction::Retry(options) = &mut plain.action {
            options.repeat_successes = false;
        }
        let requests = [bulk, &plain].map(|it| it.request(Some(runs), false));
        let mut report: BulkReport = self.consenting(requests.clone()).await?;
        let deadline = Instant::now() + self.deadline;
        while report.items.iter().any(|item| item.retryable) && Instant::now() < deadline {
            sleep(REPEAT_DELAY).await;
            match self.consenting(requests.clone()).await {
                Ok(newer) => report = newer,
                // The earlier report says more than this error: it names the runs that are done.
                Err(_) => break,
            }
        }
        Ok(report)
    }
}
