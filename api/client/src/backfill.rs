//! Backfills.

use quorate_model::BackfillId;
use quorate_wire::page::Page;
use quorate_wire::request::{Attribution, BackfillTimes, CreateBackfillRequest};
use quorate_wire::view::{BackfillAccepted, BackfillView, ScheduledTimeView};
use reqwest::Method;

use crate::Client;
use crate::error::Error;
use crate::request::Request;

impl Client {
    /// Starts a backfill. If `times` gives the dates, `options.schedule` may name a workflow.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn backfill(
        &self,
        options: &CreateBackfillRequest,
        times: &BackfillTimes,
    ) -> Result<BackfillAccepted, Error> {
        let mut plain = times.clone();
        plain.repeat_successes = false;
        let request = |times| Request::write(Method::POST, "/v1/backfills").fields(options, times);
        self.consenting([times, &plain].map(request)).await
    }

    /// Lists the logical dates that [`backfill`](Self::backfill) would run.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn plan_backfill(
        &self,
        options: &CreateBackfillRequest,
        times: &BackfillTimes,
    ) -> Result<Page<ScheduledTimeView>, Error> {
        let request = Request::write(Method::POST, "/v1/backfills").query("dry_run", &true);
        self.view(request.fields(options, times)).await
    }

    /// Lists all retained backfills, newest first.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn backfills(&self) -> Result<Page<BackfillView>, Error> {
        self.all(self.read("/v1/backfills")).await.map(Page::whole)
    }

    /// Gets a backfill.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn get_backfill(&self, id: BackfillId) -> Result<BackfillView, Error> {
        self.view(self.read(format!("/v1/backfills/{}", id.0))).await
    }

    /// Pauses, resumes or cancels a backfill. `verb` is `pause`, `resume` or `cancel`.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `conflict` if the backfill has finished.
    pub async fn control_backfill(
        &self,
        id: BackfillId,
        verb: &str,
        attribution: &Attribution,
    ) -> Result<BackfillAccepted, Error> {
        let request = Request::write(Method::POST, format!("/v1/backfills/{}/{verb}", id.0));
        self.view(request.json(attribution)).await
    }
}
